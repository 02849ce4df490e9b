//! Every reader refuses an input beyond its limits within 2 s of processor time and 256 MiB, and prints foreign text as text.

use std::fmt::Write as _;
use std::process::Command;

use serde_json::json;

use crate::support::guests::{CALLEE, HELLO, KV};
use crate::support::{AppFile, Weft, assert_has, command, guest};

/// Runs a program with limits, and prints its exit code, its peak memory in MiB, and its output.
const CAPPED: &str = "import resource, subprocess, sys
ran = subprocess.run(['prlimit', '--core=0', '--cpu=2', '--data=1073741824'] + sys.argv[1:], stdin=subprocess.DEVNULL, capture_output=True)
print(ran.returncode, resource.getrusage(resource.RUSAGE_CHILDREN).ru_maxrss >> 10, (ran.stderr + ran.stdout)[:2000])";

fn lines(count: usize, line: impl Fn(usize, usize) -> String) -> String {
    (1..count).fold(String::new(), |mut text, n| {
        writeln!(text, "{}", line(n, n - 1)).unwrap();
        text
    })
}

/// A component that contains `count` copies of `part` in sections of this kind.
fn containing(kind: u8, part: &[u8], count: usize) -> Vec<u8> {
    let mut component = wasm_encoder::Component::new();
    for _ in 0..count {
        component.section(&wasm_encoder::RawSection { id: kind, data: part });
    }
    component.finish()
}

fn hostile_inputs() -> AppFile {
    let manifest = format!(
        "apiVersion: weft/v1\nname: a\nactors: {{ web: {{ component: {} }} }}\n",
        guest(HELLO).display()
    );
    let app = AppFile::new(&manifest);
    let aliases = "a0: &a0 [x, x]\n".to_owned()
        + &lines(40, |n, before| format!("a{n}: &a{n} [*a{before}, *a{before}]"));
    let nested = "[".repeat(100_000) + &"]".repeat(100_000);
    let wadm = "apiVersion: core.oam.dev/v1beta1\nkind: Application\n";
    app.beside("aliases.yaml", &aliases);
    app.beside("deep.yaml", format!("a: {nested}"));
    app.beside("wadm-aliases.yaml", format!("{wadm}{aliases}"));
    app.beside("wadm-deep.yaml", format!("{wadm}spec: {nested}"));
    app.beside(
        "deep/spin.toml",
        format!("spin_manifest_version = 2\na = {nested}"),
    );
    app.beside(
        ".env",
        "A0=xxxxxxxx\n".to_owned() + &lines(40, |n, before| format!("A{n}=\"$A{before}$A{before}\"")),
    );
    let empty = wasm_encoder::Component::new().finish();
    app.beside(
        "deep.wasm",
        (0..5_000).fold(empty.clone(), |inner, _| containing(4, &inner, 1)),
    );
    app.beside("components.wasm", containing(4, &containing(4, &empty, 999), 20));
    app.beside(
        "modules.wasm",
        containing(4, &containing(1, &wasm_encoder::Module::new().finish(), 999), 20),
    );
    for (folder, types) in [
        (
            "nested",
            format!("type t = {}u8{};", "list<".repeat(100_000), ">".repeat(100_000)),
        ),
        (
            "doubled",
            lines(40, |n, before| {
                format!("type t{n} = tuple<t{before}, t{before}>;")
            }) + "type t = t39;",
        ),
        (
            "chained",
            lines(10_000, |n, before| format!("type t{n} = list<t{before}>;")) + "type t = t9999;",
        ),
        (
            "named",
            format!("record r0 {{ {}: u8 }}", "a".repeat(10_000))
                + &lines(19, |n, before| {
                    format!("type r{n} = tuple<r{before}, r{before}>;")
                })
                + "type t = r18;",
        ),
        (
            "long",
            lines(250_000, |n, before| format!("type t{n} = t{before};")),
        ),
        (
            "included",
            format!(
                "}} world all {{ {} }} {} interface j {{",
                lines(1_500, |n, _| format!("import f{n}: func();")),
                lines(1_500, |n, _| format!("world w{n} {{ include all; }}"))
            ),
        ),
        ("large", String::new()),
    ] {
        let wit = format!(
            "package a:b@1.0.0; interface i {{ type t0 = u8; {types} f: func(a: t) -> t; }} world w {{ export i; }}"
        );
        app.beside(&format!("{folder}/wit/a.wit"), wit);
        let provider = "providers: { p: { capability: custom, backend: outside, wit: wit } }";
        app.beside(&format!("{folder}/app.yaml"), format!("{manifest}{provider}"));
    }
    for name in [
        "large.yaml",
        "large/spin.toml",
        "large/wit/a.wit",
        "large.wasm",
        "large.json",
    ] {
        let file = std::fs::File::create(app.beside(name, "")).unwrap();
        file.set_len(4 << 30).unwrap();
    }
    app
}

