//! `weft provider`: moves a provider's data to another host, and cancels migrations. Also starts and follows migrations for
//! `weft deploy --copy`. [`backup`] has the subcommands for backups.

mod backup;

use std::ops::Range;
use std::time::{Duration, Instant};

use weft_api::{
    BeginMoves, BegunMove, CancelMove, CancelledMove, Deploy, Event, EventQuery, Events, Move, MoveToHost,
    Moves, PlannedDeploy, ProviderQuery, Providers, ops,
};
use weft_compose::Capability;
use weft_compose::migration::{Step, report_prefix};

use crate::client::admin::{AdminClient, Answer, HostArgs};
use crate::client::applied::wait_until_applied;
use crate::failure::{Exit, Failure};
use crate::output::{Output, print, print_json, print_stderr, with_progress};

/// The interval at which the host is asked for a migration's progress.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The shortest time between two lines that differ only in their numbers.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);
/// The number of an app's latest events among which the report of a migration is searched.
const REPORT_TAIL: usize = 500;

#[derive(Debug, clap::Args)]
pub(crate) struct Provider {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// Back up an embedded or replicated store to a file.
    ///
    /// Actors can use the provider during the backup. The backup contains every write that was acknowledged before the
    /// backup began. Only the file's owner can read it.
    ///
    /// The backup of a `redb`, `sqlite` or `fs` provider shows one moment. The backup of keys or objects on the lattice's
    /// NATS servers does not, so stop the app's writes first if several keys must fit together.
    #[command(
        after_help = "Examples:\n  weft provider backup carts --to carts.tar\n  weft provider backup shop/carts --to carts.tar --nats nats://10.0.0.1:4222\n\n\
            If the file contains an earlier backup of the same provider, it is replaced only after the new\n\
            backup is complete and verified."
    )]
    Backup(backup::Backup),
    /// List the scheduled backups of a provider.
    #[command(after_help = "Examples:\n  weft provider backups carts")]
    Backups(backup::List),
    /// Replace the data of a provider with a backup.
    ///
    /// Nothing is replaced until the whole backup is verified. The host keeps the replaced data in a file, whose name
    /// this command prints and which you can restore with --from. Writes that actors made after the backup exist only
    /// in that file.
    #[command(
        after_help = "Examples:\n  weft provider restore carts --from carts.tar\n  weft provider restore carts --backup 20260301T120000Z\n\nIf the host with the data is lost permanently:\n  weft provider restore carts --from carts.tar --to eu-2"
    )]
    Restore(backup::Restore),
    /// Cancel a running move of a provider's data.
    ///
    /// The provider stays on its old backend or its old host.
    #[command(
        after_help = "Examples:\n  weft provider cancel carts\n\n`weft get providers` shows moves and their progress."
    )]
    Cancel(Cancel),
    /// Move the data of a provider to another host.
    ///
    /// Actors can use the provider during the move. This command applies to the backends that store data on one host:
    /// `redb`, `sqlite`, `fs` and `memory`. `weft get providers` shows which host stores the data.
    #[command(
        after_help = "Examples:\n  weft provider move carts --to eu-2\n\nIf the host with the data is lost permanently, use `weft provider restore`. Without a backup, continue\nwith the file that another host has, or with an empty store:\n  weft provider move carts --to eu-2 --no-copy"
    )]
    Move(MoveArgs),
}

#[derive(Debug, clap::Args)]
struct MoveArgs {
    /// Name of the provider: NAMESPACE/APP/PROVIDER, or just APP/PROVIDER or PROVIDER if that is unique.
    provider: String,
    /// Name of the host to move the data to.
    #[arg(long, value_name = "HOST")]
    to: String,
    /// Do not copy the data. Use the data that the target host already stores for this provider, or else an empty
    /// store.
    #[arg(long, conflicts_with = "replace")]
    no_copy: bool,
    /// Overwrite or delete any data of this provider that already exists on the target host.
    #[arg(long)]
    replace: bool,
    /// With --no-copy: abandon the current data even though the host that stores it is running, and accept a host
    /// without the provider's `hostLabels`.
    #[arg(long, requires = "no_copy")]
    force: bool,
    #[command(flatten)]
    host: HostArgs,
}

#[derive(Debug, clap::Args)]
struct Cancel {
    /// Name of the provider: NAMESPACE/APP/PROVIDER, or just APP/PROVIDER or PROVIDER if that is unique.
    provider: String,
    #[command(flatten)]
    host: HostArgs,
}

