//! The effects of the flags and arguments of client commands, and of the parameters of the admin API.

mod access;
mod changes;
mod hosts;
mod lists;
mod local;
mod observe;
mod stores;

use std::fs::{self, File};
use std::process::Stdio;

use serde_json::Value;
use tempfile::TempDir;
use weft_servers::{Process, eventually, when};

use crate::support::{Weft, command};

fn words(line: &str) -> Vec<&str> {
    line.split_whitespace().collect()
}

/// Runs a command whose arguments contain no spaces, and returns its stdout.
async fn run(host: &Weft, line: &str) -> String {
    host.cli(&words(line)).await
}

async fn json_of(host: &Weft, line: &str) -> Value {
    serde_json::from_str(&run(host, &format!("{line} --output json")).await).unwrap()
}

/// One field of each item in a list, as sorted text.
fn fields(list: &Value, field: &str) -> Vec<String> {
    let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    let mut found = Vec::from_iter(list.as_array().unwrap().iter().map(|item| text(&item[field])));
    found.sort();
    found
}

/// One field of each item that `weft get` lists for `line`, which begins with the kind.
async fn listed(host: &Weft, line: &str, field: &str) -> Vec<String> {
    let answer = json_of(host, &format!("get {line}")).await;
    fields(&answer[words(line)[0]], field)
}

/// A command that runs while the test goes on. It is killed when dropped.
struct Running {
    process: Process,
    folder: TempDir,
}

impl Running {
    fn start(host: &Weft, line: &str) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let output = File::create(folder.path().join("output")).unwrap();

        let mut client = command();
        client.args(words(line)).arg("--data").arg(host.data.path());
        client
            .stdin(Stdio::null())
            .stdout(output.try_clone().unwrap())
            .stderr(output);

        Self {
            process: Process::start(&mut client),
            folder,
        }
    }

    /// Waits until stdout or stderr has `text`, and returns both.
    async fn until(&self, text: &str) -> String {
        eventually(&format!("the command prints `{text}`"), async || {
            let printed = fs::read_to_string(self.folder.path().join("output")).unwrap_or_default();
            when(printed, |printed| printed.contains(text))
        })
        .await
    }

    async fn until_success(&mut self) {
        eventually("the command ends", async || self.process.is_over()).await;
        assert!(self.process.status().unwrap().success());
    }
}
