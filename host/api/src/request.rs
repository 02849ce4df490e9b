//! Builds the requests of [`crate::ops`], with the types that each operation declares.
//!
//! ```
//! use weft_api::{ByName, ops};
//!
//! let request = ops::LIST_ACTORS.query(&ByName { name: Some("catalog".to_owned()) });
//! assert_eq!(request.uri, "/v1/actors?name=catalog");
//! ```

use std::fmt::Display;
use std::marker::PhantomData;

use bytes::Bytes;
use http::Method;
use serde::Serialize;
use serde_json::Value;

/// Stands for a query or a body that an operation does not have.
pub enum Empty {}
/// Stands for a body of arbitrary bytes.
pub enum Octets {}
/// Stands for a body that is a component.
pub enum Wasm {}
/// Stands for a body with one JSON object on each line.
pub enum JsonLines {}

/// An operation with the query `Q`, the request body `B` and the response `R`.
pub struct Op<Q, B, R> {
    /// Its HTTP method.
    pub method: Method,
    /// Its path; a part in braces is a parameter.
    pub path: &'static str,
    types: PhantomData<fn(Q, B) -> R>,
}

/// A request whose response is an `R`. A client sends it over any transport.
pub struct ApiRequest<R> {
    /// Its HTTP method.
    pub method: Method,
    /// Its path and query.
    pub uri: String,
    /// Its body, which may be empty.
    pub body: Bytes,
    response: PhantomData<fn() -> R>,
}

impl<Q, B, R> Op<Q, B, R> {
    pub(crate) const fn new(method: Method, path: &'static str) -> Self {
        Self {
            method,
            path,
            types: PhantomData,
        }
    }

    fn build(&self, uri: String, body: Bytes) -> ApiRequest<R> {
        ApiRequest {
            method: self.method.clone(),
            uri,
            body,
            response: PhantomData,
        }
    }
}

impl<Q, R> Op<Q, Empty, R> {
    /// The request without a query.
    pub fn request(&self) -> ApiRequest<R> {
        self.build(self.path.to_owned(), Bytes::new())
    }
}

impl<Q: Serialize, R> Op<Q, Empty, R> {
    /// The request with this query.
    pub fn query(&self, query: &Q) -> ApiRequest<R> {
        self.build(with_query(self.path, query), Bytes::new())
    }
}

impl<B: Serialize, R> Op<Empty, B, R> {
    /// The request with this body as JSON.
    pub fn body(&self, body: &B) -> ApiRequest<R> {
        let json = serde_json::to_vec(body).expect("the maps in the API's types have text as keys");
        self.build(self.path.to_owned(), json.into())
    }
}

impl<Q: Serialize, R> Op<Q, Octets, R> {
    /// The request that uploads `bytes`.
    pub fn bytes(&self, query: &Q, bytes: Bytes) -> ApiRequest<R> {
        self.build(with_query(self.path, query), bytes)
    }
}

impl<Q: Serialize, R> Op<Q, Wasm, R> {
    /// The request that pushes a component or a patch.
    pub fn component(&self, query: &Q, bytes: Bytes) -> ApiRequest<R> {
        self.build(with_query(self.path, query), bytes)
    }
}

impl<R> ApiRequest<R> {
    /// Fills the parameters at the end of the path with `object`, which is a digest or the full name of an app.
    #[must_use]
    pub fn at(mut self, object: impl Display) -> Self {
        if let Some((start, end)) = self.uri.find('{').zip(self.uri.rfind('}')) {
            self.uri.replace_range(start..=end, &object.to_string());
        }
        self
    }
}

/// A path with the fields of `query` that are set. An unset flag is left out, because a host of the last release rejects a new flag.
pub fn with_query(path: &str, query: &impl Serialize) -> String {
    let fields = serde_json::json!(query);
    let mut pairs = url::form_urlencoded::Serializer::new(String::new());
    for (name, value) in fields.as_object().into_iter().flatten() {
        match value {
            Value::Null | Value::Bool(false) => continue,
            Value::String(value) => pairs.append_pair(name, value),
            value => pairs.append_pair(name, &value.to_string()),
        };
    }

    match pairs.finish().as_str() {
        "" => path.to_owned(),
        pairs => format!("{path}?{pairs}"),
    }
}

#[cfg(test)]
mod tests {
    use crate::{AppQuery, DeleteAppQuery, ops};

    #[test]
    fn query_encodes_reserved_characters_and_omits_what_is_not_set() {
        let mut query = AppQuery::default();
        assert_eq!(ops::LIST_APPS.query(&query).uri, "/v1/apps");

        query.name = Some("a&b=c d\n#é+{}".to_owned());
        assert_eq!(
            ops::LIST_APPS.query(&query).uri,
            "/v1/apps?name=a%26b%3Dc+d%0A%23%C3%A9%2B%7B%7D"
        );
    }

    #[test]
    fn object_fills_all_parameters_of_the_path_and_keeps_the_query() {
        let request = ops::DELETE_APP.query(&DeleteAppQuery { break_callers: true });
        assert_eq!(
            request.at("team/shop").uri,
            "/v1/apps/team/shop?break_callers=true"
        );
    }
}
