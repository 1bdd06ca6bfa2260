//! The server's side of a declaration. A [`Route`] parses a request into the handler's arguments,
//! calls the handler, and encodes what it returns. Its type does not depend on the endpoint, so one
//! HTTP handler serves all routes.
//!
//! Invariant: a view is encoded for a tenant only after [`Restrict::restrict`].

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;

use axum::body::{Body, Bytes};
use axum::extract::Query;
use axum::http::{Method, StatusCode, Uri};
use axum::response::{AppendHeaders, IntoResponse, Response};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::operation::{ETAG, Operation, ResponseHeader};
use crate::parameter::PathValue;
use crate::problem::Problem;
use crate::problem::kind::{BadRequest, Forbidden, StateUnreadable};
use crate::restrict::{Restrict, TenantFilter};
use crate::rights::TenantScope;

/// An endpoint with its handler. `C` is the server's context of a request.
pub struct Route<C> {
    pub operation: &'static Operation,
    call: Box<dyn Fn(C, Input) -> Encoded + Send + Sync>,
}

/// The future of a reply whose view is JSON text.
type Encoded = Pin<Box<dyn Future<Output = Result<Reply<String>, Problem>> + Send>>;

impl<C: 'static> Route<C> {
    pub(crate) fn new<H: Send + Sync + 'static>(
        operation: &'static Operation,
        handler: &Arc<H>,
        call: fn(Arc<H>, C, Input) -> Encoded,
    ) -> Self {
        let handler = Arc::clone(handler);
        let call = Box::new(move |context, input| call(Arc::clone(&handler), context, input));
        Self { operation, call }
    }

    /// Handles a request. The reply's view is JSON text.
    ///
    /// # Errors
    /// The request is invalid, or the handler has failed.
    pub async fn call(&self, context: C, request: RouteRequest) -> Result<Reply<String>, Problem> {
        (self.call)(context, Input { operation: self.operation, request, next_segment: 0 }).await
    }
}

impl<C> fmt::Debug for Route<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Route").field("endpoint", &self.operation.endpoint).finish_non_exhaustive()
    }
}

/// The parts of a request from which a route takes the handler's arguments.
#[derive(Default)]
#[expect(missing_debug_implementations, reason = "the body may contain a password")]
pub struct RouteRequest {
    /// The decoded values of the path's parameters, in order.
    pub segments: Vec<String>,
    pub uri: Uri,
    /// The complete body, if [`Operation::has_json_body`].
    pub json: Bytes,
    /// Any other body, still unread.
    pub file: Body,
    /// `None` for a token for all tenants.
    pub tenant: Option<Arc<TenantFilter>>,
}

/// A request while its route handles it.
pub(crate) struct Input {
    operation: &'static Operation,
    request: RouteRequest,
    next_segment: usize,
}

impl Input {
    /// Parses the path's next parameter.
    pub(crate) fn segment<T: PathValue>(&mut self) -> Result<T, Problem> {
        let index = self.next_segment;
        self.next_segment += 1;
        let name = self.operation.segments().nth(index).map_or("", |(name, _)| name);
        T::from_segment(name, self.request.segments.get(index).map_or("", String::as_str))
    }

    pub(crate) const fn method(&self) -> &Method {
        &self.operation.endpoint.method
    }

    pub(crate) fn query<T: DeserializeOwned>(&self) -> Result<T, Problem> {
        parse_query(&self.request.uri)
    }

    pub(crate) fn json<T: DeserializeOwned>(&self) -> Result<T, Problem> {
        let (body, _) = self.operation.body.expect("an endpoint with a body argument declares it");
        let is_omitted = body.is_optional && self.request.json.is_empty();
        let json: &[u8] = if is_omitted { b"{}" } else { &self.request.json };
        serde_json::from_slice(json)
            .map_err(|error| BadRequest::problem((body.detail)(&error), body.next_step))
    }

    pub(crate) fn file(&mut self) -> Body {
        std::mem::take(&mut self.request.file)
    }

    /// Encodes the reply of an endpoint for all tenants.
    pub(crate) fn encode<T: Serialize>(&self, reply: Reply<T>) -> Result<Reply<String>, Problem> {
        // The server has checked the scope. This keeps the invariant even if it has not.
        if self.request.tenant.is_some() {
            let detail = "this request requires a token for all tenants";
            return Err(Forbidden::problem(detail, "use another token"));
        }
        reply.try_map(|view| to_json(&view))
    }

