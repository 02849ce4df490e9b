//! Backends on NATS: [`NatsKeyValue`], key-value in a JetStream bucket; [`NatsBlobStore`], objects in the NATS object
//! store; [`NatsMessaging`], messaging on core NATS; and [`JetStreamMessaging`], messaging that stores messages until
//! they are handled.
//!
//! Owns the connection of a provider to NATS, and the requests to JetStream. It must not know its callers, nor the
//! traffic of the lattice, which has its own connections. [`lattice`] puts stores on the same servers.
//!
//! It does not use the requests of `async_nats`, nor its JetStream client, which is built on them: an unanswered
//! request stays in the client's table for the client's lifetime. Here, a cancelled request leaves the table
//! ([`replies`]), and JetStream needs only a handful of messages ([`jetstream`]).

mod blob_store;
mod connect;
mod deliveries;
mod error;
mod forward;
mod jetstream;
mod key_value;
pub mod lattice;
mod link;
mod listing;
mod messaging;
mod pull;
mod replies;
mod settings;
mod subjects;
mod walk;

pub use crate::blob_store::{NatsBlobStore, ObjectOptions, find_containers};
pub use crate::connect::{Auth, NatsOptions};
pub use crate::error::OpenError;
pub use crate::jetstream::Storage;
pub use crate::key_value::{BackupFile, BucketOptions, NOTES_NAMESPACE, NatsKeyValue, find_bucket};
pub use crate::messaging::NatsMessaging;
pub use crate::messaging::durable::{JetStreamMessaging, StreamOptions};
pub use crate::settings::{StreamLimits, find_stream};
