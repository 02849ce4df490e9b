//! The data folder (`.weft` by default).
//!
//! Owns its layout, version and lock, and the key of this host. Layout of version 1:
//!
//! ```text
//! version      the number of the layout
//! lock         held while a host runs
//! host.key     32 random bytes, 0600: machine code is only loaded if it carries a code made with this key
//! host-id      the host's name in a lattice
//! fingerprint  tells the folder from its copies; see provenance.rs
//! aot/         machine code, 0700; see host/engine/src/component/aot.rs
//! artifacts/   components by their digest; see host/runtime/src/artifact.rs
//! control.redb the control store: what is deployed
//! records      the copy of the control store on a host that is not a controller
//! peers        whether the lattice has ever had another host; see host/mesh/src/confirm.rs
//! providers/   files of embedded backends, NAMESPACE/APP/NAME
//! root.key     the root keys of secrets, 0600; --root-key can name another file
//! admin.token  the token for the admin API over TCP, 0600; only if that is enabled
//! admin.sock   the admin API, 0600
//! ```
//!
//! [`stored_records`] chooses the records that a host starts from, and [`provenance`] tells a folder from its copies.

pub mod provenance;
pub mod stored_records;

use std::fs::{self, DirBuilder, File, OpenOptions, TryLockError};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use weft_compose::{HostName, NameError};
use weft_os::files::{make_folder, random_key, write_once};
use weft_os::platform::{self, SOCKET_LEN_MAX};

/// The layout that this version of Weft writes and reads.
pub const VERSION: u32 = 1;
/// An empty file in a folder that only `weft dev` has used.
const DISPOSABLE: &str = "disposable";

/// A shorter token could be guessed, and an empty one would admit everyone.
const ADMIN_TOKEN_LEN_MIN: usize = 32;

/// A data folder that this process holds the lock of. Dropping it releases the lock.
#[derive(Debug)]
pub struct DataDir {
    path: PathBuf,
    host_key: [u8; 32],
    host_id: String,
    _lock: File,
}

/// Why a data folder can't be used. Every message names the folder and a remedy.
#[derive(Debug, thiserror::Error)]
pub enum DataError {
    /// The folder or a file in it can't be made, read or written.
    #[error("failed to use the data folder {}: can't {act} {file}; check its owner and permissions, or choose another \
        folder with --data", path.display())]
    Io {
        /// The data folder.
        path: PathBuf,
        /// The operation that failed.
        act: &'static str,
        /// The file within the folder.
        file: String,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// Another host uses it.
    #[error("the data folder {} is in use by another weft process{}; stop that process, or choose another folder \
        with --data", path.display(), holder(*.pid))]
    Locked {
        /// The data folder.
        path: PathBuf,
        /// The process that holds the lock, if it wrote its id.
        pid: Option<u32>,
    },
    /// It belongs to a host with another name.
    #[error("the data folder {} belongs to the host `{host_id}`, not `{name}`; leave --name out, or choose another \
        folder with --data", path.display())]
    Name {
        /// The data folder.
        path: PathBuf,
        /// The name of its host.
        host_id: String,
        /// The requested name.
        name: String,
    },
    /// It was written by a newer Weft, or is not a data folder at all.
    #[error("the data folder {} has layout `{found}`, but this version of weft supports only layout {VERSION}; use \
        the version that wrote the folder, or choose another folder with --data", path.display())]
    Version {
        /// The data folder.
        path: PathBuf,
        /// The content of its file `version`.
        found: String,
    },
}

fn holder(pid: Option<u32>) -> String {
    pid.map(|pid| format!(" (pid {pid})")).unwrap_or_default()
}

/// Returns a path to `socket` that fits into a unix socket address, even if the real path is too long. The returned
/// file must stay open until the socket is bound or connected.
///
/// # Errors
/// If the folder can't be opened, or if the path is too long for a system other than Linux.
pub fn socket_address(socket: &Path) -> io::Result<(Option<File>, PathBuf)> {
    let (Some(folder), Some(name)) = (socket.parent(), socket.file_name()) else {
        return Ok((None, socket.to_owned()));
    };
    if socket.as_os_str().len() <= SOCKET_LEN_MAX {
        return Ok((None, socket.to_owned()));
    }
    let folder = File::open(folder)?;
    let short = platform::short_path(&folder, Path::new(name))?;
    Ok((Some(folder), short))
}

impl DataDir {
    /// Opens the folder and takes its lock. Creates the folder (0700) if it does not exist.
    ///
    /// # Errors
    /// See [`DataError`]. A folder that is refused is left as it was.
    pub fn open(path: &Path) -> Result<Self, DataError> {
        Self::open_as(path, None)
    }

