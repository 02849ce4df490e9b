//! Heartbeats, and digests of them.

use std::convert::Infallible;
use std::iter::zip;

use bytes::Bytes;
use minicbor::encode::Error;
use minicbor::{Decoder, Encoder};
use sha2::{Digest as _, Sha256};

use super::map::{Reader, Writer};
use super::{EnvelopeError, TEXT_LEN_MAX, VERSION};
use crate::subject::Address;

/// The most hosts in a digest: as many as fit into a message of 1 MiB.
const HOSTS_MAX: u64 = 8_192;

/// The longest details of a host, in bytes.
pub const DETAILS_LEN_MAX: usize = 4_096;

/// The status that a host announces every second.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Heartbeat {
    /// The host.
    pub address: Address,
    /// The heartbeat's number.
    pub number: u64,
    /// How often [`Heartbeat::details`] has changed.
    pub edition: u64,
    /// Opaque data for the layers above.
    pub details: Bytes,
    /// Whether the host is preferred as the leader of its region.
    pub controller: bool,
    /// Its region. In another region, a heartbeat only requests a digest.
    pub region: String,
    /// The host's own status: alive, leaving, or gone after this heartbeat.
    pub standing: Standing,
    /// The host missed a message and requests a digest of all hosts.
    pub wants_all: bool,
}

/// The status of a host.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Standing {
    /// Heartbeats arrive.
    Alive,
    /// None arrived for a while: prefer other hosts.
    Suspect,
    /// It announced that it is leaving: it accepts no more calls.
    Leaving,
    /// None arrived for longer, or it has left.
    Gone,
}

/// A host's entry in a digest.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    /// The host.
    pub address: Address,
    /// The host's status.
    pub standing: Standing,
    /// See [`Heartbeat::edition`].
    pub edition: u64,
    /// See [`Heartbeat::details`].
    pub details: Bytes,
    /// See [`Heartbeat::controller`].
    pub controller: bool,
}

/// The changes in a region since the previous digest, or all hosts of the region.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Digest {
    /// The host that sent it.
    pub by: Address,
    /// The region.
    pub region: String,
    /// The digest's number. A missed digest may have had a change.
    pub number: u64,
    /// Whether `hosts` is complete: others are not in the region.
    pub all: bool,
    /// The hosts that changed, or all hosts.
    pub hosts: Vec<Record>,
    /// The hosts of which only a part of the details changed. A full digest has none.
    pub patches: Vec<DetailsPatch>,
}

/// The difference between two editions of a host's details.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DetailsPatch {
    /// The [fingerprint](Record::fingerprint) of the entry to which the patch applies.
    pub base: u64,
    /// The edition after the patch.
    pub edition: u64,
    /// The offset of the first byte that differs.
    pub at: usize,
    /// How many bytes are removed at that offset.
    pub removed: usize,
    /// The bytes that replace the removed bytes.
    pub inserted: Bytes,
}

impl Record {
    /// Identifies this edition of this host's details.
    pub fn fingerprint(&self) -> u64 {
        let hash = Sha256::new()
            .chain_update(self.address.as_str())
            .chain_update(self.edition.to_be_bytes())
            .finalize();
        u64::from_be_bytes(std::array::from_fn(|at| hash[at]))
    }

    /// Returns the patch from `before` to this entry, unless more than the details differs.
    pub fn patch_from(&self, before: &Self) -> Option<DetailsPatch> {
        if self.standing != before.standing || self.controller != before.controller {
            return None;
        }

        let is_same = |(old, new): &(&u8, &u8)| old == new;
        let at = zip(&before.details, &self.details).take_while(is_same).count();
        let old = &before.details[at..];
        let new = self.details.slice(at..);
        let kept = zip(old.iter().rev(), new.iter().rev())
            .take_while(is_same)
            .count();

        Some(DetailsPatch {
            base: before.fingerprint(),
            edition: self.edition,
            at,
            removed: old.len() - kept,
            inserted: new.slice(..new.len() - kept),
        })
    }

    /// Returns this entry after `patch`, unless the patch does not fit its details.
    pub fn patched(&self, patch: &DetailsPatch) -> Option<Self> {
        let (start, rest) = self.details.split_at_checked(patch.at)?;
        let details = [start, &patch.inserted, rest.get(patch.removed..)?].concat();

        (details.len() <= DETAILS_LEN_MAX).then(|| Self {
            edition: patch.edition,
            details: details.into(),
            ..self.clone()
        })
    }
}

impl Standing {
    fn to_wire(self) -> u64 {
        self as u64
    }

    fn from_wire(number: u64) -> Self {
        match number {
            0 => Self::Alive,
            2 => Self::Leaving,
            3 => Self::Gone,
            // Also a status of a later version.
            _ => Self::Suspect,
        }
    }
}

impl Heartbeat {
    /// Encodes the heartbeat.
    pub fn encode(&self) -> Bytes {
        let flags = [self.controller, self.standing != Standing::Alive, self.wants_all];
        let len = 6 + flags.into_iter().map(u64::from).sum::<u64>();
        let mut out = Writer::new(len, self.details.len());
        out.number("e", self.edition);
        out.number("n", self.number);
        out.number("v", VERSION);
        if self.wants_all {
            out.flag("all", true);
        }
        out.truncated_text("from", self.address.as_str());
        if self.standing != Standing::Alive {
            out.number("stand", self.standing.to_wire());
        }
        out.truncated_text("region", &self.region);
        if self.controller {
            out.flag("control", true);
        }
        out.bytes("details", &self.details);
        out.finish()
    }

