//! Automatic HTTPS against Pebble. curl is the judge of each certificate.

mod authority;

mod services {
    use std::path::Path;
    use std::sync::Arc;
    use std::time::Duration;

    use serde_json::Value;
    use tempfile::TempDir;
    use tokio::time::sleep;
    use weft_servers::{Certificate, Nats, eventually, when};

    use super::authority::{Authority, NEW_ORDER};
    use crate::lattice::controllers::{fresh, leader_of};
    use crate::support::apps::{Load, component};
    use crate::support::guests::HELLO;
    use crate::support::{AppFile, Reply, Weft, assert_has, copy_of_folder, empty, send, weft};

    const SHOP: &str = "shop.example.com";
    const LISTENER: [&str; 2] = ["--https", "127.0.0.1:0"];
    const LONG_S: u64 = 90 * 86_400;
    /// Several rounds of the leader, in which an unwanted order would begin.
    const SOME_ROUNDS: Duration = Duration::from_secs(3);

    /// How long the leader will not order a certificate for `name`, whose last order has failed.
    async fn pause_before_next_order(host: &Weft, name: &str) -> Duration {
        let next_order = wait_for_state(host, name, "failing").await["next_order"]
            .as_u64()
            .unwrap();
        Duration::from_secs(next_order).saturating_sub(std::time::UNIX_EPOCH.elapsed().unwrap())
    }

    async fn deploy(host: &Weft, namespace: &str, names: &[impl AsRef<str>]) -> String {
        let routes = String::from_iter(
            names
                .iter()
                .map(|name| format!("  - {{ actor: hello, host: '{}' }}\n", name.as_ref())),
        );
        let app = AppFile::new(&format!(
            "apiVersion: weft/v1\nnamespace: {namespace}\nname: site\nactors:\n  hello: {{ component: {} }}\nroutes:\n{routes}",
            component(HELLO)
        ));

        let output = host.try_cli(&["deploy", &app.arg()]).await;
        assert!(output.status.success(), "{output:?}");
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    }

    fn single_host(authority: &Authority, flags: &[&str], data: Arc<TempDir>) -> Weft {
        let host = Weft::up(&[], &[&LISTENER, flags].concat(), &authority.environment(), data);
        authority.script.lock().challenged = Some(host.http);
        host
    }

    async fn enable(host: &Weft, authority: &Authority, flags: &[&str]) {
        host.cli(
            &[
                &["https", "enable", "--yes", "--directory", &authority.directory],
                flags,
            ]
            .concat(),
        )
        .await;
    }

    /// A single host that serves [`SHOP`] with a certificate.
    async fn secured_shop(authority: &Authority) -> Weft {
        let host = single_host(authority, &[], fresh());
        deploy(&host, "default", &[SHOP]).await;
        enable(&host, authority, &[]).await;
        wait_for_https(&host, SHOP, authority).await;
        host
    }

    async fn curl(host: &Weft, name: &str, root: &Path) -> Result<(), String> {
        let address = host.ready["https"]
            .as_str()
            .unwrap()
            .trim_start_matches("https://");
        let mut curl = tokio::process::Command::new("curl");
        curl.args([
            "-sSf",
            "--noproxy",
            "*",
            "--connect-to",
            &format!("::{address}"),
            "--cacert",
        ])
        .arg(root);

        when(
            curl.arg(format!("https://{name}/")).output().await.unwrap(),
            |output| output.status.success(),
        )
        .map(drop)
    }

    async fn wait_for_https(host: &Weft, name: &str, authority: &Authority) {
        eventually(&format!("curl accepts {name}"), async || {
            let verified = curl(host, name, &authority.pebble.root()).await;
            verified.map_err(|seen| format!("{seen}\n{}", host.api("/v1/certificates")))
        })
        .await;
    }

    async fn wait_for_state(host: &Weft, name: &str, state: &str) -> Value {
        eventually(&format!("{name} is {state}"), async || {
            let list = host.api("/v1/certificates");
            let found = list["certificates"]
                .as_array()
                .unwrap()
                .iter()
                .find(|each| each["name"] == name);
            when(found.cloned().unwrap_or_default(), |found| {
                found["state"] == state
            })
        })
        .await
    }

