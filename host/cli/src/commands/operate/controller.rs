//! `weft controller`: changes the set of controllers, chooses which records a lattice uses when its hosts disagree, and
//! exports and imports the records ([`backup`]).

pub(super) mod backup;
mod pause;

use std::path::{Path, PathBuf};

use serde_json::json;
use weft_api::{ApiRequest, ControllerName, Controllers, ReplaceController, Reset, Restore, TakenOver, ops};
use weft_folder::DataDir;
use weft_folder::stored_records::{self, Source};

use crate::client::admin::{Answer, HostArgs};
use crate::failure::{Exit, Failure};
use crate::output::{Output, print, print_json};

#[derive(Debug, clap::Args)]
pub(crate) struct Controller {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// Back up everything that is deployed to a file.
    ///
    /// The file contains the records of the control store and all deployed components, and `weft controller import`
    /// restores it. It does not contain the data of providers or the root keys that decrypt secrets. Only the file's
    /// owner can read it, because records may contain passwords.
    #[command(
        after_help = "Examples:\n  weft controller export lattice.tar\n  weft controller export lattice.tar --nats nats://10.0.0.1:4222\n\n\
            Any host can serve the export. An existing file is replaced only after the new file is complete."
    )]
    Export {
        /// File to write.
        file: PathBuf,
        #[command(flatten)]
        host: HostArgs,
    },
    /// Replace everything that is deployed with an exported file.
    ///
    /// Use this after all controllers were lost, or to move a lattice elsewhere. The file is verified before anything
    /// is changed. The command lists what you must restore separately, such as provider data that was stored on a host.
    #[command(
        after_help = "Examples:\n  weft controller import lattice.tar --start\n  weft controller import lattice.tar --start --replace\n  weft controller import lattice.tar --paused\n\n\
            The lattice must have exactly one controller. Other controllers can rejoin after the import."
    )]
    Import {
        /// File to read.
        file: PathBuf,
        /// Import even if the lattice already has records. The controller saves its previous records in
        /// control.redb.before.
        #[arg(long)]
        replace: bool,
        /// For a recovery drill: start no app, and connect to no server except those with backups. An app starts when you deploy it
        /// again, or roll it back to its archived revision.
        #[arg(long)]
        paused: bool,
        /// Start the apps, with their schedules and their servers. Use this only if the exported lattice no longer runs them.
        #[arg(long, conflicts_with = "paused")]
        start: bool,
        /// Import even if running actors then no longer reach their present data, because the file names other stores.
        #[arg(long)]
        no_copy: bool,
        /// File with the recovery key, if the archive is a backup of `weft lattice backup`.
        #[arg(long, value_name = "FILE")]
        recovery_key: Option<PathBuf>,
        #[command(flatten)]
        host: HostArgs,
    },
    /// Replace a permanently lost controller with a new controller.
    #[command(after_help = "Examples:\n  weft controller replace eu-2 eu-4\n\n\
            First start the new host with --controller. `weft get controllers` then shows it as a learner (a\n\
            controller that does not vote yet). It is safe to run this command again.")]
    Replace {
        /// Name of the lost controller.
        #[arg(value_name = "DEAD")]
        name: String,
        /// Name of the host that replaces it.
        #[arg(value_name = "NEW")]
        by: String,
        #[command(flatten)]
        host: HostArgs,
    },
    /// Continue with one controller after a majority of them was lost.
    ///
    /// First make sure that the lost controllers are down and not just unreachable, because otherwise both sides will
    /// accept changes.
    ///
    /// Choose the host with the newest records (the highest APPLIED in `weft get hosts`), stop it, and run this command
    /// on its machine. The host does not need to have been a controller. Changes that only the lost controllers stored
    /// are lost. A lattice of `weft lattice start` has the simpler `weft lattice recover`.
    #[command(after_help = "Examples:\n  weft controller recover --data /var/lib/weft\n\n\
            Then start the host again with --controller. Controllers that come back join this host, and save\n\
            their previous records in control.redb.before.")]
    Recover {
        /// Data folder of the stopped host.
        #[arg(long, value_name = "DIR", env = "WEFT_DATA")]
        data: PathBuf,
        /// File to take the records from, if the folder contains both files. Defaults to the file with the newer
        /// records.
        #[arg(long, value_enum)]
        from: Option<RecordsFile>,
    },
    /// Remove a host from the set of controllers.
    #[command(after_help = "Examples:\n  weft controller remove eu-2\n\n\
            The host keeps running as an ordinary host, with a copy of the control store. It becomes a\n\
            controller again if you restart it with --controller.")]
    Remove {
        /// Name of the host.
        name: String,
        #[command(flatten)]
        host: HostArgs,
    },
    /// Make another controller the leader.
    ///
    /// The leader is the controller that decides the order of changes.
    #[command(after_help = "Examples:\n  weft controller transfer eu-2")]
    Transfer {
        /// Name of the host.
        name: String,
        #[command(flatten)]
        host: HostArgs,
    },
    /// Restore the controller's records from another host's copy.
    ///
    /// Use this after the controller's disk was lost, or after its data folder was restored from an old backup.
    #[command(
        after_help = "Examples:\n  weft controller restore\n  weft controller restore --from eu-2\n\n\
            The other hosts keep serving during the restore. `weft get conditions` reports when this command\n\
            is needed."
    )]
    Restore {
        /// Name of the host whose copy to use. Defaults to the host with the newest copy.
        #[arg(long, value_name = "NAME")]
        from: Option<String>,
        #[command(flatten)]
        host: HostArgs,
    },
    /// Overwrite the records of all other hosts with the controller's.
    ///
    /// Use this to start over with an empty controller, or to add a host that belonged to another lattice.
    #[command(after_help = "Examples:\n  weft controller reset\n\n\
            This removes all apps, secrets and tokens that the controller does not know. Each of the other\n\
            hosts saves its previous records in the file records.before.")]
    Reset {
        #[command(flatten)]
        host: HostArgs,
    },
}

