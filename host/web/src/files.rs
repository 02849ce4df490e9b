//! Serves static files.
//!
//! A request's path is only looked up in a map, and never opened, so no request can leave the files. Responses have no
//! `Last-Modified`, because a rollback brings back older content and all hosts must agree. The entity tag is a digest instead.

mod conditions;
mod immutable;
mod names;
mod rules;

use std::collections::HashMap;
use std::sync::{Arc, LazyLock, OnceLock};
use std::time::{Duration, SystemTime};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use http::header::*;
use http::{Method, Response, StatusCode, Uri};
use percent_encoding::percent_decode_str;
use weft_compose::trigger::route::normal_path;
use weft_compose::{AppName, RouteRecord};
use weft_util::budget::Turns;

use self::conditions::Selection;
pub use self::immutable::Immutable;
pub use self::names::is_hidden;
pub use self::rules::{Compiled, RuleFile};
use self::rules::{Rules, TooLong};
use crate::compress::{self, Coding};
use crate::headers::items;
use crate::overrides::Overrides;
use crate::paths;

/// The longest file that is compressed, because compressed copies stay in memory.
const COMPRESSED_LEN_MAX: usize = 32 << 20;
/// How long a request waits for the first compression of a file, before it gets the file uncompressed.
const COMPRESS_WAIT: Duration = Duration::from_secs(2);
/// Files are compressed one at a time, so that each is compressed once and requests keep the other processors.
static COMPRESSING: LazyLock<Turns> = LazyLock::new(|| Turns::new(1, 1));

/// One version of a route's files.
pub struct Site {
    files: HashMap<Arc<str>, Arc<File>>,
    rules: Rules,
}

struct File {
    path: Arc<str>,
    plain: Representation,
    /// The copy in each [`Coding`], which is made at its first request. `None` if compression does not help.
    compressed: [OnceLock<Option<Representation>>; 2],
    content_type: HeaderValue,
    is_compressible: bool,
    /// Whether its name or its folder says that its content never changes.
    is_hashed: bool,
}

struct Representation {
    content: Bytes,
    tag: HeaderValue,
}

impl Representation {
    fn new(content: Bytes) -> Self {
        let digest = ring::digest::digest(&ring::digest::SHA256, &content);
        let tag = format!("\"{}\"", URL_SAFE_NO_PAD.encode(&digest.as_ref()[..15]));
        Self {
            content,
            tag: tag.try_into().expect("base64 is valid in a header"),
        }
    }
}

impl Site {
    /// Indexes files by their relative paths. This reads all contents, so call it on a thread that may block.
    pub fn new<'f>(files: impl Iterator<Item = (&'f str, Bytes)>) -> Self {
        let (hidden, files): (Vec<_>, Vec<_>) = files.partition(|(path, _)| is_hidden(path));
        let mut rules = Rules::default();
        for file in RuleFile::ALL {
            let stored = hidden
                .iter()
                .find(|(path, text)| *path == file.stored_path() && text.len() <= RuleFile::LEN_MAX);
            if let Some((_, text)) = stored {
                rules.add(file, &String::from_utf8_lossy(text));
            }
        }
        let hashed = names::hashed(files.iter().map(|(path, _)| *path));
        let files = files.into_iter().map(|(path, content)| {
            let file = File::new(path, content, hashed.contains(path));
            (file.path.clone(), Arc::new(file))
        });
        Self {
            files: files.collect(),
            rules,
        }
    }

    /// Whether the file at this relative path is served.
    pub fn contains(&self, path: &str) -> bool {
        self.files.contains_key(path)
    }

    /// The changes of the rules for `path`. Cloudflare serves a page only at its short path, so those rules apply to its file too.
    fn headers(&self, host: &str, path: &str) -> Result<Overrides, TooLong> {
        let of_folder = path
            .strip_suffix("index.html")
            .filter(|folder| folder.ends_with('/'));
        let short = of_folder.or_else(|| path.strip_suffix(".html"));
        self.rules.headers(host, [path].into_iter().chain(short))
    }

    /// The file, the line and the pattern of each compiled rule.
    pub fn rules(&self) -> impl Iterator<Item = (RuleFile, usize, &str)> {
        self.rules.sources()
    }
}

