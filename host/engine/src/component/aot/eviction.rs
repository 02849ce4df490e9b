//! Keeps a folder of machine code within its size limit.
//!
//! The least recently used files are evicted first, including files of older builds. The machine code of deployed components is never
//! evicted, and does not count toward the limit.

use std::collections::{HashMap, HashSet};
use std::ffi::OsString;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use super::{file_name, mac_path, template_of};
use crate::digest::Digest;

/// A file of the cache.
pub(crate) struct CacheFile {
    pub(crate) path: PathBuf,
    /// Its size without holes.
    len: u64,
    pub(crate) used: SystemTime,
}

impl CacheFile {
    pub(crate) fn has_extension(&self, extension: &str) -> bool {
        self.path.extension().is_some_and(|own| own == extension)
    }
}

/// All files in the folders of all engines. Those that can't be read are left out.
pub(crate) fn files(folder: &Path) -> Vec<CacheFile> {
    let list = |folder: PathBuf| fs::read_dir(folder).into_iter().flatten().flatten();
    let about = |entry: fs::DirEntry| {
        let metadata = entry.metadata().ok()?;
        Some(CacheFile {
            path: entry.path(),
            len: metadata.len().min(metadata.blocks() * 512),
            used: metadata.modified().ok()?,
        })
    };

    list(folder.to_owned())
        .flat_map(|engine| list(engine.path()))
        .filter_map(about)
        .collect()
}

/// The machine code in `folder`, least recently used first. A load touches the MAC instead of the code.
fn code_files(folder: &Path) -> Vec<CacheFile> {
    let (mut code, others): (Vec<_>, Vec<_>) = files(folder)
        .into_iter()
        .partition(|file| file.has_extension("cwasm"));
    let touched: HashMap<_, _> = others.into_iter().map(|file| (file.path, file.used)).collect();

    for file in &mut code {
        file.used = touched
            .get(&mac_path(&file.path))
            .map_or(file.used, |touched| file.used.max(*touched));
    }
    code.sort_by_key(|file| file.used);
    code
}

/// Removes the least recently used machine code until at most `bytes_max` are left; never `keep`.
pub(crate) fn trim(folder: &Path, bytes_max: u64, keep: &Path) {
    trim_beside(folder, bytes_max, keep, || Some(HashSet::new()));
}

/// Like [`trim`], but leaves the `deployed` components alone. Removes nothing while they are unknown.
pub(super) fn trim_beside(
    folder: &Path,
    bytes_max: u64,
    keep: &Path,
    deployed: impl FnOnce() -> Option<HashSet<Digest>>,
) {
    let total = |files: &[CacheFile]| files.iter().map(|file| file.len).sum::<u64>();
    let mut code = code_files(folder);
    let Some(deployed) = (total(&code) > bytes_max).then(deployed).flatten() else {
        return;
    };

    // After an upgrade, a component has code for several engines. Only the code for the running engine, or else the newest, is needed.
    let mut names: HashSet<OsString> = deployed.into_iter().map(|key| file_name(key).into()).collect();
    let newest_first = code.iter().rev().map(|file| &file.path);
    let is_current = |path: &&PathBuf| path.parent() == keep.parent();
    let preferred = newest_first.clone().filter(is_current).chain(newest_first);
    let needed = preferred.filter(|path| path.file_name().is_some_and(|name| names.remove(name)));
    let needed: HashSet<PathBuf> = needed.cloned().collect();
    code.retain(|file| !needed.contains(&file.path));
    if total(&code) <= bytes_max {
        return;
    }

    let templates: HashSet<PathBuf> = needed.iter().filter_map(|path| template_of(path)).collect();
    code.retain(|file| !templates.contains(&file.path));
    let kept = [Some(keep.to_owned()), template_of(keep)];

    let mut bytes = total(&code);
    for file in code
        .iter()
        .filter(|file| !kept.iter().flatten().any(|kept| *kept == file.path))
    {
        if bytes <= bytes_max {
            return;
        }
        bytes -= file.len;
        let _ = fs::remove_file(mac_path(&file.path));
        let _ = fs::remove_file(&file.path);
        tracing::info!(path = %file.path.display(), "evicted the least recently used machine code");
    }
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::time::Duration;

    use super::*;

    fn write(folder: &Path, name: &str, len: usize, age_s: u64) -> PathBuf {
        let path = folder.join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, vec![0; len]).unwrap();
        let file = File::options().append(true).open(&path).unwrap();
        file.set_modified(SystemTime::now() - Duration::from_secs(age_s))
            .unwrap();
        path
    }

    #[test]
    fn least_recently_used_machine_code_is_evicted_across_engine_versions() {
        let dir = tempfile::tempdir().unwrap();
        let newest = write(dir.path(), "engine/a.cwasm", 100, 1);
        let older = write(dir.path(), "engine/b.cwasm", 100, 2);
        let oldest = write(dir.path(), "old-engine/c.cwasm", 100, 3);
        let its_code = write(dir.path(), "old-engine/c.mac", 10, 3);
        trim(dir.path(), 200, &newest);
        assert!(newest.exists() && older.exists() && !oldest.exists() && !its_code.exists());
    }

    #[test]
    fn newest_machine_code_is_kept_even_if_larger_than_the_cache() {
        let dir = tempfile::tempdir().unwrap();
        let new = write(dir.path(), "engine/a.cwasm", 300, 9);
        let other = write(dir.path(), "engine/b.cwasm", 100, 1);
        trim(dir.path(), 200, &new);
        assert!(new.exists() && !other.exists());
    }

    #[test]
    fn deployed_code_of_the_current_engine_stays_and_takes_no_room_from_other_code() {
        let dir = tempfile::tempdir().unwrap();
        let name = file_name(Digest::of(b"deployed"));
        let before_upgrade = write(dir.path(), &format!("old-engine/{name}"), 100, 7);
        let deployed = write(dir.path(), &format!("engine/{name}"), 1_000, 8);
        let other = write(dir.path(), "engine/b.cwasm", 100, 2);
        let new = write(dir.path(), "engine/a.cwasm", 100, 1);

        trim_beside(dir.path(), 200, &new, || None);
        assert!(before_upgrade.exists());

        trim_beside(dir.path(), 200, &new, || Some([Digest::of(b"deployed")].into()));
        assert!(deployed.exists() && other.exists() && new.exists() && !before_upgrade.exists());
    }
}
