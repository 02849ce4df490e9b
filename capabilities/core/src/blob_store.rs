//! Blob store: objects of any size under names, in containers.
//!
//! This module defines the trait, its limits and its errors. Names are validated when a [`Container`] or an [`Object`]
//! is constructed, so backends only receive valid names. Each backend chooses how to encode them.

use std::error::Error;
use std::fmt;
use std::ops::Range;
use std::sync::Arc;
use std::time::SystemTime;

use bytes::Bytes;
use futures::TryStreamExt as _;
use futures::future::BoxFuture;
use futures::stream::BoxStream;

/// The longest name of a container, in bytes.
pub const CONTAINER_LEN_MAX: usize = 128;
/// The maximum length of an object's name, in bytes. An S3 key is limited to 1,024 bytes, and must also hold the scope
/// and the container.
pub const OBJECT_LEN_MAX: usize = 512;
/// The largest object, in bytes: the limit of S3's copy in one request.
pub const OBJECT_SIZE_MAX: u64 = 5 << 30;
/// The largest chunk that is read or written at once, in bytes.
pub const CHUNK_LEN_MAX: usize = 1 << 20;
/// The error message of a store that does not support listing its containers.
pub const CANNOT_LIST_CONTAINERS: &str = "an external store can't list its containers";
/// The error message of a cloud store whose shared containers are plain folders.
pub const CANNOT_LIST_PLAIN: &str =
    "containers can't be listed with `layout: plain`, because every folder is a container";

/// The maximum number of names in one page of a listing, and the most objects deleted at once: the limit of one S3
/// request.
pub const PAGE_LEN_MAX: usize = 1_000;
/// The maximum number of containers that a backend lists at once: a megabyte or two of names.
pub const CONTAINERS_LEN_MAX: usize = 10_000;

/// A namespace for objects. Cheap to clone.
///
/// A scoped container belongs to one app, so apps on one backend can't see each other's containers. A shared container
/// is open to every app that names it.
#[derive(Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Container(Arc<ContainerName>);

#[derive(PartialEq, Eq, Hash, PartialOrd, Ord)]
struct ContainerName {
    scope: Option<(String, String)>,
    name: String,
}

impl Container {
    /// The container `name` of one app.
    ///
    /// # Errors
    /// [`BlobError::InvalidName`].
    pub fn scoped(namespace: &str, app: &str, name: &str) -> Result<Self, BlobError> {
        for part in [namespace, app] {
            check_name("scope", part, CONTAINER_LEN_MAX)?;
        }
        Self::of(Some((namespace.to_owned(), app.to_owned())), name)
    }

    /// The shared container `name`, which is open to every app whose link sets `shared`.
    ///
    /// # Errors
    /// [`BlobError::InvalidName`].
    pub fn shared(name: &str) -> Result<Self, BlobError> {
        Self::of(None, name)
    }

    fn of(scope: Option<(String, String)>, name: &str) -> Result<Self, BlobError> {
        check_name("container", name, CONTAINER_LEN_MAX)?;
        let name = name.to_owned();
        Ok(Self(Arc::new(ContainerName { scope, name })))
    }

    /// The namespace and the app that own the container; `None` if the container is shared.
    pub fn scope(&self) -> Option<(&str, &str)> {
        let (namespace, app) = self.0.scope.as_ref()?;
        Some((namespace, app))
    }

    /// The container's name within its scope.
    pub fn name(&self) -> &str {
        &self.0.name
    }

    /// The object `name` in this container.
    ///
    /// # Errors
    /// [`BlobError::InvalidName`].
    pub fn object(&self, name: &str) -> Result<Object, BlobError> {
        check_name("object", name, OBJECT_LEN_MAX)?;
        Ok(Object {
            container: self.clone(),
            name: name.into(),
        })
    }
}

impl fmt::Display for Container {
    /// `namespace/app/name`, or the bare name of a shared container.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some((namespace, app)) = self.scope() {
            write!(f, "{namespace}/{app}/")?;
        }
        f.write_str(self.name())
    }
}

impl fmt::Debug for Container {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Container({self})")
    }
}

/// An object's container and name. Cheap to clone.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Object {
    container: Container,
    name: Arc<str>,
}

