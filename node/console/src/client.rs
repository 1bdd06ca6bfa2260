//! The console's client for the admin API. Requests run in-process, with the user's token and
//! address.

use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, Bytes, to_bytes};
use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use axum::http::{HeaderValue, StatusCode, header};
use holdline_admin::ClientConnection;
use holdline_api as api;
use holdline_api::{IdentityView, Problem, Request};
use holdline_model::Millis;
use holdline_model::access::Holder;
use serde::de::DeserializeOwned;
use tokio::time::{Instant, timeout};
use tower::ServiceExt as _;

use crate::budget::Turn;
use crate::problem::{malformed, problem};
use crate::state::WebConsole;

/// An authenticated console user.
#[derive(Clone)]
pub(crate) struct ConsoleUser {
    pub(crate) client: ApiClient,
    pub(crate) identity: IdentityView,
}

#[derive(Clone)]
pub(crate) struct ApiClient {
    pub(crate) console: Arc<WebConsole>,
    pub(crate) connection: ClientConnection,
    pub(crate) authorization: HeaderValue,
}

impl FromRequestParts<Arc<WebConsole>> for ConsoleUser {
    type Rejection = Problem;

    async fn from_request_parts(
        parts: &mut Parts,
        console: &Arc<WebConsole>,
    ) -> Result<Self, Problem> {
        // A client certificate is not enough, because a browser presents it for requests from any
        // site (CSRF).
        let Some(authorization) = parts.headers.get(header::AUTHORIZATION).cloned() else {
            return Err(problem(StatusCode::UNAUTHORIZED, "the request has no token", "sign in"));
        };
        let Ok(connection) = ClientConnection::from_request_parts(parts, console).await;
        let client = ApiClient { console: Arc::clone(console), connection, authorization };
        Ok(Self { identity: client.identify().await?, client })
    }
}

impl ConsoleUser {
    pub(crate) fn now(&self) -> Millis {
        self.client.console.options.cluster.now()
    }

    pub(crate) fn holder(&self) -> Holder {
        Holder::token(&self.identity.name, self.identity.role, self.identity.tenant.as_deref())
    }

    /// Performs a stale read. [`crate::live`] catches up once per page, and shows a warning if it
    /// cannot.
    pub(crate) async fn read<T: DeserializeOwned>(
        &self,
        request: Request<T>,
    ) -> Result<T, Problem> {
        decode(&self.bytes(request.stale()).await?)
    }

    /// Like [`ConsoleUser::read`], but returns `None` if the user may not see this part of the page.
    pub(crate) async fn part<T: DeserializeOwned>(
        &self,
        request: Request<T>,
    ) -> Option<Result<T, Problem>> {
        if self.identity.may(request.endpoint()) { Some(self.read(request).await) } else { None }
    }

    /// Reads a form, then waits for a turn to act on it.
    pub(crate) async fn form(&self, body: Body) -> Result<(Turn, Bytes), Problem> {
        // Read the body first, so that a slow client does not hold a turn.
        let is_editor = self.identity.may(&api::set_config::ENDPOINT);
        let form =
            receive(body, if is_editor { CONFIG_FORM_BYTES } else { RESOURCE_FORM_BYTES }).await?;
        let budget = &self.client.console.budget;
        let lane = if self.identity.tenant.is_some() { &budget.tenants } else { &budget.actions };
        Ok((lane.turn_soon(&self.holder()).await?, form))
    }

    async fn bytes<T>(&self, request: Request<T>) -> Result<Bytes, Problem> {
        let Some(&(_, fresh)) = CACHED.iter().find(|it| it.0 == request.endpoint().path) else {
            return self.client.send(request).await;
        };
        let key = format!("{:?}", (self.identity.role, &self.identity.tenant, &request));
        let shared = self.client.console.shared.of(key).await;
        let mut last = shared.lock().await;
        if let Some((_, response)) = last.as_ref().filter(|(at, _)| at.elapsed() < fresh) {
            return Ok(response.clone());
        }
        let response = self.client.send(request).await?;
        Ok(last.insert((Instant::now(), response)).1.clone())
    }
}

impl ApiClient {
    pub(crate) async fn identify(&self) -> Result<IdentityView, Problem> {
        self.fetch(api::whoami()).await
    }

    pub(crate) async fn fetch<T: DeserializeOwned>(
        &self,
        request: Request<T>,
    ) -> Result<T, Problem> {
        decode(&self.send(request).await?)
    }

    pub(crate) async fn send<T>(&self, request: Request<T>) -> Result<Bytes, Problem> {
        self.exchange(request.into_http().map_err(malformed)?.map(Body::from)).await
    }

    /// Sends a request whose body is a CSV file, without holding the file in memory.
    pub(crate) async fn upload<T: DeserializeOwned>(
        &self,
        request: Request<T>,
        file: Body,
    ) -> Result<T, Problem> {
        let mut request = request.into_http().map_err(malformed)?.map(|_| file);
        request.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("text/csv"));
        decode(&self.exchange(request).await?)
    }

    async fn exchange(&self, mut request: axum::extract::Request) -> Result<Bytes, Problem> {
        request.headers_mut().insert(header::AUTHORIZATION, self.authorization.clone());
        let request = self.connection.carry(request);
        let Ok(response) = self.console.api.clone().oneshot(request).await;
        let is_success = response.status().is_success();
        let response = to_bytes(response.into_body(), RESPONSE_BYTES).await.map_err(unreadable)?;
        if is_success { Ok(response) } else { Err(decode(&response)?) }
    }
}

/// Reads a body, with limits on its size and duration.
pub(crate) async fn receive(body: Body, bytes: usize) -> Result<Bytes, Problem> {
    timeout(FORM_TIME, to_bytes(body, bytes)).await.map_err(malformed)?.map_err(malformed)
}

fn decode<T: DeserializeOwned>(response: &[u8]) -> Result<T, Problem> {
    serde_json::from_slice(response).map_err(unreadable)
}

fn unreadable(cause: impl std::fmt::Display) -> Problem {
    let detail = format!("cannot parse the admin API's response: {cause}");
    problem(StatusCode::INTERNAL_SERVER_ERROR, detail, "use the command line")
}

/// Endpoints that are expensive and not audited, with how long their responses are cached.
const CACHED: &[(&str, Duration)] = &[
    (api::cluster_health::PATH, Duration::from_millis(900)),
    (api::list_slots::PATH, Duration::from_millis(900)),
    (api::list_alarms::PATH, Duration::from_millis(900)),
    (api::list_trunks::PATH, Duration::from_secs(2)),
    (api::get_tenant::PATH, Duration::from_secs(4)),
    (api::show_stats::PATH, Duration::from_secs(3)),
    (api::summarize_cdrs::PATH, Duration::from_secs(5)),
    (api::list_pops::PATH, Duration::from_secs(5)),
    (api::compare_stats::PATH, Duration::from_secs(15)),
];
pub(crate) const FORM_BYTES: usize = 16 << 10;
/// Fits a route with many rules, twice and escaped.
const RESOURCE_FORM_BYTES: usize = 128 << 10;
/// Fits the largest configuration with every byte escaped.
const CONFIG_FORM_BYTES: usize = 6 << 20;
const FORM_TIME: Duration = Duration::from_secs(10);
const RESPONSE_BYTES: usize = 32 << 20;
