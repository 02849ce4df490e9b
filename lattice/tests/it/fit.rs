//! The rule of compatibility, row by row. The runtime's tests compare local and remote calls with generated types.

use weft_lattice::codec::Severity::{AllCallsFail, Compatible, SomeCallsFail, WrongResults};
use weft_lattice::codec::{
    Fit, FunctionType, Problem, UnknownValues, Value, convert, decode_converted, encode_all,
};

#[test]
fn each_change_of_a_type_has_its_effect_at_every_depth_and_in_both_directions() {
    // The sender's type, the receiver's type, and the effects of this order and of the opposite order.
    let changes = [
        (
            "record { a: u8 }",
            "record { b: option<u8>, a: u8 }",
            Compatible,
            Compatible,
        ),
        (
            "record { a: u8, b: s8 }",
            "record { b: s8, a: u8 }",
            Compatible,
            Compatible,
        ),
        ("enum { a, b }", "enum { b, a }", Compatible, Compatible),
        ("enum { a }", "enum { b, a }", Compatible, SomeCallsFail),
        ("flags { a }", "flags { b, a }", Compatible, SomeCallsFail),
        ("variant { a }", "variant { b(u8), a }", Compatible, SomeCallsFail),
        (
            "record { a: option<u8> }",
            "record { b: option<u8> }",
            AllCallsFail,
            AllCallsFail,
        ),
        (
            "record { a: u8 }",
            "record { a: u8, b: list<s8> }",
            AllCallsFail,
            AllCallsFail,
        ),
        (
            "variant { a }",
            "variant { a(option<u8>) }",
            AllCallsFail,
            AllCallsFail,
        ),
        ("tuple<u8>", "tuple<u8, option<u8>>", AllCallsFail, AllCallsFail),
        ("enum { a }", "string", AllCallsFail, AllCallsFail),
        ("u32", "u64", AllCallsFail, AllCallsFail),
        ("u32", "option<u32>", AllCallsFail, AllCallsFail),
        ("a resource", "a resource", AllCallsFail, AllCallsFail),
    ];
    for around in [
        "T",
        "list<option<T>>",
        "result<_, tuple<u8, T>>",
        "variant { x(record { y: result<T> }) }",
    ] {
        for (one, other, forwards, backwards) in changes {
            for (sender, receiver, expected) in [(one, other, forwards), (other, one, backwards)] {
                let [sender, receiver] = [sender, receiver].map(|ty| around.replace('T', ty));
                let as_parameter = Fit::of(&format!("func(p: {sender})"), &format!("func(p: {receiver})"));
                let as_result = Fit::of(&format!("func() -> {receiver}"), &format!("func() -> {sender}"));
                for fit in [as_parameter, as_result] {
                    assert_eq!(fit.severity(), expected, "{sender} to {receiver}");
                    assert_eq!(fit.conversion.is_some(), expected != AllCallsFail);
                }
            }
        }
    }
}

#[test]
fn parameters_match_by_position_unless_a_name_has_moved() {
    let base = "func(a: u8, b: option<u8>)";
    for (changed, expected) in [
        ("func(x:u8,y:option<u8>)", Compatible),
        ("func(a: u8, b: option<u8>, c: option<string>)", Compatible),
        ("func(a: u8, b: option<u8>, c: u8)", AllCallsFail),
        ("func(a: u8, b: option<u8>) -> option<u8>", AllCallsFail),
        ("func(b: u8, a: option<u8>)", WrongResults),
        ("func(B: u8, c: option<u8>)", WrongResults),
        ("func(a: u8, c: option<u8>, b: option<u8>)", WrongResults),
    ] {
        assert_eq!(Fit::of(base, changed).severity(), expected, "{changed}");
        assert_eq!(Fit::of(changed, base).severity(), expected, "{changed}");
    }
    assert!(Fit::of(base, "func(x:u8,y:option<u8>)").is_exact());
    assert!(!Fit::of(base, "func(b: u8, a: option<u8>)").is_exact());
}

#[test]
fn malformed_signatures_are_rejected() {
    let deep = format!("func() -> {}u8{}", "list<".repeat(100_000), ">".repeat(100_000));
    for text in [
        "",
        "func(",
        "func(a)",
        "func(a: u8) u8",
        "func(é: u8)",
        "func() -> enum { a, a }",
        &deep,
    ] {
        assert_eq!(FunctionType::parse(text), None, "{text:.40}");
    }
}

#[test]
fn unknown_field_is_an_error_for_clients_and_beside_a_missing_field() {
    let params = |fields: &str| {
        FunctionType::parse(&format!("func(p: record {{ a: u8{fields} }})"))
            .unwrap()
            .params
    };
    let note = Value::Option(Some(Box::new(Value::U8(2))));
    let record = Value::Record(vec![("a".to_owned(), Value::U8(1)), ("note".to_owned(), note)]);
    let bytes = encode_all("args", &params(", note: option<u8>"), &[record]).unwrap();
    let dropped = |fields, unknown| {
        let read = decode_converted("args", &params(fields), &bytes, unknown);
        read.map(|read| read.dropped)
            .map_err(|error| error.problem().clone())
    };
    assert_eq!(dropped("", UnknownValues::Drop), Ok(1));
    assert_eq!(
        dropped("", UnknownValues::Reject),
        Err(Problem::Unknown("note".to_owned()))
    );
    assert_eq!(
        dropped(", note: option<u8>, more: option<u8>", UnknownValues::Reject),
        Ok(0)
    );
    assert_eq!(
        dropped(", memo: option<u8>", UnknownValues::Drop),
        Err(Problem::Missing("memo".to_owned()))
    );
}

#[test]
fn added_fields_have_a_limit_on_memory() {
    let fields: String = (0..1_000).map(|n| format!(", f{n}: option<u8>")).collect();
    let wide = FunctionType::parse(&format!("func(p: list<record {{ a: u8{fields} }}>)")).unwrap();
    let records = Value::List(vec![Value::Record(vec![("a".to_owned(), Value::U8(1))]); 100_000]);
    let error = convert("args", &wide.params, &mut vec![records]).unwrap_err();
    assert!(matches!(error.problem(), Problem::TooLarge(_)), "{error}");
}
