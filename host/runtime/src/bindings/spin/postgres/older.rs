//! Converts types between version 4 and versions 2 and 3. The older versions have fewer cases and the same error type.

use super::{v2, v3, v4};
use crate::bindings::function::HeapLen;

macro_rules! version {
    ($old:ident, [$($case:ident),+], [$($unsigned:ident),*]) => {
        // The version has no asynchronous function.
        impl HeapLen for $old::ParameterValue {}

        impl From<$old::ParameterValue> for v4::ParameterValue {
            fn from(value: $old::ParameterValue) -> Self {
                match value {
                    $($old::ParameterValue::$case(value) => Self::$case(value),)+
                    $($old::ParameterValue::$unsigned(value) => Self::Decimal(value.to_string()),)*
                    $old::ParameterValue::DbNull => Self::DbNull,
                }
            }
        }

        impl From<v4::RowSet> for $old::RowSet {
            fn from(set: v4::RowSet) -> Self {
                let column = |column: v4::Column| $old::Column {
                    name: column.name,
                    data_type: match column.data_type {
                        $(v4::DbDataType::$case => $old::DbDataType::$case,)+
                        _ => $old::DbDataType::Other,
                    },
                };
                let value = |value| match value {
                    $(v4::DbValue::$case(value) => $old::DbValue::$case(value),)+
                    v4::DbValue::DbNull => $old::DbValue::DbNull,
                    _ => $old::DbValue::Unsupported,
                };
                Self {
                    columns: set.columns.into_iter().map(column).collect(),
                    rows: set.rows.into_iter().map(|row| row.into_iter().map(value).collect()).collect(),
                }
            }
        }
    };
}

version!(
    v2,
    [
        Boolean, Int8, Int16, Int32, Int64, Floating32, Floating64, Str, Binary
    ],
    [Uint8, Uint16, Uint32, Uint64]
);
version!(
    v3,
    [
        Boolean, Int8, Int16, Int32, Int64, Floating32, Floating64, Str, Binary, Date, Time, Datetime,
        Timestamp
    ],
    []
);

impl From<v4::Error> for v2::Error {
    fn from(error: v4::Error) -> Self {
        match error {
            v4::Error::ConnectionFailed(text) => Self::ConnectionFailed(text),
            v4::Error::BadParameter(text) => Self::BadParameter(text),
            v4::Error::QueryFailed(v4::QueryError::Text(text)) => Self::QueryFailed(text),
            v4::Error::QueryFailed(v4::QueryError::DbError(error)) => Self::QueryFailed(error.as_text),
            v4::Error::ValueConversionFailed(text) => Self::ValueConversionFailed(text),
            v4::Error::Other(text) => Self::Other(text),
        }
    }
}
