//! The text of a manifest, and the user's files that it comes from. Errors name a line of those files.

use weft_compose::Faults;
use weft_compose::manifest::{Layer, trace_faults};

use crate::failure::{Exit, Failure};

/// The text from which a manifest was parsed.
pub struct ManifestText {
    pub text: String,
    /// The name and the content of the manifest's file and of each overlay. A generated manifest has none.
    pub(super) files: Vec<(String, String)>,
}

impl ManifestText {
    /// The text of a manifest that no user has written.
    pub fn generated(text: String) -> Self {
        Self {
            text,
            files: Vec::new(),
        }
    }

    pub(super) fn layers(&self) -> Vec<Layer<'_>> {
        self.files
            .iter()
            .map(|(file, text)| Layer { file, text })
            .collect()
    }

    /// The failure for errors whose positions refer to this text.
    pub fn failure(&self, faults: Faults) -> Failure {
        let message = self
            .traced(&faults, &self.text)
            .unwrap_or_else(|| faults.render(&self.text));
        Failure::text(Exit::Input, message)
    }

    /// Rewrites the errors that a host has found in `sent`, which was generated from this text.
    pub fn locate(&self, failure: Failure, sent: &str) -> Failure {
        match failure
            .faults
            .as_ref()
            .and_then(|faults| self.traced(faults, sent))
        {
            Some(message) => Failure::text(failure.exit, message),
            None => failure,
        }
    }

    /// Shows errors in `derived` with the lines of the user's files. Returns `None` if their positions are right already.
    fn traced(&self, faults: &Faults, derived: &str) -> Option<String> {
        let is_derived = self.files.iter().any(|(_, text)| text != derived);
        is_derived.then(|| self.render(&trace_faults(faults.clone(), derived, &self.layers())))
    }

    /// Shows errors whose positions refer to the user's files.
    pub(super) fn render(&self, faults: &Faults) -> String {
        let lines = faults.listed.iter().map(|fault| {
            let own = self.files.iter().find(|(file, _)| **file == *fault.file);
            fault.render(own.map_or("", |(_, text)| text))
        });
        let more = (faults.more > 0).then(|| format!("and {} more", faults.more));
        lines.chain(more).collect::<Vec<_>>().join("\n")
    }
}
