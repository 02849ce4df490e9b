//! Forwards the log output of raft-rs to `tracing`.

use slog::{Drain, Level, Logger, Never, OwnedKVList, Record, o};

struct Tracing;

impl Drain for Tracing {
    type Ok = ();
    type Err = Never;

    fn log(&self, record: &Record<'_>, _: &OwnedKVList) -> Result<(), Never> {
        // Warnings and errors reach operators as log lines of the store. Info is lowered to debug.
        match record.level() {
            Level::Critical | Level::Error => {
                tracing::error!(target: "weft_control::raft", "{}", record.msg())
            }
            Level::Warning => tracing::warn!(target: "weft_control::raft", "{}", record.msg()),
            Level::Info | Level::Debug => tracing::debug!(target: "weft_control::raft", "{}", record.msg()),
            Level::Trace => tracing::trace!(target: "weft_control::raft", "{}", record.msg()),
        }
        Ok(())
    }
}

pub(super) fn logger() -> Logger {
    Logger::root(Tracing, o!())
}
