//! Actors in Go, C, C++ and Zig, with their real compilers.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use weft_servers::Postgres;

use super::Folder;
use crate::support::guests::ECHO;
use crate::support::terminal::Terminal;
use crate::support::{AppFile, Weft, assert_has, full, get, request, send};

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");

/// A project from the templates of `language`, with two actors.
fn project(language: &str) -> Folder {
    let project = Folder::empty();
    project.run(&format!(
        "weft new shop --lang {language} --with key-value,sql; mv shop/* shop/.gitignore .; weft add short-codes --called-by api"
    ));
    project
}

async fn text(address: SocketAddr, path: &str) -> String {
    let reply = get(address, path).await;
    assert_eq!(reply.status, 200, "{path}: {}", reply.text());
    reply.text().to_owned()
}

/// Serves the actor of `tests/languages` that is written in `language`, and checks each part of its SDK. `lint` is
/// a command that checks the SDK, and `special` is the response to `/special`.
async fn check_sdk(language: &str, lint: &str, special: &str) {
    let project = project(language);
    let other = Weft::start(&[ECHO], &[]);
    // An actor that asks for no error of Postgres still runs on hosts of Weft 0.4.
    project.run("weft build; grep -qa weft:sql/database build/api.wasm");
    project.fails("grep -qa weft:sql-errors/ build/api.wasm");

    project.write(".env", "TOKEN=sesame");
    project.run(&format!(
        r#"cp '{ROOT}/host/cli/tests/languages/main.{language}' api/
        sed -i -e '/^  api:/a \    env: {{ TOKEN: "${{secret:token}}" }}' \
            -e '/wasi:keyvalue:/a \      wasi:http/outgoing-handler: {{ allow: ["http://{}"] }}' app.yaml
        weft build"#,
        other.http
    ));
    project.run(lint);
    check_postgres(&project).await;

    let mut dev = project.open("weft dev");
    let address = dev.served();

    // Go collects garbage while the host passes in a body of this size.
    for len in [0, 5, 9_000_000] {
        let body: Vec<_> = (0..len).map(|at: u32| at.to_le_bytes()[1]).collect();
        let upload = request("PUT", "/echo?a=1&q=a+b%26c").header("x-test", "yes");
        let reply = send(address, upload.body(full(body.clone())).unwrap()).await;
        assert_eq!((reply.status, reply.header("x-seen")), (201, "PUT yes a b&c"));
        assert!(reply.body == body, "{} bytes instead of {len}", reply.body.len());
    }
    let head = send(address, request("HEAD", "/call").body(full("")).unwrap()).await;
    assert_eq!((head.status, head.text()), (200, ""));
    assert_eq!(text(address, "/kv").await, "é 2 2 true");
    assert_eq!(text(address, "/kv").await, "é 4 2 true");
    let rows = text(address, "/sql").await;
    assert!(
        rows.starts_with("it's 1 2.5 true ") && rows.contains("nowhere"),
        "{rows}"
    );
    if language == "go" {
        assert_eq!(text(address, "/deadline").await, "true true true true 0");
    }
    assert_eq!(text(address, "/call").await, "short-codes greets Zoë");
    assert_eq!(
        text(address, &format!("/fetch?q=http://{}/", other.http)).await,
        "200 sent"
    );
    assert_has(
        &text(address, &format!("/fetch?q=http://{address}/")).await,
        "`allow`",
    );
    let mut numbers = BTreeSet::new();
    for _ in 0..5 {
        numbers.insert(text(address, "/random").await);
        assert_eq!(text(address, "/special").await, special);
    }
    assert_eq!(numbers.len(), 5);
    assert_eq!(get(address, "/crash").await.status, 500);
    dev.wait_for("the reason for the crash");
    check_compile_error(&project, &mut dev, language);
}

/// The actor uses a savepoint, an isolation level, the server's error and arrays.
async fn check_postgres(project: &Folder) {
    let server = Postgres::start();
    let build = project.0.path().join("build");
    let app = AppFile::new(&format!(
        "apiVersion: weft/v1
name: shop
actors:
  api:
    component: {:?}
    links:
      app:shop/short-codes: {{ actor: short-codes }}
      wasi:http/outgoing-handler: {{ allow: ['http://127.0.0.1:1'] }}
      wasi:keyvalue: {{ provider: keys }}
      weft:sql: {{ provider: db }}
  short-codes: {{ component: {:?} }}
providers:
  db: {{ capability: sql, backend: postgres, config: {{ url: '{}' }} }}
  keys: {{ capability: key-value, backend: memory }}
routes: [{{ actor: api }}]",
        build.join("api.wasm"),
        build.join("short-codes.wasm"),
        server.url()
    ));

    let host = Weft::app(&app, &[]);
    assert_eq!(
        host.send("GET", "/postgres", "").await.text(),
        r#"23505 Key (id)=(1) already exists. repeatable read {"a,\"\\",NULL,"NULL",7} {"\\x00ff"}"#,
        "{}",
        host.log()
    );
}

