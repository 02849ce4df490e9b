//! Many hostile invocations at once take no more than their actor's share.

use futures::future::join_all;

use super::{Arena, ended};
use crate::support::guests::{HELLO, HOSTILE};
use crate::support::{AppFile, Weft, guest};

const CROWD: usize = 64;

#[tokio::test]
async fn two_actors_that_call_each_other_endlessly_stop_at_the_chain_limit() {
    let hostile = guest(HOSTILE).display().to_string();
    let hello = guest(HELLO).display().to_string();
    let actor = |name: &str, other: &str| {
        format!(
            "  {name}:\n    component: {hostile}\n    links: {{ test:hostile: {{ actor: {other} }}, wasi:keyvalue: {{ provider: values }}, weft:sql: {{ provider: database }} }}\n"
        )
    };
    let app = AppFile::new(&format!(
        "
apiVersion: weft/v1
name: circle
actors:
{}{}  hello:
    component: {hello}
providers:
  values: {{ capability: key-value, backend: memory }}
  database: {{ capability: sql, backend: sqlite }}
routes:
  - {{ actor: one, path: /one, stripPrefix: true }}
  - {{ actor: hello, path: /hello, stripPrefix: true }}
",
        actor("one", "two"),
        actor("two", "one")
    ));
    let weft = Weft::app(&app, &["--instances", "64"]);
    for _ in 0..3 {
        let circles = join_all((0..8).map(|_| weft.get("/one/cycle")));
        let others = async {
            for _ in 0..20 {
                // The cycles may fill the pool. Other calls are then refused, but never wait.
                let reply = weft.get("/hello/plain").await;
                assert!(
                    reply.status == 200 || reply.problem() == ended(503, "overloaded"),
                    "{}",
                    reply.text()
                );
            }
        };
        let (circles, ()) = tokio::join!(circles, others);
        for reply in circles {
            let (status, code) = reply.problem();
            assert!(
                matches!(code.as_str(), "denied" | "unavailable" | "overloaded"),
                "{status} {code}"
            );
        }
        weft.wait_until_idle().await;
    }
    assert_eq!(
        weft.get("/one/cycle?n=30").await.text(),
        "30\n",
        "the pool lost slots"
    );
}

mod slow {
    use super::*;

    #[tokio::test]
    async fn busy_loops_of_one_actor_leave_processor_time_for_others() {
        let arena = Arena::open().await;
        let attack = async {
            let replies = join_all((0..CROWD).map(|_| arena.weft.get("/hostile/loop"))).await;

            // The calls that find no free processor are shed from the actor's queue.
            let mut started = Vec::from_iter(replies.iter().map(|reply| reply.problem()));
            started.retain(|problem| *problem != ended(503, "overloaded"));
            assert!(!started.is_empty());

            for (status, code) in started {
                // On a slow machine the deadline may come before the limit on processor time.
                assert!(
                    (status, code.as_str()) == (500, "cpu") || code == "deadline",
                    "{status} {code}"
                );
            }
        };
        arena.beside(attack).await;
    }

    #[tokio::test]
    async fn log_lines_of_one_actor_are_limited_however_many_callers_it_has() {
        let arena = Arena::without_deadline().await;
        let attack = async {
            for _ in 0..4 {
                for reply in join_all((0..8).map(|_| arena.weft.get("/hostile/log-flood?n=20000"))).await {
                    // On a slow machine the limit on processor time may end the guest before the flood.
                    assert!(
                        reply.status == 200 || reply.problem() == ended(500, "cpu"),
                        "{}",
                        reply.text()
                    );
                }
            }
        };
        arena.beside(attack).await;
        arena
            .weft
            .wait_for_log("log cut: this actor wrote more than")
            .await;
    }

    #[tokio::test]
    async fn callers_that_fill_the_pool_are_refused_and_all_slots_are_released() {
        let arena = Arena::with("", &["--instances", "32"]).await;
        let crowd = async {
            let paths = ["/calls-deep", "/loop", "/handles", "/recursion", "/nothing"];
            let attack = async |path: &str| arena.weft.get(&format!("/hostile{path}")).await;
            let attacks = (0..CROWD).map(|at| attack(paths[at % paths.len()]));
            for reply in join_all(attacks).await {
                assert!(reply.status >= 500, "{}", reply.text());
            }
        };
        crowd.await;
        arena.wait_for_released_resources().await;
        assert_eq!(
            arena.attack("/calls-deep?n=20").await.text(),
            "20\n",
            "the pool lost slots"
        );
    }
}
