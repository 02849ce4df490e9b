//! Reads what an actor sees through `wasi:cli` and `wasi:filesystem`: variables, arguments and files.

use std::collections::BTreeMap;

use crate::fault::Spanned;
use crate::manifest::keys::{ARGUMENT_LEN_MAX, COMPONENT_LEN_MAX};
use crate::mount::Mount;
use crate::yaml::reader::Reader;
use crate::yaml::tree::Entry;

impl Reader {
    pub(super) fn actor_env(&mut self, entry: Option<&Entry>) -> BTreeMap<String, String> {
        let found = self.faults.count();
        let env = self.config(entry);
        for entry in self.entries(entry.filter(|_| self.faults.count() == found)) {
            let value = self.template(&entry.key, &entry.node).unwrap_or_default();
            if entry.key.is_empty() || entry.key.contains(['=', '\0']) || value.contains('\0') {
                let text = "a variable's name must not be empty or contain `=`, and neither its name nor its value may \
                    contain a NUL character".to_owned();
                self.checked::<()>("env", &entry.node, Err(text));
            }
        }
        env
    }

    pub(super) fn args(&mut self, entry: Option<&Entry>) -> Vec<String> {
        let args = self.items(entry).iter().filter_map(|node| {
            let text = self.text("args", node)?;
            self.fits("args", text, ARGUMENT_LEN_MAX, node.span)
                .then(|| text.to_owned())
        });
        args.collect()
    }

    pub(super) fn files(&mut self, entry: Option<&Entry>) -> Vec<Spanned<Mount>> {
        let items = self.items(entry);
        let mounts = items.iter().filter_map(|node| {
            let text = self.text("files", node)?;
            self.fits("files", text, COMPONENT_LEN_MAX, node.span)
                .then_some(())?;
            let mount = match text.parse() {
                Ok(Mount::Stored(_)) if items.len() > 1 => {
                    Err("a digest specifies all files of an actor, so it must be the only entry: remove the other \
                        entries".to_owned())
                }
                mount => mount,
            };
            Some(Spanned::new(self.checked("files", node, mount)?, node.span))
        });
        mounts.collect()
    }
}