    async fn plain(host: &Weft, name: &str, path: &str) -> Reply {
        send(
            host.http,
            http::Request::get(path)
                .header("host", name)
                .body(empty())
                .unwrap(),
        )
        .await
    }

    /// The parts that the hosts of a lattice share.
    struct Site {
        authority: Authority,
        nats: Nats,
        keys: TempDir,
    }

    impl Site {
        async fn with_three_controllers() -> (Self, Vec<Weft>) {
            let site = Self {
                authority: Authority::start(LONG_S).await,
                nats: Nats::start(""),
                keys: tempfile::tempdir().unwrap(),
            };
            assert!(
                weft(&["secret", "key", "new", "--root-key", &site.root_key()])
                    .status
                    .success()
            );

            let hosts = Vec::from(["h1", "h2", "h3"].map(|name| site.host(name, &["--controller"], fresh())));
            wait_for_quorum(&hosts[0]).await;
            enable(&hosts[1], &site.authority, &[]).await;
            (site, hosts)
        }

        fn root_key(&self) -> String {
            self.keys.path().join("root.key").display().to_string()
        }

        fn host(&self, name: &str, flags: &[&str], data: Arc<TempDir>) -> Weft {
            let root_key = self.root_key();
            let flags = [&LISTENER, flags, &["--root-key", &root_key]].concat();
            Weft::host_with(
                &self.nats.url(),
                name,
                &flags,
                &self.authority.environment(),
                data,
            )
        }
    }

    async fn wait_for_quorum(host: &Weft) {
        eventually("one controller may fail", async || {
            host.api("/v1/controllers")["may_fail"] == 1
        })
        .await;
    }

    #[tokio::test]
    async fn nothing_is_ordered_before_the_command_and_only_exact_public_names_afterwards() {
        let authority = Authority::start(LONG_S).await;
        let folder = tempfile::tempdir().unwrap();
        let own = Certificate::for_name(folder.path(), "own.example.com");
        let host = single_host(
            &authority,
            &[
                "--tls",
                &format!("{}:{}", own.certificate.display(), own.key.display()),
            ],
            fresh(),
        );
        let names = [SHOP, "own.example.com", "*.example.org", "db.internal"];
        deploy(&host, "default", &names).await;

        let question = host
            .try_cli(&["https", "enable", "--directory", &authority.directory])
            .await;
        assert!(!question.status.success());
        assert_has(
            &String::from_utf8_lossy(&question.stderr),
            &format!("these:\n  {SHOP}\n*.example.org: a wildcard"),
        );
        assert_eq!(authority.requests("/"), 0);

        enable(&host, &authority, &["--no-redirect-http"]).await;
        enable(&host, &authority, &[]).await;
        wait_for_https(&host, SHOP, &authority).await;
        curl(&host, "own.example.com", &own.authority).await.unwrap();
        assert_eq!(plain(&host, SHOP, "/").await.status, 200);
        assert_has(
            crate::support::get(host.monitor, "/metrics").await.text(),
            &format!("weft_tls_server_name=\"{SHOP}\""),
        );

        host.cli(&["https", "disable"]).await;
        enable(&host, &authority, &[]).await;
        enable(&host, &authority, &[]).await;
        wait_for_https(&host, SHOP, &authority).await;
        assert_eq!(
            plain(&host, SHOP, "/a?b").await.header("location"),
            format!("https://{SHOP}/a?b")
        );
        assert_eq!(plain(&host, "db.internal", "/").await.status, 200);
        let of_actor = plain(&host, "db.internal", "/unknown").await;
        for (name, token, is_answered) in [
            ("Shop.Example.com:80", "a-B_1", true),
            (SHOP, "a.html", false),
            ("own.example.com", "a", false),
            ("x.example.org", "a", false),
        ] {
            let reply = plain(&host, name, &format!("/.well-known/acme-challenge/{token}")).await;
            assert_eq!(
                reply.text().starts_with(&format!("{token}.")),
                is_answered,
                "{name} {token}"
            );
            assert_eq!(reply.text() != of_actor.text(), is_answered, "{name} {token}");
        }

        host.cli(&["delete", "app", "site"]).await;
        assert_has(
            &deploy(&host, "default", &names).await,
            "db.internal: only a public DNS name",
        );
        wait_for_https(&host, SHOP, &authority).await;
        sleep(SOME_ROUNDS).await;
        // Each of the two accounts has ordered once.
        assert_eq!(authority.requests(NEW_ORDER), 2);
    }

