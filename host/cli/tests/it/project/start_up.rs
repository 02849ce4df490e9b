//! The start-ups of projects in JavaScript and Python, with their real build tools and frameworks.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde_json::Value;

use super::Folder;
use crate::support::{AppFile, Weft, assert_has};

const HONO: &str = r#"
import { Hono } from "hono";
import * as kv from "@weft/sdk/kv";
import * as secrets from "@weft/sdk/secrets";

const { COLOR: color, MODE } = process.env;
const key = secrets.get("key");
console.log("the actor starts");
const own = { time: () => Date.now(), number: () => Math.random(), write: () => kv.open().set("a", "b") }[MODE]?.();

export default new Hono()
  .get("/", (c) => c.json({ color, key, own, fresh: [Math.random(), crypto.randomUUID()] }))
  .get("/texts/:count", (c) => c.json(Array.from({ length: c.req.param("count") }, (_, len) => "x".repeat(len))));
"#;

const FLASK: &str = r#"
import os, random, uuid
import flask
from werkzeug.security import gen_salt
from weft_sdk import kv, secrets

app = flask.Flask(__name__)
app.config["COLOR"] = "the default"
app.config.from_prefixed_env()
KEY = secrets.get("key")
print("the actor starts")
MODES = {"pool": lambda: gen_salt(16), "key": lambda: os.urandom(16), "write": lambda: kv.open().set("a", "b")}
OWN = MODES.get(os.environ["MODE"], str)()

@app.get("/")
def show():
    return {"color": app.config["COLOR"], "key": KEY, "own": OWN, "fresh": [random.random(), uuid.uuid4()]}
"#;

/// A built project, and a host that has its secret.
struct Served {
    project: Folder,
    weft: Weft,
}

impl Served {
    async fn new(language: &str, files: &[(&str, &str)]) -> Self {
        let project = Folder::empty();
        project.run(&format!("weft new app --lang {language} --with key-value"));
        for (file, text) in files {
            project.write(&format!("app/{file}"), text);
        }
        project.run(
            "cd app; sed -i 's/^    links:/    env: { COLOR: red, FLASK_COLOR: red, MODE: plain }\\n    secrets: { key: secret:key }\\n&/' app.yaml; weft build",
        );

        let weft = Weft::up(&[], &[], &[], Arc::new(tempfile::tempdir().unwrap()));
        let served = Self { project, weft };
        served.put_secret("sesame").await;
        served
    }

    async fn put_secret(&self, value: &str) {
        let file = AppFile::new(value);
        self.weft
            .cli(&["secret", "put", "app/key", "--from-file", &file.arg()])
            .await;
    }

    /// Returns whether the deploy has succeeded, and its warnings or its error.
    async fn deploy(&self, mode: &str) -> (bool, String) {
        let manifest = self.project.0.path().join("app/app.yaml");
        let change = format!("actors.api.env.MODE={mode}");
        let arguments = ["deploy", manifest.to_str().unwrap(), "--set", &change];
        let output = self.weft.try_cli(&arguments).await;
        (output.status.success(), String::from_utf8(output.stderr).unwrap())
    }

    async fn answer(&self) -> Value {
        let reply = self.weft.get("/").await;
        serde_json::from_str(reply.text()).unwrap_or_else(|_| panic!("{}", self.weft.log()))
    }

    async fn assert_one_start_up_with_real_settings(&self) {
        let (is_deployed, output) = self.deploy("plain").await;
        assert!(is_deployed && !output.contains("warning"), "{output}");

        let mut fresh = BTreeSet::new();
        for _ in 0..1000 {
            let answer = self.answer().await;
            assert_eq!(
                (&answer["color"], &answer["key"]),
                (&"red".into(), &"sesame".into())
            );
            fresh.extend(answer["fresh"].as_array().unwrap().iter().map(Value::to_string));
        }
        assert_eq!(fresh.len(), 2000);
        self.weft.wait_for_log("the actor starts").await;
        assert_eq!(self.weft.log().matches("the actor starts").count(), 1);

        self.put_secret("rotated").await;
        assert_eq!(self.answer().await["key"], "rotated");
    }

