//! Components that no compiler produces: with several memories, unbounded tables, or an endless start function.

use futures::future::join_all;

use super::{Arena, ended};
use crate::support::{AppFile, weft};

/// A component that serves HTTP with the function `handle` of the core instance `$main`, which `core` defines.
pub(super) fn component(core: &str) -> Vec<u8> {
    let text = format!(
        r#"(component
            (import "wasi:http/types@0.2.0" (instance $types
                (export "incoming-request" (type (sub resource)))
                (export "response-outparam" (type (sub resource)))))
            (alias export $types "incoming-request" (type $request))
            (alias export $types "response-outparam" (type $out))
            {core}
            (func $handle (param "request" (own $request)) (param "response-out" (own $out))
                (canon lift (core func $main "handle")))
            (instance $handler (export "handle" (func $handle)))
            (export "wasi:http/incoming-handler@0.2.0" (instance $handler)))"#
    );
    wat::parse_str(text).unwrap()
}

/// A component whose `main` imports the `step` functions of `count` core instances of one module with this `body`.
fn of_many(count: usize, body: &str, main: impl Fn(&str) -> String) -> Vec<u8> {
    let all = |line: &dyn Fn(usize) -> String| (0..count).map(line).collect::<String>();
    let instances = all(&|at| format!("(core instance $part-{at} (instantiate $part)) "));
    let arguments = all(&|at| format!(r#"(with "part-{at}" (instance $part-{at})) "#));
    let imports = all(&|at| format!(r#"(import "part-{at}" "step" (func $step-{at} (result i32))) "#));
    let steps = all(&|at| format!("(local.set 2 (i32.or (local.get 2) (call $step-{at}))) "));
    let main = main(&steps);
    component(&format!(
        r#"(core module $part {body})
           {instances}
           (core module $module {imports} (func (export "handle") (param i32 i32) (local i32) {main}))
           (core instance $main (instantiate $module {arguments}))"#
    ))
}

/// Code that runs `steps` in a loop until none succeeds, and then traps.
fn until_refused(steps: &str) -> String {
    format!("(loop $again (local.set 2 (i32.const 0)) {steps} (br_if $again (local.get 2))) unreachable")
}

async fn arena(component: &[u8]) -> Arena {
    let file = AppFile::new("");
    let path = file.beside("hostile.wasm", component);
    Arena::serve(&path.display().to_string(), "", &[]).await
}

#[tokio::test]
async fn memory_limit_applies_to_the_sum_of_all_memories() {
    // Each step adds 16 MiB to one memory, so that no single memory would reach the limit for a while.
    let part = r#"(memory 1) (func (export "step") (result i32) (i32.ne (memory.grow (i32.const 16)) (i32.const -1)))"#;
    let arena = arena(&of_many(7, part, until_refused)).await;
    assert_eq!(arena.problem("/").await, ended(500, "memory"));
    arena.assert_peak_is_bounded();
}

#[tokio::test]
async fn table_limit_applies_to_the_sum_of_all_tables() {
    let part = r#"(table 1 funcref)
        (func (export "step") (result i32)
            (i32.ne (table.grow (ref.null func) (i32.const 1000)) (i32.const -1)))"#;
    let arena = arena(&of_many(6, part, until_refused)).await;
    assert_eq!(arena.problem("/").await, ended(500, "memory"));
    arena.assert_peak_is_bounded();
}

#[tokio::test]
async fn endless_start_function_ends_at_the_cpu_limit() {
    let arena = arena(&component(
        r#"(core module $module
               (func $start (loop $again (br $again)))
               (start $start)
               (func (export "handle") (param i32 i32)))
           (core instance $main (instantiate $module))"#,
    ))
    .await;
    assert_eq!(arena.problem("/").await, ended(500, "cpu"));
}

#[tokio::test]
async fn instances_of_maximum_size_leave_room_for_others() {
    // Eight memories with 64 MiB in total, and twelve tables in eight instances and the main one.
    let part = r#"(memory 128) (table 5000 funcref) (func (export "step") (result i32) (i32.const 0))"#;
    let arena = arena(&of_many(8, part, until_refused)).await;
    let crowd = async { join_all((0..16).map(|_| arena.weft.get("/hostile/"))).await };
    for reply in arena.beside(crowd).await {
        assert_eq!(reply.problem(), ended(500, "trap"));
    }
    arena.assert_peak_is_bounded();
}

#[test]
fn component_with_too_many_memories_is_refused() {
    let part = r#"(memory 1) (func (export "step") (result i32) (i32.const 0))"#;
    let file = AppFile::new("");
    let path = file.beside("greedy.wasm", of_many(9, part, until_refused));
    let data = tempfile::tempdir().unwrap();
    let output = weft(&[
        "up",
        path.to_str().unwrap(),
        "--http",
        "127.0.0.1:0",
        "--data",
        data.path().to_str().unwrap(),
    ]);
    let error = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(3), "{error}");
    assert!(
        error.contains("greedy.wasm") && error.contains("memories"),
        "{error}"
    );
}
