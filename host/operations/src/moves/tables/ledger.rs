//! Remembers which rows of a table the new database is known to have, so that only changed rows are copied again.
//!
//! A ledger has the key of each row of the old table, with a hash of the row if its copy has been read back. It is divided
//! into pages, which follow each other in the old database's order. The pages are in a temporary file, and memory holds only
//! their positions.
//!
//! The keys from a [log](super::log) are appended as further pages. A key can then have several entries, and the ledger cannot
//! be compared with another scan.

use std::collections::BTreeSet;
use std::fs::File;
use std::hash::{BuildHasher as _, RandomState};
use std::io;
use std::ops::RangeInclusive;
use std::os::unix::fs::FileExt as _;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use bytes::{Buf as _, Bytes};
use weft_capabilities::sql::SqlValue;

const STATE_LEN: usize = size_of::<u64>();

/// The state of the copy of a row. It is one of the constants, or the hash of the row that the copy is equal to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct State(u64);

impl State {
    /// The row has to be copied.
    pub(super) const PENDING: Self = Self(0);
    /// The old table lacks the row, so its copy has to be deleted. A logged key has this state until it is looked up.
    pub(super) const GONE: Self = Self(1);
    /// Neither table has the row, or another entry stands for it.
    pub(super) const DELETED: Self = Self(2);

    pub(super) fn is_proven(self) -> bool {
        self.0 > Self::DELETED.0
    }

    fn is_open(self) -> bool {
        self == Self::PENDING || self == Self::GONE
    }
}

/// A row of a ledger. Its key is [encoded](encode).
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Entry {
    pub key: Bytes,
    pub state: State,
}

/// The entries of all keys that follow the previous page, up to `last`.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Page {
    pub last: Bytes,
    pub entries: Vec<Entry>,
}

/// The position of a page in the file. The states of its entries come first, so that they can be changed in place.
#[derive(Debug, Clone, Copy)]
pub(super) struct Stored {
    offset: u64,
    len: usize,
    entries: usize,
    /// The number of its entries that are pending or gone.
    open: usize,
    /// The number of its entries that are deleted.
    deleted: usize,
}

/// An entry and its position.
#[derive(Debug, Clone)]
pub(super) struct Slot {
    page: usize,
    at: usize,
    pub key: Bytes,
}

/// The file that holds the pages of all tables. It has no name, and disappears with the process.
pub(super) struct PageFile {
    file: File,
    len: AtomicU64,
    hasher: RandomState,
}

impl PageFile {
    pub(super) fn create() -> io::Result<Self> {
        Ok(Self {
            file: tempfile::tempfile()?,
            len: AtomicU64::new(0),
            hasher: RandomState::new(),
        })
    }

    /// The state of a row whose copy has been proven.
    pub(super) fn proof(&self, row: &[SqlValue]) -> State {
        State(self.hasher.hash_one(encode(row)).max(State::DELETED.0 + 1))
    }

    /// Stores keys that are in no order, once each.
    pub(super) fn append_keys(&self, keys: &[Vec<SqlValue>], state: State) -> io::Result<Stored> {
        let keys: BTreeSet<_> = keys.iter().map(encode).collect();
        let entries = keys.into_iter().map(|key| Entry {
            key: key.into(),
            state,
        });
        self.append(&Page {
            last: Bytes::new(),
            entries: entries.collect(),
        })
    }

    pub(super) fn append(&self, page: &Page) -> io::Result<Stored> {
        let states = page.entries.iter().flat_map(|entry| entry.state.0.to_le_bytes());
        let mut bytes: Vec<_> = states.collect();
        for key in [&page.last]
            .into_iter()
            .chain(page.entries.iter().map(|entry| &entry.key))
        {
            put_bytes(&mut bytes, key);
        }
        let offset = self.len.fetch_add(bytes.len() as u64, Relaxed);
        self.file.write_all_at(&bytes, offset)?;

        let open = page.entries.iter().filter(|entry| entry.state.is_open()).count();
        Ok(Stored {
            offset,
            len: bytes.len(),
            entries: page.entries.len(),
            open,
            deleted: 0,
        })
    }

    pub(super) fn read(&self, stored: &Stored) -> io::Result<Page> {
        let mut bytes = vec![0; stored.len];
        self.file.read_exact_at(&mut bytes, stored.offset)?;
        let mut keys = Bytes::from(bytes);
        let mut states = keys.split_to(stored.entries * STATE_LEN);
        let last = take_bytes(&mut keys)?;
        let entry = |_| {
            Ok(Entry {
                state: State(states.try_get_u64_le()?),
                key: take_bytes(&mut keys)?,
            })
        };
        Ok(Page {
            last,
            entries: (0..stored.entries).map(entry).collect::<io::Result<_>>()?,
        })
    }

