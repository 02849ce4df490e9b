//! Responses with a JSON object on each line, merged from several hosts.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::http::header::CONTENT_TYPE;
use axum::http::{Request, StatusCode};
use axum::response::{IntoResponse as _, Response};
use bytes::{Bytes, BytesMut};
use futures::FutureExt as _;
use futures::stream::{self, BoxStream, StreamExt as _};
use http_body_util::BodyExt as _;
use serde_json::{Value, json};
use weft_api::protocol::HOST_TARGET;
use weft_compose::HostName;
use weft_control_plane::view::Member;
use weft_mesh::{Mesh, NAMESPACE};

use super::lattice;
use crate::admin::Admin;
use crate::admin::security::access::Sender;
use crate::admin::security::scope::Scope;

/// How long another host may take to start its response.
const HOST_RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
/// Other hosts that are read for one response, each over its own stream.
const HOSTS_MAX: usize = 64;
/// Longest line that is accepted from another host, in bytes. Hosts cut guests' lines far below this.
const LINE_LEN_MAX: usize = 1 << 20;
/// After this idle time, an empty line is sent as a keep-alive, because only a write reveals a disconnected reader.
const KEEP_ALIVE: Duration = Duration::from_secs(10);

/// The interval at which a stream looks for hosts that have started.
const NEW_HOSTS_INTERVAL: Duration = Duration::from_secs(1);

/// Lines, each with its line break.
pub(crate) type Lines = BoxStream<'static, Bytes>;

/// Builds a response that streams `lines`. If `follows` is set, the stream ends when this host drains.
pub(crate) fn respond(admin: &Admin, follows: bool, lines: Lines) -> Response {
    let lines = lines.map(Ok::<_, Infallible>);
    let body = if follows {
        Body::from_stream(lines.take_until(admin.shutdown.drain.clone().cancelled_owned()))
    } else {
        Body::from_stream(lines)
    };
    ([(CONTENT_TYPE, "application/x-ndjson")], body).into_response()
}

/// How lines are read from other hosts.
#[derive(Clone)]
pub(crate) struct Remote {
    /// The name of the stream in warnings, such as `log`.
    pub(crate) what: &'static str,
    pub(crate) follows: bool,
    pub(crate) scope: Scope,
    pub(crate) sender: Sender,
}

impl Remote {
    /// The lines of this host and of all others, in the order in which they arrive.
    pub(crate) fn with_others(
        &self,
        mesh: &Arc<Mesh>,
        own: Lines,
        path: impl Fn(&HostName) -> String,
    ) -> Lines {
        let members = mesh.members();
        let names = members.iter().filter_map(|member| member.host.name.parse().ok());
        let mut others: Vec<HostName> = names.filter(|name| *name != mesh.name).collect();
        others.dedup();
        let mut all = vec![own];
        if let Some(beyond @ 1..) = others.len().checked_sub(HOSTS_MAX) {
            let text =
                format!("{beyond} more hosts are not included: select a host by name to see its output");
            all.push(stream::iter([line(&warning(&text), Some(mesh.name.as_str()))]).boxed());
        }
        all.extend(
            others
                .into_iter()
                .take(HOSTS_MAX)
                .map(|host| self.lines(mesh, path(&host), host)),
        );
        stream::select_all(all).boxed()
    }

    /// The lines of the hosts that start or restart from now on. The stream never ends.
    pub(crate) fn of_later_hosts(
        &self,
        mesh: &Arc<Mesh>,
        path: impl Fn(&HostName) -> String + Send + 'static,
    ) -> Lines {
        // A host gets a new address each time that it starts.
        let address = |member: &Member| member.host.address.to_string();
        let remote = self.clone();
        let mesh = mesh.clone();
        let mut known: BTreeSet<String> = mesh.members().iter().map(address).collect();
        let checks = stream::repeat(()).then(|()| tokio::time::sleep(NEW_HOSTS_INTERVAL));
        let started = checks.flat_map(move |()| {
            let members = mesh.members();
            let before = std::mem::replace(&mut known, members.iter().map(address).collect());
            let started = members.iter().filter(|member| !before.contains(&address(member)));
            let hosts = started.filter_map(|member| member.host.name.parse::<HostName>().ok());
            let lines = hosts
                .filter(|host| *host != mesh.name)
                .map(|host| remote.lines(&mesh, path(&host), host));
            stream::iter(lines.collect::<Vec<_>>())
        });
        started.boxed().flatten_unordered(HOSTS_MAX).boxed()
    }

    /// The lines of another host. If reading fails, the last line says why.
    pub(crate) fn lines(&self, mesh: &Mesh, path: String, host: HostName) -> Lines {
        let Self {
            what,
            follows,
            scope,
            sender,
        } = self.clone();
        let group = mesh.host(&host);

        let mut request = Request::get(path)
            .header("host", "localhost")
            .header(lattice::FORWARDED, "+");
        if let Some(namespace) = scope.namespace() {
            request = request.header(NAMESPACE, namespace);
        }

        let lines = async move {
            let failed = |why: String| {
                let text = format!("the {what} of {host} can't be read: {why}");
                stream::iter([line(&warning(&text), Some(host.as_str()))]).boxed()
            };
            let (Some(reach), Ok(request)) = (group.reach(), request.body(Body::empty())) else {
                return failed("the host can't be reached".to_owned());
            };

            let asked = lattice::forward_to_host(&reach, HOST_TARGET, sender.as_str(), request);
            match tokio::time::timeout(HOST_RESPONSE_TIMEOUT, asked).await {
                Err(_) => failed(format!(
                    "the host did not respond within {} s",
                    HOST_RESPONSE_TIMEOUT.as_secs()
                )),
                Ok(answer) if answer.status() != StatusCode::OK => {
                    failed(format!("the host responded with status {}", answer.status()))
                }
                Ok(answer) => split_lines(answer.into_body(), what, host, follows),
            }
        };

        lines.flatten_stream().boxed()
    }
}

