//! Runs the host of `weft dev` and `weft test` as a child process, and deploys to it.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead as _, BufReader};
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Command, Stdio};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use heck::ToShoutySnakeCase as _;
use weft_api::{Apps, Changed, Conditions, DeleteAppQuery, DeleteSecret, Deploy, Providers, Secrets, ops};
use weft_compose::manifest::Provider;
use weft_compose::recording::RecordPolicy;
use weft_compose::rollout::Percent;
use weft_compose::secret::Template;
use weft_compose::{Manifest, SecretSource};
use weft_control_plane::config::Deployment;
use weft_project::app::files;
use weft_project::app::generate::embedded_provider;
use weft_project::app::manifest_text::ManifestText;
use weft_project::env_file;
use weft_project::process::{Process, is_stopping};
use weft_secrets::Secret;

use super::lattice::{self, LocalLattice};
use super::{Project, log};
use crate::client::admin::AdminClient;
use crate::commands::deploy::{apply, rollout, secret};
use crate::failure::{Exit, Failure};
use crate::output::{Output, print_stderr};

pub(super) const ENV_FILE: &str = ".env";
/// The file in which a Cloudflare Worker has its local secrets.
pub(super) const WORKER_ENV_FILE: &str = ".dev.vars";
/// The author that the host records for changes.
const BY: &str = "weft dev";
/// How long the process of a provider may take to pass its health check.
const PROVIDER_WAIT: Duration = Duration::from_secs(15);
const PROVIDER_POLL_INTERVAL: Duration = Duration::from_millis(25);

pub(super) struct LocalHost {
    pub(super) url: String,
    pub(super) client: AdminClient,
    pub(super) process: Process,
    /// Must be dropped after `process`, because the thread ends only when the process closes its log.
    _log: LogThread,
    /// Must be dropped after `process`, so that the host and its providers can stop in order.
    lattice: Option<LocalLattice>,
    /// The secret values that were stored on the host, keyed by the full name of each secret.
    secrets: BTreeMap<String, String>,
    last_good: Option<Deploy>,
    /// Whether a deploy has failed only because a provider did not start, so that its actors are served.
    pub(super) has_failed_provider: bool,
    /// The `record` setting of an app that does not turn recording off.
    record: Option<RecordPolicy>,
}

struct LogThread(Option<JoinHandle<()>>);

impl Drop for LogThread {
    fn drop(&mut self) {
        drop(self.0.take().map(JoinHandle::join));
    }
}

impl LocalHost {
    /// Starts a host that can run the app of `manifest`, and waits until it serves.
    pub(super) fn start(
        project: &Project,
        purpose: &str,
        manifest: Option<&Manifest>,
        data: &Path,
        http: SocketAddr,
    ) -> Result<Self, Failure> {
        let executable = std::env::current_exe().map_err(|error| Failure::new(Exit::Failed, &error))?;
        let mut up = Command::new(executable);

        let lattice = manifest
            .is_some_and(lattice::is_needed_by)
            .then(LocalLattice::start)
            .transpose()?;
        if let Some(lattice) = &lattice {
            lattice.add_host_arguments(project, &mut up)?;
            lattice::ensure_root_key(data)?;
        } else {
            up.arg("up");
        }
        Self::add_arguments(&mut up, purpose, data, http);
        Self::set_environment(&mut up, project)?;

        let client = AdminClient::new(data)?;
        let mut process = Process::start(
            up.stdin(Stdio::null())
                .stdout(Stdio::piped())
                .stderr(Stdio::piped()),
        )?;
        let stderr = process.0.stderr.take();
        let log = LogThread(stderr.map(|stderr| thread::spawn(|| log::follow(stderr))));

        let mut host = Self {
            url: String::new(),
            client,
            process,
            _log: log,
            lattice,
            secrets: BTreeMap::new(),
            last_good: None,
            has_failed_provider: false,
            record: (purpose != "test").then_some(RecordPolicy::Share(Percent::ALL)),
        };
        host.url = host.wait_until_ready()?;
        Ok(host)
    }

    /// Adds the arguments that the host takes whether or not it joins a lattice.
    fn add_arguments(up: &mut Command, purpose: &str, data: &Path, http: SocketAddr) {
        up.args(["--purpose", purpose, "--http", &http.to_string(), "--data"])
            .arg(data);
        up.args([
            "--monitor=127.0.0.1:0",
            "--output=text",
            "--log-format=json",
            "--instances=1000",
            "--drain-timeout=1s",
            "--shutdown-delay=0s",
            // A component counts as unused between its upload and its deploy, so this must fit all components of an app.
            "--artifact-bytes=1GiB",
        ]);
    }

    /// Passes the project's secrets and a default log filter to the host, and turns HTTPS off.
    fn set_environment(up: &mut Command, project: &Project) -> Result<(), Failure> {
        let variables = read_env(project)?.into_iter();
        up.envs(variables.filter(|(name, _)| name.starts_with("WEFT_SECRET_")));

        if std::env::var_os("WEFT_LOG").is_none() {
            up.env(
                "WEFT_LOG",
                format!("warn,guest=debug,{}=info", weft_host::logs::PROCESS_OUTPUT),
            );
        }
        up.env_remove("WEFT_HTTPS");
        Ok(())
    }

