//! `weft host`: runs a host that joins a lattice.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

use clap::{Args as _, FromArgMatches as _};
use weft_compose::{HOST_LABEL_LEN_MAX, HOST_LABELS_MAX};
use weft_compose::{HostName, Limits};
use weft_control_plane::config::Config;
use weft_control_plane::view::LatticeSettings;
use weft_machine::Machine;

use super::serving::Serving;
use super::settings_file;
use super::up::{run_host, set_purpose};
use crate::client::lattice_args::LatticeArgs;
use crate::failure::{Exit, Failure, member_failure};
use crate::output::Output;

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  weft host --nats nats://10.0.0.1:4222 --name eu-1 --controller --label region=eu --label zone=a\n  weft host --nats nats://10.0.0.1:4222 --name eu-2 --label region=eu --http 0.0.0.0:80\n  weft host --config /etc/weft/host.yaml\n  weft deploy app.yaml --nats nats://10.0.0.1:4222\n\n\
        Controllers are the hosts that replicate the control store, which records everything that is\n\
        deployed. With three controllers, any one can fail. The other hosts keep a copy of the control\n\
        store, and keep serving while the controllers or NATS are unavailable. After a start or a\n\
        pause, a host serves its embedded stores only once the controllers have confirmed it as their home.\n\n\
        Every host accepts requests for every route, and forwards them if the actor runs elsewhere. On\n\
        SIGTERM or Ctrl-C, the other hosts stop sending calls to this host, running requests finish, and\n\
        the host exits with code 0."
)]
pub(crate) struct HostCommand {
    /// YAML file with settings for this command. Each key is the name of a flag without the leading dashes. A flag
    /// overrides its environment variable, and both override the file.
    #[arg(long, value_name = "FILE", env = "WEFT_CONFIG")]
    pub(crate) config: Option<PathBuf>,
    #[command(flatten)]
    lattice: LatticeArgs,
    /// Prefix of the subjects on which this host receives replies, such as _INBOX_weft. The host appends a dot and its name,
    /// so that one NATS permission covers all hosts. By default, the subjects begin with _INBOX_NAME.
    #[arg(long, value_name = "PREFIX", env = "WEFT_NATS_INBOX", hide_short_help = true)]
    nats_inbox: Option<String>,
    /// Join even if NATS accepts clients from the network without a login. Anybody who reaches it is then an admin of the lattice.
    #[arg(long, hide_short_help = true)]
    allow_nats_without_login: bool,
    /// Name of the host, which must be a DNS label. By default, a name is generated. The name is saved in the data
    /// folder.
    #[arg(long, value_name = "NAME", env = "WEFT_HOST_NAME")]
    name: Option<HostName>,
    /// Label of the host, by which a manifest can place actors; may be repeated. Calls prefer hosts with the same
    /// `zone`, then those with the same `region`.
    #[arg(
        long = "label",
        value_name = "KEY=VALUE",
        env = "WEFT_LABELS",
        value_delimiter = ','
    )]
    labels: Vec<String>,
    /// Make this host a controller, which stores the record of what is deployed and accepts changes to it. Start one or
    /// three controllers.
    #[arg(long, env = "WEFT_CONTROLLER")]
    controller: bool,
    /// Number of controllers that must be running before a new lattice accepts changes. Needed only for the first
    /// start.
    #[arg(long, value_name = "N", default_value_t = 1, env = "WEFT_BOOTSTRAP_EXPECT")]
    bootstrap_expect: usize,
    /// Folder of programs that manifests may start on this host as external providers. By default, no programs are
    /// allowed.
    #[arg(long, value_name = "DIR", env = "WEFT_ALLOW_COMMANDS")]
    allow_commands: Option<PathBuf>,
    /// Set by `weft dev` and `weft test`, which run the host as their child.
    #[arg(long, hide = true, value_parser = ["development", "test"])]
    purpose: Option<String>,
    #[command(flatten)]
    serving: Serving,
}

/// Runs the host of the data folder `data` with the settings in `file`.
pub(crate) fn run_from_file(file: &Path, data: &Path, output: Output) -> Result<(), Failure> {
    run(from_file(file, data)?, output)
}

