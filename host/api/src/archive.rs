//! Raw records of the control store, for exporting and importing a whole lattice.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Which stored records to return.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct RecordQuery {
    /// Only records whose keys come after this one.
    pub after: Option<String>,
}

/// A raw record of the control store. In an archive, each line of `records.jsonl` contains one record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct StoredRecord {
    /// Key of the record.
    pub key: String,
    /// Value of the record: JSON, exactly as it is stored.
    pub value: String,
    /// Whether `value` is encoded in base64, because the stored bytes are not JSON. Omitted if false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub base64: bool,
    /// Index of the change that wrote the record last.
    pub modified: u64,
}

/// One page of the control store's records.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct StoredRecords {
    /// Id of the control store.
    pub store: String,
    /// Index at which the records were read.
    pub index: u64,
    /// The records, in the order of their keys.
    pub records: Vec<StoredRecord>,
    /// Whether there are records after these.
    pub more: bool,
}

/// Replaces the records of the control store with the records from an archive.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Import {
    /// Id of the control store that the records were exported from. Hosts with a copy of that store adopt the records.
    pub store: String,
    /// Index at which the records were read.
    pub index: u64,
    /// All records, in the order of their keys.
    #[serde(default)]
    pub records: Vec<StoredRecord>,
    /// Import even if the controller or another host has other records, which are then discarded.
    #[serde(default)]
    pub replace: bool,
    /// Import even if running actors then no longer reach their data, because the archive names other stores.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub no_copy: bool,
    /// Only check whether the records may be replaced; `records` can be left out.
    #[serde(default)]
    pub dry_run: bool,
}

/// The result of an import.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Imported {
    /// Number of records that were imported.
    pub records: u64,
    /// Number of records before the import. They are saved as `control.redb.before` in the controller's data folder.
    pub replaced: u64,
    /// Index of the control store that includes the change.
    pub index: u64,
    /// Root keys that the controller lacks. It cannot decrypt the secrets that are sealed to them.
    pub missing_keys: Vec<MissingKey>,
    /// Notes for the operator about providers' data, such as records that were adjusted to the current location of a
    /// file.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
}

/// A root key that a host does not have.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct MissingKey {
    /// Id of the root key.
    pub id: String,
    /// Full names of the secrets that are sealed to it.
    pub secrets: Vec<String>,
}
