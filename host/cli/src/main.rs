//! The binary `weft`: parses the command line and runs one of the [`commands`].
//!
//! Commands reach a host through [`client`], read apps through [`app`], and report through [`output`], [`table`] and
//! [`failure`]. The host itself is in the crate `weft-host`.

mod app_args;
mod args;
mod client;
mod commands;
mod confirmation;
mod failure;
mod help;
mod output;
mod table;
#[cfg(test)]
mod tests;

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{CommandFactory as _, FromArgMatches as _, Parser, Subcommand};
use weft_engine::component::compile::{CHILD_REFUSES, run_child};
use weft_providers::process::child;

use self::args::ProfileArg;
use self::commands::deploy::{artifacts, delete, link, plan, push, revision, rollout, secret};
use self::commands::develop::{
    call, completions, import, inspect, preinitialize, project, replay, resolve_world, validate,
};
use self::commands::observe::{console, doctor, events, get, logs, profile, spy, top, trace, verbose};
use self::commands::operate::{
    actor, controller, cordon, drain, fault, https, jobs, lattice, messages, policy, provider, quota,
    schedule, stores, token,
};
use self::commands::serve::{host, run, settings_file, up};
use self::failure::{Exit, Failure};
use self::output::{Output, print_stderr, report_failure};
use crate::commands::deploy::apply;

