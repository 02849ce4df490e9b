//! Converts the failure of a callee into the `err` of the called function.
//!
//! The error type must be a string, the record `failure` of `weft:calls/failures`, or a variant with a case that contains
//! that record. Types are compared by their structure, as in all calls between actors.

use weft_lattice::codec::{Type, Value};

use crate::error::CallError;
use crate::error::failure::Failure;

const KINDS: [&str; 4] = ["trap", "timeout", "overloaded", "unavailable"];
/// The record `failure` as the signature of a function shows it.
const FAILURE: &str =
    "record { kind: enum { trap, timeout, overloaded, unavailable }, message: string, may-have-run: bool }";

/// Whether a function can return a failure. `signature` is its type as a description shows it.
pub fn can_be_returned_by(signature: &str) -> bool {
    let Some(result) = signature
        .split_once(") -> result<")
        .and_then(|(_, result)| result.strip_suffix('>'))
    else {
        return false;
    };
    let Some(&[_, error]) = Some(&split(result)[..]) else {
        return false;
    };
    let cases = error
        .strip_prefix("variant { ")
        .and_then(|cases| cases.strip_suffix(" }"));
    let is_failure = |case: &str| {
        case.split_once('(')
            .is_some_and(|(_, payload)| payload.strip_suffix(')') == Some(FAILURE))
    };
    error == "string"
        || error == FAILURE
        || cases.is_some_and(|cases| split(cases).into_iter().any(is_failure))
}

/// Splits a list of types at the commas that are outside all brackets.
fn split(list: &str) -> Vec<&str> {
    let mut depth = 0_i32;
    let is_separator = |c| {
        depth += i32::from(matches!(c, '<' | '{' | '(')) - i32::from(matches!(c, '>' | '}' | ')'));
        c == ',' && depth == 0
    };
    list.split(is_separator).map(str::trim).collect()
}

/// The result that reports `error` of the actor `callee`; `None` if the type `result` cannot report it.
pub(super) fn result_of(result: &Type, callee: &str, error: &CallError) -> Option<Value> {
    let Type::Result { err: Some(err), .. } = result else {
        return None;
    };
    let Failure {
        kind,
        message,
        may_have_run,
    } = Failure::new(callee, error);
    let kind = KINDS[kind as usize];
    let record = || {
        Value::Record(vec![
            ("kind".to_owned(), Value::Enum(kind.to_owned())),
            ("message".to_owned(), Value::String(message.clone())),
            ("may-have-run".to_owned(), Value::Bool(may_have_run)),
        ])
    };
    let value = match &**err {
        Type::String => Value::String(format!("{kind}: {message}")),
        Type::Variant(cases) => {
            let (name, _) = cases
                .iter()
                .find(|(_, payload)| payload.as_ref().is_some_and(is_failure))?;
            Value::Variant(name.to_owned(), Some(Box::new(record())))
        }
        other => is_failure(other).then(record)?,
    };
    Some(Value::Result(Err(Some(Box::new(value)))))
}

fn is_failure(ty: &Type) -> bool {
    let Type::Record(fields) = ty else { return false };
    matches!(
        &fields.iter().collect::<Vec<_>>()[..],
        [("kind", Type::Enum(kinds)), ("message", Type::String), ("may-have-run", Type::Bool)] if kinds.iter().eq(KINDS)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_outermost_error_type_decides_whether_a_failure_can_be_returned() {
        for (result, expected) in [
            ("result<_, string>".to_owned(), true),
            ("result<tuple<u8, u8>, string>".to_owned(), true),
            (format!("result<u8, {FAILURE}>"), true),
            (
                format!("result<u8, variant {{ sold-out(tuple<u8, u8>), down({FAILURE}) }}>"),
                true,
            ),
            (
                format!("result<u8, variant {{ down(variant {{ inner({FAILURE}) }}) }}>"),
                false,
            ),
            ("result<u8, variant { other(string) }>".to_owned(), false),
            ("result<result<u8, string>>".to_owned(), false),
            ("result<string>".to_owned(), false),
            ("list<result<u8, string>>".to_owned(), false),
            ("string".to_owned(), false),
        ] {
            assert_eq!(
                can_be_returned_by(&format!("func(a: result<u8, string>) -> {result}")),
                expected,
                "{result}"
            );
        }
        assert!(!can_be_returned_by("func(a: result<u8, string>)"));
    }
}
