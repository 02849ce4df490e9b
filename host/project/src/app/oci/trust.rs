//! The certificate authorities of private registries.

use std::path::{Path, PathBuf};

use rustls::pki_types::CertificateDer;
use weft_tls::TlsError;

/// Returns the CA certificates in `file`, and in the `*.crt` files of Docker's and Podman's folders for this registry.
pub(super) fn authorities(
    registry: &str,
    file: Option<&Path>,
) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let home = std::env::var_os("HOME").map(PathBuf::from);
    let own = home
        .iter()
        .flat_map(|home| [".config/containers", ".docker"].map(|folder| home.join(folder)));
    let folders = own.chain(["/etc/containers", "/etc/docker"].map(PathBuf::from));
    let entries = folders.filter_map(|folder| folder.join("certs.d").join(registry).read_dir().ok());
    let found = entries.flatten().flatten().map(|entry| entry.path());
    let found = found.filter(|path| path.extension().is_some_and(|extension| extension == "crt"));
    // Skip unreadable files, because system files may be readable only by root.
    let mut all: Vec<_> = found
        .filter_map(|path| weft_tls::read_certificates(&path).ok())
        .flatten()
        .collect();
    if let Some(file) = file {
        weft_tls::read_pem(file)?;
        all.extend(weft_tls::read_certificates(file)?);
    }
    Ok(all)
}
