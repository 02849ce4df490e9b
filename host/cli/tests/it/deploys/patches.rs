//! A deploy sends only a patch against the actor's previous component, from the command and between hosts.

use std::path::Path;

use weft_engine::digest::Digest;
use weft_runtime::artifact::patch;
use weft_servers::{Process, Proxy, StalledCompiler, eventually};

use crate::support::guests::HELLO;
use crate::support::lattice::Lattice;
use crate::support::{AppFile, Weft, assert_has, command, full, guest, send};

const NOISE_LEN: usize = 1 << 20;

/// Returns revisions of a component that does not compress, and that differ only in their last section.
fn revisions<const N: usize>() -> [Vec<u8>; N] {
    let mut noise = vec![0; NOISE_LEN];
    rand::fill(&mut noise[..]);
    // Both are custom sections with an empty name, and the first has 2^20 + 1 bytes.
    let start = [
        &std::fs::read(guest(HELLO)).unwrap()[..],
        &[0, 0x81, 0x80, 0x40, 0],
        &noise,
    ]
    .concat();

    std::array::from_fn(|len| [&start[..], &[0, len as u8 + 1], &vec![0; len + 1]].concat())
}

fn app(namespace: &str, component: &[u8]) -> AppFile {
    let app = AppFile::new(&format!(
        "{{ apiVersion: weft/v1, namespace: {namespace}, name: app, actors: {{ web: {{ component: web.wasm }} }} }}"
    ));
    app.beside("web.wasm", component);
    app
}

/// The bytes that one deploy has sent.
#[derive(Debug)]
struct Sent {
    by_command: usize,
    by_hosts: usize,
}

/// Deploys from another machine, as a user with the folder `cache`.
async fn deploy(lattice: &Lattice, cache: &Path, component: &[u8]) -> Sent {
    let by_hosts = async || {
        let mut sum = 0.0;
        for host in &lattice.hosts {
            sum += host
                .metric("weft_artifact_sent_bytes_total")
                .await
                .unwrap_or_default();
        }
        sum as usize
    };
    let before = by_hosts().await;
    let proxy = Proxy::to(lattice.nats.port());
    let app = app("default", component);

    let mut deploy = command();
    deploy.args([
        "deploy",
        &app.arg(),
        "--nats",
        &format!("nats://{}", proxy.address()),
    ]);
    let output = deploy.env("WEFT_CACHE_DIR", cache).output().unwrap();
    assert!(output.status.success(), "{output:?}");

    for host in &lattice.hosts {
        let actors = async || host.api("/v1/actors")["actors"][0]["component_bytes"] == component.len();
        eventually("the host runs the component", actors).await;
    }
    lattice.settle().await;
    Sent {
        by_command: proxy.bytes() as usize,
        by_hosts: by_hosts().await - before,
    }
}

#[tokio::test]
async fn patch_needs_a_base_that_the_sender_may_read_and_a_result_with_the_digest() {
    let weft = Weft::up(
        &[],
        &["--admin", "127.0.0.1:0"],
        &[],
        tempfile::tempdir().unwrap().into(),
    );
    let [base, edited, other] = revisions();
    weft.cli(&["deploy", &app("bank", &base).arg()]).await;

    let push = async |namespace: &str, result: &[u8], body: Vec<u8>| {
        let name = format!("ci{}", rand::random::<u32>());
        let token = weft
            .cli(&[
                "token",
                "create",
                &name,
                "--role",
                &format!("deployer:{namespace}"),
            ])
            .await;
        let path = format!("/v1/artifacts/{}?base={}", Digest::of(result), Digest::of(&base));
        let put = http::Request::put(path)
            .header("host", "localhost")
            .header("authorization", format!("Bearer {}", token.trim()));

        let admin = weft.ready["admin_tcp"]
            .as_str()
            .unwrap()
            .trim_start_matches("http://");
        send(admin.parse().unwrap(), put.body(full(body)).unwrap()).await
    };
    let patch = patch::between(&base, &edited).unwrap();
    let mut huge = patch::between(&[], &[0; 100_000]).unwrap();
    // The header states the size in these four bytes.
    huge[5..9].fill(0xff);

    for (namespace, result, body, reason) in [
        ("team", &edited, patch.clone(), "does not have its `base`"),
        ("bank", &other, patch.clone(), "has the digest"),
        (
            "bank",
            &edited,
            patch[..patch.len() - 1].to_vec(),
            "the patch cannot be used",
        ),
        ("bank", &edited, huge, "exceeds the size limit"),
    ] {
        let reply = push(namespace, result, body).await;
        assert_eq!(reply.status, 422, "{reason}");
        assert_has(reply.text(), reason);
    }
    assert_eq!(push("bank", &edited, patch).await.status, 200);
}

#[tokio::test]
async fn compilation_outlasts_its_push_and_a_repeated_push_waits_without_delaying_others() {
    let first = Weft::start(&[HELLO], &[]);
    let cache = tempfile::tempdir().unwrap();
    let stalled = StalledCompiler::of(cache.path(), first.data.path());
    let env = [("WEFT_CACHE_DIR", cache.path().to_str().unwrap())];
    let weft = Weft::up(&[], &[], &env, tempfile::tempdir().unwrap().into());

    let mut push = command();
    push.arg("push")
        .arg(guest(HELLO))
        .arg("--data")
        .arg(weft.data.path());
    let interrupted = Process::start(&mut push);
    weft.wait_for_log("another host is compiling this component")
        .await;
    drop(interrupted);

    let mut repeated = [(); 2].map(|()| Process::start(&mut push));
    let other = AppFile::new("");
    let other = other
        .beside("other.wasm", wat::parse_str("(component)").unwrap())
        .display()
        .to_string();
    for _ in 0..3 {
        weft.cli(&["push", &other]).await;
        weft.cli(&["artifacts", "gc"]).await;
    }
    assert!(!repeated.iter_mut().any(Process::is_over));

    drop(stalled);
    for push in &mut repeated {
        eventually("the repeated push has ended", async || push.is_over()).await;
        assert!(push.status().unwrap().success());
    }
    // A second attempt to compile would have waited for the lock too.
    assert_eq!(weft.log().matches("another host is compiling").count(), 1);
}

mod slow {
    use super::*;

    #[tokio::test]
    async fn edit_is_sent_as_a_patch_and_as_a_whole_where_its_base_is_missing() {
        const SMALL: usize = NOISE_LEN / 20;
        let lattice = Lattice::of(3).await;
        let caches = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let [first, second, third, fourth] = revisions();

        let sent = deploy(&lattice, caches[0].path(), &first).await;
        assert!(
            sent.by_command > NOISE_LEN && sent.by_hosts > 2 * NOISE_LEN,
            "{sent:?}"
        );

        let sent = deploy(&lattice, caches[0].path(), &second).await;
        assert!(sent.by_command < SMALL && sent.by_hosts < SMALL, "{sent:?}");

        // Another user has no copy of the base, but the hosts do.
        let sent = deploy(&lattice, caches[1].path(), &third).await;
        assert!(sent.by_command > NOISE_LEN && sent.by_hosts < SMALL, "{sent:?}");

        let base = format!("artifacts/{}.wasm", Digest::of(&third).to_hex());
        std::fs::write(lattice.hosts[0].data.path().join(base), vec![0; third.len()]).unwrap();
        let sent = deploy(&lattice, caches[1].path(), &fourth).await;
        assert!(sent.by_command > NOISE_LEN, "{sent:?}");
    }
}
