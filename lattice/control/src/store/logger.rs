//! Passes the log of the raft library on to `tracing`.

use slog::{Drain, Level, Logger, Never, OwnedKVList, Record, o};

struct Tracing;

impl Drain for Tracing {
    type Ok = ();
    type Err = Never;

    fn log(&self, record: &Record<'_>, _: &OwnedKVList) -> Result<(), Never> {
        // What the library finds worth telling, operators see as the store's own lines.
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
