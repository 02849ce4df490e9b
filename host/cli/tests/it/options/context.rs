//! What travels with work from one actor or host to the next: its trace, its baggage, its deadline and its depth.

mod arguments;

use async_nats::{Client, Message, Subscriber};
use futures::StreamExt as _;
use weft_servers::{Nats, eventually, when};

use crate::support::apps::component;
use crate::support::guests::{CALLEE, CALLER, ECHO, FETCH, MESSENGER, REPORTING, RESILIENT, RUST_SDK};
use crate::support::lattice::Lattice;
use crate::support::{AppFile, Reply, WAIT_MAX, Weft, assert_has, empty, full, request, send};

/// The headers of a traced client. A host that exports no spans passes them on unchanged.
const CONTEXT: [(&str, &str); 3] = [
    (
        "traceparent",
        "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01",
    ),
    ("tracestate", "shop=7"),
    ("baggage", "tenant=a%20b"),
];

/// Sends a request with the headers of [`CONTEXT`], which must succeed.
async fn post_with_context(host: &Weft, path: &str, body: &'static str) -> Reply {
    let mut head = request("POST", path);
    for (name, value) in CONTEXT {
        head = head.header(name, value);
    }

    let reply = send(host.http, head.body(full(body)).unwrap()).await;
    assert_eq!(reply.status, 200, "{path}: {}", reply.text());
    reply
}

/// A client of NATS that receives what the app `app` publishes on `news`.
struct News {
    messages: Subscriber,
    _client: Client,
}

impl News {
    async fn subscribe(nats: &Nats) -> Self {
        let client = async_nats::connect(nats.url()).await.unwrap();
        let messages = client.subscribe("weft-app.default.app.news").await.unwrap();
        client.flush().await.unwrap();

        Self {
            messages,
            _client: client,
        }
    }

    async fn receive(&mut self) -> Message {
        let next = tokio::time::timeout(WAIT_MAX, self.messages.next()).await;
        next.expect("a message arrives").unwrap()
    }
}

/// The headers of a message that have the names in [`CONTEXT`].
fn context_of(message: &Message) -> Vec<(&'static str, &str)> {
    CONTEXT
        .into_iter()
        .filter_map(|(name, _)| Some((name, message.headers.as_ref()?.get(name)?.as_str())))
        .collect()
}

/// An app whose `publisher` reaches its `subscriber` through `backend`. The subscriber itself publishes on `nats`.
fn relay(backend: &str, nats: &Nats) -> AppFile {
    let messenger = component(MESSENGER);
    let url = nats.url();
    AppFile::new(&format!(
        "
apiVersion: weft/v1
name: app
actors:
  publisher:
    component: {messenger}
    links: {{ wasmcloud:messaging: {{ provider: inner }}, wasi:keyvalue: {{ provider: keys }} }}
  subscriber:
    component: {messenger}
    links: {{ wasmcloud:messaging: {{ provider: outer }}, wasi:keyvalue: {{ provider: keys }} }}
providers:
  keys: {{ capability: key-value, backend: memory }}
  inner: {{ capability: messaging, backend: {backend} }}
  outer: {{ capability: messaging, backend: nats, config: {{ url: '{url}' }} }}
routes: [{{ actor: publisher }}]
subscriptions: [{{ actor: subscriber, provider: inner, subject: orders }}]
"
    ))
}

async fn wait_until_subscribed(host: &Weft) {
    eventually("the subscription is served", async || {
        when(host.api("/v1/subscriptions"), |listed| {
            listed["subscriptions"][0]["served"] == true
        })
    })
    .await;
}

/// Sends one message with a context through the app [`relay`], and one without.
async fn assert_relays_context(host: &Weft, news: &mut News) {
    wait_until_subscribed(host).await;

    post_with_context(host, "/publish/orders?reply-to=answers", "forward:news").await;
    let traced = news.receive().await;
    assert_eq!(context_of(&traced), CONTEXT);
    assert_eq!(traced.reply.as_deref(), Some("weft-app.default.app.answers"));

    assert_eq!(
        host.send("POST", "/publish/orders", "forward:news").await.status,
        200
    );
    let plain = news.receive().await;
    assert!(
        context_of(&plain).is_empty() && plain.reply.is_none(),
        "{plain:?}"
    );
}

#[tokio::test]
async fn subscriber_passes_on_the_trace_baggage_and_reply_subject_of_a_message_from_each_backend() {
    let inner = Nats::start_with_jetstream("");
    let outer = Nats::start("");
    let mut news = News::subscribe(&outer).await;

    let on_server = |backend: &str| format!("{backend}, config: {{ url: '{}' }}", inner.url());
    for backend in ["lattice".to_owned(), on_server("nats"), on_server("jetstream")] {
        let host = Weft::app(&relay(&backend, &outer), &[]);
        assert_relays_context(&host, &mut news).await;
    }
}

#[tokio::test]
async fn message_keeps_its_context_on_the_servers_of_a_lattice() {
    let lattice = Lattice::of(1).await;
    let mut news = News::subscribe(&lattice.nats).await;
    lattice.deploy(&relay("lattice", &lattice.nats)).await;

    assert_relays_context(&lattice.hosts[0], &mut news).await;
}

