//! Gets the problems of a lattice, for `weft top`, `weft doctor` and the console.

use bytes::Bytes;
use futures::FutureExt as _;
use http::{Request, StatusCode};
use tokio::sync::OnceCell;
use weft_api::ops;
use weft_api::problems::Problems;
use weft_host::problems::collect;

use super::admin::{Endpoint, read_body, read_json};
use super::lattice::LatticeConnection;
use crate::failure::Failure;

/// Asks a host for the problems. A host of Weft 0.3 or older lacks that route, so the same rules are then applied here.
pub(crate) async fn fetch(
    endpoint: &Endpoint,
    connection: &OnceCell<LatticeConnection>,
) -> Result<Problems, Failure> {
    let get = |path: String| {
        let read = async |response: http::Response<_>| Ok((response.status(), read_body(response).await?));
        endpoint.exchange(Request::get(path), Bytes::new(), Some(connection), read)
    };
    let (status, body) = get(ops::LIST_PROBLEMS.request().uri).await?;
    // An older host denies an unknown route to everyone but admins.
    if !matches!(status, StatusCode::NOT_FOUND | StatusCode::FORBIDDEN) {
        return read_json(status, &body);
    }
    // A client that may read nothing must not be told that nothing is wrong.
    let (status, body) = get(ops::LIST_CONDITIONS.request().uri).await?;
    read_json::<serde::de::IgnoredAny>(status, &body)?;
    Ok(collect(&|path| {
        get(path)
            .map(|got| got.map_err(|failure| failure.message))
            .boxed()
    })
    .await)
}