/// The command line.
#[derive(Debug, Parser)]
#[command(
    name = "weft",
    version = concat!(env!("CARGO_PKG_VERSION"), " (", env!("WEFT_COMMIT"), ")"),
    about = "A distributed actor mesh of WebAssembly microservices",
    max_term_width = help::WIDTH_MAX,
    arg_required_else_help = true
)]
#[command(
    after_help = "Examples:\n  weft new shop --lang rust          create a project\n  weft dev                           build and serve it, and rebuild it on each save\n  weft up hello.wasm                 serve a component at http://127.0.0.1:8080/\n  weft inspect hello.wasm            show a component's imports and exports\n  weft deploy                        build the project, and deploy it to the running host\n  weft plan                          show what a deploy would change\n  weft rollback shop                 go back to the previous revision\n  weft get links                     list what each actor's imports are linked to\n  weft link put shop/catalog wasi:keyvalue --to scratch\n  weft call pricing shop:api/pricing.rule-name\n  weft secret put shop/db-password < password.txt\n  weft top                           show which actors are slow or failing\n  weft logs -f                       follow the log of the running host\n  weft lattice start --address 10.0.0.1    start a lattice that other machines can join\n  weft actor place catalog --host eu-1\n  weft drain eu-1                    make a host safe to stop\n  weft doctor                        check which system settings limit a host\n\n\
        An actor is a WebAssembly component that is deployed under a name. An app is a set of actors that\n\
        one YAML manifest declares. A host is a `weft` process that runs actors, and a lattice is a group\n\
        of hosts that are connected through NATS.\n\n\
        Exit codes: 0 success; 1 failure; 2 invalid command line or configuration; 3 a file, name or link\n\
        was rejected; 4 a port, folder or other local resource is unavailable; 5 no host responds."
)]
struct Cli {
    /// Format of results and errors.
    #[arg(long, global = true, value_enum, default_value_t = Output::Text, env = "WEFT_OUTPUT")]
    output: Output,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    #[command(flatten)]
    Project(project::Command),
    /// Convert an app of Spin, wasmCloud 1.x or Cloudflare Workers to a Weft manifest.
    Import(import::Import),
    /// Start a standalone host and serve apps or components.
    ///
    /// A host is the process that runs actors (deployed WebAssembly components). A standalone host needs no other
    /// server. To connect several hosts, use `weft lattice start`.
    Up(Box<up::Up>),
    /// Run a command-line component until it exits.
    Run(run::Run),
    /// Start a host that joins a lattice (a cluster of hosts).
    ///
    /// A host is the process that runs actors (deployed WebAssembly components). A lattice is the group of hosts that
    /// share a NATS account and a lattice name.
    Host(Box<host::HostCommand>),
    /// Show the imports and exports of a WebAssembly component.
    ///
    /// The component is neither compiled nor run.
    Inspect(inspect::Inspect),
    /// Deploy an app or a component to a running host or lattice.
    ///
    /// An app is a set of actors, stores and routes that one YAML file, the manifest, declares. Each deploy that
    /// changes the app creates a new revision (a numbered version of the app).
    Deploy(apply::Deploy),
    /// Show what a deploy would change, without deploying it.
    Plan(plan::Plan),
    /// List the revisions of an app, with who deployed them and when.
    ///
    /// A revision is a numbered version of an app. Each deploy that changes the app creates a revision.
    History(revision::History),
    /// Roll an app back to an earlier revision.
    Rollback(revision::Rollback),
    /// Follow, pause, resume, promote or abort the rollout of an app.
    ///
    /// A rollout moves calls to a new revision of an app in steps, and rolls back automatically if too many calls fail.
    Rollout(rollout::RolloutArgs),
    /// List changes made by users and automatic actions of Weft.
    Events(events::EventsArgs),
    /// Run a scheduled call now, in addition to its regular times.
    #[command(subcommand)]
    Schedule(schedule::Command),
    /// List apps, actors, providers, links, hosts and other objects.
    Get(get::Get),
    /// Call an exported function of an actor.
    Call(call::CallArgs),
    /// Choose manually which hosts run an actor.
    Actor(actor::Actor),
    /// Move actors and data off a host so that it is safe to stop.
    Drain(drain::Drain),
    /// Stop placing new actors on a host.
    ///
    /// Actors that already run on the host stay there. Actors without a placement run on every host, including a
    /// cordoned host. To move actors off the host, use `weft drain`.
    Cordon(cordon::HostNameArgs),
    /// Allow actors to be placed on a cordoned or drained host again.
    Uncordon(cordon::HostNameArgs),
    /// Create, list and revoke access tokens for the admin API.
    #[command(subcommand)]
    Token(token::Command),
    /// Manage controllers; back up and restore what is deployed.
    ///
    /// The control store records everything that is deployed in a lattice (a cluster of hosts). Controllers are the
    /// hosts that replicate the control store and accept changes to it. Every other host keeps a copy.
    Controller(controller::Controller),
    /// Change what an actor's import is linked to, at run time.
    ///
    /// A link connects an interface that an actor imports to a provider (a store or message broker), to another actor,
    /// or to a list of allowed network destinations.
    Link(link::Link),
    /// Manage secrets and the root keys that decrypt them.
    Secret(secret::SecretArgs),
    /// Back up, restore or move the data of a provider (a store).
    ///
    /// A provider is a named store or message broker in an app. Its backend, such as `sqlite` or `redis`, determines
    /// where the data is.
    Provider(provider::Provider),
    /// Turn automatic certificates for HTTPS on or off.
    Https(https::HttpsArgs),
    /// Set or delete the quota of a namespace.
    ///
    /// A namespace is a group of apps. Its quota limits the resources that these apps can use on each host.
    Quota(quota::QuotaArgs),
    /// Retry or cancel jobs.
    ///
    /// A job is a call that a link with `queue` has stored. `weft get jobs` lists the jobs.
    #[command(subcommand)]
    Jobs(jobs::Command),
    /// Inject delays or failures into the calls of an actor.
    ///
    /// Use this to test how an actor behaves when a store, a server or another actor is slow or fails.
    Fault(fault::Fault),
    /// Change what the deployers of a namespace may use.
    ///
    /// A policy limits the routes, secrets, backends, destinations and resources that a manifest may name. It does not
    /// limit admins.
    #[command(subcommand)]
    Policy(policy::Command),
    /// Start or join a secured lattice, and manage its members.
    #[command(subcommand)]
    Lattice(lattice::Command),
    /// Delete an app or an unused replicated store, or remove an offline host from the list.
    Delete(delete::Delete),
    /// Upload a component to a running host or to an OCI registry.
    Push(push::Push),
    /// List the components that a host stores, or delete unused ones.
    Artifacts(artifacts::ArtifactsArgs),
    /// Run a recorded request again on this machine, without any store or network.
    Replay(replay::Replay),
    /// Check manifests and their components, without a host.
    Validate(validate::Validate),
    /// Print the JSON Schema of manifests, for editors.
    Schema,
    /// Print the log of one host or of all hosts in a lattice.
    Logs(logs::Logs),
    /// Raise the log level and the sampling of an app, for a limited time.
    Verbose(verbose::Verbose),
    /// Show live call rates, errors and latencies across all hosts.
    Top(top::Top),
    /// Open the web console, which shows problems and call graphs.
    Console(console::ConsoleArgs),
    /// Show the trace of one request across all hosts.
    Trace(trace::TraceArgs),
    /// Print the calls of an actor with their arguments and results.
    Spy(spy::SpyArgs),
    /// Write a flame graph of an actor's CPU time.
    Profile(profile::ProfileArgs),
    #[command(flatten)]
    Stores(stores::Command),
    /// Redeliver dead messages, whose handler failed too often.
    #[command(subcommand)]
    Messages(messages::Command),
    /// Check this machine's settings and the health of a lattice.
    ///
    /// Reports system settings that would limit a host on this machine, and problems that are likely to cause failures
    /// in a running lattice.
    Doctor(doctor::Doctor),
    /// Print a shell completion script.
    Completions(completions::Completions),
    /// Write the manual pages into a folder, for packages.
    #[command(hide = true)]
    ManPages { folder: PathBuf },
    /// Run a program until it exits or stdin is closed. Only `weft` itself runs this command.
    #[command(hide = true)]
    Supervise {
        /// Program and its arguments.
        #[arg(required = true, last = true)]
        command: Vec<String>,
    },
    /// Load an app into an interpreter. Only the build script of the Python SDK runs this command.
    #[command(hide = true)]
    Preinitialize(preinitialize::Preinitialize),
    /// Print the types of a WIT world. Only the build scripts of the SDKs run this command.
    #[command(hide = true)]
    ResolveWorld(resolve_world::ResolveWorld),
    /// Compile stdin to machine code. Only `weft` itself runs this command.
    #[command(hide = true)]
    CompileChild {
        #[arg(long)]
        profile: ProfileArg,
        #[arg(long)]
        output_file: PathBuf,
        #[arg(long)]
        incremental: bool,
    },
}

