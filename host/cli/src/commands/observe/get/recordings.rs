//! `weft get recordings`: lists the recorded calls on all hosts.

use weft_api::{RecordingSummary, Recordings, RecordingsQuery, ops};

use super::Get;
use crate::client::admin::Answer;
use crate::failure::Failure;
use crate::output::{Output, print_json};
use crate::table::{Column, moment, or_dash, print_table, print_unanswered, text};

const COLUMNS: &[Column<RecordingSummary>] = &[
    ("ID", |one| text(&one.id)),
    ("AT", |one| or_dash(moment(one.at_ms / 1000))),
    ("ACTOR", |one| text(&one.actor)),
    ("REVISION", |one| one.revision.to_string()),
    ("CALL", |one| text(&one.call)),
    ("OUTCOME", |one| text(&one.outcome)),
    ("INCOMPLETE", |one| or_dash(one.incomplete.as_deref().map(text))),
];

pub(super) fn list(get: &Get, output: Output) -> Result<(), Failure> {
    let query = RecordingsQuery {
        name: get.name.clone(),
        failed: get.failed,
        limit: get.limit,
        ..RecordingsQuery::default()
    };
    let answer: Answer<Recordings> = get.host.client()?.send(&ops::LIST_RECORDINGS.query(&query))?;
    if output == Output::Json {
        return print_json(&answer.json);
    }
    let Recordings {
        recordings,
        unanswered,
    } = answer.read()?;
    print_unanswered(&unanswered, "recordings");
    print_table("recordings", COLUMNS, &recordings)
}
