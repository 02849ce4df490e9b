//! The recorded forms of the types of key-value stores.

use serde_json::Value as Json;
use weft_capabilities::{Bucket, KeyUpdate, KeyValueError, Page, Swap, Updated};

use super::{Fields, Out, Put, Take, convert, enums, structs};

impl Put for Bucket {
    fn put(&self, out: &mut Out) {
        self.name().put(out);
    }
}

structs!(Page { keys, cursor });
enums! {
    Swap { Done, Changed(value) };
    Updated { Done, Skipped, Sum(sum) };
    KeyUpdate { Set { value, ttl }, Swap { expected, new, ttl }, Increment { delta, ttl }, Expire { ttl }, DeleteIf { expected } };
    KeyValueError {
        NoSuchStore, AccessDenied, EmptyKey, TooLarge { what, len, len_max }, NotANumber { key }, OutOfRange { key },
        Full { bytes_max }, Overloaded, Closed, Unavailable(message), Backend(source)
    };
}