#[global_allocator]
static ALLOCATOR: weft_engine::memory::Allocator = weft_engine::memory::Allocator;

fn main() -> ExitCode {
    let code = run_command();
    weft_observability::logs::queue::flush();
    code
}

fn run_command() -> ExitCode {
    weft_api::build::set_commit(env!("WEFT_COMMIT"));
    weft_os::platform::disable_huge_pages();

    let Cli { output, command } = match parse() {
        Ok(cli) => cli,
        Err(error) if error.use_stderr() && wants_json() => {
            let text = error.to_string();
            let failure = Failure::text(Exit::Usage, text.trim_start_matches("error: ").trim_end());
            return report_failure(&failure, Output::Json);
        }
        Err(error) => error.exit(),
    };
    output::set_format(output);

    if let Err(failure) = args::read_artifact_limit() {
        return report_failure(&failure, output);
    }

    let result = match command {
        Command::Project(command) => match project::run(&command, output) {
            Ok(code) => return code,
            Err(failure) => Err(failure),
        },
        Command::Import(import) => import::run(&import, output),
        Command::Profile(profile) => profile::run(&profile, output),
        Command::Stores(command) => stores::run(command, output),
        Command::ManPages { folder } => {
            clap_mangen::generate_to(Cli::command(), &folder).map_err(Failure::io("write to", &folder))
        }
        Command::Run(command) => match run::run(command) {
            Ok(code) => return code,
            Err(failure) => Err(failure),
        },
        Command::Replay(command) => match replay::run(&command, output) {
            Ok(exit) => return ExitCode::from(exit as u8),
            Err(failure) => Err(failure),
        },
        Command::Up(up) => up::run(*up, output),
        Command::Host(host) => with_config_file(*host).and_then(|host| host::run(host, output)),
        Command::Actor(actor) => actor::run(&actor, output),
        Command::Inspect(inspect) => inspect::run(&inspect, output),
        Command::Deploy(deploy) => apply::run(&deploy, output),
        Command::Plan(plan) => match plan::run(&plan, output) {
            Ok(true) if plan.exit_code => return ExitCode::from(plan::CHANGES),
            planned => planned.map(drop),
        },
        Command::History(history) => revision::history(&history, output),
        Command::Rollback(rollback) => revision::roll_back(&rollback, output),
        Command::Get(get) => get::run(&get, output),
        Command::Call(call) => call::run(&call, output),
        Command::Drain(drain) => drain::run(&drain, output),
        Command::Cordon(host) => host.cordon(output),
        Command::Uncordon(host) => host.uncordon(output),
        Command::Rollout(rollout) => rollout::run(&rollout, output),
        Command::Events(events) => events::run(&events, output),
        Command::Schedule(schedule) => schedule::run(&schedule, output),
        Command::Token(token) => token::run(token, output),
        Command::Controller(controller) => controller::run(&controller, output),
        Command::Link(link) => link::run(&link, output),
        Command::Secret(secret) => secret::run(secret, output),
        Command::Provider(provider) => provider::run(&provider, output),
        Command::Policy(command) => policy::run(command, output),
        Command::Lattice(command) => lattice::run(command, output),
        Command::Https(command) => https::run(&command, output),
        Command::Quota(quota) => quota::run(&quota, output),
        Command::Jobs(command) => jobs::run(&command, output),
        Command::Fault(command) => fault::run(&command, output),
        Command::Delete(delete) => delete::run(&delete, output),
        Command::Push(push) => push::run(&push, output),
        Command::Artifacts(artifacts) => artifacts::run(&artifacts, output),
        Command::Validate(validate) => validate::run(validate, output),
        Command::Schema => validate::schema(),
        Command::Logs(logs) => logs::run(&logs, output),
        Command::Verbose(args) => verbose::run(&args, output),
        Command::Top(top) => top::run(&top, output),
        Command::Console(console) => console::run(console, output),
        Command::Trace(trace) => trace::run(&trace, output),
        Command::Spy(spy) => spy::run(&spy, output),
        Command::Messages(messages) => messages::run(&messages, output),
        Command::Doctor(doctor) => doctor::run(&doctor, output),
        Command::Completions(completions) => completions::run::<Cli>(&completions),
        Command::Preinitialize(args) => preinitialize::run(&args),
        Command::ResolveWorld(args) => resolve_world::run(&args),
        Command::Supervise { command } => return supervise(&command),
        Command::CompileChild {
            profile,
            output_file,
            incremental,
        } => return compile_child(profile, incremental, &output_file),
    };

    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => report_failure(&failure, output),
    }
}

