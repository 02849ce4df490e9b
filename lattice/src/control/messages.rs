//! Replication of the control store's records to the hosts that follow it.

use std::sync::Arc;

use bytes::Bytes;
use minicbor::Decoder;
use minicbor::data::Type;

use super::{Change, Entry, Event, Index, OPS_MAX, Position, RANGE_LEN_MAX, REPLACED_MAX, Relation};
use crate::envelope::map::{Reader, Writer};
use crate::envelope::{EnvelopeError, VERSION};

/// The most events of one reply.
pub(crate) const EVENTS_MAX: usize = 1_000;

/// A follower's request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecordsRequest {
    /// The position of the follower's copy. The follower requests the changes after it.
    pub copy: Position,
    /// If set, it requests a page of all entries, from the first key after this one; an empty key for the first page.
    pub page: Option<String>,
    /// Reply at once: it only checks whether its copy is current.
    pub at_once: bool,
}

/// The reply to a [`RecordsRequest`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecordsReply {
    /// The store's id.
    pub store: String,
    /// The epoch of the last commit in this reply; 0 if there is none, or if it is unknown.
    pub epoch: u64,
    /// How the follower's copy relates to the store. It is `None` in each host's copy on disk.
    pub relation: Option<Relation>,
    /// The requested changes or entries.
    pub records: Records,
}

/// Changes, or entries.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Records {
    /// Changes in order; empty if nothing changed during the wait.
    Events(Vec<Arc<Event>>),
    /// The store no longer has the changes: read all entries.
    Forgotten,
    /// A page of all entries.
    Page {
        /// The index at which the entries were read.
        at: Index,
        /// The entries, in the order of their keys.
        entries: Vec<Entry>,
        /// Whether more pages follow.
        more: bool,
        /// The stores that this one replaced, for a copy that becomes a store itself.
        replaced: Vec<(String, Index)>,
        /// The number of voters of the store; 0 if it is unknown.
        voters: usize,
    },
}

impl RecordsRequest {
    /// Encodes the request.
    pub fn encode(&self) -> Bytes {
        let mut out = Writer::new(5 + u64::from(self.page.is_some()), 0);
        out.number("v", VERSION);
        out.number("after", self.copy.index.0);
        out.truncated_text("store", &self.copy.store);
        out.number("epoch", self.copy.epoch);
        out.flag("now", self.at_once);
        self.page
            .as_ref()
            .inspect(|page| out.bytes("page", page.as_bytes()));
        out.finish()
    }

    /// Decodes a request of this or another version.
    ///
    /// # Errors
    /// [`EnvelopeError`]
    pub fn decode(bytes: &Bytes) -> Result<Self, EnvelopeError> {
        let fields = Reader::new(bytes)?;
        let page = fields.bytes("page")?;
        Ok(Self {
            copy: Position {
                store: fields.text("store")?.unwrap_or_default(),
                epoch: fields.number("epoch")?.unwrap_or_default(),
                index: Index(fields.required("after", fields.number("after")?)?),
            },
            page: page.map(|page| String::from_utf8_lossy(&page).into_owned()),
            at_once: fields.flag("now")?.unwrap_or_default(),
        })
    }
}

impl RecordsReply {
    /// Encodes the reply.
    pub fn encode(&self) -> Bytes {
        // The version, the store, its epoch, and the relation if it is known.
        let common = 3 + u64::from(self.relation.is_some());
        let mut out = match &self.records {
            Records::Events(events) => {
                let mut out = Writer::new(common + 1, 0);
                out.array("events", events, |cbor, event| {
                    cbor.array(3)?.u64(event.index.0)?.str(&event.by)?;
                    cbor.array(event.changes.len() as u64)?;
                    for Change { key, value } in &event.changes {
                        cbor.array(2)?.str(key)?;
                        match value {
                            Some(value) => cbor.bytes(value)?,
                            None => cbor.null()?,
                        };
                    }
                    Ok(())
                });
                out
            }
            Records::Forgotten => Writer::new(common, 0),
            Records::Page {
                at,
                entries,
                more,
                replaced,
                voters,
            } => {
                let optional = u64::from(!replaced.is_empty()) + u64::from(*voters > 1);
                let mut out = Writer::new(common + 3 + optional, 0);
                out.number("at", at.0);
                out.array("page", entries, |cbor, entry| {
                    cbor.array(3)?.str(&entry.key)?.bytes(&entry.value)?;
                    cbor.u64(entry.modified.0).map(drop)
                });
                out.flag("more", *more);

                if *voters > 1 {
                    out.number("voters", *voters as u64);
                }
                if !replaced.is_empty() {
                    out.array("replaced", replaced, |cbor, (store, last)| {
                        cbor.array(2)?.str(store)?.u64(last.0).map(drop)
                    });
                }
                out
            }
        };

        out.number("v", VERSION);
        out.truncated_text("store", &self.store);
        out.number("epoch", self.epoch);
        if let Some(relation) = self.relation {
            out.truncated_text("copy", relation_text(relation));
        }
        out.finish()
    }

