//! Durations and sizes as people write them: `500ms`, `1m30s`, `64MiB`, `1.5GB`.
//!
//! Manifests and flags share these units. A duration without a unit is rejected, because `30` could mean seconds or
//! milliseconds. A size without a unit is in bytes.

use std::time::Duration;

/// Units of time with their milliseconds, the largest first.
const TIMES: &[(&str, u64)] = &[("h", 3_600_000), ("m", 60_000), ("s", 1_000), ("ms", 1)];

/// Units in which sizes are written, with their bytes, the largest first.
const SIZES: &[(&str, u64)] = &[("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10), ("B", 1)];

/// Digits after the point of a size: enough for single bytes of a GB.
const DECIMALS_MAX: usize = 9;

/// The reason why a string is not a valid size.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SizeError {
    /// Its form is unknown.
    #[error("expected a size such as 64MiB, 64M, 1.5GiB or a number of bytes")]
    Unknown,
    /// Its unit is `m`.
    #[error(
        "`{0}m` is ambiguous, because it means {0} thousandths of a byte in Kubernetes and {0} megabytes in Docker: \
         write {0}M or {0}Mi"
    )]
    Milli(String),
}

/// A duration such as `500ms`, `30s`, `1m30s` or `1.5h`.
pub fn parse_duration(text: &str) -> Option<Duration> {
    // Try a whole number with one unit first, because that form supports a larger range.
    let whole = || scaled(text, TIMES).map(Duration::from_millis);
    let other = || Duration::try_from(text.trim().parse::<jiff::SignedDuration>().ok()?).ok();
    whole().or_else(other)
}

/// A size in bytes, such as `64MiB`, `64Mi`, `64mb`, `1.5GB` or `512`. Only an `i` makes a unit binary, and case is
/// ignored except in a plain `m`.
///
/// # Errors
/// [`SizeError`]
pub fn parse_size(text: &str) -> Result<u64, SizeError> {
    let text = text.trim();
    let is_number = |c: char| c.is_ascii_digit() || c == '.';
    let (number, unit) = text.split_at(text.find(|c| !is_number(c)).unwrap_or(text.len()));
    let unit = unit.trim_start();
    if unit == "m" && times(number, 1_000).is_some() {
        return Err(SizeError::Milli(number.to_owned()));
    }
    let unit = unit.to_ascii_lowercase();
    let unit = unit.trim_suffix('b');
    let (prefix, base) = match unit.strip_suffix('i') {
        Some(prefix) => (prefix, 1_024_u64),
        None => (unit, 1_000),
    };
    let power = match prefix {
        "" if base == 1_000 => 0,
        "k" => 1,
        "m" => 2,
        "g" => 3,
        "t" => 4,
        _ => return Err(SizeError::Unknown),
    };
    times(number, base.pow(power)).ok_or(SizeError::Unknown)
}

/// Multiplies a number with or without a point by `scale`, and rounds down.
fn times(number: &str, scale: u64) -> Option<u64> {
    let (whole, part) = match number.split_once('.') {
        None => (number, "0"),
        Some((_, part)) if scale == 1 || part.len() > DECIMALS_MAX => return None,
        Some(both) => both,
    };
    let digits = u32::try_from(part.len()).ok()?;
    let part = u128::from(part.parse::<u64>().ok()?) * u128::from(scale) / 10_u128.pow(digits);
    let whole = whole.parse::<u64>().ok()?.checked_mul(scale)?;
    whole.checked_add(u64::try_from(part).ok()?)
}

/// The shortest text that [`parse_duration`] reads as `duration`, which is cut to whole milliseconds.
pub fn duration_text(duration: Duration) -> String {
    text_of(u64::try_from(duration.as_millis()).unwrap_or(u64::MAX), TIMES)
}

/// Formats an age for people, in its largest whole unit: `45s`, `12m`, `3h`, `9d`.
pub fn age_text(age: Duration) -> String {
    match age.as_secs() {
        seconds @ ..120 => format!("{seconds}s"),
        seconds @ ..7_200 => format!("{}m", seconds / 60),
        seconds @ ..172_800 => format!("{}h", seconds / 3_600),
        seconds => format!("{}d", seconds / 86_400),
    }
}

