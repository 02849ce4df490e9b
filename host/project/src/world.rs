//! Describes a WIT world as JSON, from which the Python SDK makes its checks of values.
//!
//! A type is the name of a primitive type, or an index into `types`. The description does not depend on WIT that the world does not
//! use, so the SDK also takes it as the key of a prepared interpreter.

use std::collections::HashMap;

use serde_json::{Map, Value as Json, json};
use weft_engine::component::inspect::{Provision, provision};
use weft_engine::digest::Digest;
use wit_component::StringEncoding;
use wit_parser::{
    Function, FunctionKind, Resolve, Type, TypeDefKind, TypeId, TypeOwner, WorldId, WorldItem, WorldKey,
};

/// Describes `world`, whose depth of types the caller must have limited.
///
/// # Errors
/// If no component can have the world's type.
pub fn describe(resolve: &Resolve, world: WorldId) -> anyhow::Result<Json> {
    let encoded = wit_component::metadata::encode(resolve, world, StringEncoding::UTF8, None, false)?;

    let mut table = Table {
        resolve,
        indices: HashMap::new(),
        types: Vec::new(),
    };
    let imports = table.interfaces(&resolve.worlds[world].imports);
    let exports = table.interfaces(&resolve.worlds[world].exports);
    Ok(
        json!({ "digest": Digest::of(&encoded), "imports": imports, "exports": exports, "types": table.types }),
    )
}

/// The types that have been described so far.
struct Table<'r> {
    resolve: &'r Resolve,
    indices: HashMap<TypeId, usize>,
    types: Vec<Json>,
}

impl<'r> Table<'r> {
    /// Leaves out the functions of the host's own interfaces, whose values the SDK's modules check.
    fn interfaces(
        &mut self,
        items: impl IntoIterator<Item = (&'r WorldKey, &'r WorldItem)>,
    ) -> Map<String, Json> {
        let mut interfaces = Map::new();
        for (key, _) in items {
            let WorldKey::Interface(id) = key else { continue };
            let name = self.resolve.name_world_key(key);
            let is_of_actor = provision(&name) == Provision::Actor;

            let functions = self.resolve.interfaces[*id].functions.values();
            let functions =
                functions.filter(|function| is_of_actor && function.kind == FunctionKind::Freestanding);
            let functions = functions.map(|function| self.function(&name, function)).collect();
            interfaces.insert(name, functions);
        }
        interfaces
    }

    fn function(&mut self, interface: &str, function: &Function) -> Json {
        let params = Vec::from_iter(
            function
                .params
                .iter()
                .map(|param| (&param.name, self.reference(param.ty))),
        );
        json!({
            "name": function.name,
            "title": format!("{}.{}", interface.split('@').next().unwrap_or_default(), function.name),
            "params": params,
            "result": function.result.map(|ty| self.reference(ty)),
        })
    }

    fn reference(&mut self, ty: Type) -> Json {
        let Type::Id(id) = ty else {
            return format!("{ty:?}").to_lowercase().into();
        };
        let defined = &self.resolve.types[id];
        if let TypeDefKind::Type(original) = defined.kind {
            return self.reference(original);
        }
        if let Some(index) = self.indices.get(&id) {
            return json!(index);
        }

        let mut described = self.parts(&defined.kind);
        described["kind"] = json!(defined.kind.as_str());
        described["name"] = json!(defined.name);
        if let TypeOwner::Interface(owner) = defined.owner {
            described["interface"] = json!(self.resolve.id_of(owner));
        }

        self.indices.insert(id, self.types.len());
        self.types.push(described);
        json!(self.types.len() - 1)
    }

    fn parts(&mut self, kind: &TypeDefKind) -> Json {
        let mut of = |ty| self.reference(ty);
        match kind {
            TypeDefKind::List(ty) => json!({ "of": of(*ty), "is_bytes": matches!(ty, Type::U8 | Type::S8) }),
            TypeDefKind::Option(ty) => json!({ "of": of(*ty) }),
            TypeDefKind::Result(result) => json!({ "ok": result.ok.map(&mut of), "err": result.err.map(of) }),
            TypeDefKind::Tuple(tuple) => {
                json!({ "items": Vec::from_iter(tuple.types.iter().copied().map(of)) })
            }
            TypeDefKind::Record(record) => {
                let fields = record.fields.iter().map(|field| (&field.name, of(field.ty)));
                json!({ "fields": Vec::from_iter(fields) })
            }
            TypeDefKind::Variant(variant) => {
                let cases = variant
                    .cases
                    .iter()
                    .map(|case| (&case.name, case.ty.map(&mut of)));
                json!({ "cases": Vec::from_iter(cases) })
            }
            _ => json!({}),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_wit_that_a_world_uses_changes_its_description() {
        let described = |others: &str, cents: &str| {
            let text = format!(
                "package app:shop; {others} interface till {{ pay: func(cents: {cents}); }} world api {{ export till; }}"
            );
            let mut resolve = Resolve::new();
            let package = resolve.push_str("api.wit", &text).unwrap();
            describe(&resolve, resolve.select_world(&[package], Some("api")).unwrap()).unwrap()
        };

        let first = described("", "list<s64>");
        assert_eq!(first["types"][0]["of"], "s64");
        assert_eq!(
            first,
            described(
                "interface stock { count: func() -> list<u8>; } /** A comment. */",
                "list<s64>"
            )
        );
        assert_ne!(first["digest"], described("", "list<u64>")["digest"]);
    }
}
