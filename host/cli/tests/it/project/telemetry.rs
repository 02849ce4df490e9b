//! The routes, spans and metrics that actors report through the usual APIs of their languages.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use weft_observability::test_collector::{CollectedSpan, SpanKind, TestCollector};
use weft_servers::{Collector, eventually, when};

use super::Folder;
use crate::support::guests::INSTRUMENTED;
use crate::support::{AppFile, Weft, assert_has, guest};

const SOURCES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/telemetry");

/// Builds the actor of a new project, after `prepare` has run there.
fn build(language: &str, prepare: &str) -> (Folder, PathBuf) {
    let project = Folder::empty();
    project.run(&format!(
        "weft new . --lang {language} --with sql\n{prepare}\nweft build"
    ));
    let component = project.0.path().join("build/api.wasm");
    (project, component)
}

/// A host with the app `items`, in which each actor sends its requests to the next one.
fn serve(actors: &[(&str, &Path)], receiver: &str) -> Weft {
    let entries = actors.iter().enumerate().map(|(at, (name, component))| {
        let next = actors
            .get(at + 1)
            .map_or("allow: []".to_owned(), |(next, _)| format!("actor: {next}"));
        let links = format!("weft:sql: {{ provider: db }}, wasi:http/outgoing-handler: {{ {next} }}");
        format!("{name}: {{ component: {component:?}, links: {{ {links} }} }}")
    });
    let app = AppFile::new(&format!(
        "{{ apiVersion: weft/v1, name: items, actors: {{ {} }}, providers: {{ db: {{ capability: sql, backend: sqlite }} }},
           routes: [{{ actor: {} }}] }}",
        entries.collect::<Vec<_>>().join(", "),
        actors[0].0
    ));
    let env = [
        ("OTEL_EXPORTER_OTLP_ENDPOINT", receiver),
        ("OTEL_TRACES_SAMPLER", "always_on"),
        ("OTEL_BSP_SCHEDULE_DELAY", "50"),
    ];
    Weft::up(&[app.path()], &[], &env, Arc::new(tempfile::tempdir().unwrap()))
}

