//! The data plane of a host, which receives calls from outside: HTTP requests, messages and key changes.
//!
//! This crate owns the listeners and connections, and handles a request until it reaches an actor. It must not know the
//! control plane, or depend on how a component runs, beyond passing a [`weft_runtime::invocation::Invocation`]. See [`listener`] for connections,
//! [`handler`] for requests, [`invoke`] for the call into the guest, [`triggers`] for messages and key changes,
//! [`jobs`] for durable calls, [`actor_http`] for requests from other actors, [`backends`] for the actors behind providers,
//! [`web`] for the options of routes, and
//! [`push`] for connections that the host holds.

pub mod actor_http;
pub mod answer;
pub mod backends;
pub mod body;
pub mod busy;
mod capture;
pub(crate) mod forward;
pub mod forwarded;
pub mod handler;
pub mod host_lattice;
pub mod https;
pub mod invoke;
pub mod invoker;
pub mod io;
pub mod jobs;
pub mod lattice_http;
pub mod listener;
mod packed;
pub mod panics;
pub mod push;
mod revision;
pub mod schedule_state;
pub mod shutdown;
mod spin_headers;
pub mod streams;
pub mod tls;
pub mod transfers;
pub mod triggers;
mod web;
pub mod workers;

use std::time::Duration;

/// Bounds on what clients may do, over all actors.
#[derive(Debug, Clone)]
pub struct IngressLimits {
    /// Open connections. Further ones get a 503 and are closed.
    pub connections: u32,
    /// Time from the first to the last byte of a request's head.
    pub head_timeout: Duration,
    /// How long a connection without a request stays open.
    pub idle_timeout: Duration,
    /// Bytes of a request's head.
    pub head_bytes: usize,
    /// How long a client may leave sent data unread.
    pub write_stall: Duration,
    /// Minimum rate in bytes per second for a request body with an announced length; 0 for no minimum. It applies after
    /// [`body_grace`](Self::body_grace), and pauses do not count.
    pub body_rate_min: u64,
    /// How long a body may stay below the minimum rate.
    pub body_grace: Duration,
    /// How long a client may pause while it sends a request's body. Unlimited over HTTP/2, where silent clients are
    /// pinged.
    pub body_pause: Duration,
}

impl IngressLimits {
    /// Lowers the limit on connections, so that clients leave some of the `open_files` to stores, components and the admin API.
    #[must_use]
    pub fn within(mut self, open_files: Option<u64>) -> Self {
        const RESERVED_MIN: u64 = 384;

        if let Some(files) = open_files {
            let reserved = (files / 6).max(RESERVED_MIN).min(files / 2);
            self.connections = self
                .connections
                .min(u32::try_from(files - reserved).unwrap_or(u32::MAX));
        }
        self
    }
}

impl Default for IngressLimits {
    fn default() -> Self {
        Self {
            // Well below the usual limit of 20,000 open files, and 10 KiB each.
            connections: 10_000,
            head_timeout: Duration::from_secs(30),
            // Longer than any load balancer keeps idle connections (Google's: 600 s), so that it never uses a closed
            // one.
            idle_timeout: Duration::from_secs(620),
            head_bytes: 64 << 10,
            write_stall: Duration::from_secs(30),
            // Kestrel's default. Any modem is faster, but attackers who hold connections open are slower.
            body_rate_min: 240,
            body_grace: Duration::from_secs(5),
            // Enough for a phone that changes between networks.
            body_pause: Duration::from_secs(300),
        }
    }
}
