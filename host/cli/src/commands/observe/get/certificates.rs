//! `weft get certificates`: the host names of routes, and the state of their certificates.

use weft_api::Certificate;

use crate::table::{Column, moment, or_dash, text};

pub(super) const COLUMNS: &[Column<Certificate>] = &[
    ("NAME", |certificate| text(&certificate.name)),
    ("APPS", |certificate| text(&certificate.apps.join(", "))),
    ("STATE", |certificate| {
        or_dash(serde_json::json!(certificate.state).as_str())
    }),
    ("EXPIRES", |certificate| {
        or_dash(certificate.expires.and_then(moment))
    }),
    ("NEXT ORDER", |certificate| {
        or_dash(certificate.next_order.and_then(moment))
    }),
    ("NOTE", |certificate| or_dash(certificate.note.as_ref())),
];
