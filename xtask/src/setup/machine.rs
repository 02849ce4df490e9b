//! Checks what the machine must have, because setup cannot install it for one user.

use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, ensure};

use crate::sh;

const LIMIT: Duration = Duration::from_secs(20);

/// The command that installs packages on this machine. The lists have their names in Debian and in Fedora.
pub(super) fn install_command(debian: &str, fedora: &str) -> String {
    if sh::which("dnf").is_some() {
        format!("`sudo dnf install {fedora}`")
    } else if sh::which("apt-get").is_some() {
        format!("`sudo apt-get install {debian}`")
    } else {
        format!("your package manager (on Debian, `sudo apt-get install {debian}`)")
    }
}

pub(super) fn check_commands(commands: &[&str]) -> anyhow::Result<()> {
    let missing: Vec<_> = commands
        .iter()
        .copied()
        .filter(|command| sh::which(command).is_none())
        .collect();

    let package = |command| match command {
        "kill" => ("procps", "util-linux"),
        "prlimit" | "unshare" => ("util-linux", "util-linux"),
        "script" => ("bsdutils", "/usr/bin/script"),
        same => (same, same),
    };
    let (debian, fedora): (Vec<_>, Vec<_>) = missing.iter().copied().map(package).unzip();
    ensure!(
        missing.is_empty(),
        "PATH lacks {}. Install that with {}",
        missing.join(", "),
        install_command(&debian.join(" "), &fedora.join(" "))
    );
    Ok(())
}

pub(super) fn check_namespaces() -> anyhow::Result<()> {
    check_commands(&["unshare"])?;

    let mut unshare = Command::new("unshare");
    unshare.args([
        "--map-root-user",
        "--mount",
        "mount",
        "-t",
        "tmpfs",
        "tmpfs",
        "/tmp",
    ]);
    sh::read(LIMIT, &mut unshare).map(drop).context(
        "this user cannot mount a folder in a user namespace. Ubuntu allows that after `sudo sysctl \
         kernel.apparmor_restrict_unprivileged_userns=0`, and a container allows it if it is privileged",
    )
}

pub(super) fn check_page_scan() -> anyhow::Result<()> {
    let release =
        std::fs::read_to_string("/proc/sys/kernel/osrelease").context("this system is not Linux")?;
    ensure!(
        version_in(&release) >= vec![6, 7],
        "this is Linux {}. Run this suite on Linux 6.7 or newer",
        release.trim()
    );
    Ok(())
}

/// The numbers of the first version in a program's output, such as `[2, 11, 5]` in `nats-server: v2.11.5`.
pub(super) fn version_in(text: &str) -> Vec<u32> {
    let mut words = text.split(|letter: char| !letter.is_ascii_digit() && letter != '.');
    let version = words.find(|word| word.starts_with(|letter: char| letter.is_ascii_digit()));
    version
        .unwrap_or_default()
        .split('.')
        .map_while(|number| number.parse().ok())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_read_as_servers_print_them() {
        for (text, version) in [
            ("nats-server: v2.11.5\n", &[2, 11, 5][..]),
            ("postgres (PostgreSQL) 15.18 (Debian 15.18-0+deb12u1)", &[15, 18]),
            ("postgres (PostgreSQL) 19beta1", &[19]),
            ("Redis server v=7.0.15 sha=00000000:0", &[7, 0, 15]),
            ("6.1.0-37-amd64", &[6, 1, 0]),
            ("no version.", &[]),
        ] {
            assert_eq!(version_in(text), version, "{text}");
        }
    }

    #[test]
    fn all_missing_commands_are_named_with_their_packages() {
        let error = check_commands(&["sh", "weft-absent-one", "weft-absent-two"]).unwrap_err();

        let text = error.to_string();
        assert!(
            text.starts_with("PATH lacks weft-absent-one, weft-absent-two."),
            "{text}"
        );
        assert!(
            text.contains("install weft-absent-one weft-absent-two`"),
            "{text}"
        );
    }
}
