//! The operator of a chaos run, who uses the `weft` command through the host that never fails.
//!
//! A command may fail, because a failure strikes at the same time. It must only tell the truth when it succeeds, and it must
//! not hang.

use std::collections::BTreeMap;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use serde_json::Value;
use xtask::sh;

use super::app::{Manifests, Revision, long_request};
use super::effects::Effects;
use super::plan::{Operation, Store};
use crate::faults::testbed::OBSERVER;
use crate::hosts::Host;

pub(super) const CONTROLLERS: [&str; 3] = ["h1", "h2", "h3"];
/// A command that waits longer than this has hung. A host gives up on a lost reply to a deploy after three minutes.
const COMMAND_LIMIT: Duration = Duration::from_mins(4);
/// The subject of the only condition that may remain after healing.
pub(super) const ABANDONED: &str = "abandoned file of ";

pub(super) struct Operator {
    weft: PathBuf,
    /// The data folder of the host that never fails.
    data: PathBuf,
    /// The address at which that host serves apps.
    http: SocketAddr,
    manifests: Manifests,
    pub(super) effects: Effects,
    /// The number of the last manifest.
    revisions: AtomicU64,
    /// The newest backup file of each store, with the time before it began.
    backups: Mutex<BTreeMap<Store, (String, Instant)>>,
}

/// The outcome of a command that has ended by itself.
pub(super) type Outcome = Result<String, String>;

impl Operator {
    pub(super) fn new(weft: PathBuf, host: &Host, manifests: Manifests, effects: Effects) -> Self {
        Self {
            weft,
            data: host.data.clone(),
            http: host.http,
            manifests,
            effects,
            revisions: AtomicU64::new(0),
            backups: Mutex::default(),
        }
    }

    /// Runs a command. Returns its output, or its last message. Fails only if the command hangs.
    pub(super) fn run(&self, args: &[&str]) -> anyhow::Result<Outcome> {
        Ok(self.run_with_warnings(args)?.map(|printed| printed.stdout))
    }

    /// Runs a command that makes a change, and checks its effect on the hosts if it succeeds.
    fn change(&self, args: &[&str]) -> anyhow::Result<Outcome> {
        let printed = self.run_with_warnings(&[args, &["--output", "json"]].concat())?;
        if let Ok(sh::Printed { stdout, stderr }) = &printed {
            let answer = serde_json::Deserializer::from_str(stdout)
                .into_iter::<Value>()
                .flatten()
                .last();
            let index = answer.and_then(|answer| answer["index"].as_u64());
            let index = index.with_context(|| format!("`weft {}` printed {stdout}", args[0]))?;
            self.effects.check_applied(args[0], index, stderr);
        }
        Ok(printed.map(|printed| printed.stdout))
    }

    fn revoke(&self) -> anyhow::Result<Outcome> {
        let name = format!("t{}", self.revisions.fetch_add(1, Relaxed) + 1);
        let token = match self.run(&["token", "create", &name, "--role", "admin"])? {
            Ok(token) => token,
            failed => return Ok(failed),
        };
        // The hosts get the token first, and the round's failure may strike meanwhile.
        std::thread::sleep(Duration::from_secs(2));
        Ok(self
            .change(&["token", "revoke", &name])?
            .inspect(|_| self.effects.add_revoked(token)))
    }

    fn run_with_warnings(&self, args: &[&str]) -> anyhow::Result<Result<sh::Printed, String>> {
        let mut command = Command::new(&self.weft);
        match sh::read_both(COMMAND_LIMIT, command.args(args).arg("--data").arg(&self.data)) {
            Err(error) if error.to_string().contains("was stopped after") => {
                bail!("`weft {}` hung", args.join(" "))
            }
            ran => Ok(ran.map_err(|error| last_message(&error.to_string()))),
        }
    }

    fn json(&self, args: &[&str]) -> anyhow::Result<Value> {
        let text = self
            .run(&[args, &["--output", "json"]].concat())?
            .map_err(anyhow::Error::msg)?;
        Ok(serde_json::from_str(&text)?)
    }

    /// Deploys both apps for the first time.
    pub(super) fn deploy_apps(&self) -> anyhow::Result<()> {
        let first = Revision {
            number: 0,
            uses_postgres: false,
            is_rollout: false,
        };
        for manifest in [
            self.manifests.second_app(OBSERVER)?,
            self.manifests.first_app(first, OBSERVER)?,
        ] {
            self.run(&["deploy", &manifest])?.map_err(anyhow::Error::msg)?;
        }
        Ok(())
    }

    /// The home of a store, unless it is on Postgres.
    pub(super) fn home(&self, store: Store) -> anyhow::Result<Option<String>> {
        let listed = self.json(&["get", "providers", &format!("chaos/{}", store.name())])?;
        Ok(listed["providers"][0]["host"].as_str().map(str::to_owned))
    }