/// The lines of a body that `host` sends, without the empty ones.
fn split_lines(body: Body, what: &'static str, host: HostName, follows: bool) -> Lines {
    struct Reading {
        body: Body,
        read: BytesMut,
        over: bool,
    }

    let reading = Reading {
        body,
        read: BytesMut::new(),
        over: false,
    };
    let lines = stream::unfold((reading, host), move |(mut reading, host)| async move {
        loop {
            if reading.over {
                return None;
            }

            if let Some(end) = reading.read.iter().position(|byte| *byte == b'\n') {
                let line = reading.read.split_to(end + 1).freeze();
                if line.len() > 1 {
                    return Some((line, (reading, host)));
                }
                continue;
            }

            let ended = match reading.body.frame().await {
                Some(Ok(frame)) => {
                    if let Ok(data) = frame.into_data() {
                        reading.read.extend_from_slice(&data);
                    }
                    let too_long = reading.read.len() > LINE_LEN_MAX && !reading.read.contains(&b'\n');
                    too_long.then_some("has a line that is too long")
                }
                Some(Err(_)) => Some("was interrupted"),
                None if follows => Some("has ended: the host is draining"),
                None => return None,
            };

            if let Some(reason) = ended {
                reading.over = true;
                let text = format!("the {what} of {host} {reason}");
                let last = line(&warning(&text), Some(host.as_str()));
                return Some((last, (reading, host)));
            }
        }
    });
    lines.boxed()
}

/// Adds an empty line after each [`KEEP_ALIVE`] without lines.
pub(crate) fn with_keep_alive(lines: Lines) -> Lines {
    let lines = stream::unfold(lines, |mut lines| async move {
        match tokio::time::timeout(KEEP_ALIVE, lines.next()).await {
            Ok(line) => line.map(|line| (line, lines)),
            Err(_) => Some((Bytes::from_static(b"\n"), lines)),
        }
    });
    lines.boxed()
}

/// Formats an object as a line, with the name of its host if given.
pub(crate) fn line(json: &str, host: Option<&str>) -> Bytes {
    let named = host.and_then(|host| {
        let rest = json.strip_prefix('{')?;
        Some(format!("{{\"logged_by\":{},{rest}\n", Value::from(host)))
    });
    Bytes::from(named.unwrap_or_else(|| format!("{json}\n")))
}

pub(crate) fn warning(text: &str) -> Arc<str> {
    let timestamp = jiff::Timestamp::now().to_string();
    let line = json!({ "timestamp": timestamp, "level": "WARN", "target": "weft", "message": text });
    line.to_string().into()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn host() -> HostName {
        "h2".parse().unwrap()
    }

    #[test]
    fn forwarded_log_line_gets_the_name_of_its_host() {
        let named = line(r#"{"message":"hi","host":"h9"}"#, Some("h1"));
        let named: Value = serde_json::from_slice(&named).unwrap();
        assert_eq!(named, json!({ "logged_by": "h1", "message": "hi", "host": "h9" }));
        assert_eq!(line("{}", None), "{}\n");
    }

    #[tokio::test]
    async fn log_stream_of_another_host_is_split_into_lines_and_reports_its_end() {
        let pieces = ["{\"a\"", ":1}\n\n{\"b\":2}\n{", "\"c\":3}\n"].map(Ok::<_, Infallible>);
        let body = Body::from_stream(stream::iter(pieces));
        let lines: Vec<_> = split_lines(body, "log", host(), false).collect().await;
        assert_eq!(lines, ["{\"a\":1}\n", "{\"b\":2}\n", "{\"c\":3}\n"]);
        let body = Body::from_stream(stream::iter(pieces));
        let lines: Vec<_> = split_lines(body, "log", host(), true).collect().await;
        assert_eq!(lines.len(), 4);
        let last: Value = serde_json::from_slice(&lines[3]).unwrap();
        assert_eq!(last["message"], "the log of h2 has ended: the host is draining");
        let broken = [
            Ok(Bytes::from_static(b"{\"a\":1}\n{\"b\"")),
            Err(std::io::Error::other("gone")),
        ];
        let lines: Vec<_> = split_lines(Body::from_stream(stream::iter(broken)), "log", host(), false)
            .collect()
            .await;
        let last: Value = serde_json::from_slice(&lines[1]).unwrap();
        assert_eq!(last["message"], "the log of h2 was interrupted");
        let endless = stream::repeat(Ok::<_, Infallible>(Bytes::from(vec![b'x'; 64 << 10])));
        let lines: Vec<_> = split_lines(Body::from_stream(endless), "log", host(), true)
            .collect()
            .await;
        assert_eq!(lines.len(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn idle_log_stream_sends_empty_lines_as_keep_alive() {
        let begin = tokio::time::Instant::now();
        let mut lines = with_keep_alive(stream::pending().boxed());
        assert_eq!(lines.next().await.unwrap(), "\n");
        assert_eq!(begin.elapsed(), KEEP_ALIVE);
        assert!(with_keep_alive(stream::empty().boxed()).next().await.is_none());
    }
}