    /// Like [`Self::open`], but checks that the folder belongs to the host `name`. The first use of a folder sets the
    /// host's name permanently.
    ///
    /// # Errors
    /// See [`DataError`].
    pub fn open_as(path: &Path, name: Option<&HostName>) -> Result<Self, DataError> {
        let failed = |act, file: &str| {
            let path = path.to_owned();
            let file = file.to_owned();
            move |source| DataError::Io {
                path,
                act,
                file,
                source,
            }
        };

        make_folder(path).map_err(failed("make", "it"))?;
        // Absolute, so that a later change of the working directory has no effect.
        let path = path.canonicalize().map_err(failed("find", "it"))?;

        check_version(&path)?;
        let lock = take_lock(&path)?;
        write_once(&path.join("version"), 0o600, || {
            Ok(format!("{VERSION}\n").into_bytes())
        })
        .map_err(failed("write", "version"))?;

        let host_key =
            write_once(&path.join("host.key"), 0o600, random_key).map_err(failed("read", "host.key"))?;
        let host_key = host_key.try_into().map_err(|_| {
            let cause = io::Error::new(
                io::ErrorKind::InvalidData,
                "expected 32 bytes; delete the file so that the host generates a new key",
            );
            failed("use", "host.key")(cause)
        })?;

        let host_id = write_once(&path.join("host-id"), 0o600, || match name {
            Some(name) => Ok(name.as_str().to_owned().into_bytes()),
            None => random_id().map(String::into_bytes),
        })
        .map_err(failed("read", "host-id"))?;
        let host_id = String::from_utf8_lossy(&host_id).trim().to_owned();
        if let Some(name) = name.filter(|name| name.as_str() != host_id) {
            let name = name.to_string();
            return Err(DataError::Name { path, host_id, name });
        }

        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(path.join("aot"))
            .map_err(failed("make", "aot"))?;
        // A folder that others could write to would let them choose the code that this host runs.
        fs::set_permissions(path.join("aot"), fs::Permissions::from_mode(0o700))
            .map_err(failed("protect", "aot"))?;

        Ok(Self {
            path,
            host_key,
            host_id,
            _lock: lock,
        })
    }

    /// Its absolute path.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The host's name in a lattice, which survives restarts.
    pub fn host_id(&self) -> &str {
        &self.host_id
    }

    /// Returns [`Self::host_id`] as a validated [`HostName`].
    ///
    /// # Errors
    /// If the file was written by hand, and is not a valid name.
    pub fn host_name(&self) -> Result<HostName, NameError> {
        self.host_id.parse()
    }

    /// The key that authenticates files written by this host, such as cached machine code.
    pub fn host_key(&self) -> &[u8; 32] {
        &self.host_key
    }

    /// The socket of the admin API.
    pub fn admin_socket(&self) -> PathBuf {
        admin_socket(&self.path)
    }

