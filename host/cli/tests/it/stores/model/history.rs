//! The histories of single keys and objects, and the check that each is linearizable.

use std::collections::BTreeMap;
use std::time::Instant;

use parking_lot::Mutex;
use todc_utils::linearizability::WGLChecker;
use todc_utils::linearizability::history::{Action, History};
use todc_utils::specifications::Specification;

/// The most failed writes of one name. Each may take effect at any later time, which multiplies the work of the check.
const FAILED_WRITES_MAX: usize = 3;

/// An operation with its result.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Operation {
    Read(Option<u64>),
    /// Whether a listing has contained the name.
    Listed(bool),
    Set(u64),
    Delete,
    /// The sum, if it is known.
    Increment(Option<u64>),
    /// Sets the second value if the key has the first, and says whether it did, if that is known.
    Swap(u64, u64, Option<bool>),
}

/// The model of a key or an object.
struct Register;

impl Specification for Register {
    type State = Option<u64>;
    type Operation = Operation;

    fn init() -> Self::State {
        None
    }

    fn apply(operation: &Operation, state: &Option<u64>) -> (bool, Option<u64>) {
        match *operation {
            Operation::Read(value) => (value == *state, *state),
            Operation::Listed(is_listed) => (is_listed == state.is_some(), *state),
            Operation::Set(value) => (true, Some(value)),
            Operation::Delete => (true, None),
            Operation::Increment(sum) => {
                let next = state.unwrap_or_default() + 1;
                (sum.is_none_or(|sum| sum == next), Some(next))
            }
            Operation::Swap(expected, value, has_swapped) => {
                let is_equal = *state == Some(expected);
                (
                    has_swapped.is_none_or(|told| told == is_equal),
                    if is_equal { Some(value) } else { *state },
                )
            }
        }
    }
}

#[derive(Debug, Clone, Copy)]
struct Entry {
    operation: Operation,
    called: Instant,
    /// `None` if the operation has failed, so that it may take effect at any later time, or never.
    returned: Option<Instant>,
}

/// The history of each name of each app.
#[derive(Default)]
pub(super) struct Histories(Mutex<BTreeMap<(&'static str, String), Vec<Entry>>>);

impl Histories {
    /// Adds an operation that has just ended.
    pub(super) fn add(
        &self,
        app: &'static str,
        name: &str,
        called: Instant,
        operation: Operation,
        has_succeeded: bool,
    ) {
        let entry = Entry {
            operation,
            called,
            returned: has_succeeded.then(Instant::now),
        };
        self.0
            .lock()
            .entry((app, name.to_owned()))
            .or_default()
            .push(entry);
    }

    pub(super) fn may_write(&self, app: &'static str, name: &str) -> bool {
        let all = self.0.lock();
        let entries = all.get(&(app, name.to_owned())).into_iter().flatten();
        entries.filter(|entry| entry.returned.is_none()).count() < FAILED_WRITES_MAX
    }

    /// The value that a client has last seen or written.
    pub(super) fn last_value(&self, app: &'static str, name: &str) -> Option<u64> {
        let all = self.0.lock();
        all.get(&(app, name.to_owned()))?
            .iter()
            .rev()
            .find_map(|entry| match entry.operation {
                Operation::Read(value) | Operation::Increment(value) => value,
                Operation::Set(value) => Some(value),
                _ => None,
            })
    }

    /// The names that any app has used.
    pub(super) fn names(&self) -> std::collections::BTreeSet<String> {
        self.0.lock().keys().map(|(_, name)| name.clone()).collect()
    }

    /// Adds a listing that has just ended to the history of each name.
    pub(super) fn add_listing(&self, app: &'static str, called: Instant, listing: &str) {
        for name in self.names() {
            let is_listed = listing.lines().any(|line| line == name);
            self.add(app, &name, called, Operation::Listed(is_listed), true);
        }
    }

    /// The number of operations that have succeeded, without listings.
    pub(super) fn answered(&self) -> usize {
        let is_counted =
            |entry: &&Entry| entry.returned.is_some() && !matches!(entry.operation, Operation::Listed(_));
        self.0.lock().values().flatten().filter(is_counted).count()
    }

    /// Describes each history that is not linearizable, with the milliseconds of each operation.
    /// A failed write may take effect up to `attempts` times.
    pub(super) fn violations(&self, attempts: usize) -> Vec<String> {
        let all = self.0.lock();
        let broken = all.iter().filter(|(_, entries)| {
            !(1..=attempts).any(|times| is_linearizable(&repeat_failed(entries, times)))
        });
        let describe = |((app, name), entries): (&(&str, String), &Vec<Entry>)| {
            let start = entries[0].called;
            let ms = |time: Instant| time.saturating_duration_since(start).as_millis();
            let shown = entries.iter().map(|entry| {
                let end = entry
                    .returned
                    .map_or_else(|| "failed".to_owned(), |time| ms(time).to_string());
                format!("{:?} {}..{end}", entry.operation, ms(entry.called))
            });
            format!(
                "{name} of {app} is not linearizable: {:.3000}",
                Vec::from_iter(shown).join(", ")
            )
        };
        broken.map(describe).collect()
    }
}

/// The history in which each failed write was sent `times` times.
fn repeat_failed(entries: &[Entry], times: usize) -> Vec<Entry> {
    entries
        .iter()
        .flat_map(|entry| std::iter::repeat_n(*entry, if entry.returned.is_none() { times } else { 1 }))
        .collect()
}

fn is_linearizable(entries: &[Entry]) -> bool {
    let end = Instant::now();
    let mut actions = Vec::new();
    for (process, entry) in entries.iter().enumerate() {
        actions.push((entry.called, process, Action::Call(entry.operation)));
        actions.push((
            entry.returned.unwrap_or(end),
            process,
            Action::Response(entry.operation),
        ));
    }
    actions.sort_by_key(|(time, _, action)| (*time, matches!(action, Action::Response(_))));
    let actions = actions.into_iter().map(|(_, process, action)| (process, action));
    WGLChecker::<Register>::is_linearizable(History::from_actions(actions.collect()))
}

#[test]
fn model_rejects_a_deleted_value_that_returns_unless_the_delete_has_failed() {
    for (has_deleted, violations) in [(true, 1), (false, 0)] {
        let histories = Histories::default();
        for (operation, has_succeeded) in [
            (Operation::Set(1), true),
            (Operation::Delete, has_deleted),
            (Operation::Read(Some(1)), true),
        ] {
            std::thread::sleep(std::time::Duration::from_millis(1));
            histories.add("a", "k", Instant::now(), operation, has_succeeded);
        }
        assert_eq!(histories.violations(1).len(), violations);
    }
}

#[test]
fn model_lets_a_write_return_after_a_delete_only_if_it_has_failed_and_was_retried() {
    for (has_written, attempts, violations) in [(false, 1, 1), (false, 2, 0), (true, 2, 1)] {
        let histories = Histories::default();
        for (operation, has_succeeded) in [
            (Operation::Set(1), has_written),
            (Operation::Read(Some(1)), true),
            (Operation::Delete, true),
            (Operation::Read(Some(1)), true),
        ] {
            std::thread::sleep(std::time::Duration::from_millis(1));
            histories.add("a", "k", Instant::now(), operation, has_succeeded);
        }

        assert_eq!(histories.violations(attempts).len(), violations);
    }
}
