//! Restored instances: an invocation sees nothing of the previous invocation, whatever a guest tries. Needs Linux 6.7.

mod handles;

use crate::support::guests::{ECHO, HELLO, HELLO_ASYNC, HELLO_JS, HELLO_PYTHON, MEMO};
use crate::support::{AppFile, Weft, assert_has, get, guest, weft};

/// Calls of `visit` in one attack.
const VISITS: u64 = 24;

/// A guest that tries to leave state behind for its next invocation.
struct Attack {
    name: &'static str,
    /// Additional fields of the guest's core module.
    fields: &'static str,
    /// Code that stores the state that it finds in `$seen`, and then leaves state that depends on `$mark`, the call
    /// number.
    visit: &'static str,
    /// The reason for which some of the guest's instances are discarded instead of restored.
    discarded: Option<&'static str>,
}

const fn attack(name: &'static str, fields: &'static str, visit: &'static str) -> Attack {
    Attack {
        name,
        fields,
        visit,
        discarded: None,
    }
}

impl Attack {
    const fn discarded(self, reason: &'static str) -> Self {
        Self {
            discarded: Some(reason),
            ..self
        }
    }
}

const ATTACKS: [Attack; 20] = [
    // Dirties every second page, both zero pages and data pages, which yields more ranges than one scan returns.
    attack(
        "memory",
        r#"(data (i32.const 70000) "first") (data (i32.const 200000) "second")"#,
        "(local.set $seen (call $hash (i32.const 0) (i32.const 8)))
         (call $scribble (i32.mul (local.get $mark) (i32.const 4104)) (i32.const 8) (i32.const 8192))",
    ),
    // Dirties one page often enough that it is restored without a scan, and then dirties another page.
    attack(
        "late-page",
        "",
        "(local.set $seen (call $hash (i32.const 0) (i32.const 1)))
         (i32.store (i32.shl (i32.div_u (local.get $mark) (i32.const 6)) (i32.const 12)) (local.get $mark))",
    ),
    // Like `late-page`, but computes for longer than an epoch tick before and after the write, so the guest may change
    // threads.
    attack(
        "other-thread",
        "(func $spin (local $turns i32)
             (loop $more
                 (br_if $more (i32.ne (local.tee $turns (i32.add (local.get $turns) (i32.const 1))) (i32.const 5000000)))))",
        "(local.set $seen (call $hash (i32.const 0) (i32.const 1)))
         (call $spin)
         (i32.store (i32.shl (i32.div_u (local.get $mark) (i32.const 3)) (i32.const 12)) (local.get $mark))
         (call $spin)",
    ),
    attack(
        "beyond-size",
        "",
        "(local.set $seen (call $hash (i32.const 8) (i32.const 24)))
         (call $scribble (i32.const 524288) (i32.const 24) (i32.mul (local.get $mark) (i32.const 1000)))",
    ),
    attack(
        "grown",
        "",
        "(local.set $seen (i64.extend_i32_s (memory.grow (i32.const 2))))
         (local.set $seen (i64.add (local.get $seen) (call $hash (i32.const 0) (memory.size))))
         (drop (memory.grow (i32.rem_u (local.get $mark) (i32.const 14))))
         (call $scribble (i32.const 0) (memory.size) (i32.const 30000))",
    ),
    attack(
        "grown-far",
        "",
        "(local.set $seen (i64.add (i64.extend_i32_u (memory.size)) (call $hash (i32.const 0) (i32.const 24))))
         (drop (memory.grow (local.get $mark)))
         (call $scribble (i32.const 0) (memory.size) (i32.const 30000))",
    ),
    attack(
        "grown-to-the-large-reserve",
        "",
        "(local.set $seen (i64.extend_i32_s (memory.grow (i32.const 20))))
         (local.set $seen (i64.add (local.get $seen) (call $hash (i32.const 0) (memory.size))))
         (drop (memory.grow (i32.rem_u (i32.mul (local.get $mark) (i32.const 37)) (i32.const 109))))
         (local.set $seen (i64.add (local.get $seen) (i64.load (i32.sub (i32.shl (memory.size) (i32.const 16)) (i32.const 8)))))
         (i64.store (i32.sub (i32.shl (memory.size) (i32.const 16)) (i32.const 8)) (i64.const 1))
         (call $scribble (i32.const 0) (memory.size) (i32.const 30000))",
    ),
    attack(
        "grown-beyond-the-large-reserve",
        "",
        "(local.set $seen (i64.extend_i32_s (memory.grow (select (i32.const 0) (i32.const 129) (i32.rem_u (local.get $mark) (i32.const 8))))))",
    )
    .discarded("grown"),
    attack(
        "globals",
        "(global $a (mut i64) (i64.const 5)) (global $b (mut f64) (f64.const 1.5))
         (global $c (mut v128) (v128.const i64x2 1 2)) (global $d (mut funcref) (ref.null func))
         (elem declare func $hash)",
        "(local.set $seen (i64.add
             (i64.add (global.get $a) (i64.reinterpret_f64 (global.get $b)))
             (i64.add (i64x2.extract_lane 1 (global.get $c)) (i64.extend_i32_u (ref.is_null (global.get $d))))))
         (global.set $a (i64.const 100)) (global.set $b (f64.const 9))
         (global.set $c (i32x4.splat (local.get $mark))) (global.set $d (ref.func $hash))",
    ),
    // The start function calls no import, so it runs once, and each restore must return to its result.
    attack(
        "start",
        "(global $started (mut i64) (i64.const 0)) (start $start)
         (func $start (global.set $started (i64.const 5)) (i64.store (i32.const 64) (i64.const 9)))",
        "(local.set $seen (i64.div_u (i64.load (i32.const 64)) (global.get $started)))
         (global.set $started (i64.const 1)) (i64.store (i32.const 64) (i64.const 700))",
    ),
    // Every fourth call keeps an exception in a global.
    attack(
        "exception",
        "(tag $tag (param i32)) (global $kept (mut exnref) (ref.null exn))",
        "(local.set $seen (i64.extend_i32_u (ref.is_null (global.get $kept))))
         (if (i32.eqz (i32.rem_u (local.get $mark) (i32.const 4))) (then
             (global.set $kept (block $caught (result exnref)
                 (try_table (catch_all_ref $caught) (throw $tag (local.get $mark)))
                 unreachable))))",
    )
    .discarded("grown"),
    attack("other-module", "", "(local.set $seen (call $count))"),
    // The first 32 handles are returned in their original order, so only checking all handles finds the change.
    attack(
        "free-list",
        "",
        "(local.set $seen (call $take (i32.const 40)))
         (call $drop (i32.const 33))
         (call $give (i32.const 34) (i32.const 40))
         (call $give (i32.const 1) (i32.const 32))",
    ),
    attack(
        "open-handles",
        "",
        "(local.set $seen (call $take (i32.const 3)))",
    ),
    attack(
        "many-open-handles",
        "",
        "(local.set $seen (call $take (i32.const 1)))
         (drop (call $take (local.get $mark)))",
    ),
    attack(
        "stack",
        "(global $pointer (mut i32) (i32.const 65536))
         (func $descend (param $depth i32) (result i64) (local $unset i64)
             (global.set $pointer (i32.sub (global.get $pointer) (i32.const 8)))
             (local.set $unset (i64.add (local.get $unset) (i64.load (global.get $pointer))))
             (i64.store (global.get $pointer) (i64.const 77))
             (if (result i64) (local.get $depth)
                 (then (i64.add (call $descend (i32.sub (local.get $depth) (i32.const 1))) (local.get $unset)))
                 (else (i64.extend_i32_u (global.get $pointer)))))",
        "(local.set $seen (call $descend (i32.const 200)))",
    ),
    attack(
        "table",
        "(table 1 funcref) (elem declare func $hash)",
        "(local.set $seen (i64.extend_i32_u (ref.is_null (table.get (i32.const 0)))))
         (table.set (i32.const 0) (ref.func $hash))",
    )
    .discarded("component"),
    attack(
        "table-size",
        "(table 1 funcref)",
        "(local.set $seen (i64.extend_i32_u (table.grow (ref.null func) (i32.const 1))))",
    )
    .discarded("component"),
    // If a segment stayed dropped, the next invocation would trap.
    attack(
        "data-segment",
        r#"(data $passive "x")"#,
        "(memory.init $passive (i32.const 0) (i32.const 0) (i32.const 1)) (data.drop $passive)",
    )
    .discarded("component"),
    attack(
        "element-segment",
        "(table 1 funcref) (elem $passive func $hash)",
        "(table.init $passive (i32.const 0) (i32.const 0) (i32.const 1)) (elem.drop $passive)",
    )
    .discarded("component"),
];

