//! Options of providers on NATS, read from their records.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use weft_capabilities::{Messaging, Scope, error_chain};
use weft_compose::record::ProviderRecord;
use weft_compose::units::parse_size;
use weft_nats::{
    Auth, BucketOptions, JetStreamMessaging, NatsOptions, ObjectOptions, Storage, StreamOptions,
};

use super::lattice_store::{Admission, LatticeStore, with_derived_names};
use super::options::{number, object_bytes, text, ttl, url};
use super::reach::Reach;
use super::{InvalidOptions, LatticeContext};

/// The server's addresses, and the credentials.
pub(super) fn options(record: &ProviderRecord, lattice: &LatticeContext) -> Result<NatsOptions, String> {
    if let Some(store) = LatticeStore::of(record, lattice.servers.as_ref()) {
        return store.options(if record.capability.is_store() {
            Admission::WhileOpen
        } else {
            Admission::Always
        });
    }
    let mut options = NatsOptions::new("");
    options.urls = url(record)?.split_whitespace().map(str::to_owned).collect();
    options.auth = match ["creds", "nkey", "token"].map(|key| text(record, key)) {
        [None, None, None] => Auth::Address,
        [Some(path), None, None] => Auth::Credentials(PathBuf::from(path)),
        [None, Some(seed), None] => Auth::Nkey(seed.to_owned()),
        [None, None, Some(token)] => Auth::Token(token.to_owned()),
        _ => return Err("creds, nkey and token are mutually exclusive: set only one of them".to_owned()),
    };
    options.ca_file = text(record, "caFile").map(PathBuf::from);
    options.api_prefix = match ["domain", "apiPrefix"].map(|key| text(record, key)) {
        [Some(domain), None] => Some(format!("$JS.{domain}.API")),
        [None, prefix] => prefix.map(str::to_owned),
        _ => return Err("domain and apiPrefix are mutually exclusive: set only one of them".to_owned()),
    };
    if let Some(ms) = number(record, "timeoutMs")? {
        options.timeout = Duration::from_millis(ms);
    }
    Ok(options)
}

/// The bucket of a key-value store.
pub(super) fn bucket(record: &ProviderRecord) -> Result<BucketOptions, String> {
    let mut bucket = BucketOptions::default();
    if let Some(name) = text(record, "bucket") {
        bucket.name = name.to_owned();
    }
    if let Some(replicas) = number(record, "replicas")? {
        bucket.replicas = usize::try_from(replicas).unwrap_or(usize::MAX);
    }
    bucket.app = Some(record.name.app_name().to_string());
    bucket.storage = storage(record)?;
    bucket.ttl = ttl(record)?;
    bucket.bytes_max = bytes_max(record)?;
    Ok(bucket)
}

/// The buckets of a blob store.
pub(super) fn objects(record: &ProviderRecord) -> Result<ObjectOptions, String> {
    let mut objects = ObjectOptions {
        storage: storage(record)?,
        bytes_max: bytes_max(record)?,
        ..ObjectOptions::default()
    };
    if let Some(prefix) = text(record, "prefix") {
        objects.prefix = prefix.to_owned();
    }
    if let Some(replicas) = number(record, "replicas")? {
        objects.replicas = usize::try_from(replicas).unwrap_or(usize::MAX);
    }
    if let Some(bytes) = object_bytes(record)? {
        objects.object_size_max = bytes;
    }
    Ok(objects)
}

/// The stream of a messaging provider.
pub(super) fn stream(record: &ProviderRecord) -> Result<StreamOptions, String> {
    let mut stream = StreamOptions {
        app: Some(Scope::scoped(record.name.namespace(), record.name.app())),
        storage: storage(record)?,
        ..StreamOptions::default()
    };
    if let Some(name) = text(record, "stream") {
        stream.name = name.to_owned();
    }
    if let Some(subjects) = text(record, "subjects") {
        stream.subjects = subjects.split_whitespace().map(str::to_owned).collect();
    }
    if let Some(replicas) = number(record, "replicas")? {
        stream.replicas = usize::try_from(replicas).unwrap_or(usize::MAX);
    }
    if let Some(mib) = number(record, "maxMiB")? {
        stream.bytes_max = mib.saturating_mul(1 << 20);
    }
    if let Some(hours) = number(record, "maxAgeHours")? {
        stream.age_max = Duration::from_secs(hours.saturating_mul(3_600));
    }
    if let Some(deliveries) = number(record, "maxDeliver")? {
        stream.deliveries_max = u32::try_from(deliveries).unwrap_or(u32::MAX);
    }
    if let Some(ms) = number(record, "ackWaitMs")? {
        stream.ack_wait = Duration::from_millis(ms);
    }
    Ok(stream)
}

/// Connects to the stream of a `jetstream` provider that is not deployed any more, without creating that stream.
///
/// # Errors
/// An option of `record`, whose secrets are expanded, cannot be used.
pub fn open_former_broker(
    record: &ProviderRecord,
    lattice: &LatticeContext,
) -> Result<Arc<dyn Messaging>, InvalidOptions> {
    Reach::of(record).check_files().map_err(InvalidOptions)?;
    let record = &*with_derived_names(record, lattice).map_err(InvalidOptions)?;
    let broker = JetStreamMessaging::open_former(
        &options(record, lattice).map_err(InvalidOptions)?,
        stream(record).map_err(InvalidOptions)?,
    );
    Ok(Arc::new(
        broker.map_err(|error| InvalidOptions(error_chain(&error)))?,
    ))
}

fn bytes_max(record: &ProviderRecord) -> Result<Option<u64>, String> {
    let size = |text: &str| {
        let bytes = parse_size(text).ok().filter(|bytes| *bytes > 0);
        bytes.ok_or_else(|| format!("maxBytes is `{text}`, expected a size such as 512MiB"))
    };
    text(record, "maxBytes").map(size).transpose()
}

fn storage(record: &ProviderRecord) -> Result<Storage, String> {
    match text(record, "storage") {
        None | Some("file") => Ok(Storage::File),
        Some("memory") => Ok(Storage::Memory),
        Some(other) => Err(format!("storage is `{other}`, expected file or memory")),
    }
}
