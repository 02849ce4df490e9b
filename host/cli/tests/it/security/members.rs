//! The members of a secured lattice: their names, their revocation, their certificates, and `weft lattice check`.

use std::fs;

use rcgen::{BasicConstraints, CertificateParams, DistinguishedName, DnType, IsCa, Issuer, KeyPair};
use serde_json::Value;
use weft_servers::eventually;

use super::secured::{Secured, app, result_of};
use crate::support::{Weft, assert_has, command, get, weft};

impl Secured {
    /// The differences that `weft lattice check` prints.
    pub(crate) fn differences(&self) -> String {
        let output = weft(&["lattice", "check", self.folder.path().to_str().unwrap()]);
        let text = String::from_utf8(output.stdout).unwrap();
        assert_eq!(
            output.status.success(),
            text.contains("agree with the folder"),
            "{text}"
        );
        if output.status.success() {
            String::new()
        } else {
            text
        }
    }

    pub(crate) async fn wait_until_it_agrees(&self) {
        eventually("the lattice agrees with its folder", async || {
            self.differences().is_empty()
        })
        .await;
    }

    /// The folder of a server.
    fn folder_of_server(&self, at: usize) -> String {
        format!(
            "nats/{}",
            self.servers[at]
                .url()
                .rsplit('/')
                .next()
                .unwrap()
                .replace(':', "-")
        )
    }

    /// Gives the first server a certificate that expires in `days`, and lets the server load it.
    pub(crate) fn expire_server_in(&self, days: i64) {
        let state: Value =
            serde_json::from_slice(&fs::read(self.path("authority/lattice.json")).unwrap()).unwrap();
        let mut authority = CertificateParams::new([]).unwrap();
        authority.distinguished_name = DistinguishedName::new();
        authority
            .distinguished_name
            .push(DnType::CommonName, "Weft lattice prod");
        authority.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        let issuer = Issuer::new(
            authority,
            KeyPair::from_pem(state["ca_key"].as_str().unwrap()).unwrap(),
        );
        let mut params =
            CertificateParams::new([state["servers"][0]["host"].as_str().unwrap().to_owned()]).unwrap();
        let end = jiff::Timestamp::now() + jiff::SignedDuration::from_hours(24 * days);
        let end = jiff::tz::Offset::UTC.to_datetime(end);
        params.not_after = rcgen::date_time_ymd(
            end.year().into(),
            end.month().unsigned_abs(),
            end.day().unsigned_abs(),
        );
        let folder = self.path(&self.folder_of_server(0));
        let key = KeyPair::from_pem(&fs::read_to_string(folder.join("key.pem")).unwrap()).unwrap();
        fs::write(
            folder.join("cert.pem"),
            params.signed_by(&key, &issuer).unwrap().pem(),
        )
        .unwrap();
        self.servers[0].reload();
    }

    fn by_token(&self, host: &Weft, token: &str, args: &[&str]) -> Result<String, String> {
        let mut command = command();
        command.args(args).args([
            "--server",
            host.ready["admin_tcp"].as_str().unwrap(),
            "--server-ca",
        ]);
        result_of(
            command
                .arg(self.path("authority/ca.pem"))
                .env("WEFT_TOKEN", token.trim()),
        )
    }
}

#[test]
fn generated_files_need_no_edit() {
    let lattice = Secured::start(&["eu"], "a");
    let actors = Vec::from_iter((0..500).map(|n| format!("order-handler-{n}"))).join(",");
    lattice.change("add", &["provider", "default/shop/long", "--calls", &actors]);
    // A provider may log in, but it may not use the inbox of a command.
    assert_has(
        &lattice
            .run("providers/default.shop.long", &["get", "apps"])
            .unwrap_err(),
        "this client's inbox",
    );
    lattice.change("add", &["host", "b"]);
    let remote = lattice.path("remote");
    result_of(
        command()
            .args(["lattice", "init"])
            .arg(&remote)
            .args(["--server", "nats.example"]),
    )
    .unwrap();
    for (host, address) in [
        ("hosts/a", "127.0.0.1:8080"),
        ("hosts/b", "127.0.0.1:8081"),
        ("remote/hosts/host-1", "0.0.0.0:8080"),
    ] {
        assert_has(
            &fs::read_to_string(lattice.path(host).join("host.yaml")).unwrap(),
            &format!("http: {address:?}"),
        );
    }
}

mod slow {
    use super::*;