/// The shortest text that [`parse_size`] reads as `bytes`.
pub fn size_text(bytes: u64) -> String {
    text_of(bytes, SIZES)
}

/// Guesses the intended duration for input such as `30` or `5min`.
pub(crate) fn suggest_duration(text: &str) -> Option<String> {
    meant(text, "s", &["ms", "h", "m", "s"])
}

/// Guesses the intended size for input such as `64MiBs`.
pub(crate) fn suggest_size(text: &str) -> Option<String> {
    meant(text, "MiB", &["GiB", "MiB", "KiB", "GB", "MB", "KB", "B"])
}

fn meant(text: &str, usual: &str, units: &[&str]) -> Option<String> {
    // The largest `u64` has 20 digits, so a longer number is not a typo.
    const DIGITS_MAX: usize = 20;
    let digits = text.bytes().take_while(u8::is_ascii_digit).count();
    let (number, unit) = text.split_at(digits);
    let unit = unit.trim().to_ascii_lowercase();
    let fits = |name: &&&str| {
        let name = name.to_ascii_lowercase();
        unit.starts_with(&name) || name.starts_with(&unit)
    };
    let unit = if unit.is_empty() {
        usual
    } else {
        units.iter().find(fits)?
    };
    (1..=DIGITS_MAX)
        .contains(&digits)
        .then(|| format!("{number}{unit}"))
}

fn scaled(text: &str, units: &[(&str, u64)]) -> Option<u64> {
    let digits = text.bytes().take_while(u8::is_ascii_digit).count();
    let (number, unit) = text.split_at(digits);
    let (_, scale) = units.iter().find(|(name, _)| *name == unit)?;
    number.parse::<u64>().ok()?.checked_mul(*scale)
}

fn text_of(number: u64, units: &[(&str, u64)]) -> String {
    let whole = units
        .iter()
        .find(|(_, scale)| number > 0 && number.is_multiple_of(*scale));
    let &(unit, scale) = whole.or(units.last()).unwrap_or(&("", 1));
    format!("{}{unit}", number / scale)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn durations_and_sizes_with_units_are_parsed() {
        for (text, ms) in [
            ("500ms", 500),
            ("1h", 3_600_000),
            ("1.5s", 1_500),
            ("1 s", 1_000),
            ("1m30s", 90_000),
            ("1h30m", 5_400_000),
        ] {
            assert_eq!(parse_duration(text), Some(Duration::from_millis(ms)), "{text}");
        }
        for (text, bytes) in [
            ("64MiB", 64 << 20),
            ("64Mi", 64 << 20),
            ("64mib", 64 << 20),
            ("64 MiB", 64 << 20),
            ("1.5GiB", 3 << 29),
            ("64M", 64_000_000),
            ("64mb", 64_000_000),
            ("10MB", 10_000_000),
            ("2k", 2_000),
            ("2Ki", 2_048),
            ("0B", 0),
            ("512", 512),
        ] {
            assert_eq!(parse_size(text), Ok(bytes), "{text}");
        }
    }

    #[test]
    fn ambiguous_or_invalid_durations_and_sizes_are_refused() {
        for text in [
            "",
            "30",
            "s",
            "-1s",
            "soon",
            "1 lightyear",
            "99999999999999999999h",
        ] {
            assert_eq!(parse_duration(text), None, "{text}");
        }
        for text in [
            "",
            "MiB",
            "-1",
            "1.5",
            "1.5B",
            "1..5M",
            ".M",
            "64i",
            "64MiBs",
            "18446744073709551615GiB",
        ] {
            assert_eq!(parse_size(text), Err(SizeError::Unknown), "{text}");
        }
        for text in ["64m", "64 m", "1.5m"] {
            assert!(matches!(parse_size(text), Err(SizeError::Milli(_))), "{text}");
        }
    }

    proptest! {
        #[test]
        fn formatted_duration_round_trips(ms in any::<u64>()) {
            let duration = Duration::from_millis(ms);
            prop_assert_eq!(parse_duration(&duration_text(duration)), Some(duration));
        }

        #[test]
        fn formatted_size_round_trips(bytes in any::<u64>()) {
            prop_assert_eq!(parse_size(&size_text(bytes)), Ok(bytes));
        }
    }
}
