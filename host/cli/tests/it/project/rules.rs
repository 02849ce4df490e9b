//! One table of tests for the rules that all SDKs share: settings, randomness, the start-up, work after the response, and clients that leave.
//!
//! `tests/rules` has an actor with the same behaviour in each language. `actors/sdk/tests/state.js` tests the rules of the builders.

use std::collections::BTreeSet;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use weft_servers::eventually;

use super::Folder;
use crate::support::guests::REPORTING;
use crate::support::{AppFile, Weft, assert_has, guest};

/// The size of the host's pool. The requests of a test leave more timers than that.
const INSTANCES: usize = 20;

struct Suite {
    component: PathBuf,
    weft: Weft,
}

impl Suite {
    async fn new(component: &Path) -> Self {
        let args = ["--instances", &INSTANCES.to_string()];
        let weft = Weft::up(&[], &args, &[], Arc::new(tempfile::tempdir().unwrap()));
        let secret = AppFile::new("sesame");
        weft.cli(&["secret", "put", "app/token", "--from-file", &secret.arg()])
            .await;

        let suite = Self {
            component: component.to_owned(),
            weft,
        };
        suite.deploy("limits: { concurrency: 1 }").await;
        suite
    }

    fn manifest(&self, mode: &str, more: &str) -> AppFile {
        AppFile::new(&format!(
            "apiVersion: weft/v1
name: app
actors:
  api:
    component: {:?}
    env: {{ TOKEN: '${{secret:token}}', MODE: {mode} }}
    links: {{ wasi:keyvalue: {{ provider: keys }}, wasi:http/outgoing-handler: {{ allow: ['http://127.0.0.1:*'] }} }}
    {more}
providers: {{ keys: {{ capability: key-value, backend: memory }} }}
routes: [{{ actor: api }}]",
            self.component
        ))
    }

    async fn deploy(&self, more: &str) {
        self.weft
            .cli(&["deploy", &self.manifest("plain", more).arg()])
            .await;
    }

    async fn post(&self, path: &str, body: &str) -> String {
        let reply = self.weft.send("POST", path, body.to_owned()).await;
        assert_eq!(reply.status, 200, "{path}: {}", self.weft.log());
        reply.text().to_owned()
    }

    async fn dropped(&self, kind: &str) -> f64 {
        let series = format!("weft_instance_dropped_work_total{{weft_reason=\"{kind}\"");
        self.weft.metric(&series).await.unwrap_or_default()
    }

    async fn start_up_runs_once_with_real_settings_and_shares_no_random_numbers(&self) {
        // Projects of earlier versions have this setting.
        for more in ["", "preinitialize: true"] {
            self.deploy(more).await;

            let mut answers = BTreeSet::new();
            for _ in 0..5 {
                let answer = self.post("/", "").await;
                assert!(answer.starts_with("sesame 0."), "{answer}");
                answers.insert(answer);
            }
            assert_eq!(answers.len(), 5);
        }

        self.post("/later", "1").await;
        self.weft.wait_for_log("fired after 1\"").await;
        assert_eq!(
            self.weft.log().matches("the actor starts").count(),
            1,
            "{}",
            self.weft.log()
        );
    }

    async fn start_up_does_not_write(&self) {
        // A component that is deployed already is never refused.
        self.weft.cli(&["delete", "app", "app"]).await;

        let refused = self
            .weft
            .try_cli(&["deploy", &self.manifest("write", "").arg()])
            .await;
        assert!(!refused.status.success());
        assert_has(&String::from_utf8_lossy(&refused.stderr), "attempts a write");
    }

    async fn failed_start_up_names_its_line(&self, file: &str) {
        let refused = self
            .weft
            .try_cli(&["deploy", &self.manifest("fail", "").arg()])
            .await;
        let told = String::from_utf8_lossy(&refused.stderr);
        assert!(
            told.contains("a setting is missing") && told.contains(&format!("{file}:")),
            "{told}"
        );
    }

    async fn start_up_in_go_leaves_no_timer(&self) {
        for mode in ["function", "sleep", "ticker"] {
            let refused = self
                .weft
                .try_cli(&["deploy", &self.manifest(mode, "").arg()])
                .await;
            assert!(!refused.status.success(), "{mode}");
            assert_has(
                &String::from_utf8_lossy(&refused.stderr),
                "leaves a timer in the start-up",
            );
        }

        self.weft
            .cli(&["deploy", &self.manifest("package", "").arg()])
            .await;
        self.post("/later", "200").await;
        self.weft.wait_for_log("fired after 200").await;
        assert_has(&self.weft.log(), "a timer will not fire");
        assert!(!self.weft.log().contains("the actor starts again"));
    }

    async fn timers_fire_and_endless_work_is_not_awaited(&self) {
        self.deploy("limits: { concurrency: 1 }").await;
        for (path, body) in [("/later", "1500"), ("/endless", ""), ("/later", "1501")] {
            self.post(path, body).await;
        }

        self.weft.wait_for_log("fired after 1500").await;
        self.weft.wait_for_log("fired after 1501").await;
        self.weft.wait_until_idle().await;
        assert_eq!(
            (self.dropped("timer").await, self.dropped("cut").await),
            (0.0, 0.0)
        );
    }

