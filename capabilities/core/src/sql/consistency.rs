//! Lets a client read its own writes, although standbys serve its reads.
//!
//! A request and all of its callees share one [`Consistency`]. It has a position in the log of each database that the client or
//! the request has written to. A standby serves a read only if it has replayed the log up to that position. Work without a
//! `Consistency`, such as a job, uses the primary.
//!
//! Positions travel as text between hosts and to clients. lattice/wire.md has the format.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

/// The most positions in one text. That many fit into a field of a call, and make a cookie of half a kilobyte.
const POSITIONS_MAX: usize = 16;

/// The first item of the text for a callee, if standbys may serve its reads, and if they may not.
const ON_STANDBY: &str = "standby";
const ON_PRIMARY: &str = "primary";

tokio::task_local! {
    static CURRENT: Option<Arc<Consistency>>;
}

/// Identifies a provider in a position, without showing its name to clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct DatabaseId(pub u32);

impl DatabaseId {
    /// Stands for all databases, whose positions are then unknown.
    const ALL: Self = Self(0);
}

/// A position in the write-ahead log of a database.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Position {
    /// The timeline, which each promotion increases.
    pub timeline: u32,
    /// The log sequence number.
    pub lsn: u64,
}

impl Position {
    /// A position that no standby reaches, because timelines begin at 1.
    pub const UNKNOWN: Self = Self { timeline: 0, lsn: 0 };

    /// A position that includes both.
    fn including(self, other: Self) -> Self {
        if self.timeline != other.timeline {
            return Self::UNKNOWN;
        }
        Self {
            lsn: self.lsn.max(other.lsn),
            ..self
        }
    }
}

#[derive(Debug, Clone, Default)]
struct Positions(BTreeMap<DatabaseId, Position>);

impl Positions {
    fn add(&mut self, database: DatabaseId, position: Position) {
        let has_room = self.0.len() < POSITIONS_MAX || self.0.contains_key(&database);
        if has_room && database != DatabaseId::ALL {
            let known = self.0.entry(database).or_insert(position);
            *known = known.including(position);
        } else {
            self.0.insert(DatabaseId::ALL, Position::UNKNOWN);
        }
    }

    /// Adds the positions in `text`. A damaged position may belong to any database.
    fn read(&mut self, text: &str) {
        let parse = |item: &str| {
            let (database, rest) = item.split_once('-')?;
            let (timeline, lsn) = rest.split_once('-')?;
            let position = Position {
                timeline: u32::from_str_radix(timeline, 16).ok()?,
                lsn: u64::from_str_radix(lsn, 16).ok()?,
            };
            Some((DatabaseId(u32::from_str_radix(database, 16).ok()?), position))
        };
        for item in text
            .split(['.', ','])
            .map(str::trim)
            .filter(|item| !item.is_empty())
        {
            let (database, position) = parse(item).unwrap_or((DatabaseId::ALL, Position::UNKNOWN));
            self.add(database, position);
        }
    }

    fn of(&self, database: DatabaseId) -> Option<Position> {
        self.0.get(&DatabaseId::ALL).or(self.0.get(&database)).copied()
    }

    fn text(&self) -> String {
        let items = self
            .0
            .iter()
            .map(|(database, at)| format!("{:x}-{:x}-{:x}", database.0, at.timeline, at.lsn));
        Vec::from_iter(items).join(".")
    }
}

/// The writes that the reads of one request must see.
#[derive(Debug)]
pub struct Consistency {
    allows_standbys: bool,
    known: Mutex<Known>,
}

#[derive(Debug, Default)]
struct Known {
    /// The positions that came with the request.
    received: Positions,
    /// The positions of the request's own writes.
    written: Positions,
    /// The positions that reads must see, which include both.
    required: Positions,
}