    /// Decodes a heartbeat of this or another version.
    ///
    /// # Errors
    /// [`EnvelopeError`]
    pub fn decode(bytes: &Bytes) -> Result<Self, EnvelopeError> {
        let fields = Reader::new(bytes)?;
        Ok(Self {
            address: fields.required("from", fields.address("from")?)?,
            number: fields.required("n", fields.number("n")?)?,
            edition: fields.required("e", fields.number("e")?)?,
            details: fields
                .short_bytes("details", DETAILS_LEN_MAX)?
                .unwrap_or_default(),
            controller: fields.flag("control")?.unwrap_or_default(),
            region: fields.required("region", fields.text("region")?)?,
            standing: fields
                .number("stand")?
                .map_or(Standing::Alive, Standing::from_wire),
            wants_all: fields.flag("all")?.unwrap_or_default(),
        })
    }
}

impl Digest {
    /// How far its number is ahead of the previous digest's. A digest with patches skips a number, and a receiver takes any other
    /// step for a gap.
    pub fn step(&self) -> u64 {
        1 + u64::from(!self.patches.is_empty())
    }

    /// Encodes the digest.
    pub fn encode(&self) -> Bytes {
        let details: usize = self.hosts.iter().map(|host| host.details.len()).sum();
        let len = 5 + u64::from(self.all) + u64::from(!self.patches.is_empty());

        let mut out = Writer::new(len, details + 64 * (self.hosts.len() + self.patches.len()));
        out.number("n", self.number);
        out.number("v", VERSION);
        out.truncated_text("by", self.by.as_str());
        if self.all {
            out.flag("all", true);
        }
        out.array("hosts", &self.hosts, write_record);
        out.truncated_text("region", &self.region);
        if !self.patches.is_empty() {
            out.array("patches", &self.patches, write_patch);
        }
        out.finish()
    }

    /// Decodes a digest of this or another version.
    ///
    /// # Errors
    /// [`EnvelopeError`]
    pub fn decode(bytes: &Bytes) -> Result<Self, EnvelopeError> {
        let fields = Reader::new(bytes)?;
        Ok(Self {
            by: fields.required("by", fields.address("by")?)?,
            region: fields.required("region", fields.text("region")?)?,
            number: fields.required("n", fields.number("n")?)?,
            all: fields.flag("all")?.unwrap_or_default(),
            hosts: fields.array("hosts", HOSTS_MAX, |cbor| read_element(cbor, read_record))?,
            patches: fields.array("patches", HOSTS_MAX, |cbor| read_element(cbor, read_patch))?,
        })
    }
}

fn write_record(cbor: &mut Encoder<Vec<u8>>, record: &Record) -> Result<(), Error<Infallible>> {
    cbor.array(5)?
        .str(record.address.as_str())?
        .u64(record.standing.to_wire())?
        .u64(record.edition)?
        .bytes(&record.details)?
        .bool(record.controller)?;
    Ok(())
}

fn write_patch(cbor: &mut Encoder<Vec<u8>>, patch: &DetailsPatch) -> Result<(), Error<Infallible>> {
    cbor.array(5)?
        .u64(patch.base)?
        .u64(patch.edition)?
        .u64(patch.at as u64)?
        .u64(patch.removed as u64)?
        .bytes(&patch.inserted)?;
    Ok(())
}

/// Reads an array whose first five elements are known. Later versions may append more.
fn read_element<T>(cbor: &mut Decoder<'_>, read: fn(&mut Decoder<'_>) -> Option<T>) -> Option<T> {
    let len = cbor.array().ok().flatten().filter(|len| *len >= 5)?;
    let entry = read(cbor)?;
    (5..len).try_for_each(|_| cbor.skip()).ok()?;
    Some(entry)
}

fn read_record(cbor: &mut Decoder<'_>) -> Option<Record> {
    let address = cbor.str().ok().filter(|text| text.len() <= TEXT_LEN_MAX)?;
    Some(Record {
        address: Address::parse(address).ok()?,
        standing: Standing::from_wire(cbor.u64().ok()?),
        edition: cbor.u64().ok()?,
        details: read_details(cbor)?,
        controller: cbor.bool().ok()?,
    })
}

fn read_patch(cbor: &mut Decoder<'_>) -> Option<DetailsPatch> {
    Some(DetailsPatch {
        base: cbor.u64().ok()?,
        edition: cbor.u64().ok()?,
        at: cbor.u16().ok()?.into(),
        removed: cbor.u16().ok()?.into(),
        inserted: read_details(cbor)?,
    })
}

fn read_details(cbor: &mut Decoder<'_>) -> Option<Bytes> {
    let bytes = cbor.bytes().ok().filter(|bytes| bytes.len() <= DETAILS_LEN_MAX)?;
    Some(Bytes::copy_from_slice(bytes))
}
