//! Decides which files of a route never change, so that browsers may keep them.

use globset::{GlobBuilder, GlobSet, GlobSetBuilder};

use super::{File, Site, names};

/// The files that a route declares as immutable. Without a declaration, the names of the files decide.
#[derive(Default)]
pub struct Immutable(Option<GlobSet>);

impl Immutable {
    /// Compiles the patterns of a route's `immutable`. A pattern that matches a folder covers all files in it.
    ///
    /// # Errors
    /// The message for the user, if a pattern is invalid.
    pub fn new(patterns: Option<&[String]>) -> Result<Self, String> {
        let Some(patterns) = patterns else {
            return Ok(Self(None));
        };
        let invalid = |error: globset::Error| format!("`immutable`: {error}");
        let mut set = GlobSetBuilder::new();
        for pattern in patterns
            .iter()
            .flat_map(|pattern| [pattern.clone(), format!("{pattern}/**")])
        {
            set.add(
                GlobBuilder::new(&pattern)
                    .literal_separator(true)
                    .build()
                    .map_err(invalid)?,
            );
        }
        Ok(Self(Some(set.build().map_err(invalid)?)))
    }

    pub(super) fn covers(&self, file: &File) -> bool {
        self.0
            .as_ref()
            .map_or(file.is_hashed, |set| set.is_match(&*file.path))
    }
}

impl Site {
    /// Whether browsers are told to keep `file`. A rule in `_headers` takes precedence.
    fn serves_as_immutable(&self, file: &File, immutable: &Immutable) -> bool {
        let by_rule = self.rules.headers("", &format!("/{}", file.path)).ok();
        by_rule
            .and_then(|changes| changes.caches_with("immutable"))
            .unwrap_or_else(|| immutable.covers(file))
    }

    /// Whether `file` stays available after a deploy has removed it. An open page breaks without its code, but another picture
    /// or document may have been deleted because it must not be seen.
    pub(super) fn outlives_deploy(&self, file: &File, immutable: &Immutable) -> bool {
        names::is_code(&file.path) || immutable.covers(file) || self.serves_as_immutable(file, immutable)
    }

    /// The sorted paths of the files that this site serves as immutable, and that have another content in `next`.
    pub fn changed_in(&self, next: &Self, immutable: &Immutable) -> Vec<&str> {
        let changed = self.files.values().filter(|file| {
            next.files
                .get(&*file.path)
                .is_some_and(|new| new.plain.tag != file.plain.tag)
                && self.serves_as_immutable(file, immutable)
        });
        let mut paths = Vec::from_iter(changed.map(|file| &*file.path));
        paths.sort_unstable();
        paths
    }

    /// Whether `immutable` covers any file.
    pub fn has_any(&self, immutable: &Immutable) -> bool {
        self.files.values().any(|file| immutable.covers(file))
    }
}
