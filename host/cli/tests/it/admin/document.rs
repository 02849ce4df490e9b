//! Compares the routes that a host serves with the OpenAPI document, and with what clients of a single namespace may
//! access.

use std::collections::BTreeSet;

use serde_json::Value;
use weft_api::Operation;
use weft_host::admin::served_routes;

const OPENAPI: &str = include_str!("../../../../../docs/openapi.json");

#[test]
fn the_openapi_document_has_every_route_and_no_other() {
    let document: Value = serde_json::from_str(OPENAPI).unwrap();
    let mut described = BTreeSet::new();
    for (path, item) in document["paths"].as_object().unwrap() {
        for method in item
            .as_object()
            .unwrap()
            .keys()
            .filter(|key| *key != "parameters")
        {
            described.insert((method.to_uppercase(), path.clone()));
        }
    }
    let served: BTreeSet<_> = served_routes()
        .map(|route| (route.method.to_string(), route.path.to_owned()))
        .collect();
    assert_eq!(described, served);
}

#[test]
fn every_reference_in_the_openapi_document_resolves() {
    fn walk(value: &Value, document: &Value) {
        match value {
            Value::Object(members) => {
                if let Some(Value::String(reference)) = members.get("$ref") {
                    let pointer = reference.strip_prefix('#').unwrap();
                    assert!(document.pointer(pointer).is_some(), "{reference}");
                }
                members.values().for_each(|value| walk(value, document));
            }
            Value::Array(items) => items.iter().for_each(|value| walk(value, document)),
            _ => {}
        }
    }
    let document: Value = serde_json::from_str(OPENAPI).unwrap();
    assert_eq!(document["openapi"], "3.1.0");
    walk(&document, &document);
}

#[test]
fn clients_of_one_namespace_are_denied_lattice_wide_routes() {
    let open: Vec<_> = served_routes()
        .filter(|route| {
            Operation::find(&route.method, route.path)
                .unwrap()
                .access
                .admits_namespace()
        })
        .map(|route| format!("{} {}", route.method, route.path))
        .collect();
    assert_eq!(
        open,
        [
            "GET /v1/apps",
            "GET /v1/actors",
            "GET /v1/providers",
            "GET /v1/links",
            "GET /v1/exports",
            "GET /v1/subscriptions",
            "GET /v1/watches",
            "GET /v1/conditions",
            "GET /v1/problems",
            "GET /v1/logs",
            "GET /v1/openapi.json",
            "HEAD /v1/artifacts/{digest}",
            "PUT /v1/artifacts/{digest}",
            "POST /v1/deploy",
            "GET /v1/applied",
            "GET /v1/revisions",
            "GET /v1/manifest",
            "POST /v1/rollback",
            "DELETE /v1/apps/{namespace}/{app}",
            "PUT /v1/links",
            "DELETE /v1/links",
            "PUT /v1/placements",
            "DELETE /v1/placements",
            "GET /v1/secrets",
            "PUT /v1/secrets",
            "DELETE /v1/secrets",
            "GET /v1/policies",
            "POST /v1/moves",
            "DELETE /v1/moves",
            "GET /v1/certificates",
            "POST /v1/call",
            "GET /v1/rollouts",
            "POST /v1/rollouts",
            "GET /v1/events",
            "GET /v1/schedules",
            "POST /v1/schedules/run",
            "GET /v1/stats",
            "GET /v1/traces",
            "GET /v1/trace",
            "GET /v1/spy",
            "GET /v1/recordings",
            "GET /v1/recording",
            "GET /v1/recording/artifact",
            "POST /v1/rehearse",
            "GET /v1/profile",
            "POST /v1/stores",
            "GET /v1/stores/object",
            "PUT /v1/stores/object",
            "GET /v1/messages/dead",
            "POST /v1/messages/retry",
            "GET /v1/jobs",
            "POST /v1/jobs/retry",
            "POST /v1/jobs/cancel",
            "GET /v1/faults",
            "PUT /v1/faults",
            "DELETE /v1/faults",
            "PUT /v1/verbosity",
            "DELETE /v1/verbosity",
        ]
    );
}
