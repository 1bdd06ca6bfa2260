//! The console's client for the admin API. Requests run in-process, with the user's token and
//! address.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, Bytes, to_bytes};
use axum::extract::{FromRequestParts, Request};
use axum::http::request::Parts;
use axum::http::{HeaderValue, Method, StatusCode, header};
use holdline_admin::ClientConnection;
use holdline_api as api;
use holdline_api::{IdentityView, Problem};
use holdline_model::Millis;
use serde::de::DeserializeOwned;
use tokio::sync::{Mutex, OwnedSemaphorePermit};
use tokio::time::{Instant, timeout};
use tower::ServiceExt as _;

use crate::{WebConsole, malformed, problem};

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

/// Caches responses of the [`CACHED`] routes by role, tenant and URI. The inner lock is held during
/// a request, so that concurrent misses share it.
#[derive(Default)]
pub(crate) struct ResponseCache(Mutex<BTreeMap<String, CachedResponse>>);

type CachedResponse = Arc<Mutex<Option<(Instant, Bytes)>>>;

impl ResponseCache {
    pub(crate) async fn forget(&self) {
        self.0.lock().await.clear();
    }

    async fn of(&self, key: String) -> CachedResponse {
        let mut all = self.0.lock().await;
        if all.len() >= MAX_CACHED_RESPONSES {
            all.clear();
        }
        Arc::clone(all.entry(key).or_default())
    }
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
    /// Returns whether the user may GET `path`, a template from the OpenAPI document.
    pub(crate) fn may_read(&self, path: &str) -> bool {
        api::Right::of(&Method::GET, path)
            .allows(self.identity.role, self.identity.tenant.as_deref())
    }

    pub(crate) fn now(&self) -> Millis {
        self.client.console.options.cluster.now()
    }

    /// Performs a stale read. [`crate::live`] catches up once per page, and shows a warning if it
    /// cannot.
    pub(crate) async fn read<T: DeserializeOwned>(&self, path: &str) -> Result<T, Problem> {
        decode(&self.bytes(path).await?)
    }

    /// Like [`ConsoleUser::read`], but returns `None` if the user may not see this part of the page.
    pub(crate) async fn part<T: DeserializeOwned>(&self, path: &str) -> Option<Result<T, Problem>> {
        if self.may_read(route(path)) { Some(self.read(path).await) } else { None }
    }

    /// Reads a form, then waits for a turn to act on it.
    pub(crate) async fn form(&self, body: Body) -> Result<(OwnedSemaphorePermit, Bytes), Problem> {
        // Read the body first, so that a slow client does not hold a turn.
        let is_editor = self.identity.may(&api::set_config::ENDPOINT);
        let form = receive(body, if is_editor { CONFIG_FORM_BYTES } else { FORM_BYTES }).await?;
        let budget = &self.client.console.budget;
        let lane = if self.identity.tenant.is_some() { &budget.tenants } else { &budget.actions };
        let turn = lane.turn_soon().await?;
        self.client.connection.keep();
        Ok((turn, form))
    }

    async fn bytes(&self, path: &str) -> Result<Bytes, Problem> {
        let uri = format!("{path}{}consistency=stale", if path.contains('?') { '&' } else { '?' });
        let request = self.client.send(Method::GET, &uri, String::new());
        let Some(&(_, fresh)) = CACHED.iter().find(|(it, _)| *it == route(path)) else {
            return request.await;
        };
        let key = format!("{:?}", (self.identity.role, &self.identity.tenant, path));
        let shared = self.client.console.shared.of(key).await;
        let mut last = shared.lock().await;
        if let Some((_, response)) = last.as_ref().filter(|(at, _)| at.elapsed() < fresh) {
            return Ok(response.clone());
        }
        let response = request.await?;
        Ok(last.insert((Instant::now(), response)).1.clone())
    }
}

impl ApiClient {
    pub(crate) async fn identify(&self) -> Result<IdentityView, Problem> {
        decode(&self.send(Method::GET, "/v1/whoami", String::new()).await?)
    }

    pub(crate) async fn send(
        &self,
        method: Method,
        uri: &str,
        body: String,
    ) -> Result<Bytes, Problem> {
        let request = Request::builder().method(method).uri(uri);
        let request = request.header(header::AUTHORIZATION, &self.authorization);
        let request = request.header(header::CONTENT_LENGTH, body.len());
        let request = self.connection.carry(request.body(Body::from(body)).map_err(malformed)?);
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

pub(crate) fn decode<T: DeserializeOwned>(response: &[u8]) -> Result<T, Problem> {
    serde_json::from_slice(response).map_err(unreadable)
}

fn unreadable(cause: impl std::fmt::Display) -> Problem {
    let detail = format!("cannot parse the admin API's response: {cause}");
    problem(StatusCode::INTERNAL_SERVER_ERROR, detail, "use the command line")
}

fn route(path: &str) -> &str {
    path.split('?').next().unwrap_or(path)
}

/// Routes that are expensive and not audited, with how long their responses are cached.
const CACHED: [(&str, Duration); 7] = [
    ("/v1/cluster/health", Duration::from_millis(900)),
    ("/v1/slots", Duration::from_millis(900)),
    ("/v1/alarms", Duration::from_millis(900)),
    ("/v1/trunks", Duration::from_secs(2)),
    ("/v1/stats", Duration::from_secs(3)),
    ("/v1/pops", Duration::from_secs(5)),
    ("/v1/stats/compare", Duration::from_secs(15)),
];
const MAX_CACHED_RESPONSES: usize = 64;

pub(crate) const FORM_BYTES: usize = 16 << 10;
/// Fits the largest configuration with every byte escaped.
const CONFIG_FORM_BYTES: usize = 6 << 20;
const FORM_TIME: Duration = Duration::from_secs(10);
const RESPONSE_BYTES: usize = 32 << 20;