impl File {
    fn new(path: &str, content: Bytes, is_hashed: bool) -> Self {
        let media_type =
            names::type_without_extension(path, &content).unwrap_or_else(|| names::media_type(path));
        // Text in another encoding has to declare that encoding itself.
        let is_utf8 = media_type.starts_with("text/") && str::from_utf8(&content).is_ok();
        let content_type = format!("{media_type}{}", if is_utf8 { "; charset=utf-8" } else { "" });
        Self {
            content_type: content_type
                .try_into()
                .expect("a media type is valid in a header"),
            is_compressible: compress::is_compressible(media_type)
                && (compress::LEN_MIN..=COMPRESSED_LEN_MAX).contains(&content.len()),
            path: path.into(),
            is_hashed,
            compressed: Default::default(),
            plain: Representation::new(content),
        }
    }

    async fn compressed(self: &Arc<Self>, app: &AppName, coding: Coding) -> Option<&Representation> {
        let copy = &self.compressed[coding as usize];
        if copy.get().is_none() {
            let file = self.clone();
            let compress = async move {
                let turn = COMPRESSING.take(app.as_str()).await;
                tokio::task::spawn_blocking(move || {
                    let _turn = turn;
                    file.compressed[coding as usize]
                        .get_or_init(|| coding.compress(&file.plain.content, 9).map(Representation::new));
                })
                .await
            };
            let _ = Box::pin(tokio::time::timeout(COMPRESS_WAIT, compress)).await;
        }
        copy.get()?.as_ref()
    }
}

/// The files of another revision, of which only the code and the immutable files are served.
pub struct OtherSite {
    /// The files.
    pub site: Arc<Site>,
    /// The files that were immutable in that revision.
    pub immutable: Immutable,
    /// The time from which none is served.
    pub until: Option<SystemTime>,
}

/// The files of a route, and its settings.
pub struct FileServer {
    /// The app of the route.
    pub app: AppName,
    /// The files of the route's revision.
    pub site: Arc<Site>,
    /// The files of other revisions.
    pub others: Vec<OtherSite>,
    /// The routes with `jwt` in both revisions of a rollout. The files of other revisions are not served at their paths.
    pub guarded: Vec<RouteRecord>,
    /// The file for pages that do not exist.
    pub fallback: Option<String>,
    /// The files that never change.
    pub immutable: Immutable,
    /// Whether files are sent compressed.
    pub compresses: bool,
    /// Whether only the client's own cache may store responses.
    pub is_private: bool,
}

/// Why no file is served.
#[derive(Debug, PartialEq, Eq)]
pub enum NoFile {
    /// The method is neither GET nor HEAD.
    Method,
    /// No file has the path.
    Missing,
    /// The site's rules would turn the path into too long a header.
    TooLong,
}

impl From<TooLong> for NoFile {
    fn from(_: TooLong) -> Self {
        Self::TooLong
    }
}

