//! The secrets in the environment of a process: their current versions, and their values for one start.
//!
//! Values are opened when a process starts and dropped when it ends. This module must not know when that is.

use std::collections::BTreeMap;
use std::sync::Arc;

use weft_capabilities::error_chain;
use weft_compose::record::CommandRecord;
use weft_compose::{AppName, SecretName, SecretRecord, SecretSource};
use weft_providers::SecretValues;
use zeroize::Zeroizing;

use crate::desired::Desired;
use crate::secret::Vault;
use crate::secret::opened::{expanded, name_of, sources_of_command};

/// The sealed secrets that the environment of a process refers to, without missing ones.
pub(super) type Records = BTreeMap<SecretName, Arc<SecretRecord>>;

/// Returns the current records of the secrets that the environment of `command` refers to.
pub(super) fn records(desired: &Desired, app: &AppName, command: &CommandRecord) -> Records {
    let names = sources_of_command(command).filter_map(|source| name_of(app, &source));
    let there = names.filter_map(|name| {
        let record = desired.secrets.get(&name)?.clone();
        Some((name, record))
    });
    there.collect()
}

/// Whether any secret has a different version in `now`. Resealing to another key does not count. Deletion does not
/// count either, and causes an error only at the next start.
pub(super) fn is_renewed(before: &Records, now: &Records) -> bool {
    now.iter().any(|(name, record)| {
        let known = before.get(name).map(|known| known.version);
        known != Some(record.version)
    })
}

/// Whether any secret comes from a file, whose value can change without a change to the records.
pub(super) fn has_files(used: &SecretValues) -> bool {
    used.keys().any(|source| matches!(source, SecretSource::File(_)))
}

/// Opens and reads the secrets that the environment refers to. Blocks.
///
/// # Errors
/// If a secret is not available. The message names the secret and the reason.
pub(super) fn open(
    vault: &Vault,
    app: &AppName,
    command: &CommandRecord,
    records: &Records,
) -> Result<SecretValues, String> {
    let mut used = SecretValues::new();
    for source in sources_of_command(command) {
        let value = match name_of(app, &source) {
            Some(name) => match records.get(&name) {
                Some(record) => vault
                    .open_record(&name, record)
                    .map_err(|error| error_chain(&error)),
                None => Err(format!(
                    "the secret {name} does not exist: create it with `weft secret put {name}`"
                )),
            },
            None => vault.read(&source).map_err(|error| error_chain(&error)),
        };
        let value = value.and_then(|value| match value.reveal_text() {
            Some(text) if !text.contains('\0') => Ok(value),
            _ => Err("the secret is not text, so it can't be used in an environment variable".to_owned()),
        });
        let value = value.map_err(|reason| format!("failed to get {source}: {reason}"))?;
        used.insert(source, value);
    }
    Ok(used)
}

/// The environment with the values of its secrets.
///
/// # Errors
/// If it refers to a value that is not in `used`.
pub(super) fn environment(
    command: &CommandRecord,
    used: &SecretValues,
) -> Result<BTreeMap<String, Zeroizing<String>>, String> {
    let each = command
        .env
        .iter()
        .map(|(key, text)| Ok((key.clone(), Zeroizing::new(expanded(text, used)?))));
    each.collect()
}
