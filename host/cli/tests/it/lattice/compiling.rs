//! Compiling costs no request: in a drain, a stop, a crash, a deploy and a start.

use std::sync::Arc;

use serde_json::json;
use tempfile::TempDir;
use weft_servers::{Signal, StalledCompiler, eventually, when};

use crate::support::guests::{ECHO, FAULT, HELLO};
use crate::support::lattice::{Lattice, component, conditions};
use crate::support::{AppFile, Weft, assert_all_ok, assert_has, get, under_requests};

const WAITS: &str = "another host is compiling this component";
const WORKER: &[&str] = &["--label", "works=yes", "--drain-timeout", "10m"];

fn app(guest: &str, hosts: usize) -> AppFile {
    AppFile::new(&format!(
        "
apiVersion: weft/v1
name: site
actors: {{ web: {{ component: {}, placement: {{ hosts: {hosts}, hostLabels: {{ works: 'yes' }} }} }} }}
routes: [{{ actor: web }}]
",
        component(guest)
    ))
}

fn folder() -> Arc<TempDir> {
    Arc::new(tempfile::tempdir().unwrap())
}

/// The controller `h1`, which runs no actor, and workers from `h2` on.
struct Site {
    lattice: Lattice,
    /// The cache of the worker whose compiler a test stalls.
    cache: Arc<TempDir>,
}

impl Site {
    /// Deploys an actor on `hosts` of the `workers`.
    async fn start(workers: usize, hosts: usize) -> Self {
        let mut lattice = Lattice::of(1).await;
        for number in 2..workers + 2 {
            let host = Weft::host(&lattice.nats.url(), &format!("h{number}"), WORKER, folder());
            lattice.hosts.push(host);
        }
        lattice.wait_for_members(workers + 1).await;
        lattice.deploy(&app(HELLO, hosts)).await;

        Self {
            lattice,
            cache: folder(),
        }
    }

    /// Stalls the compilation of every component that the controller knows.
    fn stall(&self) -> StalledCompiler {
        StalledCompiler::of(self.cache.path(), self.lattice.hosts[0].data.path())
    }

    fn slow_worker(&self, name: &str, data: Arc<TempDir>) -> Weft {
        let env = [("WEFT_CACHE_DIR", self.cache.path().to_str().unwrap())];
        Weft::host_with(&self.lattice.nats.url(), name, WORKER, &env, data)
    }
}

fn runs(host: &Weft) -> bool {
    !host.api("/v1/actors?name=web")["actors"][0]["applied_revision"].is_null()
}

fn compiled_len(host: &Weft) -> usize {
    let engines = std::fs::read_dir(host.data.path().join("aot")).unwrap().flatten();
    let files = engines.flat_map(|engine| std::fs::read_dir(engine.path()).unwrap().flatten());
    files
        .filter(|file| file.path().extension().unwrap() == "cwasm")
        .count()
}

async fn readiness(host: &Weft) -> u16 {
    get(host.monitor, "/ready").await.status
}

#[tokio::test]
async fn only_the_successor_compiles_an_actor_before_its_host_is_killed() {
    let mut lattice = Site::start(3, 1).await.lattice;
    eventually("the successor has compiled the actor", async || {
        when(
            Vec::from_iter(lattice.hosts[1..].iter().map(compiled_len)),
            |lens| lens == &[1, 1, 0],
        )
    })
    .await;
    assert!(runs(&lattice.hosts[1]) && !runs(&lattice.hosts[2]));

    lattice.hosts.remove(1).kill();
    eventually("the successor runs the actor", async || runs(&lattice.hosts[1])).await;
    eventually("the next successor is ready", async || {
        compiled_len(&lattice.hosts[2]) == 1
    })
    .await;
}

mod slow {
    use std::time::Duration;

    use weft_servers::{Process, free_port};

    use super::*;
    use crate::support::{command, try_get};

    /// Outlasts the time for which a host keeps an actor that has moved.
    async fn outlast_grace() {
        tokio::time::sleep(Duration::from_secs(4)).await;
    }