pub(crate) fn run(provider: &Provider, output: Output) -> Result<(), Failure> {
    let cancel = match &provider.command {
        Command::Backup(wanted) => return backup::back_up(wanted, output),
        Command::Backups(wanted) => return backup::list(wanted, output),
        Command::Restore(wanted) => return backup::restore(wanted, output),
        Command::Cancel(cancel) => cancel,
        Command::Move(wanted) => return move_to_host(wanted, output),
    };
    let body = CancelMove {
        provider: cancel.provider.clone(),
        by: None,
    };
    let client = cancel.host.client()?;
    let cancelled: Answer<CancelledMove> = client.send(&ops::CANCEL_MOVE.body(&body))?;
    match output {
        Output::Json => print_json(&cancelled.json),
        Output::Text => print(&format!(
            "cancelled the move: the data of {} stays where it is",
            cancelled.read()?.provider
        )),
    }
}

/// Moves the data of a provider to another host, and waits until that is done.
pub(crate) fn move_data(
    client: &AdminClient,
    wanted: &MoveToHost,
    output: Output,
) -> Result<Answer<Moves>, Failure> {
    let begun: Answer<Moves> = client.send(&ops::MOVE_TO_HOST.body(wanted))?;
    let Moves {
        moves, notes, index, ..
    } = begun.read()?;
    for note in notes {
        print_stderr(&format!("weft: warning: {note}"));
    }
    moves.iter().try_for_each(|begun| follow(client, begun))?;
    if let Some(index) = index {
        wait_until_applied(client, index, output)?;
    }
    Ok(begun)
}

fn move_to_host(wanted: &MoveArgs, output: Output) -> Result<(), Failure> {
    let body = MoveToHost {
        provider: wanted.provider.clone(),
        to: wanted.to.clone(),
        no_copy: wanted.no_copy,
        replace: wanted.replace,
        force: wanted.force,
        by: None,
    };
    let begun = move_data(&wanted.host.client()?, &body, output)?;
    match output {
        Output::Json => print_json(&begun.json),
        Output::Text => print(&format!("the data of {} is on {}", wanted.provider, wanted.to)),
    }
}

/// Options of a migration.
pub(crate) struct MigrationOptions {
    pub(crate) replace: bool,
    pub(crate) force: bool,
    pub(crate) leave_behind: bool,
}

/// Asks the host to migrate the data of each provider whose store `deploy` changes, and waits until that is done.
pub(crate) fn migrate_data(
    client: &AdminClient,
    deploy: &Deploy,
    options: &MigrationOptions,
    output: Output,
) -> Result<(), Failure> {
    let body = BeginMoves {
        manifest: deploy.manifest.clone(),
        file: deploy.file.clone(),
        replace: options.replace,
        force: options.force,
        leave_behind: options.leave_behind,
        deploy: Some(PlannedDeploy {
            digests: deploy.digests.clone(),
            migrations: deploy.migrations.clone(),
            skipped_migrations: deploy.skipped_migrations,
            immediate: deploy.immediate,
            paused: deploy.paused,
            break_callers: deploy.break_callers,
        }),
        by: None,
    };

    let begun = with_progress("checking the stores", output, || {
        client.send(&ops::BEGIN_MOVES.body(&body))
    });
    let Moves {
        moves,
        unchanged,
        notes,
        ..
    } = begun?;

    for note in notes {
        print_stderr(&format!("weft: {note}"));
    }
    if moves.is_empty() && unchanged.is_empty() {
        print_stderr(
            "weft: warning: --copy moves nothing, because the manifest changes the store of no deployed provider. If an \
             address is a secret, put the new address into a second secret, and name that secret in the manifest",
        );
    }
    for name in unchanged {
        print_stderr(&format!(
            "weft: warning: the new settings of {name} point to the same store, so nothing is copied"
        ));
    }

    moves.iter().try_for_each(|begun| follow(client, begun))
}

