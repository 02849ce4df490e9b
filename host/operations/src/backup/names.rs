//! The names of scheduled backups, which say when each began and which lattice wrote it.
//!
//! The object `20260301T120000.123456789Z.tar` has the origin 123456789, which stands for one series of one lattice. The origin
//! has the place of the fraction of a second. Backups of Weft 0.3 have no origin.
//! A lattice shows its own backups by their time alone.

use std::fmt;

use jiff::{SignedDuration, Timestamp};
use weft_mesh::lattice_identity::Origins;

/// How long the backups of an earlier store are protected from rotation, which gives an operator time to notice missing
/// data.
const INHERITED_FOR: SignedDuration = SignedDuration::from_hours(14 * 24);
/// How long after the end of a series one of the lattice's own hosts may still write to it, because its records or its
/// clock are behind. A later backup comes from another lattice.
const LATE_BACKUP_MAX: SignedDuration = SignedDuration::from_hours(1);

/// The name of a backup. Names sort like their times.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct BackupName {
    /// When the backup began, in whole seconds.
    pub at: Timestamp,
    /// The series that it belongs to, unless Weft 0.3 wrote it.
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

    fn has_origin(&self, origin: &str) -> bool {
        self.origin.as_deref() == Some(origin)
    }

    /// Whether the lattice with the origins `own` wrote this backup.
    pub(super) fn is_of(&self, own: &Origins) -> bool {
        let mut ended = own.ended.iter();
        self.has_origin(&own.present)
            || ended.any(|(origin, end)| self.has_origin(origin) && self.at <= timestamp(*end))
    }

    /// The name that the lattice `own` shows.
    pub(super) fn shown(&self, own: &Origins) -> String {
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
    own: &Origins,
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

/// The newest backup of the lattice `own`, which has also had the `earlier` origins. If it has no backup, as after an import,
/// that is the newest backup of any lattice.
pub(super) fn newest<'n>(
    names: &'n [BackupName],
    own: &Origins,
    earlier: &[String],
) -> Option<&'n BackupName> {
    let is_own = |name: &BackupName| name.is_of(own) || earlier.iter().any(|origin| name.has_origin(origin));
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
    own: &Origins,
    keep: u32,
    since: Timestamp,
) -> Vec<BackupName> {
    let is_young = Timestamp::now().duration_since(since) < INHERITED_FOR;
    let of_others = names.iter().filter(|name| !name.is_of(own));
    let last_of_others = of_others.map(|name| name.at).max();
    let mut own = own.clone();
    own.ended.retain(|(origin, end)| {
        let end = timestamp(*end);
        // Any other lattice that writes here may be a twin, which needs the series too.
        let is_alone = last_of_others.is_none_or(|at| at.duration_since(end) <= LATE_BACKUP_MAX);
        is_alone && new.at.duration_since(end) >= twins_silence_max(&names, origin)
    });
    // The new backup stays even if a clock that was ahead has given later names to others.
    names.retain(|name| name.is_of(&own) && name != new && !(is_young && name.at < since));
    names.truncate((names.len() + 1).saturating_sub(keep as usize));
    names
}

/// The time within which a twin that continues the schedule of the series `origin` would make a backup.
fn twins_silence_max(names: &[BackupName], origin: &str) -> SignedDuration {
    let times = names
        .iter()
        .filter(|name| name.has_origin(origin))
        .map(|name| name.at);
    let gaps = times.clone().zip(times.skip(1));
    let longest_gap = gaps.map(|(earlier, later)| later.duration_since(earlier)).max();
    INHERITED_FOR.max(longest_gap.unwrap_or_default().saturating_mul(2))
}

fn timestamp(seconds: u64) -> Timestamp {
    let at = i64::try_from(seconds)
        .ok()
        .and_then(|seconds| Timestamp::from_second(seconds).ok());
    at.unwrap_or(Timestamp::MAX)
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

    fn origins(present: &str) -> Origins {
        Origins {
            present: present.to_owned(),
            ended: Vec::new(),
        }
    }

    fn all() -> Vec<BackupName> {
        names(&[&OF_OWN[..], &OF_OTHER, &[OF_RELEASE]].concat())
    }

    #[test]
    fn rotation_deletes_only_backups_of_the_same_lattice() {
        let new = BackupName::new("2026-04-01T00:00:00Z".parse().unwrap(), OWN).unwrap();
        let with_new = [all(), vec![new.clone()]].concat();
        assert_eq!(
            surplus(with_new.clone(), &new, &origins(OWN), 1, Timestamp::UNIX_EPOCH),
            names(&OF_OWN)
        );
        assert_eq!(
            surplus(with_new, &new, &origins(OWN), 2, Timestamp::UNIX_EPOCH),
            names(&OF_OWN[..1])
        );
    }

    #[test]
    fn ended_series_is_rotated_only_after_a_twin_would_have_continued_it() {
        let end: Timestamp = "2026-03-01T13:30:00Z".parse().unwrap();
        let own = Origins {
            present: "333333333".to_owned(),
            ended: vec![(OWN.to_owned(), end.as_second().unsigned_abs())],
        };
        let deleted = |now: &str, others: &[&str]| {
            let new = BackupName::new(now.parse().unwrap(), &own.present).unwrap();
            let all = names(&[&OF_OWN[..], others, &[&new.to_string()]].concat());
            surplus(all, &new, &own, 1, Timestamp::UNIX_EPOCH)
        };
        assert_eq!(deleted("2026-03-14T00:00:00Z", &[]), []);
        assert_eq!(deleted("2026-03-16T00:00:00Z", &[]), names(&OF_OWN));
        let of_twin = "20260302T130000.111111111Z";
        let a_month_earlier = "20260201T110000.111111111Z";
        assert_eq!(deleted("2027-01-01T00:00:00Z", &[of_twin]), []);
        assert_eq!(
            deleted("2027-01-01T00:00:00Z", &["20260302T130000.444444444Z"]),
            []
        );
        assert_eq!(deleted("2026-04-16T00:00:00Z", &[a_month_earlier]), []);
        assert_eq!(deleted("2026-05-16T00:00:00Z", &[a_month_earlier]).len(), 3);
        assert!(!names(&[of_twin])[0].is_of(&own));
    }

    #[test]
    fn time_alone_finds_another_lattices_backup_only_after_a_loss() {
        let all = all();
        let later = "2026-03-02T00:00:00Z".parse().ok();
        let found = |wanted, own, since| find(&all, wanted, &origins(own), since).map(ToString::to_string);
        assert_eq!(found("20260301t110000z", OWN, None).unwrap(), OF_OWN[0]);
        assert_eq!(found(OF_RELEASE, OWN, None).unwrap(), OF_RELEASE);
        assert_eq!(found(OF_OTHER[0], OWN, None).unwrap(), OF_OTHER[0]);
        assert_eq!(found("20260301T120000Z", OWN, Some(Timestamp::UNIX_EPOCH)), None);
        assert_eq!(found("20260301T120000Z", OWN, later).unwrap(), OF_OTHER[0]);
        assert_eq!(found("20260301T120000Z", "333333333", None).unwrap(), OF_OTHER[0]);
    }

    #[test]
    fn newest_backup_is_never_a_rehearsals_while_the_lattice_has_its_own() {
        let newest_of = |id: &str| newest(&all(), &origins(id), &[]).unwrap().to_string();
        assert_eq!(newest_of(OWN), OF_OWN[1]);
        assert_eq!(newest_of("333333333"), OF_OTHER[1]);
    }
}
