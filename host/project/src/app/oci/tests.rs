//! Registries that require a token, store blobs on other hosts, or return wrong content.

use std::net::SocketAddr;
use std::sync::Arc;

use axum::Router;
use axum::extract::{Request, State};
use axum::http::header::{AUTHORIZATION, LOCATION, WWW_AUTHENTICATE};
use axum::http::{HeaderValue, Method, StatusCode};
use axum::response::{IntoResponse as _, Response};
use parking_lot::Mutex;
use tokio::net::TcpListener;
use tokio::task::JoinSet;

use super::*;

const WASM: &[u8] = b"\0asm\x0d\0\x01\0";

/// A fake registry, with its address, the address of its blob storage, and the requests that it received. Each request
/// is recorded with its authorization.
#[derive(Clone)]
struct Fake {
    own: SocketAddr,
    store: SocketAddr,
    manifest: String,
    leads_to: Arc<Mutex<String>>,
    asked: Arc<Mutex<Vec<String>>>,
}

async fn answer(State(fake): State<Fake>, request: Request) -> Response {
    let authorization = request.headers().get(AUTHORIZATION);
    let authorization = authorization.map_or("-", |value| value.to_str().unwrap());
    let line = format!("{} {authorization}", request.uri());
    fake.asked.lock().push(line);
    let path = request.uri().path();
    if path == "/token" {
        if request.method() == Method::POST {
            let form = axum::body::to_bytes(request.into_body(), usize::MAX)
                .await
                .unwrap();
            fake.asked
                .lock()
                .push(String::from_utf8_lossy(&form).into_owned());
        }
        return r#"{"access_token": "t0"}"#.into_response();
    }
    if path == "/elsewhere" {
        return match *request.method() {
            Method::PUT => StatusCode::CREATED.into_response(),
            _ => WASM.into_response(),
        };
    }
    if path == "/curious" {
        // This host asks for credentials, but is not the registry.
        let challenge = HeaderValue::from_static("Basic realm=\"mine\"");
        return (StatusCode::UNAUTHORIZED, [(WWW_AUTHENTICATE, challenge)]).into_response();
    }
    if authorization != "Bearer t0" {
        let challenge = format!("Bearer realm=\"http://{}/token\",service=\"s\"", fake.own);
        let challenge = HeaderValue::from_str(&challenge).unwrap();
        return (StatusCode::UNAUTHORIZED, [(WWW_AUTHENTICATE, challenge)]).into_response();
    }
    if request.method() == Method::HEAD {
        return StatusCode::NOT_FOUND.into_response();
    }
    if request.method() == Method::POST {
        let to = HeaderValue::from_str(&fake.leads_to.lock()).unwrap();
        return (StatusCode::ACCEPTED, [(LOCATION, to)]).into_response();
    }
    if path.contains("/manifests/") {
        return fake.manifest.into_response();
    }
    let to = HeaderValue::from_str(&fake.leads_to.lock()).unwrap();
    (StatusCode::TEMPORARY_REDIRECT, [(LOCATION, to)]).into_response()
}

async fn fake(servers: &mut JoinSet<()>, manifest: &serde_json::Value) -> Fake {
    let [own, store] = [listener().await, listener().await];
    let addresses = [&own, &store].map(|listener| listener.local_addr().unwrap());
    let fake = Fake {
        own: addresses[0],
        store: addresses[1],
        manifest: manifest.to_string(),
        leads_to: Arc::new(Mutex::new(format!("http://{}/elsewhere", addresses[1]))),
        asked: Arc::default(),
    };
    for listener in [own, store] {
        let router = Router::new().fallback(answer).with_state(fake.clone());
        servers.spawn(async move { axum::serve(listener, router).await.unwrap() });
    }
    fake
}

async fn listener() -> TcpListener {
    TcpListener::bind("127.0.0.1:0").await.unwrap()
}

fn manifest(layers: &serde_json::Value) -> serde_json::Value {
    json!({ "schemaVersion": 2, "mediaType": MANIFEST, "layers": layers })
}

fn layer(media_type: &str, size: u64) -> serde_json::Value {
    json!({ "mediaType": media_type, "digest": Digest::of(WASM), "size": size })
}

fn registries(fake: &Fake) -> Registries {
    Registries {
        credentials: Credentials::of(&fake.own.to_string(), "me", "c"),
        ..Registries::default()
    }
}

async fn pulled(fake: &Fake) -> Result<ComponentBytes, String> {
    let reference = format!("oci://{}/a/b:x", fake.own).parse().unwrap();
    let pulled = pull(&reference, &registries(fake)).await;
    pulled.map_err(|error| weft_capabilities::error_chain(&error))
}

