//! The form in which a host stores a recording: format 2, which is a file of format 1 that is sealed as a whole.
//!
//! Only hosts write this format. The admin API and `weft replay --download` give out format 1.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use weft_secrets::{Context, Keyring, Recipient, SealError, Sealed};

/// The version of a sealed file.
pub const VERSION: u32 = 2;

/// The key with which a host seals its recordings.
pub(super) struct SealingKey {
    pub(super) recipient: Recipient,
    /// The file that contains its private half.
    pub(super) file: PathBuf,
}

/// A sealed file.
#[derive(Debug, Serialize, Deserialize)]
pub struct SealedFile {
    version: u32,
    /// The id of the recording.
    pub id: String,
    /// The host's file with the key, so that the folder of a stopped host can be read without a flag.
    pub key_file: PathBuf,
    /// The id of the key.
    pub key: String,
    text: String,
}

impl SealedFile {
    /// Seals `content`, which is the recording `id` as a file of format 1.
    pub(super) fn new(id: &str, content: &[u8], key: &SealingKey) -> Result<Self, SealError> {
        let Sealed { key: key_id, text } = key.recipient.seal_bytes(&context(id), content)?;
        Ok(Self {
            version: VERSION,
            id: id.to_owned(),
            // JSON has no form for a path that is not UTF-8.
            key_file: key.file.to_string_lossy().into_owned().into(),
            key: key_id,
            text,
        })
    }

    /// Reads `document` if it is a sealed file.
    pub fn of(document: &Json) -> Option<Self> {
        Self::deserialize(document)
            .ok()
            .filter(|file| file.version == VERSION)
    }

    /// Returns the file of format 1, if one of `keyrings` has the key and the file is intact.
    pub fn open<'k>(&self, keyrings: impl IntoIterator<Item = &'k Keyring>) -> Option<Vec<u8>> {
        let sealed = Sealed {
            key: self.key.clone(),
            text: self.text.clone(),
        };
        let mut keyrings = keyrings.into_iter();
        keyrings.find_map(|keys| keys.open_bytes(&context(&self.id), &sealed).ok())
    }
}

/// An id is never the name of a secret, and the credentials within a recording have the version 0.
fn context(id: &str) -> Context<'_> {
    Context {
        name: id,
        version: VERSION.into(),
    }
}
