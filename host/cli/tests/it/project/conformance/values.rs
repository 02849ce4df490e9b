//! The extremes of each WIT type, written as `weft call` prints them.

use super::call;
use crate::support::{Weft, assert_has};

const LOWEST: &str = r"{a: 0, b: -128, c: 0, d: -32768, e: 0, f: -2147483648, g: 0, h: -9223372036854775808, i: -inf, j: -0, k: false, l: '\u{0}'}";
const HIGHEST: &str = r"{a: 255, b: 127, c: 65535, d: 32767, e: 4294967295, f: 2147483647, g: 18446744073709551615, h: 9223372036854775807, i: 3, j: nan, k: true, l: '\u{10ffff}'}";

/// Each line has a type, and then its values, which `|` separates.
fn table() -> String {
    let singles = format!(
        "{} | {} | -0 | nan | -inf | -2 | 0.1",
        f32::MAX,
        f32::from_bits(1)
    );
    let doubles = format!("{} | {} | -0 | nan | inf | -2 | 0.1", f64::MIN, f64::from_bits(1));
    format!(
        r#"bool true | false
u8 0 | 255
s8 -128 | 127
u16 0 | 65535
s16 -32768 | 32767
u32 0 | 3000000000 | 4294967295
s32 -2147483648 | -1 | 2147483647
u64 0 | 9007199254740993 | 18446744073709551615
s64 -9223372036854775808 | -5 | 9223372036854775807
f32 {singles}
f64 {doubles}
char '\u{{0}}' | '\n' | '🧵' | '\u{{10ffff}}'
string "" | "\u{{feff}}Zoë\u{{0}}🧵"
colour red | dark-green
rights {{}} | {{r31}} | {{r0, r15, r30, r31}}
narrow nothing | count(4294967295) | change(-2147483648) | ratio(-1.5)
wide count(4294967295) | change(-1) | ratio(-1.5) | total(18446744073709551615) | balance(-1) | exact(-0.1) | label("é")
scalars {LOWEST} | {HIGHEST}
money {{cents: -1}} | {{cents: 9223372036854775807}}
lines [] | [{{unit-price: 4294967295}}, {{note: some(""), unit-price: 0}}]
large {{numbers: {LOWEST}, shade: red, granted: {{}}, small: change(-1), big: balance(-1), text: "", outcome: err(-1), pair: (-128, 0)}}
large {{numbers: {HIGHEST}, shade: dark-green, granted: {{r31}}, small: count(4294967295), big: exact(-2), text: "🧵", maybe: some(none), outcome: ok(18446744073709551615), pair: (127, 4294967295)}}
large {{numbers: {LOWEST}, shade: red, granted: {{r0}}, small: nothing, big: label("a"), text: "b", maybe: some(some(-1)), outcome: ok(0), pair: (0, 0)}}
lists {{a: [], b: [], c: [], d: [], e: [], f: [], g: [], h: [], i: [], j: [], k: [], l: [], m: []}}
lists {{a: [0, 255], b: [-128, 127], c: [65535], d: [-32768], e: [4294967295], f: [-2147483648], g: [18446744073709551615], h: [-9223372036854775808], i: [-0, 0.1], j: [nan, 0.1], k: [true, false], l: ['🧵'], m: [[], ["", "é"]]}}
pair (-9223372036854775808, 4294967295)
option none | some(0) | some(-1)
result ok(-1) | ok(0) | err(0) | err(4294967295)
outcome ok | err("") | err("sold out")"#
    )
}

/// Sends each value through `caller` to `last` and back. Describes the values that do not return unchanged.
pub(super) async fn changed(host: &Weft) -> Vec<String> {
    let mut changed = Vec::new();
    for (ty, values) in table().lines().map(|line| line.split_once(' ').unwrap()) {
        for value in values.split(" | ") {
            let returned = call(host, "caller", &format!("values.echo-{ty}"), &[value]).await;
            if returned != value {
                changed.push(format!("{ty} {value} became {returned}"));
            }
        }
    }
    changed
}

/// Checks what the code sees, because two opposite faults would cancel out in an echo. Also checks the SDK's own imports.
pub(super) async fn check_integers(host: &Weft) {
    for (value, seen) in [
        (LOWEST, "0 -128 0 -32768 0 -2147483648 0 -9223372036854775808"),
        (
            HIGHEST,
            "255 127 65535 32767 4294967295 2147483647 18446744073709551615 9223372036854775807",
        ),
    ] {
        assert_eq!(
            call(host, "caller", "scenarios.show", &[value]).await,
            format!("{seen:?}")
        );
    }

    let add = async |value, by| call(host, "caller", "scenarios.through-stores", &[value, "\"n\"", by]).await;
    for (value, by, sum) in [
        ("-9223372036854775808", "3000000000", "3000000000"),
        ("9223372036854775807", "3000000000", "6000000000"),
        ("-5", "9007193254740991", "9007199254740991"),
    ] {
        assert_eq!(add(value, by).await, format!("ok(({value}, {sum}))"));
    }

    // A number of JavaScript cannot hold this sum.
    let beyond = add("0", "2").await;
    assert!(
        beyond == "ok((0, 9007199254740993))" || beyond.starts_with("err("),
        "{beyond}"
    );
}

pub(super) async fn check_misfits(host: &Weft) {
    for (coupon, expected) in [("none", "ok"), (r#"some("sale")"#, "err(sold-out)")] {
        assert_eq!(
            call(host, "callee", "steps.redeem", &["\"token\"", coupon]).await,
            expected
        );
    }

    let listed = call(host, "caller", "scenarios.misfits", &[]).await;
    let errors: Vec<String> = serde_json::from_str(&listed).expect(&listed);

    assert!(errors.len() > 30, "{listed}");
    for error in &errors {
        assert!(
            error.starts_with("app:conformance/values.echo-") && error.contains(": `value"),
            "{error}"
        );
    }
    assert_has(&errors[0], "echo-lines: `value[1].unit");
    assert_has(&errors[0], "from 0 to 4294967295 (u32), but is -1");
}
