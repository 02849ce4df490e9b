//! `weft controller export` and `import`: write everything that is deployed to a file, and restore it.
//!
//! This module orders the steps, and tells the user what an archive does not contain: the data of providers and the
//! root keys. [`weft_operations::backup::lattice_archive`] defines the file format. The controller decides whether to accept the records.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path;

use serde::Serialize;
use serde_json::json;
use weft_api::{
    ArtifactQuery, Artifacts, Import, Imported, MissingKey, RecordQuery, StoredRecord, StoredRecords, ops,
};
use weft_capabilities::error_chain;
use weft_compose::capability::is_single_host;
use weft_compose::manifest::decode_text;
use weft_engine::digest::Digest;
use weft_operations::backup::lattice_archive::{Archive, Writer};
use weft_operations::backup::lattice_records::{HostStore, Needs};
use weft_secrets::RecoveryKey;

use crate::args::show_bytes;
use crate::client::admin::{AdminClient, HostArgs};
use crate::client::applied::wait_until_applied;
use crate::commands::deploy::push;
use crate::failure::{Exit, Failure};
use crate::output::{Output, print, print_json, with_progress};

/// The maximum number of attempts to read all records without a concurrent change. Each attempt takes a few requests.
const READ_TRIES_MAX: usize = 16;
const KEY_FILE_LEN_MAX: u64 = 16 << 10;

/// A component that the lattice lacks.
#[derive(Debug, PartialEq, Eq, Serialize)]
struct MissingComponent {
    component: String,
    used_by: Vec<String>,
    /// Why the controller rejected the component; `None` if the archive does not contain it.
    refused: Option<String>,
}

/// The items that must be restored separately after an import.
#[derive(Debug, Default, Serialize)]
struct Missing {
    components: Vec<MissingComponent>,
    stores: Vec<HostStore>,
    root_keys: Vec<MissingKey>,
}

impl MissingComponent {
    /// The needed components that are not among `found`.
    fn of(needs: &Needs, found: impl Fn(&str) -> bool) -> Vec<Self> {
        let missing = needs.components.iter().filter(|(digest, _)| !found(digest));
        let missing = missing.map(|(digest, users)| MissingComponent {
            component: digest.clone(),
            used_by: users.clone(),
            refused: None,
        });
        missing.collect()
    }
}

/// Writes everything that is deployed to `file`.
pub(super) fn export(file: &Path, host: &HostArgs, output: Output) -> Result<(), Failure> {
    check_name(file)?;
    let client = host.client()?;
    let failed = |error: io::Error| {
        let text = format!("failed to write {}: {error}", file.display());
        Failure::text(Exit::Environment, text)
    };

    let (all, components, missing, len) = with_progress("exporting", output, || {
        let all = records(&client)?;
        let needs = Needs::of(&all.records);
        let stored = stored(&client)?;
        let missing = MissingComponent::of(&needs, |digest| stored.contains(digest));
        let found = needs.components.keys().filter(|digest| stored.contains(*digest));
        let found: Vec<Digest> = found.filter_map(|digest| digest.parse().ok()).collect();

        let mut writer = Writer::create(file, &all, found.len()).map_err(failed)?;
        for digest in &found {
            let bytes = client.component(&ops::GET_ARTIFACT.request().at(digest))?;
            if Digest::of(&bytes) != *digest {
                let text = format!("the host sent content that does not match {digest}: try again");
                return Err(Failure::text(Exit::Failed, text));
            }
            writer.add(*digest, &bytes).map_err(failed)?;
        }
        let len = writer.finish().map_err(failed)?;

        Ok((all, found.len(), missing, len))
    })?;

    let count = all.records.len();
    if output == Output::Json {
        return print_json(&json!({
            "file": file,
            "bytes": len,
            "store": all.store,
            "index": all.index,
            "records": count,
            "components": components,
            "missing": { "components": missing },
        }));
    }

    let done = format!(
        "exported {count} records and {components} components to {} ({}), as of commit {}",
        file.display(),
        show_bytes(len),
        all.index
    );
    let missing = Missing {
        components: missing,
        ..Missing::default()
    };
    print(&[vec![done], missing.lines()].concat().join("\n"))
}

/// Verifies an export, or a backup of `weft lattice backup` with the file of its `recovery_key`.
pub(in crate::commands::operate) fn open(
    file: &Path,
    recovery_key: Option<&Path>,
    output: Output,
) -> Result<Archive, Failure> {
    check_name(file)?;
    let key = recovery_key.map(read_recovery_key).transpose()?;

    let archive = with_progress("checking the archive", output, || Archive::open(file, key));
    archive.map_err(|error| {
        let text = format!("failed to import {}: {}", file.display(), error_chain(&error));
        Failure::text(Exit::Input, text)
    })
}

