//! External providers that serve a user-defined interface, in Rust and in Python.

use std::fs;
use std::path::{Path, PathBuf};

use weft_servers::{eventually, when};

use crate::support::guests::{CALLEE, CALLER};
use crate::support::lattice::{Lattice, component};
use crate::support::terminal::Terminal;
use crate::support::{AppFile, Weft, assert_all_ok, assert_has, get, under_requests, weft};

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");

#[derive(Clone, Copy)]
pub(crate) enum Language {
    Rust,
    Python,
}

/// An app whose actors `caller` and `callee` are linked to the provider `echo`, which runs on `h1`.
pub(crate) struct EchoApp(pub(crate) AppFile);

impl EchoApp {
    pub(crate) fn new(language: Language) -> Self {
        let app = Self(AppFile::new(&format!(
            "
apiVersion: weft/v1
name: calls
actors:
  caller: {{ component: {}, links: {{ test:call: {{ provider: echo }} }} }}
  callee: {{ component: {}, links: {{ test:call: {{ provider: echo }} }} }}
providers:
  echo:
    capability: custom
    backend: outside
    wit: wit
    world: callee
    command: [echo]
    host: h1
    env: {{ VERSION: one, CALLS: calls }}
routes: [{{ actor: caller }}]
",
            component(CALLER),
            component(CALLEE)
        )));
        let example = Path::new(env!("CARGO_BIN_EXE_weft")).with_file_name("examples/echo");
        let build = match language {
            Language::Rust => format!("ln -s '{}' build/providers/", example.display()),
            Language::Python => format!(
                "cp '{ROOT}/capabilities/provider/tests/programs/echo.py' echo/main.py; weft compile echo --provider python"
            ),
        };
        app.run(&format!(
            "mkdir -p build/providers echo wit; cp '{ROOT}'/actors/testing/call/*.wit wit/call.wit; {build}"
        ));
        app
    }

    fn run(&self, commands: &str) {
        Terminal::run(self.0.path().parent().unwrap(), commands).unwrap();
    }

    pub(crate) fn programs(&self) -> PathBuf {
        self.0.path().with_file_name("build/providers")
    }

    async fn serve(&self, hosts: usize) -> Lattice {
        self.serve_with(hosts, &[]).await
    }

    async fn serve_with(&self, hosts: usize, flags: &[&str]) -> Lattice {
        let lattice = Lattice::of_with(
            hosts,
            "",
            &["--allow-commands", self.programs().to_str().unwrap()],
        )
        .await;
        lattice.cli(&[&["deploy", &self.0.arg()], flags].concat());
        lattice.settle().await;
        for host in &lattice.hosts {
            wait_for_version(host, "one").await;
        }
        lattice
    }

    async fn deploy_version(&self, host: &Weft, version: &str) {
        let set = format!("providers.echo.env.VERSION={version}");
        let deploy = ["deploy", &self.0.arg(), "--set", &set];
        if ["unhealthy", "empty"].contains(&version) {
            assert_has(&host.cli_fails(1, &deploy).await, "not every host serves it");
        } else {
            host.cli(&deploy).await;
        }
    }

    /// How often the provider has begun the function `wait`.
    fn calls(&self) -> usize {
        fs::read(self.programs().join("calls")).unwrap_or_default().len()
    }
}

async fn wait_for_version(host: &Weft, version: &str) {
    eventually("the version answers", async || {
        when(
            host.send("POST", "/text", "").await.text().trim().to_owned(),
            |text| text == version,
        )
    })
    .await;
}