impl FileServer {
    /// Answers a request that matched the route with the path `route`. The response to HEAD still has its content.
    ///
    /// # Errors
    /// [`NoFile`].
    pub async fn respond(
        &self,
        route: &str,
        method: &Method,
        uri: &Uri,
        request: &HeaderMap,
    ) -> Result<Response<Bytes>, NoFile> {
        let rest = paths::below(route, uri.path());
        let prefix = &uri.path()[..uri.path().len() - rest.len()];
        let in_site = if rest.is_empty() { "/" } else { rest };
        if let Some((status, location)) = self.site.rules.redirect((prefix, in_site), uri.query())? {
            let response = Response::builder()
                .status(status)
                .header(LOCATION, location.into_bytes());
            return response.body(Bytes::new()).map_err(|_| NoFile::Missing);
        }

        if method != Method::GET && method != Method::HEAD {
            return Err(NoFile::Method);
        }

        let mut without_range;
        let request = if method == Method::HEAD {
            // Only GET has ranges (RFC 9110, section 14.2).
            without_range = request.clone();
            without_range.remove(RANGE);
            &without_range
        } else {
            request
        };

        let host = paths::host(uri, request).unwrap_or_default();
        let decoded = percent_decode_str(rest)
            .decode_utf8()
            .map_err(|_| NoFile::Missing)?;
        // An escaped slash does not separate the segments of routes, so it must not separate folders either.
        let has_escaped_slash =
            decoded.len() != rest.len() && decoded.matches('/').count() != rest.matches('/').count();
        let path = decoded.trim_prefix('/');

        let files = &self.site.files;
        let own = self
            .find(path, rest)
            .map(|file| (&*self.site, &self.immutable, file));
        let found = own.or_else(|| self.find_in_others(host, uri.path(), path));
        if let Some((site, immutable, file)) = found.filter(|_| !has_escaped_slash) {
            let changes = site.headers(host, in_site)?;
            let response = self.send(file, immutable.covers(file), &changes, request).await;
            return Ok(self.changed(response, &changes));
        }

        let index = files.get(format!("{decoded}/index.html").get(1..).unwrap_or_default());
        if let Some(index) = index.filter(|_| !has_escaped_slash) {
            let with_slash = format!("{in_site}/");
            // A rule that removes the final slash would send the client back.
            if self
                .site
                .rules
                .redirect((prefix, &with_slash), None)?
                .is_some_and(|(_, target)| target == uri.path())
            {
                let changes = self.site.headers(host, in_site)?;
                return Ok(self.changed(self.send(index, false, &changes, request).await, &changes));
            }

            // The relative links of a folder's page need the final slash.
            let location = paths::location("/", &format!("{}/", uri.path()), uri.query());
            let response = Response::builder()
                .status(StatusCode::MOVED_PERMANENTLY)
                .header(LOCATION, location.into_bytes())
                .header(CACHE_CONTROL, "no-cache");
            return response.body(Bytes::new()).map_err(|_| NoFile::Missing);
        }

        // A script or an image that is missing must not receive a page.
        let is_page = !names::has_extension(path)
            || items(request, ACCEPT).any(|accepted| accepted.starts_with("text/html"));
        // Programs take any answer below `/.well-known/` for a yes.
        let is_well_known = path.split('/').any(|name| name == ".well-known");
        let fallback = self
            .fallback
            .as_deref()
            .filter(|_| is_page && !is_hidden(path) && !is_well_known);
        let changes = self.site.headers(host, in_site)?.for_fallback();
        if let Some(file) = fallback.and_then(|name| files.get(name)) {
            let response = self.send(file, false, &changes, request).await;
            return Ok(self.changed(response, &changes));
        }

        let page = files.get("404.html").ok_or(NoFile::Missing)?;
        let mut response = self.send(page, false, &changes, &HeaderMap::new()).await;
        *response.status_mut() = StatusCode::NOT_FOUND;
        response.headers_mut().remove(ETAG);
        response.headers_mut().remove(ACCEPT_RANGES);
        Ok(self.changed(response, &changes))
    }

    fn changed(&self, mut response: Response<Bytes>, changes: &Overrides) -> Response<Bytes> {
        changes.apply(&mut response, self.is_private);
        response
    }

    /// The path with the file's full name, if `path` is a short form such as `/about` or `/about/`.
    pub fn full_path(&self, route: &str, path: &str) -> Option<String> {
        let name = percent_decode_str(paths::below(route, path).strip_prefix('/')?)
            .decode_utf8()
            .ok()?;
        let suffix = if path.ends_with('/') {
            "index.html"
        } else {
            ".html"
        };
        (!self.site.contains(&name) && self.site.contains(&format!("{name}{suffix}")))
            .then(|| format!("{path}{suffix}"))
    }

