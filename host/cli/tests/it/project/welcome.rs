//! The addresses with which `cargo xtask up` ends its start.

use std::fs::{self, File};
use std::net::SocketAddr;
use std::process::{Command, Stdio};

use weft_servers::{Process, Signal, eventually, when};

use crate::support::guests::HELLO;
use crate::support::{command, empty, get, guest, send, try_get};

/// The address in the line of `text` that begins with `label`.
fn address(text: &str, label: &str) -> SocketAddr {
    let line = text.lines().find(|line| line.trim().starts_with(label)).unwrap();
    line.split('/').nth(2).unwrap().parse().unwrap()
}

#[tokio::test]
async fn printed_addresses_lead_to_the_app_and_to_a_console_that_stops_with_the_host() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("a data folder");
    let printed = folder.path().join("printed");
    let (reader, writer) = std::io::pipe().unwrap();

    let mut script = Command::new("sh");
    script.args([
        "-c",
        include_str!("../../../../../xtask/src/up/welcome.sh"),
        "welcome.sh",
    ]);
    script.arg(command().get_program()).arg(&data);
    let mut script = Process::start(script.stdin(reader).stderr(File::create(&printed).unwrap()));
    let mut host = Process::start(
        command()
            .arg("up")
            .arg(guest(HELLO))
            .args(["--http", "127.0.0.1:0", "--data"])
            .arg(&data)
            .stdin(Stdio::null())
            .stdout(writer),
    );

    let text = eventually("the addresses are printed", async || {
        when(fs::read_to_string(&printed).unwrap(), |text| {
            text.contains("Ctrl-C")
        })
    })
    .await;
    assert_eq!(get(address(&text, "Shop:"), "/plain").await.status, 200);
    let console = address(&text, "Console:");
    let page = http::Request::get("/").header("host", console.to_string());
    assert_eq!(send(console, page.body(empty()).unwrap()).await.status, 200);

    host.end(Signal::TERM);
    eventually("the script has ended", async || script.is_over()).await;
    eventually("the console has stopped", async || {
        try_get(console, "/").await.is_none()
    })
    .await;
}