impl Consistency {
    /// For a request whose client has sent the encoded `positions`.
    pub fn new<'a>(allows_standbys: bool, positions: impl IntoIterator<Item = &'a str>) -> Arc<Self> {
        let mut known = Known::default();
        positions.into_iter().for_each(|text| known.received.read(text));
        known.required = known.received.clone();
        Arc::new(Self {
            allows_standbys,
            known: known.into(),
        })
    }

    /// For a call from another host, with the text of [`Self::for_callee`].
    pub fn of_caller(text: &str) -> Option<Arc<Self>> {
        let (server, positions) = text.split_once('.')?;
        Some(Self::new(server == ON_STANDBY, [positions]))
    }

    /// The consistency of the request whose statement is being sent.
    pub fn current() -> Option<Arc<Self>> {
        CURRENT.try_with(Clone::clone).ok().flatten()
    }

    /// Makes `consistency` the current one during one poll of an operation.
    #[inline]
    pub fn during<T>(consistency: Option<&Arc<Self>>, poll: impl FnOnce() -> T) -> T {
        match consistency {
            Some(consistency) => CURRENT.sync_scope(Some(consistency.clone()), poll),
            None => poll(),
        }
    }

    /// Whether standbys may serve the request's reads.
    pub fn allows_standbys(&self) -> bool {
        self.allows_standbys
    }

    /// The position that a standby of `database` must have reached.
    pub fn required(&self, database: DatabaseId) -> Option<Position> {
        self.known.lock().required.of(database)
    }

    /// Sends the further reads of `database` to its primary, so that a request waits for a standby only once.
    pub fn give_up_standby(&self, database: DatabaseId) {
        self.known.lock().required.add(database, Position::UNKNOWN);
    }

    /// Begins a statement or a commit that may change `database`.
    pub fn begin_write(self: Arc<Self>, database: DatabaseId) -> PendingWrite {
        PendingWrite(Some((self, database)))
    }

    /// Begins a call to another host, which may change any database.
    pub fn begin_call(self: Arc<Self>) -> PendingWrite {
        self.begin_write(DatabaseId::ALL)
    }

    fn add_written(&self, database: DatabaseId, position: Position) {
        let mut known = self.known.lock();
        known.written.add(database, position);
        known.required.add(database, position);
    }

    /// The text for a callee on another host.
    pub fn for_callee(&self) -> String {
        let server = if self.allows_standbys {
            ON_STANDBY
        } else {
            ON_PRIMARY
        };
        format!("{server}.{}", self.known.lock().required.text())
    }

    /// The text for the caller on another host. It is empty if nothing was written.
    pub fn for_caller(&self) -> String {
        self.known.lock().written.text()
    }

    /// The text for the client, if the request has written. It replaces the client's text, so it repeats the positions of other
    /// databases.
    pub fn for_client(&self) -> Option<String> {
        let known = self.known.lock();
        let mut all = Some(known.written.clone()).filter(|written| !written.0.is_empty())?;
        for (database, position) in &known.received.0 {
            if *database != DatabaseId::ALL && !all.0.contains_key(database) {
                all.add(*database, *position);
            }
        }
        Some(all.text())
    }
}

/// Work that may write. If it is dropped without an outcome, its position counts as unknown.
#[derive(Debug)]
pub struct PendingWrite(Option<(Arc<Consistency>, DatabaseId)>);

impl PendingWrite {
    /// Reports that nothing was written.
    pub fn had_no_effect(mut self) {
        self.0 = None;
    }

    /// Reports a position that includes the commit.
    pub fn committed_at(mut self, position: Position) {
        if let Some((consistency, database)) = self.0.take() {
            consistency.add_written(database, position);
        }
    }

    /// Reports the answer of another host, with the text of [`Consistency::for_caller`].
    pub fn answered_with(mut self, text: &str) {
        if let Some((consistency, _)) = self.0.take() {
            let mut known = consistency.known.lock();
            known.written.read(text);
            known.required.read(text);
        }
    }
}

impl Drop for PendingWrite {
    fn drop(&mut self) {
        if let Some((consistency, database)) = &self.0 {
            consistency.add_written(*database, Position::UNKNOWN);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ORDERS: DatabaseId = DatabaseId(0xa);
    const USERS: DatabaseId = DatabaseId(0xb);

    fn at(lsn: u64) -> Position {
        Position { timeline: 1, lsn }
    }

    #[test]
    fn write_of_a_callee_reaches_the_client_beside_its_other_positions() {
        let request = Consistency::new(true, ["a-7-ffff.b-1-20", "b-1-30"]);
        assert_eq!(request.for_client(), None);
        let callee = Consistency::of_caller(&request.for_callee()).unwrap();
        assert!(callee.allows_standbys());
        assert_eq!(callee.required(USERS), Some(at(0x30)));
        callee.clone().begin_write(ORDERS).committed_at(at(0x50));
        callee.clone().begin_write(ORDERS).committed_at(at(0x40));
        callee.clone().begin_write(USERS).had_no_effect();
        request.clone().begin_call().answered_with(&callee.for_caller());
        assert_eq!(request.for_client().unwrap(), "a-1-50.b-1-30");
    }

    #[test]
    fn lost_outcome_or_unreadable_text_sends_reads_to_the_primary() {
        let request = Consistency::new(true, []);
        drop(request.clone().begin_call());
        let many = Vec::from_iter((100..10_000).map(|database| format!("{database}-1-1"))).join(".");
        for text in [
            &*request.for_client().unwrap(),
            "undefined",
            "a-1",
            "0-1-1",
            "a-1-1.a-2-1",
            &many,
        ] {
            let next = Consistency::new(true, [text]);
            assert_eq!(next.required(ORDERS), Some(Position::UNKNOWN), "{text}");
            assert!(next.for_callee().len() < 1_024);
        }
    }
}
