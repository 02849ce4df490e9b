//! Reads and writes the identity of an embedded store, in the place that each backend has for it.
//!
//! All functions block, and need the store to be closed.

use std::fs;
use std::io;
use std::path::Path;

use weft_compose::Capability;
use weft_compose::store::StoreIdentity;
use weft_os::files::{sync_folder, write_whole};

/// The file with the identity of a store of the backend `fs`, beside its folder `objects`.
const FILE_NAME: &str = "identity";

/// The identity of the store at `path`, or `None` if an older version has written the store.
///
/// # Errors
/// If the store cannot be read.
pub fn read(capability: Capability, path: &Path) -> io::Result<Option<StoreIdentity>> {
    let numbers = match capability {
        Capability::KeyValue => weft_redb::read_identity(path)?,
        Capability::Sql => weft_sqlite::read_identity(path)?,
        _ => {
            return match fs::read(path.join(FILE_NAME)) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
                text => Ok(Some(serde_json::from_slice(&text?)?)),
            };
        }
    };
    Ok(numbers.map(|[id, epoch]| StoreIdentity { id, epoch }))
}

/// Gives the store at `path` an identity, durably. If there is no store, an empty one is created.
///
/// # Errors
/// If the store cannot be written.
pub fn write(capability: Capability, path: &Path, identity: StoreIdentity) -> io::Result<()> {
    fs::create_dir_all(path.parent().ok_or(io::ErrorKind::NotFound)?)?;
    let numbers = [identity.id, identity.epoch];
    match capability {
        Capability::KeyValue => weft_redb::write_identity(path, numbers)?,
        Capability::Sql => weft_sqlite::write_identity(path, numbers)?,
        _ => {
            fs::create_dir_all(path.join("objects"))?;
            write_whole(&path.join(FILE_NAME), &serde_json::to_vec(&identity)?)?;
        }
    }
    sync_folder(path)
}
