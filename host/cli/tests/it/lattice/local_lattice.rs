//! The lattice on one machine that `cargo xtask up --hosts 3` starts.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use weft_servers::Nats;

use crate::support::{get, request, send};

/// The first of three adjacent ports that no other test gets.
fn three_ports() -> u16 {
    loop {
        let [first, second, third] = [(); 3].map(|()| weft_servers::free_port());
        if [second, third] == [first + 1, first + 2] {
            return first;
        }
    }
}

/// The running script. On drop, its hosts drain and are waited for.
struct Script(Child);

impl Drop for Script {
    fn drop(&mut self) {
        let pid = i32::try_from(self.0.id()).ok().and_then(Pid::from_raw);
        let _ = kill_process(pid.unwrap(), Signal::TERM);
        let _ = self.0.wait();
    }
}

#[tokio::test]
async fn the_shop_is_spread_over_three_hosts_and_served_by_each() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let folder = tempfile::tempdir().unwrap();
    let first = three_ports();
    let log = folder.path().join("log");
    let mut script = Command::new("sh");
    script.args([
        "-c",
        include_str!("../../../../../xtask/src/up/lattice.sh"),
        "lattice.sh",
    ]);
    script
        .args([env!("CARGO_BIN_EXE_weft")])
        .arg(Nats::program())
        .arg("3");
    script
        .arg(root.join("actors/examples/shop/app.yaml"))
        .arg(folder.path());
    script.env("WEFT_CACHE_DIR", concat!(env!("CARGO_TARGET_TMPDIR"), "/cache"));
    script.env("WEFT_HTTP_PORT", first.to_string());
    script.env(
        "WEFT_ROUTE_PORTS",
        [(); 3].map(|()| weft_servers::free_port().to_string()).join(" "),
    );
    script
        .stdin(Stdio::null())
        .stderr(std::fs::File::create(&log).unwrap());
    let mut script = Script(script.spawn().unwrap());
    let said = || std::fs::read_to_string(&log).unwrap();
    // With an empty cache, the hosts compile the whole shop.
    for _ in 0..2_400 {
        if said().contains("The shop is at") || script.0.try_wait().unwrap().is_some() {
            break;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    assert!(said().contains("The shop is at"), "{}", said());
    let at = |port: u16| SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    let seed = request("POST", "/api/seed")
        .body(crate::support::empty())
        .unwrap();
    let seeded = send(at(first), seed).await;
    assert_eq!(seeded.status, 200, "{}\n{}", seeded.text(), said());
    assert!(!said().contains("not replicated"), "{}", said());
    let server = said()
        .split_once("kill -9 ")
        .unwrap()
        .1
        .lines()
        .next()
        .unwrap()
        .parse()
        .unwrap();
    kill_process(Pid::from_raw(server).unwrap(), Signal::KILL).unwrap();
    for port in first..first + 3 {
        weft_servers::eventually("the goods are served", async || {
            get(at(port), "/api/products").await.status == 200
        })
        .await;
    }
    for port in first..first + 3 {
        let page = get(at(port), "/").await;
        assert_eq!(page.status, 200, "{}", said());
        let products = get(at(port), "/api/products").await;
        assert!(products.text().contains("hammock"), "{}", products.text());
    }
    drop(script);
    assert!(said().contains("draining"), "{}", said());
}