    /// Finds the file for the decoded `path`. `rest` is that path as the client wrote it.
    fn find(&self, path: &str, rest: &str) -> Option<&Arc<File>> {
        let files = &self.site.files;
        if rest.ends_with('/') {
            return files.get(&*format!("{path}index.html"));
        }
        files.get(path).or_else(|| files.get(&*format!("{path}.html")))
    }

    /// Finds the file `path` in another revision. `requested` is the whole path of the request.
    fn find_in_others(
        &self,
        host: &str,
        requested: &str,
        path: &str,
    ) -> Option<(&Site, &Immutable, &Arc<File>)> {
        let requested = normal_path(requested);
        if self.guarded.iter().any(|route| route.may_cover(&requested)) {
            return None;
        }
        let mut others = self
            .others
            .iter()
            .filter(|other| other.until.is_none_or(|until| SystemTime::now() < until));
        let (other, file) = others.find_map(|other| Some((other, other.site.files.get(path)?)))?;
        other
            .site
            .outlives_deploy(host, file, &other.immutable)
            .then_some((&other.site, &other.immutable, file))
    }

    async fn send(
        &self,
        file: &Arc<File>,
        is_immutable: bool,
        changes: &Overrides,
        request: &HeaderMap,
    ) -> Response<Bytes> {
        let mut response = Response::new(Bytes::new());
        let mut headers = HeaderMap::with_capacity(12);

        let mut compressed = None;
        // A rule may say that the file itself is compressed.
        let is_encoded = changes.changes(&CONTENT_ENCODING) || names::is_gzip(&file.path);
        if self.compresses
            && file.is_compressible
            && !is_encoded
            && changes.caches_with("no-transform") != Some(true)
        {
            headers.insert(VARY, const { HeaderValue::from_static("accept-encoding") });
            // Clients that ask for a range mean the bytes of the file itself.
            if let Some(coding) = Coding::preferred(request).filter(|_| !request.contains_key(RANGE)) {
                compressed = file
                    .compressed(&self.app, coding)
                    .await
                    .map(|copy| (coding, copy));
            }
        }

        let Representation { content, tag } = compressed.map_or(&file.plain, |(_, copy)| copy);
        headers.insert(ETAG, tag.clone());
        let selection = conditions::select(request, tag, content.len());
        *response.status_mut() = selection.status();

        let caching = match (
            is_immutable && !response.status().is_client_error(),
            self.is_private,
        ) {
            (true, false) => "public, max-age=31536000, immutable",
            (true, true) => "private, max-age=31536000, immutable",
            (false, false) => "no-cache",
            (false, true) => "private, no-cache",
        };
        headers.insert(CACHE_CONTROL, HeaderValue::from_static(caching));

        if let Some(range) = selection.content_range(content.len()) {
            headers.insert(CONTENT_RANGE, range);
        }
        if let Selection::Whole(range) | Selection::Part(range) = selection {
            headers.insert(CONTENT_TYPE, file.content_type.clone());
            headers.insert(ACCEPT_RANGES, const { HeaderValue::from_static("bytes") });
            headers.insert(
                X_CONTENT_TYPE_OPTIONS,
                const { HeaderValue::from_static("nosniff") },
            );
            if let Some((coding, _)) = compressed {
                headers.insert(CONTENT_ENCODING, HeaderValue::from_static(coding.name()));
            } else if names::is_gzip(&file.path) {
                headers.insert(CONTENT_ENCODING, HeaderValue::from_static(Coding::Gzip.name()));
            }
            *response.body_mut() = content.slice(range);
        }

        *response.headers_mut() = headers;
        response
    }
}
