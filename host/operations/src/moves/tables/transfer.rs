//! Pairs the tables and columns of both databases, and orders the tables so that they can be filled. Pure functions.

use std::collections::BTreeSet;

use weft_capabilities::sql::tables::{Column, Reference, Table};

use super::database::Selection;
use super::names::Dialects;
use super::values::Meaning;

/// How the rows of one table are copied.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Transfer {
    /// The old table. Its columns are at the same positions as in `to`.
    pub from: Selection,
    pub to: Selection,
    /// For each column, when two of its values are equal.
    pub meanings: Vec<Meaning>,
    /// Whether the copy has created the new table.
    pub is_created: bool,
    /// The columns that may refer to rows which are copied later. A row can be written with nulls in them first.
    pub postponed: Vec<usize>,
    /// The columns that hold the key of another row of the same table, in the order of that key.
    pub parent_key: Vec<usize>,
    /// The foreign keys of the new table that change its rows when a referenced row is deleted or changed.
    pub reactions: Vec<Reaction>,
}

/// A foreign key that changes rows without deleting them. A count of the rows does not notice that.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Reaction {
    /// The referenced table.
    pub parent: String,
    pub on_delete: bool,
    pub on_update: bool,
    /// Whether the old table has the foreign key too.
    pub is_in_old: bool,
}

impl Transfer {
    /// Pairs the columns of two tables.
    ///
    /// # Errors
    /// Says why the new table cannot take the rows.
    pub(super) fn new(old: &Table, new: &Table, dialects: Dialects) -> Result<Self, String> {
        let (name, mut columns) = (&new.name, Vec::new());
        for column in &old.columns {
            let found = dialects.column(column, new).ok_or_else(|| {
                format!(
                    "the table {name} of the new database lacks the column {}: add the column, or drop that table with its \
                     rows so that Weft creates it again",
                    column.name
                )
            })?;
            columns.push(found.clone());
        }
        let key = shared_key(old, new, &columns).ok_or_else(|| {
            format!(
                "the table {name} has another primary key in the new database: give the new table the same primary key as \
                 the old table"
            )
        })?;
        let pairs = old.columns.iter().zip(&columns);
        Ok(Self {
            meanings: pairs
                .map(|(old, new)| Meaning::of(old, new, dialects.are_one()))
                .collect(),
            from: Selection {
                table: old.name.clone(),
                columns: old.columns.clone(),
                key: key.clone(),
                only: None,
            },
            to: Selection {
                table: name.clone(),
                columns,
                key,
                only: None,
            },
            is_created: false,
            postponed: Vec::new(),
            parent_key: Vec::new(),
            reactions: Vec::new(),
        })
    }
}

/// The positions of the columns that identify a row in both tables. `columns` are the new table's, in the old table's order.
/// If only one table has a primary key, a unique key on the same columns serves in the other.
fn shared_key(old: &Table, new: &Table, columns: &[Column]) -> Option<Vec<usize>> {
    let positions = |names: &[String], columns: &[Column]| -> Option<Vec<usize>> {
        names
            .iter()
            .map(|name| columns.iter().position(|column| column.name == *name))
            .collect()
    };
    let has_unique = |table: &Table, columns: &[Column], key: &[usize]| {
        let indexes = table
            .indexes
            .iter()
            .filter(|index| index.unique && index.condition.is_none());
        let mut all = indexes
            .map(|index| &index.columns)
            .chain(table.uniques.iter().map(|unique| &unique.columns));
        let key: Vec<_> = key.iter().map(|at| columns[*at].name.clone()).collect();
        all.any(|names| set_of(names) == set_of(&key))
    };
    // `ON CONFLICT` does not work with a deferrable key, so such a table is copied like one without a key.
    if new
        .dialect_only
        .iter()
        .any(|part| part.contains("(PRIMARY KEY") && part.contains("DEFERRABLE"))
    {
        return Some(Vec::new());
    }
    match (positions(&old.key, &old.columns)?, positions(&new.key, columns)?) {
        (here, there) if BTreeSet::from_iter(&here) == BTreeSet::from_iter(&there) => Some(here),
        (here, there) if there.is_empty() && has_unique(new, columns, &here) => Some(here),
        (here, there) if here.is_empty() && has_unique(old, &old.columns, &there) => Some(there),
        _ => None,
    }
}

