//! Compares the JetStream bucket that a key-value provider asks for with the bucket that exists.
//!
//! All apps use the same bucket by default, and the first one decides its settings.

use weft_compose::Capability;
use weft_compose::record::ProviderRecord;
use weft_nats::{BucketOptions, Storage, find_bucket};

use super::options::text;
use super::reach::Reach;
use super::{LatticeContext, nats};

/// How an existing bucket differs from the bucket that a provider asks for. Each entry is a clause about the bucket.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Differences {
    /// Differences by which the provider would lose data that it expects to keep, or could not use the bucket.
    pub dangerous: Vec<String>,
    /// All other differences.
    pub harmless: Vec<String>,
}

/// Whether `record` is a key-value provider on NATS whose bucket other providers can use too.
pub fn has_bucket(record: &ProviderRecord) -> bool {
    (record.capability, record.backend.as_str()) == (Capability::KeyValue, "nats")
        && !record.uses_lattice_servers()
}

/// Compares the bucket of `record`, whose secrets are expanded, with its settings. `others` are the deployed providers. Returns
/// `None` if the bucket does not exist, or if its server is unavailable.
pub async fn compare(record: &ProviderRecord, others: &[&ProviderRecord]) -> Option<Differences> {
    let (options, wanted) = (
        nats::options(record, &LatticeContext::default()).ok()?,
        nats::bucket(record).ok()?,
    );
    Reach::of(record).check_files().ok()?;
    let mut found = find_bucket(&options, &wanted.name).await.ok()??;
    // A bucket of Weft 0.3 does not say who has asked for its TTL.
    let others = others
        .iter()
        .filter(|other| has_bucket(other))
        .filter_map(|other| nats::bucket(other).ok());
    let asking: Vec<_> = others
        .filter(|other| other.name == found.name && other.ttl == found.ttl)
        .filter_map(|other| other.app)
        .collect();
    let own = asking.iter().find(|app| Some(*app) == wanted.app.as_ref());
    found.app = found.app.or_else(|| own.or(asking.first()).cloned());
    Some(differences(&wanted, &found, |key| text(record, key).is_some()))
}

/// `is_set` says whether the provider names a setting, and does not merely have its default.
fn differences(wanted: &BucketOptions, found: &BucketOptions, is_set: impl Fn(&str) -> bool) -> Differences {
    let mut all = Differences::default();
    let mut add = |is_dangerous, clause: String| {
        let list = if is_dangerous {
            &mut all.dangerous
        } else {
            &mut all.harmless
        };
        list.push(format!("the bucket {} {clause}", found.name));
    };
    if found.replicas != wanted.replicas && is_set("replicas") {
        let clause = format!(
            "has `replicas: {}` instead of {}",
            found.replicas, wanted.replicas
        );
        add(found.replicas < wanted.replicas, clause);
    }
    match (found.storage, wanted.storage) {
        (Storage::Memory, Storage::File) => add(true, "is stored in memory instead of files".to_owned()),
        (Storage::File, Storage::Memory) => add(false, "is stored in files instead of memory".to_owned()),
        _ => {}
    }
    if let (Some(ttl), None) = (found.ttl, wanted.ttl) {
        match found.app.as_ref().filter(|app| Some(*app) != wanted.app.as_ref()) {
            Some(app) => add(
                true,
                format!("deletes values after {ttl:?}, because {app} has asked for that"),
            ),
            None => add(false, format!("deletes values after {ttl:?}")),
        }
    }
    if let Some(ttl) = wanted.ttl.filter(|_| wanted.ttl != found.ttl) {
        add(true, format!("was not created with a TTL of {ttl:?}"));
    }
    if found.bytes_max != wanted.bytes_max {
        let limit = |bytes| format!("is limited to {bytes} bytes");
        add(
            false,
            found
                .bytes_max
                .map_or_else(|| "has no limit of its size".to_owned(), limit),
        );
    }
    all
}
