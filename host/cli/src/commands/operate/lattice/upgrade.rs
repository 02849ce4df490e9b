//! `weft lattice upgrade`, with which the Debian package replaces the running service.
//!
//! A joined machine is drained first, and the command ends when it serves again. If the others cannot spare the machine, the old process
//! keeps running. The command talks to that process, so it uses only requests that the last release knows. Every step can be repeated.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use weft_api::{Changed, Host, Hosts, NamedHost, ops};
use weft_api::{ConditionKind, Conditions};
use weft_compose::HostName;
use weft_compose::release::Release;
use weft_machine::folder::{MemberFolder, Membership};
use weft_machine::port::{Client, patiently};
use weft_mesh::JoinError;

use super::join::READY_PATIENCE;
use super::members::report_wait;
use super::service::{self, Service, property};
use crate::client::admin::AdminClient;
use crate::client::member::{SERVICE_DATA, block_on};
use crate::commands::operate::drain;
use crate::failure::{Exit, Failure, member_failure};
use crate::output::{Output, print, print_stderr, with_progress};

/// A file in the member's folder that exists while an upgrade owns the host's cordon. An operator's own cordon must stay.
const OWN_CORDON: &str = "upgrading";

pub(super) fn run(output: Output) -> Result<(), Failure> {
    let data = Path::new(SERVICE_DATA);
    check_versions(data)?;
    check_flags(data)?;

    let folder = MemberFolder::of(data);
    let Some(member) = folder
        .membership()
        .map_err(member_failure)?
        .filter(|member| member.role.is_machine())
    else {
        return service::run("systemctl", &["try-restart", "weft.service"]).map(drop);
    };
    let is_running = ["active", "activating", "reloading"].contains(&&*property("ActiveState"));
    if !is_running && !folder.path(OWN_CORDON).exists() {
        return Ok(());
    }

    let upgrade = Upgrade {
        admin: AdminClient::new(data)?,
        host: member
            .name
            .parse()
            .map_err(|error| Failure::new(Exit::Failed, &error))?,
        folder,
        member,
    };
    if !runs_this_program() {
        if is_running {
            upgrade.drain(output)?;
        }
        let restart = || service::run("systemctl", &["restart", "weft.service"]);
        with_progress(&format!("restarting {}", upgrade.host), output, restart)?;
    }

    upgrade.wait_until_ready()?;
    upgrade.uncordon()?;
    print(&format!("{} serves with the new version", upgrade.host))
}

/// Fails if the new version would refuse to start beside the other hosts. A service that does not answer has no lattice to check.
fn check_versions(data: &Path) -> Result<(), Failure> {
    let obstacle = || {
        let admin = AdminClient::new(data).ok()?;
        let own: Host = admin.send(&ops::GET_HOST.request()).ok()?;
        let hosts: Hosts = admin.send(&ops::LIST_HOSTS.request()).ok()?;
        hosts.obstacle_to_upgrade(&own.host)
    };
    let Some(unsupported) = obstacle() else {
        return Ok(());
    };

    let text = format!(
        "{}\nThis machine keeps running the old version, but the installed version would refuse to start. Install the package of Weft \
         {} here now. To upgrade all hosts together instead, run `sudo systemctl stop weft` on every machine. Then run `sudo dpkg \
         --configure weft` here, install the new package on the other machines, and run `sudo systemctl start weft` on all of them.",
        unsupported.before_upgrade(),
        Release::OLDEST
    );
    Err(Failure::text(Exit::Failed, text))
}

