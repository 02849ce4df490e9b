//! An instance's view of `wasi:cli`, `wasi:filesystem` and `wasi:sockets`, which contains only what its manifest
//! grants.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Instant;

use wasmtime_wasi::{FsPerms, HostMonotonicClock, WasiCtx, WasiCtxBuilder};
use weft_engine::component::preinitialize::actor::WALL_TIME_MAX;

use super::sockets::SocketPolicy;
use super::stdio::Stdio;
use crate::invocation::Invocation;

/// Random bytes that one call may request.
pub(super) const RANDOM_LEN_MAX: u64 = 64 << 10;

static INHERITS_STDIO: AtomicBool = AtomicBool::new(false);

/// Connects guests to this process's standard streams instead of the log. Used by a process that runs one command.
pub fn inherit_stdio() {
    INHERITS_STDIO.store(true, Relaxed);
}

/// The monotonic clock of a preinitialized guest, which must not be behind any time that the initialization has read.
struct AfterInitialization(Instant);

impl HostMonotonicClock for AfterInitialization {
    fn resolution(&self) -> u64 {
        1
    }

    fn now(&self) -> u64 {
        u64::try_from((WALL_TIME_MAX + self.0.elapsed()).as_nanos()).unwrap_or(u64::MAX)
    }
}

/// The WASI context of an instance.
pub(crate) struct Wasi {
    pub(crate) context: WasiCtx,
    pub(crate) stdio: Arc<Stdio>,
    /// `None` if it may open no socket.
    pub(super) sockets: Option<Arc<SocketPolicy>>,
}

impl Wasi {
    pub(crate) fn new(call: &Arc<Invocation>) -> Box<Self> {
        let (target, stdio, sockets) = (call.target(), Stdio::new(call.clone()), SocketPolicy::of(call));
        let mut builder = WasiCtxBuilder::new();
        builder
            .stdout(stdio.stdout())
            .stderr(stdio.stderr())
            .max_random_size(RANDOM_LEN_MAX)
            .args(&target.links.args)
            .allow_tcp(sockets.is_some())
            .allow_udp(sockets.is_some());
        if INHERITS_STDIO.load(Relaxed) {
            builder.inherit_stdio();
        }
        let is_preinitialized = target.actor.component.preinitialized.is_some();
        if let Some(tape) = call.active_tape() {
            tape.configure(&mut builder, WALL_TIME_MAX * u32::from(is_preinitialized));
        } else if is_preinitialized {
            builder.monotonic_clock(AfterInitialization(Instant::now()));
        }
        for (name, value) in &target.links.env {
            builder.env(name, value.reveal_text().unwrap_or_default());
        }
        if let Some(policy) = sockets.clone() {
            builder.socket_addr_check(move |address, purpose| {
                Box::pin(std::future::ready(policy.allows(address, purpose)))
            });
        }
        if let Some(files) = &target.actor.files
            && let Err(error) = builder
                .initial_cwd("/")
                .preopened_dir(&files.folder, "/", FsPerms::ReadOnly)
            && call.actor.may_log_failure()
        {
            tracing::error!(actor = call.actor.name.as_str(), %error,
                "failed to open the folder of an actor's `files`: the actor runs without those files");
        }
        Box::new(Self {
            context: builder.build(),
            stdio,
            sockets,
        })
    }

    /// Starts the next invocation of its instance.
    pub(crate) fn begin(&self, call: Arc<Invocation>) {
        self.stdio.begin(call);
        if let Some(sockets) = &self.sockets {
            sockets.forget_names();
        }
    }
}
