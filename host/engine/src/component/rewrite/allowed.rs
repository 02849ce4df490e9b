//! The instructions and canonical built-ins whose effects a restore undoes.
//!
//! These are lists of allowed items, so that an item which an upgrade of wasmtime adds prevents restoring until someone has
//! checked it. Add an item only if it changes no state, or only state that `crate::restore` resets or detects.

use wasmparser::{CanonicalFunction, Operator};

use super::NotRestorable;

/// Whether all instructions of a proposal are allowed. These proposals are finished, so they get no new instructions.
macro_rules! is_allowed_proposal {
    (mvp) => {
        true
    };
    (sign_extension) => {
        true
    };
    (saturating_float_to_int) => {
        true
    };
    (simd) => {
        true
    };
    (relaxed_simd) => {
        true
    };
    (tail_call) => {
        true
    };
    (function_references) => {
        true
    };
    // An instance that has thrown an exception is not restored.
    (exceptions) => {
        true
    };
    ($other:ident) => {
        false
    };
}

macro_rules! define_outside_allowed_proposals {
    ($(@$proposal:ident $name:ident $({ $($field:ident: $ty:ty),* })? => $visit:ident ($($arity:tt)*))*) => {
        /// Returns the name of an instruction's visitor, such as `visit_table_set`, unless its whole proposal is allowed.
        fn outside_allowed_proposals(operator: &Operator<'_>) -> Option<&'static str> {
            match operator {
                $(Operator::$name { .. } if is_allowed_proposal!($proposal) => None,)*
                $(Operator::$name { .. } => Some(stringify!($visit)),)*
                _ => Some("an unknown instruction"),
            }
        }
    };
}
wasmparser::for_each_operator!(define_outside_allowed_proposals);

/// Checks that a restore undoes the effects of an instruction.
pub(super) fn check_instruction(operator: &Operator<'_>) -> Result<(), NotRestorable> {
    let Some(name) = outside_allowed_proposals(operator) else {
        return Ok(());
    };
    match operator {
        Operator::MemoryInit { .. }
        | Operator::MemoryCopy { .. }
        | Operator::MemoryFill { .. }
        | Operator::TypedSelect { .. }
        | Operator::RefNull { .. }
        | Operator::RefIsNull
        | Operator::RefFunc { .. }
        | Operator::TableGet { .. }
        | Operator::TableSize { .. }
        | Operator::RefTestNonNull { .. }
        | Operator::RefTestNullable { .. }
        | Operator::RefCastNonNull { .. }
        | Operator::RefCastNullable { .. }
        | Operator::BrOnCast { .. }
        | Operator::BrOnCastFail { .. } => Ok(()),
        _ => Err(NotRestorable::Uses(
            name.trim_start_matches("visit_").replacen('_', ".", 1),
        )),
    }
}

/// Checks that a restore undoes or detects the effects of a built-in.
pub(super) fn check_built_in(function: &CanonicalFunction) -> Result<(), NotRestorable> {
    use CanonicalFunction as F;
    match function {
        // These change only the memory and the handle tables.
        F::Lift { .. } | F::Lower { .. } | F::ResourceNew { .. } | F::ResourceDrop { .. } | F::ResourceRep { .. }
        // These change only the current task, which has ended before a restore.
        | F::TaskReturn { .. } | F::TaskCancel | F::ContextGet { .. } | F::ContextSet { .. } | F::ThreadYield
        // This traps unless `backpressure.inc` was called.
        | F::BackpressureDec
        // These work on entries of the event loop. An instance that still has an entry is not restored.
        | F::SubtaskDrop | F::SubtaskCancel { .. }
        | F::StreamNew { .. } | F::StreamRead { .. } | F::StreamWrite { .. }
        | F::StreamCancelRead { .. } | F::StreamCancelWrite { .. }
        | F::StreamDropReadable { .. } | F::StreamDropWritable { .. }
        | F::FutureNew { .. } | F::FutureRead { .. } | F::FutureWrite { .. }
        | F::FutureCancelRead { .. } | F::FutureCancelWrite { .. }
        | F::FutureDropReadable { .. } | F::FutureDropWritable { .. }
        | F::WaitableSetNew | F::WaitableSetWait { .. } | F::WaitableSetPoll { .. } | F::WaitableSetDrop
        | F::WaitableJoin => Ok(()),
        F::BackpressureInc => Err(NotRestorable::Uses("backpressure.inc".to_owned())),
        other => Err(NotRestorable::Uses(format!("{other:?}"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn items_of_proposals_that_are_not_listed_prevent_restoring() {
        assert!(check_instruction(&Operator::I32Add).is_ok());
        for operator in [
            Operator::AtomicFence {
                ordering: wasmparser::Ordering::SeqCst,
            },
            Operator::RefI31,
            Operator::MemoryDiscard { mem: 0 },
        ] {
            assert!(check_instruction(&operator).is_err(), "{operator:?}");
        }
        for function in [
            CanonicalFunction::ThreadIndex,
            CanonicalFunction::ErrorContextDrop,
        ] {
            assert!(check_built_in(&function).is_err(), "{function:?}");
        }
    }
}
