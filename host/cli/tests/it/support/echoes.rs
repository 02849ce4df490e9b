//! Generates a callee and a caller for any version of the interface `acme:pay/charges`.
//!
//! A function either has no result, or returns its first parameter, a string or a list, as the `ok` of a `result`. The bytes of a
//! `list<u8>` can thus come back as the cases of an enum.

use wit_component::{ComponentEncoder, StringEncoding, embed_component_metadata};
use wit_parser::abi::AbiVariant;
use wit_parser::{Resolve, WorldItem};

/// A component that exports the interface in each of `versions`, which are given with the body of the interface.
pub(crate) fn callee(versions: &[(&str, &str)]) -> Vec<u8> {
    let exports: String = versions
        .iter()
        .map(|(version, _)| format!("export acme:pay/charges@{version};"))
        .collect();
    component(versions, &format!("world actor {{ {exports} }}"), None)
}

/// A component that exports the same functions as `acme:desk/relay`, and passes each call on to the interface.
pub(crate) fn caller(version: &str, body: &str) -> Vec<u8> {
    let import = format!("acme:pay/charges@{version}");
    component(
        &[(version, body)],
        &format!("interface relay {{ {body} }} world actor {{ import {import}; export relay; }}"),
        Some(&import),
    )
}

fn component(versions: &[(&str, &str)], own: &str, import: Option<&str>) -> Vec<u8> {
    let mut resolve = Resolve::new();
    for (version, body) in versions {
        resolve
            .push_str(
                "pay.wit",
                &format!("package acme:pay@{version}; interface charges {{ {body} }}"),
            )
            .unwrap();
    }
    let package = resolve
        .push_str("desk.wit", &format!("package acme:desk; {own}"))
        .unwrap();
    let world = resolve.select_world(&[package], None).unwrap();
    let mut imports = String::new();
    let mut exports = String::new();
    for (key, item) in &resolve.worlds[world].exports {
        let WorldItem::Interface { id, .. } = item else {
            continue;
        };
        for (name, function) in &resolve.interfaces[*id].functions {
            let params = resolve
                .wasm_signature(world, AbiVariant::GuestExport, function)
                .params;
            let types: String = params
                .iter()
                .map(|ty| {
                    if format!("{ty:?}") == "I64" {
                        "i64 "
                    } else {
                        "i32 "
                    }
                })
                .collect();
            let (result, address) = if function.result.is_some() {
                ("i32", "i32.const 0")
            } else {
                ("", "")
            };
            let body = match import {
                Some(import) => {
                    imports +=
                        &format!(r#"(import "{import}" "{name}" (func ${name} (param {types} {result})))"#);
                    (0..params.len())
                        .map(|at| format!("local.get {at} "))
                        .collect::<String>()
                        + &format!("{address} call ${name}")
                }
                None => "(i32.store (i32.const 4) (local.get 0)) (i32.store (i32.const 8) (local.get 1))"
                    .to_owned(),
            };
            let interface = resolve.name_world_key(key);
            exports += &format!(
                r#"(func (export "{interface}#{name}") (param {types}) (result {result}) {body} {address})"#
            );
        }
    }
    let mut module = wat::parse_str(format!(
        r#"(module {imports} {exports} (memory (export "memory") 4) (global $end (mut i32) (i32.const 16))
        (func (export "cabi_realloc") (param i32 i32 i32 i32) (result i32) (global.get $end)
          (global.set $end (i32.and (i32.add (i32.add (global.get $end) (local.get 3)) (i32.const 7)) (i32.const -8)))))"#
    )).unwrap();
    embed_component_metadata(&mut module, &resolve, world, StringEncoding::UTF8, false).unwrap();
    ComponentEncoder::default()
        .module(&module)
        .unwrap()
        .validate(true)
        .encode()
        .unwrap()
}