/// Fails if the new version would refuse the settings with which the service runs.
fn check_flags(data: &Path) -> Result<(), Failure> {
    let file = Path::new(service::SETTINGS);
    if !file.exists() || property("ActiveState") != "active" {
        return Ok(());
    }
    let refused = |why: &str| {
        let text = format!(
            "{why}\nThis machine keeps running the old version, but the installed version would refuse to start. Correct that, and run \
             `sudo dpkg --configure weft`. Flags are set in {}, without their dashes.",
            service::SETTINGS
        );
        Failure::text(Exit::Failed, text)
    };

    let config =
        crate::commands::serve::host::check_file(file, data).map_err(|failure| refused(&failure.message))?;
    let has_open_nats = || {
        let found: Conditions = AdminClient::new(data)
            .ok()?
            .send(&ops::LIST_CONDITIONS.request())
            .ok()?;
        Some(
            found
                .conditions
                .iter()
                .any(|condition| condition.kind == ConditionKind::NatsLogin),
        )
    };
    if !config.allows_nats_without_login && has_open_nats() == Some(true) {
        return Err(refused(&JoinError::NoLogin.to_string()));
    }
    Ok(())
}

/// Whether the process of the service was started from the same file as this process.
fn runs_this_program() -> bool {
    let file_of = |process: &str| {
        let file = std::fs::metadata(format!("/proc/{process}/exe")).ok()?;
        Some((file.dev(), file.ino()))
    };
    file_of(&property("MainPID")).is_some_and(|file| Some(file) == file_of("self"))
}

struct Upgrade {
    admin: AdminClient,
    folder: MemberFolder,
    member: Membership,
    host: HostName,
}

impl Upgrade {
    /// Drains the host. If that fails, the lattice uses the host as before.
    fn drain(&self, output: Output) -> Result<(), Failure> {
        let Err(failure) = self.try_drain(output) else {
            return Ok(());
        };
        if let Err(left) = self.uncordon() {
            print_stderr(&format!(
                "weft: warning: {} may still be cordoned: {}",
                self.host, left.message
            ));
        }

        let text = format!(
            "{} keeps running the old version, because {}\nRemove the cause, or accept the interruption and run `sudo systemctl restart \
             weft`. Then complete the installation with `sudo dpkg --configure weft`.",
            self.host, failure.message
        );
        Err(Failure::text(Exit::Failed, text))
    }

    fn try_drain(&self, output: Output) -> Result<(), Failure> {
        let unknown = |failure: Failure| {
            Failure::text(failure.exit, format!("its drain has failed: {}", failure.message))
        };
        let members = self.admin.members().map_err(unknown)?.members;
        let has_others = members
            .iter()
            .any(|other| other.region.is_some() && other.name != self.member.name);
        if !has_others {
            print_stderr(
                "weft: this is the lattice's only machine, so its apps are unavailable during the restart",
            );
            return Ok(());
        }

        let Hosts { hosts, .. } = self.admin.send(&ops::LIST_HOSTS.request()).map_err(unknown)?;
        let own = hosts
            .iter()
            .find(|host| host.host == self.member.name)
            .and_then(|host| host.seen.as_ref());
        if own.is_none_or(|own| !own.cordoned) {
            let marker = self.folder.path(OWN_CORDON);
            weft_os::files::write_whole(&marker, b"").map_err(Failure::io("write", &marker))?;
        }

        let reasons = drain::before_restart(&self.admin, &self.host, output).map_err(unknown)?;
        if reasons.is_empty() {
            return Ok(());
        }
        Err(Failure::text(
            Exit::Failed,
            format!("the lattice cannot spare it:\n- {}", reasons.join("\n- ")),
        ))
    }

    fn wait_until_ready(&self) -> Result<(), Failure> {
        let client = Client::of(&self.folder, &self.member).map_err(member_failure)?;
        block_on(patiently(READY_PATIENCE, report_wait, || async {
            Service::check_running()?;
            client.check_joined().await
        }))
    }

    fn uncordon(&self) -> Result<(), Failure> {
        let marker = self.folder.path(OWN_CORDON);
        if !marker.exists() {
            return Ok(());
        }

        let host = NamedHost {
            host: self.host.clone(),
            by: Some("the upgrade of the package".to_owned()),
        };
        let _: Changed = self.admin.send(&ops::DELETE_CORDON.body(&host))?;
        std::fs::remove_file(&marker).map_err(Failure::io("delete", &marker))
    }
}
