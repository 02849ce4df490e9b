//! `weft:passwords`: password hashes, which the host computes because an interpreter would exceed its processor time.
//!
//! A hash cannot be interrupted. The host therefore checks its estimated time and its memory against the limits of the
//! invocation first, runs it outside the serving threads, and then charges the time that it really took.

mod algorithm;
mod stored;

use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use futures::FutureExt as _;
use weft_engine::engine::Abi;
use weft_engine::memory::guests::Share;
use weft_observability::metrics::Operation;
use weft_os::clock::thread_cpu_time;
use weft_util::budget::Turns;

use self::algorithm::{Algorithm, Cost};
use self::stored::StoredHash;
use super::function::{Context, Interface, Started, define, plain};
use super::operation::observed;
use crate::invocation::Invocation;

/// The longest estimated time of one hash, because the hashes of other actors wait for it. Usual costs take a tenth of this.
const TIME_MAX: Duration = Duration::from_secs(5);
/// The longest password, salt or stored hash, in bytes.
const INPUT_LEN_MAX: usize = 64 << 10;
const KEY_LEN_MAX: u32 = 1_024;

/// The hashes that may run at once. One processor stays free for requests, if the machine has several.
static TURNS: LazyLock<Turns> = LazyLock::new(|| {
    let workers = std::thread::available_parallelism().map_or(1, |cores| (cores.get() - 1).max(1));
    Turns::new(workers, workers)
});

pub(super) fn add(interface: &mut Interface<'_>) -> wasmtime::Result<()> {
    define(
        interface,
        Abi::Sync,
        "hash",
        plain,
        |context, call, (password, algorithm): (Vec<u8>, Algorithm)| {
            let salt = call.active_tape().map_or_else(rand::random, |tape| tape.salt());
            let job = check_len(&password).and_then(|()| {
                Ok((algorithm.cost(stored::HASH_LEN)?, move || {
                    stored::hash(&password, algorithm, salt)
                }))
            });
            start(&context, call, Operation::PasswordsHash, job)
        },
    )?;

    define(
        interface,
        Abi::Sync,
        "verify",
        plain,
        |context, call, (password, hash): (Vec<u8>, String)| {
            let job = check_len(&password)
                .and(check_len(hash.as_bytes()))
                .and_then(|()| {
                    let stored = StoredHash::parse(hash)?;
                    Ok((stored.cost()?, move || stored.matches(&password)))
                });
            start(&context, call, Operation::PasswordsVerify, job)
        },
    )?;

    define(
        interface,
        Abi::Sync,
        "derive",
        plain,
        |context, call, (password, salt, algorithm, len): (Vec<u8>, Vec<u8>, Algorithm, u32)| {
            let job = check_len(&password).and(check_len(&salt)).and_then(|()| {
                if !(1..=KEY_LEN_MAX).contains(&len) {
                    return Err(format!(
                        "the length of a key must be from 1 to {KEY_LEN_MAX} bytes"
                    ));
                }
                let len = len as usize;
                Ok((algorithm.cost(len)?, move || {
                    algorithm.derive(&password, &salt, len)
                }))
            });
            start(&context, call, Operation::PasswordsDerive, job)
        },
    )
}

fn check_len(input: &[u8]) -> Result<(), String> {
    if input.len() > INPUT_LEN_MAX {
        return Err(format!(
            "a password, a salt or a hash is limited to {INPUT_LEN_MAX} bytes"
        ));
    }
    Ok(())
}

/// Runs `job` if its cost fits the limits of the invocation. An invalid or oversized job is the guest's error, and is not
/// counted as a failed operation.
#[expect(clippy::unnecessary_wraps, reason = "`define` expects this type")]
fn start<T: Send + 'static>(
    context: &Context<'_>,
    call: Arc<Invocation>,
    operation: Operation,
    job: Result<(Cost, impl FnOnce() -> Result<T, String> + Send + 'static), String>,
) -> Started<Result<T, String>> {
    let limits = &call.actor.limits;
    let memory_left = limits.memory_bytes.saturating_sub(context.data().memory.used());
    let time_left = call.cpu.left_at(Instant::now());
    Ok(async move {
        let (cost, work) = job?;
        if cost.bytes > memory_left {
            return Err(format!(
                "this hash needs {} MiB of memory, but the invocation has {} MiB left: lower the cost, or raise `limits.memory`",
                cost.bytes >> 20,
                memory_left >> 20
            ));
        }
        if cost.time > time_left.min(TIME_MAX) {
            return Err(format!(
                "this hash would take about {:.1} s of processor time, but the invocation has {:.1} s left of its `limits.cpuTime`, \
                 and one hash is limited to {} s: lower the cost",
                cost.time.as_secs_f32(),
                time_left.as_secs_f32(),
                TIME_MAX.as_secs()
            ));
        }
        observed(&call, operation, compute(call.clone(), cost, work)).await?
    }
    .boxed())
}

async fn compute<T: Send + 'static>(
    call: Arc<Invocation>,
    cost: Cost,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, String> {
    let turn = TURNS.take(call.actor.name.app_prefix()).await;
    let mut share = Share::of(&call.target().actor.memory);
    if !share.grow_to(cost.bytes) {
        return Err("the host is short of memory: try again".to_owned());
    }
    // The turn and the memory stay taken until the hash ends, even if the invocation is cancelled before.
    let computed = tokio::task::spawn_blocking(move || {
        let _held = (turn, share);
        let before = thread_cpu_time();
        (work(), thread_cpu_time().saturating_sub(before))
    });
    let (result, time) = computed.await.map_err(|error| error.to_string())?;
    call.runner().cpu.add(time);
    Ok(result)
}
