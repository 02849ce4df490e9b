//! Export and import of a whole lattice.
//!
//! This module returns raw records and components for an export, and decides which existing records an import may
//! replace. The client reads and writes the archive file. To import, it pushes the components and then sends the
//! records.

pub(crate) mod homes;

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use axum::Json;
use axum::body::Body;
use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse as _, Response};
use futures::stream;
use weft_api::{Import, Imported, MissingKey, RecordQuery, StoredRecords};
use weft_capabilities::error_chain;
use weft_compose::encoding::decode;
use weft_compose::key::{self, Key};
use weft_compose::{HostName, SecretRecord};
use weft_control::Store;
use weft_control_plane::deploy::DeployError;
use weft_control_plane::deploy::empty_stores::Hold;
use weft_control_plane::desired::{Desired, read_all};
use weft_control_plane::secret::Vault;
use weft_control_plane::view::{Details, Member};
use weft_engine::digest::{Digest, DigestError};
use weft_lattice::artifact::{ArtifactDigest, Store as ArtifactStore, Stored};
use weft_lattice::control::{ControlStore as _, Entry, Index, RANGE_LEN_MAX, ReadError, TakeOver};
use weft_lattice::envelope::Standing;
use weft_mesh::{FetchFromHosts, Mesh};
use weft_operations::backup::lattice_records::{RECORDS_LEN_MAX, entries_of, record_of};
use weft_runtime::artifact::Fetch as _;
use weft_secrets::SealError;

use crate::admin::Admin;
use crate::admin::security::access::Sender;
use crate::admin::transport::body;
use crate::admin::transport::problem::{Checked, Problem};

/// Maximum size of an import request, in bytes: the records plus the request's other fields.
const IMPORT_LEN_MAX: u64 = RECORDS_LEN_MAX + (64 << 10);
/// Bytes of keys and values in one response, unless its first record is longer.
const PAGE_LEN_MAX: usize = 4 << 20;
/// How long to wait for a majority of the controllers to confirm the latest commit.
const SYNC_WAIT: Duration = Duration::from_secs(5);
/// Bytes of a component that are read from disk at once.
const PIECE_LEN: usize = 1 << 20;
/// How long another host may take to send a component. Clients wait for 15 s until a response begins.
const FETCH_WAIT: Duration = Duration::from_secs(10);

/// Returns a page of raw records, starting after the key `after`.
pub(crate) async fn records(
    State(admin): State<Admin>,
    Checked(Query(RecordQuery { after })): Checked<Query<RecordQuery>>,
) -> Result<Json<StoredRecords>, Problem> {
    let control = admin.services.deployer.control();
    if after.is_none() {
        // Sync so that the archive includes every acknowledged change. Without a majority, export this host's copy.
        let _ = tokio::time::timeout(SYNC_WAIT, control.sync()).await;
    }
    let read = control.range("", after.as_deref(), RANGE_LEN_MAX).await;
    let (mut entries, index) = read.map_err(unreadable)?;
    let mut len = 0;
    let fits = entries
        .iter()
        .take_while(|entry| {
            len += entry.key.len() + entry.value.len();
            len <= PAGE_LEN_MAX
        })
        .count()
        .max(1);
    let more = entries.len() == RANGE_LEN_MAX || fits < entries.len();
    entries.truncate(fits);
    Ok(Json(StoredRecords {
        store: control.origin().store.clone(),
        index: index.of_store().0,
        records: entries.iter().map(record_of).collect(),
        more,
    }))
}

fn unreadable(error: ReadError) -> Problem {
    Problem::of_change(&DeployError::Read(error), "")
}

