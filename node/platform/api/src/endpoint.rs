//! Endpoint declarations, and the requests that are built from them. No I/O.

use std::fmt::{self, Display};
use std::marker::PhantomData;
use std::time::Duration;

use axum::body::Bytes;
use axum::http::{self, Method, header};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Serialize;

use crate::rights::Right;

/// An endpoint of the admin API.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    pub method: Method,
    /// The path template, as in the OpenAPI document.
    pub path: &'static str,
    /// What the endpoint requires of its caller.
    pub right: Right,
}

/// How long a node works on a request for which [`may_affect_all_tenants`] holds.
pub const WIDE_CHANGE_TIMEOUT: Duration = Duration::from_secs(120);

/// Returns whether a request changes the whole document, a profile or a deck. The node may then have
/// to check the row of every tenant.
#[must_use]
pub fn may_affect_all_tenants(method: &Method, path: &str) -> bool {
    let is_inherited = ["/v1/profiles/", "/v1/decks/"].iter().any(|start| path.starts_with(start));
    !method.is_safe() && (is_inherited || path == "/v1/config")
}

/// The response type of an endpoint that does not respond with JSON.
#[derive(Clone, Copy, Debug, Serialize)]
pub enum Raw {}

/// A request whose successful response is a `T`.
#[derive(Clone)]
#[must_use = "a request does nothing until it is sent"]
pub struct Request<T> {
    endpoint: Endpoint,
    uri: String,
    /// The media type and the content.
    body: Option<(&'static str, Bytes)>,
    response: PhantomData<fn() -> T>,
}

impl<T> Request<T> {
    /// `segments` are the values of the path's parameters, in order.
    pub(crate) fn new(endpoint: Endpoint, segments: &[&dyn Display]) -> Self {
        let mut values = segments.iter();
        let parts = endpoint.path.split('/').map(|part| {
            let value = part.starts_with('{').then(|| values.next()).flatten();
            value.map_or_else(|| part.to_owned(), |value| encoded(&value.to_string()))
        });
        let uri = parts.collect::<Vec<_>>().join("/");
        Self { endpoint, uri, body: None, response: PhantomData }
    }

    /// Appends query parameters.
    pub fn query<Q: Serialize + ?Sized>(mut self, query: &Q) -> Self {
        let query = serde_urlencoded::to_string(query).expect("a query is a flat list of values");
        if !query.is_empty() {
            self.uri.push(if self.uri.contains('?') { '&' } else { '?' });
            self.uri.push_str(&query);
        }
        self
    }

    /// Sets a JSON body.
    pub fn json<B: Serialize>(self, body: &B) -> Self {
        let body = serde_json::to_vec(body).expect("all map keys are strings");
        Self { body: Some(("application/json", body.into())), ..self }
    }

    /// Sets a CSV file as the body.
    pub fn csv(self, file: Vec<u8>) -> Self {
        Self { body: Some(("text/csv", file.into())), ..self }
    }

    /// Sets a file that is not text as the body.
    pub fn binary(self, file: Vec<u8>) -> Self {
        Self { body: Some(("application/octet-stream", file.into())), ..self }
    }

    /// Lets a read return the node's local state, which needs no quorum.
    pub fn stale(self) -> Self {
        let is_read = self.endpoint.method == Method::GET;
        if is_read { self.query(&[("consistency", "stale")]) } else { self }
    }

    /// Changes the type that the response is read as.
    pub fn reading<U>(self) -> Request<U> {
        Request { endpoint: self.endpoint, uri: self.uri, body: self.body, response: PhantomData }
    }

    #[must_use]
    pub const fn endpoint(&self) -> &Endpoint {
        &self.endpoint
    }

    /// Returns the request for a transport to send. Its URI is the path and the query.
    ///
    /// # Errors
    /// The URI is too long.
    pub fn into_http(self) -> Result<http::Request<Bytes>, http::Error> {
        let mut head = http::Request::builder().method(self.endpoint.method).uri(self.uri);
        let mut content = Bytes::new();
        if let Some((media_type, body)) = self.body {
            head = head.header(header::CONTENT_TYPE, media_type);
            head = head.header(header::CONTENT_LENGTH, body.len());
            content = body;
        }
        head.body(content)
    }
}

/// Omits the body, which may contain secrets.
impl<T> fmt::Debug for Request<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.endpoint.method, self.uri)
    }
}

/// Percent-encodes a path segment or the value of a query parameter (RFC 3986, section 2.1).
#[must_use]
pub fn encoded(text: &str) -> String {
    const ESCAPED: &AsciiSet =
        &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
    utf8_percent_encode(text, ESCAPED).to_string()
}

#[cfg(test)]
mod tests {
    use crate::{BanQuery, TestCallBody, add_ban, list_bans, place_test_call};

    #[test]
    fn parameters_cannot_escape_from_their_segment_or_query_value() {
        let query = BanQuery { duration_s: Some(60), ..BanQuery::default() };
        let request = add_ban("192.0.2.0/24?#", &query).query(&[("a", "+1 &b=2")]);
        assert_eq!(
            format!("{request:?}"),
            "POST /v1/bans/192.0.2.0%2F24%3F%23?duration_s=60&scope=new&a=%2B1+%26b%3D2"
        );
    }

    #[test]
    fn only_changes_to_the_document_a_profile_or_a_deck_may_affect_all_tenants() {
        let wide = crate::endpoints()
            .filter(|endpoint| super::may_affect_all_tenants(&endpoint.method, endpoint.path));
        let mut wide: Vec<_> =
            wide.map(|endpoint| format!("{} {}", endpoint.method, endpoint.path)).collect();
        wide.sort_unstable();
        let expected = [
            "DELETE /v1/decks/{name}",
            "DELETE /v1/profiles/{name}",
            "PATCH /v1/profiles/{name}",
            "PUT /v1/config",
            "PUT /v1/decks/{name}",
            "PUT /v1/decks/{name}/markup",
            "PUT /v1/decks/{name}/prices/{prefix}",
            "PUT /v1/profiles/{name}",
        ];
        assert_eq!(wide, expected);
    }

    #[test]
    fn only_reads_can_be_stale() {
        assert_eq!(format!("{:?}", list_bans().stale()), "GET /v1/bans?consistency=stale");
        let change = place_test_call(2, "monday", &TestCallBody::default()).stale();
        assert_eq!(format!("{change:?}"), "PUT /v1/nodes/2/test-calls/monday");
    }
}
