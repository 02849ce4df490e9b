//! Finds mistakes in the options of routes that the manifest alone does not show.

use std::collections::BTreeSet;

use futures::{StreamExt as _, stream};
use weft_compose::{Manifest, RouteRecord};
use weft_web::jwt::KeySet;

use super::{Context, DeployError};
use crate::desired::Desired;

/// How many sets of keys a deploy fetches at once.
const FETCHES_MAX: usize = 16;

/// Refuses to give a running app a new `jwks` URL without usable keys, because all requests of that route would fail.
pub(super) async fn check_new_keys(
    context: &Context,
    manifest: &Manifest,
    desired: &Desired,
) -> Result<(), DeployError> {
    let url = |route: &RouteRecord| Some(route.options.jwt.as_ref()?.jwks.clone());
    let mut urls: BTreeSet<_> = manifest.routes().filter_map(url).collect();
    if urls.is_empty() || !desired.apps.contains_key(&manifest.app.value) {
        return Ok(());
    }
    for known in desired
        .all_routes()
        .filter(|route| route.app == manifest.app.value)
        .filter_map(url)
    {
        urls.remove(&known);
    }
    let mut fetches = stream::iter(urls)
        .map(|url| async move {
            (
                KeySet::check(context.clients.http.clone(), url.clone()).await,
                url,
            )
        })
        .buffered(FETCHES_MAX);
    while let Some((result, url)) = fetches.next().await {
        result.map_err(|reason| DeployError::refused(format!(
            "the keys at {url} can't be used: {reason}. Correct `jwt.jwks`, or deploy with --immediate if the route may \
                 answer with 503 until the keys are available"
        )))?;
    }
    Ok(())
}