    /// Waits until the host serves, and returns its URL.
    fn wait_until_ready(&mut self) -> Result<String, Failure> {
        // The host prints one line to stdout when it is ready. If it fails to start, it prints the error to stderr.
        let stdout = self.process.0.stdout.take();
        let ready = stdout.and_then(|stdout| BufReader::new(stdout).lines().next());
        if ready.is_none() {
            let status = self.process.wait()?;
            return Err(Failure::text(
                Exit::Environment,
                format!("the host did not start ({status})"),
            ));
        }

        let host = self.client.send::<_, weft_api::Host>(&ops::GET_HOST.request())?;
        Ok(host.http)
    }

    /// Deploys an app with its probes, but without the steps of its rollout.
    pub(super) fn deploy(
        &mut self,
        project: &Project,
        mut deployment: Deployment,
        source: &ManifestText,
        output: Output,
    ) -> Result<Changed, Failure> {
        let manifest = &mut deployment.manifest;
        self.adapt_manifest(project, manifest)?;
        self.put_secrets(project, manifest)?;

        let app = manifest.app.value.clone();
        let text = manifest.to_yaml();
        let mut request = apply::pushed(&self.client, deployment, text, &project.manifest, output)?;
        request.by = Some(BY.to_owned());
        request.break_callers = true;

        // If the app was renamed, delete the old app, because it still holds the routes.
        let was_renamed = self.delete_apps_except(app.as_str())?;
        let send = |request| self.client.send::<_, Changed>(&ops::DEPLOY.body(request));
        let sent = send(&request);
        if let Some(last_good) = self.last_good.as_ref().filter(|_| sent.is_err() && was_renamed) {
            send(last_good)?;
        }
        let changed = sent.map_err(|failure| source.locate(failure, &request.manifest))?;

        if let Some(started) = &changed.rollout {
            rollout::follow(&self.client, started, changed.index, false, Output::Json)?;
        }
        for warning in &changed.warnings {
            print_stderr(&format!("weft: warning: {warning}"));
        }

        self.last_good = Some(request);
        self.wait_for_providers()?;
        Ok(changed)
    }

    /// Changes the settings of `manifest` that do not apply to a single local host.
    fn adapt_manifest(&self, project: &Project, manifest: &mut Manifest) -> Result<(), Failure> {
        manifest.rollout = None;
        if manifest.record != Some(RecordPolicy::Off) {
            manifest.record = self.record.or(manifest.record);
        }

        if self.lattice.is_some() {
            lattice::adapt(project, manifest);
        } else if lattice::is_needed_by(manifest) {
            let text = "the app now has an external provider, which needs a NATS server: stop `weft dev` and start it again";
            return Err(Failure::text(Exit::Input, text));
        }

        let providers = manifest.providers.iter_mut();
        for (name, provider) in providers.filter(|(_, provider)| provider.record().uses_lattice_servers()) {
            use_local_store(provider);
            if self.last_good.is_none() {
                print_stderr(&format!(
                    "weft: {name} uses {} instead of the NATS servers of a lattice",
                    provider.backend.value
                ));
            }
        }

        for actor in manifest.actors.values_mut() {
            actor.placement = None;
        }
        Ok(())
    }

    /// Deletes the apps other than `app` that this command has deployed, and returns whether there were any.
    fn delete_apps_except(&self, app: &str) -> Result<bool, Failure> {
        let Apps { mut apps, .. } = self.client.send(&ops::LIST_APPS.request())?;
        apps.retain(|other| other.by.contains(BY) && other.name != app);

        for renamed in &apps {
            let request = ops::DELETE_APP.query(&DeleteAppQuery { break_callers: true });
            let _: Changed = self.client.send(&request.at(&renamed.name))?;
        }
        Ok(!apps.is_empty())
    }

    /// Waits until the newest process of each provider serves, so that the next request reaches the new build.
    fn wait_for_providers(&mut self) -> Result<(), Failure> {
        let began = Instant::now();
        while self.lattice.is_some() && !is_stopping() {
            let Providers { providers, .. } = self.client.send(&ops::LIST_PROVIDERS.request())?;
            let starting = providers.iter().find_map(|provider| {
                let process = provider.process.as_ref()?;
                (process.ready == Some(false) || provider.state.as_deref() == Some("down"))
                    .then_some(provider)
            });
            let Some(provider) = starting else { break };

            let Conditions { conditions, .. } = self.client.send(&ops::LIST_CONDITIONS.request())?;
            let own = conditions.into_iter().find(|condition| {
                condition.kind == weft_api::ConditionKind::Process && condition.object == provider.name
            });
            let late = || {
                provider
                    .reason
                    .clone()
                    .unwrap_or_else(|| "its process is not ready".to_owned())
            };
            if let Some(reason) = own
                .map(|own| own.reason)
                .or_else(|| (began.elapsed() > PROVIDER_WAIT).then(late))
            {
                self.has_failed_provider = true;
                return Err(Failure::text(
                    Exit::Failed,
                    format!("failed to start the provider {}: {reason}", provider.name),
                ));
            }

            thread::sleep(PROVIDER_POLL_INTERVAL);
        }

        Ok(())
    }