pub(in crate::commands::operate) fn read_recovery_key(file: &Path) -> Result<RecoveryKey, Failure> {
    let mut bytes = Vec::new();
    let read = File::open(file).and_then(|opened| opened.take(KEY_FILE_LEN_MAX).read_to_end(&mut bytes));
    read.map_err(Failure::io("read", file))?;

    let text = decode_text(bytes).unwrap_or_default();
    RecoveryKey::parse(text.trim_start_matches('\u{feff}')).ok_or_else(|| {
        let text = format!(
            "{} does not contain one complete recovery key: use the file that `weft lattice backup` has written",
            file.display()
        );
        Failure::text(Exit::Input, text)
    })
}

/// The result of an import.
#[derive(Serialize)]
pub(in crate::commands::operate) struct Report {
    records: u64,
    replaced: u64,
    components: usize,
    index: u64,
    missing: Missing,
    notes: Vec<String>,
}

/// Replaces what is deployed with the content of `archive`.
pub(in crate::commands::operate) fn import(
    client: &AdminClient,
    archive: &Archive,
    ImportFlags {
        replace,
        is_paused,
        no_copy,
    }: ImportFlags,
    output: Output,
) -> Result<Report, Failure> {
    let mut records = archive.records.clone();
    let paused = if is_paused {
        super::pause::pause(&mut records, archive.about.index)?
    } else {
        Default::default()
    };

    let mut request = Import {
        store: archive.about.store.clone(),
        index: archive.about.index,
        // A rollback later starts a paused app with its archived stores and routes, so the dry run judges those.
        records: if is_paused && replace {
            archive.records.clone()
        } else {
            Vec::new()
        },
        replace,
        no_copy,
        dry_run: true,
    };
    // Do a dry run first, so that no components are uploaded for an import that would be rejected.
    let _: Imported = client.send(&ops::IMPORT_RECORDS.body(&request))?;
    let refused = push_all(client, archive, archive.components(), output)?;

    request.dry_run = false;
    request.records = records;
    let imported: Imported = with_progress("importing the records", output, || {
        client.send(&ops::IMPORT_RECORDS.body(&request))
    })?;

    let needs = Needs::of(&archive.records);
    let components = complete(client, archive, &needs, refused, output).map_err(|failure| {
        let text = format!(
            "the control store's records were imported, but some components may not have been uploaded: {}; repeat \
             the command with --replace",
            failure.message
        );
        Failure::text(failure.exit, text)
    })?;

    let Imported {
        records,
        replaced,
        index,
        missing_keys: root_keys,
        mut notes,
    } = imported;
    notes.extend(paused.iter().map(|(app, revision)| {
        format!(
            "{app} is paused: deploy it with the drill's own servers; `weft get app {app} --manifest --revision {revision}` prints the \
             archived manifest"
        )
    }));
    wait_until_applied(client, index, output)?;

    Ok(Report {
        records,
        replaced,
        components: archive.components().count(),
        index,
        missing: Missing {
            components,
            stores: needs.stores,
            root_keys,
        },
        notes,
    })
}

/// Completes an import of `archive` that an earlier command has begun, or makes that import. Returns what is still missing, apart
/// from the data of stores.
pub(in crate::commands::operate) fn import_once(
    client: &AdminClient,
    archive: &Archive,
    output: Output,
) -> Result<Vec<String>, Failure> {
    // A record keeps the commit of its last change, so only the archived store can have written an equal record.
    let present = try_records(client)?.map(|all| all.records).unwrap_or_default();
    let is_archived = |record: &StoredRecord| {
        let found = archive
            .records
            .binary_search_by_key(&&record.key, |archived| &archived.key);
        found.is_ok_and(|at| archive.records[at] == *record)
    };

    let missing = if present.iter().any(is_archived) {
        Missing {
            components: complete(client, archive, &Needs::of(&present), BTreeMap::new(), output)?,
            ..Missing::default()
        }
    } else {
        // A surviving host is always ahead of the backup, if only by the note that the backup was made.
        let replaces_copies = present.is_empty();
        import(
            client,
            archive,
            ImportFlags {
                replace: replaces_copies,
                is_paused: false,
                no_copy: true,
            },
            output,
        )?
        .missing
    };
    Ok(Missing {
        stores: Vec::new(),
        ..missing
    }
    .lines())
}