/// Checks the flags that a host with the settings in `file` would have, and returns its configuration without a lattice.
pub(crate) fn check_file(file: &Path, data: &Path) -> Result<Config, Failure> {
    let host = from_file(file, data)?;
    let config = Config {
        allows_nats_without_login: host.allow_nats_without_login,
        ..host
            .serving
            .into_config(Vec::new(), Limits::default(), None, None)
    };

    config
        .check()
        .map_err(|error| Failure::new(Exit::Usage, &error))?;
    Ok(config)
}

fn from_file(file: &Path, data: &Path) -> Result<HostCommand, Failure> {
    let usage = |error: clap::Error| Failure::new(Exit::Usage, &error);
    let parse = |flags: &[OsString]| {
        HostCommand::augment_args(clap::Command::new("host")).try_get_matches_from(flags)
    };

    let mut flags = vec!["host".into(), "--data".into(), data.into()];
    flags.extend(settings_file::flags::<HostCommand>(
        file,
        &parse(&flags).map_err(usage)?,
    )?);
    parse(&flags)
        .and_then(|matches| HostCommand::from_arg_matches(&matches))
        .map_err(usage)
}

impl HostCommand {
    fn lattice_settings(&self, machine: Option<&Machine>) -> Result<LatticeSettings, Failure> {
        let mut faults = Vec::new();
        let labels = labels(&self.labels, &mut faults);

        let settings = if let Some(machine) = machine {
            if self.lattice.is_named()
                || self
                    .name
                    .as_ref()
                    .is_some_and(|name| name.as_str() != machine.name())
            {
                faults.push("this data folder has joined a lattice: remove `nats` and `name` from the flags, variables and settings".to_owned());
            }
            let settings = machine
                .settings(labels)
                .map_err(|error| faults.push(error.to_string()))
                .ok();
            if self.controller && settings.as_ref().is_some_and(|settings| !settings.controller) {
                faults.push(
                    "only the servers of a joined lattice are controllers: remove `controller`".to_owned(),
                );
            }
            settings
        } else {
            self.lattice
                .settings(labels, self.controller, &mut faults)
                .map(|settings| LatticeSettings {
                    bootstrap_expect: self.bootstrap_expect,
                    inbox: self.nats_inbox.clone(),
                    ..settings
                })
        };

        settings
            .filter(|_| faults.is_empty())
            .ok_or_else(|| Failure::text(Exit::Usage, faults.join("\n")))
    }
}

pub(crate) fn run(host: HostCommand, output: Output) -> Result<(), Failure> {
    let machine = host.serving.machine().map_err(member_failure)?;
    let settings = host.lattice_settings(machine.as_deref())?;
    let name = machine
        .as_ref()
        .map_or(host.name, |machine| machine.name().parse().ok());

    let log_format = host.serving.log_format(output);
    let config = host
        .serving
        .into_config(Vec::new(), Limits::default(), Some(settings), name);
    let mut config = Config {
        commands: host.allow_commands,
        allows_nats_without_login: host.allow_nats_without_login,
        ..config
    };
    set_purpose(&mut config, host.purpose.as_deref())?;
    run_host(config, machine, output, log_format)
}

pub(crate) fn labels(texts: &[String], faults: &mut Vec<String>) -> BTreeMap<String, String> {
    let mut labels = BTreeMap::new();
    for text in texts {
        let fits =
            |part: &str| (1..=HOST_LABEL_LEN_MAX).contains(&part.len()) && !part.contains(char::is_control);
        match text
            .split_once('=')
            .filter(|(key, value)| fits(key) && fits(value))
        {
            Some((key, value)) => {
                if labels.insert(key.to_owned(), value.to_owned()).is_some() {
                    faults.push(format!("--label {key} is set twice: set it once"));
                }
            }
            None => faults.push(format!(
                "--label `{text}`: expected KEY=VALUE, each of 1 to {HOST_LABEL_LEN_MAX} bytes"
            )),
        }
    }
    if labels.len() > HOST_LABELS_MAX {
        faults.push(format!(
            "--label is set for {} labels: at most {HOST_LABELS_MAX} are allowed",
            labels.len()
        ));
    }
    labels
}
