//! The SDKs for JavaScript and Python, with their real build tools.

use std::collections::BTreeSet;

use weft_servers::{Certificate, Postgres, Redis};

use super::Folder;
use crate::support::{assert_has, full, get, request, send};

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");

/// An edit of the template that needs no other engine, and so takes only seconds.
const ROUTES: &str = r#"
app.use(etag());
app.get('/fresh', (c) => c.text(`${Math.random()} ${crypto.randomUUID()} ${performance.timeOrigin + performance.now()}`));
app.get('/text', (c) => c.text(Buffer.from('é'.normalize('NFD')).toString('hex') + /[\p{Lu}]/u.test('Ä')));
app.get('/later', (c) => (c.executionCtx.waitUntil(new Promise((go) => setTimeout(go, 50)).then(() => console.log('done later'))), c.text('')));
app.post('/length', async (c) => c.json((await c.req.arrayBuffer()).byteLength));
app.get('/floating', (c) => (void Promise.resolve().then(() => JSON.parse('{')), c.text('')));
app.get('/broken', (c) => c.json(sql.query('SELECT * FROM nowhere')));
app.get("/sql", async (c) => {
  const started = await Promise.all([1, 2].map((n) => sql.queryAsync("SELECT $1 AS n", [n])));
  return c.json([config.all(), ...started, sql.batch([{ query: "SELECT 3 AS n" }, { execute: "SELECT 4" }])]);
});
"#;

#[test]
#[ignore = "takes minutes: `cargo xtask soak --only sdk` runs it"]
fn web_apis_answer_as_on_workerd() {
    let output = Folder::empty().run(&format!(
        "cp -r '{ROOT}/actors/sdk/tests/workerd/.' .; weft test -- node --test-reporter=spec compare.js"
    ));
    assert_has(&output, "sequence 200");
}

