//! Overlaps the round trips of different tables.

use futures::{StreamExt as _, TryStreamExt as _, stream};
use weft_capabilities::TablesError;

/// The number of tables at once while actors use the same pool, which has ten connections by default.
pub(super) const BESIDE_ACTORS: usize = 4;
/// The number of tables at once while the statements of actors are paused.
pub(super) const ALONE: usize = 10;

/// Runs up to `at_once` of `steps` at a time, and returns their results in order. The first error cancels the other steps.
pub(super) async fn overlap<T>(
    at_once: usize,
    steps: Vec<impl Future<Output = Result<T, TablesError>>>,
) -> Result<Vec<T>, TablesError> {
    // A large table must not keep the following tables from starting.
    let mut numbered = Vec::new();
    for (at, step) in steps.into_iter().enumerate() {
        numbered.push(async move { step.await.map(|result| (at, result)) });
    }
    let mut results: Vec<_> = stream::iter(numbered)
        .buffer_unordered(at_once)
        .try_collect()
        .await?;

    results.sort_by_key(|(at, _)| *at);
    Ok(results.into_iter().map(|(_, result)| result).collect())
}
