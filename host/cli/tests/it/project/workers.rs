//! `weft import` for Cloudflare Workers.

use super::Folder;
use crate::support::assert_has;

/// Returns the manifest, with its notes, for a Worker with these further keys.
fn import(keys: &str) -> String {
    with_config(keys).run("weft import wrangler.json 2>/dev/null")
}

fn with_config(keys: &str) -> Folder {
    let project = Folder::empty();
    project.write("main.js", "");
    project.write(
        "wrangler.json",
        &format!("{{ \"name\": \"shop\", \"main\": \"main.js\",\n{keys} }}"),
    );
    project
}

#[test]
fn the_content_of_a_file_decides_its_format() {
    let project = Folder::empty();
    let toml =
        "name = 'shop'\nmain = 'src\\main.js'\nvars = { A = 'é' }\n[[kv_namespaces]]\nbinding = 'KV'\n";
    let json = "// A comment.\n{ \"name\": \"shop\", \"main\": \"./src/main.js\", /* Another. */\n\
        \"vars\": { \"A\": \"é\" }, \"kv_namespaces\": [{ \"binding\": \"KV\" },], }";
    let mut manifests = Vec::new();
    for (file, text) in [
        ("wrangler.toml", toml),
        ("wrangler.jsonc", json),
        ("a.json", json),
        ("A.TOML", toml),
        ("a", toml),
    ] {
        for saved in [text.to_owned(), format!("\u{feff}{}", text.replace('\n', "\r\n"))] {
            project.write(file, &saved);
            manifests.push(project.run(&format!("weft import {file} 2>/dev/null | grep -v '^#'")));
        }
    }
    manifests.dedup();
    assert_eq!(manifests.len(), 1, "{manifests:#?}");
    assert_has(&manifests[0], "--main src/main.js --bind KV=kv:kv");
}

#[test]
fn what_cannot_work_fails_the_import_with_its_name_and_line() {
    let nested = format!(r#""compatibility_date": {}"#, "[".repeat(100_000));
    for (keys, message) in [
        (
            r#""durable_objects": { "bindings": [{ "name": "ROOM" }] }"#,
            "the binding `ROOM` of `durable_objects`",
        ),
        (r#""ai": { "binding": "AI" }"#, "the binding `AI` of `ai`"),
        (
            r#""newer_product": [{ "binding": "NEW" }]"#,
            "the binding `NEW` of `newer_product`",
        ),
        (
            r#""unsafe": { "bindings": [{ "name": "LIMIT" }] }"#,
            "the binding `LIMIT` of `unsafe`",
        ),
        (
            r#""vars": { "A": "1" }, "kv_namespaces": [{ "binding": "A" }]"#,
            "is used twice",
        ),
        (r#""kv_namespaces": [{ "id": "1" }]"#, "missing field `binding`"),
        (r#""triggers": { "crons": ["0 0 * * 0"] }"#, "weekdays from 1"),
        (r#""assets": { "directory": ".." }"#, "may contain the project"),
        (
            r#""assets": { "directory": "a", "run_worker_first": "true" }"#,
            "expected true, false",
        ),
        (&nested, "configuration is invalid"),
    ] {
        let told = with_config(keys).fails("weft import wrangler.json");
        assert_has(&told, "wrangler.json:2:");
        assert_has(&told, message);
    }
    assert_has(
        &import(r#""logpush": true, "workflows": []"#),
        "wrangler.json:2: note: `logpush` is left out",
    );
}

#[test]
fn a_cron_trigger_keeps_its_weekdays() {
    for (weekdays, converted) in [
        ("1", "0"),
        ("2-6", "1-5"),
        ("1,7", "0,6"),
        ("6L", "5L"),
        ("2#3", "1#3"),
        ("2/2", "1-6/2"),
        ("MON", "MON"),
    ] {
        let manifest = import(&format!(r#""triggers": {{ "crons": ["0 0 * * {weekdays}"] }}"#));
        let line = manifest.lines().find(|line| line.contains("every:")).unwrap();
        assert_has(line, &format!("0 0 * * {converted}"));
    }
}

#[test]
fn a_store_keeps_its_name_when_its_binding_is_renamed() {
    let [before, after] = ["OLD", "NEW"].map(|name| {
        let keys = r#""kv_namespaces": [{ "binding": "NAME_1", "id": "7f3a" }], "r2_buckets": [{ "binding": "NAME_2", "bucket_name": "a" }],
            "d1_databases": [{ "binding": "NAME_3", "database_id": "1" }, { "binding": "NAME_4", "database_name": "b" }]"#;
        import(&keys.replace("NAME", name)).replace(name, "")
    });
    assert_eq!(before, after);
}

#[test]
fn a_worker_gets_no_path_that_it_did_not_have() {
    assert!(!import(r#""workers_dev": false"#).contains("\nroutes:"));
    let manifest = import(r#""routes": ["example.com/api/*"]"#);
    assert_eq!(manifest.matches("actor: worker").count(), 1, "{manifest}");
    assert_has(&manifest, "path: /api");
}

#[test]
fn assets_never_contain_the_workers_code() {
    for directory in [".", "./build", "build/"] {
        let manifest = import(&format!(r#""assets": {{ "directory": "{directory}" }}"#));
        assert_has(&manifest, "!build/.cache");
        assert_has(&manifest, "!build/worker.wasm*");
    }
}

#[test]
fn each_queue_has_its_own_provider_and_late_work_survives_its_client() {
    let manifest =
        import(r#""queues": { "consumers": [{ "queue": "a", "max_concurrency": 1 }, { "queue": "b" }] }"#);
    for part in ["queue: queue-a", "queue: queue-b", "ignoreClientAbort: true"] {
        assert_has(&manifest, part);
    }
}

#[test]
fn the_import_follows_the_files_around_the_configuration_and_copies_no_secret() {
    let project = Folder::empty();
    project.write("wrangler.toml", "name = 'shop'");
    assert_has(&project.fails("weft import wrangler.toml"), "set `main`");
    project.write(
        "package.json",
        r#"{ "scripts": { "dev": "wrangler dev --live-reload src/index.tsx" } }"#,
    );
    project.write(".dev.vars", "API_KEY=\"$open sesame\"");
    let manifest = project.run("weft import wrangler.toml");
    assert_has(&manifest, "--main src/index.tsx");
    assert_has(&manifest, "weft secret put shop/api-key");
    assert!(!manifest.contains("sesame"), "{manifest}");

    assert_has(&import_built_worker(&project), "dist/client:/assets");
}

/// Writes the configuration that a framework's build leaves behind, and imports it into `app.yaml`.
fn import_built_worker(project: &Folder) -> String {
    project.write(
        ".wrangler/deploy/config.json",
        r#"{ "configPath": "../../dist/server/wrangler.json" }"#,
    );
    project.write(
        "dist/server/wrangler.json",
        r#"{ "main": "it's $here.js", "assets": { "directory": "../client" } }"#,
    );
    project.run("weft import wrangler.toml | tee app.yaml")
}

mod languages {
    use super::*;

    #[test]
    fn the_build_of_an_imported_worker_names_its_missing_entry_as_text() {
        let project = Folder::empty();
        project.write("wrangler.toml", "name = 'shop'");
        project.write("package.json", "{}");
        import_built_worker(&project);

        assert_has(
            &project.fails("weft build"),
            "dist/server/it's $here.js is missing",
        );
    }
}
