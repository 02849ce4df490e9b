//! Custom providers: external processes that serve WIT interfaces of their own.
//!
//! This module adds health checks to their calls. It must not know the values of a call, which arrive here as CBOR.

use std::sync::Arc;

use bytes::Bytes;
use weft_compose::exports::Exports;
use weft_compose::text::one_line;
use weft_lattice::codec::Fit;
use weft_lattice::envelope::{Failure, FailureKind};
use weft_remote::{External, ExternalCall};

use super::health::{BackendError, BackendStatus, Health, HealthState};

/// The length limit for a reason that a process supplies, in characters.
const REASON_LEN_MAX: usize = 300;

/// An open custom provider. Clones share their connection.
#[derive(Clone)]
pub struct Custom {
    external: Arc<External>,
    /// The functions that the provider's record declares.
    pub exports: Arc<Exports>,
}

impl Custom {
    pub(super) fn new(external: External, exports: Exports) -> Self {
        Self {
            external: Arc::new(external),
            exports: Arc::new(exports),
        }
    }

    /// Calls a function, unless the provider is known to be down. `decode` reads the results, and its failure counts as a
    /// failure of the provider.
    pub async fn call<T>(
        &self,
        health: &Health,
        call: &ExternalCall<'_>,
        decode: impl FnOnce(Bytes) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        if health.refuses()
            && let HealthState::Down { reason, .. } = health.state()
        {
            return Err(Failure::not_started(FailureKind::Unavailable, reason));
        }
        health
            .measure(async { decode(self.external.call(call).await?) })
            .await
    }

    /// Checks that a process answers, and that its program was built for the deployed types.
    pub(super) async fn check(self) -> Result<(), Failure> {
        let served = self.external.check().await?;
        for (interface, functions) in self.exports.interfaces() {
            for (function, deployed) in functions {
                let found = served
                    .iter()
                    .find(|(of, name, _)| of == interface && name == function);
                let problem = match found {
                    Some((.., signature)) if Fit::of(deployed, signature).is_exact() => continue,
                    Some(_) => "has another type for",
                    None => "does not serve",
                };
                let detail = format!(
                    "the running program {problem} `{function}` of {interface}: build the program from the deployed WIT, \
                     and pass a handler for each interface to `run` or `serve`"
                );
                return Err(Failure::not_started(FailureKind::NotFound, detail));
            }
        }
        Ok(())
    }
}

impl BackendError for Failure {
    fn backend_status(&self) -> BackendStatus {
        match self.kind {
            FailureKind::Deadline | FailureKind::Overloaded => BackendStatus::Unknown,
            // These failures concern single functions, so the other functions must stay callable.
            FailureKind::NotFound | FailureKind::RefusedByGuest | FailureKind::Denied => {
                BackendStatus::Denied
            }
            FailureKind::Trap | FailureKind::Unavailable => BackendStatus::Unavailable,
        }
    }

    fn reason(&self) -> String {
        one_line(&self.detail, REASON_LEN_MAX)
    }

    /// A guest learns only the kind of a failure, so the detail can stay for the log and the span.
    fn for_guest(self) -> Self {
        self
    }
}
