//! The numeric cursors of `wasi:keyvalue` 0.2.0-draft.
//!
//! A store continues a listing after a key, but this draft has only a number for that. The number is therefore a hash of the
//! key, and the host remembers the keys of recent numbers. A host that does not know a number searches the bucket for its
//! key. Numbers below [`PAGES_MAX`] count pages from the start. Stored recordings contain such numbers, so
//! their replays return them.

use std::collections::HashMap;
use std::sync::LazyLock;

use parking_lot::Mutex;
use sha2::{Digest as _, Sha256};
use weft_capabilities::key_value::{Bucket, KeyValueError, Page};

use super::{BucketRef, DRAFT2, NumberedPage, PAGE_LEN};
use crate::tape::stores::{counts_pages, cursor_of_key, key_of_cursor};

/// The most pages that the host reads to find a cursor that it does not remember.
const PAGES_MAX: u64 = 1_000;
/// The highest bit of a hashed cursor. A cursor has 53 bits, so it survives as a number in JSON and JavaScript.
const HASHED: u64 = 1 << 52;
/// The host remembers at least this many cursors, and at most twice as many. A key has up to 1 KiB.
const REMEMBERED_LEN: usize = 4_096;

static REMEMBERED: LazyLock<Mutex<Remembered>> = LazyLock::new(Mutex::default);

/// The keys after which recent pages have ended.
#[derive(Default)]
struct Remembered {
    newer: HashMap<u64, String>,
    older: HashMap<u64, String>,
}

impl Remembered {
    fn insert(&mut self, cursor: u64, key: String) {
        if self.newer.len() >= REMEMBERED_LEN {
            self.older = std::mem::take(&mut self.newer);
        }
        self.newer.insert(cursor, key);
    }

    /// The key of a cursor, unless the cursor belongs to another bucket.
    fn key(&self, bucket: &Bucket, cursor: u64) -> Option<String> {
        let key = self.newer.get(&cursor).or_else(|| self.older.get(&cursor))?;
        (hashed(bucket, key) == cursor).then(|| key.clone())
    }
}

fn hashed(bucket: &Bucket, key: &str) -> u64 {
    let hash = Sha256::new()
        .chain_update(bucket.to_string())
        .chain_update([0])
        .chain_update(key)
        .finalize();
    let number = hash
        .iter()
        .take(7)
        .fold(0, |number, byte| number << 8 | u64::from(*byte));
    HASHED | (number % HASHED)
}

/// Reads the page at `cursor`, which is 0 for the first page.
pub(super) async fn page(at: &BucketRef, cursor: u64) -> Result<NumberedPage, KeyValueError> {
    let Page { keys, cursor: last } = if cursor < PAGES_MAX {
        counted_page(at, cursor).await?
    } else {
        let key = match key_of_cursor(cursor, || REMEMBERED.lock().key(&at.bucket, cursor)).await {
            Some(key) => key,
            None => search(at, cursor).await?,
        };
        at.store.list_keys(&at.bucket, Some(&key), PAGE_LEN).await?
    };
    let next = match last {
        None => None,
        Some(_) if cursor < PAGES_MAX - 1 && counts_pages() => Some(cursor + 1),
        Some(key) => {
            let remember = || {
                let next = hashed(&at.bucket, &key);
                REMEMBERED.lock().insert(next, key.clone());
                next
            };
            Some(cursor_of_key(&key, remember).await)
        }
    };
    Ok(NumberedPage { keys, cursor: next })
}

async fn counted_page(at: &BucketRef, number: u64) -> Result<Page, KeyValueError> {
    let mut page = at.store.list_keys(&at.bucket, None, PAGE_LEN).await?;
    for _ in 0..number {
        let Some(last) = page.cursor else {
            return Ok(Page::default());
        };
        page = at.store.list_keys(&at.bucket, Some(&last), PAGE_LEN).await?;
    }
    Ok(page)
}

/// Finds the key of a cursor that another host has returned, or that this host has forgotten.
async fn search(at: &BucketRef, cursor: u64) -> Result<String, KeyValueError> {
    let mut after = None;
    let is_hashed = cursor / HASHED == 1;
    for _ in 0..if is_hashed { PAGES_MAX } else { 0 } {
        let page = at.store.list_keys(&at.bucket, after.as_deref(), PAGE_LEN).await?;
        let mut keys = page.keys.iter().chain(&page.cursor);
        if let Some(key) = keys.find(|key| hashed(&at.bucket, key) == cursor) {
            return Ok(key.clone());
        }
        after = page.cursor;
        if after.is_none() {
            break;
        }
    }
    Err(KeyValueError::Unavailable(format!(
        "this host does not know the cursor, and did not find its key in the bucket: list the keys from the start, or use \
         wasi:keyvalue@{DRAFT2}, whose cursor is the key itself"
    )))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use weft_capabilities::MemoryKeyValue;

    use super::*;

    fn names(numbers: std::ops::Range<usize>) -> Vec<String> {
        numbers.map(|number| format!("k{number:04}")).collect()
    }

    async fn listed(at: &BucketRef, cursor: u64) -> Result<NumberedPage, KeyValueError> {
        page(at, cursor).await
    }

    async fn filled(name: &str) -> BucketRef {
        let at = BucketRef {
            store: Arc::new(MemoryKeyValue::default()),
            bucket: Bucket::shared(name),
        };
        for key in names(0..2_500) {
            at.store.set(&at.bucket, &key, "v".into()).await.unwrap();
        }
        at
    }

    #[tokio::test]
    async fn concurrent_listings_continue_after_their_own_pages_although_those_are_deleted() {
        let at = filled("deleted").await;
        let first = listed(&at, 0).await.unwrap();
        at.store.delete_many(&at.bucket, &first.keys).await.unwrap();
        let other = listed(&at, 0).await.unwrap();
        assert_eq!(
            listed(&at, first.cursor.unwrap()).await.unwrap().keys,
            names(1_000..2_000)
        );
        let last = listed(&at, other.cursor.unwrap()).await.unwrap();
        assert_eq!((last.keys, last.cursor), (names(2_000..2_500), None));
    }

    #[tokio::test]
    async fn cursor_of_another_host_continues_exactly_or_fails() {
        let at = filled("foreign").await;
        assert_eq!(listed(&at, 2).await.unwrap().keys, names(2_000..2_500));
        let cursor = hashed(&at.bucket, "k1999");
        at.store.delete_many(&at.bucket, &names(0..300)).await.unwrap();
        assert_eq!(listed(&at, cursor).await.unwrap().keys, names(2_000..2_500));
        at.store.delete(&at.bucket, "k1999").await.unwrap();
        assert!(listed(&at, cursor).await.is_err());
    }

    #[tokio::test]
    async fn counted_cursor_continues_with_a_hashed_one() {
        let at = filled("counted").await;
        let cursor = page(&at, 1).await.unwrap().cursor;
        assert_eq!(cursor, Some(hashed(&at.bucket, "k1999")));
    }

    #[test]
    fn only_recent_cursors_are_remembered() {
        let mut remembered = Remembered::default();
        let bucket = Bucket::shared("b");
        let keys = names(0..2 * REMEMBERED_LEN + 1);
        for key in &keys {
            remembered.insert(hashed(&bucket, key), key.clone());
        }
        let known = keys
            .iter()
            .filter(|key| remembered.key(&bucket, hashed(&bucket, key)).is_some());
        assert!(known.eq(&keys[REMEMBERED_LEN..]));
    }
}