fn named(name: &str) -> &'static Attack {
    ATTACKS.iter().find(|attack| attack.name == name).unwrap()
}

/// The attacks that need an event loop.
const ASYNC_ATTACKS: [Attack; 2] = [
    attack(
        "waitable-set",
        "",
        "(local.set $seen (i64.extend_i32_u (call $new-set)))",
    )
    .discarded("tasks"),
    attack(
        "context",
        "",
        "(local.set $seen (i64.add (i64.extend_i32_u (call $context)) (call $count)))
         (call $set-context (local.get $mark))",
    ),
];

/// How an attack is built.
#[derive(Clone, Copy)]
struct Form {
    is_async: bool,
    is_composed: bool,
}

const PLAIN: Form = Form {
    is_async: false,
    is_composed: false,
};

/// Wraps a component twice. Its `visit` is reached through another inner component, which has its own state.
fn composed(inner: &str) -> String {
    let import = r#"(import "test:state/probe" (instance $next (export "visit" (func (param "mark" u32) (result u64)))))"#;
    let instance = r#"(instance $inner (instantiate 0 (with "test:state/probe" (instance $next))))
        (alias export $inner "test:state/probe" (instance $probe))"#;
    format!(
        r#"(component {import}
        (component {import} {inner} {instance} (export "test:state/probe" (instance $probe)))
        {instance}
        (component $front {import}
            (core func $visit (canon lower (func $next "visit")))
            (core module $m (import "" "visit" (func $visit (param i32) (result i64))) (memory 1)
                (func (export "visit") (param i32) (result i64)
                    (i64.add (i64.load (i32.const 0)) (call $visit (local.get 0)))
                    (i32.store (i32.const 0) (local.get 0))))
            (core instance $m (instantiate $m (with "" (instance (export "visit" (func $visit))))))
            (func (export "visit") (param "mark" u32) (result u64) (canon lift (core func $m "visit"))))
        (instance $front (instantiate $front (with "test:state/probe" (instance $probe))))
        (instance $both (export "visit" (func $front "visit")) (export "repeat" (func $probe "repeat")))
        (export "test:state/probe" (instance $both)))"#
    )
}

