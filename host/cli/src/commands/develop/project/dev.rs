//! `weft dev`: builds, deploys, waits for a change, and repeats.
//!
//! Saving a file never interrupts a build. Changes that were saved during a build go into the next build.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use weft_api::{Apps, ops};
use weft_compose::capability::is_single_host;
use weft_compose::fault::Spanned;
use weft_compose::mount::Mount;
use weft_compose::{LinkTarget, Manifest};
use weft_control_plane::config::{Deployment, SchemaFiles};
use weft_folder::DataDir;
use weft_project::app::packing;
use weft_project::build::{build_all, inputs_of_compilers};
use weft_project::build_lock::BuildLock;
use weft_project::process::{catch_signals, is_stopping};
use weft_project::sources::{Files, Scanner};

use super::fakes::Fakes;
use super::host::{ENV_FILE, LocalHost, WORKER_ENV_FILE};
use super::{Project, ProjectArgs, requests};
use crate::app_args::OverrideArgs;
use crate::args::address;
use crate::commands::observe::console::open_browser;
use crate::failure::{Exit, Failure};
use crate::output::{Output, print, print_stderr};

/// The shortest pause between two scans. In a large project, the pause is ten times the duration of a scan.
const SCAN_INTERVAL: Duration = Duration::from_millis(50);
/// The first delay before a rebuild that was caused by a file which changes only during builds. The build itself may be
/// writing that file, so the delay grows tenfold each time. A rebuild loop thus dies down, but a real edit is still
/// built.
const PAUSE_MIN: Duration = Duration::from_millis(30);
/// The user is warned once the delay reaches this duration.
const PAUSE_NOTICED: Duration = Duration::from_secs(1);

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  weft dev\n  weft dev --fresh --open\n  weft dev --overlay local.yaml --http 127.0.0.1:3000\n  weft dev --fake pay/charges=tests/charges.wave\n\n\
        Data is stored in the project's .weft folder, where other `weft` commands also find the host.\n\
        Secrets are read from .env: for example, API_KEY sets secret:api-key. If a build or a deploy\n\
        fails, the host keeps serving the previous build."
)]
pub(crate) struct Dev {
    /// Address to serve on; port 0 selects a free one.
    #[arg(long, value_name = "ADDR", default_value = "127.0.0.1:8080", env = "WEFT_HTTP", value_parser = address)]
    http: SocketAddr,
    /// Open the app in a browser once it is served.
    #[arg(long)]
    open: bool,
    /// Delete the project's .weft folder, including all stored data, before starting. A folder that `weft up` has used is refused.
    #[arg(long)]
    fresh: bool,
    /// Replace the actor or custom provider NAME with a component or a file of canned responses; may be repeated. For an actor of
    /// another app, write APP/NAME or the full name.
    #[arg(long = "fake", value_name = "NAME=FILE", value_parser = super::fakes::fake)]
    fakes: Vec<(String, PathBuf)>,
    #[command(flatten)]
    project: ProjectArgs,
    #[command(flatten)]
    overrides: OverrideArgs,
}

pub(super) fn run(dev: &Dev, output: Output) -> Result<(), Failure> {
    let project = dev.project.find()?;
    catch_signals()?;

    let data = project.path(".weft");
    if dev.fresh {
        let unused_by_others = DataDir::open(&data)?;
        if !unused_by_others.is_disposable() {
            let text = format!(
                "--fresh has deleted nothing, because {} may have the data of `weft up` or `weft host`: move that folder away, or delete it yourself",
                data.display()
            );
            return Err(Failure::text(Exit::Input, text));
        }
        std::fs::remove_dir_all(&data).map_err(Failure::io("delete", &data))?;
    }

    // The first build reports the errors of the manifest.
    let manifest = dev
        .overrides
        .get()
        .apply(&project.manifest)
        .ok()
        .map(|(mut manifest, _)| {
            drop(Fakes::new(&dev.fakes, &manifest).replace_callees(&mut manifest));
            manifest
        });

    let mut watcher = Watcher {
        dev,
        project: &project,
        host: LocalHost::start(&project, "development", manifest.as_ref(), &data, dev.http)?,
        scanner: Scanner::new(&project),
        roots: Vec::new(),
        mounts: Vec::new(),
        seen: Files::new(),
        is_stale: false,
        first_migrations: SchemaFiles::new(),
        output,
    };
    print_stderr(&format!(
        "listening on {}; the app is served once it is built",
        watcher.host.url
    ));

    let is_old = AtomicBool::new(true);
    thread::scope(|scope| {
        let (_running, ended) = mpsc::channel();
        scope.spawn(|| requests::follow(&data, &is_old, ended, output));
        watcher.run(&is_old)
    })
}

struct Watcher<'a> {
    dev: &'a Dev,
    project: &'a Project,
    host: LocalHost,
    scanner: Scanner<'a>,
    /// The watched paths. `seen` contains their files as of the start of the last build.
    roots: Vec<PathBuf>,
    /// The `files` of each actor and route. Unlike sources, they are watched even if they are hidden or ignored by git.
    mounts: Vec<Vec<Spanned<Mount>>>,
    seen: Files,
    /// Whether the last build may have read an edit that was reverted since.
    is_stale: bool,
    /// The migrations of databases on servers, as they were at the start.
    first_migrations: SchemaFiles,
    output: Output,
}