    /// Sets each `secret:NAME` to its value from `.env`, or else from the environment.
    fn put_secrets(&mut self, project: &Project, manifest: &Manifest) -> Result<(), Failure> {
        let variables = read_env(project)?;
        for name in secrets_of(manifest) {
            let variable = name.to_shouty_snake_case();
            let full = format!("{}/{name}", manifest.app.value);
            let in_file = variables
                .iter()
                .find(|(key, _)| key.eq_ignore_ascii_case(&variable));
            let Some(value) = in_file
                .map(|(_, value)| value.clone())
                .or_else(|| std::env::var(&variable).ok())
            else {
                print_stderr(&format!(
                    "weft: warning: secret:{name} has no value: add {variable}=VALUE to {ENV_FILE}"
                ));
                self.delete_secret(full)?;
                continue;
            };
            if self.secrets.get(&full) != Some(&value) {
                let secret = Secret::new(value.clone().into_bytes())
                    .map_err(|error| Failure::new(Exit::Input, &error))?;
                secret::store(&self.client, &full, &secret, None, Some(BY), false)?;
                self.secrets.insert(full, value);
            }
        }
        Ok(())
    }

    /// Deletes a secret that came from `.env`. A secret that was stored with `weft secret put` is kept.
    fn delete_secret(&mut self, name: String) -> Result<(), Failure> {
        self.secrets.remove(&name);
        let Secrets { secrets, .. } = self.client.send(&ops::LIST_SECRETS.request())?;
        if secrets
            .iter()
            .any(|secret| secret.name == name && secret.by.contains(BY))
        {
            let _: Changed = self
                .client
                .send(&ops::DELETE_SECRET.body(&DeleteSecret { name, by: None }))?;
        }
        Ok(())
    }
}

/// Gives a provider the embedded backend that has the most of its options.
fn use_local_store(provider: &mut Provider) {
    provider
        .config
        .retain(|key, _| ["ttlSeconds", "objectMiB"].contains(&key.as_str()));
    provider.backend.value = if provider.config.contains_key("ttlSeconds") {
        "memory".to_owned()
    } else {
        embedded_provider(provider.name.value.clone(), provider.capability)
            .backend
            .value
    };
    (provider.region, provider.backup) = (None, None);
}

fn secrets_of(manifest: &Manifest) -> BTreeSet<String> {
    let options = manifest
        .providers
        .values()
        .flat_map(|provider| {
            provider
                .config
                .values()
                .chain(provider.command.iter().flat_map(|command| command.env.values()))
        })
        .chain(manifest.actors.values().flat_map(|actor| actor.env.values()));
    let templates: Vec<Template> = options.filter_map(|text| text.parse().ok()).collect();
    let of_actors = manifest.actors.values().flat_map(|actor| actor.secrets.values());
    let sealed = templates
        .iter()
        .flat_map(Template::sources)
        .chain(of_actors)
        .filter_map(|source| match source {
            SecretSource::Sealed(name) => Some(name.clone()),
            _ => None,
        });
    sealed.collect()
}

/// Returns the variables of `.env` and `.dev.vars`. If both files have a variable, `.env` wins.
pub(super) fn read_env(project: &Project) -> Result<BTreeMap<String, String>, Failure> {
    let mut variables = read_variables(&project.path(WORKER_ENV_FILE))?;
    variables.append(&mut read_variables(&project.path(ENV_FILE))?);
    Ok(variables)
}

/// Returns the names of the secrets that Wrangler gives to the Worker in `folder` during development.
pub(crate) fn secrets_of_worker(folder: &Path) -> Result<Vec<String>, Failure> {
    let own = folder.join(WORKER_ENV_FILE);
    if own.is_file() {
        return Ok(read_variables(&own)?.into_keys().collect());
    }
    // Wrangler also takes its own credentials from this file.
    let is_of_tool = |name: &str| name.starts_with("CLOUDFLARE_") || name.starts_with("WRANGLER_");
    let names = read_variables(&folder.join(ENV_FILE))?.into_keys();
    Ok(names.filter(|name| !is_of_tool(name)).collect())
}

fn read_variables(file: &Path) -> Result<BTreeMap<String, String>, Failure> {
    if !file.is_file() {
        return Ok(BTreeMap::new());
    }
    let text = files::read_text("the file", file, env_file::LEN_MAX, env_file::LEN_MAX)?;
    let parsed = if file.ends_with(WORKER_ENV_FILE) {
        env_file::parse_without_references(&text)
    } else {
        env_file::parse(&text, |name| std::env::var(name).ok())
    };
    parsed.map_err(|error| {
        Failure::text(
            Exit::Input,
            format!("{}:{}: {}", file.display(), error.line, error.expected),
        )
    })
}