    #[tokio::test]
    async fn every_host_answers_the_challenge_and_serves_the_certificate_even_without_controllers() {
        let (site, hosts) = Site::with_three_controllers().await;
        let names = ["a.example.com", "b.example.com", "c.example.com"];

        for (round, challenged) in hosts.iter().enumerate() {
            site.authority.script.lock().challenged = Some(challenged.http);
            deploy(&hosts[0], "default", &names[..=round]).await;
            for host in &hosts {
                wait_for_https(host, names[round], &site.authority).await;
            }
        }

        let fourth = site.host("h4", &[], fresh());
        wait_for_https(&fourth, names[0], &site.authority).await;
        let data = fourth.stop();
        drop(hosts);

        wait_for_https(&site.host("h4", &[], data), names[2], &site.authority).await;
        assert_eq!(site.authority.requests(NEW_ORDER), 3);
    }

    #[tokio::test]
    async fn one_certificate_results_although_the_leader_is_killed_after_any_step() {
        let (site, mut hosts) = Site::with_three_controllers().await;
        let survivor = site.host("h4", &[], fresh());
        let script = &site.authority.script;
        script.lock().challenged = Some(survivor.http);

        let mut names = Vec::new();
        for step in [
            NEW_ORDER,
            "/authZ/",
            "/chalZ/",
            "/my-order/",
            "/finalize-order/",
            "/certZ/",
        ] {
            script.lock().swallowed = Some(step);
            names.push(format!("n{}.example.com", names.len()));
            deploy(&survivor, "default", &names).await;
            eventually(step, async || script.lock().swallowed.is_none()).await;

            let leader = leader_of(&survivor).await;
            let data = hosts
                .remove(
                    hosts
                        .iter()
                        .position(|host| host.ready["host"] == leader)
                        .unwrap(),
                )
                .kill();
            wait_for_https(&survivor, names.last().unwrap(), &site.authority).await;
            assert_eq!(site.authority.pebble.issued(), names.len(), "{step}");

            hosts.push(site.host(&leader, &["--controller"], data));
            wait_for_quorum(&hosts[0]).await;
        }
    }

    #[tokio::test]
    async fn renewals_in_the_last_third_fail_no_request() {
        let authority = Authority::start(36).await;
        let host = secured_shop(&authority).await;
        let first = wait_for_state(&host, SHOP, "valid").await;
        assert!(
            (11..=12).contains(&(first["expires"].as_u64().unwrap() - first["next_order"].as_u64().unwrap())),
            "{first}"
        );

        let visit = async |_, _| curl(&host, SHOP, &authority.pebble.root()).await.unwrap();
        Load::during(1, visit, async |load| {
            for count in [2, 3] {
                eventually("the certificate is renewed", async || {
                    authority.pebble.issued() == count
                })
                .await;
            }
            wait_for_state(&host, SHOP, "valid").await;
            load.more(5).await;
        })
        .await;
        assert_eq!(authority.requests(NEW_ORDER), 3);
    }

    /// A host whose certificate the authority wants renewed at once, which takes a tenth of its lifetime.
    async fn due_for_renewal() -> (Authority, Weft) {
        let authority = Authority::start(120).await;
        authority.script.lock().renewal_day = Some("2020-01-01");
        let host = secured_shop(&authority).await;

        wait_for_state(&host, SHOP, "renewing").await;
        authority.script.lock().renewal_day = Some("2200-01-01");
        (authority, host)
    }

    #[tokio::test]
    async fn a_renewal_follows_the_authoritys_information_and_outlasts_an_outage() {
        let (authority, host) = due_for_renewal().await;
        authority.script.lock().is_down = true;
        let before = authority.requests("/");

        host.cli_until(&["get", "conditions"], "503").await;
        sleep(SOME_ROUNDS).await;
        assert_eq!(authority.requests("/"), before + 1);
        authority.script.lock().is_down = false;
        curl(&host, SHOP, &authority.pebble.root()).await.unwrap();

        wait_for_state(&host, SHOP, "valid").await;
        assert_eq!(
            (authority.pebble.issued(), authority.script.lock().replacements),
            (2, 1)
        );
    }