impl Watcher<'_> {
    fn run(&mut self, is_old: &AtomicBool) -> Result<(), Failure> {
        let mut opens = self.dev.open;
        let mut pause = PAUSE_MIN;
        let mut edited = BTreeSet::new();
        while !is_stopping() {
            let served = self.update();
            let changed = self.changed()?;
            let is_stale = std::mem::take(&mut self.is_stale);
            is_old.store(served.is_err() && !self.host.has_failed_provider, Relaxed);

            match served {
                Err(_) if is_stopping() => break,
                Err(failure) => self.report_failure(&failure)?,
                Ok(time) => {
                    let url = &self.host.url;
                    let ms = time.as_millis() as u64;
                    self.report(
                        &format!("serving {url} ({ms} ms after the build)"),
                        &json!({ "event": "serving", "url": url, "swap_ms": ms }),
                    )?;
                    if std::mem::take(&mut opens) && open_browser(url).is_none() {
                        print_stderr("weft: no browser was opened: --open needs a desktop with xdg-open");
                    }
                }
            }

            let patience = match changed.difference(&edited).next() {
                Some(file) => {
                    if pause >= PAUSE_NOTICED {
                        let file = file.display();
                        let seconds = pause.as_secs();
                        print_stderr(&format!(
                            "weft: {file} changes during each build, so the next build waits for a save or for \
                             {seconds} s: if the build writes this file, add it to .gitignore"
                        ));
                    }
                    pause
                }
                None if is_stale || !changed.is_empty() => continue,
                None => Duration::MAX,
            };

            let saved = self.wait(patience)?;
            pause = if saved.is_empty() {
                pause.saturating_mul(10)
            } else {
                PAUSE_MIN
            };
            // Changes that git or `rm` make to a build output do not count as edits.
            if saved.len() == 1 {
                edited.extend(saved.into_iter().filter(|file| file.exists()));
            }
        }

        Ok(())
    }

    /// Builds and deploys. Returns the time from the end of the build until it was served.
    fn update(&mut self) -> Result<Duration, Failure> {
        self.host.has_failed_provider = false;
        let project = self.project;
        let lock = BuildLock::acquire(project)?;

        // Each file is scanned before it is read, so that no save is missed.
        self.watch_settings()?;
        let (mut manifest, text) = self.dev.overrides.get().apply(&project.manifest)?;
        let fakes = Fakes::new(&self.dev.fakes, &manifest);
        fakes.replace_callees(&mut manifest)?;
        self.watch_inputs(&manifest)?;

        let is_current = build_all(project, &lock, &manifest, &mut self.scanner, false);
        self.watch(inputs_of_compilers(project, &manifest, is_current.is_err()))?;
        self.is_stale = !is_current?;

        let built = Instant::now();
        let mut deployment = fakes.deployment(project, manifest, &text, &mut self.scanner.components)?;
        drop(lock);

        self.hold_migrations(&mut deployment);
        let advice = self.missing_fakes(&deployment.manifest)?;
        let changed = self
            .host
            .deploy(project, deployment, &text, self.output)
            .map_err(|failure| Failure::text(failure.exit, failure.message + &advice))?;

        let summary = changed.summary.iter();
        for line in summary.filter(|line| line.starts_with("+ migration")) {
            print_stderr(line);
        }
        Ok(built.elapsed())
    }

    /// Replaces the watched paths with the manifest, its overrides, the files of variables and the fakes, and scans them.
    fn watch_settings(&mut self) -> Result<(), Failure> {
        let project = self.project;
        let dev = self.dev;

        self.roots = vec![
            project.manifest.clone(),
            project.path(ENV_FILE),
            project.path(WORKER_ENV_FILE),
        ];
        self.roots.extend_from_slice(dev.overrides.get().files());
        self.roots.extend(dev.fakes.iter().map(|(_, file)| file.clone()));

        self.seen = self.scanner.scan(&self.roots)?;
        Ok(())
    }

    /// Adds the sources, mounted files and migrations of `manifest` to the watched paths, and scans them.
    fn watch_inputs(&mut self, manifest: &Manifest) -> Result<(), Failure> {
        let project = self.project;

        for actor in manifest.actors.values() {
            self.roots.extend(self.scanner.inputs(actor));
        }
        for own in manifest.providers.values().map(|provider| &provider.project) {
            self.roots
                .extend(own.wit.iter().map(|wit| project.path(&wit.value)));
            self.roots
                .extend(own.build.iter().flat_map(|_| self.scanner.roots(&own.sources)));
        }

        let of_actors = manifest.actors.values().map(|actor| actor.files.clone());
        let of_routes = manifest
            .static_files()
            .map(|(files, _)| vec![packing::mount_of(files).into()]);
        self.mounts = of_actors.chain(of_routes).collect();

        let migrations = manifest
            .providers
            .values()
            .filter_map(|provider| provider.migrations.as_ref());
        self.roots
            .extend(migrations.map(|folder| project.path(&folder.value)));
        self.roots.extend(inputs_of_compilers(project, manifest, false));
        self.roots.sort();
        self.roots.dedup();

        let first = self.scan()?;
        self.seen.extend(first);
        Ok(())
    }

    /// Watches further paths from now on.
    fn watch(&mut self, mut roots: Vec<PathBuf>) -> Result<(), Failure> {
        roots.retain(|root| self.roots.binary_search(root).is_err());
        for (file, digest) in self.scanner.scan(&roots)? {
            self.seen.entry(file).or_insert(digest);
        }
        self.roots.extend(roots);
        Ok(())
    }

    /// One line of advice for each callee whose app does not run on this host.
    fn missing_fakes(&self, manifest: &Manifest) -> Result<String, Failure> {
        let links = manifest.actors.values().flat_map(|actor| actor.links.values());
        let mut foreign = BTreeSet::from_iter(links.filter_map(|link| match &link.target.value {
            LinkTarget::Actor { name } if name.app_name() != manifest.app.value => Some(name),
            _ => None,
        }));
        if !foreign.is_empty() {
            let Apps { apps, .. } = self.host.client.send(&ops::LIST_APPS.request())?;
            foreign.retain(|actor| apps.iter().all(|app| app.name != actor.app_name().as_str()));
        }
        Ok(foreign
            .iter()
            .map(|actor| format!("\n{actor} belongs to another app: replace it with --fake {actor}=FILE"))
            .collect())
    }

    /// Keeps the migrations of databases on servers as they were when `weft dev` started. A half-written migration must
    /// not run on a server, because `--fresh` does not reset it.
    fn hold_migrations(
        &mut self,
        Deployment {
            manifest, migrations, ..
        }: &mut Deployment,
    ) {
        let is_on_server = |name: &str| {
            manifest
                .providers
                .get(name)
                .is_some_and(|provider| !is_single_host(&provider.backend.value))
        };
        for (name, files) in migrations.iter_mut().filter(|(name, _)| is_on_server(name)) {
            let first = self
                .first_migrations
                .entry(name.clone())
                .or_insert_with(|| files.clone());
            if first != files {
                print_stderr(&format!(
                    "weft: the migrations of {name} have changed: start `weft dev` again to run them on the database \
                     server"
                ));
                files.clone_from(first);
            }
        }
    }

    /// Scans all watched files, and returns the result of the previous scan.
    fn scan(&mut self) -> Result<Files, Failure> {
        let mut files = self.scanner.scan(&self.roots)?;
        let folder = self.project.path(".");
        for file in self
            .mounts
            .iter()
            .flat_map(|mounts| packing::local_files(&folder, mounts))
        {
            let file: PathBuf = file.trim_prefix(".").components().collect();
            files.extend(self.scanner.digest(&file).map(|digest| (file, digest)));
        }
        Ok(std::mem::replace(&mut self.seen, files))
    }

    /// The files that have changed since the last scan.
    fn changed(&mut self) -> Result<BTreeSet<PathBuf>, Failure> {
        let before = self.scan()?;
        let files = before.keys().chain(self.seen.keys());
        Ok(files
            .filter(|file| before.get(*file) != self.seen.get(*file))
            .cloned()
            .collect())
    }

    /// Waits for a change, and returns its files.
    fn wait(&mut self, patience: Duration) -> Result<BTreeSet<PathBuf>, Failure> {
        let began = Instant::now();
        while !is_stopping() && began.elapsed() < patience {
            let scan = Instant::now();
            let ended = self.host.process.ended();
            let changed = self.changed()?;
            let has_changed = !changed.is_empty();
            // Sleep after a change too, because editors and git write several files in several steps.
            thread::sleep(if has_changed {
                SCAN_INTERVAL
            } else {
                SCAN_INTERVAL.max(10 * scan.elapsed())
            });
            if let Some(status) = ended.filter(|_| !is_stopping()) {
                return Err(Failure::text(
                    Exit::Failed,
                    format!("the host has exited ({status})"),
                ));
            }
            if has_changed {
                return Ok(changed);
            }
        }
        Ok(BTreeSet::new())
    }

    fn report_failure(&self, failure: &Failure) -> Result<(), Failure> {
        let message = &failure.message;
        let url = &self.host.url;
        let Apps { apps, .. } = self.host.client.send(&ops::LIST_APPS.request())?;
        let state = if apps.is_empty() {
            "nothing is served yet".to_owned()
        } else if self.host.has_failed_provider {
            format!("{url} serves the new build of the actors")
        } else {
            format!("{url} still serves the old build")
        };
        let event = json!({ "event": "failed", "message": message, "has_old_build": !apps.is_empty() });
        self.report(&format!("{message}\n{state}; waiting for a change"), &event)
    }

    fn report(&self, text: &str, event: &Value) -> Result<(), Failure> {
        match self.output {
            Output::Text => print(text),
            Output::Json => print(&event.to_string()),
        }
    }
}