    /// Encodes the reply of an endpoint whose scope is known only at run time.
    pub(crate) fn encode_in_scope<T: Serialize + Restrict>(
        &self,
        reply: Reply<T>,
    ) -> Result<Reply<String>, Problem> {
        match self.operation.endpoint.right.scope {
            TenantScope::AllTenants => self.encode(reply),
            TenantScope::OwnTenant => self.encode_restricted(reply),
        }
    }

    /// Encodes the reply of an endpoint that accepts a tenant's token.
    pub(crate) fn encode_restricted<T: Serialize + Restrict>(
        &self,
        reply: Reply<T>,
    ) -> Result<Reply<String>, Problem> {
        reply.try_map(|mut view| {
            if let Some(tenant) = &self.request.tenant {
                view.restrict(tenant);
            }
            to_json(&view)
        })
    }
}

/// Parses a query string. Repeated keys are rejected, and so are unknown ones if `T` denies them.
///
/// # Errors
/// 400, with the part of the cause that the client can act on.
pub fn parse_query<T: DeserializeOwned>(uri: &Uri) -> Result<T, Problem> {
    Query::try_from_uri(uri).map(|Query(query)| query).map_err(|error| invalid_query(&error))
}

fn invalid_query(mut error: &dyn std::error::Error) -> Problem {
    while let Some(source) = error.source() {
        error = source;
    }
    let next_step = "see GET /v1/openapi.json for the endpoint's parameters";
    BadRequest::problem(format!("invalid query string: {error}"), next_step)
}

fn to_json(view: &impl Serialize) -> Result<String, Problem> {
    serde_json::to_string(view).map_err(|error| {
        StateUnreadable::problem(format!("cannot encode the response: {error}"), "try another node")
    })
}

/// What a handler returns if it sets the status or a header, or sends something other than JSON.
#[derive(Debug)]
#[must_use]
pub struct Reply<T> {
    status: Option<StatusCode>,
    headers: Vec<(&'static str, String)>,
    content: Content<T>,
}

#[derive(Debug)]
enum Content<T> {
    View(T),
    Raw(Response),
}

impl<T> Reply<T> {
    /// Sends a view as JSON, with the first declared status.
    pub const fn new(view: T) -> Self {
        Self { status: None, headers: Vec::new(), content: Content::View(view) }
    }

    /// Sends a response as it is. A restricted token gets it only if the endpoint declares
    /// `handler_filters`.
    pub fn raw(response: impl IntoResponse) -> Self {
        Self { status: None, headers: Vec::new(), content: Content::Raw(response.into_response()) }
    }

    pub fn status(self, status: StatusCode) -> Self {
        Self { status: Some(status), ..self }
    }

    pub fn header(mut self, header: ResponseHeader, value: impl ToString) -> Self {
        self.headers.push((header.name, value.to_string()));
        self
    }

    /// Adds the version of the document or of a row as the ETag (RFC 9110, section 8.8.3).
    pub fn etag(self, version: u64) -> Self {
        self.header(ETAG, format!("\"{version}\""))
    }

    /// Marks a view that contains a secret. It is neither cached nor stored for a retry.
    pub fn uncached(mut self) -> Self {
        self.headers.push(("cache-control", "no-store".to_owned()));
        self
    }

    #[must_use]
    pub const fn is_raw(&self) -> bool {
        matches!(self.content, Content::Raw(_))
    }

    /// Converts the view. A raw reply stays as it is.
    ///
    /// # Errors
    /// That of `convert`.
    pub fn try_map<U>(
        self,
        convert: impl FnOnce(T) -> Result<U, Problem>,
    ) -> Result<Reply<U>, Problem> {
        let content = match self.content {
            Content::View(view) => Content::View(convert(view)?),
            Content::Raw(response) => Content::Raw(response),
        };
        Ok(Reply { status: self.status, headers: self.headers, content })
    }
}

impl Reply<String> {
    /// Returns the response to a request for `operation`.
    #[must_use]
    pub fn into_response(self, operation: &Operation) -> Response {
        let declared = operation.responses.first().map(|status| status.code);
        let declared =
            declared.and_then(|code| StatusCode::from_u16(code).ok()).unwrap_or_default();
        let mut response = match self.content {
            Content::Raw(response) => response,
            Content::View(_) if operation.schema.is_none() => declared.into_response(),
            Content::View(json) => {
                (declared, [("content-type", "application/json")], json).into_response()
            }
        };
        if let Some(status) = self.status {
            *response.status_mut() = status;
        }
        (AppendHeaders(self.headers), response).into_response()
    }
}