/// A component with 8 pages. Its `repeat` calls its own `visit`, and counts the calls whose result differs from the
/// first.
fn component(
    attack: &Attack,
    Form {
        is_async,
        is_composed,
    }: Form,
) -> Vec<u8> {
    let Attack { fields, visit, .. } = attack;
    let [built_ins, imports] = if is_async {
        [
            r#"(export "new-set" (func $new-set)) (export "context" (func $context)) (export "set-context" (func $set-context))"#,
            r#"(import "" "new-set" (func $new-set (result i32))) (import "" "context" (func $context (result i32)))
               (import "" "set-context" (func $set-context (param i32)))"#,
        ]
    } else {
        ["", ""]
    };
    let definitions = if is_async {
        "(core func $new-set (canon waitable-set.new)) (core func $context (canon context.get i32 0))
             (core func $set-context (canon context.set i32 0))"
    } else {
        ""
    };
    let text = format!(
        r#"(component
        (import "test:state/probe" (instance $next (export "visit" (func (param "mark" u32) (result u64)))))
        (type $thing (resource (rep i32)))
        (core func $next (canon lower (func $next "visit")))
        (core func $new (canon resource.new $thing))
        (core func $drop (canon resource.drop $thing))
        {definitions}
        (core module $other
            (global $count (mut i64) (i64.const 0))
            (func (export "count") (result i64)
                (global.set $count (i64.add (global.get $count) (i64.const 1))) (global.get $count)))
        (core instance $other (instantiate $other))
        (core module $main
            (import "" "next" (func $next (param i32) (result i64)))
            (import "" "new" (func $new (param i32) (result i32)))
            (import "" "drop" (func $drop (param i32)))
            (import "other" "count" (func $count (result i64)))
            {imports}
            (memory 8)
            {fields}
            (func (drop (memory.size)))
            (func $hash (param $at i32) (param $end i32) (result i64) (local $hash i64)
                (local.set $at (i32.shl (local.get $at) (i32.const 16)))
                (loop $more
                    (local.set $hash (i64.add (i64.mul (local.get $hash) (i64.const 31)) (i64.load (local.get $at))))
                    (local.set $at (i32.add (local.get $at) (i32.const 8)))
                    (br_if $more (i32.lt_u (local.get $at) (i32.shl (local.get $end) (i32.const 16)))))
                (local.get $hash))
            (func $scribble (param $at i32) (param $end i32) (param $step i32)
                (loop $more
                    (i32.store8 (local.get $at) (i32.const 255))
                    (local.set $at (i32.add (local.get $at) (local.get $step)))
                    (br_if $more (i32.lt_u (local.get $at) (i32.shl (local.get $end) (i32.const 16))))))
            (func $take (param $left i32) (result i64) (local $hash i64)
                (loop $more
                    (local.set $hash (i64.add (i64.mul (local.get $hash) (i64.const 31))
                        (i64.extend_i32_u (call $new (i32.const 0)))))
                    (br_if $more (local.tee $left (i32.sub (local.get $left) (i32.const 1)))))
                (local.get $hash))
            (func $give (param $first i32) (param $last i32)
                (loop $more
                    (call $drop (local.get $last))
                    (local.set $last (i32.sub (local.get $last) (i32.const 1)))
                    (br_if $more (i32.ge_u (local.get $last) (local.get $first)))))
            (func (export "visit") (param $mark i32) (result i64) (local $seen i64) {visit} (local.get $seen))
            (func (export "repeat") (param $calls i32) (result i32) (local $first i64) (local $mark i32) (local $others i32)
                (local.set $first (call $next (local.tee $mark (i32.const 1))))
                (loop $more
                    (local.set $mark (i32.add (local.get $mark) (i32.const 1)))
                    (local.set $others (i32.add (local.get $others) (i64.ne (call $next (local.get $mark)) (local.get $first))))
                    (br_if $more (i32.lt_u (local.get $mark) (local.get $calls))))
                (local.get $others)))
        (core instance $main (instantiate $main
            (with "other" (instance $other))
            (with "" (instance (export "next" (func $next)) (export "new" (func $new)) (export "drop" (func $drop)) {built_ins}))))
        (func $visit (param "mark" u32) (result u64) (canon lift (core func $main "visit")))
        (func $repeat (param "calls" u32) (result u32) (canon lift (core func $main "repeat")))
        (instance $probe (export "visit" (func $visit)) (export "repeat" (func $repeat)))
        (export "test:state/probe" (instance $probe)))"#
    );
    wat::parse_str(if is_composed { composed(&text) } else { text }).unwrap()
}