    #[tokio::test]
    async fn tokens_and_events_name_their_member_and_a_revocation_covers_its_tokens() {
        let lattice = Secured::start(&["eu"], "a,b");
        for member in [["operator", "ada"], ["team", "shop/bob"], ["team", "shop/eve"]] {
            lattice.change("add", &member);
        }
        lattice
            .run("teams/shop.bob", &["deploy", &app("shop").arg()])
            .unwrap();
        assert_has(
            &lattice.admin(&["events"]),
            "member teams/shop.bob (namespace shop",
        );
        let create = |name| ["token", "create", name, "--role", "admin"];
        let first = lattice.run("operators/ada", &create("first")).unwrap();
        let plain = &lattice.hosts[1];
        eventually("the token creates another one", async || {
            lattice.by_token(plain, &first, &create("second")).is_ok()
        })
        .await;
        let [kept, _] = [lattice.admin(&create("kept")), plain.cli(&create("local")).await];
        let listed: Value =
            serde_json::from_str(&lattice.admin(&["token", "list", "--output", "json"])).unwrap();
        let members = listed["tokens"]
            .as_array()
            .unwrap()
            .iter()
            .map(|token| token["member"].as_str());
        let ada = Some("operators/ada");
        assert_eq!(Vec::from_iter(members), [ada, Some("operators/admin"), None, ada]);
        assert_eq!(lattice.differences(), "");

        lattice.change("revoke", &["operator", "ada"]);
        lattice.change("revoke", &["team", "shop/bob"]);
        for host in &lattice.hosts {
            assert_has(
                &lattice.by_token(host, &first, &["get", "apps"]).unwrap_err(),
                "revoked",
            );
            lattice.by_token(host, &kept, &["get", "apps"]).unwrap();
        }
        assert!(!lattice.admin(&["token", "list"]).contains("second"));
        // The server has not loaded the revocation yet.
        lattice.run("operators/ada", &create("late")).unwrap();
        let differences = lattice.differences();
        for part in [
            "accepts the revoked operators/ada",
            "accepts the revoked teams/shop.bob",
            "token late still works",
        ] {
            assert_has(&differences, part);
        }
        lattice.change("revoke", &["operator", "ada"]);
        lattice.servers[0].reload();
        lattice.wait_until_it_agrees().await;
        lattice.run("teams/shop.bob", &["get", "apps"]).unwrap_err();
        lattice.run("teams/shop.eve", &["get", "apps"]).unwrap();
    }

    #[tokio::test]
    async fn check_names_each_host_that_is_missing_revoked_or_has_an_old_certificate() {
        let lattice = Secured::start(&["eu"], "a,b");
        lattice.change("add", &["host", "c"]);
        assert_has(&lattice.differences(), "hosts/c: the host does not answer");
        lattice.change("revoke", &["host", "c"]);
        lattice.change("revoke", &["host", "b"]);
        assert_has(
            &lattice.differences(),
            "hosts/b: the host runs with credentials that are revoked",
        );
        lattice.servers[0].reload();
        lattice.hosts[1]
            .cli_until(&["get", "conditions"], "the server refuses the login")
            .await;
        lattice.wait_until_it_agrees().await;
        // The host runs in this folder, so it would load a renewed file.
        fs::rename(lattice.path("hosts/a"), lattice.path("running")).unwrap();
        lattice.change("renew", &[]);
        assert_has(
            &lattice.differences(),
            "hosts/a: the host has not loaded its current certificate",
        );
    }

    #[tokio::test]
    async fn removed_server_cannot_join_again() {
        let mut lattice = Secured::start(&["eu", "us", "ap"], "eu=a,us=b,ap=c");
        let removed = lattice.servers[2].url();
        lattice.change("remove", &["server", &removed]);
        assert_has(
            &lattice.differences(),
            "the server was removed, but is still running",
        );
        lattice.servers[..2]
            .iter_mut()
            .for_each(weft_servers::Nats::restart);
        eventually("the removed server is refused", async || {
            lattice.servers[0].log().contains("not pinned")
        })
        .await;
        lattice.servers[2].kill();
        lattice.hosts.pop();
        let configuration = lattice.path(&lattice.folder_of_server(0)).join("nats.conf");
        let outdated = fs::read(&configuration).unwrap();
        lattice.change("revoke", &["host", "c"]);
        let current = fs::read(&configuration).unwrap();
        fs::write(&configuration, outdated).unwrap();
        lattice.servers[..2].iter().for_each(weft_servers::Nats::reload);
        eventually("the certificate is loaded", async || {
            !lattice.differences().contains("current certificate")
        })
        .await;
        fs::write(&configuration, current).unwrap();
        assert_has(&lattice.differences(), "has not loaded its current nats.conf");
        lattice.servers[0].reload();
        lattice.wait_until_it_agrees().await;
        let configuration = fs::read_to_string(configuration).unwrap();
        assert!(!configuration.contains("\"ap\""), "{configuration}");
    }

    #[tokio::test]
    async fn certificate_of_a_server_is_a_metric_and_a_condition_and_explains_a_lost_connection() {
        let mut lattice = Secured::start(&["eu"], "a");
        lattice.expire_server_in(-2);
        lattice.servers[0].restart();
        let host = &lattice.hosts[0];
        host.cli_until(
            &["get", "conditions"],
            "reconnecting, but the certificate of NATS server",
        )
        .await;
        assert_has(
            get(host.monitor, "/metrics").await.text(),
            "weft_tls_server_name=\"NATS server 127.",
        );
        assert_has(
            &lattice.run("operators/admin", &["get", "apps"]).unwrap_err(),
            "a certificate has expired",
        );
    }
}
