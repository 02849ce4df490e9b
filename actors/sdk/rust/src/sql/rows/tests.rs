//! The tests of the conversion of rows.

use serde::Deserialize;
use serde_json::json;

use super::*;
use crate::sql::Json;

/// A column may have a type, as in `settings::jsonb`.
fn rows<T: DeserializeOwned>(columns: &[&str], rows: Vec<Vec<Value>>) -> Result<Vec<T>, String> {
    let parts = columns
        .iter()
        .map(|name| name.split_once("::").unwrap_or((name, "")));
    let (columns, types) = parts
        .map(|(name, kind)| (name.to_owned(), kind.to_owned()))
        .unzip();
    convert(Table { columns, types, rows }).map_err(|error| error.to_string())
}

fn row<T: DeserializeOwned>(fields: &[(&str, Value)]) -> Result<T, String> {
    let (columns, values): (Vec<_>, _) = fields.iter().cloned().unzip();
    rows(&columns, vec![values]).map(|mut rows| rows.remove(0))
}

fn text(text: &str) -> Value {
    Value::Text(text.into())
}

#[derive(Debug, PartialEq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum State {
    Paid,
}

#[derive(Debug, PartialEq, Deserialize)]
struct Booking {
    nights: u8,
    is_paid: bool,
    total: f64,
    note: Option<String>,
    state: State,
    photo: Vec<u8>,
    tags: Json<Vec<String>>,
}