impl Object {
    /// The container that holds the object.
    pub fn container(&self) -> &Container {
        &self.container
    }

    /// The object's name within its container.
    pub fn name(&self) -> &str {
        &self.name
    }
}

fn check_name(what: &'static str, name: &str, len_max: usize) -> Result<(), BlobError> {
    if name.is_empty() || name.len() > len_max {
        return Err(BlobError::InvalidName { what, len_max });
    }
    Ok(())
}

/// Checks a chunk that follows `written` bytes of an object whose size limit is `size_max`.
///
/// # Errors
/// [`BlobError::TooLarge`].
pub fn check_chunk(written: u64, chunk: &[u8], size_max: u64) -> Result<(), BlobError> {
    at_most("chunk", chunk.len() as u64, CHUNK_LEN_MAX as u64)?;
    at_most("object", written.saturating_add(chunk.len() as u64), size_max)
}

/// Checks the number of objects to delete at once.
///
/// # Errors
/// [`BlobError::TooLarge`].
pub fn check_batch(objects: &[Object]) -> Result<(), BlobError> {
    at_most("number of objects", objects.len() as u64, PAGE_LEN_MAX as u64)
}

/// Checks the number of containers that a backend lists.
///
/// # Errors
/// [`BlobError::TooLarge`].
pub fn check_containers(len: usize) -> Result<(), BlobError> {
    at_most("number of containers", len as u64, CONTAINERS_LEN_MAX as u64)
}

fn at_most(what: &'static str, len: u64, len_max: u64) -> Result<(), BlobError> {
    if len > len_max {
        return Err(BlobError::TooLarge { what, len, len_max });
    }
    Ok(())
}

/// Clips `range` to an object of `size` bytes: the range may end after the object does.
///
/// # Errors
/// [`BlobError::OutOfRange`] if the range begins after the object's end, or ends before it begins.
pub fn within(range: &Range<u64>, size: u64) -> Result<Range<u64>, BlobError> {
    if range.start > size || range.end < range.start {
        return Err(BlobError::OutOfRange {
            start: range.start,
            end: range.end,
            size,
        });
    }
    Ok(range.start..range.end.min(size))
}

/// Metadata of a container.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ContainerInfo {
    /// When the container was created.
    pub created_at: SystemTime,
}

/// Metadata of an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ObjectInfo {
    /// The object's size in bytes.
    pub size: u64,
    /// When the object was written.
    pub created_at: SystemTime,
}

/// Selects a page of a container's object names.
#[derive(Debug, Clone, Copy)]
pub struct Listing<'a> {
    /// Only names with this prefix are listed.
    pub prefix: &'a str,
    /// The cursor of the previous page.
    pub cursor: Option<&'a str>,
    /// The maximum number of names to return. Larger values are capped at [`PAGE_LEN_MAX`].
    pub limit: usize,
}

impl Default for Listing<'_> {
    fn default() -> Self {
        Self {
            prefix: "",
            cursor: None,
            limit: PAGE_LEN_MAX,
        }
    }
}

/// One page of a container's object names.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ObjectPage {
    /// The names, in the backend's order.
    pub names: Vec<String>,
    /// The cursor for the next page, if there may be more names. The backend chooses the format.
    pub cursor: Option<String>,
}

/// A read of all or part of an object. It returns a single version, even if the object is replaced or deleted during
/// the read.
pub struct BlobRead {
    /// The number of bytes that the read returns.
    pub size: u64,
    /// The bytes, in chunks of at most [`CHUNK_LEN_MAX`]. The stream ends after an error. Read-ahead is bounded.
    pub chunks: BoxStream<'static, Result<Bytes, BlobError>>,
}

/// An object that is being written. Dropping the writer without a commit discards the written bytes.
pub trait BlobWriter: Send {
    /// Adds a chunk of at most [`CHUNK_LEN_MAX`]. Returns when there is room for the next one. After an error, or after
    /// the future of a write was dropped, the object can't be committed.
    fn write(&mut self, chunk: Bytes) -> BoxFuture<'_, Result<(), BlobError>>;

