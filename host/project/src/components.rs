//! Keeps the components of a project between two saves, so that only a changed file is read, hashed and described again.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use weft_engine::component::description::Description;
use weft_engine::component::{ComponentBytes, ComponentError};
use weft_engine::digest::Digest;

use crate::file_version::{FINE_STEP, FileVersion};

/// The last version of each file that was read.
#[derive(Default)]
pub struct Components {
    files: HashMap<PathBuf, (FileVersion, Arc<ComponentBytes>)>,
    descriptions: HashMap<Digest, Option<Description>>,
}

impl Components {
    /// Returns the component in `file`. Calls `read` only if the file has changed since the last call.
    ///
    /// # Errors
    /// The error of `read`.
    pub fn get(
        &mut self,
        file: &Path,
        read: impl FnOnce(&Path) -> Result<ComponentBytes, ComponentError>,
    ) -> Result<Arc<ComponentBytes>, ComponentError> {
        // A build has just written the file. Waiting costs less than reading it twice.
        if FileVersion::of(file).is_some_and(|version| !version.is_settled()) {
            std::thread::sleep(FINE_STEP);
        }
        let version = FileVersion::of(file).filter(FileVersion::is_settled);

        let key = file.trim_prefix(".");
        let component = match self.files.remove(key) {
            Some((known, component)) if Some(known) == version => component,
            _ => Arc::new(read(file)?),
        };
        self.files
            .extend(version.map(|version| (key.to_owned(), (version, component.clone()))));
        Ok(component)
    }

    /// Returns the descriptions of the components that are `used`, and forgets all other components.
    pub fn describe<'c>(
        &mut self,
        used: impl Iterator<Item = &'c ComponentBytes>,
    ) -> &HashMap<Digest, Option<Description>> {
        let mut earlier = std::mem::take(&mut self.descriptions);
        for component in used {
            let describe = || {
                earlier
                    .remove(&component.digest)
                    .unwrap_or_else(|| Description::read(component))
            };
            self.descriptions.entry(component.digest).or_insert_with(describe);
        }

        self.files
            .retain(|_, (_, component)| self.descriptions.contains_key(&component.digest));
        &self.descriptions
    }
}
