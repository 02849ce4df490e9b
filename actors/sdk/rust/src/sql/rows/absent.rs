//! Finds the fields of a struct that have no column, and that serde would silently read as `None`.

use serde::de::DeserializeOwned;

use super::{Column, Error, Form, Trial, read};
use crate::sql::Value;

/// Checks the columns of a result against the `names` of the fields of `T`. `row` is any row of the result.
pub(super) fn check<T: DeserializeOwned>(
    names: &[&str],
    columns: &[Column],
    row: &[Value],
) -> Result<(), Error> {
    let position = |name: &&str| columns.iter().position(|column| column.name == *name);
    if names.iter().all(|name| position(name).is_some()) {
        return Ok(());
    }

    // The aliases of a field are next to each other.
    let fields = Vec::from_iter(names.chunk_by(|one, next| field_of::<T>(one) == field_of::<T>(next)));
    let sources = Vec::from_iter(fields.iter().map(|names| names.iter().find_map(position)));

    let absent = fields.iter().zip(&sources).filter(|(_, source)| source.is_none());
    for name in absent.flat_map(|(names, _)| *names) {
        let mut unused = columns
            .iter()
            .filter(|column| !names.contains(&column.name.as_str()));
        if let Some(column) = unused.find(|column| letters(&column.name) == letters(name)) {
            return Err(misspelt(name, &column.name));
        }
    }

    match options_without_default::<T>(&sources, columns, row).first() {
        Some(at) => Err(Error::Other(format!(
            "the result has no column for the field `{}`: select that column, or add `#[serde(default)]` to the field",
            fields[*at].join("` or `")
        ))),
        None => Ok(()),
    }
}

fn misspelt(field: &str, column: &str) -> Error {
    Error::Other(format!(
        "the result has no column for the field `{field}`, but it has the unused column `{column}`: write \
         `{column} AS \"{field}\"` in the query, or add `#[serde(alias = \"{column}\")]` to the field"
    ))
}

/// A name without its letter case and its separators.
fn letters(name: &str) -> String {
    name.to_lowercase().replace(['_', '-'], "")
}

/// Identifies the field of `T` that has the name or the alias `name`.
fn field_of<T: DeserializeOwned>(name: &str) -> u64 {
    let trial = Trial::default();
    let column = Column {
        name: name.to_owned(),
        form: Form::Plain,
    };
    let _ = read::<T>(&[column], vec![Value::Null], Some(&trial));
    trial.field.get()
}

/// Returns the positions of the fields that have no column and no default, but accept NULL. `sources` has the column of each field.
///
/// A struct that is read from a sequence tells those fields apart, because only a default can stand in for a missing element.
fn options_without_default<T: DeserializeOwned>(
    sources: &[Option<usize>],
    columns: &[Column],
    row: &[Value],
) -> Vec<usize> {
    let column_of = |source: &Option<usize>| Column {
        name: String::new(),
        form: source.map_or(Form::Absent, |at| columns[at].form),
    };
    let value_of = |source: &Option<usize>| source.and_then(|at| row.get(at)).cloned().unwrap_or(Value::Null);
    let mut by_position = Vec::from_iter(sources.iter().map(column_of));
    let trial = Trial {
        is_by_position: true,
        ..Trial::default()
    };

    let mut found = Vec::new();
    loop {
        match read::<T>(&by_position, sources.iter().map(value_of).collect(), Some(&trial)) {
            Ok(_) => return found,
            Err(Error::TooShort(at))
                if by_position
                    .get(at)
                    .is_some_and(|column| column.form == Form::Absent) =>
            {
                by_position[at].form = Form::Plain;
                found.push(at);
            }
            // The conversion itself reports a field that is required, or a value that does not fit.
            Err(_) => return Vec::new(),
        }
    }
}
