//! An instance's view of `wasi:cli`, `wasi:filesystem` and `wasi:sockets`, which contains only what its manifest
//! grants.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use wasmtime_wasi::{FsPerms, WasiCtx, WasiCtxBuilder};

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

/// Whether guests use this process's standard streams.
pub(super) fn inherits_stdio() -> bool {
    INHERITS_STDIO.load(Relaxed)
}

/// The WASI context of an instance.
pub(crate) struct Wasi {
    pub(crate) context: WasiCtx,
    /// `None` if it may open no socket.
    pub(super) sockets: Option<Arc<SocketPolicy>>,
}

impl Wasi {
    pub(crate) fn new(call: &Arc<Invocation>, stdio: &Arc<Stdio>) -> Box<Self> {
        let target = call.target();
        let sockets = SocketPolicy::of(call);

        let mut builder = WasiCtxBuilder::new();
        builder
            .stdout(stdio.stdout())
            .stderr(stdio.stderr())
            .max_random_size(RANDOM_LEN_MAX)
            .args(&target.links.args)
            .allow_tcp(sockets.is_some())
            .allow_udp(sockets.is_some());
        if inherits_stdio() {
            builder.inherit_stdio();
        }

        if let Some(tape) = call.active_tape() {
            tape.configure(&mut builder, target.component().start_up_began_ns());
        } else {
            builder.monotonic_clock(call.start_up.clock());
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
            sockets,
        })
    }

    /// Starts the next invocation of its instance.
    pub(crate) fn begin(&self, call: &Arc<Invocation>) {
        if let Some(sockets) = &self.sockets {
            sockets.begin(Arc::downgrade(call));
        }
    }
}