/// Starts a host with two actors per attack. One is named after the attack and has `limits`. The other reuses
/// instances.
fn serve(attacks: &[&Attack], form: Form, limits: &str, args: &[&str]) -> Weft {
    let app = AppFile::new("");
    let mut manifest = "apiVersion: weft/v1\nname: app\nactors:\n".to_owned();
    for attack in attacks {
        let name = attack.name;
        app.beside(&format!("{name}.wasm"), component(attack, form));
        for (actor, limits) in [
            (name.to_owned(), limits),
            (format!("{name}-reused"), "reuse: 1000"),
        ] {
            manifest += &format!(
                "  {actor}: {{ component: {name}.wasm, limits: {{ {limits} }}, links: {{ 'test:state/probe': {{ actor: {actor} }} }} }}\n"
            );
        }
    }
    app.write(&manifest);
    Weft::app(&app, args)
}

/// The result of a function of an attack; `None` if it fails.
async fn call(weft: &Weft, actor: &str, function: &str, argument: u64) -> Option<u64> {
    let call = [
        "call",
        actor,
        &format!("test:state/probe.{function}"),
        &argument.to_string(),
    ];
    let output = weft.try_cli(&call).await;
    let result = String::from_utf8(output.stdout).unwrap();
    output.status.success().then(|| result.trim().parse().unwrap())
}

