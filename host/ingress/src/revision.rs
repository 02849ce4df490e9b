//! Chooses the revision for a request during a rollout, and keeps each client on the same revision.

use std::sync::Arc;

use http::header::{CACHE_CONTROL, SET_COOKIE};
use http::{HeaderName, HeaderValue, Request, Response};
use ipnet::IpNet;
use weft_compose::rollout::Affinity;
use weft_observability::metrics::{RequestResult, Upload};
use weft_runtime::entry::{CallEnding, Entry};
use weft_runtime::rollout::Split;
use weft_runtime::routes::{Route, Routes};
use weft_web::{ROLLOUT_COOKIE, cookie};

use super::body::ResponseBody;
use super::forwarded::Peer;

/// The header by which a client in a preview network names a revision.
const REVISION: HeaderName = HeaderName::from_static("weft-revision");

/// The revision that was chosen for a request.
pub(super) struct Choice<'s> {
    /// The route of the new revision, if that gets the request.
    pub(super) route: Option<&'s Route>,
    split: &'s Split,
    pub(super) entry: Option<Entry<'s>>,
    /// A header to add to the response.
    header: Option<(HeaderName, HeaderValue)>,
    /// The random number that stands for the client, if the request does not identify it.
    pub(super) draw: u32,
    upload: Option<Arc<Upload>>,
}

impl<'s> Choice<'s> {
    /// Chooses the revision for `request`. Clients in the networks `previews` can select a revision with a header, and
    /// those requests do not count towards the rollout. The messages of a WebSocket pass the same `draw`, so they stay together.
    pub(super) fn of<B>(
        split: &'s Split,
        peer: &Peer,
        previews: &[IpNet],
        request: &Request<B>,
        draw: u32,
    ) -> Self {
        let headers = request.headers();
        let may_preview = || {
            peer.client(headers)
                .is_some_and(|client| previews.iter().any(|net| net.contains(&client)))
        };
        let named = headers
            .get(REVISION)
            .and_then(|value| value.to_str().ok()?.parse::<u64>().ok());
        let route = split.routes.find(request);

        if let Some(named) = named.filter(|_| may_preview()) {
            let route = route.filter(|_| named == split.revision);
            return Self {
                route,
                split,
                entry: None,
                header: route.map(|_| (REVISION, named.into())),
                draw,
                upload: None,
            };
        }

        let mut header = None;
        let anonymous = format!("{draw:08x}");
        let takes = |client: Option<&[u8]>| split.takes(client.or(Some(anonymous.as_bytes())));
        let is_taken = match (&split.affinity, cookie(headers, ROLLOUT_COOKIE)) {
            _ if split.share.0 == 0 => false,
            (Affinity::Header(name), _) => takes(headers.get(name).map(HeaderValue::as_bytes)),
            (Affinity::Address, _) => {
                let client = peer.client(headers).map(|client| client.to_string());
                takes(client.as_ref().map(String::as_bytes))
            }
            (Affinity::Cookie, Some(client)) => takes(Some(client)),
            (Affinity::Cookie, None) => {
                let value = format!("{ROLLOUT_COOKIE}={anonymous}; Path=/; HttpOnly; SameSite=Lax");
                header = HeaderValue::try_from(value).ok().map(|value| (SET_COOKIE, value));
                takes(None)
            }
        };

        let upload = request.extensions().get();
        Self {
            route: route.filter(|_| is_taken),
            split,
            entry: route.map(|_| Entry::of_request(split, is_taken).with_upload(upload)),
            upload: upload.cloned(),
            header,
            draw,
        }
    }

    /// The routes of the new revision, if that gets the request.
    pub(super) fn new_routes(&self) -> Option<&'s Routes> {
        self.route.map(|_| &self.split.routes)
    }

    /// Counts the response for the rollout, and adds the affinity cookie or the revision header.
    pub(super) fn finish(self, result: RequestResult, response: &mut Response<ResponseBody>) {
        if let Some(entry) = self.entry {
            let ending = CallEnding::of_request(result);
            entry.finish(ending);
            if ending == CallEnding::Served {
                let stats = self.split.stats.clone();
                let is_new = self.route.is_some();
                response
                    .body_mut()
                    .on_error(self.upload, move || stats.add_error(is_new));
            }
        }
        // An immutable asset is equal in both revisions, and a shared cache would give its cookie to all clients.
        let is_immutable = || {
            response
                .headers()
                .get_all(CACHE_CONTROL)
                .iter()
                .flat_map(|line| line.as_bytes().split(|byte| *byte == b','))
                .any(|item| item.trim_ascii().eq_ignore_ascii_case(b"immutable"))
        };
        if let Some((name, value)) = self
            .header
            .filter(|(name, _)| name != SET_COOKIE || !is_immutable())
        {
            if name == SET_COOKIE {
                weft_web::overrides::keep_cookie_private(response.headers_mut());
            }
            // This fails only if the guest has filled the header map.
            let _ = response.headers_mut().try_append(name, value);
        }
    }
}
