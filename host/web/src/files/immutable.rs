//! Decides which files of a route never change, so that browsers may keep them.

use globset::{GlobBuilder, GlobSet, GlobSetBuilder};
use weft_compose::RouteRecord;

use super::{File, Site, names};
use crate::overrides::Overrides;

/// A pattern in `immutable` is invalid.
#[derive(Debug, thiserror::Error)]
#[error("`immutable`: {0}")]
pub struct InvalidPattern(globset::Error);

/// The files that a route declares as immutable. Without a declaration, the names of the files decide.
#[derive(Default)]
pub struct Immutable {
    patterns: Option<GlobSet>,
    /// Whether the `Cache-Control` in the route's `responseHeaders` says `immutable`, if the route sets that header.
    by_header: Option<bool>,
}

impl Immutable {
    /// Compiles the patterns of a route's `immutable`. A pattern that matches a folder covers all files in it.
    ///
    /// # Errors
    /// The message for the user, if a pattern is invalid.
    pub fn new(patterns: Option<&[String]>) -> Result<Self, InvalidPattern> {
        let Some(patterns) = patterns else {
            return Ok(Self::default());
        };
        let mut set = GlobSetBuilder::new();
        for pattern in patterns
            .iter()
            .flat_map(|pattern| [pattern.clone(), format!("{pattern}/**")])
        {
            set.add(
                GlobBuilder::new(&pattern)
                    .literal_separator(true)
                    .build()
                    .map_err(InvalidPattern)?,
            );
        }
        Ok(Self {
            patterns: Some(set.build().map_err(InvalidPattern)?),
            by_header: None,
        })
    }

    /// The immutable files of a stored route, whose patterns the deploy has checked.
    pub fn of(route: &RouteRecord) -> Self {
        let options = &route.options;
        let patterns = options
            .files
            .as_ref()
            .and_then(|files| files.immutable.as_deref());
        Self {
            by_header: Overrides::new(&options.response_headers).caches_with("immutable"),
            ..Self::new(patterns).unwrap_or_default()
        }
    }

    pub(super) fn covers(&self, file: &File) -> bool {
        self.patterns
            .as_ref()
            .map_or(file.is_hashed, |set| set.is_match(&*file.path))
    }
}

impl Site {
    /// Whether browsers are told to keep `file`. The route's own header takes precedence, and then a rule in `_headers`.
    fn serves_as_immutable(&self, host: &str, file: &File, immutable: &Immutable) -> bool {
        let by_rule = self.headers(host, &format!("/{}", file.path)).ok();
        immutable
            .by_header
            .or_else(|| by_rule?.caches_with("immutable"))
            .unwrap_or_else(|| immutable.covers(file))
    }

    /// Whether `file` stays available after a deploy has removed it. An open page breaks without its code, but another picture
    /// or document may have been deleted because it must not be seen.
    pub(super) fn outlives_deploy(&self, host: &str, file: &File, immutable: &Immutable) -> bool {
        names::is_code(&file.path)
            || immutable.covers(file)
            || self.serves_as_immutable(host, file, immutable)
    }

    /// The sorted paths of the files that this site serves as immutable, and that have another content in `next`.
    pub fn changed_in(&self, next: &Self, immutable: &Immutable) -> Vec<&str> {
        let hosts = self.rules.example_hosts();
        let changed = self.files.values().filter(|file| {
            next.files
                .get(&*file.path)
                .is_some_and(|new| new.plain.tag != file.plain.tag)
                && hosts
                    .iter()
                    .any(|host| self.serves_as_immutable(host, file, immutable))
        });
        let mut paths = Vec::from_iter(changed.map(|file| &*file.path));
        paths.sort_unstable();
        paths
    }

    /// Whether `path` is a file without content, with which a site withdraws a script.
    pub fn is_empty_file(&self, path: &str) -> bool {
        self.files
            .get(path)
            .is_some_and(|file| file.plain.content.is_empty())
    }

    /// Whether `immutable` covers any file.
    pub fn has_any(&self, immutable: &Immutable) -> bool {
        self.files.values().any(|file| immutable.covers(file))
    }
}