/// The sum of the series of `metric` that have all `labels`.
pub(crate) async fn sum(weft: &Weft, metric: &str, labels: &[&str]) -> u64 {
    let metrics = get(weft.monitor, "/metrics").await;
    let series = metrics
        .text()
        .lines()
        .filter(|line| line.starts_with(&format!("{metric}{{")));
    let series = series.filter(|line| labels.iter().all(|label| line.contains(&format!("{label}\""))));
    series
        .map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap())
        .sum()
}

async fn restored(weft: &Weft, actor: &str) -> u64 {
    sum(weft, "weft_instance_restored_total", &[&format!("/{actor}")]).await
}

async fn discarded(weft: &Weft, actor: &str, reason: &str) -> u64 {
    sum(
        weft,
        "weft_instance_discarded_total",
        &[&format!("/{actor}"), reason],
    )
    .await
}

async fn assert_isolated(attacks: &[&Attack], form: Form) {
    let weft = serve(attacks, form, "", &["--verify-restore"]);
    for &&Attack {
        name,
        discarded: reason,
        ..
    } in attacks
    {
        assert_eq!(call(&weft, name, "repeat", VISITS).await, Some(0), "{name}");
        let reused = call(&weft, &format!("{name}-reused"), "repeat", VISITS).await;
        assert_ne!(
            reused,
            Some(0),
            "{name} finds nothing even in an instance that is reused"
        );
        if let Some(reason) = reason {
            assert!(discarded(&weft, name, reason).await > 0, "{name}");
        }
        assert_eq!(discarded(&weft, name, "failed").await, 0, "{name}");
        let restored = restored(&weft, name).await;
        match reason {
            Some("component" | "tasks") => assert_eq!(restored, 0, "{name}"),
            _ => assert!(
                restored >= VISITS / 2,
                "{name}: {restored} restored, which needs Linux 6.7"
            ),
        }
    }
}

mod kernel {
    use super::*;

    #[tokio::test]
    async fn no_invocation_sees_what_an_earlier_one_left() {
        assert_isolated(&Vec::from_iter(&ATTACKS), PLAIN).await;
    }

    #[tokio::test]
    async fn no_invocation_in_an_event_loop_sees_what_an_earlier_one_left() {
        assert_isolated(
            &Vec::from_iter(ATTACKS.iter().chain(&ASYNC_ATTACKS)),
            Form {
                is_async: true,
                ..PLAIN
            },
        )
        .await;
    }

    #[tokio::test]
    async fn no_invocation_of_a_composed_component_sees_what_an_earlier_one_left() {
        // The start function of an inner component cannot run ahead of time, and its memory gets no large reserve.
        let attacks = Vec::from_iter(
            ATTACKS
                .iter()
                .filter(|attack| !["start", "grown-to-the-large-reserve"].contains(&attack.name)),
        );
        assert_isolated(
            &attacks,
            Form {
                is_composed: true,
                ..PLAIN
            },
        )
        .await;
        let attacks = Vec::from_iter(ASYNC_ATTACKS.iter().chain(["memory", "free-list"].map(named)));
        assert_isolated(
            &attacks,
            Form {
                is_async: true,
                is_composed: true,
            },
        )
        .await;
    }