/// Plans the transfer of each table of `old` to its counterpart in `new`, referenced tables first.
///
/// # Errors
/// Says why a table cannot be filled.
pub(super) fn plan(old: &[Table], new: &[Table], dialects: Dialects) -> Result<Vec<Transfer>, String> {
    let (mut sources, mut targets) = (Vec::new(), Vec::<Table>::new());
    for table in old.iter().filter(|table| !table.is_virtual) {
        let target = dialects.table(table, new);
        let target = target.filter(|target| targets.iter().all(|other| other.name != target.name)).ok_or_else(|| {
            format!("the new database cannot have a separate table named {}: rename the table in the old database", table.name)
        })?;
        sources.push(table);
        targets.push(target.clone());
    }
    let (order, mut transfers) = (parents_first(&targets), Vec::new());
    for (done, at) in order.iter().enumerate() {
        let (old, new) = (sources[*at], &targets[*at]);
        let mut transfer = Transfer::new(old, new, dialects)?;
        for reference in &new.references {
            let Some(parent) = targets.iter().position(|table| refers_to(reference, table)) else {
                continue;
            };
            let is_optional = |at: &usize| {
                let column = &transfer.to.columns[*at];
                !column.not_null
                    && reference
                        .columns
                        .iter()
                        .any(|name| name.eq_ignore_ascii_case(&column.name))
            };
            if order[done..].contains(&parent) {
                let optional: Vec<_> = (0..transfer.to.columns.len()).filter(is_optional).collect();
                if optional.is_empty() && parent != *at {
                    return Err(format!(
                        "the tables {} and {} are in a cycle of foreign keys that allow no nulls, so neither can be filled \
                         first: create the tables in the new database yourself without one of those keys, and add the \
                         key after the data has moved",
                        new.name, reference.table
                    ));
                }
                transfer.postponed.extend(optional);
                if parent == *at {
                    transfer.parent_key = parent_key(reference, new, &transfer.to).unwrap_or_default();
                }
            }
            transfer
                .reactions
                .extend(reaction(reference, old, &targets[parent]));
        }
        transfers.push(transfer);
    }
    Ok(transfers)
}

/// The positions of the columns by which a table refers to its own key, in the order of that key.
fn parent_key(reference: &Reference, table: &Table, selection: &Selection) -> Option<Vec<usize>> {
    let referenced = if reference.to.is_empty() {
        &table.key
    } else {
        &reference.to
    };
    let position = |key: &usize| {
        let part = referenced
            .iter()
            .position(|name| name.eq_ignore_ascii_case(&selection.columns[*key].name))?;
        let name = reference.columns.get(part)?;
        selection
            .columns
            .iter()
            .position(|column| column.name.eq_ignore_ascii_case(name))
    };
    selection.key.iter().map(position).collect()
}

fn refers_to(reference: &Reference, table: &Table) -> bool {
    table.name.eq_ignore_ascii_case(&reference.table)
}

/// Returns the positions of `tables`, each after the tables that it refers to. In a cycle, a table whose remaining
/// references allow nulls comes first.
pub(super) fn parents_first(tables: &[Table]) -> Vec<usize> {
    let parents = |(at, table): (usize, &Table)| -> Vec<(usize, bool)> {
        let parent = |reference: &Reference| {
            let parent = tables
                .iter()
                .position(|other| refers_to(reference, other))
                .filter(|parent| *parent != at)?;
            let mut columns = table.columns.iter().filter(|column| !column.not_null);
            Some((
                parent,
                columns.any(|column| {
                    reference
                        .columns
                        .iter()
                        .any(|name| name.eq_ignore_ascii_case(&column.name))
                }),
            ))
        };
        table.references.iter().filter_map(parent).collect()
    };
    let parents: Vec<_> = tables.iter().enumerate().map(parents).collect();
    let (mut order, mut is_done) = (Vec::new(), vec![false; tables.len()]);
    loop {
        let obstacle = |at: &usize| {
            let waiting = parents[*at].iter().filter(|(parent, _)| !is_done[*parent]);
            waiting
                .map(|(_, is_optional)| if *is_optional { 1 } else { 2 })
                .max()
        };
        let Some(next) = (0..tables.len()).filter(|at| !is_done[*at]).min_by_key(obstacle) else {
            return order;
        };
        is_done[next] = true;
        order.push(next);
    }
}

fn reaction(reference: &Reference, old: &Table, parent: &Table) -> Option<Reaction> {
    let on_delete = reference.on_delete.starts_with("SET");
    // A copy never changes the primary key of a row.
    let is_to_key = reference.to.is_empty() || set_of(&reference.to) == set_of(&parent.key);
    let on_update =
        !is_to_key && (reference.on_update == "CASCADE" || reference.on_update.starts_with("SET"));
    (on_delete || on_update).then(|| Reaction {
        parent: parent.name.clone(),
        on_delete,
        on_update,
        is_in_old: old
            .references
            .iter()
            .any(|other| is_same_reference(reference, other)),
    })
}

pub(super) fn set_of(names: &[String]) -> BTreeSet<String> {
    names.iter().map(|name| name.to_ascii_lowercase()).collect()
}

pub(super) fn is_same_reference(one: &Reference, other: &Reference) -> bool {
    set_of(&one.columns) == set_of(&other.columns) && one.table.eq_ignore_ascii_case(&other.table)
}
