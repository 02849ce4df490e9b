//! Orders the new tables by their foreign keys, and breaks the cycles that no order can fill. Pure functions.

use std::collections::{HashMap, VecDeque};

use weft_capabilities::sql::tables::{Dialect, Kind, Reference, Table};

use super::database::Selection;
use super::transfer::Transfer;

/// A foreign key, as the referenced table sees it.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Referrer {
    /// The referring table, with the columns of its key.
    pub keys: Selection,
    pub columns: Vec<String>,
    pub referenced: Vec<String>,
    /// The part of `columns` that can be set to null without an effect on further rows.
    pub nullable: Vec<String>,
}

/// A foreign key between two tables that store rows.
#[derive(Clone, Copy)]
struct Edge<'t> {
    child: usize,
    parent: usize,
    reference: &'t Reference,
    allows_nulls: bool,
    /// Whether the key is [switched off](super::switches) while rows are written.
    is_off: bool,
}

impl Edge<'_> {
    fn orders(&self) -> bool {
        !self.is_off && self.child != self.parent
    }
}

pub(super) struct Graph<'t> {
    tables: &'t [Table],
    edges: Vec<Edge<'t>>,
}

impl<'t> Graph<'t> {
    pub(super) fn of(tables: &'t [Table]) -> Self {
        let mut edges = Vec::new();
        for (child, table) in tables
            .iter()
            .enumerate()
            .filter(|(_, table)| !table.is_partitioned)
        {
            for reference in &table.references {
                let allows_nulls = table
                    .columns
                    .iter()
                    .any(|column| !column.not_null && has(&reference.columns, &column.name));
                edges.extend(storing(tables, &reference.table).into_iter().map(|parent| Edge {
                    child,
                    parent,
                    reference,
                    allows_nulls,
                    is_off: reference.is_unchecked,
                }));
            }
        }
        Self { tables, edges }
    }

    /// Returns the positions of the tables, each after the tables that it refers to. In a cycle, a table whose remaining
    /// references allow nulls comes first.
    pub(super) fn parents_first(&self) -> Vec<usize> {
        let mut order = Vec::new();
        let mut is_done = vec![false; self.tables.len()];
        loop {
            let mut obstacles = vec![0; self.tables.len()];
            for edge in self
                .edges
                .iter()
                .filter(|edge| edge.orders() && !is_done[edge.parent])
            {
                obstacles[edge.child] = obstacles[edge.child].max(if edge.allows_nulls { 1 } else { 2 });
            }

            // Tables that do not depend on each other stay together, so that their statements can overlap.
            let left = (0..self.tables.len()).filter(|at| !is_done[*at]);
            let mut next: Vec<_> = left.clone().filter(|at| obstacles[*at] == 0).collect();
            if next.is_empty() {
                next.extend(left.min_by_key(|at| (obstacles[*at], !self.is_in_cycle(*at, &is_done))));
            }
            if next.is_empty() {
                return order;
            }

            for at in next {
                is_done[at] = true;
                order.push(at);
            }
        }
    }

    /// Adds the effects of the foreign keys to the transfer of each table, and orders the transfers.
    ///
    /// # Errors
    /// Names a cycle that cannot be broken.
    pub(super) fn arrange(
        mut self,
        mut transfers: Vec<Transfer>,
        dialect: Dialect,
    ) -> Result<Vec<Transfer>, String> {
        self.break_cycles(&mut transfers, dialect)?;
        let order = self.parents_first();
        let rank: HashMap<_, _> = order.iter().enumerate().map(|(rank, at)| (*at, rank)).collect();

        for edge in &self.edges {
            let parent = &mut transfers[edge.parent];
            let referenced = positions(&parent.to, self.referenced(edge));
            parent
                .pinned
                .extend(referenced.filter(|at| !parent.to.key.contains(at)));
        }

        for edge in self.edges.iter().filter(|edge| !edge.is_off) {
            let child = &mut transfers[edge.child];
            let nullable: Vec<_> = positions(&child.to, &edge.reference.columns)
                .filter(|at| !child.to.columns[*at].not_null && is_free(child, *at))
                .collect();
            if rank[&edge.parent] >= rank[&edge.child] {
                child.postponed.extend(&nullable);
            }
            if edge.parent == edge.child {
                child.parent_key =
                    parent_key(edge.reference, &self.tables[edge.child], &child.to).unwrap_or_default();
            }

            let referrer = Referrer {
                keys: child.to.keys(),
                columns: edge.reference.columns.clone(),
                referenced: self.referenced(edge).to_vec(),
                nullable: nullable
                    .iter()
                    .map(|at| child.to.columns[*at].name.clone())
                    .collect(),
            };
            transfers[edge.parent].referrers.push(referrer);
        }

        for (transfer, table) in transfers.iter_mut().zip(self.tables) {
            transfer.parkable = parkable(transfer, table);
        }
        Ok(order.iter().map(|at| transfers[*at].clone()).collect())
    }