    #[tokio::test]
    async fn drained_host_keeps_its_actor_while_the_successor_compiles_and_forwards() {
        for hosts in [1, 2] {
            let mut site = Site::start(hosts, hosts).await;
            let stalled = site.stall();
            let successor = site.slow_worker("new", folder());
            successor.wait_for_log(WAITS).await;
            assert_eq!(successor.metric("weft_component_pending ").await, Some(1.0));
            site.lattice.hosts.push(successor);

            let all = &site.lattice.hosts;
            let successor = &all[hosts + 1];
            let meanwhile = async {
                conditions(successor, &["does not run there yet"], true).await;
                outlast_grace().await;
                assert!(runs(&all[1]) && !runs(successor));
                assert_eq!(readiness(successor).await, 200);

                // A host that starts during the move finds the actor too.
                let late = Weft::host(&site.lattice.nats.url(), "late", &[], folder());
                eventually("it is ready", async || readiness(&late).await == 200).await;
                assert_all_ok(&[late.get("/").await]);
                drop(stalled);
                late
            };
            let drain = async {
                let (said, _late) = tokio::join!(all[0].cli(&["drain", "h2"]), meanwhile);
                assert_has(&said, "can be stopped");
                assert!(runs(successor));
            };
            assert_all_ok(&under_requests(all, "/", drain).await.1);
        }
    }

    fn other_app(guest: &str, rest: &str) -> AppFile {
        AppFile::new(&format!(
            "apiVersion: weft/v1\nname: other\nactors: {{ more: {{ component: {} }} }}\nroutes: [{{ actor: more, path: /other }}]\n{rest}",
            component(guest)
        ))
    }

    /// Starts `h2`, which runs the actor, and `h3`, which has compiled it.
    async fn site_with_successor() -> Site {
        let site = Site::start(2, 1).await;
        eventually("the successor has compiled", async || {
            compiled_len(&site.lattice.hosts[2]) == 1
        })
        .await;
        site
    }

    #[tokio::test]
    async fn new_host_is_no_successor_until_it_has_compiled() {
        let mut site = site_with_successor().await;
        let _stalled = site.stall();
        let new = site.slow_worker("a-new-host", folder());
        new.wait_for_log(WAITS).await;
        site.lattice.hosts[0]
            .cli_until(&["get", "hosts"], "a-new-host")
            .await;

        let mut old = site.lattice.hosts.remove(1);
        let stop = async {
            old.signal(Signal::TERM);
            eventually("the old host has stopped", async || old.has_exited()).await;
        };
        assert_all_ok(&under_requests(&site.lattice.hosts, "/", stop).await.1);
        assert!(runs(&site.lattice.hosts[1]));
    }

    #[tokio::test]
    async fn successor_serves_while_a_host_that_has_returned_compiles() {
        let mut site = site_with_successor().await;
        let _stalled = site.stall();
        let data = site.lattice.hosts.remove(1).kill();
        std::fs::remove_dir_all(data.path().join("aot")).unwrap();

        let _returned = site.slow_worker("h2", data);
        eventually("the successor serves", async || {
            site.lattice.hosts[0].get("/").await.status == 200
        })
        .await;
    }

    #[tokio::test]
    async fn single_host_serves_its_other_apps_while_it_compiles_at_its_start() {
        let site = AppFile::new(&format!(
            "apiVersion: weft/v1\nname: site\nactors: {{ web: {{ component: {} }} }}\nroutes: [{{ actor: web }}]",
            component(HELLO)
        ));
        let host = Weft::app(&site, &[]);
        host.cli(&["deploy", &other_app(ECHO, "").arg()]).await;
        let digest = host.api("/v1/actors?name=more")["actors"][0]["component"].take();
        let file = format!("{}.cwasm", digest.as_str().unwrap().trim_start_matches("sha256:"));

        let data = host.stop();
        let cache = folder();
        let stalled = StalledCompiler::of(cache.path(), data.path());
        for engine in std::fs::read_dir(data.path().join("aot")).unwrap() {
            std::fs::remove_file(engine.unwrap().path().join(&file)).unwrap();
        }

        let [http, monitor] = [(); 2].map(|()| format!("127.0.0.1:{}", free_port()));
        let mut up = command();
        up.args(["up", "--http", &http, "--monitor", &monitor, "--data"])
            .arg(data.path());
        let _host = Process::start(up.env("WEFT_CACHE_DIR", cache.path()));
        let status = async |address: &str, path| Some(try_get(address.parse().unwrap(), path).await?.status);

        eventually("the first app is served", async || {
            status(&http, "/").await == Some(200)
        })
        .await;
        assert_eq!(status(&http, "/other").await, Some(503));
        assert_eq!(status(&monitor, "/ready").await, Some(503));

        drop(stalled);
        eventually("it is ready", async || {
            status(&monitor, "/ready").await == Some(200)
        })
        .await;
    }