impl Report {
    pub(super) fn print(self, output: Output) -> Result<(), Failure> {
        if output == Output::Json {
            return print_json(&json!(self));
        }

        let Self {
            records,
            replaced,
            components,
            index,
            missing,
            notes,
        } = self;
        let mut lines = vec![format!(
            "imported {records} records and {components} components: the control store is at commit {index}"
        )];
        if replaced > 0 {
            lines.push(format!(
                "the {replaced} previous records of the control store are saved in control.redb.before in the \
                 controller's data folder"
            ));
        }
        lines.extend(notes);
        lines.extend(missing.lines());
        print(&lines.join("\n"))
    }
}

/// Rejects `-`, which means stdin or stdout to other programs. An archive can't be streamed, because it is written to a
/// temporary file and renamed, and is read twice.
fn check_name(file: &Path) -> Result<(), Failure> {
    if file == Path::new("-") {
        Err(Failure::text(
            Exit::Usage,
            "stdin and stdout (`-`) are not supported: pass a file path",
        ))
    } else {
        Ok(())
    }
}

/// Reads all records at one index.
fn records(client: &AdminClient) -> Result<StoredRecords, Failure> {
    for _ in 0..READ_TRIES_MAX {
        let Some(all) = try_records(client)? else {
            continue;
        };
        if all.records.is_empty() {
            let text = "the host's control store has no records, so there is nothing to export: `weft get \
                conditions` shows whether the host is missing the records of its lattice";
            return Err(Failure::text(Exit::Failed, text));
        }
        return Ok(all);
    }
    let text = format!(
        "the control store changed {READ_TRIES_MAX} times while it was being exported: try again when fewer changes \
         are made"
    );
    Err(Failure::text(Exit::Failed, text))
}

/// Reads all records; `None` if they were changed meanwhile.
fn try_records(client: &AdminClient) -> Result<Option<StoredRecords>, Failure> {
    let mut all: StoredRecords = client.send(&ops::LIST_RECORDS.request())?;
    while all.more {
        let last = all.records.last().map_or("", |record| &record.key);
        let page: StoredRecords = client.send(&ops::LIST_RECORDS.query(&RecordQuery {
            after: Some(last.to_string()),
        }))?;
        if (&page.store, page.index) != (&all.store, all.index) {
            return Ok(None);
        }
        all.more = page.more && !page.records.is_empty();
        all.records.extend(page.records);
    }
    Ok(Some(all))
}

/// The components that any host stores.
fn stored(client: &AdminClient) -> Result<BTreeSet<String>, Failure> {
    let listed: Artifacts = client.send(&ops::LIST_ARTIFACTS.query(&ArtifactQuery {
        hosts: true,
        ..Default::default()
    }))?;
    let digests = listed.artifacts.into_iter().map(|artifact| artifact.digest);
    Ok(digests.collect())
}

/// Pushes components from the archive, unless the controller already has them. Returns the rejected components with the
/// reasons. The controller may reject a component because it runs a different version than the host that the component
/// was built for.
fn push_all<'a>(
    client: &AdminClient,
    archive: &Archive,
    digests: impl Iterator<Item = &'a str>,
    output: Output,
) -> Result<BTreeMap<String, String>, Failure> {
    let mut refused = BTreeMap::new();
    for digest in digests {
        let component = archive.component(digest);
        let component = component.map_err(|error| Failure::new(Exit::Environment, &error))?;
        let Some(component) = component else { continue };
        match push::send(client, component, output) {
            Err(failure) if failure.exit == Exit::Input => {
                refused.insert(digest.to_owned(), failure.message);
            }
            sent => sent?,
        }
    }
    Ok(refused)
}

/// Pushes again any components that hosts deleted because no record referred to them yet. Returns the components that
/// are still missing.
fn complete(
    client: &AdminClient,
    archive: &Archive,
    needs: &Needs,
    mut refused: BTreeMap<String, String>,
    output: Output,
) -> Result<Vec<MissingComponent>, Failure> {
    let stored = stored(client)?;
    let deleted = archive
        .components()
        .filter(|digest| !stored.contains(*digest) && !refused.contains_key(*digest));
    let deleted: Vec<&str> = deleted.collect();
    refused.extend(push_all(client, archive, deleted.into_iter(), output)?);
    let is_there =
        |digest: &str| stored.contains(digest) || archive.has(digest) && !refused.contains_key(digest);
    let mut missing = MissingComponent::of(needs, is_there);
    for component in &mut missing {
        component.refused = refused.remove(&component.component);
    }
    Ok(missing)
}

