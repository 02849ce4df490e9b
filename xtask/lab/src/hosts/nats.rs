//! Clusters and regions of NATS servers. Their configurations, data and logs stay in a folder of the run.

use std::path::Path;
use std::time::Duration;

use weft_servers::{Nats, Proxy, free_port, wait_for};

/// Starts a server whose files in `folder` are called `name`. `more` is added to its configuration.
pub(crate) fn single(folder: &Path, name: &str, more: &str) -> Nats {
    Nats::start_named(folder, name, &format!("server_name: {name}\n{more}"))
}

/// Starts a cluster with JetStream whose servers do not advertise each other, so that a host uses only the addresses that it is
/// given.
pub(crate) fn cluster(folder: &Path, count: usize) -> Vec<Nats> {
    let ports: Vec<_> = (0..count).map(|_| free_port()).collect();
    let routes: Vec<_> = ports
        .iter()
        .map(|port| format!("\"nats://127.0.0.1:{port}\""))
        .collect();
    let routes = routes.join(", ");

    let servers = (1..).zip(ports).map(|(number, port)| {
        let name = format!("nats{number}");
        let cluster = format!(
            "cluster {{ name: weft, listen: \"127.0.0.1:{port}\", no_advertise: true, routes: [{routes}] }}\n\
             jetstream {{ store_dir: \"{}\", sync_interval: always }}",
            folder.join(&name).display()
        );
        single(folder, &name, &cluster)
    });
    servers.collect()
}

/// Starts a server for each region, joined by gateways.
pub(crate) fn regions(folder: &Path, names: &[&str]) -> Vec<Nats> {
    let ports: Vec<_> = names.iter().map(|_| free_port()).collect();
    gateways(folder, names, &ports, &ports)
}

/// Like [`regions`], but each gateway is reached only through a proxy, which delays each direction by `delay`.
pub(crate) fn distant_regions(folder: &Path, names: &[&str], delay: Duration) -> (Vec<Nats>, Vec<Proxy>) {
    let ports: Vec<_> = names.iter().map(|_| free_port()).collect();
    let proxies: Vec<_> = ports.iter().map(|port| Proxy::with_delay(*port, delay)).collect();
    let advertised: Vec<_> = proxies.iter().map(Proxy::port).collect();
    (gateways(folder, names, &ports, &advertised), proxies)
}

fn gateways(folder: &Path, names: &[&str], ports: &[u16], advertised: &[u16]) -> Vec<Nats> {
    let regions = || names.iter().zip(advertised);
    let all: Vec<_> = regions()
        .map(|(name, port)| format!("{{ name: {name}, url: \"nats://127.0.0.1:{port}\" }}"))
        .collect();

    let servers = regions().zip(ports).map(|((name, advertised), port)| {
        let gateway = format!(
            "gateway {{ name: {name}, listen: \"127.0.0.1:{port}\", advertise: \"127.0.0.1:{advertised}\", gateways: [{}] }}",
            all.join(", ")
        );
        single(folder, name, &gateway)
    });
    let servers: Vec<_> = servers.collect();

    let is_connection =
        |line: &&str| line.contains("Outbound gateway connection") && line.ends_with("registered");
    for server in &servers {
        wait_for("the gateways connect", || {
            server.log().lines().filter(is_connection).count() + 1 >= names.len()
        });
    }
    servers
}
