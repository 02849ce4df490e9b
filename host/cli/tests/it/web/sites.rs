//! Sites as their generators write them: immutable files, `_headers`, `_redirects`, and the headers of a route.

use super::ask;
use crate::support::{AppFile, Weft, assert_has, weft};

fn site(routes: &str) -> AppFile {
    let app = AppFile::new(&format!("apiVersion: weft/v1\nname: site\nroutes: [{routes}]"));
    app.beside("dist/index.html", "page");
    app
}

/// Deploys `app`, and returns the warnings.
async fn deploy(weft: &Weft, app: &AppFile) -> String {
    let output = weft.try_cli(&["deploy", &app.arg()]).await;
    let warnings = String::from_utf8(output.stderr).unwrap();
    assert!(output.status.success(), "{warnings}");
    warnings
}

#[tokio::test]
async fn code_and_immutable_files_outlive_a_deploy_and_a_changed_immutable_file_is_named() {
    let app = site("{ files: dist }, { files: dist, path: /own, immutable: [v1/, '*.png', gone] }");
    // The columns say whether each route serves the file as immutable, and whether it keeps the file.
    let files = [
        (
            "_next/static/media/hero.1-40f_f1h5mig.png",
            [true, false],
            [true, false],
        ),
        ("js/useAuth0.js", [false, false], [true, true]),
        ("v1/data/a.json", [false, true], [false, true]),
        ("logo.png", [false, true], [false, true]),
        ("img/passport.png", [false, false], [false, false]),
    ];
    for (name, ..) in files {
        app.beside(&format!("dist/{name}"), "first");
    }
    let weft = Weft::app(&app, &[]);
    for (name, immutable, _) in files {
        for (route, expected) in std::iter::zip(["", "/own"], immutable) {
            let reply = weft.get(&format!("{route}/{name}")).await;
            assert_eq!(
                reply.header("cache-control").contains("immutable"),
                expected,
                "{route}/{name}"
            );
        }
        app.beside(&format!("dist/{name}"), "second");
    }
    let warnings = deploy(&weft, &app).await;
    for part in [
        "immutable: _next/static/media/hero.1-40f_f1h5mig.png. ",
        "immutable: logo.png, v1/data/a.json. ",
        "lists gone",
    ] {
        assert_has(&warnings, part);
    }
    std::fs::remove_dir_all(app.path().with_file_name("dist")).unwrap();
    app.beside("dist/index.html", "next");
    deploy(&weft, &app).await;
    for (name, _, kept) in files {
        for (route, expected) in std::iter::zip(["", "/own"], kept) {
            assert_eq!(
                weft.get(&format!("{route}/{name}")).await.status == 200,
                expected,
                "{route}/{name}"
            );
        }
    }
}

