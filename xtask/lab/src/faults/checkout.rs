//! The example `checkout` on a lattice, with its database and its clients.

mod buyers;

use std::collections::BTreeMap;
use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use serde_json::Value;
use weft_servers::{Nats, Postgres};
use xtask::cache::{self, Cache};
use xtask::project::Project;
use xtask::{actors, setup, sh};

pub(super) use self::buyers::purchase;
use self::buyers::{Buyers, buy};
use crate::hosts::{Host, Launch};

pub(super) const CONTROLLERS: [&str; 3] = ["h1", "h2", "h3"];
/// The limit for anything that compiles. All hosts share the processors of one machine.
const LIMIT: Duration = Duration::from_mins(20);
/// The time in which hosts notice a change, and report what they will compile.
const NOTICE: Duration = Duration::from_secs(4);

/// Where the hosts keep their machine code.
#[derive(Clone, Copy)]
pub(super) enum Caches {
    /// Each host compiles for itself, as on separate machines.
    Separate,
    Shared,
}

pub(super) struct Shop {
    // Fields are dropped in this order: the clients end first, and the servers last.
    pub(super) buyers: Buyers,
    hosts: BTreeMap<String, Host>,
    monitors: BTreeMap<String, SocketAddr>,
    pub(super) nats: Nats,
    pub(super) postgres: Postgres,
    caches: Caches,
    weft: PathBuf,
    scratch: PathBuf,
}

impl Shop {
    /// Deploys the app that [`build`] has left in `scratch`, with its overlay `first.yaml`.
    pub(super) fn open(weft: &Path, scratch: PathBuf, caches: Caches) -> anyhow::Result<Self> {
        eprintln!("Deploying it on three hosts with empty caches, which takes minutes");
        let mut shop = Self {
            buyers: Buyers::default(),
            hosts: BTreeMap::new(),
            monitors: BTreeMap::new(),
            nats: Nats::start(""),
            // A prepared transaction can hold a lock without a session.
            postgres: Postgres::start_with(&["max_prepared_transactions=1"]),
            caches,
            weft: weft.to_owned(),
            scratch,
        };
        CONTROLLERS.iter().try_for_each(|name| shop.launch(name))?;
        shop.entry()?.wait_for_voters(CONTROLLERS.len())?;

        shop.put_secret("payment-key", "test-key")?;
        shop.put_secret("database-url", &shop.postgres.url())?;
        shop.deploy("first.yaml")?;
        shop.wait_until_selling()?;
        Ok(shop)
    }

    pub(super) fn put_secret(&self, name: &str, value: &str) -> anyhow::Result<()> {
        let file = self.scratch.join(name);
        fs::write(&file, value)?;
        self.weft(&[
            "secret",
            "put",
            &format!("checkout/{name}"),
            "--from-file",
            &file.to_string_lossy(),
        ])
    }

    /// Deploys the app on Postgres, with one more overlay.
    pub(super) fn deploy(&self, overlay: &str) -> anyhow::Result<()> {
        self.weft(&[
            "deploy",
            "app.yaml",
            "--overlay",
            "postgres.yaml",
            "--overlay",
            overlay,
        ])
    }

    /// Runs a command in the app's folder.
    pub(super) fn weft(&self, args: &[&str]) -> anyhow::Result<()> {
        let mut command = Command::new(&self.weft);
        command.args(args).arg("--data").arg(&self.entry()?.data);
        sh::read(LIMIT, command.current_dir(self.scratch.join("app"))).map(drop)
    }

    /// Starts a host, and sends it requests as soon as it is ready.
    pub(super) fn launch(&mut self, name: &str) -> anyhow::Result<()> {
        self.launch_with(name, &[])
    }

    /// Like [`Self::launch`], with further environment variables.
    pub(super) fn launch_with(&mut self, name: &str, variables: &[(&str, &str)]) -> anyhow::Result<()> {
        if !self.secret_files(name).exists() {
            self.put_key_on(name, "test-key")?;
        }

        let monitor = self.monitor_of(name).to_string();
        let mut command = Command::new(&self.weft);
        command.envs(variables.iter().copied());
        command.env("WEFT_SECRET_FILES", self.secret_files(name));
        let cache = match self.caches {
            Caches::Separate => format!("cache-of-{name}"),
            Caches::Shared => "cache".to_owned(),
        };
        command.env("WEFT_CACHE_DIR", self.scratch.join(cache));
        command.env("WEFT_ROOT_KEY_FILE", self.scratch.join("app/root.key"));
        let launch = Launch {
            command,
            name,
            is_controller: CONTROLLERS.contains(&name),
            labels: &[],
            nats: &[self.nats.url()],
            data: &self.scratch.join(name),
        };

        let host = Host::start_at(None, &["--shutdown-delay", "1s", "--monitor", &monitor], launch)?;
        host.wait_at_most(LIMIT, "it is ready", || host.check_ready())?;
        self.buyers.add_host(name, host.http);
        self.hosts.insert(name.to_owned(), host);
        Ok(())
    }

    fn secret_files(&self, host: &str) -> PathBuf {
        self.scratch.join(format!("secrets-of-{host}"))
    }

