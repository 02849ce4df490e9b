//! Support for components built for other hosts: WASI 0.3, Spin's and wasmCloud's interfaces, files and sockets.

mod commands;
mod files;
mod foreign;
mod otel;
mod sharing;
mod spin;
mod spin_import;
mod wasi_0_3;
mod wasmcloud;

use std::io::{self, Write as _};
use std::net::{Shutdown, TcpListener};

use crate::apps::secrets::put;
use crate::support::guests::SERVICE;
use crate::support::{AppFile, Weft, guest};

/// An app whose actor `web` runs a guest at `/`, with these `keys`. `rest` follows it.
fn manifest(name: &str, keys: &str, rest: &str) -> String {
    format!(
        "apiVersion: weft/v1\nname: app\nroutes: [{{ actor: web }}]\nactors:\n  web: {{ component: {}, {keys} }}\n{rest}",
        guest(name).display()
    )
}

/// Like [`manifest`], for the guest `service`, which is linked to itself and has further `links`.
fn service(keys: &str, links: &str) -> String {
    manifest(
        SERVICE,
        &format!("links: {{ test:call: {{ actor: web }}, {links} }}, {keys}"),
        "",
    )
}

fn serve(manifest: &str) -> Weft {
    Weft::app(&AppFile::new(manifest), &[])
}

/// A host that serves an app which needs the secret `name`.
async fn serve_with_secret(app: &AppFile, name: &str, value: &str) -> Weft {
    let weft = Weft::start(&[], &[]);
    assert!(put(&weft, name, value).await.status.success());
    weft.cli(&["deploy", &app.arg()]).await;
    weft
}

/// The body of a response that must have the status 200.
async fn ask(weft: &Weft, path: &str, body: &str) -> String {
    let reply = weft.send("POST", path, body.to_owned()).await;
    assert_eq!(reply.status, 200, "{path}: {}", weft.log());
    reply.text().to_owned()
}

/// The port of a server that sends `hello` to each client.
fn greeter() -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    std::thread::spawn(move || {
        listener.incoming().flatten().for_each(|mut client| {
            // Closing with unread bytes would reset the connection.
            let _ = client
                .write_all(b"hello")
                .and_then(|()| client.shutdown(Shutdown::Write))
                .and_then(|()| io::copy(&mut client, &mut io::sink()));
        })
    });
    port
}
