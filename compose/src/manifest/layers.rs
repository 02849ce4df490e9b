//! A manifest in layers: a base for all environments, and overlays with the differences of one environment.
//!
//! Maps are merged key by key, other values are replaced, and null removes a key. While the layers are parsed, their
//! lines are numbered consecutively, as if they were one file. Each fault is then mapped back to its file and line.

use std::collections::HashMap;
use std::rc::Rc;
use std::sync::Arc;

use crate::fault::{Fault, FaultKind, Faults};
use crate::yaml::tree::{Entry, Node, Value};

/// One file of a layered manifest. Its values override the values of earlier layers.
#[derive(Debug, Clone, Copy)]
pub struct Layer<'a> {
    /// The file as the user named it.
    pub file: &'a str,
    /// The text.
    pub text: &'a str,
}

/// The number of lines before each layer.
pub(super) fn starts(layers: &[Layer<'_>]) -> Vec<u32> {
    let lines = layers.iter().scan(0_u32, |before, layer| {
        let start = *before;
        // Leave a gap of one line, so that a fault after the last line is not attributed to the next layer.
        let lines = u32::try_from(layer.text.lines().count()).unwrap_or(u32::MAX);
        *before = before.saturating_add(lines).saturating_add(1);
        Some(start)
    });
    lines.collect()
}

/// Overrides `base` by `over`.
pub(super) fn merged(base: &Rc<Node>, over: &Rc<Node>) -> Rc<Node> {
    let (Value::Map(below), Value::Map(above)) = (&base.value, &over.value) else {
        return over.clone();
    };
    let mut rest: HashMap<&str, &Entry> = above.iter().map(|entry| (entry.key.as_str(), entry)).collect();
    let mut entries = Vec::with_capacity(below.len());
    for entry in below {
        match rest.remove(entry.key.as_str()) {
            Some(over) if over.node.is_null() => {}
            Some(over) => entries.push(Entry {
                key: over.key.clone(),
                key_span: over.key_span,
                node: merged(&entry.node, &over.node),
            }),
            None => entries.push(entry.copy()),
        }
    }
    let added = above.iter().filter(|entry| rest.contains_key(entry.key.as_str()));
    entries.extend(added.map(Entry::copy));
    Rc::new(base.with_entries(entries))
}

/// Gives each fault the file that it is in, and its line there.
pub(super) fn located(mut faults: Faults, layers: &[Layer<'_>], starts: &[u32]) -> Faults {
    for fault in &mut faults.listed {
        let at = starts
            .partition_point(|start| *start < fault.span.line)
            .saturating_sub(1);
        if let (Some(layer), Some(start)) = (layers.get(at), starts.get(at)) {
            locate(fault, layer.file.into(), *start);
        }
    }
    faults
}

fn locate(fault: &mut Fault, file: Arc<str>, start: u32) {
    fault.file = file;
    fault.span.line = fault.span.line.saturating_sub(start);
    if let FaultKind::DuplicateKey { first, .. }
    | FaultKind::RouteTwice { first, .. }
    | FaultKind::SubscriptionTwice { first }
    | FaultKind::WatchTwice { first } = &mut fault.kind
    {
        *first = first.saturating_sub(start);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::manifest::{Manifest, parse, parse_layers};

    const BASE: &str = "\
apiVersion: weft/v1
name: shop
actors:
  front:
    component: front.wasm
    config: { currency: EUR, mode: plain }
    limits: { timeout: 5s }
routes:
  - { actor: front, path: / }
";

    fn read(over: &[&str]) -> Result<Manifest, Faults> {
        let over = over.iter().map(|text| Layer {
            file: "over.yaml",
            text,
        });
        let base = Layer {
            file: "app.yaml",
            text: BASE,
        };
        parse_layers(&[base].into_iter().chain(over).collect::<Vec<_>>())
    }

    #[test]
    fn later_layers_override_maps_key_by_key_and_replace_lists() {
        let manifest = read(&[
            "actors: { front: { config: { currency: NOK, mode: null } } }",
            "routes: [{ actor: front, path: /shop }]\nversion: '7'",
        ]);
        let plain = BASE
            .replace("currency: EUR, mode: plain", "currency: NOK")
            .replace("path: /", "path: /shop");
        let wanted = parse("app.yaml", &(plain + "version: '7'\n")).unwrap();
        assert_eq!(manifest.unwrap().to_yaml(), wanted.to_yaml());
        assert_eq!(read(&[]).unwrap(), parse("app.yaml", BASE).unwrap());
    }

    #[test]
    fn faults_name_the_file_and_line_of_their_layer() {
        let faults = read(&[
            "# Staging\nactors: { front: { limits: { timout: 1s } } }",
            "a: 1\nb: 2\na: 3",
        ]);
        let told = faults.unwrap_err().to_string();
        assert!(told.contains("over.yaml:2:30: "), "{told}");
        assert!(
            told.contains("over.yaml:3:1: `a` is defined twice, first in line 1"),
            "{told}"
        );
        let base = parse_layers(&[
            Layer {
                file: "app.yaml",
                text: "name: shop\nactor: 1",
            },
            Layer {
                file: "over.yaml",
                text: "version: x",
            },
        ]);
        let told = base.unwrap_err().to_string();
        assert!(told.contains("app.yaml:2:1: "), "{told}");
    }
}
