//! The names of scheduled backups, which say when each began and which lattice wrote it.
//!
//! The object `20260301T120000.123456789Z.tar` was written by the lattice with the id 123456789. The id stands in the place
//! of the fraction of a second, so Weft 0.3 lists and restores such backups too. Its own backups have no id. A lattice shows
//! its own backups by their time alone.

use std::fmt;

use jiff::{SignedDuration, Timestamp};

/// How long the backups of an earlier store are protected from rotation, which gives an operator time to notice missing
/// data.
const INHERITED_FOR: SignedDuration = SignedDuration::from_hours(14 * 24);

/// The name of a backup. Names sort like their times.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct BackupName {
    /// When the backup began, in whole seconds.
    pub at: Timestamp,
    /// The id of the lattice that wrote it, unless Weft 0.3 did.
    pub origin: Option<String>,
    /// The name of its object, without the extension.
    text: String,
}

impl BackupName {
    pub(super) fn new(at: Timestamp, origin: &str) -> Option<Self> {
        Self::parse(&format!("{}.{origin}Z", at.strftime("%Y%m%dT%H%M%S")))
    }

    pub(super) fn parse(text: &str) -> Option<Self> {
        let at = Timestamp::from_second(text.parse::<Timestamp>().ok()?.as_second()).ok()?;
        let origin = text
            .split_once('.')
            .map(|(_, rest)| rest.trim_end_matches('Z').to_owned());
        Some(Self {
            at,
            origin,
            text: text.to_owned(),
        })
    }

    pub(super) fn is_of(&self, lattice: &str) -> bool {
        self.origin.as_deref() == Some(lattice)
    }

    /// The name that the lattice `own` shows.
    pub(super) fn shown(&self, own: &str) -> String {
        if self.is_of(own) {
            self.time()
        } else {
            self.text.clone()
        }
    }

    fn time(&self) -> String {
        self.at.strftime("%Y%m%dT%H%M%SZ").to_string()
    }
}

impl fmt::Display for BackupName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// The backup that an operator of the lattice `own` means by `wanted`. `since` is when that lattice's schedule began.
///
/// A time alone also finds the backup of another lattice, because that is how a lost lattice has shown it. It does so only
/// if it can't be meant as a backup of this lattice, whose rotation may have left only a rehearsal's backup of that time.
pub(super) fn find<'n>(
    names: &'n [BackupName],
    wanted: &str,
    own: &str,
    since: Option<Timestamp>,
) -> Option<&'n BackupName> {
    let wanted = wanted.trim().to_ascii_uppercase();
    let exact = names
        .iter()
        .rfind(|name| name.text == wanted || name.shown(own) == wanted);
    exact.or_else(|| {
        let has_own = names.iter().any(|name| name.is_of(own));
        let mut at_that_time = names.iter().filter(|name| name.time() == wanted);
        let only = at_that_time.next().filter(|_| at_that_time.next().is_none());
        only.filter(|name| !has_own || since.is_some_and(|since| name.at < since))
    })
}

/// The newest backup of the lattice with the `ids`, or of any lattice if it has none, as after an import.
pub(super) fn newest<'n>(names: &'n [BackupName], ids: &[String]) -> Option<&'n BackupName> {
    let is_own = |name: &BackupName| ids.iter().any(|id| name.is_of(id));
    let has_own = names.iter().any(is_own);
    names
        .iter()
        .rfind(|name| !has_own || is_own(name) || name.origin.is_none())
}

/// The backups to delete after `new` was verified, so that `keep` of its lattice are left. `since` is when the schedule
/// began for this store. Backups from before then stay for [`INHERITED_FOR`], because the store may have started empty.
pub(super) fn surplus(
    mut names: Vec<BackupName>,
    new: &BackupName,
    keep: u32,
    since: Timestamp,
) -> Vec<BackupName> {
    let is_young = Timestamp::now().duration_since(since) < INHERITED_FOR;
    // The new backup stays even if a clock that was ahead has given later names to others.
    names.retain(|name| name.origin == new.origin && name != new && !(is_young && name.at < since));
    names.truncate((names.len() + 1).saturating_sub(keep as usize));
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWN: &str = "111111111";
    const OF_RELEASE: &str = "20260301T100000Z";
    const OF_OWN: [&str; 2] = ["20260301T110000.111111111Z", "20260301T130000.111111111Z"];
    const OF_OTHER: [&str; 2] = ["20260301T120000.222222222Z", "20260301T140000.222222222Z"];

    fn names(texts: &[&str]) -> Vec<BackupName> {
        let mut names: Vec<_> = texts
            .iter()
            .map(|text| BackupName::parse(text).unwrap())
            .collect();
        names.sort();
        names
    }

    fn all() -> Vec<BackupName> {
        names(&[&OF_OWN[..], &OF_OTHER, &[OF_RELEASE]].concat())
    }

    #[test]
    fn rotation_deletes_only_backups_of_the_same_lattice() {
        let new = BackupName::new("2026-04-01T00:00:00Z".parse().unwrap(), OWN).unwrap();
        let with_new = [all(), vec![new.clone()]].concat();
        assert_eq!(
            surplus(with_new.clone(), &new, 1, Timestamp::UNIX_EPOCH),
            names(&OF_OWN)
        );
        assert_eq!(
            surplus(with_new, &new, 2, Timestamp::UNIX_EPOCH),
            names(&OF_OWN[..1])
        );
    }

    #[test]
    fn time_alone_finds_another_lattices_backup_only_after_a_loss() {
        let (all, later) = (all(), "2026-03-02T00:00:00Z".parse().ok());
        let found = |wanted, own, since| find(&all, wanted, own, since).map(ToString::to_string);
        assert_eq!(found("20260301t110000z", OWN, None).unwrap(), OF_OWN[0]);
        assert_eq!(found(OF_RELEASE, OWN, None).unwrap(), OF_RELEASE);
        assert_eq!(found(OF_OTHER[0], OWN, None).unwrap(), OF_OTHER[0]);
        assert_eq!(found("20260301T120000Z", OWN, Some(Timestamp::UNIX_EPOCH)), None);
        assert_eq!(found("20260301T120000Z", OWN, later).unwrap(), OF_OTHER[0]);
        assert_eq!(found("20260301T120000Z", "333333333", None).unwrap(), OF_OTHER[0]);
    }

    #[test]
    fn newest_backup_is_never_a_rehearsals_while_the_lattice_has_its_own() {
        let newest_of = |id: &str| newest(&all(), &[id.to_owned()]).unwrap().to_string();
        assert_eq!(newest_of(OWN), OF_OWN[1]);
        assert_eq!(newest_of("333333333"), OF_OTHER[1]);
    }
}
