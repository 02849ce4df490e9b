//! The process that serves a custom or messaging provider on this host. It keeps serving until a successor is ready.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, DropGuard};
use weft_compose::Capability;
use weft_compose::record::ProviderRecord;
use weft_lattice::codec::Fit;
use weft_os::clock::seconds_now;
use weft_remote::{MESSAGING, ServedFunctions};

/// A process that has not answered for this long is replaced.
const HUNG_AFTER: Duration = Duration::from_secs(20);

/// Why a process has not passed a check.
#[derive(Debug, thiserror::Error)]
pub enum CheckError {
    /// It reports this fault.
    #[error("{0}")]
    Unhealthy(String),
    /// It has not answered.
    #[error("it does not answer over NATS ({0})")]
    Silent(String),
    /// The check could not be sent.
    #[error("this host is not connected to NATS")]
    Disconnected,
}

/// One process. Dropping this value stops the process.
pub struct Run {
    /// The name of the run.
    pub name: String,
    pid: Option<u32>,
    /// Cancelled when the process must stop or has exited.
    pub ended: CancellationToken,
    _stop: DropGuard,
}

impl Run {
    /// A run whose process has just started.
    pub fn new(name: String, pid: Option<u32>) -> Self {
        let ended = CancellationToken::new();
        Self {
            name,
            pid,
            _stop: ended.clone().drop_guard(),
            ended,
        }
    }
}

struct Current {
    run: Run,
    functions: ServedFunctions,
    answered: Instant,
    /// Why the last check failed, and since when the checks fail, in seconds since 1970.
    failure: Option<(String, u64)>,
}

/// Holds the last process that became ready.
#[derive(Default)]
pub struct Serving(Mutex<Option<Current>>);

impl Serving {
    fn with<T>(&self, read: impl FnOnce(&mut Current) -> T) -> Option<T> {
        self.0
            .lock()
            .as_mut()
            .filter(|current| !current.run.ended.is_cancelled())
            .map(read)
    }

    /// The name of the run, unless its process has exited.
    pub fn run(&self) -> Option<String> {
        self.with(|current| current.run.name.clone())
    }

    /// The id of the process.
    pub fn pid(&self) -> Option<u32> {
        self.with(|current| current.run.pid)?
    }

    /// Why the last check failed, and since when the checks fail.
    pub fn failure(&self) -> Option<(String, u64)> {
        self.with(|current| current.failure.clone())?
    }

    /// Whether the process has passed its last check.
    pub fn is_healthy(&self) -> bool {
        self.with(|current| current.failure.is_none()) == Some(true)
    }

    /// The number of deployed functions that the process does not serve.
    pub fn missing(&self, record: &ProviderRecord) -> usize {
        self.with(|current| missing(&current.functions, record).len())
            .unwrap_or_default()
    }

    /// Whether the process has been silent for so long that it must be replaced.
    pub fn is_hung(&self) -> bool {
        self.with(|current| current.failure.is_some() && current.answered.elapsed() >= HUNG_AFTER)
            == Some(true)
    }

    /// Records the result of a check, unless the run was replaced during the check.
    pub fn checked(&self, run: &str, error: Option<CheckError>) {
        self.with(|current| {
            if current.run.name != run {
                return;
            }
            if !matches!(error, Some(CheckError::Silent(_))) {
                current.answered = Instant::now();
            }
            let since = current
                .failure
                .take()
                .map_or_else(seconds_now, |(_, since)| since);
            current.failure = error.map(|error| (error.to_string(), since));
        });
    }

    /// Lets `run` serve, and stops its predecessor.
    ///
    /// # Errors
    /// The predecessor serves a deployed function that `run` does not serve. `run` is then stopped instead.
    pub fn replace(
        &self,
        run: Run,
        functions: ServedFunctions,
        record: &ProviderRecord,
    ) -> Result<(), String> {
        let lost = self.with(|current| {
            let before = missing(&current.functions, record);
            let (interface, name) = missing(&functions, record)
                .into_iter()
                .find(|function| !before.contains(function))?;
            Some(lacks(interface, name))
        });
        if let Some(reason) = lost.flatten() {
            return Err(reason);
        }
        *self.0.lock() = Some(Current {
            run,
            functions,
            answered: Instant::now(),
            failure: None,
        });
        Ok(())
    }
}

/// The interface and name of each deployed function that `served` lacks, or has with another type.
pub fn missing<'r>(served: &ServedFunctions, record: &'r ProviderRecord) -> Vec<(&'r str, &'r str)> {
    let mut missing = Vec::new();
    if record.capability == Capability::Messaging
        && served.iter().all(|(interface, ..)| interface != MESSAGING)
    {
        missing.push((MESSAGING, "publish"));
    }
    for (interface, functions) in record.exports.interfaces() {
        for (name, deployed) in functions {
            if !served.iter().any(|(of, function, signature)| {
                of == interface && function == name && Fit::of(deployed, signature).is_exact()
            }) {
                missing.push((interface.as_str(), name.as_str()));
            }
        }
    }
    missing
}

/// Explains why a program without this function was rejected.
pub fn lacks(interface: &str, name: &str) -> String {
    if interface == MESSAGING {
        return "the provider's new program does not serve messaging: pass a broker to `run` or `messaging::serve`".to_owned();
    }
    format!(
        "the provider's new program does not serve `{name}` of {interface} with the deployed type: build the program \
         from the deployed WIT, and pass a handler for each interface to `run` or `serve`"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_process_that_stays_silent_counts_as_hung() {
        for (error, is_hung) in [
            (None, false),
            (Some(CheckError::Unhealthy(String::new())), false),
            (Some(CheckError::Disconnected), false),
            (Some(CheckError::Silent(String::new())), true),
        ] {
            let run = Run::new("run".to_owned(), None);
            let serving = Serving(Mutex::new(Some(Current {
                run,
                functions: Vec::new(),
                answered: Instant::now(),
                failure: None,
            })));
            serving.checked("run", Some(CheckError::Silent(String::new())));
            assert!(!serving.is_hung() && !serving.is_healthy());
            tokio::time::sleep(HUNG_AFTER).await;
            serving.checked("run", error);
            assert_eq!(serving.is_hung(), is_hung);
        }
    }
}