async fn carries_values_and_failures(language: Language) {
    let app = EchoApp::new(language);
    let lattice = app.serve(1).await;
    let host = &lattice.hosts[0];
    for (path, answer) in [
        ("/mix", "same\n"),
        ("/sum?first=10", "12\n"),
        ("/nothing", "nothing\n"),
        ("/refuse", "refused: no reason\n"),
        ("/deep?n=3", "3\n"),
    ] {
        assert_eq!(host.get(path).await.text(), answer, "{}", host.log());
    }
    let sent: Vec<u8> = (0..=u8::MAX).cycle().take(900_000).collect();
    assert!(host.send("POST", "/bytes", sent.clone()).await.body == sent);
    assert_ne!(host.send("POST", "/bytes", sent.repeat(2)).await.status, 200);
    host.wait_for_log("pass large data through a blob store").await;

    assert_eq!(host.get("/calls-before").await.status, 500);
    let failed = host.get("/trap").await;
    assert_eq!(failed.problem(), (500, "trap".to_owned()));
    host.wait_for_log("the provider was asked to fail").await;
    host.cli_until(
        &["get", "traces", "--output", "json"],
        "provider calls/echo: `trap` failed",
    )
    .await;

    // The call that ends the process fails before its deadline, and the host starts another process.
    assert_eq!(
        host.get("/hoard").await.problem(),
        (503, "unavailable".to_owned())
    );
    wait_for_version(host, "one").await;
    assert_has(
        get(host.monitor, "/metrics").await.text(),
        "weft_provider_process_ends_total{weft_provider=\"default/calls/echo\"} 1",
    );

    host.cli(&[
        "deploy",
        &app.0.arg(),
        "--set",
        "actors.caller.links.test:call.timeout=200ms",
    ])
    .await;
    assert_eq!(host.get("/burn").await.status, 504);
}

#[tokio::test]
async fn provider_in_rust_carries_all_values_in_both_directions_and_reports_failures() {
    carries_values_and_failures(Language::Rust).await;
}

async fn is_replaced_under_load(language: Language) {
    let app = EchoApp::new(language);
    let lattice = app.serve(2).await;
    let first = &lattice.hosts[0];
    let replace = async {
        eventually("the long call has begun", async || app.calls() > 0).await;
        let changes = async {
            app.deploy_version(first, "unhealthy").await;
            first.wait_for_log("this version is unhealthy").await;
            assert_eq!(first.send("POST", "/text", "").await.text(), "one\n");
            app.deploy_version(first, "empty").await;
            first
                .cli_until(
                    &["get", "conditions", "--output", "json"],
                    "`serve`; the previous process keeps serving",
                )
                .await;
            assert_has(
                get(first.monitor, "/metrics").await.text(),
                "weft_provider_process_up{weft_provider=\"default/calls/echo\"} 1",
            );
            app.deploy_version(first, "two").await;
            wait_for_version(first, "two").await;
            eventually("the earlier processes have exited", async || {
                first.children("supervise").len() == 1
            })
            .await;
        };
        under_requests(&lattice.hosts, "/wait?ms=5", changes).await.1
    };
    let (long, mut replies) = tokio::join!(first.get("/wait?ms=8000"), replace);
    replies.push(long);
    assert_all_ok(&replies);
    assert_eq!(app.calls(), replies.len(), "each call ran once");
}

