//! What `endpoints!` declares about an endpoint. It is constant data, from which the server takes
//! its routes and its OpenAPI document, and the CLI and the console take their plain lists.

mod openapi;

use std::collections::BTreeMap;
use std::fmt::Display;

use serde::de::DeserializeOwned;
use serde_json::Value;
use utoipa::openapi::path::Parameter;
use utoipa::openapi::{RefOr, Response};

use crate::endpoint::{Endpoint, Request};
use crate::page::PageView;
use crate::restrict::TenantParameters;
use crate::schema::BodySchema;
use crate::table::{Grid, Table};

/// The complete declaration of an endpoint.
#[derive(Debug)]
pub struct Operation {
    pub endpoint: Endpoint,
    pub(crate) id: &'static str,
    pub(crate) tag: &'static str,
    /// The summary, and after an empty line the description.
    pub(crate) doc: &'static str,
    pub consistency: Consistency,
    pub authentication: Authentication,
    /// One for each parameter of the path.
    pub(crate) segments: &'static [Segment],
    /// The parameters of the query and the header.
    pub(crate) parameters: &'static [fn() -> Vec<Parameter>],
    /// The query parameters that a tenant may pass to a GET.
    pub tenant_parameters: TenantParameters,
    pub(crate) body: Option<(RequestBody, BodySchema)>,
    /// The schema of the response; `None` if that is empty or not JSON.
    pub(crate) schema: Option<BodySchema>,
    /// The first is sent unless the handler sets another.
    pub(crate) responses: &'static [Status],
    pub(crate) problems: &'static [ProblemResponses],
    /// Whether a raw response may be sent to a restricted token, because the handler applies the
    /// token's view itself or sends nothing that the view would hide.
    pub handler_filters: bool,
    pub command: Option<Command>,
}

pub(crate) type ProblemResponses = fn() -> BTreeMap<String, RefOr<Response>>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Consistency {
    /// The endpoint reads or changes replicated state, so the node catches up first. A GET may opt
    /// out with `consistency=stale`.
    Linearizable,
    /// The endpoint reads local status, or its change is forwarded or spread by gossip.
    Local,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Authentication {
    Required,
    /// The node's configuration decides.
    Optional,
    /// The endpoint needs no token, and never waits behind other requests.
    Probe,
}

/// The documentation of a path's parameter.
#[derive(Clone, Copy, Debug)]
pub struct Segment {
    pub description: &'static str,
    pub example: &'static str,
    pub form: SegmentForm,
}

#[derive(Clone, Copy, Debug)]
pub enum SegmentForm {
    Text,
    /// A text of at most 64 characters.
    Name,
    /// A positive integer.
    Number,
    /// A text that matches this regular expression.
    Pattern(&'static str),
    OneOf(&'static [&'static str]),
}

/// The documentation of a request's body, and the wording of its errors.
#[derive(Clone, Copy, Debug)]
pub struct RequestBody {
    pub(crate) media_type: &'static str,
    example: &'static str,
    description: Option<&'static str>,
    pub(crate) is_optional: bool,
    pub(crate) detail: fn(&serde_json::Error) -> String,
    pub(crate) next_step: &'static str,
}

impl RequestBody {
    /// A JSON body. `next_step` is that of the problem for an invalid one.
    #[must_use]
    pub const fn json(example: &'static str, next_step: &'static str) -> Self {
        Self {
            media_type: "application/json",
            example,
            description: None,
            is_optional: false,
            detail: |error| format!("invalid request body: {error}"),
            next_step,
        }
    }

    /// A CSV file, which the handler receives as a stream.
    #[must_use]
    pub const fn csv(example: &'static str) -> Self {
        Self { media_type: "text/csv", ..Self::json(example, "") }
    }

    /// A file that is not text, which the handler receives as a stream.
    #[must_use]
    pub const fn binary(example: &'static str) -> Self {
        Self { media_type: "application/octet-stream", ..Self::json(example, "") }
    }

    pub(crate) fn is_json(&self) -> bool {
        self.media_type == "application/json"
    }

    #[must_use]
    pub const fn description(self, description: &'static str) -> Self {
        Self { description: Some(description), ..self }
    }

    /// Makes an empty body mean `{}`.
    #[must_use]
    pub const fn optional(self) -> Self {
        Self { is_optional: true, ..self }
    }

    /// Replaces the detail of the problem for an invalid body. The default quotes the parser's
    /// message, which may contain a value from the body.
    #[must_use]
    pub const fn detail(self, detail: fn(&serde_json::Error) -> String) -> Self {
        Self { detail, ..self }
    }
}

/// A documented response that is not a problem.
#[derive(Clone, Copy, Debug)]
pub struct Status {
    pub(crate) code: u16,
    description: &'static str,
    headers: &'static [ResponseHeader],
    content: &'static [(&'static str, BodySchema)],
}

