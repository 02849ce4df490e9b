//! Opens the data folder of a single host that an earlier build wrote.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;

use serde_json::Value;
use tempfile::TempDir;
use weft_servers::eventually;

use super::{read, releases};
use crate::support::Weft;

/// Copies the contents of a folder.
pub(super) fn copy(from: &Path, to: &Path) {
    let copied = Command::new("cp").args(["-r", "-T"]).args([from, to]).status();
    assert!(copied.unwrap().success(), "{}", from.display());
}

/// A writable copy of the folder `name` of a release.
pub(crate) fn folder(release: &Path, name: &str) -> Arc<TempDir> {
    let data = tempfile::tempdir().unwrap();
    copy(&release.join(name), data.path());
    // The components are the same in all folders and are stored only once.
    copy(&release.join("components"), &data.path().join("artifacts"));
    for key in ["host.key", "root.key"].map(|key| data.path().join(key)) {
        if key.exists() {
            std::fs::set_permissions(key, Permissions::from_mode(0o600)).unwrap();
        }
    }
    Arc::new(data)
}

/// Reads back, through the app `kept`, all values that the earlier build stored.
pub(crate) async fn assert_stored_data(weft: &Weft) {
    assert_eq!(weft.get("/values/bucket/key").await.text(), "a value");
    let rows = weft
        .send("POST", "/tables/query", r#"{"sql":"SELECT id, name FROM t"}"#)
        .await;
    assert_eq!(rows.json()["rows"], serde_json::json!([[1, "a row"]]));
    assert_eq!(
        weft.get("/objects/object?container=c&name=o").await.text(),
        "an object"
    );
    assert_eq!(weft.get("/mix").await.text(), "same\n");
}

/// Fields whose values differ between runs or machines.
const PASSING: [&str; 6] = ["index", "last_used", "loaded", "reserved", "since", "used"];

/// Sorts components by digest: they are listed by last use, which differs between runs.
fn in_order(items: &[Value]) -> Vec<&Value> {
    let mut items: Vec<_> = items.iter().collect();
    items.sort_by_key(|item| item["digest"].as_str());
    items
}

/// Asserts that `new` has everything in `old`, under the same names and with the same values.
fn assert_contains(at: &str, old: &Value, new: &Value) {
    match (old, new) {
        (Value::Object(old), Value::Object(new)) => {
            for (name, value) in old {
                let at = format!("{at}.{name}");
                let now = new.get(name).unwrap_or_else(|| panic!("{at} is missing"));
                if PASSING.contains(&name.as_str()) {
                    assert_eq!(value.is_number(), now.is_number(), "{at}")
                } else {
                    assert_contains(&at, value, now)
                }
            }
        }
        (Value::Array(old), Value::Array(new)) => {
            assert_eq!(old.len(), new.len(), "{at}");
            for (number, (old, new)) in in_order(old).into_iter().zip(in_order(new)).enumerate() {
                assert_contains(&format!("{at}[{number}]"), old, new);
            }
        }
        _ => assert_eq!(old, new, "{at}"),
    }
}

#[tokio::test]
async fn a_released_data_folder_is_opened_and_commands_return_the_same_values() {
    for release in releases() {
        let weft = Weft::up(&[], &[], &[], folder(&release, "single"));
        assert_stored_data(&weft).await;
        assert_eq!(weft.get("/reader/password").await.text(), "string: hunter2");

        // A call still counts as running for a moment after its response.
        eventually("no call is running", async || {
            let listed = weft.api("/v1/actors");
            listed["actors"]
                .as_array()
                .unwrap()
                .iter()
                .all(|actor| actor["running"] == 0)
        })
        .await;

        let answers: Value = serde_json::from_str(&read(&release, "answers.json")).unwrap();
        for (command, answer) in answers.as_object().unwrap() {
            let args: Vec<_> = command.split(' ').chain(["--output", "json"]).collect();
            let now = serde_json::from_str(&weft.cli(&args).await).unwrap();
            assert_contains(command, answer, &now);
        }
        // The host accepts further changes.
        assert_eq!(
            weft.send("PUT", "/values/bucket/key", "another").await.status,
            200
        );
        let weft = Weft::up(&[], &[], &[], weft.stop());
        assert_eq!(weft.get("/values/bucket/key").await.text(), "another");
    }
}
