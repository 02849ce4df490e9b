//! Adapts the records of an archive to the current location of providers' data.
//!
//! An archive may predate a `weft provider move`. Importing it unchanged would direct actors to a host with an outdated
//! file or no file. The import therefore asks all hosts which files they have, and corrects the homes.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::join_all;
use weft_api::{StoreFile, StoreFiles, ops};
use weft_compose::capability::is_single_host;
use weft_compose::encoding::{decode, encode};
use weft_compose::key::{self, Key};
use weft_compose::migration::BackendConfig;
use weft_compose::record::ProviderRecord;
use weft_compose::store::StoreRecord;
use weft_compose::{HostName, ProviderName};
use weft_control_plane::desired::Desired;
use weft_control_plane::view::homes::home_record;
use weft_lattice::control::{Entry, Index};
use weft_mesh::Mesh;
use weft_operations::backup::Backups;

/// The files of providers on each host that has answered.
pub(crate) type Files = BTreeMap<HostName, Vec<StoreFile>>;

/// Asks all hosts for their files.
pub(crate) async fn ask_hosts(mesh: &Mesh, backups: &Backups) -> Files {
    let members = mesh.members();
    let names = members
        .iter()
        .filter_map(|member| member.host.name.parse::<HostName>().ok());
    let names: BTreeSet<_> = names.filter(|name| *name != mesh.name).collect();
    let asked = names.into_iter().map(async |name| {
        let answer: StoreFiles = mesh.peers().ask(&name, &ops::LIST_FILES.request()).await?;
        Some((name, answer.files))
    });
    let mut files: Files = join_all(asked).await.into_iter().flatten().collect();
    files.insert(mesh.name.clone(), backups.files().await.files);
    files
}

/// Marks the records of providers as written by the commit `index`, which no present record has.
///
/// The leader records a store's identity only if the provider's record is unchanged. An archive of another lattice can have that
/// record at the same commit, and a write that was prepared before the import would then replace the archive's identity.
pub(super) fn mark_providers_modified(entries: &mut [Entry], index: Index) {
    for entry in entries {
        if matches!(key::parse(&entry.key), Some(Key::Provider(_))) {
            entry.modified = index;
        }
    }
}