async fn leaves_its_calls_to_a_healthy_process(language: Language) {
    let app = EchoApp::new(language);
    app.run("mkdir second; ln -s ../build/providers/echo second/; sed -i 's/host: h1/hostLabels: { echo: here }/' *.yaml");
    let programs = app.programs();
    let second = app.0.path().with_file_name("second");
    let [first_flags, second_flags] = [&programs, &second]
        .map(|folder| ["--label=echo=here", "--allow-commands", folder.to_str().unwrap()]);
    let mut lattice = Lattice::of_with(1, "", &first_flags).await;
    lattice.hosts.push(Weft::host_with(
        &lattice.nats.url(),
        "h2",
        &second_flags,
        &[],
        tempfile::tempdir().unwrap().into(),
    ));
    lattice.wait_for_members(2).await;
    lattice.deploy(&app.0).await;
    let host = &lattice.hosts[0];
    wait_for_processes(&lattice, &["h1", "h2"]).await;

    app.run("touch build/providers/broken");
    wait_for_processes(&lattice, &["h2"]).await;
    let reports = async {
        host.cli_until(
            &["get", "conditions", "--output", "json"],
            "the provider's process gets no calls",
        )
        .await;
        let log = lattice.cli(&["logs", "--namespace", "default", "--provider", "echo"]);
        assert_has(&log, "the backend is broken");
        assert!(
            log.lines().all(|line| line.contains("default/calls/echo")),
            "{log}"
        );
        assert!(!lattice.cli(&["logs", "--namespace", "other"]).contains("echo"));
        assert_has(
            &String::from_utf8_lossy(&host.try_cli(&["drain", "h2"]).await.stderr),
            "only this host has a healthy process",
        );
    };
    assert_all_ok(&under_requests(&lattice.hosts, "/nothing", reports).await.1);
    app.run("rm build/providers/broken");
    wait_for_processes(&lattice, &["h1", "h2"]).await;
}

async fn wait_for_processes(lattice: &Lattice, hosts: &[&str]) {
    eventually("these hosts have healthy processes", async || {
        let listed = lattice.hosts[0]
            .try_cli(&["get", "providers", "--output", "json"])
            .await
            .stdout;
        when(
            serde_json::from_slice::<serde_json::Value>(&listed).unwrap(),
            |listed| listed["providers"][0]["served_on"] == serde_json::json!(hosts),
        )
    })
    .await;
}

mod slow {
    use super::*;

    #[tokio::test]
    async fn provider_in_rust_is_replaced_under_load_and_only_by_a_healthy_process() {
        is_replaced_under_load(Language::Rust).await;
    }

    #[tokio::test]
    async fn unhealthy_process_in_rust_leaves_its_calls_to_a_healthy_process() {
        leaves_its_calls_to_a_healthy_process(Language::Rust).await;
    }

    #[tokio::test]
    async fn process_keeps_serving_until_its_new_host_has_a_healthy_process() {
        let app = EchoApp::new(Language::Rust);
        let lattice = app.serve(2).await;
        let host = &lattice.hosts[0];
        let moves = async {
            let deployed = host
                .try_cli(&["deploy", &app.0.arg(), "--set", "providers.echo.host=missing"])
                .await;
            assert_has(
                &String::from_utf8_lossy(&deployed.stderr),
                "no running host matches",
            );
            host.cli_until(
                &["get", "conditions", "--output", "json"],
                "no running host matches",
            )
            .await;
            host.cli_fails(
                1,
                &[
                    "deploy",
                    &app.0.arg(),
                    "--set",
                    "providers.echo.host=h2",
                    "--set",
                    "providers.echo.env.VERSION=empty",
                ],
            )
            .await;
            host.cli_until(
                &["get", "conditions", "--output", "json"],
                "the provider's new program does not serve",
            )
            .await;
            wait_for_processes(&lattice, &["h1"]).await;
            host.cli(&["deploy", &app.0.arg(), "--set", "providers.echo.host=h2"])
                .await;
            host.wait_for_log("stopped the child process").await;
            wait_for_processes(&lattice, &["h2"]).await;
        };
        assert_all_ok(&under_requests(&lattice.hosts, "/wait?ms=5", moves).await.1);
    }

    #[tokio::test]
    async fn link_moves_between_a_provider_and_an_actor_under_load() {
        let app = EchoApp::new(Language::Rust);
        let lattice = app.serve(1).await;
        let host = &lattice.hosts[0];
        let changes = async {
            for (target, version) in [("callee", ""), ("echo", "one")] {
                host.cli(&["link", "put", "caller", "test:call", "--to", target])
                    .await;
                wait_for_version(host, version).await;
            }
            // A retained revision contains the types, so it does not need the WIT files.
            app.deploy_version(host, "two").await;
            wait_for_version(host, "two").await;
            host.cli(&["rollback", "calls"]).await;
            wait_for_version(host, "one").await;
        };
        assert_all_ok(&under_requests(&lattice.hosts, "/wait?ms=5", changes).await.1);
    }