    /// Atomically stores the written bytes as the object `to`, replacing any existing object. Returns when the object
    /// is as durable as the backend can make it. `to` must match the object given to [`BlobStore::write`], if any. If
    /// the future is dropped, the commit may still happen.
    fn commit<'a>(self: Box<Self>, to: &'a Object) -> BoxFuture<'a, Result<(), BlobError>>;
}

/// A blob store.
///
/// Every operation may be called from any number of tasks at once. An object is visible whole or not at all: a read
/// returns the bytes of one write. Operations in a container that does not exist fail with
/// [`BlobError::NoSuchContainer`].
pub trait BlobStore: Send + Sync + 'static {
    /// Creates an empty container. Fails with [`BlobError::ContainerExists`] if it exists.
    fn create_container<'a>(&'a self, container: &'a Container) -> BoxFuture<'a, Result<(), BlobError>>;

    /// Deletes a container with all its objects.
    fn delete_container<'a>(&'a self, container: &'a Container) -> BoxFuture<'a, Result<(), BlobError>>;

    /// Returns the metadata of a container.
    fn container_info<'a>(
        &'a self,
        container: &'a Container,
    ) -> BoxFuture<'a, Result<ContainerInfo, BlobError>>;

    /// Lists a page of object names. An object that exists from the first page to the last is listed exactly once,
    /// whatever is written meanwhile.
    fn list_objects<'a>(
        &'a self,
        container: &'a Container,
        listing: Listing<'a>,
    ) -> BoxFuture<'a, Result<ObjectPage, BlobError>>;

    /// Deletes all objects that exist when the call begins. Objects written meanwhile may be deleted or not.
    fn clear<'a>(&'a self, container: &'a Container) -> BoxFuture<'a, Result<(), BlobError>>;

    /// Returns the metadata of an object.
    fn object_info<'a>(&'a self, object: &'a Object) -> BoxFuture<'a, Result<ObjectInfo, BlobError>>;

    /// Reads a part of an object. The range may end after the object does, but not begin there ([`within`]).
    fn read<'a>(
        &'a self,
        object: &'a Object,
        range: Range<u64>,
    ) -> BoxFuture<'a, Result<BlobRead, BlobError>>;

    /// Starts to write an object. If `to` is given, a backend can upload the chunks as they arrive. Otherwise it stages
    /// them until the commit, large objects on disk.
    fn write<'a>(&'a self, to: Option<&'a Object>) -> BoxFuture<'a, Result<Box<dyn BlobWriter>, BlobError>>;

    /// Deletes at most [`PAGE_LEN_MAX`] objects. A missing object is not an error. The operation is not atomic, so a
    /// call that fails may have deleted some of the objects.
    fn delete_objects<'a>(&'a self, objects: &'a [Object]) -> BoxFuture<'a, Result<(), BlobError>>;

    /// Copies `from` to `to`.
    fn copy_object<'a>(&'a self, from: &'a Object, to: &'a Object) -> BoxFuture<'a, Result<(), BlobError>>;

    /// Renames `from` to `to`. A backend that can't do this atomically copies first, so both objects may exist if it
    /// fails.
    fn move_object<'a>(&'a self, from: &'a Object, to: &'a Object) -> BoxFuture<'a, Result<(), BlobError>>;

    /// Lists the containers of one app (given by namespace and name), or the shared containers if the scope is `None`.
    /// The list is unordered, includes empty containers, and is limited to [`CONTAINERS_LEN_MAX`]. A container that is
    /// created or deleted during the call may or may not be listed.
    ///
    /// Data migrations use this method. An external store fails with [`BlobError::Unavailable`] and
    /// [`CANNOT_LIST_CONTAINERS`].
    fn containers<'a>(
        &'a self,
        scope: Option<(&'a str, &'a str)>,
    ) -> BoxFuture<'a, Result<Vec<Container>, BlobError>>;

    /// Whether the store runs in another process. If so, that process handles the writes that began before a migration.
    fn is_elsewhere(&self) -> bool {
        false
    }

    /// Returns how full the store is; `None` if the backend does not know or does not respond.
    fn usage(&self) -> BoxFuture<'_, Option<crate::Usage>> {
        Box::pin(async { None })
    }

    /// Refuses new operations, and returns when all accepted writes are durable. Calling it again is safe.
    fn close(&self) -> BoxFuture<'_, ()>;
}

