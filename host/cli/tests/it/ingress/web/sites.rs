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

async fn refusal(weft: &Weft, app: &AppFile) -> String {
    weft.cli_fails(3, &["deploy", &app.arg()]).await
}

#[tokio::test]
async fn code_and_immutable_files_outlive_a_deploy_and_a_changed_immutable_file_is_refused() {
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
    assert_has(
        &refusal(&weft, &app).await,
        "immutable: _next/static/media/hero.1-40f_f1h5mig.png. ",
    );
    // An empty file withdraws the old one.
    app.beside(&format!("dist/{}", files[0].0), "");
    assert_has(
        &refusal(&weft, &app).await,
        "immutable: logo.png, v1/data/a.json. ",
    );
    app.beside("dist/logo.png", "first");
    app.beside("dist/v1/data/a.json", "first");
    assert_has(&deploy(&weft, &app).await, "lists gone");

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
async fn kept_file_follows_the_declarations_of_its_own_revision() {
    let app = site("{ files: dist, immutable: [v1] }");
    app.beside(
        "dist/_headers",
        "/a.js\n  X-A: 1\nhttps://:sub.example.com/lib/*\n  Cache-Control: immutable",
    );
    for name in ["v1/logo.png", "img/withdrawn.png", "a.js", "lib/a.txt"] {
        app.beside(&format!("dist/{name}"), "first");
    }
    let weft = Weft::app(&app, &[]);
    std::fs::remove_dir_all(app.path().with_file_name("dist")).unwrap();
    app.write("apiVersion: weft/v1\nname: site\nroutes: [{ files: dist, immutable: [img] }]");
    app.beside("dist/lib/a.txt", "second");
    let rules = app.beside(
        "dist/_headers",
        "https://:sub.example.com/lib/*\n  Cache-Control: immutable",
    );
    assert_has(&refusal(&weft, &app).await, "immutable: lib/a.txt. ");
    std::fs::remove_file(rules).unwrap();
    deploy(&weft, &app).await;
    assert_has(
        weft.get("/v1/logo.png").await.header("cache-control"),
        "immutable",
    );
    assert_eq!(weft.get("/img/withdrawn.png").await.status, 404);
    assert_eq!(weft.get("/a.js").await.header("x-a"), "1");
    app.beside("dist/v1/logo.png", "third");
    app.write("apiVersion: weft/v1\nname: site\nroutes: [{ files: dist, immutable: [v1] }]");
    assert_has(&refusal(&weft, &app).await, "immutable: v1/logo.png. ");
}

#[tokio::test]
async fn script_that_another_route_guarded_is_never_served_as_a_kept_file() {
    let routes = "{ files: dist }, { files: dist/admin, path: /admin, jwt: { issuer: i, audience: a, jwks: 'http://127.0.0.1:1' } }";
    let guarded = site(routes);
    let open = site("{ files: dist, jwt: none }");
    guarded.beside("dist/admin/report.js", "secret");
    guarded.beside("dist/new.js", "public");
    // The host fetches the keys from its own site. This key is the example of RFC 8037.
    open.beside(
        "dist/keys.json",
        r#"{"keys":[{"kty":"OKP","crv":"Ed25519","x":"11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo"}]}"#,
    );
    let weft = Weft::app(&guarded, &[]);
    let routes = routes.replace("127.0.0.1:1", &format!("{}/keys.json", weft.http));
    let status = async |path| weft.get(path).await.status;
    assert_eq!(status("/admin/report.js").await, 401);
    deploy(&weft, &open).await;
    assert_eq!(status("/admin/report.js").await, 404);
    guarded.write(&format!(
        "apiVersion: weft/v1\nname: site\nroutes: [{routes}]\nrollout: {{ steps: [1%], each: 1h }}"
    ));
    weft.cli(&["deploy", &guarded.arg(), "--paused"]).await;
    assert_eq!(status("/new.js").await, 200);
    for path in ["/admin/report.js", "/%61dmin/report.js"] {
        assert_ne!(status(path).await, 200, "{path}");
    }
    weft.cli(&["rollout", "abort", "site"]).await;
    assert_ne!(status("/admin/report.js").await, 200);
}

#[tokio::test]
async fn page_has_its_headers_under_each_name_and_a_rule_may_remove_its_final_slash() {
    let app = site("{ files: dist }");
    app.beside(
        "dist/_headers",
        "/*\n  X-A: all\n/\n  X-A: home\n/login\n  X-A: login",
    );
    app.beside("dist/_redirects", "/*/ /:splat 301");
    app.beside("dist/login.html", "page");
    app.beside("dist/docs/index.html", "page");
    let weft = Weft::app(&app, &[]);
    for (path, expected) in [
        ("/index.html", "all, home"),
        ("/login.html", "all, login"),
        ("/login", "all, login"),
        ("/docs", "all"),
    ] {
        let reply = weft.get(path).await;
        assert_eq!((reply.status, reply.header("x-a")), (200, expected), "{path}");
    }
}

#[tokio::test]
async fn cache_control_of_a_route_decides_whether_a_changed_file_is_named() {
    let app = site(
        "{ files: dist, path: /checked, immutable: ['*'], responseHeaders: { Cache-Control: no-cache } }, \
         { files: dist, path: /kept, responseHeaders: { Cache-Control: 'max-age=600, immutable' } }",
    );
    let weft = Weft::app(&app, &[]);
    app.beside("dist/index.html", "next");
    assert_has(
        &refusal(&weft, &app).await,
        "/kept: browsers would keep the old content",
    );
}

#[tokio::test]
async fn rules_of_a_site_apply_to_its_files_however_they_were_saved() {
    let app = site(
        "{ files: dist, path: /docs, fallback: index.html }, { path: /, redirect: /docs/, exact: true }",
    );
    let headers = "/*\n  X-Frame-Options: DENY\n/game.wasm.gz\n  Content-Encoding: gzip\n  Content-Type: application/wasm\n\
                   /lib/*\n  Cache-Control: max-age=600, immutable\n";
    let windows = format!("\u{feff}{}", headers.replace('\n', "\r\n"));
    app.beside(
        "dist/_headers",
        Vec::from_iter(windows.encode_utf16().flat_map(u16::to_le_bytes)),
    );
    app.beside("dist/_redirects", "/old/* /new/:splat 301\n\n/docs/a /b");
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
    for (file, text) in [
        ("dist/_redirects", "\n/* /index.html 200"),
        ("dist/_headers", "/*\n  Content-Length: 1"),
    ] {
        app.beside(file, text);
        assert_has(
            &weft.cli_fails(3, &["deploy", &app.arg()]).await,
            &format!("{file}:2: "),
        );
    }
}

#[tokio::test]
async fn stored_files_with_rules_that_no_deploy_has_compiled_are_refused() {
    let app = site("");
    let weft = Weft::up(&[], &[], &[], tempfile::tempdir().unwrap().into());
    let folder = app.beside("dist/_redirects", "/ /elsewhere").with_file_name("");
    let pushed = weft.cli(&["push", folder.to_str().unwrap()]).await;
    let digest = pushed
        .split_whitespace()
        .find(|word| word.starts_with("sha256:"))
        .unwrap();
    assert_has(
        &weft
            .cli_fails(3, &["deploy", &site(&format!("{{ files: '{digest}' }}")).arg()])
            .await,
        "_redirects would be served as a file",
    );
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
