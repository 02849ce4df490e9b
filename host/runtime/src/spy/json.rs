//! Converts component values to human-readable JSON of limited size.

use serde_json::{Value as Json, json};
use wasmtime::component::Val;
use weft_lattice::codec::Value;

/// The approximate size limit, in bytes, for showing one value. A string is shown whole or not at all, because fields
/// cannot be redacted in a truncated document.
pub const PAYLOAD_LEN_MAX: usize = 64 << 10;
/// The bytes charged for each value in addition to its text.
const VALUE_COST: usize = 32;

/// Returns the bytes as a string, or only their count if they are not text or are too long.
pub fn json_of_bytes(bytes: &[u8]) -> Json {
    Budget(PAYLOAD_LEN_MAX).bytes(bytes)
}

pub(crate) fn json_of_val(val: &Val) -> Json {
    Budget(PAYLOAD_LEN_MAX).val(val)
}

pub(crate) fn json_of_value(value: &Value) -> Json {
    Budget(PAYLOAD_LEN_MAX).value(value)
}

/// The bytes that are left.
struct Budget(usize);

/// Converts one of two types whose variants are the same, apart from the given ones.
macro_rules! convert {
    ($self:ident.$convert:ident($value:ident: $Type:ident), { $($own:tt)* }, $($rest:tt)*) => {{
        $self.0 = $self.0.saturating_sub(VALUE_COST);
        match $value {
            _ if $self.0 == 0 => json!("(more)"),
            $($own)*
            $Type::Bool(plain) => json!(plain),
            $Type::S8(plain) => json!(plain),
            $Type::U8(plain) => json!(plain),
            $Type::S16(plain) => json!(plain),
            $Type::U16(plain) => json!(plain),
            $Type::S32(plain) => json!(plain),
            $Type::U32(plain) => json!(plain),
            $Type::S64(plain) => json!(plain),
            $Type::U64(plain) => json!(plain),
            $Type::Char(plain) => json!(plain),
            $Type::Flags(names) => $self.list(names, |budget, name| budget.bytes(name.as_bytes())),
            $Type::String(text) | $Type::Enum(text) | $Type::Variant(text, None) => $self.bytes(text.as_bytes()),
            $Type::List(items) | $Type::Tuple(items) => $self.list(items, Self::$convert),
            $Type::Record(fields) => fields.iter().map(|(name, field)| ($self.name(name), $self.$convert(field))).collect(),
            $Type::Map(entries) => $self.list(entries, |budget, (key, value)| match budget.$convert(key) {
                Json::String(key) => json!({ key: budget.$convert(value) }),
                key => json!([key, budget.$convert(value)]),
            }),
            $Type::Variant(name, Some(inner)) => json!({ $self.name(name): $self.$convert(inner) }),
            $Type::Option(inner) => inner.as_ref().map(|inner| $self.$convert(inner)).into(),
            $Type::Result(Ok(inner)) => json!({ "ok": inner.as_ref().map(|inner| $self.$convert(inner)) }),
            $Type::Result(Err(inner)) => json!({ "err": inner.as_ref().map(|inner| $self.$convert(inner)) }),
            $($rest)*
        }
    }};
}

impl Budget {
    fn val(&mut self, val: &Val) -> Json {
        convert!(self.val(val: Val), {
            Val::Float32(number) => json!(number),
            Val::Float64(number) => json!(number),
            Val::List(items) if matches!(items.first(), Some(Val::U8(_))) => {
                let byte = |item: &Val| if let Val::U8(byte) = item { *byte } else { 0 };
                self.bytes(&items.iter().map(byte).collect::<Vec<_>>())
            }
        }, _ => json!("(handle)"))
    }

    fn value(&mut self, value: &Value) -> Json {
        convert!(self.value(value: Value), {
            Value::F32(number) => json!(number),
            Value::F64(number) => json!(number),
            Value::Bytes(bytes) => self.bytes(bytes),
        },)
    }

    fn name<'a>(&mut self, name: &'a str) -> &'a str {
        self.0 = self.0.saturating_sub(name.len());
        name
    }

    fn bytes(&mut self, bytes: &[u8]) -> Json {
        match (bytes.len() <= self.0).then(|| str::from_utf8(bytes)) {
            Some(Ok(text)) => self.name(text).into(),
            _ => format!("({} bytes)", bytes.len()).into(),
        }
    }

    fn list<T>(&mut self, items: &[T], convert: fn(&mut Self, &T) -> Json) -> Json {
        let mut shown: Vec<_> = items
            .iter()
            .map_while(|item| (self.0 > 0).then(|| convert(self, item)))
            .collect();
        if shown.len() < items.len() {
            shown.push(format!("({} more)", items.len() - shown.len()).into());
        }
        shown.into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use weft_values::val_of;

    #[test]
    fn both_kinds_of_values_look_alike_and_are_bounded() {
        let record = Value::Record(vec![
            ("text".to_owned(), Value::Bytes(b"hello".to_vec())),
            ("image".to_owned(), Value::Bytes(vec![0xff; 3])),
            (
                "price".to_owned(),
                Value::Result(Ok(Some(Box::new(Value::U32(7))))),
            ),
            ("long".to_owned(), Value::String("a".repeat(100_000))),
        ]);
        let expected =
            json!({ "text": "hello", "image": "(3 bytes)", "price": { "ok": 7 }, "long": "(100000 bytes)" });
        assert_eq!(json_of_value(&record), expected);
        assert_eq!(json_of_val(&val_of(record)), expected);
        let many = Value::List(vec![Value::String("a".repeat(100)); 100_000]);
        assert!(json_of_value(&many).to_string().len() <= PAYLOAD_LEN_MAX);
    }
}