    #[tokio::test]
    async fn retry_after_holds_across_a_restart_a_deploy_and_the_command() {
        let (authority, host) = due_for_renewal().await;
        authority.script.lock().rate_limit_s = Some(7_200);
        host.cli_until(&["get", "conditions"], "too many certificates")
            .await;
        assert_eq!(
            host.metric("weft_tls_orders_total{weft_outcome=\"limited\"")
                .await,
            Some(1.0)
        );

        let host = single_host(&authority, &[], host.kill());
        curl(&host, SHOP, &authority.pebble.root()).await.unwrap();
        deploy(&host, "default", &[SHOP]).await;
        enable(&host, &authority, &[]).await;

        assert!(pause_before_next_order(&host, SHOP).await > Duration::from_mins(110));
        sleep(SOME_ROUNDS).await;
        assert_eq!(authority.requests(NEW_ORDER), 2);
    }

    #[tokio::test]
    async fn a_name_that_does_not_lead_here_is_a_condition_and_waits_for_a_probe() {
        let authority = Authority::start(LONG_S).await;
        let stranger = Weft::start(&[HELLO], &[]);
        let host = single_host(&authority, &[], fresh());
        host.cli(&["policy", "allow", "default", "destination", SHOP])
            .await;
        enable(&host, &authority, &[]).await;

        authority.script.lock().challenged = Some(stranger.http);
        deploy(&host, "default", &[SHOP]).await;
        host.cli_until(&["get", "conditions"], "another server has answered")
            .await;

        drop(stranger);
        deploy(&host, "press", &["press.example.com"]).await;
        host.cli_until(&["get", "conditions"], "open port 80").await;

        // When its back-off has ended, a name gets a probe instead of an order.
        let connections = authority.script.lock().connections;
        eventually("port 80 is probed", async || {
            authority.script.lock().connections > connections
        })
        .await;
        sleep(SOME_ROUNDS).await;
        for name in [SHOP, "press.example.com"] {
            assert!(pause_before_next_order(&host, name).await > Duration::from_mins(50));
        }
        assert_eq!(authority.requests(NEW_ORDER), 2);
        authority.script.lock().challenged = Some(host.http);
        wait_for_https(&host, SHOP, &authority).await;
    }

    #[tokio::test]
    async fn a_namespace_cannot_use_up_the_allowance_of_others() {
        let authority = Authority::start(LONG_S).await;
        let host = single_host(&authority, &[], fresh());
        enable(&host, &authority, &[]).await;

        let names = Vec::from_iter((10..22).map(|number| format!("n{number}.example.com")));
        deploy(&host, "press", &names).await;
        for name in &names[..10] {
            wait_for_state(&host, name, "valid").await;
        }

        deploy(&host, "press", &names[10..]).await;
        host.cli_until(
            &["get", "conditions"],
            "weft policy allow press route n20.example.com",
        )
        .await;
        host.cli(&["policy", "allow", "press", "route", &names[10]]).await;
        deploy(&host, "default", &[SHOP]).await;

        wait_for_https(&host, &names[10], &authority).await;
        wait_for_https(&host, SHOP, &authority).await;
        wait_for_state(&host, &names[11], "blocked").await;
        assert_eq!(authority.requests(NEW_ORDER), 12);
    }

    #[tokio::test]
    async fn a_copied_or_imported_lattice_orders_nothing_until_the_command_is_repeated() {
        let authority = Authority::start(LONG_S).await;
        let original = secured_shop(&authority).await;
        let [archive, root_key] =
            ["lattice.tar", "root.key"].map(|name| original.data.path().join(name).display().to_string());
        original.cli(&["controller", "export", &archive]).await;
        let data = original.stop();

        let nats = Nats::start("");
        let flags = [&LISTENER[..], &["--controller", "--root-key", &root_key]].concat();
        let imported = Weft::host_with(&nats.url(), "h1", &flags, &authority.environment(), fresh());
        imported.cli(&["controller", "import", &archive, "--start"]).await;

        for host in [
            single_host(&authority, &[], copy_of_folder(data.path())),
            imported,
        ] {
            authority.script.lock().challenged = Some(host.http);
            let before = authority.requests(NEW_ORDER);
            deploy(&host, "default", &[SHOP, "new.example.com"]).await;
            host.cli_until(&["get", "conditions"], "imported or copied").await;
            wait_for_https(&host, SHOP, &authority).await;
            sleep(SOME_ROUNDS).await;
            assert_eq!(authority.requests(NEW_ORDER), before);

            enable(&host, &authority, &[]).await;
            wait_for_https(&host, "new.example.com", &authority).await;
            assert_eq!(authority.requests(NEW_ORDER), before + 1);
        }
    }

