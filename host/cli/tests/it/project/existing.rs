//! The check of existing services before their build, and the habits of such services that must work or cause a warning.

use weft_servers::Postgres;

use super::Folder;
use crate::support::{assert_has, guest, guests};

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");

/// Writes a project whose only actor has this `build` command, and returns the output of `weft validate`.
fn obstacles_of(project: &Folder, build: &str, file: &str, code: &str) -> String {
    let actor = format!("{{ component: web.wasm, build: '{build}' }}");
    project.write(
        "app.yaml",
        &format!("{{ apiVersion: weft/v1, name: a, actors: {{ web: {actor} }} }}"),
    );
    project.write(file, code);
    project.fails("weft validate")
}

#[test]
fn validate_and_build_list_the_same_obstacles_and_only_silent_ones_fail_the_build() {
    guest(guests::HELLO);
    let project = Folder::empty();
    let build = "cp $GUESTS/hello.wasm web.wasm; true .weft-sdk/js/build.js web --main server.js";
    let native = "\n  - server.js:1: sharp contains native code";
    let limiter = "\n  - server.js:2: express-rate-limit counts in memory";

    assert_has(
        &obstacles_of(&project, build, "server.js", "require('sharp');"),
        native,
    );
    project.run("test ! -e web.wasm; test ! -e .weft-sdk");

    let built = project.run("weft build");
    assert!(
        built.matches(native).count() == 1 && built.find(native) < built.find("building web"),
        "{built}"
    );
    assert!(!project.run("weft build").contains(native));
    assert_has(&project.run("weft validate"), native);

    project.write("server.js", "require('node-cron');");
    assert_has(&project.fails("weft build"), "node-cron would lose all state");
    project.write("server.js", "require('node-cron'); // weft: disposable");
    assert!(!project.run("weft build").contains("warning"));

    project.write("server.js", "require('sharp');\nrequire('express-rate-limit');");
    for _ in 0..2 {
        assert_has(&project.fails("weft build"), limiter);
    }
}

mod languages {
    use super::*;
    use crate::project::deploying;

    /// The code of the store that the warning about a limiter shows.
    fn shown_store(build: &str, file: &str, code: &str) -> String {
        let warning = obstacles_of(&Folder::empty(), build, file, code);
        let lines = warning.lines().filter_map(|line| line.strip_prefix("    "));
        Vec::from_iter(lines.skip_while(|line| !line.starts_with(['c', 'i']))).join("\n")
    }

    #[test]
    fn better_auth_limits_logins_with_the_store_that_its_error_shows_and_builds_beside_mcp() {
        let build = "node .weft-sdk/js/build.js web --main a.js";
        let imports = "import { McpServer } from '@modelcontextprotocol/server'; import { betterAuth } from 'better-auth';";
        let store = shown_store(build, "a.js", &format!("{imports} betterAuth({{}});"));
        let options = "baseURL: 'http://a.test', secret: process.env.KEY, emailAndPassword: { enabled: true }, rateLimit: { customStorage }";

        let project = Folder::empty();
        project.write(
            "package.json",
            r#"{ "dependencies": { "@modelcontextprotocol/server": "*", "better-auth": "1.7.33" } }"#,
        );
        project.write(
            "api/app.js",
            &format!("{imports}\n{store}\nconst auth = betterAuth({{ {options} }});\nexport default {{ fetch: (request) => McpServer && auth.handler(request) }};"),
        );
        project.write(
            "app.yaml",
            "{ apiVersion: weft/v1, name: a, providers: { keys: { backend: redb } }, routes: [{ actor: api }], actors: { api: { \
             component: build/api.wasm, build: node .weft-sdk/js/build.js api --worker --main api/app.js, \
             env: { KEY: only-a-test-0123456789-0123456789 }, links: { wasi:keyvalue: { provider: keys } } } } }",
        );

        let log_in = r#"curl -s -o /dev/null -w "%{http_code} " --json "{\"email\":\"a@a.test\",\"password\":\"wrong\"}" "$WEFT_URL/api/auth/sign-in/email?[1-4]""#;
        assert_has(
            &project.run(&format!("weft test -- sh -c '{log_in}'")),
            "401 401 401 429",
        );
    }

    #[test]
    fn habits_of_existing_services_work_or_cause_a_warning() {
        let project = Folder::empty();
        project.run(&format!("cp -r '{ROOT}/actors/sdk/tests/habits/.' ."));

        for (package, name) in [
            ("express-rate-limit", "storeFor"),
            ("@fastify/rate-limit", "Store"),
            ("express-session", "sessions"),
        ] {
            let build = "node .weft-sdk/js/build.js web --main a.js";
            let store = shown_store(build, "a.js", &format!("require('{package}');"));
            project.write(
                &format!("stores/{name}.cjs"),
                &format!("{store}\nmodule.exports = {name};"),
            );
        }
        let build = "python3 .weft-sdk/python/build.py web --main a:app";
        project.write(
            "lib/limiter_store.py",
            &shown_store(build, "a.py", "import flask_limiter"),
        );

        let built = project.run("weft build");
        assert_has(&built, "node:http ignores the option requestTimeout");
        assert_has(&built, "psycopg_pool ignores the option max_size");
        assert!(
            !built.contains("never limits") && !built.contains("patch does not match"),
            "{built}"
        );

        let postgres = Postgres::start();
        let output = project.run(&format!(
            "export POSTGRES='{}'; weft test --keep postgres -- node --test-reporter=spec check.mjs",
            postgres.url()
        ));
        assert_has(&output, "fail 0");

        let (host, export) = deploying::host();
        for (actor, place) in [("node", "server.cjs:"), ("plain", "plain/app.py:")] {
            let refusal = project.fails(&format!(
                "{export}; weft deploy app.yaml --set actors.{actor}.env.GREETING=hej"
            ));
            assert_has(
                &refusal,
                &format!("`{actor}` was built without the variable GREETING"),
            );
            assert_has(&refusal, place);
        }
        drop(host);
    }
}
