//! Operator access to the stores of an app.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// An operation on a store, as the actors of an app see it.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct StoreRequest {
    /// Name of the app. A short name works if it is unique.
    pub app: String,
    /// Name of the provider. Required if the app uses several providers of the capability.
    pub provider: Option<String>,
    /// The bucket or container. It can be omitted if there is only one. A write to an empty store uses `default`.
    pub bucket: Option<String>,
    /// The operation to run.
    pub operation: StoreOperation,
}

/// An operation on a store.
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
    /// Runs an SQL statement, with the same restrictions as for actors.
    Sql {
        /// The statement.
        statement: String,
    },
    /// Lists up to 1000 objects.
    ListObjects {
        /// Only objects whose names start with this prefix.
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

/// The result of an operation on a store. Fields that do not apply to the operation are null or empty.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct StoreResult {
    /// The value in base64, if the key exists.
    pub value: Option<String>,
    /// The keys or objects.
    pub names: Vec<String>,
    /// The cursor for the next page, if there may be more entries.
    pub cursor: Option<String>,
    /// The columns of a statement's result.
    pub columns: Vec<String>,
    /// The rows of a statement's result. Binary values are written as `\x` followed by hexadecimal digits.
    pub rows: Vec<Vec<serde_json::Value>>,
}

/// Names an object in a blob store of an app.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ObjectQuery {
    /// Name of the app. A short name works if it is unique.
    pub app: String,
    /// Name of the provider. Required if the app uses several blob stores.
    pub provider: Option<String>,
    /// The container. It can be omitted if there is only one. A write to an empty store uses `default`.
    pub container: Option<String>,
    /// Name of the object.
    pub name: String,
}
