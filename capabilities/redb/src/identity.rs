//! Reads and writes the id and the epoch of a closed file. They are entries of its metadata.

use std::io;
use std::path::Path;

use redb::{DatabaseError, ReadableDatabase, ReadableTable as _, TableError};

use crate::tables::{FORMAT_EXPIRING, META};
use crate::{RedbOptions, builder, make, prepare};

const ID_KEY: &str = "store-id";
const EPOCH_KEY: &str = "store-epoch";

/// The id and the epoch in the closed file `path`, if it has them. Repairs the file first if its last user was killed.
///
/// # Errors
/// If the file cannot be read.
pub fn read_identity(path: &Path) -> io::Result<Option<[u32; 2]>> {
    let builder = builder(RedbOptions::default());
    match builder.open_read_only(path) {
        Ok(database) => identity_in(&database),
        Err(DatabaseError::RepairAborted) => builder
            .open(path)
            .map_err(redb::Error::from)
            .and_then(|database| identity_in(&database)),
        Err(error) => Err(error.into()),
    }
    .map_err(io::Error::other)
}

fn identity_in(database: &impl ReadableDatabase) -> Result<Option<[u32; 2]>, redb::Error> {
    let meta = match database.begin_read()?.open_table(META) {
        Err(TableError::TableDoesNotExist(_)) => return Ok(None),
        meta => meta?,
    };
    let number =
        |key| Ok::<_, redb::Error>(meta.get(key)?.and_then(|found| u32::try_from(found.value()).ok()));
    Ok(number(ID_KEY)?.zip(number(EPOCH_KEY)?).map(<[u32; 2]>::from))
}

/// Writes an id and an epoch into the closed file `path`, which is created if necessary.
///
/// # Errors
/// If the file cannot be written, or is not a store of this version.
pub fn write_identity(path: &Path, [id, epoch]: [u32; 2]) -> io::Result<()> {
    if !path.try_exists()? {
        make(path, RedbOptions::default()).map_err(io::Error::other)?;
    }
    let write = || {
        let database = builder(RedbOptions::default()).create(path)?;
        if prepare(&database)?.is_none_or(|format| format > FORMAT_EXPIRING) {
            return Err(io::Error::other("the file is not a store of this version of Weft").into());
        }
        let mut transaction = database.begin_write()?;
        transaction.set_quick_repair(true);
        let mut meta = transaction.open_table(META)?;
        meta.insert(ID_KEY, u64::from(id))?;
        meta.insert(EPOCH_KEY, u64::from(epoch))?;
        drop(meta);
        Ok::<_, redb::Error>(transaction.commit()?)
    };
    write().map_err(io::Error::other)
}
