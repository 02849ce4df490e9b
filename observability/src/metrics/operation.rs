//! Attribute values for what actors call: other actors, and operations of capabilities.
//!
//! Owns closed sets of values, so that a metric has a known number of series. Must not know who serves the calls.

/// The distance of a call from an actor to another actor, or to a store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CallPath {
    /// Served by the same host.
    Local,
    /// To another host of this zone.
    Zone,
    /// To another zone of this region.
    Region,
    /// To another region.
    Far,
}

impl CallPath {
    pub const ALL: [Self; 4] = [Self::Local, Self::Zone, Self::Region, Self::Far];

    /// The value of the attribute `weft.call.path`, for spans too.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Local => "local",
            Self::Zone => "zone",
            Self::Region => "region",
            Self::Far => "far",
        }
    }
}

/// Defines [`Operation`] by one row for each: its name, its capability and its name within that.
macro_rules! operations {
    ($($name:ident => ($capability:literal, $operation:literal),)+) => {
        /// An operation of a capability.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Operation {
            $($name,)+
        }

        impl Operation {
            pub const ALL: [Self; [$($operation),+].len()] = [$(Self::$name),+];

            /// The value of the attribute `weft.capability`, for spans too.
            pub const fn capability(self) -> &'static str {
                match self {
                    $(Self::$name => $capability,)+
                }
            }

            /// The value of the attribute `weft.operation`, for spans too. Unique within its capability.
            pub const fn as_str(self) -> &'static str {
                match self {
                    $(Self::$name => $operation,)+
                }
            }
        }
    };
}

// Keep the operations of a capability together, because `docs/reference/metrics.md` lists them in this order.
operations! {
    KeyValueGet => ("key-value", "get"),
    KeyValueSet => ("key-value", "set"),
    KeyValueDelete => ("key-value", "delete"),
    KeyValueExists => ("key-value", "exists"),
    KeyValueListKeys => ("key-value", "list-keys"),
    KeyValueIncrement => ("key-value", "increment"),
    KeyValueSwap => ("key-value", "swap"),
    KeyValueGetMany => ("key-value", "get-many"),
    KeyValueSetMany => ("key-value", "set-many"),
    KeyValueDeleteMany => ("key-value", "delete-many"),
    KeyValueExpire => ("key-value", "expire"),
    KeyValueTimeLeft => ("key-value", "time-left"),
    JobEnqueue => ("jobs", "enqueue"),
    SqlQuery => ("sql", "query"),
    SqlExecute => ("sql", "execute"),
    SqlBatch => ("sql", "batch"),
    SqlBegin => ("sql", "begin"),
    SqlCommit => ("sql", "commit"),
    SqlRollback => ("sql", "rollback"),
    SqlConnect => ("sql", "connect"),
    RedisConnect => ("redis", "connect"),
    RedisCommand => ("redis", "command"),
    SocketsResolve => ("sockets", "resolve"),
    HttpRequest => ("http-client", "request"),
    BlobCreateContainer => ("blob-store", "create-container"),
    BlobDeleteContainer => ("blob-store", "delete-container"),
    BlobContainerInfo => ("blob-store", "container-info"),
    BlobListObjects => ("blob-store", "list-objects"),
    BlobClear => ("blob-store", "clear"),
    BlobObjectInfo => ("blob-store", "object-info"),
    BlobRead => ("blob-store", "read"),
    BlobWrite => ("blob-store", "write"),
    BlobDeleteObjects => ("blob-store", "delete-objects"),
    BlobCopyObject => ("blob-store", "copy-object"),
    BlobMoveObject => ("blob-store", "move-object"),
    SecretsGet => ("secrets", "get"),
    SecretsReveal => ("secrets", "reveal"),
    MessagingPublish => ("messaging", "publish"),
    MessagingRequest => ("messaging", "request"),
    PasswordsHash => ("passwords", "hash"),
    PasswordsVerify => ("passwords", "verify"),
    PasswordsDerive => ("passwords", "derive"),
}

/// Whether an actor read or wrote the bytes of an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ObjectBytes {
    Read,
    Written,
}

impl ObjectBytes {
    pub const ALL: [Self; 2] = [Self::Read, Self::Written];

    /// The operation that transfers these bytes.
    pub const fn operation(self) -> Operation {
        match self {
            Self::Read => Operation::BlobRead,
            Self::Written => Operation::BlobWrite,
        }
    }
}

/// How an operation of a capability ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OperationOutcome {
    Ok,
    /// The guest got an error, or its invocation ended before the response.
    Error,
}

impl OperationOutcome {
    pub const ALL: [Self; 2] = [Self::Ok, Self::Error];

    /// The value of the attribute `weft.outcome`.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Error => "error",
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// These words distinguish the series.
    #[test]
    fn every_operation_has_a_unique_index_and_name() {
        let words: BTreeSet<_> = Operation::ALL
            .iter()
            .map(|operation| (operation.capability(), operation.as_str()))
            .collect();
        assert_eq!(words.len(), Operation::ALL.len());
        let capabilities: BTreeSet<_> = words.iter().map(|(capability, _)| capability).collect();
        let groups = Operation::ALL.chunk_by(|one, next| one.capability() == next.capability());
        assert_eq!(groups.count(), capabilities.len());
    }
}