#[test]
fn a_struct_gets_its_fields_by_name_from_either_database() {
    for (is_paid, nights, total) in [
        (Value::Integer(1), Value::Integer(3), Value::Integer(90)),
        (Value::Boolean(true), text("3"), text("90.00")),
    ] {
        let booking = row(&[
            ("tags", text(r#"["late"]"#)),
            ("unused", Value::Null),
            ("is_paid", is_paid),
            ("nights", nights),
            ("total", total),
            ("note", Value::Null),
            ("state", text("paid")),
            ("photo", Value::Blob(vec![0, 255])),
        ]);
        let expected = Booking {
            nights: 3,
            is_paid: true,
            total: 90.0,
            note: None,
            state: State::Paid,
            photo: vec![0, 255],
            tags: Json(vec!["late".into()]),
        };
        assert_eq!(booking, Ok(expected));
    }
}

#[test]
fn a_row_is_a_tuple_a_single_value_or_a_map() {
    let pair = [("a", Value::Integer(1)), ("b", text("x"))];
    assert_eq!(row(&pair), Ok((1, "x".to_owned())));
    assert_eq!(row(&pair), Ok(serde_json::json!({ "a": 1, "b": "x" })));
    assert_eq!(row(&pair[..1]), Ok(Some(1)));
    assert_eq!(row(&[("max", Value::Null)]), Ok(None::<u8>));
}

#[test]
fn an_array_is_a_vec() {
    assert_eq!(
        row(&[("a", text("{{1,NULL},{3,4}}"))]),
        Ok(vec![[Some(1), None], [Some(3), Some(4)]])
    );
    assert_eq!(row(&[("a", text("{t,f}"))]), Ok(vec![true, false]));
}

#[test]
fn a_value_that_does_not_fit_is_an_error_that_names_its_column() {
    for value in [
        Value::Null,
        Value::Integer(256),
        Value::Integer(-1),
        Value::Real(1.5),
        text("1.5"),
    ] {
        let error = row::<u8>(&[("beds", value)]).unwrap_err();
        assert!(
            error.starts_with("row 1 of the result does not fit u8: column `beds`"),
            "{error}"
        );
    }
    assert!(row::<f32>(&[("price", Value::Real(1e300))]).is_err());
    assert!(row::<bool>(&[("is_paid", Value::Integer(2))]).is_err());
    assert!(row::<u8>(&[("a", Value::Integer(1)), ("b", Value::Integer(2))]).is_err());
    assert!(row::<Json<u8>>(&[("a", text("1 2"))]).is_err());
}

#[derive(Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Token {
    #[serde(alias = "key", alias = "token_id")]
    id: i64,
    #[serde(default)]
    used_at: Option<String>,
    #[serde(skip)]
    cache: u8,
    revoked_at: Option<String>,
}

#[derive(Debug, PartialEq, Deserialize)]
struct Owned<T> {
    owner: String,
    #[serde(flatten)]
    inner: T,
}

#[test]
fn a_column_that_is_spelt_differently_is_an_error_that_names_the_field_and_the_column() {
    for (column, field) in [
        ("revoked_at", "revokedAt"),
        ("REVOKED_AT", "revokedAt"),
        ("used_at", "usedAt"),
    ] {
        let given = [
            ("owner", text("Ada")),
            ("id", Value::Integer(7)),
            (column, text("today")),
        ];

        let error = row::<Token>(&given).unwrap_err();
        assert!(
            error.contains(&format!(
                "field `{field}`, but it has the unused column `{column}`"
            )),
            "{error}"
        );
    }
    assert!(row::<Token>(&[("id", Value::Integer(7)), ("revokedat", Value::Null)]).is_err());
}

#[test]
fn only_an_absent_option_without_a_default_is_objected_to() {
    let expected = || Token {
        id: 7,
        ..Token::default()
    };
    for name in ["id", "key", "token_id"] {
        assert_eq!(
            row(&[("revokedAt", Value::Null), (name, Value::Integer(7))]),
            Ok(expected())
        );

        let forgotten = row::<Token>(&[(name, Value::Integer(7))]);
        assert!(
            forgotten
                .unwrap_err()
                .contains("no column for the field `revokedAt`")
        );
    }

    #[derive(Debug, Default, PartialEq, Deserialize)]
    #[serde(default)]
    struct Lenient {
        note: Option<String>,
    }
    assert_eq!(row(&[("other", Value::Null)]), Ok(Lenient::default()));
    assert!(
        row::<Token>(&[("revokedAt", Value::Null)])
            .unwrap_err()
            .contains("missing field `id`")
    );
}

#[test]
fn a_document_is_parsed_unless_its_field_is_a_string() {
    #[derive(Debug, PartialEq, Deserialize)]
    struct Settings {
        paid: bool,
    }
    let document = r#"{"paid": true}"#;

    for column in ["a::json", "a::jsonb"] {
        let of = |document: &str| [(column, text(document))];
        assert_eq!(row(&of(document)), Ok((json!({ "paid": true }),)));
        assert_eq!(row(&of(document)), Ok(json!({ "a": { "paid": true } })));
        assert_eq!(row(&of(document)), Ok((Some(Settings { paid: true }),)));
        assert_eq!(row(&of(document)), Ok(Json(Settings { paid: true })));
        assert_eq!(row(&of(document)), Ok(document.to_owned()));
        assert_eq!(row(&of("[1, 2]")), Ok(vec![1, 2]));
        assert_eq!(row(&of(r#""paid""#)), Ok(State::Paid));
        assert_eq!(row(&of("true")), Ok(true));
        assert!(row::<Vec<u8>>(&of("{}")).is_err());
    }
    assert_eq!(
        row(&[("a::_jsonb", text(r#"{"{\"b\": 1}",2}"#))]),
        Ok(vec![json!({ "b": 1 }), json!(2)])
    );
    assert_eq!(row(&[("a::text", text(document))]), Ok((json!(document),)));
    assert_eq!(row(&[("a", text(document))]), Ok((Settings { paid: true },)));
}

#[test]
fn a_flattened_struct_is_refused_whichever_columns_the_row_has() {
    let given = [("owner", text("Ada")), ("id", Value::Integer(7))];
    for count in [1, 2] {
        assert!(
            row::<Owned<Option<Token>>>(&given[..count])
                .unwrap_err()
                .contains("serde(flatten)")
        );
    }
    assert_eq!(row::<serde_json::Map<_, _>>(&given).unwrap().len(), 2);
}
