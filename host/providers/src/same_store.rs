//! Finds out whether two stores are the same one, by writing a marker to one and looking for it in the other.
//!
//! Comparing configurations is not enough, because a new password, another host name or a proxy can lead to the same
//! store. A copy from a store into itself would delete its data.

use std::time::Duration;

use bytes::Bytes;
use tokio::time::{sleep, timeout};
use weft_capabilities::sql::{SqlError, SqlValue};
use weft_capabilities::{BlobError, BlobStore, Bucket, Container, KeyValue, KeyValueError, Sql, error_chain};
use weft_compose::ProviderName;

use crate::Backend;

/// How long both stores may take to answer.
const TIME_MAX: Duration = Duration::from_secs(10);
/// The pauses before each look for the marker. A store may answer reads from a replica that lags behind.
const PAUSES: [Duration; 3] = [
    Duration::ZERO,
    Duration::from_millis(50),
    Duration::from_millis(200),
];
/// The name of the bucket or container that holds a marker, or the start of that name.
const MARKER: &str = "weft-marker";

/// Why two stores could not be compared.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ComparisonError {
    /// A store has refused the marker, or has failed.
    #[error("{0}")]
    Store(String),
    /// A store did not respond in time.
    #[error("the old or the new store did not respond within {} s", TIME_MAX.as_secs())]
    Timeout,
}

/// Returns whether `known` and `new` are the same store. Only `new` is written to, within the app of `provider`, and the
/// marker is removed afterwards.
///
/// # Errors
/// Why one of the stores did not answer.
pub async fn is_same_store(
    known: &Backend,
    new: &Backend,
    provider: &ProviderName,
) -> Result<bool, ComparisonError> {
    let namespace = provider.namespace();
    let app = provider.app();
    let id = rand::random::<u64>() >> 1;

    let asked = async {
        match (known, new) {
            (Backend::KeyValue(known), Backend::KeyValue(new)) => {
                let bucket = Bucket::scoped(namespace, app, MARKER);
                has_same_keys(&**known, &**new, &bucket, &id.to_string())
                    .await
                    .map_err(|error| error_chain(&error))
            }
            (Backend::BlobStore(known), Backend::BlobStore(new)) => {
                let name = format!("{MARKER}-{id}");
                let ask = async |container| has_same_objects(&**known, &**new, &container?).await;
                // A store may permit only the containers of apps, or only shared ones.
                match ask(Container::scoped(namespace, app, &name)).await {
                    Err(error) => ask(Container::shared(&name))
                        .await
                        .map_err(|_| error_chain(&error)),
                    Ok(is_same) => Ok(is_same),
                }
            }
            (Backend::Sql(known), Backend::Sql(new)) => {
                let by_table = has_same_tables(&**known, &**new, id).await;
                // A role that may not create tables can still take a lock.
                match (by_table, has_same_locks(&**known, &**new, id).await) {
                    (Ok(true), _) | (_, Ok(true)) => Ok(true),
                    (Err(error), Err(_)) => Err(error_chain(&error)),
                    _ => Ok(false),
                }
            }
            _ => Ok(false),
        }
    };

    let answer = timeout(TIME_MAX, asked)
        .await
        .map_err(|_| ComparisonError::Timeout)?;
    answer.map_err(ComparisonError::Store)
}

/// Returns whether `look` finds the marker at one of its tries.
async fn appears<E, F: Future<Output = Result<bool, E>>>(look: impl Fn() -> F) -> Result<bool, E> {
    for pause in PAUSES {
        sleep(pause).await;
        if look().await? {
            return Ok(true);
        }
    }
    Ok(false)
}

async fn has_same_keys(
    known: &dyn KeyValue,
    new: &dyn KeyValue,
    bucket: &Bucket,
    key: &str,
) -> Result<bool, KeyValueError> {
    new.set(bucket, key, Bytes::from_static(b"1")).await?;
    let found = appears(|| known.exists(bucket, key)).await;
    new.delete(bucket, key).await?;
    found
}

async fn has_same_objects(
    known: &dyn BlobStore,
    new: &dyn BlobStore,
    container: &Container,
) -> Result<bool, BlobError> {
    // With `layout: plain`, every container exists, so the marker is an object.
    let object = container.object(MARKER)?;
    new.create_container(container).await?;
    let found = async {
        new.write(Some(&object)).await?.commit(&object).await?;
        let look = || async {
            match known.object_info(&object).await {
                Err(BlobError::NoSuchContainer | BlobError::NoSuchObject) => Ok(false),
                found => found.map(|_| true),
            }
        };
        appears(look).await
    };
    let found = found.await;
    new.delete_container(container).await?;
    found
}

/// Postgres is the only database that several configurations can name.
async fn has_same_tables(known: &dyn Sql, new: &dyn Sql, id: u64) -> Result<bool, SqlError> {
    const FIND: &str =
        "SELECT 1 FROM pg_catalog.pg_tables WHERE schemaname = current_schema() AND tablename = $1";
    let table = format!("weft_marker_{id}");
    new.execute(&format!("CREATE TABLE {table} ()"), Vec::new(), None)
        .await?;
    let found = appears(|| async {
        let found = known.query(FIND, vec![SqlValue::Text(table.clone())], None).await;
        found.map(|found| !found.rows.is_empty())
    });
    let found = found.await;
    new.execute(&format!("DROP TABLE {table}"), Vec::new(), None)
        .await?;
    found
}

/// Advisory locks are scoped to a database, so a conflict on one lock proves that both connections use the same
/// database.
async fn has_same_locks(known: &dyn Sql, new: &dyn Sql, id: u64) -> Result<bool, SqlError> {
    let lock = format!("SELECT pg_try_advisory_xact_lock({id}), current_schema()::text");
    let mut holding = new.begin(None).await?;
    let first = holding.query(&lock, Vec::new()).await?.rows.concat();
    let second = known.query(&lock, Vec::new(), None).await?.rows.concat();
    holding.rollback().await?;
    Ok(second.first() == Some(&SqlValue::Boolean(false)) && first.get(1) == second.get(1))
}
