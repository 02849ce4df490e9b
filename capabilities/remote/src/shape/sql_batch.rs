//! The wire format of a batch of statements between two hosts.

use weft_capabilities::Executed;
use weft_capabilities::sql::batch::{BatchError, Statement};
use weft_capabilities::sql::execution::{Effect, Output};

use super::size;
use crate::cbor::{Read, Reader, Unreadable, Write, Writer, put_case};

impl Write for Statement {
    fn write(&self, out: &mut Writer) {
        (&self.text, &self.params, self.effect == Effect::Rows).write(out);
    }
}

impl Read for Statement {
    fn read(from: &mut Reader<'_>) -> Result<Self, Unreadable> {
        let (text, params, returns_rows): (_, _, bool) = Read::read(from)?;
        let effect = if returns_rows {
            Effect::Rows
        } else {
            Effect::Changes
        };
        Ok(Self { text, params, effect })
    }
}

impl Write for Output {
    fn write(&self, out: &mut Writer) {
        match self {
            Self::Rows(rows) => put_case(out, "rows", rows),
            Self::Executed(done) => put_case(out, "changed", &done.rows_affected),
        }
    }
}

impl Read for Output {
    fn read(from: &mut Reader<'_>) -> Result<Self, Unreadable> {
        match from.case()? {
            ("rows", len) => from.payload(len).map(Self::Rows),
            ("changed", len) => from
                .payload(len)
                .map(|rows_affected| Self::Executed(Executed { rows_affected })),
            _ => Err(Unreadable("`rows` or `changed`")),
        }
    }
}

impl Write for BatchError {
    fn write(&self, out: &mut Writer) {
        (self.statement.map(|index| index as u64), &self.error).write(out);
    }
}

impl Read for BatchError {
    fn read(from: &mut Reader<'_>) -> Result<Self, Unreadable> {
        let (statement, error): (Option<u64>, _) = Read::read(from)?;
        Ok(Self {
            statement: statement.map(size),
            error,
        })
    }
}
