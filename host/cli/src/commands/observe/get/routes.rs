//! `weft get routes`: lists the HTTP routes of all apps.

use serde_json::json;
use weft_api::{AppQuery, Apps, Route, ops};

use super::Get;
use crate::failure::Failure;
use crate::output::{Output, print_json};
use crate::table::{Column, print_table, text};

const COLUMNS: &[Column<Route>] = &[
    ("HOST", |route| text(route.host.as_deref().unwrap_or("any"))),
    ("PATH", |route| text(&route.path)),
    ("MATCH", |route| {
        if route.exact { "exact" } else { "prefix" }.to_owned()
    }),
    ("METHODS", |route| listed(route.methods.iter().cloned())),
    ("HEADERS", |route| {
        listed(
            route
                .headers
                .iter()
                .map(|(name, value)| format!("{name}={value}")),
        )
    }),
    ("ACTOR", |route| text(&route.actor)),
    ("OPTIONS", |route| {
        crate::table::or_dash(Some(text(&route.options.join(","))).filter(|names| !names.is_empty()))
    }),
];

fn listed(items: impl Iterator<Item = String>) -> String {
    let joined = items.collect::<Vec<_>>().join(",");
    text(if joined.is_empty() { "any" } else { &joined })
}

pub(super) fn list(get: &Get, output: Output) -> Result<(), Failure> {
    let query = AppQuery {
        name: get.name.clone(),
        hosts: false,
    };
    let apps: Apps = get.host.client()?.get_state(&ops::LIST_APPS.query(&query))?;
    let mut routes: Vec<Route> = apps.apps.into_iter().flat_map(|app| app.routes).collect();
    routes.sort_by(|a, b| (&a.host, &a.path).cmp(&(&b.host, &b.path)));
    match output {
        Output::Json => print_json(&json!({ "index": apps.index, "routes": routes })),
        Output::Text => print_table("routes", COLUMNS, &routes),
    }
}
