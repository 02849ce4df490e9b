//! Plans, revisions and rollbacks of an app.

use std::process::Output;

use crate::support::guests::{ECHO, HELLO};
use crate::support::{AppFile, Weft, guest};

fn manifest(guest_name: &str, more: &str) -> String {
    let component = guest(guest_name).display().to_string();
    format!(
        "apiVersion: weft/v1\nname: shop\nactors:\n  front:\n    component: {component}\n{more}\
         routes: [{{ actor: front, path: / }}]\n"
    )
}

fn told(output: &Output) -> String {
    String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr)
}

#[tokio::test]
async fn a_plan_shows_the_difference_and_only_that_is_deployed() {
    let host = Weft::start(&[], &[]);
    let app = AppFile::new(&manifest(HELLO, ""));
    let path = app.path().display().to_string();
    let plan = ["plan", &path, "--exit-code"];
    let first = host.try_cli(&plan).await;
    assert_eq!(first.status.code(), Some(1), "{}", told(&first));
    assert!(told(&first).contains("--expect 0"), "{}", told(&first));
    assert_eq!(host.get("/").await.status, 404);
    host.cli(&["deploy", &path, "--expect", "0"]).await;
    let same = host.try_cli(&plan).await;
    assert_eq!(
        (same.status.code(), told(&same).as_str()),
        (Some(0), "no changes\n")
    );

    app.write(&manifest(HELLO, "    limits: { timeout: 7s }\n"));
    let planned = host.cli(&["plan", &path]).await;
    assert!(planned.contains("+      timeout: 7s"), "{planned}");
    assert!(planned.contains("~ actor front (limits)"), "{planned}");
    let index = planned.split("--expect ").nth(1).unwrap().trim().to_owned();
    // Another deploy happens between the plan and its deploy.
    let other = AppFile::new(&manifest(HELLO, "    limits: { timeout: 9s }\n"));
    host.cli(&["deploy", &other.path().display().to_string()]).await;
    let late = host.try_cli(&["deploy", &path, "--expect", &index]).await;
    assert_eq!(late.status.code(), Some(3), "{}", told(&late));
    assert!(told(&late).contains("run `weft plan` again"), "{}", told(&late));
    let deployed = host.cli(&["get", "app", "shop", "--manifest"]).await;
    assert!(deployed.contains("timeout: 9s"), "{deployed}");
}

#[tokio::test]
async fn one_manifest_serves_several_environments() {
    let host = Weft::start(&[], &[]);
    let app = AppFile::new(&manifest(HELLO, "    limits: { timeout: 7s }\n"));
    let path = app.path().display().to_string();
    let staging = app.beside(
        "staging.yaml",
        "routes: [{ actor: front, path: /staging, stripPrefix: true }]\n",
    );
    let staging = staging.display().to_string();
    let over = ["--overlay", &staging, "--set", "actors.front.limits.timeout=9s"];
    host.cli(&[&["deploy", &path][..], &over].concat()).await;
    assert_eq!(host.get("/staging").await.status, 200);
    assert_eq!(host.get("/").await.status, 404);
    let same = host.cli(&[&["plan", &path][..], &over].concat()).await;
    assert_eq!(same.trim(), "no changes");
    let deployed = host.cli(&["get", "app", "shop", "--manifest"]).await;
    assert!(deployed.contains("timeout: 9s"), "{deployed}");

    std::fs::write(
        &staging,
        "# Staging\nactors: { front: { limits: { timout: 1s } } }\n",
    )
    .unwrap();
    let refused = host.try_cli(&["plan", &path, "--overlay", &staging]).await;
    assert_eq!(refused.status.code(), Some(3));
    let place = format!("{staging}:2:");
    assert!(told(&refused).contains(&place), "{}", told(&refused));
}

#[tokio::test]
async fn an_app_goes_back_to_earlier_revisions_with_their_components() {
    let host = Weft::start(&[], &[]);
    let secret = "providers:\n  cache: { capability: key-value, backend: redis, config: { url: 'redis://:hunter2@127.0.0.1:1' } }\n";
    let app = AppFile::new(&(manifest(HELLO, "") + secret));
    let path = app.path().display().to_string();
    host.cli(&["deploy", &path]).await;
    let hello = host.get("/").await;
    app.write(&manifest(ECHO, ""));
    host.cli(&["deploy", &path]).await;
    app.write(&manifest(ECHO, "    limits: { timeout: 7s }\n"));
    host.cli(&["deploy", &path]).await;
    assert_ne!(host.get("/").await.text(), hello.text());

    // Nothing that a rollback needs is deleted.
    host.cli(&["artifacts", "gc"]).await;
    let history = host.cli(&["history", "shop"]).await;
    let numbers: Vec<_> = history
        .lines()
        .skip(1)
        .map(|line| line.split(' ').next().unwrap())
        .collect();
    assert_eq!(numbers, ["3", "2", "1"], "{history}");
    let first = host
        .cli(&["get", "app", "shop", "--manifest", "--revision", "1"])
        .await;
    assert!(
        first.contains("redis://:${secret:manifest-password-1}@127.0.0.1") && !first.contains("hunter2"),
        "{first}"
    );

    host.cli(&["rollback", "shop", "--to", "1"]).await;
    assert_eq!(host.get("/").await.text(), hello.text());
    let history = host.cli(&["history", "shop"]).await;
    assert!(history.contains("rollback to revision 1"), "{history}");
    // The manifest of that revision matches the deployed state.
    let again = AppFile::new(&(manifest(HELLO, "") + secret));
    let plan = host.cli(&["plan", &again.path().display().to_string()]).await;
    assert_eq!(plan.trim(), "no changes");
    host.cli(&["rollback", "shop"]).await;
    let deployed = host.cli(&["get", "app", "shop", "--manifest"]).await;
    assert!(deployed.contains("timeout: 7s"), "{deployed}");
    let unknown = host.try_cli(&["rollback", "shop", "--to", "77"]).await;
    assert_eq!(unknown.status.code(), Some(3));
    assert!(
        told(&unknown).contains("has no revision 77"),
        "{}",
        told(&unknown)
    );

    // Deploy more revisions than are retained.
    for seconds in 1..=12 {
        app.write(&manifest(
            ECHO,
            &format!("    limits: {{ timeout: {seconds}s }}\n"),
        ));
        host.cli(&["deploy", &path]).await;
    }
    let history = host.cli(&["history", "shop"]).await;
    assert_eq!(history.lines().count(), 1 + 1 + 10, "{history}");

    // A new app with the same name does not inherit the old revisions.
    host.cli(&["delete", "app", "shop"]).await;
    host.cli(&["deploy", &path]).await;
    let none = host.try_cli(&["rollback", "shop"]).await;
    assert!(told(&none).contains("has no earlier revision"), "{}", told(&none));
}