/// An app whose `mailer` publishes on `nats` when `web` calls it, or when it runs a job of its own. The guest sets the
/// options of a job before each call, so `web` needs a link with a queue too.
fn mail(nats: &Nats) -> AppFile {
    let [tour, reporting, fetch, echo] = [RUST_SDK, REPORTING, FETCH, ECHO].map(component);
    let url = nats.url();
    let links = "test:reports/charges: { actor: charges }
      weft:sql: { provider: db }
      wasi:keyvalue: { provider: keys }
      wasi:blobstore: { provider: files }
      wasmcloud:messaging: { provider: events }";

    AppFile::new(&format!(
        "
apiVersion: weft/v1
name: app
actors:
  web:
    component: {tour}
    links:
      test:tour/mailer: {{ actor: mailer }}
      test:tour/mailer#unused: {{ actor: mailer, queue: db }}
      {links}
  mailer:
    component: {tour}
    links:
      test:tour/mailer: {{ actor: mailer, queue: db }}
      {links}
  charges: {{ component: {reporting} }}
  fetch: {{ component: {fetch}, links: {{ wasi:http/outgoing-handler: {{ actor: echo }} }} }}
  echo: {{ component: {echo} }}
providers:
  db: {{ capability: sql, backend: sqlite }}
  keys: {{ capability: key-value, backend: memory }}
  files: {{ capability: blob-store, backend: memory }}
  events: {{ capability: messaging, backend: nats, config: {{ url: '{url}' }} }}
routes:
  - {{ actor: web, path: /call, stripPrefix: true }}
  - {{ actor: mailer, path: /job, stripPrefix: true }}
  - {{ actor: fetch, path: /fetch }}
"
    ))
}

#[tokio::test]
async fn trace_and_baggage_follow_calls_linked_requests_and_jobs_within_and_between_hosts() {
    const FETCH_HEADERS: &str = "/fetch?url=http://echo/headers";

    let lattice = Lattice::of(2).await;
    let mut news = News::subscribe(&lattice.nats).await;
    lattice.deploy(&mail(&lattice.nats)).await;
    lattice.place("mailer", "h2").await;
    lattice.place("echo", "h2").await;

    // The callees are remote for the first host, and local for the second.
    for host in &lattice.hosts {
        post_with_context(host, "/call/mail", "").await;
        for body in ["first None", "duplicate None"] {
            let message = news.receive().await;
            assert_eq!(message.payload, body);
            assert_eq!(context_of(&message), CONTEXT);
        }

        let traced = post_with_context(host, FETCH_HEADERS, "").await;
        let plain = host.get(FETCH_HEADERS).await;
        for (name, value) in CONTEXT {
            assert_has(traced.text(), &format!("{name}: {value}\n"));
            assert!(!plain.text().contains(value), "{}", plain.text());
        }
    }

    // This request is forwarded to the second host, which stores the job.
    post_with_context(&lattice.hosts[0], "/job/mail", "").await;
    let message = news.receive().await;
    assert_eq!(message.payload, "first Some(1)");
    assert_eq!(context_of(&message), CONTEXT);
}

/// An app in which `front` calls `back`, and two callers with different timeouts call `callee`.
fn chains() -> AppFile {
    let [resilient, caller, callee] = [RESILIENT, CALLER, CALLEE].map(component);
    let links = "test:resilient/work: { actor: back, onFailure: error }, \
                 weft:sql: { provider: db }, wasi:keyvalue: { provider: keys }";

    AppFile::new(&format!(
        "
apiVersion: weft/v1
name: app
actors:
  front: {{ component: {resilient}, links: {{ {links} }} }}
  back: {{ component: {resilient}, links: {{ {links} }} }}
  caller: {{ component: {caller}, links: {{ test:call: {{ actor: callee }} }} }}
  hasty: {{ component: {caller}, links: {{ test:call: {{ actor: callee }} }}, limits: {{ timeout: 300ms }} }}
  callee: {{ component: {callee}, links: {{ test:call: {{ actor: callee }} }}, limits: {{ timeout: 10m }} }}
providers:
  db: {{ capability: sql, backend: sqlite }}
  keys: {{ capability: key-value, backend: memory }}
routes: [{{ actor: front }}, {{ actor: caller, path: /deep }}, {{ actor: hasty, path: /wait }}]
"
    ))
}

#[tokio::test]
async fn call_to_another_host_keeps_its_depth_its_deadline_and_the_header_of_an_injected_fault() {
    const USE_STORE: &str = "/call/typed?how=flaky-0-k";

    let lattice = Lattice::of(2).await;
    lattice.deploy(&chains()).await;
    lattice.place("back", "h2").await;
    lattice.place("callee", "h2").await;
    let host = &lattice.hosts[0];

    // The call between the hosts is the first of the 32 that a chain may have.
    assert_eq!(host.get("/deep?n=31").await.text(), "31\n");
    assert_eq!(host.get("/deep?n=32").await.problem(), (500, "denied".to_owned()));

    eventually("the caller reaches its deadline", async || {
        when(host.get("/wait?ms=600000").await, |reply| reply.status == 504)
    })
    .await;
    lattice.hosts[1].wait_until_idle().await;

    host.cli(&[
        "fault",
        "back",
        "wasi:keyvalue",
        "--fail=100%",
        "--header=x-chaos",
    ])
    .await;
    eventually(
        "the callee's store fails for a request with the header",
        async || {
            let marked = request("GET", USE_STORE).header("x-chaos", "on");
            let reply = send(host.http, marked.body(empty()).unwrap()).await;
            when(reply, |reply| reply.text().contains("FailureKind::Trap"))
        },
    )
    .await;
    assert_eq!(host.get(USE_STORE).await.text(), "Ok(42)");
}
