//! Carries the trace of a change from its commit to the reconciler of each host.
//!
//! The trace context is appended to the sender of the transaction. The control store delivers the sender with each
//! commit, and nothing else reads it, so no record changes.

use futures::FutureExt as _;
use weft_lattice::control::{ControlStore, Index, Transaction};
use weft_observability::TraceContext;
use weft_observability::trace::step;

const SEPARATOR: &str = " traceparent=";
/// The maximum number of commits that are read for one round of the reconciler.
const COMMITS_MAX: usize = 64;

/// Adds the context of the current step to `transaction`, unless that would exceed a limit of the store. Call it after
/// the transaction's event was added, because the event names the sender.
pub(crate) fn attach(transaction: &mut Transaction) {
    let Some(context) = step::context() else { return };
    let len = transaction.by.len();
    transaction.by.push_str(&format!("{SEPARATOR}{context}"));
    if transaction.check().is_err() {
        transaction.by.truncate(len);
    }
}

/// The trace contexts of the commits after `after`, up to and including `until`. The oldest comes first.
pub(crate) fn between(control: &dyn ControlStore, after: Index, until: Index) -> Vec<TraceContext> {
    let Ok(mut watch) = control.watch(after) else {
        return Vec::new();
    };
    // Past commits are returned at once.
    let commits = std::iter::from_fn(|| watch.next().now_or_never()?.ok());
    commits
        .take(COMMITS_MAX)
        .take_while(|commit| commit.index <= until)
        .filter_map(|commit| TraceContext::parse(commit.by.rsplit_once(SEPARATOR)?.1.as_bytes()))
        .collect()
}
