//! The data that the console reads beyond `weft top`: the search of traces, the statuses of requests, and curves.

use serde_json::{Value, json};
use weft_api::with_query;
use weft_servers::{eventually, when};

use crate::support::guests::INSTRUMENTED;
use crate::support::lattice::{Lattice, component};
use crate::support::{AppFile, Weft};

/// Two hosts that have each answered a request for an item, which has the number of the host, and a request for nothing.
async fn shelves() -> Lattice {
    let lattice = Lattice::of(2).await;
    let app = AppFile::new(&format!(
        "{{ apiVersion: weft/v1, name: shelves, routes: [{{ actor: web }}],
           providers: {{ db: {{ capability: sql, backend: sqlite }} }},
           actors: {{ web: {{ component: {}, links: {{ weft:sql: {{ provider: db }} }} }} }} }}",
        component(INSTRUMENTED)
    ));
    lattice.deploy(&app).await;
    lattice.cli(&["verbose", "shelves", "--sample", "100%"]);
    lattice.settle().await;

    for (host, item) in lattice.hosts.iter().zip(1..) {
        assert_eq!(host.get(&format!("/items/{item}")).await.status, 200);
        assert_eq!(host.get("/nothing").await.status, 404);
    }
    lattice
}

/// The answer of a route, once all hosts have contributed to it.
async fn read(host: &Weft, path: &str, query: &Value) -> Value {
    let is_complete = |answer: &Value| answer["unanswered"] == json!([]);
    eventually("all hosts answer", async || {
        when(host.api(&with_query(path, query)), is_complete)
    })
    .await
}

/// The host and the name of each listed span, sorted.
async fn found(host: &Weft, query: Value) -> Vec<String> {
    let listed = read(host, "/v1/traces", &query).await;
    let spans = listed["traces"].as_array().unwrap().iter();
    let mut names =
        Vec::from_iter(spans.map(|span| format!("{} {}", span["host"], span["name"]).replace('"', "")));
    names.sort();
    names
}

#[tokio::test]
async fn traces_of_all_hosts_are_found_by_attribute_duration_and_time() {
    let lattice = shelves().await;
    let host = &lattice.hosts[0];
    eventually("all requests have ended", async || {
        found(host, json!({})).await.len() == 4
    })
    .await;
    let now = jiff::Timestamp::now().as_second();

    for (query, expected) in [
        (json!({ "search": "item=2" }), &["h2 load item"][..]),
        (
            json!({ "search": "Shelf=North" }),
            &["h1 load item", "h2 load item"],
        ),
        (json!({ "search": "item=2 shelf=south" }), &[]),
        // Each span of a request has this word, but the request is listed once.
        (json!({ "search": "shelves h1" }), &["h1 GET", "h1 GET"]),
        (
            json!({ "search": "http.response.status_code=404", "limit": 1 }),
            &["h2 GET"],
        ),
        (json!({ "search": "item=", "failed": true }), &[]),
        (
            json!({ "search": "item=2", "since": now - 600, "until": now + 1, "under_us": 60_000_000 }),
            &["h2 load item"],
        ),
        (json!({ "since": now + 2 }), &[]),
        (json!({ "until": now - 600 }), &[]),
        (json!({ "under_us": 1 }), &[]),
    ] {
        assert_eq!(found(host, query.clone()).await, expected, "{query}");
    }

    let stats = read(host, "/v1/stats", &json!({ "history": true, "window_s": 600 })).await;
    let statuses = stats["statuses"].as_array().unwrap().iter();
    let statuses = Vec::from_iter(statuses.map(|row| json!([row["target"], row["calls"]])));
    assert_eq!(statuses, [json!(["200", 2]), json!(["404", 2])]);
    assert_eq!(
        [&stats["requests"]["calls"], &stats["requests"]["rejected"]],
        [4, 2]
    );

    let samples = stats["history"].as_array().unwrap();
    let sum = |result: &str| {
        samples
            .iter()
            .filter_map(|sample| sample["requests"][result].as_u64())
            .sum::<u64>()
    };
    assert_eq!(["good", "rejected", "failed"].map(sum), [2, 2, 0]);
    assert_eq!(host.metric("weft_http_client_errors_total").await, Some(1.0));
}

mod slow {
    use super::*;

    #[tokio::test]
    async fn curves_have_the_metrics_of_an_app_on_all_hosts_and_the_memory_of_each_host() {
        let lattice = shelves().await;
        let series = async |query: Value| {
            read(&lattice.hosts[0], "/v1/stats", &query).await["curves"]["series"].take()
        };
        let total = |curve: &Value, field: &str| {
            let points = curve["points"].as_array().into_iter().flatten();
            points.map(|point| point[field].as_f64().unwrap()).sum::<f64>()
        };

        let has_both_hosts = |all: &Value| total(&all[0], "value") == 4.0;
        let of_app = json!({ "curves": true, "name": "default/shelves", "window_s": 600 });
        let all = eventually("a sample has ended", async || {
            when(series(of_app.clone()).await, has_both_hosts)
        })
        .await;
        let names = [0, 1, 2].map(|at| json!([all[at]["metric"], all[at]["kind"]]));
        assert_eq!(
            json!(names),
            json!([["items", "counter"], ["price", "histogram"], ["stock", "gauge"]])
        );
        assert_eq!(all[0]["attributes"], json!({ "shelf": "north" }));
        assert_eq!([total(&all[1], "value"), total(&all[1], "count")], [3.0, 2.0]);
        assert_eq!(all[2]["points"][0]["value"], 9.0);

        let memory = series(json!({ "curves": true })).await;
        assert_eq!([&memory[0]["owner"], &memory[1]["owner"]], ["h1", "h2"]);
        assert!(total(&memory[1], "value") > 1e6, "{memory}");
    }
}
