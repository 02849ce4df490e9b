//! The changes that an admin makes: enabling and disabling automatic HTTPS, and resealing its keys.

use instant_acme::Key;
use rustls::pki_types::PrivatePkcs8KeyDer;
use weft_api::EnableHttps;
use weft_compose::deploy::Change;
use weft_compose::diff::Sign;
use weft_compose::encoding::{VERSION, encode};
use weft_compose::https::{CertificateRecord, HttpsRecord};
use weft_compose::key;
use weft_control_plane::deploy::Deployed;
use weft_lattice::control::CommitError;

use crate::AutomaticHttps;
use crate::acme::Transport;
use crate::error::{Error, Result};
use crate::records::RecordSlot;

/// How often a reseal is repeated because an order has changed a record meanwhile.
const RESEAL_TRIES_MAX: usize = 8;

impl AutomaticHttps {
    /// Creates or confirms the account, which accepts the authority's terms, and lets this lattice order certificates.
    ///
    /// # Errors
    /// Fails if the host has no root key, or the authority refuses the account.
    pub async fn enable(&self, request: &EnableHttps, by: &str) -> Result<Deployed> {
        let lattice = self
            .leader
            .lattice
            .id()
            .ok_or_else(|| Error::Refused("the lattice is still starting: try again".to_owned()))?;

        let mut slot = RecordSlot::new(self.leader.deployer.control(), key::HTTPS);
        let before: Option<HttpsRecord> = slot.read().await?;
        let record = HttpsRecord {
            lattice: Some(lattice),
            ..self.account_for(request, before.as_ref()).await?
        };

        let redirect = if record.redirects_http {
            "HTTP is redirected"
        } else {
            "HTTP is not redirected"
        };
        let mut change = Change::default();
        if before
            .as_ref()
            .is_some_and(|before| before.thumbprint != record.thumbprint)
        {
            change.warnings.push(
                "the account is new, so all certificates are ordered again; the old ones are not revoked"
                    .to_owned(),
            );
        }
        if before.as_ref() != Some(&record) {
            change.puts.push((slot.key.clone(), encode(&record)));
            change.summary.push(
                Sign::Changed,
                "automatic HTTPS",
                vec![record.directory, redirect.to_owned()],
            );
        }
        self.apply(&slot, change, by).await
    }

    /// Keeps the account's key where possible, because a new account orders all certificates again. Disabling
    /// gives the account up, so that stolen keys can be replaced.
    async fn account_for(&self, request: &EnableHttps, before: Option<&HttpsRecord>) -> Result<HttpsRecord> {
        let before = before.filter(|before| before.lattice.is_some());
        let key = before
            .map(|before| self.keys.open(key::HTTPS, &before.key))
            .transpose()
            .map_err(|error| {
                Error::Refused(format!(
                    "{error}; only if that key is permanently lost, run `weft https disable` first"
                ))
            })?;

        if let Some((before, key)) = before
            .zip(key)
            .filter(|(before, _)| before.directory == request.directory)
        {
            match self.register(request, key).await {
                // The authority has deactivated the account.
                Err(Error::Rejected { kind, .. }) if kind == "unauthorized" => {}
                registered => {
                    return Ok(HttpsRecord {
                        key: before.key.clone(),
                        ..registered?
                    });
                }
            }
        }

        self.register(request, Key::generate_pkcs8()?.1).await
    }

    async fn register(&self, request: &EnableHttps, key: PrivatePkcs8KeyDer<'static>) -> Result<HttpsRecord> {
        let sealed = self
            .keys
            .seal(key::HTTPS, key.secret_pkcs8_der(), &self.keys.newest()?)?;
        let signer = Key::from_pkcs8_der(key.clone_key())?;

        let builder = Transport::new(&self.http).builder(&request.directory)?;
        let (account, _) = builder
            .create_from_key((signer, key.into()), request.directory.clone())
            .await?;
        Ok(HttpsRecord {
            v: VERSION,
            lattice: None,
            directory: request.directory.clone(),
            account: account.id().to_owned(),
            key: sealed,
            thumbprint: account.key_thumbprint().to_owned(),
            redirects_http: request.redirect_http,
        })
    }

    /// Stops orders, renewals and redirects. The certificates are kept.
    ///
    /// # Errors
    /// Fails if the control store does.
    pub async fn disable(&self, by: &str) -> Result<Deployed> {
        let mut slot = RecordSlot::new(self.leader.deployer.control(), key::HTTPS);
        let before: Option<HttpsRecord> = slot.read().await?;

        let mut change = Change::default();
        if let Some(before) = before.filter(|before| before.lattice.is_some()) {
            change.puts.push((
                slot.key.clone(),
                encode(&HttpsRecord {
                    lattice: None,
                    ..before
                }),
            ));
            change.summary.push(Sign::Removed, "automatic HTTPS", Vec::new());
            change.warnings.push(
                "hosts serve the present certificates until these expire, and nothing renews them; `weft https enable` replaces them all, with a new account and new keys".to_owned(),
            );
        }
        self.apply(&slot, change, by).await
    }

    async fn apply(&self, slot: &RecordSlot<'_>, mut change: Change, by: &str) -> Result<Deployed> {
        let deployer = &self.leader.deployer;
        change
            .expects
            .push((slot.key.clone(), slot.modified.map(|index| index.0)));
        let index = if change.is_empty() {
            self.applied().index
        } else {
            deployer.commit(&change, None, by).await?
        };

        let deployed = deployer.wait_until_applied(index, &change).await;
        self.refresh();
        Ok(deployed)
    }

    /// Seals all private keys with the newest root key, and returns the number of records that have changed.
    ///
    /// # Errors
    /// Fails if a key is damaged, or the control store fails. Repeating the call completes the work.
    pub async fn reseal(&self, by: &str) -> Result<usize> {
        let mut changed = 0;
        let mut slot = RecordSlot::new(self.leader.deployer.control(), key::HTTPS);
        if let Some(mut https) = slot.read::<HttpsRecord>().await?
            && self.keys.reseal(key::HTTPS, &mut https.key)?
        {
            slot.write(&https, by, Some("resealed the keys of automatic HTTPS"))
                .await?;
            changed += 1;
        }

        for name in self.leader.deployer.desired().await?.certificates.keys() {
            for tries in 1.. {
                match self.reseal_certificate(name, by).await {
                    Err(Error::Commit(CommitError::Conflict { .. })) if tries < RESEAL_TRIES_MAX => continue,
                    result => changed += usize::from(result?),
                }
                break;
            }
        }
        Ok(changed)
    }

    async fn reseal_certificate(&self, name: &str, by: &str) -> Result<bool> {
        let mut slot = RecordSlot::new(self.leader.deployer.control(), key::certificate(name));
        let Some(mut record) = slot.read::<CertificateRecord>().await? else {
            return Ok(false);
        };

        let mut is_changed = false;
        let of_order = record.attempts.order.as_mut().map(|order| &mut order.key);
        for key in record
            .issued
            .iter_mut()
            .map(|issued| &mut issued.key)
            .chain(of_order)
        {
            is_changed |= self.keys.reseal(&slot.key, key)?;
        }

        // A running attempt could still store a key that it has sealed with the old root key. This write makes it fail.
        if is_changed || record.attempts.count > 0 {
            slot.write(&record, by, None).await?;
        }
        Ok(is_changed)
    }
}