/// The definition of the command line, with the commands grouped in its help.
fn command_line() -> clap::Command {
    let cli = Cli::command();
    let template = help::template(&cli);
    cli.help_template(template)
}

fn parse() -> Result<Cli, clap::Error> {
    let mut cli = command_line();
    if std::env::args_os().len() == 1 || std::env::args_os().any(|arg| arg == "-h") {
        cli = help::shortened(cli);
    }

    let matches = cli.try_get_matches_from_mut(std::env::args_os());
    let mut matches = matches.map_err(|error| help::without_hidden_suggestions(error, &cli))?;
    Cli::from_arg_matches_mut(&mut matches).map_err(|error| error.format(&mut cli))
}

/// Whether JSON output is requested, for a command line that clap can't parse.
fn wants_json() -> bool {
    let mut args = std::env::args_os();
    let flag = args.find_map(|arg| match arg.to_str()?.strip_prefix("--output")? {
        "" => Some(None),
        value => value.strip_prefix('=').map(|value| Some(OsString::from(value))),
    });
    // The flag overrides the variable.
    let output = match flag {
        Some(value) => value.or_else(|| args.next()),
        None => std::env::var_os("WEFT_OUTPUT"),
    };
    output.is_some_and(|output| output == "json")
}

/// Adds the settings from the `--config` file, except for flags that the command line or the environment sets.
fn with_config_file(host: host::HostCommand) -> Result<host::HostCommand, Failure> {
    let Some(file) = &host.config else {
        return Ok(host);
    };
    let args: Vec<_> = std::env::args_os().collect();
    let matches = Cli::command().get_matches_from(&args);
    let (_, matches) = matches
        .subcommand()
        .ok_or_else(|| Failure::text(Exit::Usage, "no command"))?;
    let flags = settings_file::flags::<host::HostCommand>(file, matches)?;
    let matches = Cli::command().get_matches_from(args.into_iter().chain(flags));
    match Cli::from_arg_matches(&matches).map(|cli| cli.command) {
        Ok(Command::Host(host)) => Ok(*host),
        Ok(_) => Err(Failure::text(Exit::Usage, "--config is a flag of `weft host`")),
        Err(error) => Err(Failure::new(Exit::Usage, &error)),
    }
}

fn supervise(command: &[String]) -> ExitCode {
    match command.split_first() {
        Some((program, args)) => child::run(program.as_ref(), args),
        None => ExitCode::FAILURE,
    }
}

fn compile_child(profile: ProfileArg, is_incremental: bool, output: &Path) -> ExitCode {
    match run_child(profile.into(), is_incremental, output) {
        Ok(Ok(printed)) => {
            print_stderr(&printed);
            ExitCode::SUCCESS
        }
        Ok(Err(refusal)) => {
            print_stderr(&refusal);
            ExitCode::from(CHILD_REFUSES)
        }
        Err(error) => {
            print_stderr(&format!("{error:#}"));
            ExitCode::FAILURE
        }
    }
}
