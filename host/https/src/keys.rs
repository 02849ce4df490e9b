//! Seals and opens private keys. A sealed key is bound to the key of its record, so it cannot be opened as a secret.

use std::sync::Arc;

use rustls::pki_types::PrivatePkcs8KeyDer;
use weft_compose::https::SealedKey;
use weft_control_plane::secret::Vault;
use weft_secrets::{Context, SealError, Sealed};

use crate::error::{Error, Result};

pub(crate) struct Keys(pub(crate) Arc<Vault>);

fn context(record_key: &str) -> Context<'_> {
    Context {
        name: record_key,
        version: 0,
    }
}

impl Keys {
    /// The id of the newest root key.
    pub(crate) fn newest(&self) -> Result<String> {
        let newest = self.0.recipient().ok_or(Error::Seal(SealError::NoKey))?;
        Ok(newest.id())
    }

    /// Seals `private_key` with the root key whose id is `root_key`.
    pub(crate) fn seal(&self, record_key: &str, private_key: &[u8], root_key: &str) -> Result<SealedKey> {
        let keyring = self.0.keys();
        let root_key = keyring
            .keys()
            .iter()
            .find(|key| key.id() == root_key)
            .ok_or(Error::Seal(SealError::NoKey))?;

        let sealed = root_key
            .recipient()
            .seal_bytes(&context(record_key), private_key)
            .map_err(Error::Seal)?;
        Ok(SealedKey {
            root_key: sealed.key,
            sealed: sealed.text,
        })
    }

    pub(crate) fn open(&self, record_key: &str, key: &SealedKey) -> Result<PrivatePkcs8KeyDer<'static>> {
        let sealed = Sealed {
            key: key.root_key.clone(),
            text: key.sealed.clone(),
        };
        if !self.0.keys().keys().iter().any(|known| known.id() == sealed.key) {
            self.0.reload();
        }

        let opened = self.0.keys().open_bytes(&context(record_key), &sealed);
        opened.map(Into::into).map_err(Error::Seal)
    }

    /// Seals `key` with the newest root key, and returns whether that has changed it.
    pub(crate) fn reseal(&self, record_key: &str, key: &mut SealedKey) -> Result<bool> {
        let newest = self.newest()?;
        if key.root_key == newest {
            return Ok(false);
        }
        // Such a key is no reason to keep any of the present root keys. If it is still needed, hosts report a condition.
        if let Err(Error::Seal(SealError::UnknownKey(_))) = self.open(record_key, key) {
            tracing::warn!(
                record = record_key,
                "a private key was not resealed, because its root key is lost"
            );
            return Ok(false);
        }

        *key = self.seal(
            record_key,
            self.open(record_key, key)?.secret_pkcs8_der(),
            &newest,
        )?;
        Ok(true)
    }
}
