//! Finds the timers of an actor in Go that are certain to be due after their invocation has ended.

use std::collections::BTreeMap;
use std::sync::LazyLock;
use std::time::Duration;

use regex::Regex;

/// An invocation waits for the timers that are due within this time.
const WAIT_MAX: Duration = Duration::from_mins(1);
/// Constants can refer to constants, up to this depth.
const DEPTH_MAX: u8 = 4;

/// Skips comments and raw strings, and matches a timer whose handle is discarded, or a goroutine that begins with a pause.
static TIMER: LazyLock<Regex> = LazyLock::new(|| {
    let pattern = r#"(?xm)
        //.* | /\*(?s:.*?)\*/ | `[^`]*` | "(?:\\.|[^"\\])*" | '(?:\\.|[^'\\])*'
        | (?:^|[{;])\s*(?:_\s*=\s*)?time\.AfterFunc\((?<delay>[^,]*),
        | \bgo\s+func\([^)]*\)\s*\{\s*(?:time\.Sleep|<-time\.After)\((?<pause>[^;\n]*)\)"#;
    Regex::new(pattern).expect("the pattern is a constant")
});

/// Matches a declaration with a value, also within a group.
static CONSTANT: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r"(?m)^\s*(?:const\s+)?(\w+)(?:\s+time\.Duration)?\s*=\s*([\w.*() ]+)")
        .expect("the pattern is a constant")
});

/// Returns the place of the first such timer. `files` has the name and the source of each file.
pub(super) fn too_late(files: &[(String, String)]) -> Option<String> {
    // A name that gets several values is no constant.
    let mut constants = BTreeMap::new();
    for (_, [name, value]) in files
        .iter()
        .flat_map(|(_, text)| CONSTANT.captures_iter(text))
        .map(|found| found.extract())
    {
        constants
            .entry(name)
            .and_modify(|known| *known = "")
            .or_insert(value);
    }

    files.iter().find_map(|(file, text)| {
        let mut delays = TIMER
            .captures_iter(text)
            .filter_map(|found| found.name("delay").or(found.name("pause")));
        let late = delays.find(|delay| nanos(delay.as_str(), &constants, 0) > Some(WAIT_MAX.as_nanos()))?;
        Some(format!(
            "{file}:{}",
            text[..late.start()].matches('\n').count() + 1
        ))
    })
}

/// The value of a product of numbers, units and constants.
fn nanos(product: &str, constants: &BTreeMap<&str, &str>, depth: u8) -> Option<u128> {
    let factors = product.replace("time.Duration", "").replace(['(', ')'], "");
    factors
        .split('*')
        .map(str::trim)
        .try_fold(1, |value: u128, factor| {
            let factor = match factor {
                "time.Millisecond" => Duration::from_millis(1).as_nanos(),
                "time.Second" => Duration::from_secs(1).as_nanos(),
                "time.Minute" => Duration::from_mins(1).as_nanos(),
                "time.Hour" => Duration::from_hours(1).as_nanos(),
                _ => match constants.get(factor).filter(|_| depth < DEPTH_MAX) {
                    Some(value) => nanos(value, constants, depth + 1)?,
                    None => factor.replace('_', "").parse().ok()?,
                },
            };
            value.checked_mul(factor)
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_discarded_timer_with_a_constant_delay_above_a_minute_is_found() {
        for (code, is_found) in [
            ("time.AfterFunc(5*time.Minute, expire)", true),
            (
                "if ok { time.AfterFunc(time.Duration(61) * time.Second, func() {}) }",
                true,
            ),
            ("time.AfterFunc(life, expire)", true),
            ("go func() {\n\ttime.Sleep(time.Hour)\n\texpire()\n}()", true),
            ("go func(id string) { <-time.After(life); expire(id) }(id)", true),
            ("time.AfterFunc(time.Minute, expire)", false),
            ("timer := time.AfterFunc(time.Hour, expire)", false),
            ("time.AfterFunc(config.Life, expire)", false),
            ("time.AfterFunc(circular, expire)", false),
            ("go func() { for { time.Sleep(time.Hour) } }()", false),
            ("// time.AfterFunc(time.Hour, expire)", false),
        ] {
            let text = format!(
                "const (\n\tminutes = 10\n\tlife = minutes * time.Minute\n\tcircular = circular\n)\n{code}"
            );
            assert_eq!(
                too_late(&[("a.go".to_owned(), text)]).is_some(),
                is_found,
                "{code}"
            );
        }
    }
}