/// Waits for the spans of `actor`, and checks them and its metrics after `count` requests for the item 7. Returns the trace's id.
async fn check(weft: &Weft, collector: &TestCollector, actor: &str, route: &str, count: u32) -> u128 {
    let service = format!("items/{actor}");
    let name = format!("GET {route}");
    let [request, own, statement] =
        eventually(&format!("{name} > load item > SELECT has arrived"), async || {
            let all = collector.spans();
            let child = |parent: &CollectedSpan, name: &str| {
                let mut children = all
                    .iter()
                    .filter(|span| span.parent_span_id == Some(parent.span_id));
                children.find(|span| span.name == name).cloned()
            };
            let own = all
                .iter()
                .find(|span| span.name == "load item" && span.resource["service.name"] == service)
                .ok_or("no own span")?;
            let request = all
                .iter()
                .find(|span| span.trace_id == own.trace_id && span.name == name)
                .ok_or(format!("{all:#?}"))?;
            Ok::<_, String>([
                request.clone(),
                own.clone(),
                child(own, "SELECT").ok_or(format!("{all:#?}"))?,
            ])
        })
        .await;
    assert_eq!(
        (request.kind, &*request.attributes["http.route"]),
        (SpanKind::Server, route)
    );
    assert_eq!(statement.attributes["db.query.text"], "SELECT ? AS name");
    for typed in [
        "IntValue(7)",
        "DoubleValue(1.5)",
        "BoolValue(true)",
        r#"StringValue("north")"#,
    ] {
        assert_has(&own.raw, typed);
    }
    let label = format!(r#"weft_actor="default/items/{actor}""#);
    for (series, value) in [
        ("guest_items_total", 2.0 * f64::from(count)),
        ("guest_price_sum", 1.5 * f64::from(count)),
        ("guest_stock", 9.0),
        ("weft_http_endpoint_duration_seconds_count", f64::from(count)),
    ] {
        eventually(&format!("{series} of {actor} is {value}"), async || {
            let metrics = crate::support::get(weft.monitor, "/metrics").await;
            let mut lines = metrics.text().lines();
            let line = lines
                .find(|line| line.starts_with(series) && line.contains(&label))
                .ok_or("no series")?;
            when(
                line.rsplit_once(' ').unwrap().1.parse::<f64>().unwrap(),
                |found| (found - value).abs() < 1e-9,
            )
        })
        .await;
    }
    own.trace_id
}

#[tokio::test(flavor = "multi_thread")]
async fn rust_reports_its_route_spans_and_metrics() {
    let collector = TestCollector::start().await.unwrap();
    let weft = serve(&[("rust", &guest(INSTRUMENTED))], &collector.endpoint());
    for _ in 0..3 {
        assert_eq!(weft.get("/items/7").await.text(), "rust");
    }
    check(&weft, &collector, "rust", "/items/{id}", 3).await;
    // Alerts select the manifest's route in the released metric.
    let released = crate::support::get(weft.monitor, "/metrics").await;
    let mut lines = released.text().lines();
    assert_has(
        lines
            .find(|line| line.starts_with("weft_http_route_duration_seconds_count"))
            .unwrap(),
        r#"http_route="/""#,
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn outgoing_request_belongs_to_the_span_in_which_the_guest_sent_it() {
    let collector = TestCollector::start().await.unwrap();
    let actor = guest(INSTRUMENTED);
    // The first actor calls an actor, and the second one a server that is not allowed.
    let weft = serve(&[("first", &actor), ("second", &actor)], &collector.endpoint());
    for _ in 0..20 {
        // Both requests can end before the guest has written their empty bodies, which must not hide their outcomes.
        assert_eq!(weft.get("/chain/7").await.text(), "rust Internal Server Error\n");
    }
    let parents = eventually("all requests have arrived with their parents", async || {
        let all = collector.spans();
        let requests = all
            .iter()
            .filter(|span| span.name == "GET" && span.kind == SpanKind::Client);
        let parents = requests.filter_map(|request| {
            all.iter()
                .find(|span| Some(span.span_id) == request.parent_span_id)
        });
        when(
            Vec::from_iter(parents.map(|parent| parent.name.clone())),
            |names| names.len() == 40,
        )
    })
    .await;
    assert_eq!(parents, ["load item"; 40]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "compiles interpreters: `cargo xtask faults --only signals` installs the receiver, and runs this test"]
async fn one_trace_through_three_languages_arrives_at_the_collectors_receiver() {
    let typescript = build(
        "ts",
        &format!("cp '{SOURCES}/app.ts' api/; npm install @opentelemetry/api"),
    );
    let python = build(
        "python",
        &format!("cp '{SOURCES}/app.py' api/; printf 'flask\\nopentelemetry-api\\n' >requirements.txt"),
    );
    let actors = [
        ("rust", &*guest(INSTRUMENTED)),
        ("typescript", &typescript.1),
        ("python", &python.1),
    ];

    // This receiver shows what has arrived.
    let collector = TestCollector::start().await.unwrap();
    let weft = serve(&actors, &collector.endpoint());
    assert_eq!(
        weft.get("/chain/7").await.text(),
        "rust typescript python",
        "{}",
        weft.log()
    );
    let trace = check(&weft, &collector, "rust", "/chain/{id}", 1).await;
    assert_eq!(
        check(&weft, &collector, "typescript", "/chain/:id", 1).await,
        trace
    );
    assert_eq!(
        check(&weft, &collector, "python", "/chain/<int:id>", 1).await,
        trace
    );
    let mut spans = collector.spans();
    spans.retain(|span| span.trace_id == trace);
    let mut span = spans
        .iter()
        .find(|span| span.name == "SELECT" && span.resource["service.name"] == "items/python");
    let mut own_ancestors = 0;
    while let Some(child) = span {
        own_ancestors += usize::from(child.name == "load item");
        span = spans
            .iter()
            .find(|parent| Some(parent.span_id) == child.parent_span_id);
    }
    assert_eq!(own_ancestors, 3);
    // TypeScript and Python each name the parent of one span only by its ids.
    let parents = spans.iter().filter(|span| span.name == "by ids").map(|child| {
        let parent = spans
            .iter()
            .find(|parent| Some(parent.span_id) == child.parent_span_id);
        parent.map(|parent| (parent.name.as_str(), parent.resource == child.resource))
    });
    assert_eq!(Vec::from_iter(parents), [Some(("load item", true)); 2]);
    weft.get("/chain/7").await;
    for (actor, route) in [("typescript", "/chain/:id"), ("python", "/chain/<int:id>")] {
        check(&weft, &collector, actor, route, 2).await;
    }

    let real = Collector::start();
    let weft = serve(&actors, &real.grpc);
    let items = async |outcome: &str| {
        let series =
            format!(r#"weft_telemetry_items_total{{weft_signal="traces",weft_outcome="{outcome}"}}"#);
        weft.metric(&series).await.unwrap_or_default()
    };
    weft.get("/chain/7").await;
    eventually("the receiver has accepted the spans", async || {
        items("exported").await >= spans.len() as f64
    })
    .await;
    assert_eq!(items("dropped").await, 0.0);
}

const EXPRESS: &str = r#"npm install express; cat >api/app.js <<'END'
import express from 'express';
const [app, shelves] = [express(), express.Router()];
shelves.get('/items/:id', (_, response) => response.send('found'));
app.use('/shelves/:shelf', shelves);
app.listen(3000);
END"#;

const HONO_MOUNTS: &str = r#"cat >api/app.js <<'END'
import { Hono } from 'hono';
import { mount } from 'hono/mount';
const [app, shelves, items] = [new Hono(), new Hono(), new Hono()];
items.all('/items/:id', (c, next) => (c.req.method === 'GET' ? c.text('found') : next()));
shelves.all('/*', mount(items.fetch, { replaceRequest: false }));
app.use((_, next) => next()).all('/shelves/:shelf/*', mount(shelves.fetch));
export default app;
END"#;

const STARLETTE: &str = r#"echo starlette >requirements.txt; cat >api/app.py <<'END'
from starlette.applications import Starlette
from starlette.responses import Response
from starlette.routing import Mount, Route
async def item(request): return Response('found')
app = Starlette(routes=[Mount('/shelves/{shelf}', routes=[Route('/items/{id}', item)])])
END"#;

const DJANGO: &str = r#"echo django >requirements.txt; weft build; rm api/app.py; .venv/bin/django-admin startproject mysite api
echo "ALLOWED_HOSTS = ['*']; INSTALLED_APPS = MIDDLEWARE = []; DATABASES = {}" >>api/mysite/settings.py; cat >api/mysite/urls.py <<'END'
from django.http import HttpResponse
from django.urls import include, path
urlpatterns = [path('shelves/<shelf>/', include([path('items/<int:id>', lambda *_, **__: HttpResponse('found'))]))]
END"#;

const GO: &str = r#"cat >api/main.go <<'END'
package main
import ("fmt"; "net/http")
func main() { http.HandleFunc("GET /shelves/{shelf}/items/{id}", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "found") }) }
END"#;

async fn check_route(language: &str, source: &str, route: &str) -> Folder {
    let (project, component) = build(language, source);
    let collector = TestCollector::start().await.unwrap();
    let weft = serve(&[("api", &component)], &collector.endpoint());
    for path in ["/shelves/a/items/1", "/shelves/b/items/2"] {
        assert_eq!(weft.get(path).await.text(), "found", "{}", weft.log());
    }
    assert_eq!(weft.get("/unknown/3").await.status, 404);
    let endpoints = eventually("all requests are counted", async || {
        let stats = weft.api("/v1/stats?details=true");
        let rows = stats["endpoints"].as_array().into_iter().flatten();
        let mut rows: Vec<_> = rows
            .map(|row| (row["calls"].as_u64(), row["target"].clone()))
            .collect();
        rows.sort_by_key(|row| row.0);
        when(rows, |rows| rows.iter().filter_map(|row| row.0).sum::<u64>() == 3)
    })
    .await;
    assert_eq!(
        endpoints,
        [
            (Some(1), "GET /".into()),
            (Some(2), format!("GET {route}").into())
        ]
    );
    project
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "compiles interpreters: `cargo xtask soak --only sdk` runs it"]
async fn sdk_reports_the_route_of_each_framework() {
    check_route("js", EXPRESS, "/shelves/:shelf/items/:id").await;
    check_route(
        "js",
        &format!("npm install hono; {HONO_MOUNTS}"),
        "/shelves/:shelf/items/:id",
    )
    .await;
    check_route("python", STARLETTE, "/shelves/{shelf}/items/{id}").await;
    check_route("go", GO, "/shelves/{shelf}/items/{id}").await;

    // This project is expensive to build, so it also serves for the check of Django's cache.
    let django = check_route("python", DJANGO, "/shelves/<shelf>/items/<int:id>").await;
    let in_cache = "echo \"SESSION_ENGINE = 'django.contrib.sessions.backends.cache'\" >>api/mysite/settings.py; weft build";
    assert_has(&django.fails(in_cache), "so no login lasts");
}
