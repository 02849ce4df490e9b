//! Lists the names and types that actors see differently in another kind of database. Pure functions.

use std::collections::BTreeMap;

use weft_capabilities::sql::schema::HISTORY_TABLE;
use weft_capabilities::sql::tables::{Column, Dialect, Kind, Table, Times};

use super::names::Dialects;
use super::times::is_instant;

/// The words that Postgres reserves, and that SQLite accepts as names.
const RESERVED: &str = "analyse analyze any array asc asymmetric authorization binary both cast collation column concurrently \
    cross current_catalog current_role current_schema current_user desc do end false fetch for freeze full grant ilike initially \
    inner lateral leading left like localtime localtimestamp natural offset only outer overlaps placing right session_user \
    similar some symmetric system_user tablesample trailing true user variadic verbose window with";

/// Returns one sentence for each kind of difference, with all names that it concerns.
pub(super) fn differences(old: &[Table], new: &[Table], dialects: Dialects) -> Vec<String> {
    let mut names = BTreeMap::<String, Vec<String>>::new();
    let mut add = |difference: Option<String>, name: &str| {
        if let Some(difference) = difference {
            names.entry(difference).or_default().push(name.to_owned());
        }
    };

    for table in old
        .iter()
        .filter(|table| !dialects.are_one() && table.name != HISTORY_TABLE)
    {
        let Some(copy) = dialects.table(table, new) else {
            continue;
        };
        add(of_name(&table.name, &copy.name, dialects.to), &table.name);

        for column in &table.columns {
            let Some(other) = dialects.column(column, copy) else {
                continue;
            };
            let name = format!("{}.{}", table.name, column.name);
            add(of_name(&column.name, &other.name, dialects.to), &name);

            let mut keys = table
                .references
                .iter()
                .flat_map(|reference| &reference.columns)
                .chain(&table.key);
            let effect = match dialects.to {
                Dialect::Postgres => on_postgres(column, other, keys.any(|key| *key == column.name)),
                Dialect::Sqlite => on_sqlite(column, other),
            };
            let change = match [column, other].map(type_name) {
                [before, after] if before == after => format!("these columns have the type {after}"),
                [before, after] => format!("{before} becomes {after}"),
            };
            add(effect.map(|effect| format!("{change}, {effect}")), &name);
        }
    }

    let database = dialects.to.name();
    names
        .into_iter()
        .map(|(difference, names)| format!("on {database}, {difference}: {}", names.join(", ")))
        .collect()
}

/// The name of a type without its length or precision.
fn type_name(column: &Column) -> String {
    match column.declared.split('(').next().unwrap_or_default().trim() {
        "" => "a column without a type".to_owned(),
        _ if is_instant(&column.base_type) => column.base_type.clone(),
        name => name.to_ascii_lowercase(),
    }
}

fn of_name(old: &str, new: &str, to: Dialect) -> Option<String> {
    let needs_quotes = new
        .contains(|c: char| !c.is_lowercase() && !c.is_ascii_digit() && c != '_' && c.is_ascii())
        || RESERVED.split(' ').any(|word| word == new);
    let difference = match (old == new, to == Dialect::Postgres && needs_quotes) {
        (true, false) => return None,
        (true, true) => "statements must put these names in double quotes",
        (false, true) => {
            "these names have another letter case, and statements must put them in double quotes"
        }
        (false, false) if new == old.to_ascii_lowercase() => {
            "these names are in lower case, in results and within quotes"
        }
        (false, false) => "these names have another letter case in results",
    };
    Some(difference.to_owned())
}

fn on_postgres(old: &Column, new: &Column, is_key: bool) -> Option<&'static str> {
    let is_limited = new.declared.contains('(');
    Some(match (new.base_type.as_str(), old.times) {
        (name, Times::Seconds) if is_instant(name) => {
            "so seconds since 1970 are converted, and actors must read and write strings"
        }
        (name, Times::Milliseconds) if is_instant(name) => {
            "so milliseconds since 1970 are converted, and actors must read and write strings"
        }
        ("int8", Times::Seconds) => "which holds every time as seconds since 1970",
        ("int8", Times::Milliseconds) => "which holds every time as milliseconds since 1970",
        ("text", Times::Text) => "because a type for times would change some values",
        ("timestamptz", _) => "which actors read in UTC, in the form `2024-03-01 08:30:00+00`",
        ("timestamp", _) => {
            "which ignores the offset of a written time, and which actors read in the form `2024-03-01 10:30:00`"
        }
        ("date", _) => "which drops the time of day of a written value",
        ("numeric", _) if is_limited => "which rounds to its scale, and which actors read as a string",
        ("numeric", _) => "which actors read as a string",
        ("float4", _) => "which keeps only 6 digits of a written number, unlike `double precision`",
        ("int2", _) => "which has only 16 bits, and whose avg() is a string",
        ("int4", _) => "which has only 32 bits, and whose avg() is a string",
        ("bool", _) => {
            "which actors read as true or false, and which a statement cannot compare with the literals 0 and 1"
        }
        ("varchar", _) if is_limited => "which rejects a string beyond its length",
        ("bpchar", _) => "which pads a string to its length, and rejects a longer string",
        ("json", _) => "which accepts only JSON, and has no `=`",
        _ if new.kind == Kind::Other => {
            "which rejects other strings, and which actors read in Postgres's spelling"
        }
        _ if old.kind != new.kind => "which accepts and returns only values of that type",
        ("int8", _) if !is_key => "whose sum() and avg() are strings unless a statement casts them",
        _ => return None,
    })
}

fn on_sqlite(old: &Column, new: &Column) -> Option<&'static str> {
    Some(match old.kind {
        Kind::Numeric if new.kind != Kind::Text => {
            "which keeps only 15 digits, and which actors read as a number"
        }
        Kind::Other => {
            "which compares values as text, and keeps the spelling that Postgres or an actor has given them"
        }
        kind if kind != new.kind => "which actors read as that type",
        _ => return None,
    })
}