    #[tokio::test]
    async fn disabling_and_enabling_replaces_the_account_and_the_certificates() {
        const CHALLENGE: &str = "/.well-known/acme-challenge/token";
        let authority = Authority::start(LONG_S).await;
        let host = secured_shop(&authority).await;
        let before = plain(&host, SHOP, CHALLENGE).await;

        host.cli(&["https", "disable"]).await;
        curl(&host, SHOP, &authority.pebble.root()).await.unwrap();
        enable(&host, &authority, &[]).await;

        wait_for_state(&host, SHOP, "valid").await;
        assert_ne!(plain(&host, SHOP, CHALLENGE).await.text(), before.text());
        assert_eq!(authority.pebble.issued(), 2);
    }

    #[tokio::test]
    async fn an_order_that_the_authority_has_forgotten_is_replaced() {
        let authority = Authority::start(LONG_S).await;
        let host = single_host(&authority, &[], fresh());
        deploy(&host, "default", &[SHOP]).await;
        authority.script.lock().forgotten = Some("/authZ/");
        enable(&host, &authority, &[]).await;
        wait_for_state(&host, SHOP, "failing").await;

        authority.script.lock().forgotten = Some("/my-order/");
        wait_for_https(&host, SHOP, &authority).await;
        assert_eq!(authority.requests(NEW_ORDER), 2);
    }

    #[tokio::test]
    async fn while_any_host_has_a_file_all_hosts_pass_foreign_challenges_on() {
        let (site, hosts) = Site::with_three_controllers().await;
        let own = Certificate::for_name(site.keys.path(), SHOP);
        let with_file = site.host(
            "h4",
            &[
                "--tls",
                &format!("{}:{}", own.certificate.display(), own.key.display()),
            ],
            fresh(),
        );
        site.authority.script.lock().challenged = Some(with_file.http);
        deploy(&hosts[0], "default", &[SHOP]).await;

        wait_for_https(&hosts[0], SHOP, &site.authority).await;
        curl(&with_file, SHOP, &own.authority).await.unwrap();
        for host in hosts.iter().chain([&with_file]) {
            assert_eq!(
                plain(host, SHOP, "/.well-known/acme-challenge/foreign")
                    .await
                    .status,
                404
            );
        }
    }

    #[tokio::test]
    async fn another_root_key_replaces_the_certificates_only_on_request() {
        let authority = Authority::start(LONG_S).await;
        let data = secured_shop(&authority).await.stop();
        std::fs::remove_file(data.path().join("root.key")).unwrap();
        let host = single_host(&authority, &[], data);

        let refusal = host
            .cli_fails(
                3,
                &["https", "enable", "--yes", "--directory", &authority.directory],
            )
            .await;
        assert_has(&refusal, "permanently lost");

        host.cli(&["https", "disable"]).await;
        host.cli(&["secret", "reseal"]).await;
        enable(&host, &authority, &[]).await;
        wait_for_https(&host, SHOP, &authority).await;
    }

    #[tokio::test]
    async fn after_a_reseal_no_key_needs_the_old_root_key() {
        let authority = Authority::start(LONG_S).await;
        let host = secured_shop(&authority).await;
        let root_key = host.data.path().join("root.key");
        assert!(
            weft(&["secret", "key", "new", "--root-key", root_key.to_str().unwrap()])
                .status
                .success()
        );
        assert_has(&host.cli(&["secret", "reseal"]).await, "2 resealed");

        let both = std::fs::read_to_string(&root_key).unwrap();
        std::fs::write(&root_key, both.lines().last().unwrap()).unwrap();
        let host = single_host(&authority, &[], host.stop());
        curl(&host, SHOP, &authority.pebble.root()).await.unwrap();

        deploy(&host, "default", &[SHOP, "new.example.com"]).await;
        wait_for_https(&host, "new.example.com", &authority).await;
        assert_eq!(authority.pebble.issued(), 2);
    }
}
