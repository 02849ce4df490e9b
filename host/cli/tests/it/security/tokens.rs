//! Named tokens, used at a host that passes changes on, and the events that name them.

use std::io::{BufRead as _, BufReader};
use std::process::Stdio;

use weft_host::admin::served_routes;
use weft_servers::{eventually, when};

use crate::support::guests::HELLO;
use crate::support::lattice::{Lattice, component};
use crate::support::{AppFile, assert_has, command, empty, send};

fn app(namespace: &str, name: &str) -> AppFile {
    let hello = component(HELLO);
    AppFile::new(&format!(
        "
apiVersion: weft/v1
namespace: {namespace}
name: {name}
actors: {{ {name}: {{ component: {hello} }} }}
schedules: [{{ actor: {name}, every: '0 0 29 2 *', call: / }}]
"
    ))
}

impl Lattice {
    async fn with_token(role: &str) -> (Self, String) {
        let lattice = Self::of_with(2, "", &["--admin", "127.0.0.1:0"]).await;
        for (namespace, name) in [("team", "shop-2"), ("other", "blog")] {
            lattice.cli(&["deploy", &app(namespace, name).arg()]);
        }
        let token = lattice.cli(&["token", "create", "ci", "--role", role]);
        lattice.settle().await;
        (lattice, token)
    }

    pub(crate) fn admin_tcp(&self) -> &str {
        self.hosts[1].ready["admin_tcp"].as_str().unwrap()
    }

    /// The output of a command, or its error.
    pub(crate) fn by_token(&self, token: &str, args: &[&str]) -> Result<String, String> {
        let output = command()
            .args(args)
            .args(["--server", self.admin_tcp()])
            .env("WEFT_TOKEN", token)
            .output()
            .unwrap();
        if output.status.success() {
            Ok(String::from_utf8(output.stdout).unwrap())
        } else {
            Err(String::from_utf8(output.stderr).unwrap())
        }
    }
}

#[tokio::test]
async fn the_deployer_of_an_app_changes_no_other_one_until_it_is_revoked() {
    let (lattice, token) = Lattice::with_token("deployer:team/shop").await;
    lattice
        .by_token(&token, &["deploy", &app("team", "shop").arg()])
        .unwrap();
    for refused in [
        &["deploy", &app("team", "shop-2").arg()][..],
        &["delete", "app", "shop-2"],
        &["rollback", "shop-2"],
        &["rollout", "abort", "shop-2"],
        &["schedule", "run", "shop-2"],
        &["actor", "place", "shop-2", "--host", "h1"],
        &["link", "delete", "shop-2", "wasi:keyvalue"],
        &["call", "shop-2", "a:b/c.d"],
        &["fault", "shop-2", "wasi:keyvalue", "--fail", "1%"],
        &["fault", "shop-2", "--stop"],
        &["jobs", "retry", "shop-2", "--dead"],
        &["jobs", "cancel", "shop-2", "--dead"],
    ] {
        assert_has(
            &lattice.by_token(&token, refused).unwrap_err(),
            "may change only the app `team/shop`",
        );
    }
    let events = lattice.by_token(&token, &["events"]).unwrap();
    assert_has(&events, "team/shop  token ci (host h2)  + app team/shop");
    assert!(
        !events.contains("blog") && !events.contains("+ token"),
        "{events}"
    );
    assert!(
        !lattice.hosts[0]
            .api("/v1/controller/records")
            .to_string()
            .contains(token.trim())
    );

    assert_has(&lattice.cli(&["token", "list"]), "deployer:team/shop");
    lattice.cli(&["token", "revoke", "ci"]);
    lattice.settle().await;
    assert_has(&lattice.by_token(&token, &["get", "apps"]).unwrap_err(), "Bearer");
}

mod slow {
    use super::*;

    #[tokio::test]
    async fn the_deployer_of_a_namespace_changes_nothing_outside_of_it_and_an_admin_does() {
        let (lattice, token) = Lattice::with_token("deployer:team").await;
        let admin = lattice.cli(&["token", "create", "root", "--role", "admin"]);
        lattice.settle().await;
        lattice.by_token(&token, &["delete", "app", "shop-2"]).unwrap();
        for args in [
            &["deploy", &app("other", "blog").arg()][..],
            &["token", "create", "more", "--role", "admin"],
            &["cordon", "h1"],
        ] {
            assert_has(
                &lattice.by_token(&token, args).unwrap_err(),
                "restricted to the namespace `team`",
            );
            lattice.by_token(&admin, args).unwrap();
        }
    }

    #[tokio::test]
    async fn a_reader_changes_nothing_and_reads_no_stored_records() {
        let (lattice, token) = Lattice::with_token("reader").await;
        let address = lattice.admin_tcp().trim_start_matches("http://").parse().unwrap();
        for route in served_routes() {
            let request = http::Request::builder()
                .method(&route.method)
                .uri(route.path.replace(['{', '}'], ""));
            let request = request
                .header("host", "localhost")
                .header("authorization", format!("Bearer {}", token.trim()));
            let status = send(address, request.body(empty()).unwrap()).await.status;
            let of_backups = ["/v1/backups", "/v1/transfer", "/v1/transfer/data", "/v1/files"];
            let is_private = of_backups.contains(&route.path)
                || [
                    "/v1/controller/records",
                    "/v1/replicated-stores",
                    "/v1/tokens",
                    "/v1/artifacts/{digest}",
                ]
                .contains(&route.path);
            assert_eq!(
                status == 403,
                route.method != "GET" || is_private,
                "{route:?}: {status}"
            );
        }
    }