    /// Carries out an operation. If it deploys a manifest directly, its output is that manifest's number.
    pub(super) fn operate(&self, operation: Operation) -> anyhow::Result<Outcome> {
        match operation {
            Operation::Deploy | Operation::Rollout | Operation::Copy => self.deploy(operation),
            Operation::Rollback => self.change(&["rollback", "chaos"]),
            Operation::LongRequest => Ok(long_request(self.http).map_err(|error| error.to_string())),
            Operation::Revoke => self.revoke(),
            Operation::Move(store, to) => {
                self.run(&["provider", "move", store.name(), "--to", CONTROLLERS[to]])
            }
            Operation::Backup(store) => self.back_up(store),
        }
    }

    fn deploy(&self, operation: Operation) -> anyhow::Result<Outcome> {
        let is_copy = operation == Operation::Copy;
        let revision = Revision {
            number: self.revisions.fetch_add(1, Relaxed) + 1,
            uses_postgres: self.home(Store::Tables)?.is_none() != is_copy,
            is_rollout: operation == Operation::Rollout,
        };
        let manifest = self.manifests.first_app(revision, OBSERVER)?;
        // A deploy without --copy would abandon the data if a copy has switched the backend since the lookup above.
        let options: &[&str] = if is_copy {
            &["--copy", "--replace"]
        } else {
            &["--copy"]
        };
        let deployed = self.change(&[&["deploy", &manifest], options].concat())?;
        Ok(deployed.map(|_| revision.number.to_string()))
    }

    fn back_up(&self, store: Store) -> anyhow::Result<Outcome> {
        let name = format!(
            "{}-{}.tar",
            store.name(),
            self.revisions.fetch_add(1, Relaxed) + 1
        );
        let file = self.data.with_file_name(name).display().to_string();
        let began = Instant::now();
        let outcome = self.run(&["provider", "backup", store.name(), "--to", &file])?;
        if outcome.is_ok() {
            self.backups
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .insert(store, (file, began));
        }
        Ok(outcome)
    }

    /// Returns a recent backup file of a store with the time before it began, or `None` if no backup can be made now. An
    /// old backup would excuse the loss of too many writes.
    pub(super) fn recent_backup(&self, store: Store) -> anyhow::Result<Option<(String, Instant)>> {
        let recent = || {
            let backups = self.backups.lock().unwrap_or_else(PoisonError::into_inner);
            backups
                .get(&store)
                .filter(|(_, began)| began.elapsed() < Duration::from_secs(20))
                .cloned()
        };
        if recent().is_none() {
            drop(self.back_up(store)?);
        }
        Ok(recent())
    }

    /// Whether `weft doctor` says that a person is needed.
    pub(super) fn doctor_reports_a_problem(&self) -> anyhow::Result<bool> {
        Ok(self.run(&["doctor", "--exit-code"])?.is_err())
    }

    /// The present problems for which `weft doctor` wants a person, apart from abandoned files. A slow provider only
    /// shows that the machine is busy.
    pub(super) fn doctors_problems(&self) -> anyhow::Result<Vec<String>> {
        let report = self.json(&["doctor"])?;
        let problems = report["problems"]
            .as_array()
            .with_context(|| format!("doctor says {}", report["lattice_error"]))?;
        let problems = problems
            .iter()
            .filter(|problem| problem["needs_person"] == true)
            .map(Value::to_string);
        Ok(problems
            .filter(|problem| !problem.contains(ABANDONED) && !problem.contains("is slow"))
            .collect())
    }
}

/// The last message in the error output of `weft`, which may have several lines.
fn last_message(output: &str) -> String {
    output
        .rsplit("\nweft: ")
        .next()
        .unwrap_or_default()
        .trim()
        .to_owned()
}

/// Does what the condition of an abandoned file asks: reads the file, and renames it. `data` is the data folder of its host.
pub(super) fn salvage(reason: &str, data: &Path) -> anyhow::Result<String> {
    let named = reason
        .split(" on ")
        .next()
        .and_then(|path| path.split_once("/providers/"));
    let (_, name) = named.with_context(|| format!("the condition names no file: {reason}"))?;
    let path = data.join("providers").join(name);
    let mut content = Vec::new();
    let suffix = format!(
        "salvaged-{}",
        fs::read_dir(path.parent().unwrap_or(data))?.count()
    );
    for part in [
        path.with_extension("sqlite3-wal"),
        path.with_extension("sqlite3-shm"),
        path,
    ] {
        if part.exists() {
            read_all(&part, &mut content)?;
            fs::rename(&part, part.with_added_extension(&suffix))?;
        }
    }
    Ok(String::from_utf8_lossy(&content).into_owned())
}

fn read_all(path: &Path, content: &mut Vec<u8>) -> std::io::Result<()> {
    if path.is_dir() {
        return fs::read_dir(path)?.try_for_each(|entry| read_all(&entry?.path(), content));
    }
    content.extend(fs::read(path)?);
    Ok(())
}