    /// Switches one foreign key off in each cycle whose keys allow no nulls.
    fn break_cycles(&mut self, transfers: &mut [Transfer], dialect: Dialect) -> Result<(), String> {
        let is_strict = |edge: &Edge<'_>| edge.orders() && !edge.allows_nulls;

        // The key of a partition cannot be dropped, so all other keys come first.
        self.edges.sort_by_key(|edge| edge.reference.is_inherited);
        for at in 0..self.edges.len() {
            let edge = self.edges[at];
            let Some(cycle) = is_strict(&edge)
                .then(|| self.path(edge.parent, edge.child, is_strict))
                .flatten()
            else {
                continue;
            };

            if dialect == Dialect::Sqlite || edge.reference.is_inherited {
                let names: Vec<_> = cycle.iter().map(|at| self.tables[*at].name.as_str()).collect();
                return Err(format!(
                    "the tables {} are in a cycle of foreign keys that allow no nulls, so none can be filled first: create \
                     the tables in the new database yourself, and allow nulls in the columns of one of those keys",
                    names.join(" and ")
                ));
            }

            transfers[edge.child]
                .validated_later
                .extend(edge.reference.name.clone());
            for other in &mut self.edges {
                other.is_off |= (other.child, other.reference) == (edge.child, edge.reference);
            }
        }
        Ok(())
    }

    fn is_in_cycle(&self, table: usize, is_done: &[bool]) -> bool {
        let is_open = |edge: &Edge<'_>| edge.orders() && !is_done[edge.parent];
        let mut own = self
            .edges
            .iter()
            .filter(|edge| edge.child == table && is_open(edge));
        own.any(|edge| self.path(edge.parent, table, is_open).is_some())
    }

    /// The tables on a shortest chain of references from `first` to `last`, in reverse order.
    fn path(&self, first: usize, last: usize, is_usable: impl Fn(&Edge<'_>) -> bool) -> Option<Vec<usize>> {
        let mut previous = HashMap::from([(first, None)]);
        let mut queue = VecDeque::from([first]);
        while let Some(table) = queue.pop_front() {
            if table == last {
                return Some(std::iter::successors(Some(last), |at| previous[at]).collect());
            }
            for edge in self
                .edges
                .iter()
                .filter(|edge| edge.child == table && is_usable(edge))
            {
                previous.entry(edge.parent).or_insert_with(|| {
                    queue.push_back(edge.parent);
                    Some(table)
                });
            }
        }
        None
    }

    fn referenced(&self, edge: &Edge<'t>) -> &'t [String] {
        if edge.reference.to.is_empty() {
            &self.tables[edge.parent].key
        } else {
            &edge.reference.to
        }
    }
}

/// The tables that store the rows of the table `name`: that table, or its partitions.
fn storing(tables: &[Table], name: &str) -> Vec<usize> {
    let alike = (0..tables.len()).filter(|at| tables[*at].name.eq_ignore_ascii_case(name));
    let mut found = Vec::from_iter(alike.min_by_key(|at| tables[*at].name != name));

    let mut next = 0;
    while let Some(table) = found.get(next).map(|at| &tables[*at]) {
        if table.is_partitioned {
            let is_partition = |at: &usize| tables[*at].inherits.contains(&table.name) && !found.contains(at);
            let partitions: Vec<_> = (0..tables.len()).filter(is_partition).collect();
            found.extend(partitions);
        }
        next += 1;
    }

    found.retain(|at| !tables[*at].is_partitioned);
    found
}

fn has(names: &[String], name: &str) -> bool {
    names.iter().any(|other| other.eq_ignore_ascii_case(name))
}

fn positions(of: &Selection, names: &[String]) -> impl Iterator<Item = usize> {
    (0..of.columns.len()).filter(move |at| has(names, &of.columns[*at].name))
}

/// Whether a later write can correct a provisional value in a column.
fn is_free(transfer: &Transfer, at: usize) -> bool {
    let to = &transfer.to;
    !(to.key.is_empty() || to.key.contains(&at) || transfer.pinned.contains(&at) || to.columns[at].generated)
}

fn parkable(transfer: &Transfer, table: &Table) -> Vec<usize> {
    let indexes = table
        .indexes
        .iter()
        .filter(|index| index.unique)
        .map(|index| &index.columns);
    let unique: Vec<_> = indexes
        .chain(table.uniques.iter().map(|unique| &unique.columns))
        .flatten()
        .cloned()
        .collect();

    let takes_other_values = |at: &usize| {
        let column = &transfer.to.columns[*at];
        let refers = table
            .references
            .iter()
            .any(|reference| has(&reference.columns, &column.name));
        !column.not_null || matches!(column.kind, Kind::Integer | Kind::Text) && !refers
    };
    positions(&transfer.to, &unique)
        .filter(|at| is_free(transfer, *at) && takes_other_values(at))
        .collect()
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