impl Missing {
    /// Formats the report. For each kind of item, it gives the remedy and then lists the missing items.
    fn lines(&self) -> Vec<String> {
        let mut lines = Vec::new();
        if !self.components.is_empty() {
            lines.push("these components are missing; upload them with `weft push`:".to_owned());
        }
        lines.extend(self.components.iter().map(|missing| {
            let refused = missing.refused.as_ref().map(|reason| format!(" ({reason})"));
            format!(
                "  {} of {}{}",
                missing.component,
                missing.used_by.join(", "),
                refused.unwrap_or_default()
            )
        }));

        if !self.stores.is_empty() {
            lines.push(
                "the archive contains no provider data; if `weft get conditions` says that a store is missing, \
                 `weft provider restore NAME --from FILE --to HOST` brings it back from a backup:"
                    .to_owned(),
            );
        }
        lines.extend(self.stores.iter().map(|store| {
            let host = store
                .host
                .as_deref()
                .unwrap_or(if is_single_host(&store.backend) {
                    "the first controller"
                } else {
                    "the NATS servers, and needs no --to"
                });
            format!("  {} ({}, was on {host})", store.provider, store.backend)
        }));

        if !self.root_keys.is_empty() {
            lines.push(
                "root keys are missing; add the lines of the old controller's root.key to the key file of each host:"
                    .to_owned(),
            );
        }
        let keys = self.root_keys.iter();
        lines.extend(keys.map(|key| format!("  {} of {}", key.id, key.secrets.join(", "))));

        lines
    }
}

/// The flags of `weft controller import`.
#[derive(Clone, Copy)]
pub(in crate::commands::operate) struct ImportFlags {
    pub(super) replace: bool,
    pub(super) is_paused: bool,
    pub(super) no_copy: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(key: &str, value: &serde_json::Value) -> StoredRecord {
        StoredRecord {
            key: key.to_owned(),
            value: value.to_string(),
            base64: false,
            modified: 1,
        }
    }

    #[test]
    fn components_of_this_and_the_previous_revision_and_data_on_one_host_are_needed() {
        let [now, before] = [b"now", b"was"].map(|bytes| Digest::of(bytes).to_string());
        let provider = |name: &str, backend: &str| {
            let value = json!({
                "v": 1, "name": name, "revision": 1, "capability": "key-value", "backend": backend, "config": {},
            });
            record(&format!("provider/{name}"), &value)
        };
        let app = json!({
            "v": 1, "namespace": "a", "name": "b", "revision": 3, "manifest": "", "by": "", "at": "",
            "before": { "revision": 2, "components": { "c": before, "d": now, "e": "no digest" } },
        });
        let actor = json!({
            "v": 1, "name": "a/b/c", "revision": 1, "component": now, "config": {}, "limits": {},
        });
        let needs = Needs::of(&[
            record("actor/a/b/c", &actor),
            record("app/a/b", &app),
            record("of-a-later-version/a", &json!({})),
            provider("a/b/files", "redb"),
            provider("a/b/server", "redis"),
        ]);
        let expected = [
            (now.clone(), vec!["a/b/c", "a/b/d (revision 2)"]),
            (before.clone(), vec!["a/b/c (revision 2)"]),
        ];
        let expected = expected
            .map(|(digest, users)| (digest, users.into_iter().map(str::to_owned).collect::<Vec<_>>()));
        assert_eq!(needs.components, BTreeMap::from(expected));
        let stores: Vec<_> = needs.stores.iter().map(|store| &*store.provider).collect();
        assert_eq!(stores, ["a/b/files"]);
        let missing = MissingComponent::of(&needs, |digest| digest == now);
        assert_eq!((missing.len(), &missing[0].component), (1, &before));
    }

    #[test]
    fn what_is_missing_is_listed_below_its_remedy() {
        assert!(Missing::default().lines().is_empty());
        let missing = Missing {
            components: vec![MissingComponent {
                component: "sha256:1f".to_owned(),
                used_by: vec!["a/b/c".to_owned(), "a/b/d".to_owned()],
                refused: Some("too large".to_owned()),
            }],
            stores: vec![HostStore {
                provider: "a/b/files".to_owned(),
                backend: "redb".to_owned(),
                host: None,
            }],
            root_keys: vec![MissingKey {
                id: "3f".to_owned(),
                secrets: vec!["a/b/password".to_owned()],
            }],
        };
        let lines = missing.lines();
        assert!(lines[0].contains("weft push"));
        assert_eq!(lines[1], "  sha256:1f of a/b/c, a/b/d (too large)");
        assert!(lines[2].contains("weft provider restore"));
        assert_eq!(lines[3], "  a/b/files (redb, was on the first controller)");
        assert!(lines[4].contains("root.key"));
        assert_eq!(lines[5..], ["  3f of a/b/password"]);
    }
}