#[tokio::test]
async fn a_token_comes_from_the_named_service_and_goes_only_to_the_registry() {
    let mut servers = JoinSet::new();
    let fake = fake(&mut servers, &manifest(&json!([layer(LAYER, 8)]))).await;
    assert_eq!(pulled(&fake).await.unwrap().bytes, WASM);
    let digest = Digest::of(WASM);
    assert_eq!(
        *fake.asked.lock(),
        [
            "/v2/a/b/manifests/x -".to_owned(),
            "/token?service=s&scope=repository%3Aa%2Fb%3Apull Basic bWU6Yw==".to_owned(),
            "/v2/a/b/manifests/x Bearer t0".to_owned(),
            format!("/v2/a/b/blobs/{digest} Bearer t0"),
            "/elsewhere -".to_owned(),
        ]
    );
}

/// `az acr login` stores credentials as an identity token.
#[tokio::test]
async fn identity_token_is_exchanged_by_oauth() {
    let mut servers = JoinSet::new();
    let fake = fake(&mut servers, &manifest(&json!([layer(LAYER, 8)]))).await;
    let file = json!({ "auths": { fake.own.to_string(): { "auth": "MDA6", "identitytoken": "a+b" } } });
    let registries = Registries {
        credentials: Credentials::of_json(&file.to_string()),
        ..Registries::default()
    };
    pull(&format!("oci://{}/a/b:x", fake.own).parse().unwrap(), &registries)
        .await
        .unwrap();
    assert_eq!(
        fake.asked.lock()[1..3],
        [
            "/token -",
            "service=s&scope=repository%3Aa%2Fb%3Apull&grant_type=refresh_token&refresh_token=a%2Bb&client_id=weft"
        ]
    );
}

#[tokio::test]
async fn credentials_are_not_sent_to_the_host_of_an_upload() {
    let mut servers = JoinSet::new();
    let fake = fake(&mut servers, &manifest(&json!([]))).await;
    let component = ComponentBytes {
        path: "a.wasm".into(),
        bytes: WASM.to_vec(),
        digest: Digest::of(WASM),
    };
    for place in ["elsewhere", "curious"] {
        let to = format!("http://{}/{place}", fake.store);
        to.clone_into(&mut fake.leads_to.lock());
        let reference = format!("oci://{}/a/b:x", fake.own).parse().unwrap();
        // This registry refuses the manifest. The test only looks at the upload of the blobs.
        let _ = push(&component, &reference, &registries(&fake)).await;
        let asked = fake.asked.lock();
        let uploads = asked.iter().filter(|line| line.starts_with(&format!("/{place}")));
        let uploads: Vec<_> = uploads.collect();
        assert!(
            !uploads.is_empty() && uploads.iter().all(|line| line.ends_with(" -")),
            "{uploads:?}"
        );
    }
}

#[tokio::test]
async fn refuses_content_that_is_no_component_or_longer_than_announced() {
    for (layers, said) in [
        (json!([]), "has no layer"),
        (
            json!([layer("application/vnd.oci.image.layer.v1.tar", 8)]),
            "v1.tar",
        ),
        (json!([layer(LAYER, 8), layer(LAYER, 8)]), "2 layers"),
        (json!([layer(LAYER, 7)]), "longer than the expected 7 bytes"),
        (json!([layer(LAYER, 1 << 40)]), "components are limited to"),
        (
            json!([{ "mediaType": LAYER, "digest": "sha256:00", "size": 8 }]),
            "not a digest",
        ),
    ] {
        let mut servers = JoinSet::new();
        let fake = fake(&mut servers, &manifest(&layers)).await;
        let error = pulled(&fake).await.unwrap_err();
        assert!(error.contains(said), "{layers}: {error}");
    }
}

#[tokio::test]
async fn endless_and_invalid_redirects_are_errors() {
    let mut servers = JoinSet::new();
    let fake = fake(&mut servers, &manifest(&json!([layer(LAYER, 8)]))).await;
    for to in ["", "ftp://127.0.0.1/x"] {
        to.clone_into(&mut fake.leads_to.lock());
        let error = pulled(&fake).await.unwrap_err();
        assert!(
            error.contains("307") || error.contains("does not use TLS"),
            "{to}: {error}"
        );
    }
    // A redirect to itself.
    let here = format!("http://{}/v2/again", fake.store);
    here.clone_into(&mut fake.leads_to.lock());
    let error = pulled(&fake).await.unwrap_err();
    assert!(error.contains("401") || error.contains("307"), "{error}");
}