    #[tokio::test]
    async fn handles_that_earlier_invocations_left_do_not_move_the_limit() {
        // The first calls leave three handles each; the last one takes as many as an instance may have, and `$extra` more.
        const VISIT: &str = "(if (i32.lt_u (local.get $mark) (i32.const 9))
        (then (drop (call $take (i32.const 3))))
        (else (drop (call $take (i32.add (global.get $extra) (i32.const 1024))))))";
        for (is_async, within, beyond) in [
            (
                false,
                "(global $extra i32 (i32.const 0))",
                "(global $extra i32 (i32.const 1))",
            ),
            // In an asynchronous call, the call's thread occupies one handle.
            (
                true,
                "(global $extra i32 (i32.const -1))",
                "(global $extra i32 (i32.const 0))",
            ),
        ] {
            let attacks = [&attack("within", within, VISIT), &attack("beyond", beyond, VISIT)];
            let weft = serve(&attacks, Form { is_async, ..PLAIN }, "", &[]);
            for (actor, result) in [("within", Some(0)), ("beyond", None)] {
                assert_eq!(call(&weft, actor, "visit", 9).await, result, "{actor}, new");
                assert_eq!(call(&weft, actor, "repeat", 9).await, result, "{actor}, restored");
                assert!(restored(&weft, actor).await > 0);
            }
        }
    }

    #[tokio::test]
    async fn memory_grows_exactly_to_its_limit_within_and_beyond_the_reserve() {
        let grow = attack(
            "grow",
            "",
            "(loop $more (br_if $more (i32.ne (memory.grow (i32.const 1)) (i32.const -1))))
         (local.set $seen (i64.extend_i32_u (memory.size)))",
        );
        for pages in [8, 13, 24, 25, 136, 137] {
            let weft = serve(&[&grow], PLAIN, &format!("memory: {}KiB", pages * 64), &[]);
            assert_eq!(call(&weft, "grow", "visit", 1).await, Some(pages));
            assert_eq!(call(&weft, "grow", "repeat", 4).await, Some(0));
            assert_eq!(restored(&weft, "grow").await > 0, pages <= 136, "{pages}");
        }
    }

    #[tokio::test]
    async fn restored_instances_give_way_to_calls_of_other_actors() {
        // Each attack leaves two instances, which is half of the pool.
        let attacks = ["memory", "beyond-size", "grown"].map(named);
        let weft = serve(&attacks, PLAIN, "", &["--instances", "4"]);
        for attack in attacks.iter().cycle().take(6) {
            assert_eq!(call(&weft, attack.name, "repeat", 4).await, Some(0));
        }
        assert!(restored(&weft, attacks[2].name).await > 0);
    }

    #[tokio::test]
    async fn instance_is_restored_after_open_handles_and_not_after_a_trap() {
        let weft = Weft::start(&[MEMO], &[]);
        for path in ["/count", "/forget", "/unfinished", "/half-a-line", "/trap"].repeat(3) {
            let reply = weft.get(path).await;
            match path {
                "/trap" => assert_eq!(reply.status, 500),
                _ => assert_eq!(reply.text(), "1\n", "{path}"),
            }
        }
        weft.wait_for_log("the other half").await;
        assert!((1..=12).contains(&restored(&weft, "memo").await));
        assert_eq!(discarded(&weft, "memo", "").await, 0);
    }

    #[tokio::test]
    async fn idle_instances_of_a_replaced_actor_are_dropped_while_a_long_call_holds_its_snapshot() {
        let memo = guest(MEMO);
        let echo = guest(ECHO);
        let app = AppFile::new(&format!(
            "apiVersion: weft/v1\nname: app\nactors: {{ memo: {{ component: {} }}, echo: {{ component: {} }} }}
routes: [{{ actor: memo }}, {{ actor: echo, path: /sse }}]",
            memo.display(),
            echo.display()
        ));
        let weft = Weft::app(&app, &[]);
        let replace = async {
            weft.wait_until_live(1).await;
            assert_eq!(weft.get("/count").await.text(), "1\n");
            weft.cli(&["deploy", &app.arg(), "--set", "actors.memo.limits.timeout=9s"])
                .await;
            weft_servers::eventually("no restored instance is left", async || {
                sum(&weft, "weft_pool_slots", &["restored"]).await == 0
            })
            .await;
        };
        tokio::select! {
            _ = weft.get("/sse?n=600&ms=100") => panic!("the instance was held as long as the snapshot"),
            () = replace => {}
        }
    }

    #[tokio::test]
    async fn idle_instance_is_not_called_with_the_exports_of_a_component_that_was_loaded_again() {
        let attacks = ["globals", "other-module"].map(named);
        let weft = serve(&attacks, PLAIN, "", &["--loaded-components", "1"]);
        for suffix in ["", "-reused"] {
            for attack in attacks.repeat(3) {
                let actor = format!("{}{suffix}", attack.name);
                assert!(call(&weft, &actor, "visit", 1).await.is_some(), "{actor}");
            }
        }
    }

    #[tokio::test]
    async fn guests_of_all_languages_are_restored() {
        for name in [HELLO, HELLO_ASYNC, HELLO_JS, HELLO_PYTHON] {
            let weft = Weft::start(&[name], &["--verify-restore"]);
            let first = weft.get("/").await;
            for _ in 0..10 {
                let reply = weft.get("/").await;
                assert_eq!((reply.status, reply.text()), (200, first.text()));
            }
            assert!(restored(&weft, name).await > 0, "{name}");
            assert_eq!(discarded(&weft, name, "").await, 0, "{name}");
        }
    }

    #[tokio::test]
    async fn no_instance_is_restored_if_the_host_is_told_so() {
        let weft = serve(&[named("memory")], PLAIN, "", &["--no-instance-restore"]);
        assert_eq!(call(&weft, "memory", "repeat", 4).await, Some(0));
        assert_eq!(restored(&weft, "memory").await, 0);
    }

    #[tokio::test]
    async fn thresholds_of_the_host_decide_which_instances_are_restored_or_reused() {
        let attacks = ["memory", "grown-far"].map(named);
        let flags = [
            "--restore-changed=64KiB",
            "--restore-growth=2MiB",
            "--reuse-memory=256KiB",
        ];
        let weft = serve(&attacks, PLAIN, "", &flags);
        for actor in ["memory", "grown-far", "memory-reused"] {
            assert_eq!(call(&weft, actor, "repeat", VISITS).await, Some(0), "{actor}");
        }
        assert!(discarded(&weft, "memory", "dirty").await >= VISITS);
        assert_eq!(discarded(&weft, "grown-far", "grown").await, 0);
    }

    #[test]
    fn inspect_says_why_instances_are_new() {
        let file = AppFile::new("");
        let table = file.beside("table.wasm", component(named("table"), PLAIN));
        for (path, line) in [
            (
                table,
                "instance new for each invocation, since the component uses `table.set`",
            ),
            (guest(HELLO), "instance restored after each invocation"),
        ] {
            let output = weft(&["inspect", path.to_str().unwrap()]);
            assert_has(&String::from_utf8_lossy(&output.stdout), line);
        }
    }

    #[tokio::test]
    async fn component_can_not_pretend_to_be_rewritten() {
        let app = AppFile::new("apiVersion: weft/v1\nname: app\nactors: { fake: { component: fake.wasm } }");
        let fake = r#"(component
        (core module $m (func (export "f")))
        (core instance $m (instantiate $m))
        (func (export "weft-restore-pages16") (canon lift (core func $m "f"))))"#;
        app.beside("fake.wasm", wat::parse_str(fake).unwrap());
        let output = Weft::start(&[], &[]).try_cli(&["deploy", &app.arg()]).await;
        assert_has(
            &String::from_utf8_lossy(&output.stderr),
            "is reserved for the host",
        );
    }
}
