//! The certificate authorities of private registries.

use std::path::{Path, PathBuf};

use rustls::pki_types::CertificateDer;
use weft_tls::TlsError;

/// Those in `file`, and in the files `*.crt` of the registry's folders of Docker and Podman.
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
    // Files of the system may be for root alone.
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