#[test]
#[ignore = "takes minutes: `cargo xtask soak --only sdk` runs it"]
fn bindings_answer_as_on_miniflare() {
    let project = Folder::empty();
    project.write(".dev.vars", r#"API_KEY="open $HOME sesame""#);
    let output = project.run(&format!(
        "cp -r '{ROOT}/actors/sdk/tests/miniflare/.' .; weft import wrangler.jsonc >app.yaml; weft test -- node --test-reporter=spec compare.js"
    ));
    assert_has(&output, "top-level code reads the variable API_KEY");
    assert_has(&output, "other.queues");
}

#[test]
#[ignore = "takes minutes: `cargo xtask soak --only sdk` runs it"]
fn servers_answer_as_on_node() {
    let postgres = Postgres::start();
    let output = Folder::empty().run(&format!(
        "cp -r '{ROOT}/actors/sdk/tests/servers/.' .; export KEY=a-secret-that-no-component-may-contain POSTGRES='{}'; \
         weft test --keep postgres -- node --test-reporter=spec compare.js",
        postgres.url()
    ));
    assert_has(&output, "better-auth signs users up");
}

#[test]
#[ignore = "takes minutes: `cargo xtask soak --only sdk` runs it"]
fn services_with_orms_answer_as_on_node_and_cpython() {
    let project = Folder::empty();
    let postgres = Postgres::start();
    let redis = Redis::start();
    let keys = tempfile::tempdir().unwrap();
    let tls = Certificate::make(keys.path());
    project.write(".env", &format!("POSTGRES='{}'", postgres.url()));
    project.run(&format!(
        "cp -r '{ROOT}/actors/sdk/tests/services/.' .; python3 -m venv .original; \
         .original/bin/pip install --quiet --requirement requirements.txt; weft build"
    ));

    let output = project.run(&format!(
        "export POSTGRES='{}' REDIS_PORT={} SSL_CERT_FILE={:?} TLS_CERT={:?} TLS_KEY={:?}; \
         weft test --keep postgres -- node --test-reporter=spec compare.mjs",
        postgres.url(),
        redis.port(),
        tls.authority,
        tls.certificate,
        tls.key
    ));
    assert_has(&output, "no component contains the address");
    assert!(!output.contains("each request runs the start-up"), "{output}");
}

#[test]
#[ignore = "takes minutes: `cargo xtask soak --only sdk` runs it"]
fn builds_handle_top_level_code_and_package_managers() {
    let output = Folder::empty().run(&format!(
        "weft new . --lang js; node --test-reporter=spec '{ROOT}/actors/sdk/tests/builds.js'"
    ));
    assert_has(&output, "pnpm");
}

#[test]
#[ignore = "installs packages: `cargo xtask soak --only sdk` runs it"]
fn builds_name_other_native_packages_once_they_are_installed() {
    let project = Folder::empty();
    let output_of = |build: &str| {
        let actor = format!("component: build/web.wasm, build: '{build}'");
        project.write(
            "app.yaml",
            &format!("{{ apiVersion: weft/v1, name: a, actors: {{ web: {{ {actor} }} }} }}"),
        );
        project.fails("weft build")
    };

    project.write(
        "package.json",
        r#"{ "dependencies": { "@node-rs/crc32": "1", "sharp": "0.35" } }"#,
    );
    project.write("server.js", "require('@node-rs/crc32'); require('sharp');");
    let output = output_of("node .weft-sdk/js/build.js web --main server.js");
    assert_has(&output, "- @node-rs/crc32 contains native code");
    assert_eq!(
        output.matches("sharp contains native code").count(),
        1,
        "{output}"
    );

    project.write("requirements.txt", "orjson\nxxhash");
    project.write("main.py", "import orjson, xxhash");
    project.write("envs/production", "KEY=sesame");
    project.write("templates/env.html", "a page");
    // The slow part needs `weft`, so this build ends before it.
    let output = output_of("WEFT_PROGRAM=/bin/false python3 .weft-sdk/python/build.py web --main main:app");
    assert_has(&output, "- xxhash contains native code");
    assert_eq!(
        output.matches("orjson contains native code").count(),
        1,
        "{output}"
    );
    assert_has(&output, "leaves out envs/production:");
}

/// Runs the project in `actors/sdk/tests/packages`, and writes its table of packages.
#[test]
#[ignore = "takes about ten minutes: `cargo xtask soak --only sdk` runs it"]
fn the_sdks_pass_their_checks_and_packages_answer_as_on_node_and_cpython() {
    let project = Folder::empty();
    let postgres = Postgres::start();
    project.write(".env", &format!("KEY=sesame\nPOSTGRES='{}'", postgres.url()));
    project.run(&format!(
        "cp -r '{ROOT}/actors/sdk/tests/packages/.' .; weft test --keep postgres -- node --test-reporter=spec run.js"
    ));
    let table = std::fs::read_to_string(project.0.path().join("packages.md")).unwrap();
    let page = format!("{ROOT}/actors/sdk/tests/packages/results.md");
    assert!(table.matches("| works |").count() >= 40, "{table}");
    assert_eq!(
        [" npm ", " PyPI "].map(|registry| table.matches(&format!("|{registry}|")).count()),
        [30, 15]
    );
    let text = std::fs::read_to_string(&page).unwrap();
    let (head, _) = text.split_once("\n## Results\n").unwrap();
    std::fs::write(page, format!("{head}\n## Results\n\n{table}")).unwrap();
}

mod languages {
    use super::*;

    #[tokio::test]
    async fn the_typescript_template_is_built_served_and_rebuilt() {
        let project = Folder::empty();
        project.run("weft new . --lang ts --with key-value,sql");
        let template = project.run("cat api/app.ts").replace('\r', "");
        let mut dev = project.open("weft dev");
        let address = dev.served();
        assert_eq!(get(address, "/world").await.text(), "Hello from /world\n");
        dev.wait_for("visit 1 of /world");

        let edited = template.replace("new Hono();", &format!("new Hono().basePath('/');{ROUTES}"));
        let edited = format!(
            "import {{ etag }} from 'hono/etag';\nimport * as config from '@weft/sdk/config';\n{edited}"
        );
        let line_of = |part: &str| edited.lines().position(|line| line.contains(part)).unwrap() + 1;
        let engine = project.run("cat build/.cache/api/key");
        project.write("api/app.ts", &edited);
        dev.served();
        assert_eq!(
            project.run("cat build/.cache/api/key"),
            engine,
            "a new import of the SDK keeps the engine"
        );
        assert_eq!(
            get(address, "/sql").await.text(),
            r#"[{},[{"n":1}],[{"n":2}],[[{"n":3}],0]]"#
        );
        let mut values = BTreeSet::new();
        for _ in 0..4 {
            values.extend(get(address, "/fresh").await.text().split(' ').map(str::to_owned));
        }
        assert_eq!(
            values.len(),
            12,
            "random numbers and clocks differ between requests: {values:?}"
        );
        let text = get(address, "/text").await;
        assert_eq!(
            (text.text(), text.headers.contains_key("etag")),
            ("65cc81true", true)
        );
        // The SDK reads this body in more pieces than an instance has handles.
        let upload = request("POST", "/length").body(full(vec![0; 10_000_000]));
        assert_eq!(send(address, upload.unwrap()).await.text(), "10000000");
        get(address, "/later").await;
        dev.wait_for("done later");
        assert_eq!(get(address, "/floating").await.status, 200);
        dev.wait_for("a promise was rejected, and nothing handled it");
        dev.wait_for(&format!("api/app.ts:{}", line_of("/floating")));
        assert_eq!(get(address, "/broken").await.status, 500);
        assert_has(&dev.wait_for("StoreError"), "nowhere");
        dev.wait_for(&format!("api/app.ts:{}", line_of("/broken")));

        for (code, message, fails) in [
            ("crypto.randomUUID();", "cannot use secure random numbers", true),
            ("kv.open().get('a');", "cannot use stores", true),
            ("Math.random();", "cannot use Math.random", true),
            (
                "let n = 0; app.get('/n', (c) => c.json(n++));",
                "`n` is changed at",
                true,
            ),
            (
                "app.get('/n', (c) => c.json(new Intl.Segmenter()));",
                "Intl.Segmenter is not available",
                false,
            ),
        ] {
            project.write("api/app.ts", &format!("{edited}{code}"));
            assert_has(
                &dev.wait_for(message),
                &format!("api/app.ts:{}", edited.lines().count() + 1),
            );
            // If a file changes only during builds, `weft dev` takes it for an output of the build, and slows down.
            if fails {
                dev.wait_for("waiting for a change");
            }
        }
        dev.served();

        // This is the short form of the comparison with workerd. It runs here, because this project has prepared the engine already.
        project.run(&format!(
            "cp -r '{ROOT}/actors/sdk/tests/workerd' .; npm install --prefix workerd --ignore-scripts --no-audit --prefer-offline"
        ));
        project.write(
            "probes.js",
            "import '@weft/sdk/kv'; import '@weft/sdk/sql'; export { default } from './workerd/api/app.js';",
        );
        let manifest = std::fs::read_to_string(project.0.path().join("app.yaml")).unwrap();
        let links = "    links:\n      wasi:http/outgoing-handler: { allow: ['http://127.0.0.1:*'] }\n";
        let manifest = manifest.replace("build.js api", "build.js api --main probes.js");
        project.write("app.yaml", &manifest.replace("    links:\n", links));
        dev.served();
        let compare = format!(
            "cd workerd; SEQUENCES=20 WEFT_URL=http://{address} node --test-reporter=spec compare.js"
        );
        assert_has(&project.run(&compare), "sequence 20");
    }
}