/// A file of the data folder that contains records.
#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum RecordsFile {
    /// `control.redb`, which the host wrote while it was a controller.
    Store,
    /// `records`, which the host wrote while it was not a controller.
    Copy,
}

/// Makes a stopped host the only controller.
fn recover(folder: &Path, from: Option<RecordsFile>, output: Output) -> Result<(), Failure> {
    if !folder.join("host-id").exists() {
        let text = format!(
            "{} is not the data folder of a host: correct --data",
            folder.display()
        );
        return Err(Failure::text(Exit::Failed, text));
    }
    let data = DataDir::open(folder)?;
    let from = from.map(|file| match file {
        RecordsFile::Store => Source::Store,
        RecordsFile::Copy => Source::Copy,
    });
    let taken = stored_records::recover(&data, from).map_err(|error| Failure::new(Exit::Failed, &error))?;
    let host = data.host_id();
    let index = taken.index;
    match output {
        Output::Json => print_json(&json!({
            "host": host,
            "index": index.0,
            "from": if taken.source == Source::Store { "store" } else { "copy" },
            "age_s": taken.age.as_secs(),
        })),
        Output::Text => print(&format!(
            "recovered from {taken}\n{host} is the only controller, with all changes up to commit {index}: start the \
             host with --controller"
        )),
    }
}

/// Sends a change to the set of controllers, and prints the resulting controllers.
fn change(host: &HostArgs, request: &ApiRequest<Controllers>, output: Output) -> Result<(), Failure> {
    let changed: Answer<Controllers> = host.client()?.send(request)?;
    if output == Output::Json {
        return print_json(&changed.json);
    }
    let names = changed.read()?.controllers.into_iter().map(|controller| {
        let name = controller.name;
        let role = controller.role;
        format!("{name} ({role})")
    });
    print(&format!(
        "the controllers are {}",
        names.collect::<Vec<_>>().join(", ")
    ))
}

pub(crate) fn run(controller: &Controller, output: Output) -> Result<(), Failure> {
    let taken: Answer<TakenOver> = match &controller.command {
        Command::Export { file, host } => return backup::export(file, host, output),
        Command::Import {
            file,
            replace,
            paused,
            start,
            no_copy,
            recovery_key,
            host,
        } => {
            if !paused && !start {
                let text = "the imported apps would write to the servers of the exported lattice: add --paused for a drill or a copy, \
                    or --start if this lattice replaces the other";
                return Err(Failure::text(crate::failure::Exit::Usage, text));
            }

            let flags = backup::ImportFlags {
                replace: *replace,
                is_paused: *paused,
                no_copy: *no_copy,
            };
            let archive = backup::open(file, recovery_key.as_deref(), output)?;
            return backup::import(&host.client()?, &archive, flags, output)?.print(output);
        }
        Command::Replace { name, by, host } => {
            let name = name.clone();
            let by = by.clone();
            return change(
                host,
                &ops::REPLACE_CONTROLLER.body(&ReplaceController { name, by }),
                output,
            );
        }
        Command::Recover { data, from } => return recover(data, *from, output),
        Command::Remove { name, host } => {
            let name = name.clone();
            return change(
                host,
                &ops::REMOVE_CONTROLLER.body(&ControllerName { name }),
                output,
            );
        }
        Command::Transfer { name, host } => {
            let name = name.clone();
            return change(host, &ops::TRANSFER_LEAD.body(&ControllerName { name }), output);
        }

        Command::Restore { from, host } => {
            let body = Restore { from: from.clone() };
            host.client()?.send(&ops::RESTORE_RECORDS.body(&body))?
        }
        Command::Reset { host } => host.client()?.send(&ops::RESET_RECORDS.body(&Reset {}))?,
    };

    if output == Output::Json {
        return print_json(&taken.json);
    }

    let TakenOver {
        from, records, hosts, ..
    } = taken.read()?;
    print(&match from {
        Some(from) => format!("the controller restored {records} control store records from the host {from}"),
        None => {
            let hosts: Vec<_> = hosts.into_iter().collect();
            format!(
                "{} now use the controller's {records} control store records",
                hosts.join(", ")
            )
        }
    })
}
