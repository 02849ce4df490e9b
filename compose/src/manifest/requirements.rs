//! Finds what a manifest requires of the hosts' versions.

use super::keys::{LIMITS, LINK, MANIFEST};
use super::{Manifest, write};
use crate::capability;
use crate::release::{Release, Requirement};
use crate::yaml::shape::{Object, Shape};
use crate::yaml::write::Yaml;

impl Manifest {
    /// The keys and options of the app that the oldest release in a lattice may not support.
    #[must_use]
    pub fn requirements(&self) -> Vec<Requirement> {
        let mut found = Vec::new();
        for provider in self.providers.values() {
            let backend = capability::backend(provider.capability, &provider.backend.value);
            let options = backend.into_iter().flat_map(|backend| backend.options);
            let used = options.filter(|option| provider.config.contains_key(option.name));
            found.extend(used.map(|option| Requirement {
                since: option.since,
                what: format!("the provider option `{}`", option.name).into(),
            }));
        }

        of_object(&MANIFEST, &write::tree(self), &mut found);
        found.retain(|requirement| requirement.since > Release::OLDEST);
        found
    }
}

fn of_object(object: &Object, value: &Yaml, found: &mut Vec<Requirement>) {
    let Yaml::Map(entries) = value else { return };
    for (name, value) in entries {
        let Some(key) = object.keys.iter().find(|key| key.name == name) else {
            continue;
        };
        if key.since > Release::OLDEST {
            found.push(Requirement {
                since: key.since,
                what: format!("the key `{name}` in {}", object.place).into(),
            });
        }
        of_value(&key.shape, value, found);
    }
}

fn of_value(shape: &Shape, value: &Yaml, found: &mut Vec<Requirement>) {
    match (shape, value) {
        (Shape::Object(object), _) => of_object(object, value, found),
        (Shape::Limits, _) => of_object(&LIMITS, value, found),
        (Shape::Named(object), Yaml::Map(entries)) => entries
            .iter()
            .for_each(|(_, item)| of_object(object, item, found)),
        (Shape::Links, Yaml::Map(entries)) => {
            entries.iter().for_each(|(_, link)| of_object(&LINK, link, found))
        }
        (Shape::List(shape), Yaml::List(items)) => items.iter().for_each(|item| of_value(shape, item, found)),
        (Shape::Either(first, second), _) => {
            of_value(first, value, found);
            of_value(second, value, found);
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use serde_json::Value;

    use super::*;
    use crate::yaml::shape::{Key, optional};

    /// The keys that only a client or the leader reads.
    const NOT_STORED: [&str; 5] = ["build", "migrations", "sources", "wit", "world"];

    #[test]
    fn new_key_is_required_at_any_depth_but_only_where_it_is_used() {
        const INNER: Object = Object {
            place: "a part",
            keys: &[
                optional("old", "", Shape::Limits),
                Key {
                    since: Release::CURRENT,
                    ..optional("new", "", Shape::Limits)
                },
            ],
        };
        let part = |key: &str| Yaml::Map(vec![(key.into(), Yaml::Map(Vec::new()))]);
        let named = |part| Yaml::Map(vec![("a".into(), part)]);

        for (key, expected) in [("old", None), ("new", Some("the key `new` in a part"))] {
            for (shape, value) in [
                (Shape::Object(&INNER), part(key)),
                (Shape::Named(&INNER), named(part(key))),
                (Shape::List(&Shape::Object(&INNER)), Yaml::List(vec![part(key)])),
                (Shape::Either(&Shape::Limits, &Shape::Object(&INNER)), part(key)),
            ] {
                let mut found = Vec::new();
                of_value(&shape, &value, &mut found);
                assert_eq!(found.first().map(|required| &*required.what), expected);
            }
        }
    }

    /// Adds the path of each key in a JSON Schema to `paths`.
    fn paths_in(schema: &Value, root: &Value, path: &str, paths: &mut BTreeSet<String>) {
        let target = schema["$ref"].as_str().and_then(|to| root.pointer(&to[1..]));
        let parts = ["items", "additionalProperties", "then", "else"].map(|part| schema.get(part));
        let lists = ["oneOf", "anyOf", "allOf"].map(|list| schema[list].as_array());
        let patterns = schema["patternProperties"]
            .as_object()
            .into_iter()
            .flat_map(|all| all.values());
        for part in parts
            .into_iter()
            .flatten()
            .chain(lists.into_iter().flatten().flatten())
            .chain(patterns)
            .chain(target)
        {
            paths_in(part, root, path, paths);
        }
        for (name, part) in schema["properties"].as_object().into_iter().flatten() {
            paths.insert(format!("{path}/{name}"));
            paths_in(part, root, &format!("{path}/{name}"), paths);
        }
    }

    /// Adds the path and the release of each key in `shape` to `keys`.
    fn keys_in(shape: &Shape, path: &str, keys: &mut Vec<(String, Release)>) {
        let object = match shape {
            Shape::Object(object) | Shape::Named(object) => *object,
            Shape::Limits => &LIMITS,
            Shape::Links => &LINK,
            Shape::List(item) => return keys_in(item, path, keys),
            Shape::Either(first, second) => {
                keys_in(first, path, keys);
                return keys_in(second, path, keys);
            }
            Shape::BackendConfig => {
                let options = capability::BACKENDS.iter().flat_map(|backend| backend.options);
                return keys.extend(options.map(|option| (format!("{path}/{}", option.name), option.since)));
            }
            _ => return,
        };
        for key in object.keys.iter().filter(|key| !NOT_STORED.contains(&key.name)) {
            keys.push((format!("{path}/{}", key.name), key.since));
            keys_in(&key.shape, &format!("{path}/{}", key.name), keys);
        }
    }

    #[test]
    fn each_key_that_the_oldest_release_lacks_names_a_later_release() {
        let mut keys = Vec::new();
        keys_in(&Shape::Object(&MANIFEST), "", &mut keys);
        // A path names no backend, so a setting of several backends counts from its first release.
        keys.sort();
        keys.dedup_by(|later, first| later.0 == first.0);

        let schema = include_str!("../../../host/cli/tests/released/f9c6442a/manifest.schema.json");
        let schema: Value = serde_json::from_str(schema).unwrap();
        let mut known = BTreeSet::new();
        paths_in(&schema, &schema, "", &mut known);

        keys.retain(|(path, since)| known.contains(path) != (*since == Release::OLDEST));
        assert_eq!(keys, []);
    }
}
