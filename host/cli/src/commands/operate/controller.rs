//! `weft controller`: changes the hosts that share the control store, decides which records a lattice uses when its hosts
//! have different ones, and writes them to an archive ([`backup`]).

mod archive;
mod backup;

use std::path::{Path, PathBuf};

use http::Method;
use serde_json::json;
use weft_api::{ControllerName, Controllers, ReplaceController, Reset, Restore, TakenOver};

use weft_host::data::DataDir;
use weft_host::stored_records::{self, Source};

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
    /// Write everything that is deployed to a file, from which `import` restores it.
    ///
    /// The file has the records of the control store and all deployed components. It does not have the data of providers, nor
    /// the root keys of secrets. Only its owner can read it, since records may contain passwords.
    #[command(
        after_help = "Examples:\n  weft controller export lattice.tar\n  weft controller export lattice.tar --nats nats://10.0.0.1:4222\n\nAny host can answer. A file of this name is replaced once the new one is complete."
    )]
    Export {
        /// File to write.
        file: PathBuf,
        #[command(flatten)]
        host: HostArgs,
    },
    /// Replace everything that is deployed with what `export` wrote to a file.
    ///
    /// Use this after all controllers were lost, or to move a lattice elsewhere. The file is checked before anything is
    /// changed. Prints what it lacks, such as the data of providers that is stored on one host.
    #[command(
        after_help = "Examples:\n  weft controller import lattice.tar\n  weft controller import lattice.tar --replace\n\nThe lattice must have a single controller. The others can join it again after the import."
    )]
    Import {
        /// File to read.
        file: PathBuf,
        /// Also replace records that the lattice has. The controller keeps its own in control.redb.before.
        #[arg(long)]
        replace: bool,
        #[command(flatten)]
        host: HostArgs,
    },
    /// Replace a controller that is gone for good by another one.
    #[command(
        after_help = "Examples:\n  weft controller replace eu-2 eu-4\n\nStart the new host with --controller first; `weft get controllers` shows it as a learner. The command may be\nrepeated."
    )]
    Replace {
        /// Name of the host that is gone.
        #[arg(value_name = "DEAD")]
        name: String,
        /// Name of the host that takes its place.
        #[arg(value_name = "NEW")]
        by: String,
        #[command(flatten)]
        host: HostArgs,
    },
    /// Continue with one controller after the majority of them was lost.
    ///
    /// Run this on the stopped host whose records are to be used: `weft get hosts` shows which host has applied the most. That
    /// host need not have been a controller. Changes that only the lost controllers had are gone. Make sure first that those
    /// controllers are down and not just cut off, because otherwise both sides accept changes.
    #[command(
        after_help = "Examples:\n  weft controller recover --data /var/lib/weft\n\nThen start the host again. Controllers that come back join it, and keep their previous store in\ncontrol.redb.before."
    )]
    Recover {
        /// Data folder of the stopped host.
        #[arg(long, value_name = "DIR", env = "WEFT_DATA")]
        data: PathBuf,
        /// File whose records are taken, if the folder contains both. Default: the one with the newer records.
        #[arg(long, value_enum)]
        from: Option<RecordsFile>,
    },
    /// Remove a host from the controllers.
    #[command(
        after_help = "Examples:\n  weft controller remove eu-2\n\nThe host keeps running with a copy. It joins again if it is restarted with --controller."
    )]
    Remove {
        /// Name of the host.
        name: String,
        #[command(flatten)]
        host: HostArgs,
    },
    /// Make another controller the leader, which decides the order of changes.
    #[command(after_help = "Examples:\n  weft controller transfer eu-2")]
    Transfer {
        /// Name of the host.
        name: String,
        #[command(flatten)]
        host: HostArgs,
    },
    /// Replace the controller's records with the newest copy that another host has.
    ///
    /// Use this after the controller's disk was lost, or an old copy of its data folder was restored.
    #[command(
        after_help = "Examples:\n  weft controller restore\n  weft controller restore --from eu-2\n\nThe other hosts keep serving meanwhile. `weft get conditions` reports when this command is needed."
    )]
    Restore {
        /// Name of the host whose copy is used; by default the host with the newest one.
        #[arg(long, value_name = "NAME")]
        from: Option<String>,
        #[command(flatten)]
        host: HostArgs,
    },
    /// Replace the records of all other hosts with the controller's.
    ///
    /// Use this to start over with an empty controller, or to add a host that was in another lattice.
    #[command(
        after_help = "Examples:\n  weft controller reset\n\nApps, secrets and tokens that only the other hosts know are removed. Each of those hosts keeps its\nprevious records in the file records.before."
    )]
    Reset {
        #[command(flatten)]
        host: HostArgs,
    },
}

/// A file of the data folder that contains records.
#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum RecordsFile {
    /// `control.redb`, from the host's time as a controller.
    Store,
    /// `records`, from the host's time as a plain host.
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
    let (host, index) = (data.host_id(), taken.index);
    match output {
        Output::Json => print_json(&json!({
            "host": host,
            "index": index.0,
            "from": if taken.source == Source::Store { "store" } else { "copy" },
            "age_s": taken.age.as_secs(),
        })),
        Output::Text => print(&format!(
            "took {taken}\n{host} is the only controller, with all changes up to {index}: start it with --controller"
        )),
    }
}

/// Sends a change of the controllers and prints who they are then.
fn change(host: &HostArgs, path: &str, body: &impl serde::Serialize, output: Output) -> Result<(), Failure> {
    let changed: Answer<Controllers> = host.client()?.send(Method::POST, path, body)?;
    if output == Output::Json {
        return print_json(&changed.json);
    }
    let names = changed.read()?.controllers.into_iter().map(|controller| {
        let (name, role) = (controller.name, controller.role);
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
        Command::Import { file, replace, host } => return backup::import(file, *replace, host, output),
        Command::Replace { name, by, host } => {
            let (name, by) = (name.clone(), by.clone());
            return change(
                host,
                "/v1/controllers/replace",
                &ReplaceController { name, by },
                output,
            );
        }
        Command::Recover { data, from } => return recover(data, *from, output),
        Command::Remove { name, host } => {
            let name = name.clone();
            return change(host, "/v1/controllers/remove", &ControllerName { name }, output);
        }
        Command::Transfer { name, host } => {
            let name = name.clone();
            return change(host, "/v1/controllers/transfer", &ControllerName { name }, output);
        }
        Command::Restore { from, host } => {
            let body = Restore { from: from.clone() };
            host.client()?
                .send(Method::POST, "/v1/controller/restore", &body)?
        }
        Command::Reset { host } => host
            .client()?
            .send(Method::POST, "/v1/controller/reset", &Reset {})?,
    };
    if output == Output::Json {
        return print_json(&taken.json);
    }
    let TakenOver {
        from, records, hosts, ..
    } = taken.read()?;
    print(&match from {
        Some(from) => format!("the controller took {records} records from {from}"),
        None => {
            let hosts: Vec<_> = hosts.into_iter().collect();
            format!("{} use the {records} records of the controller", hosts.join(", "))
        }
    })
}
