//! Lets one command at a time build a project, because builds share their output files and caches.
//!
//! The lock is on the project's folder, so it needs no file, and it ends with its process. A command takes it before it reads the
//! manifest, which may change during the wait. It keeps the lock until it has read the components, which the next build replaces.

use std::fs::{File, TryLockError};
use std::os::unix::fs::MetadataExt as _;
use std::process::Command;
use std::time::{Duration, Instant};

use super::Project;
use super::process::is_stopping;
use crate::failure::{Exit, Failure};
use crate::output::print_stderr;

/// The variable that tells a build command which folders are locked on its behalf. That command may itself run `weft build`.
const LOCKED_FOLDERS: &str = "WEFT_LOCKED_FOLDERS";
const RETRY_INTERVAL: Duration = Duration::from_millis(20);
const WAIT_MAX: Duration = Duration::from_mins(60);

/// The right to build a project.
#[derive(Default)]
pub(super) struct BuildLock {
    /// The open folder, unless a parent process has the lock, or the folder can't be locked.
    _folder: Option<File>,
    /// The value of [`LOCKED_FOLDERS`], which has the device and the inode of each folder.
    folders: String,
}

impl BuildLock {
    /// Waits until no other command builds the project.
    pub(super) fn acquire(project: &Project) -> Result<Self, Failure> {
        let inherited = std::env::var(LOCKED_FOLDERS).unwrap_or_default();
        let opened = File::open(project.path(".")).and_then(|folder| Ok((folder.metadata()?, folder)));
        // The command reports an unreadable project when it reads the manifest.
        let Ok((about, folder)) = opened else {
            return Ok(Self::default());
        };
        let id = format!("{}:{}", about.dev(), about.ino());
        let is_inherited = inherited.split(' ').any(|locked| locked == id);
        if !is_inherited {
            lock(&folder)?;
        }
        Ok(Self {
            _folder: (!is_inherited).then_some(folder),
            folders: format!("{inherited} {id}"),
        })
    }

    /// Lets `command` build the project too.
    pub(super) fn share_with(&self, command: &mut Command) {
        command.env(LOCKED_FOLDERS, &self.folders);
    }
}

fn lock(folder: &File) -> Result<(), Failure> {
    let (began, mut is_told) = (Instant::now(), false);
    // After any other error, the build runs without a lock, because some network file systems cannot lock a folder.
    while let Err(TryLockError::WouldBlock) = folder.try_lock() {
        if is_stopping() {
            return Err(Failure::text(Exit::Failed, "interrupted"));
        }
        if began.elapsed() > WAIT_MAX {
            let text = format!(
                "another command has been building this project for over {} minutes: stop that command, and try again",
                WAIT_MAX.as_secs() / 60
            );
            return Err(Failure::text(Exit::Environment, text));
        }
        if !std::mem::replace(&mut is_told, true) {
            print_stderr(
                "waiting for another command that is building this project; if that command is suspended, resume or stop it",
            );
        }
        std::thread::sleep(RETRY_INTERVAL);
    }
    Ok(())
}
