//! Reads and writes the objects of a Worker's R2 bucket, in the format of `actors/sdk/js/workers/r2`.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Read as _};
use std::time::SystemTime;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use md5::{Digest as _, Md5};
use serde::Deserialize;
use serde_json::json;
use weft_api::StoreOperation;
use weft_engine::digest::{Digest, hex};

use super::objects::{Container, all_pages};
use crate::client::content::Content;
use crate::failure::{Exit, Failure};
use crate::table::text;

/// The parts of an entry of the index that lead to the object's content.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Entry {
    key_hash: String,
    version: String,
    size: usize,
    checksums: Checksums,
}

#[derive(Deserialize)]
struct Checksums {
    md5: String,
}

fn entry_of(container: &Container<'_>, key: &str) -> Result<Option<Entry>, Failure> {
    let found = container.on_index(StoreOperation::Get { key: key.to_owned() })?;
    let parse = |encoded| serde_json::from_slice(&STANDARD.decode(encoded).ok()?).ok();
    let invalid = || {
        Failure::text(
            Exit::Failed,
            format!("the index has an invalid entry for `{}`", text(key)),
        )
    };

    found
        .value
        .map(|encoded| parse(encoded).ok_or_else(invalid))
        .transpose()
}

pub(super) fn keys(container: &Container<'_>) -> Result<Vec<String>, Failure> {
    all_pages(|cursor| container.on_index(StoreOperation::ListKeys { cursor }))
}

/// Adds an object. It replaces none, because only the Worker can swap an entry and delete the former blob safely.
pub(super) fn put(container: &Container<'_>, key: &str, file: File, size: u64) -> Result<(), Failure> {
    let md5 =
        md5_of(&file, size).map_err(|error| Failure::text(Exit::Input, format!("{}: {error}", text(key))))?;
    match entry_of(container, key)? {
        Some(entry) if entry.checksums.md5 == md5 => return Ok(()),
        Some(_) => {
            let reason = format!(
                "the bucket already has `{}` with other content: replace that object through the Worker",
                text(key)
            );
            return Err(Failure::text(Exit::Input, reason));
        }
        None => {}
    }

    let key_hash = Digest::of(key.as_bytes()).to_hex();
    let version = hex(&rand::random::<[u8; 16]>());

    let http_metadata = mime_guess::from_path(key)
        .first_raw()
        .map_or(json!({}), |kind| json!({ "contentType": kind }));
    let entry = json!({
        "keyHash": key_hash,
        "version": version,
        "size": size,
        "uploadedMs": SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis(),
        "checksums": { "md5": md5 },
        "httpMetadata": http_metadata,
        "customMetadata": {},
    })
    .to_string();

    let content = Content::of_file(file, size, entry.clone().into());
    container.put(&format!("{key_hash}.{version}.{size}"), content)?;
    let key = key.to_owned();
    let value = STANDARD.encode(entry);
    container.on_index(StoreOperation::Set { key, value }).map(drop)
}

fn md5_of(file: &File, len: u64) -> io::Result<String> {
    let mut reader = BufReader::new(file.take(len));
    let mut md5 = Md5::new();
    while let piece @ [_, ..] = reader.fill_buf()? {
        let len = piece.len();
        md5.update(piece);
        reader.consume(len);
    }
    Ok(hex(&md5.finalize()))
}

pub(super) fn get(
    container: &Container<'_>,
    key: &str,
    mut write: impl FnMut(&[u8]) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let missing = || Failure::text(Exit::Input, format!("the bucket has no object `{}`", text(key)));
    let Entry {
        key_hash,
        version,
        size,
        ..
    } = entry_of(container, key)?.ok_or_else(missing)?;

    // A copy of the entry follows the content.
    let mut left = size;
    container.get(&format!("{key_hash}.{version}.{size}"), |piece| {
        let content = &piece[..piece.len().min(left)];
        left -= content.len();
        write(content)
    })
}