/// Copies an object to the same address in another store, where it appears when the caller commits the returned writer.
/// Also returns the object's size. Only one chunk and the writer's buffer are in memory at a time. Dropping the writer
/// discards the copy.
///
/// # Errors
/// The first error of either store.
pub async fn send_object(
    from: &dyn BlobStore,
    to: &dyn BlobStore,
    object: &Object,
) -> Result<(Box<dyn BlobWriter>, u64), BlobError> {
    let mut read = from.read(object, 0..u64::MAX).await?;
    let mut writer = to.write(Some(object)).await?;
    while let Some(chunk) = read.chunks.try_next().await? {
        writer.write(chunk).await?;
    }
    Ok((writer, read.size))
}

/// Why an operation on objects failed.
#[derive(Debug, thiserror::Error)]
pub enum BlobError {
    /// There is no such container.
    #[error("no such container: create it first")]
    NoSuchContainer,
    /// The container already exists.
    #[error("the container exists already")]
    ContainerExists,
    /// There is no such object.
    #[error("no such object")]
    NoSuchObject,
    /// A name is empty or too long.
    #[error("the name of the {what} is invalid: it must be 1 to {len_max} bytes long")]
    InvalidName {
        /// The kind of item whose name is invalid.
        what: &'static str,
        /// The maximum length in bytes.
        len_max: usize,
    },
    /// The requested range is not within the object.
    #[error("the range from {start} to {end} is not within the {size} bytes of the object")]
    OutOfRange {
        /// Where the range begins.
        start: u64,
        /// Where the range ends.
        end: u64,
        /// The object's size.
        size: u64,
    },
    /// The caller lacks permission for the operation.
    #[error("access to the container is denied")]
    AccessDenied,
    /// A size or a count exceeds its limit.
    #[error("the {what} is too large: {len}, at most {len_max}")]
    TooLarge {
        /// The item that is too large, such as a chunk or an object.
        what: &'static str,
        /// The actual size.
        len: u64,
        /// The maximum size.
        len_max: u64,
    },
    /// The store has reached its size limit.
    #[error("the store is full: delete objects or increase its capacity")]
    Full,
    /// Too many objects are being written. Retry later.
    #[error("the store is overloaded: too many objects are being written; try again later")]
    Overloaded,
    /// The backend was closed.
    #[error("the store is closed")]
    Closed,
    /// The backend can't be reached, or gave up. A write may have happened.
    #[error("the store is unavailable: {0}")]
    Unavailable(String),
    /// The backend failed. A write may have happened.
    #[error("the store failed")]
    Backend(#[source] Box<dyn Error + Send + Sync>),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn container_is_displayed_as_a_path() {
        let scoped = Container::scoped("default", "shop", "pictures").unwrap();
        assert_eq!(scoped.to_string(), "default/shop/pictures");
        assert_eq!(Container::shared("pictures").unwrap().to_string(), "pictures");
    }

    #[test]
    fn container_and_object_names_have_a_minimum_and_maximum_length() {
        let container = Container::shared(&"c".repeat(CONTAINER_LEN_MAX)).unwrap();
        container.object(&"o".repeat(OBJECT_LEN_MAX)).unwrap();
        for refused in [
            Container::shared("").err(),
            Container::shared(&"c".repeat(CONTAINER_LEN_MAX + 1)).err(),
            Container::scoped("", "shop", "c").err(),
            container.object("").err(),
            container.object(&"o".repeat(OBJECT_LEN_MAX + 1)).err(),
        ] {
            assert!(
                matches!(refused, Some(BlobError::InvalidName { .. })),
                "{refused:?}"
            );
        }
    }

    #[test]
    fn range_is_cut_at_the_objects_end_and_must_start_within_it() {
        assert_eq!(within(&(0..u64::MAX), 5).unwrap(), 0..5);
        assert_eq!(within(&(2..4), 5).unwrap(), 2..4);
        assert_eq!(within(&(5..9), 5).unwrap(), 5..5);
        assert_eq!(within(&(0..0), 0).unwrap(), 0..0);
        for range in [6..9, Range { start: 3, end: 2 }] {
            assert!(matches!(within(&range, 5), Err(BlobError::OutOfRange { .. })));
        }
    }
}
