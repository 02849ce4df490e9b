//! Converts the `build` of a Spin component to the keys `build` and `sources` of an actor.

use std::collections::BTreeSet;

use super::source::Build;
use crate::text::shell_quoted;

pub(super) fn has_wildcard(pattern: &str) -> bool {
    pattern.contains(['*', '?', '[', '{'])
}

impl Build {
    /// One command line. Spin runs each command in a shell of its own, and stops at the first command that fails.
    pub(super) fn script(&self) -> String {
        let commands = self
            .command
            .as_array()
            .map_or(std::slice::from_ref(&self.command), Vec::as_slice);
        let is_alone = commands.len() == 1 && self.workdir.is_none();
        let steps = commands.iter().filter_map(toml::Value::as_str).map(|command| {
            let affects_others = command.contains([';', '&', '|', '#', '\n'])
                || matches!(
                    command.split_whitespace().next(),
                    Some("cd" | "export" | "exit" | "exec" | "set" | ".")
                );
            if affects_others && !is_alone {
                format!("sh -c {}", shell_quoted(command))
            } else {
                command.to_owned()
            }
        });
        let folder = self
            .workdir
            .as_deref()
            .map(|folder| format!("cd {}", shell_quoted(folder)));
        folder.into_iter().chain(steps).collect::<Vec<_>>().join(" && ")
    }

    /// The files and folders that contain everything that `watch` matches.
    pub(super) fn sources(&self) -> Vec<String> {
        let sources = self.watch.iter().map(|pattern| {
            let below = pattern.split('/').take_while(|name| !has_wildcard(name));
            let names = self
                .workdir
                .iter()
                .flat_map(|folder| folder.split('/'))
                .chain(below);
            let names: Vec<_> = names.filter(|name| !matches!(*name, "" | ".")).collect();
            if names.is_empty() {
                ".".to_owned()
            } else {
                names.join("/")
            }
        });
        sources.collect::<BTreeSet<_>>().into_iter().collect()
    }
}
