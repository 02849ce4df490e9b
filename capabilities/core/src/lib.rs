//! Capabilities: a trait for each, and the in-memory backends.
//!
//! Owns the traits, their limits and errors, and the conformance suites that every backend runs (feature
//! `test-util`). It must not know guests' interfaces, manifests or links: the host adapts those to these traits.
//!
//! Read next: [`key_value`], [`sql`], [`blob_store`], [`messaging`], and [`ordered`], which turns any ordered map into
//! a key-value backend.

pub mod blob_store;
#[cfg(feature = "test-util")]
pub mod conformance;
pub mod key_value;
pub mod memory;
pub mod messaging;
pub mod ordered;
pub mod queue;
mod reachability;
pub mod refusal;
pub mod sql;
pub mod supervised;
mod usage;

pub use blob_store::{
    BlobError, BlobRead, BlobStore, BlobWriter, Container, ContainerInfo, Listing, Object, ObjectInfo,
    ObjectPage,
};
pub use futures::future::BoxFuture;
pub use key_value::{
    Bucket, Change, Changes, KeyUpdate, KeyValue, KeyValueError, Page, Swap, Updated, Watch,
};
pub use memory::{MemoryBlobStore, MemoryKeyValue};
pub use messaging::{Delivery, Listen, MemoryMessaging, Message, Messaging, MessagingError, Scope};
pub use reachability::Reachability;
pub use sql::tables::{SqlTables, TablesError};
pub use sql::{Executed, Rows, Sql, SqlError, SqlTransaction, SqlValue};
pub use usage::Usage;
pub use weft_util::{Backoff, error_chain, find_cause};
