//! Static files and redirects.

use std::io::Read as _;

use weft_servers::eventually;

use super::ask;
use crate::support::{AppFile, Weft, assert_has};

const APP: &str = "
apiVersion: weft/v1
name: site
routes:
  - { path: /, files: dist, fallback: index.html }
  - { path: /plain, files: dist, compress: false }
  - { path: /blog, redirect: https://blog.example.com }
  - { path: /old, redirect: /new, status: 308 }
";

/// Replaces the files by those of a new build.
fn build(app: &AppFile, version: u8) {
    let _ = std::fs::remove_dir_all(app.path().with_file_name("dist"));
    app.beside("dist/index.html", format!("version {version}"));
    app.beside(&format!("dist/app-3f2a1b9{version}.js"), "let a = 1;".repeat(500));
    app.beside(&format!("dist/only-{version}.txt"), "");
}

fn site() -> AppFile {
    let app = AppFile::new(APP);
    build(&app, 1);
    app
}

#[tokio::test]
async fn paths_find_their_files_and_never_leave_the_folder() {
    let app = site();
    for name in [
        "dist/docs/index.html",
        "dist/about.html",
        "dist/Größe 1.PNG",
        "dist/.well-known/a.json",
        "dist/.htpasswd",
        "secret.txt",
    ] {
        app.beside(name, name);
    }
    let weft = Weft::app(&app, &[]);
    let html = "text/html; charset=utf-8";
    for (path, content, media_type) in [
        ("/", "version 1", html),
        ("/users/ada?tab=1", "version 1", html),
        ("/plain/docs/", "dist/docs/index.html", html),
        ("/about", "dist/about.html", html),
        ("/Gr%C3%B6%c3%9fe%201.PNG", "dist/Größe 1.PNG", "image/png"),
        (
            "/.well-known/a.json",
            "dist/.well-known/a.json",
            "application/json",
        ),
    ] {
        let reply = weft.get(path).await;
        assert_eq!(
            (
                reply.status,
                reply.text(),
                reply.header("content-type"),
                reply.header("cache-control")
            ),
            (200, content, media_type, "no-cache")
        );
    }
    for path in [
        "/../secret.txt",
        "/%2e%2e/secret.txt",
        "/..%2fsecret.txt",
        "/..%5csecret.txt",
        "/docs%2Findex.html",
        "/.htpasswd",
        "/%ff",
        "/a%00.txt",
        "/gone.js",
        "/plain/users",
    ] {
        assert_eq!(
            weft.get(path).await.problem(),
            (404, "no-file".to_owned()),
            "{path}"
        );
    }
    for (path, status, location) in [
        ("/docs?a=1", 301, "/docs/?a=1"),
        ("/plain", 301, "/plain/"),
        ("/blog/1?a=b", 302, "https://blog.example.com/1?a=b"),
        ("/old", 308, "/new"),
    ] {
        let reply = weft.get(path).await;
        assert_eq!((reply.status, reply.header("location")), (status, location));
    }
    assert_eq!(weft.send("POST", "/", "").await.header("allow"), "GET, HEAD");
    assert_has(&weft.cli(&["get", "routes"]).await, "default/site/(redirect)");
}

#[tokio::test]
async fn each_coding_has_its_own_tag_and_ranges_address_the_file_itself() {
    let weft = Weft::app(&site(), &[]);
    let line = "GET /app-3f2a1b91.js";
    let plain = ask(&weft, line, &[]).await;
    let tag = plain.header("etag");
    assert_has(plain.header("cache-control"), "immutable");
    for coding in ["gzip", "br"] {
        let reply = ask(
            &weft,
            line,
            &[("accept-encoding", coding), ("if-none-match", tag)],
        )
        .await;
        assert_eq!((reply.status, reply.header("content-encoding")), (200, coding));
        let mut content = Vec::new();
        match coding {
            "gzip" => flate2::read::GzDecoder::new(&reply.body[..]).read_to_end(&mut content),
            _ => brotli::Decompressor::new(&reply.body[..], 4_096).read_to_end(&mut content),
        }
        .unwrap();
        assert_eq!(content, plain.body);
        let again = ask(
            &weft,
            line,
            &[
                ("accept-encoding", coding),
                ("if-none-match", reply.header("etag")),
            ],
        )
        .await;
        assert_eq!(
            (again.status, again.header("etag"), again.header("vary")),
            (304, reply.header("etag"), "accept-encoding")
        );
    }
    let part = ask(
        &weft,
        line,
        &[
            ("range", "bytes=4-8"),
            ("if-range", tag),
            ("accept-encoding", "br"),
        ],
    )
    .await;
    assert_eq!(
        (part.status, part.text(), part.header("content-range")),
        (206, "a = 1", "bytes 4-8/5000")
    );
    let beyond = ask(&weft, line, &[("range", "bytes=5000-")]).await;
    assert_eq!(
        (beyond.status, beyond.header("content-range")),
        (416, "bytes */5000")
    );
    // Only GET has ranges (RFC 9110, section 14.2).
    let head = ask(
        &weft,
        "HEAD /plain/app-3f2a1b91.js",
        &[("accept-encoding", "br"), ("range", "bytes=0-1")],
    )
    .await;
    assert_eq!(
        (head.status, head.header("content-length"), head.text()),
        (200, "5000", "")
    );
}

#[tokio::test]
async fn files_are_rolled_out_and_back_and_old_assets_survive_a_restart() {
    let app = site();
    let weft = Weft::app(&app, &["--preview-from", "127.0.0.0/8"]);
    build(&app, 2);
    weft.cli(&["deploy", &app.arg(), "--paused"]).await;
    assert_eq!(weft.get("/").await.text(), "version 1");
    assert_eq!(
        ask(&weft, "GET /", &[("weft-revision", "2")]).await.text(),
        "version 2"
    );
    assert_eq!(weft.get("/app-3f2a1b92.js").await.status, 200);
    weft.cli(&["rollout", "resume", "site"]).await;
    eventually("the revision is promoted", async || {
        weft.get("/").await.text() == "version 2"
    })
    .await;

    let weft = Weft::up(&[], &[], &[], weft.stop());
    for (path, status) in [
        ("/app-3f2a1b91.js", 200),
        ("/only-1.txt", 404),
        ("/only-2.txt", 200),
    ] {
        assert_eq!(weft.get(path).await.status, status, "{path}");
    }
    weft.cli(&["rollback", "site"]).await;
    assert_eq!(weft.get("/").await.text(), "version 1");
    assert_eq!(weft.get("/app-3f2a1b92.js").await.status, 200);
}

#[tokio::test]
async fn a_deploy_with_unfit_files_changes_nothing() {
    let app = site();
    let weft = Weft::app(&app, &[]);
    let dist = app.path().with_file_name("dist");
    let refusal = async || String::from_utf8(weft.try_cli(&["deploy", &app.arg()]).await.stderr).unwrap();
    std::fs::remove_file(dist.join("index.html")).unwrap();
    assert_has(&refusal().await, "the fallback index.html is not in dist");
    std::os::unix::fs::symlink("../app.yaml", dist.join("index.html")).unwrap();
    assert_has(&refusal().await, "a symbolic link leads from");
    std::fs::remove_dir_all(dist).unwrap();
    assert_has(&refusal().await, "there is no folder dist");
    assert_eq!(weft.get("/").await.text(), "version 1");
}

#[tokio::test]
async fn the_assets_of_a_revision_survive_every_early_end_of_its_rollout() {
    let app = site();
    let weft = Weft::app(&app, &[]);
    let file = app.arg();
    let paused = ["deploy", &file, "--paused"];
    for (version, end) in [
        (2, ["rollout", "abort", "site"]),
        (4, ["deploy", &file, "--immediate"]),
        (6, paused),
    ] {
        build(&app, version);
        weft.cli(&paused).await;
        build(&app, version + 1);
        weft.cli(&end).await;
        assert_eq!(
            weft.get(&format!("/app-3f2a1b9{version}.js")).await.status,
            200,
            "{end:?}"
        );
    }
}

#[tokio::test]
async fn only_pages_carry_the_cookie_of_a_rollout() {
    let weft = Weft::app(&site(), &[]);
    let next = AppFile::new(&format!("{APP}rollout: {{ steps: [50%], each: 1h }}"));
    build(&next, 2);
    weft.cli(&["deploy", &next.arg(), "--detach"]).await;
    eventually("the step begins", async || {
        weft.get("/").await.header("set-cookie").contains("weft-rollout")
    })
    .await;
    let asset = weft.get("/app-3f2a1b92.js").await;
    assert_eq!((asset.status, asset.header("set-cookie")), (200, ""));
}

#[tokio::test]
async fn a_redirect_that_receives_its_own_target_is_refused() {
    let weft = Weft::app(&site(), &[]);
    for (routes, is_endless) in [
        ("{ path: /a, redirect: /a/b }", true),
        ("{ path: /a, redirect: '/a?b', exact: true }", true),
        ("{ path: /a, redirect: /a/b, exact: true }", false),
        ("{ path: /a, redirect: /ab }", false),
        (
            "{ path: /a, redirect: /a/b }, { path: /a/b, redirect: /c }",
            false,
        ),
    ] {
        let app = AppFile::new(&format!("apiVersion: weft/v1\nname: other\nroutes: [{routes}]"));
        let output = weft.try_cli(&["deploy", &app.arg()]).await;
        let is_named = String::from_utf8_lossy(&output.stderr).contains("endlessly");
        assert_eq!(
            (!output.status.success(), is_named),
            (is_endless, is_endless),
            "{routes}"
        );
    }
}