    /// Changes the states of a page.
    fn update(&self, stored: &mut Stored, change: impl FnOnce(&mut [State])) -> io::Result<()> {
        let mut bytes = vec![0; stored.entries * STATE_LEN];
        self.file.read_exact_at(&mut bytes, stored.offset)?;
        let states = bytes
            .as_chunks()
            .0
            .iter()
            .map(|bytes| State(u64::from_le_bytes(*bytes)));
        let mut states: Vec<_> = states.collect();
        change(&mut states);
        stored.deleted = states.iter().filter(|state| **state == State::DELETED).count();
        stored.open = states.iter().filter(|state| state.is_open()).count();
        let bytes: Vec<_> = states.iter().flat_map(|state| state.0.to_le_bytes()).collect();
        self.file.write_all_at(&bytes, stored.offset)
    }
}

/// The pages of one table.
#[derive(Debug, Default)]
pub(super) struct Ledger {
    pub pages: Vec<Stored>,
    /// Whether pages were appended after the scan.
    pub is_extended: bool,
}

impl Ledger {
    pub(super) fn extend(&mut self, page: Stored) {
        self.pages.push(page);
        self.is_extended = true;
    }

    /// The numbers of rows that the new table may have, unless a key may have several entries.
    pub(super) fn possible_counts(&self) -> Option<RangeInclusive<u64>> {
        let most: usize = self.pages.iter().map(|page| page.entries - page.deleted).sum();
        (!self.is_extended).then(|| (most - self.open()) as u64..=most as u64)
    }

    /// The number of entries that are pending or gone.
    pub(super) fn open(&self) -> usize {
        self.pages.iter().map(|page| page.open).sum()
    }

    /// Returns the entries in `state` from the page `next` on, until there are `len` or more, and advances `next`.
    pub(super) fn find(
        &self,
        file: &PageFile,
        state: State,
        next: &mut usize,
        len: usize,
    ) -> io::Result<Vec<Slot>> {
        let mut slots = Vec::new();
        while let Some(stored) = self.pages.get(*next).filter(|_| slots.len() < len) {
            if stored.open > 0 {
                let entries = file.read(stored)?.entries.into_iter().enumerate();
                let found = entries.filter(|(_, entry)| entry.state == state);
                slots.extend(found.map(|(at, entry)| Slot {
                    page: *next,
                    at,
                    key: entry.key,
                }));
            }
            *next += 1;
        }
        Ok(slots)
    }

    pub(super) fn set(&mut self, file: &PageFile, changes: &[(&Slot, State)]) -> io::Result<()> {
        for of_page in changes.chunk_by(|one, other| one.0.page == other.0.page) {
            file.update(&mut self.pages[of_page[0].0.page], |states| {
                for (slot, state) in of_page {
                    states[slot.at] = *state;
                }
            })?;
        }
        Ok(())
    }

    /// Makes every proven row pending. If `is_cleared`, the new table has no rows any more.
    pub(super) fn doubt(&mut self, file: &PageFile, is_cleared: bool) -> io::Result<()> {
        for stored in &mut self.pages {
            file.update(stored, |states| {
                for state in states {
                    if state.is_proven() {
                        *state = State::PENDING;
                    } else if is_cleared && *state == State::GONE {
                        *state = State::DELETED;
                    }
                }
            })?;
        }
        Ok(())
    }
}

fn put_bytes(to: &mut Vec<u8>, bytes: &[u8]) {
    // A value has a few MiB at most.
    to.extend((bytes.len() as u32).to_le_bytes());
    to.extend_from_slice(bytes);
}

fn take_bytes(from: &mut Bytes) -> io::Result<Bytes> {
    let len = from.try_get_u32_le()? as usize;
    (len <= from.len())
        .then(|| from.split_to(len))
        .ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
}

/// Turns values into bytes, which are equal only for identical values.
pub(super) fn encode<'v>(values: impl IntoIterator<Item = &'v SqlValue>) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(64);
    for value in values {
        let mut put = |tag: u8, content: &[u8]| {
            bytes.push(tag);
            put_bytes(&mut bytes, content);
        };
        match value {
            SqlValue::Null => put(b'n', &[]),
            SqlValue::Boolean(truth) => put(b'b', &[u8::from(*truth)]),
            SqlValue::Integer(number) => put(b'i', &number.to_le_bytes()),
            SqlValue::Real(number) => put(b'r', &number.to_le_bytes()),
            SqlValue::Text(text) => put(b't', text.as_bytes()),
            SqlValue::Blob(blob) => put(b'x', blob),
        }
    }
    bytes
}

pub(super) fn decode(mut bytes: Bytes) -> io::Result<Vec<SqlValue>> {
    let mut values = Vec::new();
    while let Ok(tag) = bytes.try_get_u8() {
        let mut content = take_bytes(&mut bytes)?;
        values.push(match tag {
            b'n' => SqlValue::Null,
            b'b' => SqlValue::Boolean(content.try_get_u8()? != 0),
            b'i' => SqlValue::Integer(content.try_get_i64_le()?),
            b'r' => SqlValue::Real(content.try_get_f64_le()?),
            b't' => SqlValue::Text(String::from_utf8(content.into()).map_err(io::Error::other)?),
            _ => SqlValue::Blob(content),
        });
    }
    Ok(values)
}
