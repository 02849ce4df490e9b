//! Each project is a string in which `== FILE` begins a file. A line that the check must name ends with `!` in a comment.

use std::collections::BTreeSet;
use std::fs;

use proptest::prelude::*;

use super::source::Source;
use super::*;

const NODE: &str = "node .weft-sdk/js/build.js web --main server.js";
const PYTHON: &str = "python3 .weft-sdk/python/build.py web --main 'shop.main:create_app()'";
const LINKS: &str = "links: { weft:sql: { provider: db } }";

fn check(command: &str, settings: &str, files: &[(&str, Vec<u8>)]) -> Option<Obstacles> {
    let folder = tempfile::tempdir().unwrap();
    for (name, content) in files {
        let file = folder.path().join(name);
        fs::create_dir_all(file.parent().unwrap()).unwrap();
        fs::write(file, content).unwrap();
    }

    let text = format!(
        "{{ apiVersion: weft/v1, name: a, actors: {{ web: {{ component: web.wasm, {settings} }} }}, providers: {{ db: {{ backend: sqlite }} }} }}"
    );
    let manifest = weft_compose::manifest::parse("app.yaml", &text).unwrap();
    Obstacles::find(folder.path(), command, &Vec::from_iter(manifest.actors.values()))
}

/// Asserts that exactly the marked lines are named, however the files were saved. Returns the warning.
#[track_caller]
fn assert_marked(command: &str, project: &str) -> String {
    let files = Vec::from_iter(
        project
            .split("\n== ")
            .skip(1)
            .map(|file| file.split_once('\n').unwrap()),
    );
    let marked = BTreeSet::from_iter(files.iter().flat_map(|(name, text)| {
        let lines = text.lines().enumerate().filter(|(_, line)| line.ends_with(" !"));
        lines.map(move |(at, _)| format!("{name}:{}", at + 1))
    }));

    let mut warning = String::new();
    for (start, line_end) in [("\u{feff}", "\r\n"), ("", "\n")] {
        let saved = files
            .iter()
            .map(|(name, text)| (*name, (start.to_owned() + &text.replace('\n', line_end)).into()));
        let obstacles = check(command, LINKS, &Vec::from_iter(saved));
        warning = obstacles.as_ref().map(ToString::to_string).unwrap_or_default();

        let found = obstacles.into_iter().flat_map(|obstacles| obstacles.found);
        assert_eq!(
            BTreeSet::from_iter(found.flat_map(|one| one.places)),
            marked,
            "{warning}"
        );
    }
    warning
}

