//! Reads the settings that a host gives to the processes that it starts.

use anyhow::Context as _;
use weft_lattice::transport::nats::login_in;

use crate::{Auth, Outcome, Settings};

impl Settings {
    /// Reads `WEFT_NATS`, `WEFT_PROVIDER`, and the optional variables `WEFT_LATTICE`, `WEFT_NATS_CREDS`,
    /// `WEFT_NATS_TOKEN` and `WEFT_NATS_CA`. Without other credentials, it uses the credentials in the first URL.
    ///
    /// # Errors
    /// A required variable is not set.
    pub fn from_env() -> Outcome<Self> {
        let variable = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
        let required = |name: &str, example: &str| {
            variable(name).with_context(|| {
                format!(
                    "{name} is not set: let a host start this program, or set it to a value such as {example}"
                )
            })
        };
        let mut settings = Self::new(
            required("WEFT_NATS", "nats://127.0.0.1:4222")?
                .split(',')
                .map(str::to_owned)
                .collect(),
            variable("WEFT_LATTICE").as_deref().unwrap_or("default"),
            &required("WEFT_PROVIDER", "default/shop/mail")?,
        );
        let credentials = variable("WEFT_NATS_CREDS").map(|file| Auth::Credentials(file.into()));
        settings.auth = credentials
            .or_else(|| variable("WEFT_NATS_TOKEN").map(Auth::Token))
            .or_else(|| login_in(settings.servers.first()?).ok())
            .unwrap_or_default();
        settings
            .tls
            .authorities
            .extend(variable("WEFT_NATS_CA").map(Into::into));
        Ok(settings)
    }
}
