//! The two apps of a chaos run, and the requests by which clients write and read their data.

use std::collections::BTreeSet;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;
use serde_json::{Value, json};

use super::plan::Store;
use crate::hosts::{request, request_within};

/// The guests that the apps consist of.
pub(crate) const GUESTS: [&str; 5] = ["blob", "config", "kv", "resilient", "sql"];
/// The path of the actor that runs on two hosts. It answers with the number of its deploy.
pub(super) const PLACED: &str = "/n";
/// The name under which the scheduled job is recorded.
pub(super) const TICK: &str = "tick";
/// The number of consecutive transactions whose jobs have the same key.
const JOBS_PER_KEY: u64 = 4;
/// How long a client waits for an answer. A paused host answers when it resumes, so this outlasts most pauses.
const CLIENT_PATIENCE: Duration = Duration::from_secs(30);

/// A kind of request that clients repeat.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Request {
    Key,
    /// Writes a key of the second app, whose store is on the lattice's NATS servers. No loss of it is ever announced.
    Replicated,
    Object,
    /// Commits a row and a job with a key.
    Commit,
    /// Stores a row and a job, and rolls back.
    Rollback,
    /// Calls the second app.
    Call,
}

impl Request {
    pub(super) fn store(self) -> Option<Store> {
        match self {
            Self::Key => Some(Store::Values),
            Self::Object => Some(Store::Blobs),
            Self::Commit | Self::Rollback => Some(Store::Tables),
            Self::Call | Self::Replicated => None,
        }
    }

    /// The text that the request `number` writes. It can be found among the bytes of a store's files.
    pub(super) fn token(self, number: u64) -> String {
        format!("{self:?}-{number:07}-x").to_lowercase()
    }

    pub(super) fn send(self, host: SocketAddr, number: u64) -> anyhow::Result<()> {
        let token = self.token(number);
        let (method, path, body) = match self {
            Self::Key => ("PUT", format!("/default/{token}"), &*token),
            Self::Replicated => ("PUT", format!("/replicated/{token}"), &*token),
            Self::Object => ("PUT", format!("/object?container=all&name={token}"), &*token),
            Self::Commit => (
                "GET",
                format!("/enqueue?name={token}&key={}&end=commit", job_key(number)),
                "",
            ),
            Self::Rollback => ("GET", format!("/enqueue?name={token}&end=rollback"), ""),
            Self::Call => ("GET", "/call/plain".to_owned(), ""),
        };
        request_within(CLIENT_PATIENCE, host, method, &path, body).map(drop)
    }

    /// Whether the store has what the request `number` has written. Fails if the store does not answer.
    pub(super) fn is_readable(self, host: SocketAddr, number: u64) -> anyhow::Result<bool> {
        let token = self.token(number);
        let path = match self {
            Self::Object => format!("/object?container=all&name={token}"),
            Self::Replicated => format!("/replicated/{token}"),
            _ => format!("/default/{token}"),
        };
        match request(host, "GET", &path, "") {
            Err(error)
                if ["no such key", "no such object"]
                    .iter()
                    .any(|text| error.to_string().contains(text)) =>
            {
                Ok(false)
            }
            read => Ok(read? == token),
        }
    }
}

/// Sends a request that works for 20 s, and then calls an actor on one host. It fails if that actor has another revision.
pub(super) fn long_request(host: SocketAddr) -> anyhow::Result<String> {
    request_within(CLIENT_PATIENCE, host, "GET", "/number?after=20000", "")
}

/// The key of the job of the transaction `number`.
pub(super) fn job_key(number: u64) -> u64 {
    number / JOBS_PER_KEY
}

/// The names in the table `committed` or `ran`.
pub(super) fn names_in(host: SocketAddr, table: &str) -> anyhow::Result<BTreeSet<String>> {
    let statement = json!({ "sql": format!("SELECT DISTINCT name FROM {table}"), "params": [] });
    let answer: Value = serde_json::from_str(&request(host, "POST", "/query", &statement.to_string())?)?;
    let rows = answer["rows"]
        .as_array()
        .with_context(|| format!("the query answered {answer}"))?;
    Ok(rows
        .iter()
        .filter_map(|row| Some(row[0].as_str()?.to_owned()))
        .collect())
}

/// The files of the apps.
pub(super) struct Manifests {
    folder: PathBuf,
    guests: PathBuf,
    postgres: String,
}

/// The parts in which revisions of the first app differ.
#[derive(Clone, Copy)]
pub(super) struct Revision {
    pub(super) number: u64,
    pub(super) uses_postgres: bool,
    pub(super) is_rollout: bool,
}