#[test]
fn only_code_that_the_server_loads_is_checked() {
    assert_marked(
        NODE,
        r#"
== package.json
{ "dependencies": { "sharp": "1", "ws": "1", "@fastify/autoload": "1" } }
== server.js
import type { Server } from "ws";
import "./lib/a.js";
import b from "@/b";
// require("bullmq"); new Worker(tick)
const text = "new Worker(tick)" + `${`require("bull")`} é` + /['"/]/.source; const cron = require("cron"); // !
app.register(autoload, { dir: join(__dirname, "plugins") });
== lib/a.ts
import { fork } from "node:child_process"; // !
== src/b/index.js
new Worker(tick); // !
== plugins/deep/c.cjs
const fs = require("fs");
fs.writeFileSync("data.json", "{}"); // !
== plugins/c.test.js
require("sharp");
== public/page.js
new Worker(poll);
"#,
    );
}

#[test]
fn the_sources_are_checked_while_the_first_module_is_not_compiled() {
    let project = "\n== src/main.ts\nimport sharp from 'sharp'; // !\n== src/tests/a.ts\nimport 'ws';";
    assert_marked(
        "tsc && node .weft-sdk/js/build.js web --main=dist/main.js",
        project,
    );
}

#[test]
fn each_limiter_and_session_needs_its_own_store() {
    let warning = assert_marked(
        NODE,
        r#"
== server.js
const { rateLimit } = require("express-rate-limit");
import session from "express-session";
app.use(rateLimit({ limit: 100, store: storeFor("all") }));
app.post("/login", rateLimit({ limit: 5, message: { text: "no" } }), login); // !
app.use(session({ secret, store }));
app.register(import("@fastify/rate-limit"), { max: 5 }); // !
"#,
    );
    assert!(
        warning.contains("never limits") && warning.contains("const storeFor"),
        "{warning}"
    );

    for (code, mark) in [
        ("app.use(session(options)); const options = { store };", ""),
        ("app.use(session(options));", "// !"),
        (
            "app.use('/store', session(options), Users.store); const store = 'a store';",
            "// !",
        ),
        ("app.use(session({ store }), session(config.session));", "// !"),
        ("app.use(session({ store: new session.MemoryStore() }));", "// !"),
    ] {
        assert_marked(
            NODE,
            &format!("\n== server.js\nconst session = require('express-session'); {mark}\n{code}"),
        );
    }
    for (options, mark) in [
        ("", "# !"),
        ("storage_uri='memory://'", "# !"),
        ("storage_uri=os.getenv('REDIS_URL')", "# !"),
        ("storage_uri='weft://'", ""),
    ] {
        assert_marked(
            PYTHON,
            &format!("\n== shop/main.py\nfrom slowapi import Limiter {mark}\nLimiter({options})"),
        );
    }
}

#[test]
fn package_that_would_silently_do_nothing_fails_the_build_unless_its_import_is_marked() {
    let refusal = |command, file, code: &str| check(command, LINKS, &[(file, code.into())])?.refusal();
    let of_node =
        "prom-client node-cache lru-cache keyv cache-manager memory-cache node-cron @nestjs/schedule bullmq"
            .split(' ');
    let of_node = of_node.map(|name| {
        (
            NODE,
            "server.js",
            "//",
            format!("import * as used from '{name}';"),
        )
    });
    let of_python = [
        "import prometheus_client",
        "import apscheduler",
        "import cachetools",
        "import aiocache",
        "from fastapi_utils.tasks import repeat_every",
        "import flask_caching",
        "from django.core.cache import cache",
    ];
    let of_python = of_python.map(|import| (PYTHON, "shop/main.py", "#", import.to_owned()));

    for (command, file, comment, import) in of_node.chain(of_python) {
        let mark = format!("{comment} weft: disposable");
        for code in [
            import.clone(),
            format!("other = [] {mark}\n{import}"),
            format!("{import}\n{mark}"),
        ] {
            let refusal = refusal(command, file, &code);
            assert!(
                refusal.is_some_and(|text| text.contains("weft: disposable")),
                "{code}"
            );
        }
        for code in [
            format!("{import} {mark}"),
            format!("\u{feff}{mark}\r\n{import}\r\n"),
        ] {
            assert!(
                check(command, LINKS, &[(file, code.clone().into())]).is_none(),
                "{code}"
            );
        }
    }

    let tried = "try:\n    import prometheus_client\nexcept ImportError:\n    pass";
    assert!(refusal(PYTHON, "shop/main.py", tried).is_some());
    let marked_limiter = "require('express-rate-limit'); // weft: disposable";
    assert!(refusal(NODE, "server.js", marked_limiter).is_some());
}

#[test]
fn mark_covers_only_its_own_import_however_that_is_wrapped() {
    assert_marked(
        NODE,
        r#"
== server.js
import "./worker.js";
/**
 * weft: disposable
 */
import {
  Queue,
} from "bullmq";
const { // weft: disposable
  Counter,
} = require("prom-client");
import { createCache } from "cache-manager"; // !
import Redis from "@keyv/redis";
app.setGlobalPrefix("api"); global.path = "/jobs";
== worker.js
import { Worker } from "bullmq"; // !
== jobs/nightly.js
import "node-cron";
"#,
    );
    assert_marked(
        PYTHON,
        r#"
== shop/main.py
from cachetools import (
    cached,
)  # weft: disposable
import apscheduler  # !
"#,
    );
}

#[test]
fn modules_that_django_loads_by_name_are_checked() {
    let project = |backend: &str, mark: &str| {
        format!(
            r#"
== shop/main.py
import django
os.environ.setdefault("DJANGO_SETTINGS_MODULE", "shop.settings")
== shop/settings.py
ROOT_URLCONF = "shop.urls"
CACHES = {{"default": {{"BACKEND": "django.core.cache.backends.{backend}"}}}}
MIDDLEWARE = ["django_prometheus.middleware.PrometheusBeforeMiddleware"]  # !
== shop/urls.py
from django.core.cache import cache  {mark}
== shop/tests.py
from django.core.cache import cache
"#
        )
    };
    assert_marked(PYTHON, &project("locmem.LocMemCache", "# !"));
    assert_marked(PYTHON, &project("db.DatabaseCache", ""));
}

#[test]
fn a_limiter_is_found_however_it_is_imported_and_configured() {
    for code in [
        "import limit, { ipKeyGenerator } from 'express-rate-limit';\nlimit({ message: 'our store' }); // !",
        "import { rateLimit as limit, ipKeyGenerator } from 'express-rate-limit';\nlimit({}); // !",
        "import limit from 'express-rate-limit'; // !\nimport session from 'express-session';\nsession({ store }); limit(options);",
        "import limit from '@fastify/rate-limit'; // !\nimport redis from './redis';\napp.register(limit);",
        "import limit from '@fastify/rate-limit';\napp.register(limit, { redis: url ? client : undefined }); // !",
        "require(path.join(__dirname, 'limit'));\n== lib/limit.js\nrequire('express-rate-limit')({}); // !",
    ] {
        assert!(assert_marked(NODE, &format!("\n== server.js\n{code}")).contains("never limits"));
    }
    let with_store = "import { rateLimit, ipKeyGenerator } from 'express-rate-limit';\nrateLimit({ store }); ipKeyGenerator(ip);";
    assert_marked(NODE, &format!("\n== server.js\n{with_store}"));

    for code in [
        "from limits.storage import MemoryStorage  # !\nMemoryStorage()",
        "try:\n    import slowapi  # !\nexcept ImportError:\n    pass",
        "import_module(name)\n== views/login.py\nimport slowapi  # !\n== venv/lib/site-packages/a.py\nimport flask_limiter",
    ] {
        assert!(assert_marked(PYTHON, &format!("\n== shop/main.py\n{code}")).contains("never limits"));
    }
}

#[test]
fn the_check_follows_scripts_and_aliases() {
    let project = format!(
        r##"
== package.json
{{ "scripts": {{ "build:weft": "{NODE}" }} }}
== server.js
import "@jobs/tick"; import "#db/schema.js"; import "@other";
== src/api/jobs/tick.ts
new Worker(tick); // !
== app/db/schema.js
require("pg").query(` // !
  -- the users
  CREATE TABLE users ()`);
query("alter table users add name text"); // !
query(`DO $$ BEGIN END $$`); // !
await fetch(url + "do not create tables"); // !
== app/other/index.js
import "sharp"; // !
"##
    );
    assert_marked("npm ci && npm run build:weft", &project);

    let files = [("backend/server.js", b"require('sharp');".to_vec())];
    assert!(check(&format!("cd backend && {NODE}"), LINKS, &files).is_some());
}

#[test]
fn better_auth_needs_a_store_only_where_it_serves_logins() {
    for (options, mark) in [
        ("{ database }", "// !"),
        ("{ rateLimit: { max: 5 } }", "// !"),
        ("{ rateLimit: { customStorage } }", ""),
        ("{ rateLimit: { storage: 'database' } }", ""),
        ("{ rateLimit: { enabled: false } }", ""),
    ] {
        assert_marked(
            NODE,
            &format!(
                "\n== server.js\nimport {{ betterAuth }} from 'better-auth';\nbetterAuth({options}); {mark}"
            ),
        );
    }
    assert_marked(
        NODE,
        "\n== server.js\nimport { createAuthClient } from 'better-auth/client';",
    );
}

#[test]
fn python_is_checked_along_its_imports() {
    assert_marked(
        PYTHON,
        r#"
== shop/main.py
"""import redis"""
import os, celery as queue  # !
import threading
from . import (
    models,
)
from shop.tokens import BLOCKLIST
try:
    import orjson
except ImportError:
    pass

def create_app():
    threading.Thread(target=send).start()  # !
    open("a.txt").read()
    open(path("a.txt"), "wb")  # !

if __name__ == "__main__":
    db.create_all()
== shop/models.py
Base.metadata.create_all(engine)  # !
== shop/tokens.py
open("revoked", "w")  # !
== shop/unused.py
import numpy
== requirements.txt
flask-login==0.6
Flask[async] == 2.0.3  # !
werkzeug==3.0.1
pydantic>=1.0
"#,
    );
}

#[test]
fn native_code_is_found_in_each_kind_of_lock_file() {
    let of_node = [
        (
            "package-lock.json",
            r#"{ "packages": { "node_modules/@a/zip": { "dependencies": { "fast": "1" } },
                "node_modules/fast": { "dependencies": { "nan": "1" } },
                "node_modules/bcrypt": { "dependencies": { "nan": "1" } },
                "node_modules/plain": { "dependencies": { "bcrypt": "1" }, "optionalDependencies": { "fast": "1" } } } }"#,
        ),
        (
            "yarn.lock",
            "\"@a/zip@^1\", \"@a/zip@^1.1\":\n  version \"1\"\n  dependencies:\n    fast \"^1\"\n\nfast@^1:\n  dependencies:\n    nan \"1\"",
        ),
        (
            "pnpm-lock.yaml",
            "snapshots:\n  '@a/zip@1.0.0':\n    dependencies:\n      fast: 1\n  fast@1.0.0:\n    optionalDependencies:\n      '@f/linux-x64': 1",
        ),
        (
            "bun.lock",
            "\"@a/zip\": [\"@a/zip@1\", \"\", { \"dependencies\": { \"fast\": \"1\" } }, \"sha\"],\n\
             \"fast\": [\"fast@1\", \"\", { \"dependencies\": { \"bindings\": \"1\" } }, \"sha\"],",
        ),
    ];
    for (file, lock) in of_node {
        let project =
            format!("\n== server.js\nrequire('@a/zip/x'); // !\nrequire('plain');\n== {file}\n{lock}");
        assert!(assert_marked(NODE, &project).contains("@a/zip needs fast, which contains native code"));
    }

    for (file, needs, wheels) in [
        (
            "uv.lock",
            "[{ name = 'Fast' }]",
            "wheels = [{ url = 'fast-1-cp314-linux.whl' }]",
        ),
        (
            "poetry.lock",
            "{ fast = '*' }",
            "files = [{ file = 'fast-1-cp314-linux.whl' }]",
        ),
        (
            "pdm.lock",
            "['fast>=1']",
            "files = [{ file = 'fast-1-cp314-linux.whl' }]",
        ),
    ] {
        let lock = format!(
            "[[package]]\nname = 'zip'\ndependencies = {needs}\n[[package]]\nname = 'fast'\n{wheels}"
        );
        assert_marked(
            PYTHON,
            &format!("\n== shop/main.py\nimport zip  # !\n== {file}\n{lock}"),
        );
    }
}

