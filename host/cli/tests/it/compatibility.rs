//! Support for components built for other hosts: WASI 0.3, Spin's and wasmCloud's interfaces, files and sockets.

mod commands;
mod files;
mod foreign;
mod import;
mod interpreters;
mod otel;
mod sharing;
mod spin;
mod spin_import;
mod wasi_0_3;
mod wasmcloud;

use std::io::{self, Write as _};
use std::net::{Shutdown, TcpListener};

use crate::security::secrets::put;
use crate::support::guests::SERVICE;
use crate::support::{AppFile, Weft, assert_has, guest};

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

#[tokio::test]
async fn most_specific_list_alone_decides_about_a_request() {
    let ports = [greeter(), greeter()];
    let [own, other] = ports.map(|port| format!("{{ allow: ['http://127.0.0.1:{port}'] }}"));
    for (links, allows_other) in [
        (format!("wasi:http/client: {own}, wasi:http: {other}"), false),
        (
            format!("wasi:http/client: {own}, wasi:http/outgoing-handler: {other}"),
            false,
        ),
        (format!("wasi:http: {own}, wasi:sockets: {other}"), false),
        (
            format!("wasi:http/outgoing-handler: {own}, wasi:sockets: {other}"),
            true,
        ),
    ] {
        let weft = serve(&service("", &links));
        for (port, is_allowed) in ports.into_iter().zip([true, allows_other]) {
            let answer = ask(&weft, &format!("/fetch/127.0.0.1:{port}/"), "").await;
            assert_eq!(!answer.contains("Denied"), is_allowed, "{links}: {answer}");
        }
        if !allows_other {
            let key = links.split_once(": ").unwrap().0;
            weft.wait_for_log(&format!("with a link of {key}: ")).await;
            weft.cli(&["link", "delete", "web", key]).await;
            for port in ports {
                assert_has(
                    &ask(&weft, &format!("/fetch/127.0.0.1:{port}/"), "").await,
                    "Denied",
                );
            }
        }
    }
}
