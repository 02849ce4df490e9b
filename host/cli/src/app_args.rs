//! The flags that say how an app is read: its overrides, and the settings for registries.

use std::path::PathBuf;
use std::sync::OnceLock;

use weft_project::app::overrides::Overrides;
use weft_project::app::source::{CA, PLAIN, RegistrySettings, USER};

#[derive(Debug, Default, clap::Args)]
pub(crate) struct OverrideArgs {
    /// YAML file that overrides parts of the manifest, for example for staging. Maps are merged key by key, other
    /// values are replaced, and null removes a key. Under `routes`, a map changes the routes with the paths that it names.
    /// Component paths are relative to the manifest. May be repeated.
    #[arg(long = "overlay", value_name = "FILE")]
    overlays: Vec<PathBuf>,
    /// Override one value of the manifest, after all overlays: `--set actors.front.limits.timeout=5s`. Put double
    /// quotes around a key that contains a dot. May be repeated.
    #[arg(long, value_name = "KEY=VALUE")]
    set: Vec<String>,
    #[arg(skip)]
    overrides: OnceLock<Overrides>,
}

impl OverrideArgs {
    /// The overrides. Each call returns the same ones, which remember the warnings that they have given.
    pub(crate) fn get(&self) -> &Overrides {
        self.overrides
            .get_or_init(|| Overrides::new(self.overlays.clone(), self.set.clone()))
    }
}

/// The flags for OCI registries: the user, and registries without TLS.
#[derive(Debug, Default, clap::Args)]
pub(crate) struct RegistryArgs {
    /// User name for the OCI registry. Set the password in WEFT_REGISTRY_PASSWORD. By default, the credentials from
    /// `docker login` or `podman login` are used.
    #[arg(long, value_name = "NAME", env = USER)]
    registry_user: Option<String>,
    /// OCI registry to access without TLS; may be repeated. Registries on this machine are accessed without TLS unless
    /// a certificate authority is configured for them.
    #[arg(long = "plain-http", value_name = "HOST:PORT", env = PLAIN, value_delimiter = ',')]
    plain: Vec<String>,
    /// PEM file with the CA certificate of a private OCI registry.
    #[arg(long, value_name = "FILE", env = CA)]
    registry_ca: Option<PathBuf>,
}

impl RegistryArgs {
    pub(crate) fn settings(&self) -> RegistrySettings {
        RegistrySettings {
            registry_user: self.registry_user.clone(),
            plain: self.plain.clone(),
            registry_ca: self.registry_ca.clone(),
        }
    }
}