/// Waits until a migration is over, and reports its progress.
fn follow(client: &AdminClient, begun: &BegunMove) -> Result<(), Failure> {
    let name = &begun.provider;
    let mut told = String::new();
    let mut last = None;
    let request = ops::LIST_PROVIDERS.query(&ProviderQuery {
        name: Some(name.to_string()),
        hosts: true,
    });

    loop {
        let Providers { providers, .. } = client.get_with_retries(&request)?;
        let Some(provider) = providers.first() else {
            let text = format!("{name} was not moved, because it was deleted during the move");
            return Err(Failure::text(Exit::Failed, text));
        };

        match &provider.moving {
            // The host that answers may not know of the migration yet: only a newer revision means that it is over.
            None if provider.revision > begun.revision => {
                let is_there = begun.to_host.is_none() || provider.host == begun.to_host;
                if provider.backend != begun.to || !is_there {
                    let text = format!(
                        "{name} was not moved, because it was changed during the move: see `weft logs`"
                    );
                    return Err(Failure::text(Exit::Failed, text));
                }

                print_report(client, name, begun.revision..provider.revision);
                print_stderr(&format!("weft: {name} has moved"));
                return Ok(());
            }
            None => {}
            Some(moving) if moving.step == Step::Failed => {
                let reason = moving.reason.as_deref().unwrap_or_default();
                return Err(Failure::text(
                    Exit::Input,
                    format!("{name} was not moved: {reason}"),
                ));
            }
            Some(moving) => {
                let line = format!("weft: {name} {}", progress(provider.capability, moving));
                let state = (moving.step, moving.waiting.clone());
                let is_due = last
                    .as_ref()
                    .is_none_or(|(at, before)| *before != state || Instant::elapsed(at) >= PROGRESS_INTERVAL);
                if line != told && is_due {
                    last = Some((Instant::now(), state));
                    print_stderr(&line);
                    told = line;
                }
            }
        }

        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Prints the events in which the leader says what it has compared, for a provider that has moved from one of `revisions`.
fn print_report(client: &AdminClient, name: &str, revisions: Range<u64>) {
    let app = name.rsplit_once('/').map_or(name, |(app, _)| app);
    let Ok(Events { events, .. }) = client.send(&ops::LIST_EVENTS.query(&EventQuery {
        tail: Some(REPORT_TAIL),
        name: Some(app.to_string()),
        ..Default::default()
    })) else {
        return print_stderr(&format!("weft: `weft events {app}` says what was compared"));
    };
    let prefixes: Vec<_> = revisions.map(|revision| report_prefix(name, revision)).collect();
    let line = |event: &Event| {
        Some((
            event.index,
            prefixes
                .iter()
                .find_map(|prefix| event.message.strip_prefix(prefix))?
                .to_owned(),
        ))
    };
    let lines: Vec<_> = events.iter().filter_map(line).collect();
    let Some((latest, _)) = lines.last() else {
        return print_stderr(&format!(
            "weft: warning: the leading controller has not reported a comparison of {name}"
        ));
    };
    for (_, line) in lines.iter().filter(|(index, _)| index == latest) {
        print_stderr(&format!("weft: {name}: {line}"));
    }
}

/// The progress of a provider's move in one line, such as `moves to redis: copying, 12 keys`, or `moves to redb on
/// eu-2: copying`.
pub(crate) fn progress(capability: Capability, moving: &Move) -> String {
    let unit = match capability {
        Capability::Sql => "rows",
        Capability::BlobStore => "objects",
        Capability::KeyValue | Capability::Messaging | Capability::Custom => "keys",
    };

    let keys = match (moving.keys, moving.bytes) {
        // A file is being copied.
        (Some(0), Some(bytes @ 1..)) => Some(format!(", {}", crate::args::show_bytes(bytes))),
        (keys, _) => keys.map(|keys| {
            let mut text = format!(", {keys}");
            text.extend(moving.total.map(|total| format!(" of {total}")));
            text += &format!(" {unit}");
            text.extend(moving.per_second.map(|rate| format!(", {rate} per second")));
            text.extend(moving.remaining_seconds.map(|seconds| match seconds {
                0 => String::new(),
                1..120 => format!(", about {seconds} s left"),
                _ => format!(", about {} min left", seconds.div_ceil(60)),
            }));
            text
        }),
    };

    let waiting = moving.waiting.as_ref();
    let waiting = waiting.map(|waiting| format!(", waiting: {waiting}"));
    let host = moving.to_host.as_ref().map(|host| format!(" on {host}"));
    format!(
        "moves to {}{}: {}{}{}",
        moving.to,
        host.unwrap_or_default(),
        moving.step,
        keys.unwrap_or_default(),
        waiting.unwrap_or_default()
    )
}