/// Returns a component's bytes.
pub(crate) async fn component(
    State(admin): State<Admin>,
    Checked(Path(digest)): Checked<Path<String>>,
) -> Result<Response, Problem> {
    let digest: Digest = digest
        .parse()
        .map_err(|error: DigestError| Problem::new(StatusCode::BAD_REQUEST, "digest", error.to_string()))?;
    let components = admin.services.deployer.components().clone();
    let artifact = ArtifactDigest(digest.to_bytes());
    // `verify` deletes a damaged component, which is then fetched like a missing one.
    if !ArtifactStore::verify(&*components, artifact).await {
        fetch(&admin, digest).await?;
    }
    let pieces = stream::try_unfold(0, move |at| {
        let read = ArtifactStore::read(&*components, artifact, at, PIECE_LEN);
        async move {
            // It may have been deleted meanwhile.
            let Stored { data, .. } = read.await?.ok_or(io::ErrorKind::NotFound)?;
            let next = at + data.len() as u64;
            Ok::<_, io::Error>((!data.is_empty()).then_some((data, next)))
        }
    });
    Ok(([(CONTENT_TYPE, "application/wasm")], Body::from_stream(pieces)).into_response())
}

/// Fetches a component from another host and stores it locally.
async fn fetch(admin: &Admin, digest: Digest) -> Result<(), Problem> {
    let missing = |reason: &str| {
        let detail =
            format!("no reachable host has the component {digest}{reason}: upload it again with `weft push`");
        Problem::new(StatusCode::NOT_FOUND, "unknown-name", detail)
    };
    let Some(mesh) = &admin.status.mesh else {
        return Err(missing(""));
    };
    let fetching = FetchFromHosts(mesh.clone()).fetch(digest);
    match tokio::time::timeout(FETCH_WAIT, fetching).await {
        Ok(fetched) => fetched.map_err(|error| missing(&format!(" ({})", error_chain(&*error)))),
        Err(_) => {
            let detail =
                format!("the component {digest} is still being fetched from another host: try again later");
            Err(Problem::new(StatusCode::SERVICE_UNAVAILABLE, "busy", detail))
        }
    }
}

/// Replaces the records of the control store with the records from an archive.
pub(crate) async fn import(
    State(admin): State<Admin>,
    sender: Sender,
    body: Body,
) -> Result<Json<Imported>, Problem> {
    admin.refuse_when_draining()?;
    let bytes = body::read(body, IMPORT_LEN_MAX).await?;
    let vault = admin.services.vault.clone();

    // Parsing a large archive would block the async runtime.
    let parsed = tokio::task::spawn_blocking(move || {
        let (import, entries) = parse(&bytes)?;
        let missing_keys = missing_keys(&vault, &entries);
        Ok::<_, Problem>((import, entries, missing_keys))
    });
    let (import, entries, missing_keys) = parsed.await.map_err(|error| {
        let detail = format!("failed to read the archive's records: {error}");
        Problem::new(StatusCode::INTERNAL_SERVER_ERROR, "control-store", detail)
    })??;

    let (mesh, store) = store_of(&admin).await?;
    let (replaced, wanted) = plan(mesh, store, &import).await?;

    let files = homes::ask_hosts(mesh, &admin.services.mover.backups).await;
    let now = admin.services.deployer.progress().desired;
    let archived = Desired::of_entries(&entries, Index(import.index));
    // A recovery replaces no records, and must not be held up by the copy of a surviving host.
    if replaced > 0 {
        let checked = admin.services.deployer.check_imported_routes(&archived);
        checked.map_err(|error| Problem::of_change(&error, ""))?;
    }
    let adapted = homes::adapt(entries, Index(import.index), &mesh.name, &now, &files);
    let (mut entries, mut notes) =
        adapted.map_err(|detail| Problem::new(StatusCode::CONFLICT, "conflict", detail))?;
    notes.extend(homes::place_warnings(mesh, &archived, &entries));
    homes::mark_providers_modified(&mut entries, Index(store.index().max(wanted.beyond).0 + 1));

    let deployer = &admin.services.deployer;
    let mut hold = Hold::default();
    if !import.no_copy {
        let checked = deployer
            .check_import(archived, replaced > 0 && !import.dry_run)
            .await;
        hold = checked.map_err(|error| Problem::of_change(&error, ""))?;
    }

    let records = entries.len() as u64;
    let index = if import.dry_run {
        store.index()
    } else {
        let wanted = TakeOver {
            entries: Some(entries),
            compare: Vec::from_iter(hold.fence.clone()),
            ..wanted
        };
        let taken = async { store.take_over(wanted).await.map_err(DeployError::Commit) };
        let taken = deployer.commit_held(hold, taken).await;
        let index = taken.map_err(|error| Problem::of_change(&error, ""))?;
        let by = sender.as_str();
        let from = import.store;
        tracing::warn!(by, from, records, replaced, %index, "replaced the control store's records from an archive");
        index
    };

    Ok(Json(Imported {
        records,
        replaced,
        index: index.0,
        missing_keys,
        notes,
    }))
}

