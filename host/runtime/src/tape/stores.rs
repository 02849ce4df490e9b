//! Wraps the backends of a recorded actor's links, so that each operation is an exchange of the current tape.
//!
//! In a replay, the wrapped backends are empty stand-ins in memory, whose results are never used. Buckets, containers and
//! subjects are recorded without their scope.

use std::sync::Arc;

use futures::future::BoxFuture;
use weft_compose::DEFAULT_LINK;
use weft_values::recording::json::{Put, Take, With};

use super::{Effect, Exchange, current};

/// A backend, or a transaction of a backend, whose operations are recorded.
pub(crate) struct Taped<T> {
    inner: T,
    /// The name of the link, unless it is the default link.
    link: Option<Arc<str>>,
}

impl<T> Taped<T> {
    pub(crate) fn new(inner: T, link: &str) -> Arc<Self> {
        Arc::new(Self {
            inner,
            link: (link != DEFAULT_LINK).then(|| link.into()),
        })
    }

    fn exchange(
        &self,
        name: &'static str,
        effect: Effect,
        args: &[(&'static str, &dyn Put)],
    ) -> Option<Exchange> {
        let link = self.link.as_deref();
        let link = link.as_ref().map(|link| ("link", link as &dyn Put));
        Some(current()?.begin(
            name,
            effect,
            &With(|out| out.object(args.iter().copied().chain(link))),
        ))
    }
}

fn through<'a, T: Put + Take + Send + 'a>(
    exchange: Option<Exchange>,
    mut real: BoxFuture<'a, T>,
) -> BoxFuture<'a, T> {
    match exchange {
        Some(exchange) => Box::pin(async move { exchange.run(real.as_mut(), T::put, T::take).await }),
        None => real,
    }
}

/// Defines functions of a backend's trait, each of which records all of its arguments and its result.
macro_rules! operations {
    ($error:ty; $($effect:ident $name:literal fn $function:ident<$life:lifetime>($($arg:ident: $type:ty),*) -> $output:ty;)+) => {$(
        fn $function<$life>(&$life self, $($arg: $type),*) -> BoxFuture<$life, Result<$output, $error>> {
            let exchange = self.exchange($name, Effect::$effect, &[$((stringify!($arg), &$arg)),*]);
            through(exchange, self.inner.$function($($arg),*))
        }
    )+};
}

mod blob_store;
mod key_value;
mod messaging;
mod sql;

pub(crate) use self::key_value::{counts_pages, cursor_of_key, key_of_cursor};