    async fn late_timer_is_counted(&self) {
        self.post("/later", "7200000").await;
        eventually("the timer is counted", async || {
            self.dropped("timer").await == 1.0
        })
        .await;
        self.weft.wait_for_log("a timer will not fire").await;
    }

    async fn cut_work_is_a_problem(&self) {
        let silent = TcpListener::bind("127.0.0.1:0").unwrap();
        self.deploy("limits: { streamTimeout: 1s }").await;
        self.post("/request", &format!("http://{}/", silent.local_addr().unwrap()))
            .await;

        eventually("the work is counted", async || self.dropped("cut").await == 1.0).await;
        let is_shown = async || {
            self.weft
                .api("/v1/problems")
                .to_string()
                .contains("Work of app/api was cut")
        };
        eventually("the problem is shown", is_shown).await;
    }

    async fn forgotten_timers_take_no_slot(&self) {
        self.deploy("limits: { concurrency: 1 }").await;
        let before = self.dropped("timer").await;
        for _ in 0..3 * INSTANCES {
            self.post("/later", "59000").await;
        }
        assert!(self.dropped("timer").await >= before + 2.0 * INSTANCES as f64);

        // The timers that are due latest give way.
        self.post("/later", "300").await;
        self.post("/later", "59000").await;
        self.weft.wait_for_log("fired after 300").await;
    }

    /// The actor passes its signal on to a request that a server never answers, before the head or within a quiet stream.
    async fn code_learns_that_its_client_has_left(&self) {
        let server = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/", server.local_addr().unwrap());
        for path in ["/ask", "/stream"] {
            let mut client = TcpStream::connect(self.weft.http).await.unwrap();
            let request = format!(
                "POST {path} HTTP/1.1\r\nhost: a\r\ncontent-length: {}\r\n\r\n{url}",
                url.len()
            );
            client.write_all(request.as_bytes()).await.unwrap();

            let (mut asked, _) = server.accept().await.unwrap();
            if path == "/stream" {
                client.read_u8().await.unwrap();
            }
            drop(client);

            self.weft
                .wait_for_log(&format!("the client of {path} has left"))
                .await;
            drop(asked.read_to_end(&mut Vec::new()).await);
            self.weft.wait_until_idle().await;
        }
        assert_eq!(self.failed_calls().await, 0.0, "{}", self.weft.log());
    }

    async fn failed_calls(&self) -> f64 {
        let series = r#"weft_actor_results_total{weft_outcome="failed",weft_actor="default/app/api""#;
        self.weft.metric(series).await.unwrap()
    }

    async fn logged_denial_is_a_failure_and_a_logged_outage_is_not(&self) {
        let closed = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        self.post("/recover", &format!("http://{closed}/")).await;
        self.weft.wait_until_idle().await;
        assert_eq!(self.failed_calls().await, 0.0);

        self.post("/recover", "http://127.0.0.2:1/").await;
        eventually("the call has failed", async || self.failed_calls().await == 1.0).await;
    }

    async fn check_work_after_the_response(self) {
        self.timers_fire_and_endless_work_is_not_awaited().await;
        self.late_timer_is_counted().await;
        self.cut_work_is_a_problem().await;
        self.forgotten_timers_take_no_slot().await;
        self.weft.kill();
    }
}

mod slow {
    use super::*;

    /// `rust.rs` tests the start-up.
    #[tokio::test]
    async fn rust_follows_the_rules() {
        Suite::new(&guest(REPORTING))
            .await
            .check_work_after_the_response()
            .await;
    }
}

mod languages {
    use super::*;

    async fn check(language: &str, file: &str) {
        let project = Folder::empty();
        project.run(&format!(
            "weft new . --lang {language} --with key-value; cp '{}/tests/rules/{file}' api/
            sed -i 's/^    links:/    env: {{ TOKEN: a, MODE: plain }}\\n&\\n      wasi:http\\/outgoing-handler: {{ allow: [\"http:\\/\\/127.0.0.1:*\"] }}/' app.yaml
            weft build",
            env!("CARGO_MANIFEST_DIR")
        ));

        let suite = Suite::new(&project.0.path().join("build/api.wasm")).await;
        suite
            .start_up_runs_once_with_real_settings_and_shares_no_random_numbers()
            .await;
        suite.code_learns_that_its_client_has_left().await;
        suite
            .logged_denial_is_a_failure_and_a_logged_outage_is_not()
            .await;
        suite.start_up_does_not_write().await;
        suite.failed_start_up_names_its_line(file).await;
        suite.check_work_after_the_response().await;

        if language == "go" {
            let suite = Suite::new(&project.0.path().join("build/api.wasm")).await;
            suite.start_up_in_go_leaves_no_timer().await;
        }
    }

    #[tokio::test]
    async fn javascript_follows_the_rules() {
        check("js", "app.js").await;
    }

    #[tokio::test]
    async fn python_follows_the_rules() {
        check("python", "app.py").await;
    }

    #[tokio::test]
    async fn go_follows_the_rules() {
        check("go", "main.go").await;
    }
}