    /// Writes the secret `file:payment-key` of one host.
    pub(super) fn put_key_on(&self, host: &str, key: &str) -> anyhow::Result<()> {
        fs::create_dir_all(self.secret_files(host))?;
        Ok(fs::write(self.secret_files(host).join("payment-key"), key)?)
    }

    /// The output of `weft doctor --exit-code` if it reports that a person is needed.
    pub(super) fn diagnosis(&self) -> anyhow::Result<Option<String>> {
        let mut doctor = Command::new(&self.weft);
        let output = doctor
            .args(["doctor", "--exit-code", "--data"])
            .arg(&self.entry()?.data)
            .output()?;
        Ok((output.status.code() == Some(1)).then(|| String::from_utf8_lossy_owned(output.stdout)))
    }

    /// The address of a host's metrics, which is the same for each of its runs.
    pub(super) fn monitor_of(&mut self, name: &str) -> SocketAddr {
        let free = || (Ipv4Addr::LOCALHOST, weft_servers::free_port()).into();
        *self.monitors.entry(name.to_owned()).or_insert_with(free)
    }

    /// Stops a host with SIGTERM, and starts it again.
    pub(super) fn restart(&mut self, name: &str) -> anyhow::Result<()> {
        self.stop(name)?;
        self.launch(name)?;
        self.entry()?.wait_for_voters(CONTROLLERS.len())
    }

    /// Stops a host with SIGTERM.
    pub(super) fn stop(&mut self, name: &str) -> anyhow::Result<()> {
        let host = self.hosts.remove(name).context("the host does not run")?;
        host.terminate();
        self.buyers.remove_host(name);
        host.wait_for_exit()
    }

    pub(super) fn kill(&mut self, name: &str) {
        self.buyers.remove_host(name);
        self.hosts.remove(name);
    }

    pub(super) fn names(&self) -> Vec<String> {
        self.hosts.keys().cloned().collect()
    }

    pub(super) fn host(&self, name: &str) -> anyhow::Result<&Host> {
        self.hosts
            .get(name)
            .with_context(|| format!("{name} does not run"))
    }

    pub(super) fn entry(&self) -> anyhow::Result<&Host> {
        self.hosts.values().next().context("no host runs")
    }

    fn actor(&self, name: &str) -> anyhow::Result<Value> {
        let mut listed = self
            .entry()?
            .ask("GET", &format!("/v1/actors?name={name}"), &Value::Null)?;
        Ok(listed["actors"][0].take())
    }

    /// The last running host on which an actor is placed.
    pub(super) fn host_of(&self, actor: &str) -> anyhow::Result<String> {
        let placed: Vec<String> = serde_json::from_value(self.actor(actor)?["placed_on"].take())?;
        let running = placed.into_iter().rfind(|name| self.hosts.contains_key(name));
        running.with_context(|| format!("{actor} has no host"))
    }

    /// Whether a host has the machine code of an actor.
    pub(super) fn has_code(&self, host: &str, actor: &str) -> anyhow::Result<bool> {
        let digest: String = serde_json::from_value(self.actor(actor)?["component"].take())?;
        let file = format!("{}.cwasm", digest.trim_start_matches("sha256:"));

        let mut engines = fs::read_dir(self.scratch.join(host).join("aot"))?.flatten();
        Ok(engines.any(|engine| engine.path().join(&file).exists()))
    }

    /// Waits until no host has anything left to compile.
    pub(super) fn wait_until_compiled(&self) -> anyhow::Result<()> {
        let entry = self.entry()?;
        entry.wait_at_most(LIMIT, "all hosts have compiled", || {
            std::thread::sleep(NOTICE);
            let listed = entry.ask("GET", "/v1/hosts", &Value::Null)?;
            let mut hosts = listed["hosts"].as_array().into_iter().flatten();
            ensure!(
                hosts.all(|host| host["pending_components"].as_u64() <= Some(0)),
                "it sees {listed}"
            );
            Ok(())
        })
    }

    /// Waits until a purchase succeeds at each host.
    pub(super) fn wait_until_selling(&self) -> anyhow::Result<()> {
        let mut hosts = self.hosts.values();
        hosts.try_for_each(|host| host.wait_at_most(LIMIT / 4, "a purchase succeeds", || buy(host.http)))
    }
}

/// Copies the example into `scratch/app`, and runs `script` there. The app expects its payment API at `port`.
pub(super) fn build(
    project: &Project,
    weft: &Path,
    scratch: &Path,
    script: &str,
    port: u16,
) -> anyhow::Result<()> {
    let folder = scratch.join("app");
    cache::remove(scratch)?;
    fs::create_dir_all(&folder)?;
    let script =
        setup::wasm::ensure(&Cache::open()?)?.shell_lines() + include_str!("checkout/copy.sh") + script;

    let mut shell = Command::new("bash");
    actors::clear_cargo_env(&mut shell);
    shell.args(["-ec", &script, "build.sh"]).arg(weft);
    shell
        .arg(project.actors().join("examples/checkout"))
        .arg(port.to_string());
    // The tests of projects have compiled the same dependencies there.
    shell.env(
        "CARGO_BUILD_BUILD_DIR",
        project.root().join("target/tmp/project-build"),
    );
    sh::run("Building the example checkout", LIMIT, shell.current_dir(folder))
}
