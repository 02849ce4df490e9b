//! The servers that an actor names by address: whether it may reach them, and its pools of connections.
//!
//! A pool connects only to addresses that were checked, and is found by them. So neither a changed link nor a changed
//! name leads to a connection that is not allowed. Actors share no pool.

use std::any::Any;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use weft_compose::fault::excerpt;

use crate::bindings::sockets::log_denial;
use crate::digest::Digest;
use crate::invocation::Call;
use crate::link::NameIndex;

/// Pools of one actor. The least recently used one gives way.
const POOLS_MAX: usize = 8;
/// A pool that is not used for so long closes its connections, before routers forget them.
const IDLE_MAX: Duration = Duration::from_secs(60);
/// The longest address, with its user, password and options.
pub(super) const ADDRESS_LEN_MAX: usize = 4 << 10;

/// The pools of one actor, the least recently used first.
#[derive(Default)]
pub(crate) struct Servers(Mutex<Vec<Pool>>);

struct Pool {
    key: Digest,
    pool: Arc<dyn Any + Send + Sync>,
    used: Instant,
}

impl Servers {
    fn pools(&self) -> MutexGuard<'_, Vec<Pool>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The pool for `settings`, which must include the resolved addresses. `make` may block.
    pub(super) async fn pool<T: Any + Send + Sync>(
        &self,
        settings: String,
        make: impl FnOnce() -> Result<T, String> + Send + 'static,
    ) -> Result<Arc<T>, String> {
        let key = Digest::of(settings.as_bytes());
        let find = |pools: &mut Vec<Pool>| {
            let found = pools.remove(pools.iter().position(|pool| pool.key == key)?).pool;
            pools.push(Pool {
                key,
                pool: found.clone(),
                used: Instant::now(),
            });
            found.downcast().ok()
        };
        if let Some(found) = find(&mut self.pools()) {
            return Ok(found);
        }
        let made = Arc::new(
            tokio::task::spawn_blocking(make)
                .await
                .map_err(|error| error.to_string())??,
        );
        let mut pools = self.pools();
        Ok(find(&mut pools).unwrap_or_else(|| {
            if pools.len() == POOLS_MAX {
                pools.remove(0);
            }
            pools.push(Pool {
                key,
                pool: made.clone(),
                used: Instant::now(),
            });
            made
        }))
    }

    pub(crate) fn sweep(&self, now: Instant) {
        self.pools().retain(|pool| now < pool.used + IDLE_MAX);
    }
}

/// Why an actor does not reach a server.
#[derive(Debug, thiserror::Error)]
pub(super) enum Unreachable {
    #[error("address {0} is not permitted")]
    Denied(String),
    #[error(transparent)]
    Unknown(weft_http::HttpError),
}

/// The addresses of a server that the actor may connect to, sorted.
pub(super) async fn addresses(
    call: &Call,
    scheme: &str,
    host: &str,
    port: u16,
) -> Result<Vec<SocketAddr>, Unreachable> {
    let named = || format!("{scheme}://{}:{port}", excerpt(host));
    let link = call.target().links.by(NameIndex::DEFAULT).http.as_ref();
    let Some(link) = link.filter(|link| link.lists(scheme, host, port)) else {
        log_denial(&call.actor, &named());
        return Err(Unreachable::Denied(named()));
    };
    let mut found = link.client.resolve(host).await.map_err(Unreachable::Unknown)?;
    found.sort();
    let found = found.into_iter().map(|address| SocketAddr::new(address, port));
    let (allowed, private): (Vec<_>, Vec<_>) = found.partition(|address| link.may_reach(scheme, *address));
    if let ([], [private, ..]) = (&allowed[..], &private[..]) {
        log_denial(&call.actor, &format!("{scheme}://{private}"));
        return Err(Unreachable::Denied(named()));
    }
    Ok(allowed)
}
