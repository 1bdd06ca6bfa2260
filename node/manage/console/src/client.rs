//! The console's client for the admin API. Requests run in-process, with the user's token and
//! address.

use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, Bytes, to_bytes};
use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use axum::http::{HeaderValue, header};
use axum::response::Response;
use holdline_api as api;
use holdline_api::console::{ConsoleHost, Permit, Work, authorization};
use holdline_api::{IdentityView, Millis, Problem, Request};
use serde::de::DeserializeOwned;
use tokio::time::{Instant, timeout};

use crate::problem::{malformed, unreadable};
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
    pub(crate) host: Arc<dyn ConsoleHost>,
    authorization: HeaderValue,
}

impl FromRequestParts<Arc<WebConsole>> for ConsoleUser {
    type Rejection = Problem;

    async fn from_request_parts(
        parts: &mut Parts,
        console: &Arc<WebConsole>,
    ) -> Result<Self, Problem> {
        let host = parts.extensions.get::<Arc<dyn ConsoleHost>>().cloned();
        let client = ApiClient {
            console: Arc::clone(console),
            host: host.expect("node/manage/admin adds a host to every request"),
            authorization: authorization(&parts.headers)?,
        };
        Ok(Self { identity: client.identify().await?, client })
    }
}

impl ConsoleUser {
    pub(crate) fn now(&self) -> Millis {
        self.client.host.now()
    }

    /// Waits until the node has capacity for the work.
    pub(crate) async fn turn(&self, work: Work) -> Result<Permit, Problem> {
        self.client.host.turn(&self.identity, work).await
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
    pub(crate) async fn form(&self, body: Body) -> Result<(Permit, Bytes), Problem> {
        // Read the body first, so that a slow client does not hold a turn.
        let is_editor = self.identity.may(&api::set_config::ENDPOINT);
        let limit = if is_editor { CONFIG_FORM_BYTES } else { RESOURCE_FORM_BYTES };
        let form = timeout(FORM_TIME, to_bytes(body, limit)).await;
        let form = form.map_err(malformed)?.map_err(malformed)?;
        Ok((self.turn(Work::Action).await?, form))
    }

    async fn bytes<T>(&self, request: Request<T>) -> Result<Bytes, Problem> {
        let path = request.endpoint().path;
        let Some(&(_, fresh)) = CACHED.iter().find(|(cached, _)| *cached == path) else {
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

    /// Sends a request whose body is a file, without holding the file in memory. The API detects
    /// its format.
    pub(crate) async fn upload<T: DeserializeOwned>(
        &self,
        request: Request<T>,
        file: Body,
    ) -> Result<T, Problem> {
        let mut request = request.into_http().map_err(malformed)?.map(|_| file);
        request.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("text/csv"));
        decode(&self.exchange(request).await?)
    }

    /// Sends a request whose response is a file, without holding the file in memory.
    pub(crate) async fn stream<T>(&self, request: Request<T>) -> Result<Response, Problem> {
        self.open(request.into_http().map_err(malformed)?.map(Body::from)).await
    }

    async fn exchange(&self, request: axum::extract::Request) -> Result<Bytes, Problem> {
        content(self.open(request).await?).await
    }

    async fn open(&self, mut request: axum::extract::Request) -> Result<Response, Problem> {
        request.headers_mut().insert(header::AUTHORIZATION, self.authorization.clone());
        let response = self.host.send(request).await;
        let is_success = response.status().is_success();
        if is_success { Ok(response) } else { Err(decode(&content(response).await?)?) }
    }
}

async fn content(response: Response) -> Result<Bytes, Problem> {
    to_bytes(response.into_body(), RESPONSE_BYTES).await.map_err(unreadable)
}

fn decode<T: DeserializeOwned>(response: &[u8]) -> Result<T, Problem> {
    serde_json::from_slice(response).map_err(unreadable)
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
    (api::show_node_load::PATH, Duration::from_secs(5)),
    (api::list_pops::PATH, Duration::from_secs(5)),
    (api::compare_stats::PATH, Duration::from_secs(15)),
];
/// Fits a route with many rules, twice and escaped.
const RESOURCE_FORM_BYTES: usize = 128 << 10;
/// Fits the largest configuration with every byte escaped.
const CONFIG_FORM_BYTES: usize = 6 << 20;
const FORM_TIME: Duration = Duration::from_secs(10);
const RESPONSE_BYTES: usize = 32 << 20;
