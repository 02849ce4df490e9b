//! Words the conditions of embedded stores, each with the remedy that works in its situation.

use std::path::Path;
use std::time::Duration;

use weft_compose::record::ProviderRecord;
use weft_compose::units::age_text;
use weft_compose::{HostName, ProviderName};
use weft_os::clock::seconds_now;
use weft_providers::custody::{Custody, Trouble};
use weft_providers::room;

use crate::progress::{NewestBackup, NewestBackups};
use crate::view::{Confirmer, Participation};

/// A sentence that leads to the scheduled backups of a provider, or nothing if it has none. `to` is the host that should
/// get the data, if that is not the home.
pub(super) fn newest_backup(
    record: &ProviderRecord,
    newest: &NewestBackups,
    to: Option<&HostName>,
) -> String {
    let (name, Some(policy)) = (&record.name, &record.backup) else {
        return String::new();
    };

    let to = to.map(|host| format!(" --to {host}")).unwrap_or_default();
    let general = format!(
        "`weft provider backups {name}` lists them, and `weft provider restore {name} --backup NAME{to}` restores one"
    );

    match newest.lock().get(name) {
        Some(NewestBackup::Found {
            name: backup,
            at,
            later,
        }) => {
            let age = age_text(Duration::from_secs(seconds_now().saturating_sub(*at)));
            let later = later.as_ref().map(|later| {
                format!(
                    ". Another lattice has written the later backup {later}: restore that one instead if that lattice has \
                     served in place of this one, but not if it was a rehearsal"
                )
            });
            format!(
                ". Its newest backup is {backup}, which is {age} old: `weft provider restore {name} --backup {backup}{to}` \
                 restores it, without the later writes{}",
                later.unwrap_or_default()
            )
        }
        Some(NewestBackup::Nothing) => format!(". It has no scheduled backup in {} yet", policy.to),
        Some(NewestBackup::Unknown) => {
            format!(
                ". Its scheduled backups are in {}, which does not answer; once it does, {general}",
                policy.to
            )
        }
        None => format!(". It has scheduled backups: {general}"),
    }
}

/// The reason of the condition of a store whose home can't be reached.
pub(super) fn lost_home(name: &ProviderName, home: &HostName) -> String {
    format!(
        "the host that has its data, {home}, can't be reached: start it again; only if that host is lost permanently, \
         restore a backup on another host with `weft provider restore {name} --from FILE --to HOST`, or continue without the \
         data by running `weft provider move {name} --to HOST --no-copy`"
    )
}

/// Whether the store at `path` can move whatever it contains. SQLite moves as rows if there is no room for a copy of its
/// file, and that fails for some schemas.
fn is_movable(path: &Path) -> bool {
    !room::is_sqlite(path) || room::folder_for_move(path).is_ok()
}

/// The reason of the condition of an open store.
pub(super) fn trouble(
    name: &ProviderName,
    custody: &Custody,
    trouble: Trouble,
    lattice: Option<(&dyn Participation, &Confirmer)>,
) -> String {
    let place = lattice
        .map(|(mesh, _)| format!(" on {}", mesh.name()))
        .unwrap_or_default();
    let file = custody.file().map(|file| (file.path.display(), file.is_folder()));

    match (trouble, file, lattice) {
        (Trouble::Unconfirmed, _, Some((mesh, confirmer))) => confirmer.explanation(mesh.name().as_str()),
        (Trouble::Deleted, Some((path, false)), _) => format!(
            "{path}{place} was deleted or replaced while it was open, so the store accepts no writes, and its data is lost \
             when the host stops: do not restart the host; if the file was only renamed, rename it back; otherwise save the \
             data with `weft provider backup {name} --to FILE`, and then run `weft provider restore {name} --from FILE`"
        ),
        (Trouble::Deleted, Some((path, true)), _) => format!(
            "{path}{place} was deleted or replaced while it was open, so the store is unavailable: if the folder was only \
             renamed, rename it back; otherwise restore a backup with `weft provider restore {name} --from FILE`"
        ),
        (Trouble::DiskFull, Some((path, _)), _) => {
            let can_move = lattice.is_some_and(|(mesh, _)| mesh.can_spare_this_host())
                && custody.file().is_some_and(|file| is_movable(&file.path));
            let or_move = format!(", or move the store with `weft provider move {name} --to HOST`");
            format!(
                "the disk of {path}{place} is full, so writes that need space fail: free some space on that disk or enlarge \
                 it{}",
                if can_move { or_move.as_str() } else { "" }
            )
        }
        _ => trouble.as_str().to_owned(),
    }
}
