//! Describes an operation of [`crate::ops`]: its types, who may use it, which host answers it, and whether it can be
//! repeated. The server's middleware, the clients and the OpenAPI document all read this description.

use std::sync::LazyLock;

use http::Method;
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::Serialize;

use crate::{Empty, JsonLines, Octets, Op, Wasm};

static OPERATIONS: LazyLock<Vec<Operation>> = LazyLock::new(crate::ops::all);

/// The roles that may use an operation, besides admins.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Access {
    /// Nobody else.
    Admin,
    /// Readers. The operation concerns the whole lattice, and returns no records, components or tokens.
    Reader,
    /// Clients of one namespace, and readers if the method is `GET`. The handler filters by the namespace.
    Namespace,
    /// Clients of one namespace, and readers who may read stores. The handler tells reads from writes.
    Stores,
}

impl Access {
    /// Whether a client that is restricted to one namespace may use the operation.
    pub fn admits_namespace(self) -> bool {
        matches!(self, Self::Namespace | Self::Stores)
    }
}

/// The host that answers an operation in a lattice.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AnsweredBy {
    /// The host that receives the request. Its handler may ask other hosts.
    AnyHost,
    /// A controller, because only controllers are sure to have the data. If none responds, the receiving host answers.
    Controller,
    /// The leader if it responds, and otherwise the receiving host.
    LeaderIfReachable,
    /// The leader.
    Leader,
    /// The leader, or a controller that waits for an import. The body is streamed, so only the client can resend it.
    ComponentKeeper,
    /// Any controller, even one without records or a majority. The body is streamed.
    RecordKeeper,
}

/// Whether a request may be sent again after it got no response.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Repeat {
    /// A second request has no further effect.
    Safe,
    /// The leader applies requests with the same request id only once.
    ById,
    /// A second request could have a second effect.
    Never,
}

/// Generates the schema of a type.
pub(crate) type SchemaFn = fn(&mut SchemaGenerator) -> Schema;

/// The content of a body.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Content {
    None,
    Json(SchemaFn),
    /// Bytes of this media type.
    Bytes(&'static str),
    /// Text of this media type.
    Text(&'static str),
}

/// An operation of the API.
#[derive(Debug, Clone)]
pub struct Operation {
    /// Its HTTP method.
    pub method: Method,
    /// Its path; a part in braces is a parameter.
    pub path: &'static str,
    /// The roles that may use it.
    pub access: Access,
    /// The host that answers it.
    pub answered_by: AnsweredBy,
    /// Whether it can be repeated.
    pub repeat: Repeat,
    /// Whether its answer comes from the host's copy of the records, which may be out of date.
    pub reads_records: bool,
    /// Whether it is traced as a step of the control plane. Reads are not, because the console repeats them constantly.
    pub is_traced: bool,
    pub(crate) summary: &'static str,
    pub(crate) about: &'static str,
    pub(crate) query: Option<SchemaFn>,
    pub(crate) takes: Content,
    pub(crate) request_description: &'static str,
    pub(crate) answers: Content,
    pub(crate) response_description: &'static str,
    /// Description of a 404 response, if that is an expected answer and not a failure.
    pub(crate) missing: Option<&'static str>,
}

/// A type that an operation has as its query or as a body.
pub(crate) trait Payload {
    const BODY: Content;
    const QUERY: Option<SchemaFn> = None;
}

impl<T: JsonSchema> Payload for T {
    const BODY: Content = Content::Json(SchemaGenerator::subschema_for::<T>);
    const QUERY: Option<SchemaFn> = Some(T::json_schema);
}

impl Payload for Empty {
    const BODY: Content = Content::None;
}

impl Payload for Octets {
    const BODY: Content = Content::Bytes("application/octet-stream");
}

impl Payload for Wasm {
    const BODY: Content = Content::Bytes("application/wasm");
}

impl Payload for JsonLines {
    const BODY: Content = Content::Text("application/x-ndjson");
}

impl Operation {
    /// The operation that a request names, if this version knows it.
    pub fn find(method: &Method, path: &str) -> Option<&'static Self> {
        let mut of_method = operations().iter().filter(|operation| operation.method == method);
        of_method.find(|operation| operation.matches(path))
    }

    fn matches(&self, path: &str) -> bool {
        let mut parts = path.split('/');
        let fits = |own: &str| {
            parts
                .next()
                .is_some_and(|part| own == part || own.starts_with('{'))
        };
        self.path.split('/').all(fits) && parts.next().is_none()
    }

    pub(crate) fn new<Q: Payload, B: Payload, R: Payload>(
        Op { method, path, .. }: Op<Q, B, R>,
        access: Access,
        answered_by: AnsweredBy,
        repeat: Repeat,
    ) -> Self {
        Self {
            is_traced: !method.is_safe(),
            method,
            path,
            access,
            answered_by,
            repeat,
            reads_records: false,
            summary: "",
            about: "",
            query: Q::QUERY,
            takes: B::BODY,
            request_description: "",
            answers: R::BODY,
            response_description: "",
            missing: None,
        }
    }

    pub(crate) fn reading_records(self) -> Self {
        Self {
            reads_records: true,
            ..self
        }
    }

    pub(crate) fn untraced(self) -> Self {
        Self {
            is_traced: false,
            ..self
        }
    }

    pub(crate) fn summary(self, summary: &'static str) -> Self {
        Self { summary, ..self }
    }

    pub(crate) fn about(self, about: &'static str) -> Self {
        Self { about, ..self }
    }

    pub(crate) fn takes(self, request_description: &'static str) -> Self {
        Self {
            request_description,
            ..self
        }
    }

    pub(crate) fn answers(self, response_description: &'static str) -> Self {
        Self {
            response_description,
            ..self
        }
    }

    pub(crate) fn missing(self, description: &'static str) -> Self {
        Self {
            missing: Some(description),
            ..self
        }
    }
}

/// All operations of the API.
pub fn operations() -> &'static [Operation] {
    &OPERATIONS
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_operation_is_found_by_its_own_path_only() {
        for operation in operations() {
            let path = operation.path.replace(['{', '}'], "");
            let found = Operation::find(&operation.method, &path).unwrap();
            assert_eq!(found.path, operation.path);
            assert!(!operation.summary.is_empty(), "{path}");
            assert!(Operation::find(&operation.method, &format!("{path}/a/b/c")).is_none());
        }
    }

    #[test]
    fn readers_cannot_change_anything_and_only_the_leader_deduplicates() {
        for operation in operations() {
            assert!(operation.access != Access::Reader || operation.method == Method::GET);
            assert!(operation.repeat != Repeat::ById || operation.answered_by == AnsweredBy::Leader);
        }
    }
}