    #[tokio::test]
    async fn events_are_followed_with_what_a_subject_proves_of_their_sender() {
        let lattice = Lattice::of(2).await;
        lattice.cli(&["cordon", "h2"]);
        let mut events = command();
        events
            .args(["events", "-f", "--data"])
            .arg(lattice.hosts[1].data.path());
        let mut events = events.stdout(Stdio::piped()).spawn().unwrap();
        let mut lines = BufReader::new(events.stdout.take().unwrap()).lines();
        let first = lines.next();
        lattice.cli(&["deploy", &app("team", "shop").arg(), "--namespace", "team"]);
        let second = lines.next();
        events.kill().unwrap();
        events.wait().unwrap();
        assert_has(&first.unwrap().unwrap(), "host h2 (cordoned)");
        assert_has(&second.unwrap().unwrap(), " via NATS (namespace team");
    }

    #[tokio::test]
    async fn the_deployer_of_a_namespace_sees_only_its_problems() {
        let (lattice, token) = Lattice::with_token("deployer:team").await;
        let reader = lattice.cli(&["token", "create", "on-call", "--role", "reader"]);
        for actor in ["team/shop-2/shop-2", "other/blog/blog"] {
            lattice.cli(&["actor", "place", actor, "--host", "missing"]);
        }
        let address = lattice.admin_tcp().trim_start_matches("http://").parse().unwrap();
        let problems = async |token: &str| {
            let request = http::Request::get("/v1/problems")
                .header("host", "localhost")
                .header("authorization", format!("Bearer {}", token.trim()));
            send(address, request.body(empty()).unwrap())
                .await
                .text()
                .to_owned()
        };
        eventually("a reader sees the problems of both namespaces", async || {
            when(problems(&reader).await, |all| {
                all.contains("shop-2") && all.contains("blog")
            })
        })
        .await;
        let own = problems(&token).await;
        assert!(own.contains("shop-2") && !own.contains("blog"), "{own}");
    }

    #[tokio::test]
    async fn leader_refuses_the_change_of_a_token_that_only_the_receiving_host_still_knows() {
        let (lattice, _) = Lattice::with_token("admin").await;
        let created = lattice.json(&["token", "list"])["tokens"][0]["at"]
            .as_str()
            .unwrap()
            .to_owned();
        // The token of the data folder has no record, so the host forwards the header unchanged, like a stale host.
        let own = std::fs::read_to_string(lattice.hosts[1].data.path().join("admin.token")).unwrap();
        let delete = async |app: &str| {
            let request = crate::support::request("DELETE", &format!("/v1/apps/{app}"))
                .header("authorization", format!("Bearer {}", own.trim()))
                .header("weft-token", format!("ci {created}"));
            let mut request = request.body(empty()).unwrap();
            request.headers_mut().insert("host", "localhost".parse().unwrap());
            let address = lattice.admin_tcp().trim_start_matches("http://");
            send(address.parse().unwrap(), request).await.status
        };
        assert_eq!(delete("team/shop-2").await, 200);
        lattice.cli(&["token", "revoke", "ci"]);
        assert_eq!(delete("other/blog").await, 401);
        lattice.cli(&["token", "create", "ci", "--role", "admin"]);
        assert_eq!(delete("other/blog").await, 401);
    }

    #[tokio::test]
    async fn stream_ends_with_its_token_and_a_host_that_is_cut_off_returns_no_data() {
        let (mut lattice, token) = Lattice::with_token("admin").await;
        let other = lattice.cli(&["token", "create", "other", "--role", "admin"]);
        let mut spy = command();
        spy.args(["spy", "other/blog/blog", "--server", lattice.admin_tcp()])
            .env("WEFT_TOKEN", &token);
        let mut spy = spy.stderr(Stdio::piped()).spawn().unwrap();
        let mut told = BufReader::new(spy.stderr.take().unwrap()).lines();
        assert_has(&told.next().unwrap().unwrap(), "watching");
        lattice.cli(&["token", "revoke", "ci"]);
        eventually("the capture has ended", async || {
            spy.try_wait().unwrap().is_some()
        })
        .await;
        assert!(!spy.wait().unwrap().success());

        lattice.nats.kill();
        eventually("the host refuses to run a call", async || {
            let told = lattice
                .by_token(&other, &["call", "other/blog/blog", "a:b/c.d"])
                .unwrap_err();
            told.contains("cannot tell whether the token was revoked")
        })
        .await;
        assert_has(&lattice.by_token(&other, &["get", "apps"]).unwrap(), "blog");
    }
}
