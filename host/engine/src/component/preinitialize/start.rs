//! Runs a start function ahead of time if it calls no import.
//!
//! Such a function has the same effect in every instance, so a guest cannot tell that it ran only once. Components from
//! C, C++, Zig and AssemblyScript usually have one.

use std::time::Duration;

use wasmparser::{Parser, Payload};
use wasmtime::component::Linker;
use wasmtime::{Engine, StoreLimitsBuilder, bail};

use super::idle_start::without_idle_start;
use super::{initialized, stub_imports};
use crate::component::rewrite::{NotRestorable, rewrite};
use crate::engine::{Abi, Profile, compile_engine};

/// A start function that computes for longer stays in the component.
const CPU_TIME_MAX: Duration = Duration::from_secs(1);
/// A start function also stays in a component that needs more memory, because the actor's limit may forbid that much.
const MEMORY_LEN_MAX: usize = 64 << 20;

/// Like [`rewrite`], but also accepts a start function that calls no import.
pub fn restorable(engine: &Engine, component: &[u8]) -> Result<Vec<u8>, NotRestorable> {
    match rewrite(component) {
        Err(NotRestorable::Start) if !is_go(component) => {
            rewrite(&started(engine, component).map_err(|_| NotRestorable::Start)?)
        }
        result => result,
    }
}

/// Returns why a host cannot restore the instances of a component, unless the actor is preinitialized. A component with a
/// start function is compiled and started for the answer.
pub fn why_not_restorable(component: &[u8]) -> Option<NotRestorable> {
    let component = &without_idle_start(component);
    match compile_engine(Profile::Dense, Abi::of(component), None, 0) {
        Ok(engine) => restorable(&engine, component).err(),
        Err(_) => rewrite(component).err(),
    }
}

/// Go's runtime always reads the clock when it starts, so an attempt would only waste seconds of compilation.
fn is_go(component: &[u8]) -> bool {
    let mut payloads = Parser::new(0).parse_all(component).map_while(Result::ok);
    payloads
        .any(|payload| matches!(payload, Payload::CustomSection(section) if section.name() == "go:buildid"))
}

fn started(engine: &Engine, component: &[u8]) -> wasmtime::Result<Vec<u8>> {
    // The guest must not see a failure that it would not see on a host, so exceeding a limit is a trap.
    let limits = StoreLimitsBuilder::new()
        .memory_size(MEMORY_LEN_MAX)
        .trap_on_grow_failure(true)
        .build();
    // In an event loop, the thread of the start function occupies one handle.
    let handles_max = usize::from(Abi::of(component) == Abi::Async);
    initialized(
        engine,
        component,
        (limits, CPU_TIME_MAX),
        async |store, component| {
            let mut linker = Linker::new(engine);
            stub_imports(
                &mut linker,
                component,
                |_| false,
                |_, function, _| bail!("it calls {function}"),
            )?;
            store.limiter(|limits| limits);
            // A snapshot contains no handles, and built-ins can create them without an import.
            store.set_max_component_handles(handles_max);
            let instance = linker.instantiate_async(&mut *store, component).await?;
            store.set_max_component_handles(usize::MAX);
            Ok(instance)
        },
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    mod slow {
        use super::*;

        #[test]
        fn only_a_start_function_with_the_same_effect_everywhere_is_removed() {
            for (start, is_restorable) in [
                ("(i32.store (i32.const 8) (i32.const 7))", true),
                ("(drop (memory.grow (i32.const 2)))", true),
                ("(if (i32.load (i32.const 0)) (then (call $import)))", true),
                ("(call $import)", false),
                ("(call_indirect (i32.const 0))", false),
                ("(drop (call $new (i32.const 0)))", false),
                ("(drop (memory.grow (i32.const 2000)))", false),
                ("(loop $more (br $more))", false),
                ("unreachable", false),
            ] {
                let text = format!(
                    r#"(component
                    (import "a:b/c" (instance $c (export "f" (func))))
                    (type $thing (resource (rep i32)))
                    (core func $import (canon lower (func $c "f")))
                    (core func $new (canon resource.new $thing))
                    (core module $m
                        (import "" "f" (func $import)) (import "" "new" (func $new (param i32) (result i32)))
                        (memory (export "memory") 1) (table funcref (elem $import)) (func $start {start}) (start $start))
                    (core instance (instantiate $m
                        (with "" (instance (export "f" (func $import)) (export "new" (func $new)))))))"#
                );
                let with_event_loop = text.replace(
                    "(type $thing",
                    "(core func (canon waitable-set.new)) (type $thing",
                );
                let without_exports = text.replace(r#"(export "memory")"#, "");
                for (text, is_restorable) in [
                    (&text, is_restorable),
                    (&with_event_loop, is_restorable),
                    (&without_exports, false),
                ] {
                    let expected = (!is_restorable).then_some(NotRestorable::Start);
                    assert_eq!(
                        why_not_restorable(&wat::parse_str(text).unwrap()),
                        expected,
                        "{text}"
                    );
                }
            }
        }
    }
}