impl Manifests {
    pub(super) fn new(folder: &Path, guests: PathBuf, postgres: &str) -> anyhow::Result<Self> {
        let tables =
            "CREATE TABLE committed (name TEXT PRIMARY KEY); CREATE TABLE ran (name TEXT, attempt BIGINT);";
        fs::create_dir_all(folder.join("migrations"))?;
        fs::write(folder.join("migrations/001_tables.sql"), tables)?;
        Ok(Self {
            folder: folder.to_owned(),
            guests,
            postgres: postgres.to_owned(),
        })
    }

    /// Writes the manifest of the app that the first app calls, and returns its path.
    pub(super) fn second_app(&self, home: &str) -> anyhow::Result<String> {
        let guests = self.guests.display();
        let text = format!(
            "\
apiVersion: weft/v1
name: other
providers:
  unused-values: {{ capability: key-value, backend: memory, host: {home} }}
  unused-db: {{ capability: sql, backend: sqlite, host: {home} }}
  replicated: {{ capability: key-value, backend: nats }}
routes: [{{ actor: keys, path: /replicated }}]
actors:
  keys: {{ component: {guests}/kv.wasm, links: {{ 'wasi:keyvalue': {{ provider: replicated }} }} }}
  service:
    component: {guests}/resilient.wasm
    allowFrom: [default/chaos]
    links:
      wasi:keyvalue: {{ provider: unused-values }}
      weft:sql: {{ provider: unused-db }}
      test:resilient/work: {{ actor: service }}
"
        );
        self.write("other.yaml", &text)
    }

    /// Writes a manifest of the first app, and returns its path. The blob store for backups is on the host `safe`.
    pub(super) fn first_app(&self, revision: Revision, safe: &str) -> anyhow::Result<String> {
        let guests = self.guests.display();
        let number = revision.number;
        let database = if revision.uses_postgres {
            format!("postgres, config: {{ url: '{}', connections: 4 }}", self.postgres)
        } else {
            "sqlite".to_owned()
        };
        let rollout = if revision.is_rollout {
            "rollout: { steps: [50%], each: 2s, maxErrors: 100% }\n"
        } else {
            ""
        };

        let resilient = |work: &str| {
            format!(
                "{{ component: {guests}/resilient.wasm, env: {{ NUMBER: '{number}' }}, links: {{ 'wasi:keyvalue': \
                 {{ provider: values }}, 'weft:sql': {{ provider: db }}, 'test:resilient/work': {{ {work} }} }} }}"
            )
        };
        let [front, back, caller, patient] = [
            "actor: back, queue: db, retries: 100",
            "actor: back",
            "actor: default/other/service",
            "actor: distant",
        ]
        .map(resilient);
        let distant = patient.replacen("{ ", "{ placement: { hosts: 1 }, ", 1);

        let text = format!(
            "\
apiVersion: weft/v1
name: chaos
{rollout}providers:
  values: {{ capability: key-value, backend: redb, backup: {{ every: '*/10 * * * * *', to: safe, keep: 2 }} }}
  db: {{ capability: sql, migrations: migrations, backend: {database} }}
  blobs: {{ capability: blob-store, backend: fs }}
  safe: {{ capability: blob-store, backend: fs, host: {safe} }}
actors:
  front: {front}
  back: {back}
  caller: {caller}
  patient: {patient}
  distant: {distant}
  kv: {{ component: {guests}/kv.wasm, links: {{ 'wasi:keyvalue': {{ provider: values }} }} }}
  sql: {{ component: {guests}/sql.wasm, links: {{ 'weft:sql': {{ provider: db }} }} }}
  blob: {{ component: {guests}/blob.wasm, links: {{ 'wasi:blobstore': {{ provider: blobs }} }} }}
  placed: {{ component: {guests}/config.wasm, config: {{ n: '{number}' }}, placement: {{ hosts: 2 }} }}
schedules:
  - {{ actor: front, every: '*/2 * * * * *', call: 'GET /enqueue?name={TICK}' }}
routes:
  - {{ actor: front, path: /enqueue }}
  - {{ actor: caller, path: /call }}
  - {{ actor: patient, path: /number }}
  - {{ actor: kv, path: /default }}
  - {{ actor: sql, path: /query }}
  - {{ actor: blob, path: /object }}
  - {{ actor: blob, path: /container }}
  - {{ actor: placed, path: {PLACED} }}
"
        );

        self.write(&format!("chaos-{number}.yaml"), &text)
    }

    fn write(&self, name: &str, text: &str) -> anyhow::Result<String> {
        let path = self.folder.join(name);
        fs::write(&path, text).with_context(|| format!("failed to write {}", path.display()))?;
        Ok(path.display().to_string())
    }
}