fn check_compile_error(project: &Folder, dev: &mut Terminal, language: &str) {
    let file = format!("short-codes/main.{language}");
    let source = project.run(&format!("cat {file}"));
    project.write(&file, &format!("{source}not valid code;\n"));
    dev.wait_for(&format!("{file}:{}:", source.lines().count() + 1));
    if language != "go" {
        dev.wait_for("waiting for a change");
        project.write(&file, &source.replace("_greet(", "_great("));
        dev.wait_for("requires these functions");
        dev.wait_for("bool exports_app_shop_short_codes_greet(actor_string_t *name, actor_string_t *ret, actor_string_t *err);");
    }
}

#[tokio::test]
async fn actor_in_go_uses_each_part_of_its_sdk() {
    let lint = "GOOS=wasip1 GOARCH=wasm CGO_ENABLED=0 go vet -trimpath ./api weft/internal/report weft/invocation weft/kv weft/logs weft/sql weft/web weft/wit/...";
    check_sdk("go", lint, r#"goroutine "sesame" sesame"#).await;
}

#[test]
fn actor_in_go_is_built_and_tested_with_the_packages_that_it_imports() {
    let project = Folder::empty();
    project.run("weft new . --lang go; weft add prices; rm -r api tests wit/api.wit");
    let actor = "component: build/prices.wasm, build: weft compile prices --lang go, sources: [prices, wit]";
    let link = "links: { wasi:keyvalue: { provider: keys } }";
    let providers = "providers: { keys: { capability: key-value, backend: memory } }";
    project.write(
        "app.yaml",
        &format!("apiVersion: weft/v1\nname: a\nactors: {{ prices: {{ {actor}, {link} }} }}\n{providers}"),
    );
    project.write(
        "prices/main.go",
        "package main\nimport (\"app/internal/price\"; \"weft/kv\"; \"weft/wit\")\nfunc main() {}\n\
         func Greet(name string) wit.Result[string, string] {\n\
         if name == \"kv\" { kv.Default.Delete(name) }; return wit.Ok[string, string](price.Text) }",
    );
    let test = "package main\nimport \"testing\"\nfunc TestGreet(t *testing.T) { t.Fatal(Greet(\"\").Ok()) }";
    project.write("prices/main_test.go", test);
    for (price, builds) in [(100, true), (100, false), (200, true)] {
        project.write(
            "internal/price/price.go",
            &format!("package price\nconst Text = \"costs {price}\""),
        );
        let told = project.run(&format!("weft build; grep -qa 'costs {price}' build/prices.wasm"));
        assert_eq!(told.contains("building prices"), builds, "{told}");
    }
    assert_has(&project.fails("weft test"), "main_test.go:3: costs 200");
}

#[tokio::test]
async fn actor_in_c_uses_each_part_of_its_sdk() {
    let lint = "for file in .weft-sdk/c/*.c; do zig cc --target=wasm32-wasi -Wall -Wextra -Werror -Itypes/api -c $file -o lint.o; done
                zig ast-check .weft-sdk/c/weft.zig";
    check_sdk("c", lint, "longjmp").await;
}

#[tokio::test]
#[ignore = "compiles libc++: `cargo xtask soak --only languages` runs it"]
async fn actor_in_cpp_uses_each_part_of_its_sdk() {
    let lint = "zig c++ --target=wasm32-wasi -std=c++23 -fwasm-exceptions -mexception-handling -Wall -Wextra -Werror \
                -Itypes/api -c .weft-sdk/c/server.cpp -o lint.o";
    check_sdk("cpp", lint, "out_of_range").await;
}

#[tokio::test]
#[ignore = "compiles parts of Zig: `cargo xtask soak --only languages` runs it"]
async fn actor_in_zig_uses_each_part_of_its_sdk() {
    check_sdk("zig", "zig fmt --check .weft-sdk/c api short-codes", "flushed").await;
}

#[test]
fn missing_toolchain_is_named_with_its_installation() {
    for (language, remedy) in [("go", "https://go.dev/dl/"), ("zig", "pipx install ziglang")] {
        let project = project(language);
        let build = format!("PATH=${{PATH%%:*}} weft compile api --lang {language}");
        assert_has(&project.fails(&build), remedy);
    }
}
