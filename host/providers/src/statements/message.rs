//! Removes the values from a database's message.
//!
//! A message can quote literals and parameters anywhere, and without quotes. Only words that are known not to be values remain.

/// The words of the usual messages of SQLite, Postgres and Weft.
const WORDS: &str = "a aborted access actors administrator after aggregate allowed already ambiguous an and are argument arguments array at \
    bad be because been begin bigint block boolean broken by byte can can't canceling cannot cast character clause closed column columns \
    command commands commit concurrent connection constraint convert corrupt could current data database datatype date db deadlock denied \
    detected disk division does due during encoding end error exceeded execute exist exists expected expression failed fatal field for \
    format found from fts5 function group has have i/o identifier ignored image in incomplete index input integer interval invalid io is \
    its json large literal lock long malformed many match maximum minimum mismatch missing misuse more must name named near \
    nextval no not number numeric of on \
    one only operator or out overflow parameter parameters path permission pipe pragma query quoted range reached read-only readonly real reference \
    relation reset result returned rollback row rows run savepoint schema sequence serialize server should statement statements string \
    subquery such supported syntax table terminating text than the time timed timeout timestamp to token too transaction type unexpected \
    unknown unrecognized unterminated until update used uuid value values varying view was with without wrong zero zone";

/// Whether a database has parsed a statement, and has rejected it because of a name or a type.
pub fn is_schema_mismatch(message: &str, sql_state: Option<&str>) -> bool {
    const OF_SQLITE: [&str; 3] = ["no such ", "ambiguous column name", "table "];
    let reason = message.trim_start_matches("the statement can't be run: ");

    match sql_state {
        Some(code) if code.starts_with("42") => code != "42601",
        _ => OF_SQLITE.iter().any(|start| reason.starts_with(start)),
    }
}

/// Whether the word between `before` and `after` names a column that a statement writes, where no value can stand.
fn is_written_column(before: &[&str], after: &[&str]) -> bool {
    before.ends_with(&["has", "no", "column", "named"])
        || before.ends_with(&["column"]) && after.starts_with(&["of", "relation"])
}

/// Cuts `message` before the first word that may be a value. It keeps the names of the tables in the statement's `summary`.
pub fn without_values(message: &str, summary: &str) -> String {
    let mut shown = Vec::new();
    let mut previous = "";
    let words = Vec::from_iter(message.split(' '));
    for (at, &word) in words.iter().enumerate() {
        let bare = word.trim_end_matches([':', ',', ';']);
        let name = bare.strip_circumfix('"', '"');
        let is_table = ["table", "relation"].contains(&previous)
            && summary.split(' ').any(|table| table == name.unwrap_or(bare));
        if is_table
            || is_written_column(&shown, &words[at + 1..])
            || WORDS
                .split(' ')
                .any(|known| known.eq_ignore_ascii_case(bare.trim_matches('`')))
        {
            shown.push(word);
        } else {
            shown.push("?");
            // Only a name has a known end.
            if name.is_none() || !["column", "relation"].contains(&previous) {
                break;
            }
        }
        previous = bare;
    }
    shown.join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_of_databases_keep_their_tables_and_lose_their_values() {
        for (message, shown) in [
            ("the statement can't be run: no such table: orders", None),
            (r#"relation "orders" does not exist"#, None),
            ("division by zero", None),
            ("table orders has no column named discount", None),
            (r#"column "discount" of relation "orders" does not exist"#, None),
            (
                r#"relation "ada" does not exist"#,
                Some("relation ? does not exist"),
            ),
            (
                r#"column "ada@example.com" does not exist"#,
                Some("column ? does not exist"),
            ),
            (
                r#"syntax error at or near "'Ada is a value'""#,
                Some("syntax error at or near ?"),
            ),
            (
                "no such column: ada in select 1 where a in('ada')",
                Some("no such column: ?"),
            ),
            (
                r#"nextval: reached maximum value of sequence "orders_id_seq" (2147483647)"#,
                Some("nextval: reached maximum value of sequence ?"),
            ),
            ("bad address ada", Some("bad ?")),
            ("bad JSON path: 'error'", Some("bad JSON path: ?")),
            ("date out of range: 2020-13-01", Some("date out of range: ?")),
            ("failed\nDETAIL: Ada", Some("?")),
        ] {
            assert_eq!(without_values(message, "SELECT orders"), shown.unwrap_or(message));
        }
    }
}
