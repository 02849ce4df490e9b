//! Outgoing requests, files and sockets, by WASI 0.3.

use std::error::Error;

use wasip3::filesystem::preopens::get_directories;
use wasip3::filesystem::types::{DescriptorFlags, OpenFlags, PathFlags};
use wasip3::http::types::{Fields, Request, Response, Scheme};
use wasip3::sockets::ip_name_lookup::resolve_addresses;
use wasip3::sockets::types::{IpAddress, IpAddressFamily, IpSocketAddress, Ipv4SocketAddress, TcpSocket};
use wasip3::wit_future;
use weft_async_support::{stream_of, text_of};

type Text = Result<String, Box<dyn Error>>;

/// Posts `ping` to `AUTHORITY/PATH`, and returns the response's body.
pub(crate) async fn fetch(target: &str) -> Text {
    let (authority, path) = target.split_at(target.find('/').ok_or("no path")?);
    let (request, _) = Request::new(
        Fields::new(),
        Some(stream_of("ping")),
        wit_future::new(|| Ok(None)).1,
        None,
    );
    request
        .set_method(&wasip3::http::types::Method::Post)
        .and(request.set_scheme(Some(&Scheme::Http)))
        .and(request.set_authority(Some(authority)))
        .and(request.set_path_with_query(Some(path)))
        .map_err(|()| "no URL")?;
    let response = wasip3::http::client::send(request).await?;
    Ok(text_of(Response::consume_body(response, wit_future::new(|| Ok(())).1).0).await)
}

pub(crate) async fn file(path: String) -> Text {
    let (root, _) = get_directories().pop().ok_or("no files")?;
    let file = root
        .open_at(
            PathFlags::SYMLINK_FOLLOW,
            path,
            OpenFlags::empty(),
            DescriptorFlags::READ,
        )
        .await?;
    Ok(text_of(file.read_via_stream(0).0).await)
}

/// Lists the root folder, after leaving `unread` listings of it open.
pub(crate) async fn list(unread: u32) -> Text {
    let (root, _) = get_directories().pop().ok_or("no files")?;
    let _unread: Vec<_> = (0..unread).map(|_| root.read_directory()).collect();
    let entries = root.read_directory().0.collect().await;
    let mut names: Vec<_> = entries
        .iter()
        .map(|entry| format!("{} {:?}", entry.name, entry.type_))
        .collect();
    names.sort();
    Ok(names.join(", "))
}

/// Returns what `HOST:PORT` sends.
pub(crate) async fn tcp(target: &str) -> Text {
    let (host, port) = target.split_once(':').ok_or("no port")?;
    let address = resolve_addresses(host.to_owned())
        .await?
        .into_iter()
        .find_map(|address| match address {
            IpAddress::Ipv4(address) => Some(address),
            IpAddress::Ipv6(_) => None,
        });
    let socket = TcpSocket::create(IpAddressFamily::Ipv4)?;
    socket
        .connect(IpSocketAddress::Ipv4(Ipv4SocketAddress {
            port: port.parse()?,
            address: address.ok_or("no address")?,
        }))
        .await?;
    Ok(text_of(socket.receive().0).await)
}