/// Returns `entries` with the current homes of providers, and notes for the operator. `own` is the controller's name,
/// `now` is its current desired state, and `index` is the archive's index.
///
/// # Errors
/// If the home of a provider cannot be decided.
pub(super) fn adapt(
    entries: Vec<Entry>,
    index: Index,
    own: &HostName,
    now: &Desired,
    files: &Files,
) -> Result<(Vec<Entry>, Vec<String>), String> {
    if let Some((name, _)) = now.migrations.iter().find(|(_, migration)| migration.is_active()) {
        return Err(format!(
            "the data of {name} is being moved, so nothing was changed: wait for the move to finish, or cancel \
             it with `weft provider cancel {name}`"
        ));
    }

    let mut notes = Vec::new();
    let mut providers = Vec::new();
    let mut adapted = BTreeMap::new();
    for mut entry in entries {
        match key::parse(&entry.key) {
            // Resuming the migration would overwrite a store that may have been in use since the export.
            Some(Key::Migration(name)) => {
                notes.push(format!(
                    "the move of {name} that is recorded in the archive is not resumed"
                ));
                continue;
            }
            // The archive's record would not accept a store that was restored into this lattice under another id.
            Some(Key::Store(name)) => {
                let archived = decode::<StoreRecord>(&entry.key, &entry.value).ok();
                if let Some((archived, known)) = archived.zip(now.stores.get(&name))
                    && known.backend == archived.backend
                    && (known.identity.continues(archived.identity)
                        || known.identity.file_number() > archived.identity.file_number())
                {
                    entry.value = encode::<StoreRecord>(known).into();
                }
            }
            Some(Key::Provider(_)) => providers.extend(decode::<ProviderRecord>(&entry.key, &entry.value)),
            _ => {}
        }
        adapted.insert(entry.key.clone(), entry);
    }

    let mut put = |key: String, value: Vec<u8>| {
        let entry = Entry {
            key: key.clone(),
            value: value.into(),
            modified: index,
        };
        adapted.insert(key, entry);
    };
    // Keep the homes of providers that the archive lacks, so that they find their files when they are deployed again.
    let archived: BTreeSet<_> = providers.iter().map(|record| record.name.clone()).collect();
    let current = files.iter().flat_map(|(host, files)| {
        let current = files.iter().filter(|file| file.is_current);
        current.filter_map(move |file| Some((file.provider.parse::<ProviderName>().ok()?, host.clone())))
    });
    let recorded = now
        .homes
        .iter()
        .map(|(name, home)| (name.clone(), home.host.clone()));
    for (name, host) in recorded
        .chain(current)
        .filter(|(name, _)| !archived.contains(name))
    {
        put(key::home(&name), encode(&home_record(&name, &host)));
    }

    for record in providers {
        let name = record.name.clone();
        let deployed = now.providers.get(&name);
        notes.extend(deployed.and_then(|deployed| reverted_store(&record, deployed)));
        if !is_single_host(&record.backend) {
            continue;
        }
        let was = record.host.as_ref().unwrap_or(own).clone();
        let recorded = deployed.filter(|deployed| deployed.backend == record.backend);
        let recorded = recorded.map(|deployed| deployed.host.as_ref().unwrap_or(own));
        let home = home_of(&record, &was, recorded, files)?;
        if home != was {
            notes.push(format!(
                "{name} stays on {home}, which has its data; the archive says {was}"
            ));
            put(key::home(&name), encode(&home_record(&name, &home)));
            let moved = ProviderRecord {
                host: Some(home),
                ..record
            };
            put(key::provider(&name), encode(&moved));
        } else if !files.contains_key(&home) {
            notes.push(format!(
                "{home} did not report whether it has the data of {name}, because it does not answer"
            ));
        }
    }
    Ok((adapted.into_values().collect(), notes))
}

/// Says that the archived `record` takes a provider back to an earlier store, if it does.
fn reverted_store(record: &ProviderRecord, deployed: &ProviderRecord) -> Option<String> {
    let name = &record.name;
    let here = BackendConfig {
        host: record.host.clone(),
        ..BackendConfig::of(deployed)
    };
    (!here.has_same_data(&BackendConfig::of(record))).then(|| {
        format!(
            "{name} reverts to the archive's settings for {}; data written since it was switched to {} stays \
             in the newer store. To use that data again, deploy the newer manifest with --no-copy",
            record.backend, deployed.backend
        )
    })
}

/// The warnings about the providers whose home in `adapted` is not their home in the archive.
pub(super) fn place_warnings(mesh: &Mesh, archived: &Desired, adapted: &[Entry]) -> BTreeSet<String> {
    let adapted = Desired::of_entries(adapted, archived.index);
    let has_moved = |record: &ProviderRecord| {
        archived
            .providers
            .get(&record.name)
            .is_some_and(|was| was.host != record.host)
    };
    let moved = adapted.providers.values().filter(|record| has_moved(record));
    let warnings = moved.filter_map(|record| {
        Some(
            mesh.homes()
                .place_warnings(&record.name, record.host.as_ref()?, &adapted),
        )
    });
    warnings.flatten().collect()
}

/// Checks that no host serves a store for which `records` name another host. `own` is the controller's name.
///
/// # Errors
/// Returns advice for the operator if applying `records` on all hosts would direct actors to an outdated or missing
/// file.
pub(crate) fn check_homes_agree(records: &Desired, own: &HostName, files: &Files) -> Result<(), String> {
    for (name, record) in &records.providers {
        let home = record.host.as_ref().unwrap_or(own);
        let is_it = |file: &StoreFile| {
            file.is_current && file.provider == name.as_str() && file.backend == record.backend
        };
        if let Some((host, _)) = files
            .iter()
            .find(|(host, files)| *host != home && files.iter().any(is_it))
        {
            return Err(format!(
                "{host} serves the data of {name}, but the controller's records say that it is on {home}, and nothing \
                 was changed: `weft controller restore --from {host}` copies that host's records to the controller. To \
                 keep the controller's records and the data on {host}, first run `weft provider move {name} --to \
                 {host} --no-copy --force`. To use the data on {home} instead, stop {host} during the reset"
            ));
        }
    }
    Ok(())
}

