//! The options of routes in manifests and in records.

use weft_compose::encoding::{decode, encode};
use weft_compose::{Manifest, RouteRecord, parse};

fn read(route: &str) -> Result<Manifest, String> {
    let text = format!(
        "apiVersion: weft/v1\nname: a\nactors: {{ api: {{ component: a.wasm }} }}\nroutes: [{{ {route} }}]"
    );
    parse("app.yaml", &text).map_err(|faults| faults.to_string())
}

#[test]
fn options_survive_the_canonical_text_and_have_a_fixed_record() {
    for (route, stored) in [
        (
            "files: web/dist, fallback: /index.html, compress: false",
            r#""v":2,"files":{"source":"web/dist","fallback":"index.html"},"compress":false"#,
        ),
        (
            "redirect: /Größe, status: 301",
            r#""v":2,"redirect":{"to":"/Gr%C3%B6%C3%9Fe","status":301}"#,
        ),
        (
            "actor: api, push: { messageSize: 1000, ping: 1.5s }",
            r#""v":1,"push":{"connections":50000,"message_bytes":1000,"subjects":32,"ping_ms":1500}"#,
        ),
        (
            "actor: api, rateLimit: { requests: 1e2, per: 60s, by: { header: X-Key } }",
            r#""rate_limit":{"requests":100,"per_ms":60000,"by":{"header":"x-key"}}"#,
        ),
        (
            "actor: api, cors: { origins: 'HTTP://[::1]:80/', maxAge: 0s }",
            r#""cors":{"origins":["http://[::1]"],"methods":[],"headers":[],"expose_headers":[],"credentials":false,"max_age_s":0}"#,
        ),
        (
            "actor: api, jwt: { issuer: i, audience: 7, jwks: 'https://i.test/k' }",
            r#""v":2,"jwt":{"issuer":"i","audience":["7"],"jwks":"https://i.test/k"}"#,
        ),
    ] {
        let manifest = read(route).unwrap();
        assert_eq!(parse("app.yaml", &manifest.to_yaml()).unwrap(), manifest);
        let record = manifest.routes().next().unwrap();
        assert_eq!(&decode::<RouteRecord>("", &encode(record)).unwrap(), record);
        let expected: serde_json::Map<_, _> = serde_json::from_str(&format!("{{{stored}}}")).unwrap();
        for (field, value) in expected {
            assert_eq!(serde_json::to_value(record).unwrap()[field], value);
        }
    }
}

#[test]
fn options_that_would_have_no_effect_or_be_unsafe_are_rejected() {
    for (route, message) in [
        ("path: /", "add `actor`, `files` or `redirect`"),
        ("actor: api, files: dist", "only one target"),
        ("files: dist, push: true", "applies only to a route with `actor`"),
        ("files: dist, fallback: ../a", "inside the folder"),
        ("redirect: blog.example.com", "expected a URL"),
        ("redirect: /a, status: 304", "expected 301"),
        (
            "actor: api, cors: { origins: ['*'], credentials: true }",
            "list the origins",
        ),
        (
            "actor: api, cors: { origins: ['https://a.test/app'] }",
            "without a path",
        ),
        (
            "actor: api, rateLimit: { requests: 1, per: 1s, by: 'claim:sub' }",
            "add `jwt`",
        ),
        (
            "actor: api, jwt: { issuer: i, jwks: 'https://a.test@b.test/' }",
            "without a user name",
        ),
        ("actor: api, jwt: null", "jwt"),
    ] {
        let error = read(route).unwrap_err();
        assert!(error.contains(message), "{route}: {error}");
    }
}
