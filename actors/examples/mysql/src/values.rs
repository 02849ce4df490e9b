//! Converts parameters and results.

use mysql_async::consts::ColumnType;
use mysql_async::{Column, Value as Mysql};

use crate::exports::weft::provider::sql::Value;

/// The number of the character set `binary`, which marks bytes. Numbers and JSON have it too.
const BINARY: u16 = 63;

pub fn to_mysql(value: Value) -> Mysql {
    match value {
        Value::Null => Mysql::NULL,
        Value::Boolean(value) => value.into(),
        Value::Integer(value) => value.into(),
        Value::Real(value) => value.into(),
        Value::Text(value) => value.into(),
        Value::Blob(value) => value.into(),
    }
}

/// A letter for the type with which a parameter is sent.
pub fn kind(value: &Mysql) -> char {
    match value {
        Mysql::NULL => 'n',
        Mysql::Int(_) | Mysql::UInt(_) => 'i',
        Mysql::Float(_) | Mysql::Double(_) => 'r',
        _ => 't',
    }
}

/// Decimals, times, JSON and integers beyond 63 bits become text, which loses nothing.
pub fn from_mysql(value: Mysql, column: &Column) -> Value {
    use ColumnType::{
        MYSQL_TYPE_DATE, MYSQL_TYPE_DECIMAL, MYSQL_TYPE_JSON, MYSQL_TYPE_NEWDECIMAL, MYSQL_TYPE_TINY,
    };

    let kind = column.column_type();
    match value {
        Mysql::NULL => Value::Null,
        Mysql::Int(number @ 0..=1) if kind == MYSQL_TYPE_TINY && column.column_length() == 1 => {
            Value::Boolean(number == 1)
        }
        Mysql::Int(number) => Value::Integer(number),
        Mysql::UInt(number) => number
            .try_into()
            .map_or_else(|_| Value::Text(number.to_string()), Value::Integer),
        // The digits of 0.1 would otherwise become 0.10000000149.
        Mysql::Float(number) => Value::Real(number.to_string().parse().unwrap_or(number.into())),
        Mysql::Double(number) => Value::Real(number),

        Mysql::Date(year, month, day, ..) if kind == MYSQL_TYPE_DATE => {
            Value::Text(format!("{year:04}-{month:02}-{day:02}"))
        }
        Mysql::Date(year, month, day, hours, minutes, seconds, micros) => {
            let time = time(hours.into(), minutes, seconds, micros);
            Value::Text(format!("{year:04}-{month:02}-{day:02} {time}"))
        }
        Mysql::Time(is_negative, days, hours, minutes, seconds, micros) => {
            let sign = if is_negative { "-" } else { "" };
            Value::Text(format!(
                "{sign}{}",
                time(24 * days + u32::from(hours), minutes, seconds, micros)
            ))
        }

        Mysql::Bytes(bytes) => {
            let is_text = column.character_set() != BINARY
                || matches!(kind, MYSQL_TYPE_DECIMAL | MYSQL_TYPE_NEWDECIMAL | MYSQL_TYPE_JSON);
            if !is_text {
                return Value::Blob(bytes);
            }
            String::from_utf8(bytes).map_or_else(|error| Value::Blob(error.into_bytes()), Value::Text)
        }
    }
}

fn time(hours: u32, minutes: u8, seconds: u8, micros: u32) -> String {
    let whole = format!("{hours:02}:{minutes:02}:{seconds:02}");
    if micros == 0 {
        whole
    } else {
        format!("{whole}.{micros:06}")
    }
}

/// The bytes that a value counts toward the limit of a result.
pub fn len(value: &Value) -> usize {
    match value {
        Value::Text(text) => text.len(),
        Value::Blob(bytes) => bytes.len(),
        _ => size_of::<i64>(),
    }
}