    /// Rebuilds the project after `edit`, which must give it another size of memory. Its deploy must compile nothing.
    async fn assert_shares_its_template(&self, edit: &str) {
        let compiled = "weft_component_compile_duration_seconds_count{weft_outcome=\"ok\"}";
        let before = self.weft.metric(compiled).await;

        self.project.run(&format!("cd app; {edit}; weft build"));
        assert!(self.deploy("plain").await.0);
        assert_eq!(self.answer().await["color"], "red");
        assert_eq!(self.weft.metric(compiled).await, before);
        assert_eq!(self.weft.metric("weft_component_templates").await, Some(1.0));
    }

    async fn assert_repeated(&self, mode: &str, reason: &str) {
        let (is_deployed, output) = self.deploy(mode).await;
        assert!(is_deployed, "{output}");
        assert_has(&output, "each request runs the start-up of api again");
        assert_has(&output, reason);
    }
}

mod languages {
    use super::*;

    #[tokio::test]
    async fn javascript_starts_once_unless_its_own_code_takes_fresh_values() {
        let served = Served::new("js", &[("api/app.js", HONO)]).await;
        served.assert_one_start_up_with_real_settings().await;

        // Buffers of all sizes must not overlap the memory that the SDK has kept since the build.
        for count in [10, 100, 1000, 3000] {
            let texts = Vec::from_iter((0..count).map(|len| "x".repeat(len)));
            let reply = served.weft.get(&format!("/texts/{count}")).await;
            let received: Vec<String> = serde_json::from_str(reply.text()).unwrap();
            assert!(received == texts, "{count}");
        }

        served
            .assert_shares_its_template(
                "sed -i '1s/^/globalThis.ballast = new Uint8Array(5 << 20).fill(1);/' api/app.js",
            )
            .await;
        // A deployed component stays accepted, but the host refuses its write.
        served.assert_repeated("write", "attempts a write").await;
        assert_eq!(served.weft.get("/").await.status, 500);
        served
            .project
            .run("cd app; sed -i 's/the actor starts/it starts/' api/app.js; weft build");
        let (is_deployed, output) = served.deploy("write").await;
        assert!(
            !is_deployed && output.contains("move other writes into a handler"),
            "{output}"
        );

        served
            .assert_repeated("time", "api/app.js:9 takes the time")
            .await;
        served.assert_repeated("number", "takes a random number").await;
        assert_ne!(served.answer().await["own"], served.answer().await["own"]);

        let opt_in = "cd app; sed -i 's/build.js api/& --start-once/' app.yaml; weft build";
        served.project.run(opt_in);
        assert!(!served.deploy("number").await.1.contains("warning"));
        assert_eq!(served.answer().await["own"], served.answer().await["own"]);
    }

    #[tokio::test]
    async fn python_starts_once_unless_it_fills_a_pool_and_never_writes() {
        let files = [("api/app.py", FLASK), ("requirements.txt", "Flask==3.1.3\n")];
        let served = Served::new("python", &files).await;
        served.assert_one_start_up_with_real_settings().await;

        served
            .assert_shares_its_template("echo python-dateutil==2.9.0.post0 >>requirements.txt; sed -i '1s/^/import dateutil.parser/' api/app.py")
            .await;
        let (is_deployed, output) = served.deploy("write").await;
        assert!(!is_deployed, "{output}");
        assert_has(&output, "attempts a write (wasi:keyvalue/store.set)");

        let (is_deployed, output) = served.deploy("key").await;
        assert!(!is_deployed, "{output}");
        assert_has(&output, "api/app.py:12: top-level code takes a random value");

        served.assert_repeated("pool", "secure random bytes").await;
        assert_ne!(served.answer().await["own"], served.answer().await["own"]);

        // The Python that runs the build may be too old for this import.
        served.project.write(
            "app/api/app.py",
            "lazy import json\nseen = []\ndef app(request): seen.append(1)\n",
        );
        assert_has(
            &served.project.fails("cd app; weft build"),
            "api/app.py:2: `seen` is changed at api/app.py:3",
        );

        for value in [
            "secrets.token_hex()",
            "uuid.uuid4()",
            "random.Random()",
            "random.choice('ab')",
        ] {
            let code = format!("import random, secrets, uuid\nOWN = {value}\ndef app(request): ...\n");
            served.project.write("app/api/app.py", &code);
            assert_has(
                &served.project.fails("cd app; weft build"),
                "api/app.py:2: top-level code takes a random value",
            );
        }
    }
}