#[tokio::test]
async fn rules_of_a_site_apply_to_its_files_however_they_were_saved() {
    let app = site(
        "{ files: dist, path: /docs, fallback: index.html }, { path: /, redirect: /docs/, exact: true }",
    );
    let headers = "/*\n  X-Frame-Options: DENY\n  Content-Length: 1\n/game.wasm.gz\n  Content-Encoding: gzip\n  Content-Type: application/wasm\n\
                   /lib/*\n  Cache-Control: max-age=600, immutable\n";
    let windows = format!("\u{feff}{}", headers.replace('\n', "\r\n"));
    app.beside(
        "dist/_headers",
        Vec::from_iter(windows.encode_utf16().flat_map(u16::to_le_bytes)),
    );
    app.beside(
        "dist/_redirects",
        "/old/* /new/:splat 301\n/* /index.html 200\n/docs/a /b",
    );
    for name in [
        "game.wasm.gz",
        "lib/a.txt",
        "tags/.net/index.html",
        ".weft/_redirects",
        ".well-known/apple-app-site-association",
    ] {
        app.beside(&format!("dist/{name}"), "/lib/* /elsewhere");
    }
    let weft = Weft::up(&[], &[], &[], tempfile::tempdir().unwrap().into());
    let warnings = deploy(&weft, &app).await;
    for part in [
        "dist/_headers:3: ",
        "dist/_redirects:2: ",
        "_redirects:3: this rule applies to /docs/docs/a",
        "dot: .weft, tags/.net",
    ] {
        assert_has(&warnings, part);
    }
    for (path, status, name, value) in [
        ("/docs/", 200, "x-frame-options", "DENY"),
        ("/docs/any/page", 200, "x-frame-options", "DENY"),
        ("/", 302, "x-frame-options", ""),
        ("/docs/old/a?b", 301, "location", "/docs/new/a?b"),
        ("/docs/game.wasm.gz", 200, "content-encoding", "gzip"),
        ("/docs/lib/a.txt", 200, "cache-control", "max-age=600, immutable"),
        ("/docs/lib/missing", 200, "cache-control", "no-cache"),
        (
            "/docs/.well-known/apple-app-site-association",
            200,
            "content-type",
            "application/json",
        ),
        ("/docs/.well-known/missing", 404, "cache-control", "no-store"),
        ("/docs/.weft/_headers", 404, "cache-control", "no-store"),
        ("/docs/_headers", 200, "content-type", "text/html; charset=utf-8"),
    ] {
        let reply = weft.get(path).await;
        assert_eq!((reply.status, reply.header(name)), (status, value), "{path}");
    }
}

#[tokio::test]
async fn stored_files_with_rules_that_no_deploy_has_compiled_stay_plain_files() {
    let (app, weft) = (
        site(""),
        Weft::up(&[], &[], &[], tempfile::tempdir().unwrap().into()),
    );
    let folder = app.beside("dist/_redirects", "/ /elsewhere").with_file_name("");
    let pushed = weft.cli(&["push", folder.to_str().unwrap()]).await;
    let digest = pushed
        .split_whitespace()
        .find(|word| word.starts_with("sha256:"))
        .unwrap();
    assert_has(
        &deploy(&weft, &site(&format!("{{ files: '{digest}' }}"))).await,
        "_redirects is served as a file",
    );
    assert_eq!(weft.get("/").await.text(), "page");
}

#[tokio::test]
async fn headers_of_a_route_cover_its_errors_and_a_redirect_fills_in_its_parameters() {
    let own = "responseHeaders: { Content-Security-Policy: \"default-src 'self';\\n img-src *\", cache-control: max-age=60 }";
    let app = site(&format!(
        "{{ files: dist, {own} }}, {{ path: '/u/:name', redirect: '/users/:name?from=:name', {own} }}"
    ));
    let host = Weft::app(&app, &[]);
    for (line, caching, location) in [
        ("GET /", "max-age=60", ""),
        ("GET /missing.js", "no-store", ""),
        ("GET /u/a&b/posts", "max-age=60", "/users/a&b/posts?from=a%26b"),
    ] {
        let reply = ask(&host, line, &[]).await;
        assert_eq!(
            reply.header("content-security-policy"),
            "default-src 'self'; img-src *"
        );
        assert_eq!(
            (reply.header("cache-control"), reply.header("location")),
            (caching, location),
            "{line}"
        );
    }
    for (route, error) in [
        ("responseHeaders: { Content-Length: 1 }", "for each response"),
        (
            "responseHeaders: { Access-Control-Allow-Origin: '*' }, cors: { origins: '*' }",
            "the route's `cors` sets",
        ),
        ("responseHeaders: { X-A: 1, x-a: 2 }", "twice"),
        ("responseHeaders: { X-A: “a” }", "printable ASCII"),
        ("immutable: true", "`[]` for none"),
        ("immutable: ['a[']", "`immutable`"),
    ] {
        let validated = weft(&["validate", &site(&format!("{{ files: dist, {route} }}")).arg()]);
        let message = String::from_utf8(validated.stderr).unwrap();
        assert!(
            !validated.status.success() && message.contains("app.yaml:3:") && message.contains(error),
            "{message}"
        );
    }
}
