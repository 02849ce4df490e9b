//! Reads the environment variables that configure telemetry. Errors name the variable that is wrong.

use std::ops::RangeInclusive;
use std::time::Duration;

use percent_encoding::percent_decode_str;

use crate::InitError;

/// The longest interval or time limit in milliseconds: a day.
const MILLIS_MAX: usize = 86_400_000;

/// Looks up variables.
#[derive(Clone, Copy)]
pub(crate) struct Environment<'a>(pub(crate) &'a dyn Fn(&str) -> Option<String>);

/// A variable that is set.
pub(crate) struct Variable {
    pub(crate) name: String,
    pub(crate) value: String,
}

impl Environment<'_> {
    /// The specification requires that an empty variable is treated as unset.
    pub(crate) fn get(self, name: &str) -> Option<Variable> {
        let value = self.0(name)?.trim().to_owned();
        (!value.is_empty()).then(|| Variable {
            name: name.to_owned(),
            value,
        })
    }

    pub(crate) fn number(
        self,
        name: &str,
        range: RangeInclusive<usize>,
        default: usize,
    ) -> Result<usize, InitError> {
        self.get(name)
            .map_or(Ok(default), |variable| variable.number(range, "a number"))
    }

    pub(crate) fn millis(self, name: &str, default: Duration) -> Result<Duration, InitError> {
        self.get(name).map_or(Ok(default), |variable| variable.millis())
    }
}

impl Variable {
    pub(crate) fn is(&self, word: &str) -> bool {
        self.value.eq_ignore_ascii_case(word)
    }

    /// Returns true if the value equals `yes`, false if it equals `no`, and an error otherwise.
    pub(crate) fn either(&self, yes: &str, no: &str) -> Result<bool, InitError> {
        if self.is(yes) || self.is(no) {
            Ok(self.is(yes))
        } else {
            Err(self.expected(&format!("{yes} or {no}")))
        }
    }

    pub(crate) fn millis(&self) -> Result<Duration, InitError> {
        Ok(Duration::from_millis(
            self.number(1..=MILLIS_MAX, "milliseconds")? as u64,
        ))
    }

    fn number(&self, range: RangeInclusive<usize>, what: &str) -> Result<usize, InitError> {
        let number = self.value.parse().ok().filter(|number| range.contains(number));
        number.ok_or_else(|| self.expected(&format!("{what} from {} to {}", range.start(), range.end())))
    }

    /// `key=value,key=value`, with percent-encoded values. `None` for each part without `=`.
    pub(crate) fn pairs(&self) -> impl Iterator<Item = Option<(&str, Vec<u8>)>> {
        self.value
            .split(',')
            .filter(|pair| !pair.trim().is_empty())
            .map(|pair| {
                let (key, value) = pair.split_once('=')?;
                Some((key.trim(), percent_decode_str(value.trim()).collect()))
            })
    }

    pub(crate) fn expected(&self, expected: &str) -> InitError {
        InitError::Variable {
            variable: self.name.clone(),
            value: self.value.clone(),
            expected: expected.to_owned(),
        }
    }
}