    /// The token for the admin API over TCP. The first call creates it, in `admin.token` (0600).
    ///
    /// # Errors
    /// If the file can't be made or read.
    pub fn admin_token(&self) -> io::Result<String> {
        let token = write_once(&self.path.join("admin.token"), 0o600, || {
            Ok(format!("{}\n", weft_engine::digest::hex(&random_key()?)).into_bytes())
        })?;
        let token = String::from_utf8_lossy(&token).trim().to_owned();
        if token.len() < ADMIN_TOKEN_LEN_MIN {
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                format!(
                    "expected at least {ADMIN_TOKEN_LEN_MIN} characters; delete the file so that the host generates a \
                     new token"
                ),
            ));
        }
        Ok(token)
    }

    /// The file of root keys, if no other one is named.
    pub fn root_key(&self) -> PathBuf {
        root_key(&self.path)
    }

    /// The folder of components.
    pub fn artifacts(&self) -> PathBuf {
        self.path.join("artifacts")
    }

    /// Whether the folder has no records, or only `weft dev` has used it.
    pub fn is_disposable(&self) -> bool {
        self.path().join(DISPOSABLE).exists() || !self.control().exists() && !self.records().exists()
    }

    /// Notes that a host starts in the folder, for `weft dev` or for anything else.
    ///
    /// # Errors
    /// The folder cannot be changed.
    pub fn note_use(&self, is_development: bool) -> io::Result<()> {
        let marker = self.path().join(DISPOSABLE);
        match (is_development, marker.exists()) {
            (true, false) if self.is_disposable() => File::create(marker).map(drop),
            (false, true) => std::fs::remove_file(marker),
            _ => Ok(()),
        }
    }

    /// The file of the control store.
    pub fn control(&self) -> PathBuf {
        self.path.join("control.redb")
    }

    /// The file with the copy of the control store.
    pub fn records(&self) -> PathBuf {
        self.path.join("records")
    }

    /// The folder for the files of embedded backends.
    pub fn providers(&self) -> PathBuf {
        self.path.join("providers")
    }

    /// The folder of machine code.
    pub fn aot(&self) -> PathBuf {
        self.path.join("aot")
    }
}

/// The file of root keys in the data folder `data`.
pub fn root_key(data: &Path) -> PathBuf {
    data.join("root.key")
}

/// The socket of the admin API in the data folder `data`.
pub fn admin_socket(data: &Path) -> PathBuf {
    data.join("admin.sock")
}

fn check_version(path: &Path) -> Result<(), DataError> {
    match fs::read_to_string(path.join("version")) {
        Ok(found) if found.trim() == VERSION.to_string() => Ok(()),
        Ok(found) => Err(DataError::Version {
            path: path.to_owned(),
            found: found.trim().chars().take(40).collect(),
        }),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(source) => Err(DataError::Io {
            path: path.to_owned(),
            act: "read",
            file: "version".to_owned(),
            source,
        }),
    }
}

fn take_lock(path: &Path) -> Result<File, DataError> {
    let io_error = |source| DataError::Io {
        path: path.to_owned(),
        act: "lock",
        file: "lock".to_owned(),
        source,
    };
    let mut lock = OpenOptions::new()
        .create(true)
        .truncate(false)
        .read(true)
        .write(true)
        .mode(0o600)
        .open(path.join("lock"))
        .map_err(io_error)?;

    match lock.try_lock() {
        Ok(()) => {
            // Record the pid, so that another process that finds the folder locked can name this process in its error.
            lock.set_len(0)
                .and_then(|()| write!(lock, "{}", std::process::id()))
                .map_err(io_error)?;
            Ok(lock)
        }
        Err(TryLockError::WouldBlock) => {
            let mut pid = String::new();
            let _ = lock.read_to_string(&mut pid);
            Err(DataError::Locked {
                path: path.to_owned(),
                pid: pid.trim().parse().ok(),
            })
        }
        Err(TryLockError::Error(source)) => Err(io_error(source)),
    }
}

fn random_id() -> io::Result<String> {
    Ok(format!("h{}", weft_engine::digest::hex(&random_key()?[..8])))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_folder_keeps_the_host_id_across_restarts() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("new/.weft");
        let first = DataDir::open(&path).unwrap();
        let id = first.host_id().to_owned();
        let key = *first.host_key();
        drop(first);
        let second = DataDir::open(&path).unwrap();
        assert_eq!((second.host_id(), second.host_key()), (id.as_str(), &key));
        let mode = fs::metadata(path.join("host.key")).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
    }

    #[test]
    fn locked_data_folder_is_refused_naming_the_process() {
        let dir = tempfile::tempdir().unwrap();
        let _held = DataDir::open(dir.path()).unwrap();
        let error = DataDir::open(dir.path()).unwrap_err();
        assert!(
            matches!(error, DataError::Locked { pid: Some(pid), .. } if pid == std::process::id()),
            "{error}"
        );
    }

    #[test]
    fn data_folder_of_another_version_is_refused_unchanged() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("version"), "2\n").unwrap();
        let error = DataDir::open(dir.path()).unwrap_err();
        assert!(
            matches!(&error, DataError::Version { found, .. } if found == "2"),
            "{error}"
        );
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }
}
