//! Writes the log lines of a guest, with the identity of its invocation.

use std::borrow::Cow;

use weft_observability::logs;

use super::Invocation;

/// One log line of a guest.
#[derive(Debug, Clone, Copy)]
pub struct LogLine<'a> {
    /// Its severity.
    pub level: tracing::Level,
    /// `stdout`, `stderr`, `wasi:logging`, or `weft` for the host's own lines about the guest's log.
    pub source: &'static str,
    /// The context that `wasi:logging` passes.
    pub context: Option<&'a str>,
    /// The text; bytes that are not UTF-8 are replaced.
    pub message: &'a [u8],
}

impl LogLine<'_> {
    /// Logs it with the identity of `call`.
    pub(crate) fn emit(self, call: &Invocation) {
        if let Some(tape) = call.tape.as_ref().filter(|tape| tape.is_replay()) {
            return tape.print(self.source, self.message);
        }
        let _entered = call.span.enter();
        macro_rules! event {
            ($level:expr) => {
                tracing::event!(
                    target: "guest",
                    $level,
                    actor = call.actor.name.as_str(),
                    invocation = %call.id,
                    trace_id = call.span.trace_id().map(|id| format!("{id:032x}")),
                    source = self.source,
                    context = self.context.map(|context| clean(context.as_bytes())).as_deref(),
                    "{}",
                    clean(self.message)
                )
            };
        }
        logs::queue::write_as(call.actor.name.app_prefix(), || match self.level {
            tracing::Level::ERROR => event!(tracing::Level::ERROR),
            tracing::Level::WARN => event!(tracing::Level::WARN),
            tracing::Level::INFO => event!(tracing::Level::INFO),
            tracing::Level::DEBUG => event!(tracing::Level::DEBUG),
            tracing::Level::TRACE => event!(tracing::Level::TRACE),
        });
    }
}

/// Replaces control characters, so that a guest cannot move an operator's cursor or forge a log line.
fn clean(message: &[u8]) -> Cow<'_, str> {
    let text = String::from_utf8_lossy(message);
    if text.chars().any(|c| c.is_control() && c != '\t') {
        Cow::Owned(
            text.chars()
                .map(|c| {
                    if c.is_control() && c != '\t' {
                        '\u{fffd}'
                    } else {
                        c
                    }
                })
                .collect(),
        )
    } else {
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_guest_cannot_write_control_characters_to_a_terminal() {
        assert_eq!(clean(b"\x1b[2Jgone\tok"), "\u{fffd}[2Jgone\tok");
        assert_eq!(clean(b"\xff"), "\u{fffd}");
    }
}
