//! Sets the backups of the lattice, and decides which blob stores may receive them.
//!
//! Whoever chooses the recovery key can read the authority. The setting therefore arrives at the port and is stored in the roster, where
//! neither a host nor a token of the admin API can change it.

use weft_compose::ProviderName;
use weft_compose::migration::BackendConfig;
use weft_control_plane::desired::Desired;
use weft_os::clock::seconds_now;
use weft_secrets::Recipient;

use super::ServerState;
use crate::error::{Error, Result, refuse};
use crate::port::SetBackup;
use crate::roster::BackupSetting;

/// The backends whose data outlives the lattice's machines, and which other programs can download from.
const BACKENDS: [&str; 3] = ["s3", "gcs", "azure"];
/// The options that choose their bucket. The others, such as a key, may change.
const LOCATION: [&str; 4] = ["account", "bucket", "endpoint", "prefix"];

impl ServerState {
    pub(super) async fn set_backup(&self, by: &str, wanted: Option<SetBackup>) -> Result<()> {
        let Some(SetBackup { policy, recipient }) = wanted else {
            return self
                .change(by, |roster| {
                    roster.backup = None;
                    Ok("the backups of the lattice are off".to_owned())
                })
                .await;
        };

        self.led_store()?;
        let host = self.host()?;
        let refused = |error: &dyn std::error::Error| Error::Refused(error.to_string());
        policy.check().map_err(|invalid| refused(&invalid))?;
        let key = recipient
            .parse::<Recipient>()
            .map_err(|invalid| refused(&invalid))?
            .id();
        let location = location_of(&policy.to, &*host.deployer.desired().await?)?;

        self.change(by, |roster| {
            let message = format!(
                "the lattice is backed up to {}, for the recovery key {key}",
                policy.to
            );
            let earliest = roster.backup.as_ref().map_or(0, |before| before.since + 1);
            roster.backup = Some(BackupSetting {
                policy,
                recipient,
                since: seconds_now().max(earliest),
                location,
            });
            Ok(message)
        })
        .await
    }
}

impl BackupSetting {
    /// Checks that the blob store still leads to the bucket that an admin has chosen.
    pub fn check_target(&self, desired: &Desired) -> Result<()> {
        let name = &self.policy.to;
        if location_of(name, desired)? != self.location {
            refuse!(
                "a deploy has given {name} another location: if the backups should go there, repeat `weft lattice backup`"
            );
        }
        Ok(())
    }
}

/// The digest of the options that choose the bucket of the provider `name`, if that provider may receive the backups.
fn location_of(name: &ProviderName, desired: &Desired) -> Result<String> {
    let Some(mut store) = desired
        .providers
        .get(name)
        .map(|record| BackendConfig::of(record))
    else {
        refuse!(
            "the blob store {name} is not deployed: deploy it, or choose another with `weft lattice backup`"
        );
    };

    if !BACKENDS.contains(&store.backend.as_str()) {
        refuse!(
            "{name} has the backend `{}`, but the backups must outlive the lattice: choose a blob store on `s3`, `gcs` or `azure`",
            store.backend
        );
    }
    if store.is_plain() {
        refuse!(
            "{name} has `layout: plain`, with which actors could delete the backups: choose another blob store"
        );
    }

    store
        .config
        .retain(|option, _| LOCATION.contains(&option.as_str()));
    if let Some((option, _)) = store.config.iter().find(|(_, value)| value.contains("${secret:")) {
        refuse!(
            "{name} takes `{option}` from a secret, so its location could change unnoticed: write that value into the manifest"
        );
    }
    Ok(store.store_digest())
}