pub(crate) const fn status(code: u16, description: &'static str) -> Status {
    Status { code, description, headers: &[], content: &[] }
}

impl Status {
    #[must_use]
    pub const fn headers(self, headers: &'static [ResponseHeader]) -> Self {
        Self { headers, ..self }
    }

    /// Documents the media types other than JSON, each with its schema.
    #[must_use]
    pub const fn content(self, content: &'static [(&'static str, BodySchema)]) -> Self {
        Self { content, ..self }
    }
}

#[derive(Clone, Copy, Debug)]
pub struct ResponseHeader {
    /// In lower case.
    pub name: &'static str,
    pub description: &'static str,
    pub is_integer: bool,
}

/// Changes take effect in index order, and a node reflects one once its `applied_index` has reached
/// it.
pub const LOG_INDEX: ResponseHeader = ResponseHeader {
    name: "holdline-log-index",
    description: "The log index of the change",
    is_integer: true,
};

pub const ETAG: ResponseHeader = ResponseHeader {
    name: "etag",
    description: "The version of the configuration, or of the tenant's row, for If-Match",
    is_integer: false,
};

/// The command `holdline NOUN VERB`, which the CLI generates for a GET.
#[derive(Clone, Copy, Debug)]
pub struct Command {
    pub noun: &'static str,
    pub verb: &'static str,
    /// Converts the endpoint's response.
    pub present: fn(Value) -> serde_json::Result<Presentation>,
}

/// A response, as the CLI and the console show it without knowing its type.
#[derive(Clone, Debug, PartialEq)]
pub enum Presentation {
    Page {
        grid: Grid,
        next: Option<String>,
    },
    /// One resource, to be shown as pairs of label and value.
    Details(Grid),
}

impl Presentation {
    pub(crate) fn page<T: Table + DeserializeOwned>(response: Value) -> serde_json::Result<Self> {
        let page: PageView<T> = serde_json::from_value(response)?;
        Ok(Self::Page { grid: Grid::new(&page.items), next: page.next })
    }

    pub(crate) fn details<T: Table + DeserializeOwned>(
        response: Value,
    ) -> serde_json::Result<Self> {
        let resource: T = serde_json::from_value(response)?;
        Ok(Self::Details(Grid::wide(&[resource])))
    }
}

/// A query parameter, from which the CLI makes an option and the console a filter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueryParameter {
    pub name: String,
    pub description: String,
    pub is_flag: bool,
    pub is_required: bool,
    /// The possible values, if the schema lists them.
    pub words: Vec<String>,
}

impl Operation {
    #[must_use]
    pub fn summary(&self) -> &'static str {
        self.doc.split_once("\n\n").map_or(self.doc, |(summary, _)| summary)
    }

    /// Returns the path's parameters with their names.
    pub fn segments(&self) -> impl Iterator<Item = (&'static str, &'static Segment)> + use<> {
        let parts = self.endpoint.path.split('/');
        let names = parts.filter_map(|part| part.strip_prefix('{')?.strip_suffix('}'));
        names.zip(self.segments)
    }

    #[must_use]
    pub fn query_parameters(&self) -> Vec<QueryParameter> {
        let all = self.parameters.iter().flat_map(|parameters| parameters());
        all.filter_map(openapi::query_parameter).collect()
    }

    #[must_use]
    pub fn has_json_body(&self) -> bool {
        self.body.is_some_and(|(body, _)| body.is_json())
    }

    /// Builds a request from the values of the path's parameters and the pairs of the query.
    pub fn request(&self, segments: &[String], query: &[(String, String)]) -> Request<Value> {
        let segments: Vec<_> = segments.iter().map(|value| value as &dyn Display).collect();
        Request::new(self.endpoint.clone(), &segments).query(query)
    }
}