    #[tokio::test]
    async fn types_are_checked_at_the_deploy_and_against_the_running_program() {
        let app = EchoApp::new(Language::Rust);
        let lattice = app.serve(1).await;
        let host = &lattice.hosts[0];
        app.run("cp wit/call.wit original");
        for (edit, expected) in [
            (
                "s/first: u32/first: u64/",
                "in `sum` of test:call/echo, `first` is a u32 in the caller, but a u64 in the callee",
            ),
            (
                "s/nothing: func/other: func/",
                "`nothing` of test:call/echo, which the target's test:call/echo does not have",
            ),
            ("s/package test:call/package weft:host/", "reserved for hosts"),
            (
                "s/nothing: func();/resource r; open: func() -> r;/",
                "cannot be sent to another process",
            ),
            ("s/first: u32/first u32/", "call.wit:"),
        ] {
            app.run(&format!("sed '{edit}' original > wit/call.wit"));
            assert_has(
                &String::from_utf8_lossy(&weft(&["validate", &app.0.arg()]).stderr),
                expected,
            );
        }

        // Only the host knows the providers of other apps.
        let other = |allowed: &str| {
            AppFile::new(&format!(
                "{{ apiVersion: weft/v1, name: other, providers: {{ p: {{ capability: custom, backend: outside, allowFrom: [{allowed}], \
             exports: {{ 'test:call/echo': {{ bytes: 'func(value: string)' }} }} }} }} }}"
            ))
        };
        app.run("cp original wit/call.wit");
        for (allowed, expected) in [("", "allowFrom"), ("calls", "can't be linked to default/other/p")] {
            host.cli(&["deploy", &other(allowed).arg()]).await;
            let set = "actors.caller.links.test:call.provider=default/other/p";
            for command in [
                &["deploy", &app.0.arg(), "--set", set][..],
                &["link", "put", "caller", "test:call", "--to", "default/other/p"],
            ] {
                let output = host.try_cli(command).await;
                assert!(!output.status.success());
                assert_has(&String::from_utf8_lossy(&output.stderr), expected);
            }
        }

        app.run("sed 's/nothing: func();/& added: func();/' original > wit/call.wit");
        assert_has(
            &host.cli_fails(1, &["deploy", &app.0.arg()]).await,
            "does not serve `added`",
        );
        host.cli_until(
            &["get", "conditions", "--output", "json"],
            "the running program does not serve `added`",
        )
        .await;
        assert_eq!(host.get("/nothing").await.status, 200);
    }

    #[tokio::test]
    async fn provider_with_a_newer_interface_serves_an_older_actor() {
        let app = EchoApp::new(Language::Python);
        app.run("sed -i 's/flag: bool,/note: option<string>, &/; s/red, green/green, red/' wit/call.wit; weft compile echo --provider python");
        // The actor sends the record back without its new field.
        let lattice = app.serve_with(1, &["--break-callers"]).await;
        let host = &lattice.hosts[0];
        assert_has(&host.api("/v1/providers").to_string(), "note: option<string>");
        assert_eq!(host.get("/mix").await.text(), "same\n");
    }
}

mod languages {
    use super::*;

    #[tokio::test]
    async fn provider_in_python_carries_all_values_in_both_directions_and_reports_failures() {
        carries_values_and_failures(Language::Python).await;
    }

    #[tokio::test]
    async fn provider_in_python_is_replaced_under_load_and_only_by_a_healthy_process() {
        is_replaced_under_load(Language::Python).await;
    }

    #[tokio::test]
    async fn unhealthy_process_in_python_leaves_its_calls_to_a_healthy_process() {
        leaves_its_calls_to_a_healthy_process(Language::Python).await;
    }
}
