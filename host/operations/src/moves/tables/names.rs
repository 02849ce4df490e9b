//! Matches the old database's names with the new database's names.
//!
//! SQLite ignores the case of ASCII letters. Postgres keeps it in quoted names, and folds all others to lower case.

use weft_capabilities::sql::tables::{Column, Dialect, Table};

/// The dialects of the old and of the new database.
#[derive(Debug, Clone, Copy)]
pub(super) struct Dialects {
    pub from: Dialect,
    pub to: Dialect,
}

impl Dialects {
    pub(super) fn are_one(self) -> bool {
        self.from == self.to
    }

    /// The name under which the statements that worked in the old database find an object in the new one.
    pub(super) fn spelled(self, name: &str, is_quoted: bool) -> String {
        if (self.from, self.to, is_quoted) == (Dialect::Sqlite, Dialect::Postgres, false) {
            name.to_ascii_lowercase()
        } else {
            name.to_owned()
        }
    }

    /// The table among `tables` that corresponds to the old table `old`.
    pub(super) fn table<'t>(self, old: &Table, tables: &'t [Table]) -> Option<&'t Table> {
        self.best(&self.spelled(&old.name, old.is_quoted), tables, |table| {
            &table.name
        })
    }

    /// The column of `table` that corresponds to the old column `old`.
    pub(super) fn column<'t>(self, old: &Column, table: &'t Table) -> Option<&'t Column> {
        self.best(
            &self.spelled(&old.name, old.is_quoted),
            &table.columns,
            |column| &column.name,
        )
    }

    /// The item that is called `name`, in another letter case if one of the databases ignores it.
    pub(super) fn best<'i, T>(
        self,
        name: &str,
        items: &'i [T],
        name_of: impl Fn(&T) -> &String,
    ) -> Option<&'i T> {
        let ignores_case = self.from == Dialect::Sqlite || self.to == Dialect::Sqlite;
        let alike = items
            .iter()
            .filter(|item| name_of(item) == name || ignores_case && name_of(item).eq_ignore_ascii_case(name));
        alike.min_by_key(|item| name_of(item) != name)
    }
}