#[tokio::test]
async fn control_characters_reach_the_output_only_in_stored_values_and_json() {
    const TEXT: &str = "a\u{1b}[2J\u{9b}b\rc\nFORGED";
    let app = AppFile::new(&format!(
        "{{ apiVersion: weft/v1, name: a, providers: {{ store: {{ capability: key-value, backend: memory }} }},
           actors: {{ b: {{ component: {}, links: {{ wasi:keyvalue: {{ provider: store }} }} }} }}, routes: [{{ actor: b }}] }}",
        guest(KV).display()
    ));
    let weft = Weft::app(&app, &[]);
    weft.cli(&["kv", "set", "a", TEXT, TEXT, "--bucket", "all"]).await;
    assert_eq!(weft.cli(&["kv", "get", "a", TEXT, "--bucket", "all"]).await, TEXT);
    let listed = weft
        .cli(&["kv", "list", "a", "--bucket", "all", "--output", "json"])
        .await;
    assert_has(&listed, &json!(TEXT).to_string());
    let listed = weft.cli(&["kv", "list", "a", "--bucket", "all"]).await;
    for text in [listed, weft.cli_fails(3, &["deploy", TEXT]).await] {
        assert_has(&text, "[2J");
        assert!(!text.contains("\nFORGED"), "{text}");
        assert!(!text.contains(|c: char| c.is_control() && c != '\n'), "{text:?}");
    }
}

mod slow {
    use super::*;

    #[test]
    fn every_reader_refuses_what_exceeds_its_limits_before_it_costs() {
        let inputs = hostile_inputs();
        let weft = command();
        let mut faults = Vec::new();
        for (args, reason) in [
            ("validate large.yaml", "limit of 4 MiB"),
            ("validate /dev/zero", "limit of 4 MiB"),
            ("validate aliases.yaml", "alias"),
            ("validate deep.yaml", "deep"),
            ("plan app.yaml --overlay large.yaml", "limit of 4 MiB"),
            ("plan app.yaml --overlay aliases.yaml", "alias"),
            ("plan app.yaml --overlay deep.yaml", "deep"),
            ("import large/spin.toml", "limit of 4 MiB"),
            ("import deep/spin.toml", "spin.toml"),
            ("import wadm-aliases.yaml", "alias"),
            ("import wadm-deep.yaml", "deep"),
            ("test -- true", "more than 64 MiB"),
            ("host --config large.yaml", "limit of 128 MiB"),
            ("host --config deep.yaml", "deep"),
            ("replay large.json", "128 MiB"),
            ("inspect large.wasm", "a component is limited to"),
            ("inspect deep.wasm", "more than 900 modules"),
            ("inspect components.wasm", "more than 900 modules"),
            ("inspect modules.wasm", "more than 900 modules"),
            ("validate large/app.yaml", "limit of 128 MiB"),
            ("validate nested/app.yaml", "deep"),
            ("validate doubled/app.yaml", "more than 64 MiB"),
            ("validate named/app.yaml", "more than 64 MiB"),
            ("validate long/app.yaml", "more than 4 MiB"),
            ("validate included/app.yaml", "1499 includes"),
            ("validate chained/app.yaml", "is nested too deep"),
        ] {
            let mut capped = Command::new("python3");
            capped
                .args(["-c", CAPPED])
                .arg(weft.get_program())
                .args(args.split(' '));
            capped.envs(weft.get_envs().filter_map(|(name, value)| Some((name, value?))));
            let said = capped
                .current_dir(inputs.path().parent().unwrap())
                .output()
                .unwrap()
                .stdout;
            let said = String::from_utf8(said).unwrap();
            let numbers: Vec<i32> = said
                .split(' ')
                .take(2)
                .map(|number| number.parse().unwrap())
                .collect();
            if !matches!(numbers[..], [1..=5, ..256]) || !said.contains(reason) {
                faults.push(format!("weft {args}: {said}"));
            }
        }
        assert!(faults.is_empty(), "{}", faults.concat());
    }

    #[tokio::test]
    async fn host_refuses_too_many_values_and_takes_a_long_string() {
        let app = AppFile::new(&format!(
            "{{ apiVersion: weft/v1, name: a, actors: {{ b: {{ component: {}, links: {{ test:call: {{ actor: b }} }} }} }} }}",
            guest(CALLEE).display()
        ));
        let weft = Weft::app(&app, &[]);
        let call = |args: String| {
            let body =
                json!({ "actor": "a/b", "interface": "test:call/echo", "function": "text", "args": args });
            let mut curl = Command::new("curl");
            curl.args([
                "-s",
                "-H",
                "content-type: application/json",
                "http://localhost/v1/call",
                "--unix-socket",
            ]);
            curl.arg(weft.data.path().join("admin.sock")).arg("--data-binary");
            let output = curl
                .arg(format!(
                    "@{}",
                    app.beside("call.json", body.to_string()).display()
                ))
                .output()
                .unwrap();
            String::from_utf8(output.stdout).unwrap()
        };
        let before = weft.memory_kib("VmHWM");
        assert_has(
            &call(format!("[{}1]", "1,".repeat(3_500_000))),
            "more than 3000000 values",
        );
        assert!(weft.memory_kib("VmHWM") - before < 128 << 10);
        let long = "x,".repeat(500_000);
        assert!(call(format!("\"{long}\"")).contains(&long));
    }
}
