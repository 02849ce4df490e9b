//! The rules and limits of a policy decide about the manifests of a deployer.

use super::app;
use crate::support::apps::component;
use crate::support::guests::ECHO;
use crate::support::{Weft, assert_has, command};

#[tokio::test]
async fn policy_restricts_memory_schedules_backends_routes_and_unsigned_components() {
    let host = Weft::start(&[], &["--admin", "127.0.0.1:0"]);
    let token = host
        .cli(&["token", "create", "ci", "--role", "deployer:team"])
        .await;
    let file = app(&format!(
        "
namespace: team
actors: {{ web: {{ component: {}, limits: {{ memory: 16MiB, concurrency: 2 }} }} }}
providers: {{ values: {{ capability: key-value, backend: memory }} }}
schedules: [{{ actor: web, every: '@yearly', call: GET /headers }}]
routes: [{{ actor: web, path: /team }}]",
        component(ECHO)
    ));
    let plan = |code: i32| {
        let output = command()
            .args([
                "plan",
                &file.arg(),
                "--server",
                host.ready["admin_tcp"].as_str().unwrap(),
            ])
            .env("WEFT_TOKEN", token.trim())
            .output()
            .unwrap();
        let told = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(code), "{told}");
        told
    };

    let changes = [
        ("policy limit team memory 31MiB", "policy limit team memory 32MiB"),
        ("policy limit team schedules 0", "policy limit team schedules 1"),
        ("policy revoke team backend *", "policy allow team backend memory"),
        (
            "policy revoke team route unclaimed",
            "policy allow team route /team",
        ),
    ];
    for (restriction, remedy) in changes {
        host.cli(&restriction.split(' ').collect::<Vec<_>>()).await;
        assert_has(&plan(3), remedy);
        host.cli(&remedy.split(' ').collect::<Vec<_>>()).await;
    }
    plan(0);

    let key = file.beside(
        "signer.pub",
        rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
            .unwrap()
            .public_key_pem(),
    );
    host.cli(&["policy", "allow", "team", "signer", key.to_str().unwrap()])
        .await;
    assert_has(&plan(3), "the component of web has no signature");
}