/// Chooses the host with the newest data of a provider. `was` is the provider's home according to the archive, and
/// `recorded` is its home according to the controller's current records.
fn home_of(
    record: &ProviderRecord,
    was: &HostName,
    recorded: Option<&HostName>,
    files: &Files,
) -> Result<HostName, String> {
    let holders = |is_wanted: &dyn Fn(&StoreFile) -> bool| -> Vec<&HostName> {
        let is_it = |file: &StoreFile| {
            file.provider == record.name.as_str() && file.backend == record.backend && is_wanted(file)
        };
        files
            .iter()
            .filter(|(_, files)| files.iter().any(is_it))
            .map(|(host, _)| host)
            .collect()
    };

    let current = holders(&|file| file.is_current);
    let all = holders(&|_| true);
    let candidates = match recorded {
        _ if !current.is_empty() => current,
        // The recorded home may be temporarily offline, or may keep the data in memory.
        Some(recorded) if !files.contains_key(recorded) || all.is_empty() => vec![recorded],
        _ if all.is_empty() || all.contains(&was) || !files.contains_key(was) => vec![was],
        _ => all,
    };

    match candidates[..] {
        [only] => Ok(only.clone()),
        _ => Err(format!(
            "nothing was imported, because several hosts each store a copy of the provider {} ({}): stop all of them \
             except the host whose copy you want to use, and import again",
            record.name,
            Vec::from_iter(candidates.iter().map(|host| host.as_str())).join(", ")
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_records_of_providers_count_as_written_by_the_import() {
        let entry = |key: &str| Entry {
            key: key.to_owned(),
            value: "{}".into(),
            modified: Index(7),
        };
        let mut entries = [entry("provider/default/shop/db"), entry("app/default/shop")];
        mark_providers_modified(&mut entries, Index(20));
        assert_eq!(entries.map(|entry| entry.modified), [Index(20), Index(7)]);
    }

    #[test]
    fn home_is_the_host_with_the_newest_file() {
        let record = r#"{"v":1,"name":"default/shop/db","revision":1,"capability":"sql","backend":"sqlite","config":{}}"#;
        let record: ProviderRecord = decode("provider/default/shop/db", record.as_bytes()).unwrap();
        let host = |name: &str| name.parse::<HostName>().unwrap();
        // The archive names `a`. Each host that answers has the current file (`*`), another file (`+`) or none (`-`).
        for (answers, recorded, expected) in [
            ("a* b-", None, Some("a")),
            ("a- b*", None, Some("b")),
            ("a+ b*", None, Some("b")),
            ("b*", None, Some("b")),
            ("a- b+", None, Some("b")),
            ("a+ b+", None, Some("a")),
            ("b+", None, Some("a")),
            ("a- b-", None, Some("a")),
            ("a+", Some("b"), Some("b")),
            ("a- b+ c+", None, None),
            ("a* b*", None, None),
        ] {
            let files = answers.split(' ').map(|answer| {
                let (name, has) = answer.split_at(1);
                let file = StoreFile {
                    provider: record.name.to_string(),
                    backend: record.backend.clone(),
                    is_current: has == "*",
                    has_room_for_copy: true,
                };
                (host(name), Vec::from_iter((has != "-").then_some(file)))
            });
            let home = home_of(&record, &host("a"), recorded.map(host).as_ref(), &files.collect());
            assert_eq!(home.ok(), expected.map(host), "{answers}");
        }
    }
}
