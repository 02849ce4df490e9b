//! Pictures of the shop's products, scaled down in Wasm and stored in a key-value store.

weft_sdk::bindings!({
    world: "shop:images/images",
    path: ["../wit", "wit"],
});

mod thumbnail;

use exports::shop::api::images::{Error, Guest, Picture};
use sha2::{Digest as _, Sha256};
use weft_sdk::{StoreError, kv};

struct Images;

export!(Images);

/// The bucket to open in the linked store.
const BUCKET: &str = "default";
/// The longest edge of a stored picture: a card on the page is 320 CSS pixels wide at most, doubled for dense screens.
const KEPT_EDGE_MAX: u32 = 640;
/// Ids are 128 bits long, so that two pictures never get the same id by chance.
const ID_BYTES_LEN: usize = 16;

impl Guest for Images {
    fn thumbnail(bytes: Vec<u8>, max_edge: u32) -> Result<Vec<u8>, String> {
        thumbnail::of(&bytes, max_edge)
    }

    fn put(bytes: Vec<u8>) -> Result<String, Error> {
        let kept = thumbnail::of(&bytes, KEPT_EDGE_MAX).map_err(Error::Invalid)?;
        let id = id(&kept);
        kv::open(BUCKET)?.set(&id, &kept)?;
        Ok(id)
    }

    fn get(id: String) -> Result<Option<Picture>, Error> {
        let found = kv::open(BUCKET)?.get(&id)?;
        Ok(found.map(|bytes| Picture {
            media_type: thumbnail::media_type(&bytes).to_owned(),
            bytes,
        }))
    }
}

fn id(bytes: &[u8]) -> String {
    let digest = Sha256::digest(bytes);
    digest[..ID_BYTES_LEN]
        .iter()
        .map(|byte| format!("{byte:02x}"))
        .collect()
}

impl From<StoreError> for Error {
    fn from(error: StoreError) -> Self {
        Self::Unavailable(format!("the store of pictures failed: {error}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_same_picture_has_the_same_id() {
        assert_eq!(id(b""), "e3b0c44298fc1c149afbf4c8996fb924");
        assert_ne!(id(b"one"), id(b"other"));
    }
}
