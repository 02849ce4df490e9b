//! Looking into the stores of an app.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// An operation on a store, as the actors of an app see it.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct StoreRequest {
    /// Name of the app. A short name works if it is unique.
    pub app: String,
    /// Name of the provider, if the app uses several of the capability.
    pub provider: Option<String>,
    /// The bucket or container. By default the only one; for a write to an empty store, `default`.
    pub bucket: Option<String>,
    /// What to do.
    pub operation: StoreOperation,
}

/// What to do with a store.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "kebab-case", deny_unknown_fields)]
pub enum StoreOperation {
    /// Reads the value of a key.
    Get {
        /// The key.
        key: String,
    },
    /// Sets a key.
    Set {
        /// The key.
        key: String,
        /// Its value in base64.
        value: String,
    },
    /// Deletes a key.
    Delete {
        /// The key.
        key: String,
    },
    /// Lists up to 1000 keys.
    ListKeys {
        /// The `cursor` of the previous page.
        cursor: Option<String>,
    },
    /// Runs a statement that actors may run.
    Sql {
        /// The statement.
        statement: String,
    },
    /// Lists up to 1000 objects.
    ListObjects {
        /// Only those whose names begin with it.
        #[serde(default)]
        prefix: String,
        /// The `cursor` of the previous page.
        cursor: Option<String>,
    },
    /// Writes an object, and creates its container if necessary.
    PutObject {
        /// Its name.
        name: String,
        /// Its content in base64.
        value: String,
    },
}

/// The result of an operation on a store. Fields that it does not have are null or empty.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct StoreResult {
    /// The value in base64, if the key exists.
    pub value: Option<String>,
    /// The keys or objects.
    pub names: Vec<String>,
    /// Continues the list, if there may be more.
    pub cursor: Option<String>,
    /// The columns of a statement's result.
    pub columns: Vec<String>,
    /// Its rows. Bytes are `\x` and hexadecimal digits.
    pub rows: Vec<Vec<serde_json::Value>>,
}