fn parse(body: &[u8]) -> Result<(Import, Vec<Entry>), Problem> {
    let wrong = |detail: String| Problem::new(StatusCode::BAD_REQUEST, "request", detail);
    let import: Import = serde_json::from_slice(body).map_err(|error| {
        // The parser's message is omitted because it may quote a record.
        let line = error.line();
        let column = error.column();
        wrong(format!(
            "the body does not match what this route accepts, at line {line}, column {column}: /v1/openapi.json describes it"
        ))
    })?;
    let entries =
        entries_of(&import.store, import.index, &import.records).map_err(|error| wrong(error.to_string()))?;
    Ok((import, entries))
}

/// The root keys that this host lacks for the secrets among `entries`. Blocks.
fn missing_keys(vault: &Vault, entries: &[Entry]) -> Vec<MissingKey> {
    let mut secrets = BTreeMap::<String, Vec<SecretRecord>>::new();
    for Entry { key, value, .. } in entries {
        if let Some(Key::Secret(_)) = key::parse(key)
            && let Ok(record) = decode::<SecretRecord>(key, value)
        {
            secrets.entry(record.key.clone()).or_default().push(record);
        }
    }
    secrets.retain(|_, records| {
        let opened = records.first().map(|first| vault.open_record(&first.name, first));
        matches!(opened, Some(Err(SealError::UnknownKey(_))))
    });
    let missing = secrets.into_iter().map(|(id, records)| MissingKey {
        id,
        secrets: records.iter().map(|record| record.name.to_string()).collect(),
    });
    missing.collect()
}

/// Returns the control store if this host is the only controller, which an import requires.
async fn store_of(admin: &Admin) -> Result<(&Mesh, &Store), Problem> {
    let refused = |code, detail: String| Err(Problem::new(StatusCode::CONFLICT, code, detail));
    let Some(mesh) = admin.status.mesh.as_deref() else {
        let detail = "this host is not in a lattice: start a controller with `weft host --controller`, and import the \
            archive on that controller";
        return refused("no-lattice", detail.to_owned());
    };

    // Right after its start, a host does not know yet which others have records.
    let _ = mesh.records().settled_empty_store_fault().await;
    let (Some(store), Some(status)) = (mesh.controllers().store(), mesh.controllers().status()) else {
        return refused("records", "this host does not have the control store".to_owned());
    };

    if status.members.len() > 1 {
        let mut names: Vec<_> = status.members.iter().map(|member| member.name.as_str()).collect();
        names.sort_unstable();
        let detail = format!(
            "the control store has several controllers ({}), but an import requires a single controller: remove the \
             others with `weft controller remove`, and restart them after the import",
            names.join(", ")
        );
        return refused("controllers", detail);
    }

    let members = mesh.members();
    if !status.is_member()
        && let Some(other) = others_of(&members, &mesh.name).find(|other| other.details.is_member)
    {
        let name = &other.host.name;
        let detail = format!("this controller has not joined {name} yet: try again in a moment");
        return refused("controllers", detail);
    }

    Ok((mesh, store))
}

/// Returns the other hosts that are not leaving. A member named `own` is skipped, because it may be a previous run of
/// this host whose exit has not been detected yet.
fn others_of<'m>(members: &'m [Member], own: &HostName) -> impl Iterator<Item = &'m Member> + Clone {
    members
        .iter()
        .filter(move |member| member.host.name != own.as_str() && member.standing != Standing::Leaving)
}