#[test]
fn the_manifest_decides_about_links_files_and_variables() {
    let files = [(
        "server.js",
        b"require('pg'); require('redis'); express.static('public');".to_vec(),
    )];

    let warning = check(
        NODE,
        "env: { TZ: Europe/Berlin, NODE_ENV: test, LANG: de_DE }",
        &files,
    )
    .unwrap()
    .to_string();
    for part in [
        "pg needs a link",
        "wasi:sockets",
        "its `files`",
        "TZ has no",
        "NODE_ENV has no",
        "LANG has no",
    ] {
        assert!(warning.contains(part), "{part} is not in {warning}");
    }

    let settings = "env: { TZ: Etc/UTC, NODE_ENV: production }, files: [public], \
        links: { weft:sql: { provider: db }, wasi:sockets: { allow: ['tcp://a:1'] } }";
    assert!(check(NODE, settings, &files).is_none());
}

#[test]
fn pins_are_read_from_the_output_of_powershell() {
    let wide = "\u{feff}Flask==2.0.3\r\n"
        .encode_utf16()
        .flat_map(u16::to_le_bytes)
        .collect();
    let obstacles = check(PYTHON, LINKS, &[("requirements.txt", wide)]).unwrap();
    assert_eq!(obstacles.packages(), "flask");
}

#[test]
fn the_check_tolerates_the_same_native_packages_as_the_sdk_for_python() {
    let of_sdk = include_str!("../../../../actors/sdk/python/weft_build/packages.py");
    let (_, lists) = of_sdk.split_once("\nNOT_INSTALLED").unwrap();
    let (lists, _) = lists.split_once("\n\n").unwrap();

    let quoted = pattern(r#""+([^"]+)"+"#);
    let names = Vec::from_iter(quoted.captures_iter(lists).map(|found| found[1].to_owned())).join(" ");
    assert_eq!(
        BTreeSet::from_iter(names.split_whitespace()),
        BTreeSet::from_iter(locks::HARMLESS_IN_PYTHON.split_whitespace())
    );
}

proptest! {
    #[test]
    fn any_text_keeps_its_lines(text in r#"[a(){}\[\]'"`/*#\\$=>é \n]{0,60}"#) {
        for runtime in [Runtime::Node, Runtime::Python] {
            let source = Source::new("a".to_owned(), &text, runtime);
            prop_assert_eq!(source.bare.len(), source.code.len());
            prop_assert_eq!(source.bare.matches('\n').count(), text.matches('\n').count());
        }
    }
}