    #[tokio::test]
    async fn stopping_hosts_wait_for_a_successor_that_compiles() {
        let mut site = Site::start(2, 2).await;
        let stalled = site.stall();
        let successor = site.slow_worker("new", folder());
        successor.wait_for_log(WAITS).await;
        let mut stopping = site.lattice.hosts.split_off(1);
        site.lattice.hosts.push(successor);

        let stop = async {
            stopping[0].signal(Signal::TERM);
            eventually("the first host leaves the actor to the second", async || {
                stopping[0].has_exited()
            })
            .await;
            conditions(&stopping[1], &["does not run there yet"], true).await;

            stopping[1].signal(Signal::TERM);
            outlast_grace().await;
            assert!(!stopping[1].has_exited());
            drop(stalled);
            eventually("the second host has stopped", async || stopping[1].has_exited()).await;
        };
        assert_all_ok(&under_requests(&site.lattice.hosts, "/", stop).await.1);
    }

    #[tokio::test]
    async fn deploy_switches_only_when_the_hosts_have_compiled_it() {
        let mut site = Site::start(1, 1).await;
        let data = site.lattice.hosts.remove(1).stop();
        site.lattice.hosts.push(site.slow_worker("h2", data));
        let [first, worker] = &site.lattice.hosts[..] else {
            panic!()
        };
        eventually("the actor runs again", async || {
            runs(worker) && first.get("/").await.status == 200
        })
        .await;
        first.cli(&["push", &component(FAULT)]).await;

        let stalled = site.stall();
        let next = app(FAULT, 1);
        let meanwhile = async {
            worker.wait_for_log(WAITS).await;
            assert_eq!(first.api("/v1/apps")["apps"][0]["revision"], json!(1));
            assert_eq!(readiness(worker).await, 200);
            drop(stalled);
        };
        let deploy = async { first.cli(&["deploy", &next.arg()]).await };
        let both = futures::future::join(deploy, meanwhile);
        assert_all_ok(&under_requests(&site.lattice.hosts, "/", both).await.1);
        assert_eq!(first.get("/ok").await.text(), "ok\n");
    }

    #[tokio::test]
    async fn host_without_its_machine_code_forwards_and_is_ready_when_it_has_compiled() {
        let mut site = Site::start(1, 1).await;
        site.lattice.deploy(&AppFile::new(&format!(
            "apiVersion: weft/v1\nname: site\nactors: {{ web: {{ component: {} }} }}\nroutes: [{{ actor: web, path: /headers }}]",
            component(ECHO)
        ))).await;
        let data = site.lattice.hosts.remove(1).stop();
        std::fs::remove_dir_all(data.path().join("aot")).unwrap();

        let stalled = site.stall();
        let host = site.slow_worker("h2", data);
        host.wait_for_log(WAITS).await;
        eventually("it forwards", async || host.get("/headers").await.status == 200).await;
        assert_eq!(readiness(&host).await, 503);
        assert_eq!(host.get("/unknown").await.problem(), (503, "starting".to_owned()));

        let first = &site.lattice.hosts[0];
        first.cli_until(&["get", "hosts", "h2"], "starting").await;
        for (guest, rollout) in [
            (HELLO, ""),
            (FAULT, ""),
            (ECHO, "rollout: { steps: [50%], each: 1s }"),
        ] {
            first.cli(&["deploy", &other_app(guest, rollout).arg()]).await;
        }
        first.cli(&["rollback", "other"]).await;
        assert_eq!(readiness(&host).await, 503);

        drop(stalled);
        eventually("it is ready", async || readiness(&host).await == 200).await;
        assert!(runs(&host) && compiled_len(&host) > 0);
        assert_eq!(host.get("/unknown").await.status, 404);
    }
}
