//! Remembers the statements that run during a move, so that a pause can name those for which it has waited in vain.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use weft_capabilities::sql::tables::Dialect;

use super::shape;

/// The most statements that are named.
const NAMED_MAX: usize = 3;
/// The longest name of a statement, in bytes.
const NAME_LEN_MAX: usize = 200;

/// The running statements and transactions of one database.
#[derive(Default)]
pub(crate) struct Running(Mutex<Table>);

#[derive(Default)]
struct Table {
    next: u64,
    /// Oldest first.
    entries: BTreeMap<u64, Entry>,
}

struct Entry {
    since: Instant,
    text: String,
    is_transaction: bool,
}

/// Keeps a statement or a transaction listed until it is dropped.
pub(crate) struct Listed {
    running: Arc<Running>,
    id: u64,
}

impl Running {
    pub(crate) fn add(self: &Arc<Self>, text: &str, is_transaction: bool) -> Listed {
        let entry = Entry {
            since: Instant::now(),
            text: text.to_owned(),
            is_transaction,
        };

        let mut table = self.0.lock();
        table.next += 1;
        let id = table.next;
        table.entries.insert(id, entry);
        Listed {
            running: self.clone(),
            id,
        }
    }

    /// Describes the entries that are older than `age`, without their values.
    pub(crate) fn older_than(&self, age: Duration, dialect: Option<Dialect>) -> Vec<String> {
        let table = self.0.lock();
        let old = table
            .entries
            .values()
            .take_while(|entry| entry.since.elapsed() >= age);

        let mut names = Vec::new();
        for entry in old.take(NAMED_MAX) {
            let statement = shape::of(&entry.text, dialect);
            let label = shape::shortened(statement.label().to_owned(), NAME_LEN_MAX);
            names.push(if entry.is_transaction {
                format!("a transaction whose last statement is `{label}`")
            } else {
                format!("the statement `{label}`")
            });
        }
        names.sort();
        names.dedup();
        names
    }
}

impl Listed {
    /// Notes the next statement of a transaction.
    pub(crate) fn set_text(&self, text: &str) {
        if let Some(entry) = self.running.0.lock().entries.get_mut(&self.id) {
            text.clone_into(&mut entry.text);
        }
    }
}

impl Drop for Listed {
    fn drop(&mut self) {
        self.running.0.lock().entries.remove(&self.id);
    }
}