    /// Decodes a reply of this or another version.
    ///
    /// # Errors
    /// [`EnvelopeError`]
    pub fn decode(bytes: &Bytes) -> Result<Self, EnvelopeError> {
        let fields = Reader::new(bytes)?;
        let store = fields.required("store", fields.text("store")?)?;
        let records = match fields.number("at")? {
            Some(at) => Records::Page {
                at: Index(at),
                entries: fields.array("page", RANGE_LEN_MAX as u64, entry)?,
                more: fields.required("more", fields.flag("more")?)?,
                replaced: fields.array("replaced", REPLACED_MAX as u64, replaced_store)?,
                voters: fields.number("voters")?.unwrap_or_default(),
            },
            None if fields.has("events") => {
                Records::Events(fields.array("events", EVENTS_MAX as u64, event)?)
            }
            None => Records::Forgotten,
        };
        let relation = fields.text("copy")?;
        Ok(Self {
            store,
            epoch: fields.number("epoch")?.unwrap_or_default(),
            // Treat a relation from a later version as unrelated history, which the copy does not follow.
            relation: relation.map(|text| relation_of(&text).unwrap_or(Relation::Other)),
            records,
        })
    }
}

const RELATIONS: [(Relation, &str); 3] = [
    (Relation::Earlier, "earlier"),
    (Relation::Replaced, "replaced"),
    (Relation::Other, "other"),
];

fn relation_text(relation: Relation) -> &'static str {
    let known = RELATIONS.iter().find(|(known, _)| *known == relation);
    known.map_or("other", |(_, text)| text)
}

fn relation_of(text: &str) -> Option<Relation> {
    let known = RELATIONS.iter().find(|(_, known)| *known == text);
    known.map(|(relation, _)| *relation)
}

fn array_of(cbor: &mut Decoder<'_>, len: u64) -> Option<()> {
    (cbor.array().ok()?? == len).then_some(())
}

fn entry(cbor: &mut Decoder<'_>) -> Option<Entry> {
    array_of(cbor, 3)?;
    Some(Entry {
        key: cbor.str().ok()?.to_owned(),
        value: Bytes::copy_from_slice(cbor.bytes().ok()?),
        modified: Index(cbor.u64().ok()?),
    })
}

fn replaced_store(cbor: &mut Decoder<'_>) -> Option<(String, Index)> {
    array_of(cbor, 2)?;
    Some((cbor.str().ok()?.to_owned(), Index(cbor.u64().ok()?)))
}

fn event(cbor: &mut Decoder<'_>) -> Option<Arc<Event>> {
    array_of(cbor, 3)?;
    let index = Index(cbor.u64().ok()?);
    let by = cbor.str().ok()?.to_owned();
    let len = cbor.array().ok()??;
    if len > OPS_MAX as u64 {
        return None;
    }
    let changes = (0..len).map(|_| change(cbor)).collect::<Option<_>>()?;
    Some(Arc::new(Event { index, by, changes }))
}

fn change(cbor: &mut Decoder<'_>) -> Option<Change> {
    array_of(cbor, 2)?;
    let key = cbor.str().ok()?.to_owned();
    let value = match cbor.datatype().ok()? {
        Type::Null => {
            cbor.null().ok()?;
            None
        }
        _ => Some(Bytes::copy_from_slice(cbor.bytes().ok()?)),
    };
    Some(Change { key, value })
}
