//! `weft artifacts`: lists the components that a host stores, and deletes unused ones.

use weft_api::{Artifact, Artifacts, Collect, Collected, ops};

use crate::args::show_bytes;
use crate::client::admin::{Answer, HostArgs};
use crate::commands::observe::get::pins;
use crate::failure::Failure;
use crate::output::{Output, print, print_json, print_stderr};
use crate::table::{Column, moment, or_dash, table, text};

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  weft artifacts\n  weft artifacts gc --dry-run         list components that no app uses\n  weft artifacts gc                   delete them\n\n\
        A component is pinned if an app uses it, in its current revision or in a retained earlier one.\n\
        Pinned components are never deleted. A host also keeps the most recently used unpinned components,\n\
        up to the size that its --artifact-bytes flag sets.",
    args_conflicts_with_subcommands = true
)]
pub(crate) struct ArtifactsArgs {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    host: HostArgs,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// Delete all components that no app uses.
    Gc {
        /// List the components that would be deleted, without deleting them.
        #[arg(long)]
        dry_run: bool,
        #[command(flatten)]
        host: HostArgs,
    },
}

const COLUMNS: &[Column<Artifact>] = &[
    ("DIGEST", |artifact| text(&artifact.digest)),
    ("SIZE", |artifact| show_bytes(artifact.bytes)),
    ("LAST USED", |artifact| or_dash(moment(artifact.last_used))),
    ("PINNED BY", pins),
];

pub(crate) fn run(args: &ArtifactsArgs, output: Output) -> Result<(), Failure> {
    match &args.command {
        None => list(&args.host, output),
        Some(Command::Gc { dry_run, host }) => collect(*dry_run, host, output),
    }
}

fn list(host: &HostArgs, output: Output) -> Result<(), Failure> {
    let stored: Answer<Artifacts> = host.client()?.send(&ops::LIST_ARTIFACTS.request())?;
    if output == Output::Json {
        return print_json(&stored.json);
    }
    let stored = stored.read()?;
    print_table(&stored.artifacts)?;
    print_stderr(&format!(
        "{} components, {}; unused components are kept up to a total of {}",
        stored.artifacts.len(),
        show_bytes(stored.bytes),
        show_bytes(stored.unpinned_bytes_max)
    ));
    Ok(())
}

fn collect(dry_run: bool, host: &HostArgs, output: Output) -> Result<(), Failure> {
    let body = Collect { dry_run };
    let collected: Answer<Collected> = host.client()?.send(&ops::COLLECT_ARTIFACTS.body(&body))?;
    if output == Output::Json {
        return print_json(&collected.json);
    }
    let Collected { bytes, dropped, .. } = collected.read()?;
    print_table(&dropped)?;
    let done = if dry_run {
        "would be deleted"
    } else {
        "were deleted"
    };
    print_stderr(&format!(
        "{} components {done}, {}",
        dropped.len(),
        show_bytes(bytes)
    ));
    Ok(())
}

/// Prints one component per line. Nothing else goes to stdout, because scripts count its lines.
fn print_table(artifacts: &[Artifact]) -> Result<(), Failure> {
    match artifacts {
        [] => Ok(()),
        artifacts => print(&table(COLUMNS, artifacts)),
    }
}