/// Returns the current number of records and the takeover to perform. Fails if records would be lost without `replace`.
async fn plan(mesh: &Mesh, store: &Store, import: &Import) -> Result<(u64, TakeOver), Problem> {
    let refused = |detail: String| Err(Problem::new(StatusCode::CONFLICT, "records", detail));
    let (present, _) = read_all(store, &[""]).await.map_err(unreadable)?;
    if !import.replace && !present.is_empty() {
        return refused(format!(
            "the control store already has {} records, so nothing was changed: `weft controller import --replace` \
             replaces them with the archive's records",
            present.len()
        ));
    }
    let members = mesh.members();
    let others = others_of(&members, &mesh.name);
    let own = &store.origin().store;
    let losing = others
        .clone()
        .find(|other| has_unarchived_records(&other.details, own, import));
    if !import.replace
        && let Some(Member { host, details, .. }) = losing
    {
        let name = &host.name;
        return refused(format!(
            "{name} has records that the archive lacks (commit {} of {}), so nothing was changed: either copy them to \
             the controller with `weft controller restore --from {name}`, or discard them with `weft controller import \
             --replace`",
            details.applied,
            details.store_text()
        ));
    }
    let wanted = take_over(import, others.map(|other| &other.details));
    Ok((present.len() as u64, wanted))
}

/// Whether a host has records that come neither from the archive nor from the store `own`.
fn has_unarchived_records(host: &Details, own: &str, import: &Import) -> bool {
    let store = host.store.as_deref();
    let is_archived = store == Some(import.store.as_str()) && host.applied <= import.index;
    host.applied > 0 && !is_archived && store != Some(own)
}

/// Builds a takeover that makes hosts with a copy of the archived store adopt the imported records. With `replace`, all
/// `others` adopt them, whichever store their records come from.
fn take_over<'h>(import: &Import, others: impl Iterator<Item = &'h Details> + Clone) -> TakeOver {
    // Copies that are newer than the archive are discarded only with `replace`.
    let last = if import.replace { u64::MAX } else { import.index };
    let archived = (import.store.clone(), Index(last));
    let applied = others.clone().map(|host| host.applied).max();
    let given_up = others
        .filter(|host| import.replace && host.applied > 0)
        .filter_map(|host| Some((host.store.clone()?, Index(u64::MAX))));
    TakeOver {
        replaced: [archived].into_iter().chain(given_up).collect(),
        beyond: Index(import.index.max(applied.unwrap_or_default())),
        ..TakeOver::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn import(replace: bool) -> Import {
        Import {
            no_copy: false,
            store: "archived".to_owned(),
            index: 7,
            records: Vec::new(),
            replace,
            dry_run: false,
        }
    }

    fn host(store: Option<&str>, applied: u64) -> Details {
        Details {
            store: store.map(str::to_owned),
            applied,
            ..Details::default()
        }
    }

    #[test]
    fn only_records_that_are_neither_archived_nor_the_controllers_are_lost() {
        for (store, applied, expected) in [
            (Some("archived"), 7, false),
            (Some("archived"), 8, true),
            (Some("own"), 90, false),
            (Some("other"), 1, true),
            (Some("other"), 0, false),
            (None, 0, false),
            (None, 1, true),
        ] {
            let lost = has_unarchived_records(&host(store, applied), "own", &import(false));
            assert_eq!(lost, expected, "{store:?} {applied}");
        }
    }

    #[test]
    fn copies_of_the_archives_store_follow_and_all_others_only_if_they_are_replaced() {
        let hosts = [
            host(Some("archived"), 5),
            host(Some("other"), 90),
            host(None, 1),
            host(Some("empty"), 0),
        ];
        let archived = |last| ("archived".to_owned(), Index(last));
        let kept = take_over(&import(false), hosts[..1].iter());
        assert_eq!((kept.replaced, kept.beyond), (vec![archived(7)], Index(7)));
        let all = take_over(&import(true), hosts.iter());
        let given_up = ["archived", "other"].map(|store| (store.to_owned(), Index(u64::MAX)));
        assert_eq!(all.replaced, [&[archived(u64::MAX)][..], &given_up].concat());
        assert_eq!(all.beyond, Index(90));
    }
}
