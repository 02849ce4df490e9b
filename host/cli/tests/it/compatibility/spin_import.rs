//! `weft import spin.toml`, and the routes that it makes.

use super::{ask, serve_with_secret};
use crate::support::guests::{ECHO, SPIN_SYNC};
use crate::support::{AppFile, assert_has, empty, guest, request, send, weft};

const VERSION_2: &str = r#"
spin_manifest_version = 2
application = { name = "My_App", version = "1.0" }
variables = { region = { default = "north" }, api_key = { required = true } }

[[trigger.http]]
route = "/..."
component = "web"
[[trigger.http]]
route = "/:first_part/:second/..."
component = { source = "echo.wasm" }
[[trigger.redis]]
channel = "news"
component = "web"

[component.web]
source = "spin-sync.wasm"
variables = { place = "far {{ region }}", key = "{{api_key}}" }
key_value_stores = ["default", "my_cache"]
allowed_outbound_hosts = ["*://localhost:80..90", "https://{{ region }}.example.com/", "http://self", "postgres://me:hidden@db.example.com/shop"]
files = [{ source = "spin.toml", destination = "/x" }]
build = { command = ["true", "true"], workdir = "." }
"#;

/// The converted manifest in a folder with the components, or the error.
fn import(text: impl AsRef<[u8]>) -> Result<(AppFile, String), String> {
    let app = AppFile::new("");
    for name in [ECHO, SPIN_SYNC] {
        app.beside(&format!("{name}.wasm"), std::fs::read(guest(name)).unwrap());
    }
    let output = weft(&["import", app.beside("spin.toml", text).to_str().unwrap()]);
    let text = String::from_utf8(output.stdout)
        .unwrap()
        .replace(app.arg().trim_end_matches("app.yaml"), "");
    app.write(&text);
    output
        .status
        .success()
        .then_some((app, text))
        .ok_or(String::from_utf8(output.stderr).unwrap())
}

#[tokio::test]
async fn app_runs_as_it_was_built_and_the_rest_is_listed() {
    let (app, text) = import(VERSION_2).unwrap();
    for part in [
        "spin.toml:12: to do: the `redis` trigger",
        "http://self is left out",
        "weft secret put my-app/api-key",
        "tcp://127.0.0.1:80-89",
        "postgres://db.example.com\n",
        "https://north.example.com\n",
    ] {
        assert_has(&text, part);
    }
    let weft = serve_with_secret(&app, "my-app/api-key", "hidden").await;
    assert_eq!(ask(&weft, "/variables?at=place", "").await, "far north");
    assert_eq!(ask(&weft, "/variables?at=key", "").await, "hidden");
    assert_has(&ask(&weft, "/key-value?at=my_cache", "").await, "Some([1])");

    let forged = request("GET", "/headers/b/rest?key=value").header("spin-path-match-admin", "yes");
    let head = send(weft.http, forged.body(empty()).unwrap()).await;
    for line in [
        "path-match-first-part: headers\n",
        "path-match-second: b\n",
        "path-info: /rest\n",
        "base-path: /\n",
        "component-route: /:first_part/:second\n",
        "raw-component-route: /:first_part/:second/...\n",
        "matched-route: /:first_part/:second/...\n",
        "client-addr: 127.0.0.1:",
        "full-url: http://",
    ] {
        assert_has(head.text(), &format!("spin-{line}"));
    }
    assert_eq!(head.text().matches("spin-").count(), 9);
}

#[test]
fn version_1_and_other_encodings_are_read() {
    let old = "spin_version = '1'\nname = 'a'\ntrigger = { type = 'http', base = '/v1' }\n[[component]]\nid = 'web'\nsource = 'echo.wasm'\nconfig = { a = 'b' }\ntrigger = { route = '/hello' }";
    assert_has(&import(old).unwrap().1, "path: /v1/hello\n    exact: true");
    let windows = format!("\u{feff}{}", VERSION_2.replace('\n', "\r\n"));
    for bytes in [
        windows.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        windows.into_bytes(),
    ] {
        assert_eq!(import(bytes).unwrap().1, import(VERSION_2).unwrap().1);
    }
    assert_has(
        &import(VERSION_2.replace("[\"default\", \"my_cache\"]", "1"))
            .err()
            .unwrap(),
        "spin.toml:19",
    );
}

#[test]
fn a_build_keeps_its_meaning_or_the_difference_is_listed() {
    let build = r#"{ command = ["cd web; make", "true"], workdir = "./api/", watch = ["src/**/*.rs", "Cargo.toml"], cache = 1 }"#;
    let text = import(VERSION_2.replace(r#"{ command = ["true", "true"], workdir = "." }"#, build))
        .unwrap()
        .1;
    for part in [
        "sh -c 'cd web; make' && true",
        "- api/Cargo.toml\n",
        "- api/src\n",
        "patterns of `watch`",
        "`build.cache` of web is left out",
    ] {
        assert_has(&text, part);
    }
}

#[test]
fn no_route_serves_a_path_that_a_middleware_guarded() {
    let guarded = "[[trigger.http]]\nroute = '/admin/...'\ncomponent = 'web'\ndependencies = { middleware = [{ component = 'login' }] }\n\
        [[trigger.http]]\nroute = '/shop/...'\ncomponent = 'web'\n[[trigger.redis]]";
    let text = import(VERSION_2.replace("[[trigger.redis]]", guarded)).unwrap().1;
    assert_has(
        &text,
        "the route /... is left out too, because it would serve /admin/... without its guard",
    );
    assert_eq!(text.matches("path: ").count(), 1, "{text}");
    assert_has(&text, "path: /shop");
}
