//! Makes the compilations of a host last for as long as a test wants, without using a processor.

use std::fs::{self, DirBuilder, File};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;

/// Stalls compilations until it is dropped. It holds the locks with which the hosts that share a cache wait for each other.
pub struct StalledCompiler {
    _locks: Vec<File>,
}

impl StalledCompiler {
    /// Stalls the hosts whose `WEFT_CACHE_DIR` is `cache`, for each component that the host with the folder `data` has compiled.
    pub fn of(cache: &Path, data: &Path) -> Self {
        let mut locks = Vec::new();
        for engine in fs::read_dir(data.join("aot")).unwrap().flatten() {
            let folder = cache.join("aot").join(engine.file_name());
            DirBuilder::new()
                .recursive(true)
                .mode(0o700)
                .create(&folder)
                .unwrap();

            let files = fs::read_dir(engine.path()).unwrap().flatten();
            for code in files.filter(|file| file.path().extension().is_some_and(|own| own == "cwasm")) {
                let lock = File::create(folder.join(code.file_name()).with_extension("lock")).unwrap();
                lock.lock().unwrap();
                locks.push(lock);
            }
        }
        Self { _locks: locks }
    }
}
