//! Awaited calls of other actors, which overlap with each other, with timers and with outgoing requests.
//!
//! [`call!`](crate::call) starts such a call. An exported function awaits it inside [`block_on`](crate::block_on).

use std::fmt;

use wasip2::io::poll::Pollable;
use wstd::runtime::AsyncPollable;

use crate::host;
use crate::host::weft::awaited::awaited_calls::{self, Call};
use crate::host::weft::calls::failures::Failure;
pub use crate::host::weft::calls::failures::FailureKind;

/// Starts a call of a function that the actor imports from another actor, and returns a future of its result.
///
/// The future yields a [`CallError`] if the callee has not answered. Dropping the future cancels the call.
///
/// ```no_run
/// weft_sdk::bindings!({
///     inline: "package app:shop; interface prices { quote: func(item: string) -> u32; } world api-actor { import prices; }",
/// });
/// use app::shop::prices;
/// use weft_sdk::call;
///
/// async fn total() -> weft_sdk::Result<u32> {
///     let rug = call!(prices::quote("rug"));
///     let lamp = call!(prices::quote("lamp"));
///     Ok(rug.await? + lamp.await?)
/// }
/// # fn main() {}
/// ```
#[macro_export]
macro_rules! call {
    ($($part:ident)::+ ($($argument:expr),* $(,)?)) => {
        $crate::call!(@name [$($part)::+] [] $($argument,)*)
    };
    // Each step makes a new variable, so that each argument is evaluated once and before the call is prepared.
    (@name $function:tt [$($named:tt)*] $first:expr, $($rest:expr,)*) => {
        $crate::call!(@name $function [$($named)* (argument $first)] $($rest,)*)
    };
    (@name [$function:path] [$(($name:ident $argument:expr))*]) => {
        match ($($argument,)*) {
            ($($name,)*) => $crate::internal::start(::core::any::type_name_of_val(&$function), move || $function($($name),*)),
        }
    };
}

/// An awaited call has no result, because its callee has failed, was too slow or could not be reached.
#[derive(Debug, Clone, PartialEq)]
pub struct CallError(Failure);

impl CallError {
    /// Returns why the call has no result.
    pub fn kind(&self) -> FailureKind {
        self.0.kind
    }

    /// Returns whether the function may have run, in part or completely.
    pub fn may_have_run(&self) -> bool {
        self.0.may_have_run
    }
}

impl fmt::Display for CallError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.message)
    }
}

impl std::error::Error for CallError {}

/// Reports the error to the host, and returns a fixed text for the caller.
impl From<CallError> for String {
    #[track_caller]
    fn from(error: CallError) -> Self {
        Self::from(crate::Error::from(error))
    }
}

/// The pollable comes first, because it must be dropped before its call.
struct Started {
    ended: Pollable,
    call: Call,
}

/// Calls `import` once to start the call, and once more for its result, as `weft:awaited` requires.
#[doc(hidden)]
pub fn start<T>(path: &'static str, import: impl Fn() -> T) -> impl Future<Output = Result<T, CallError>> {
    let started = prepare(path).map(|call| {
        import();
        Started {
            ended: call.subscribe(),
            call,
        }
    });

    async move {
        let Started { ended, call } = started.map_err(CallError)?;
        AsyncPollable::new(ended).wait_for().await;

        call.collect().map_err(CallError)?;
        Ok(import())
    }
}

fn prepare(path: &str) -> Result<Call, Failure> {
    if host::IS_PRESENT {
        return awaited_calls::prepare(Some(path));
    }

    Err(Failure {
        kind: FailureKind::Unavailable,
        message: host::ABSENT.to_owned(),
        may_have_run: false,
    })
}
