//! The client of the admin API: requests inside the process, with the user's token and address.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, Bytes, to_bytes};
use axum::extract::{FromRequestParts, Request};
use axum::http::request::Parts;
use axum::http::{HeaderValue, Method, StatusCode, header};
use holdline_admin::view::IdentityView;
use holdline_admin::{ClientConnection, Problem};
use holdline_model::Millis;
use serde::de::DeserializeOwned;
use tokio::sync::{Mutex, OwnedSemaphorePermit};
use tokio::time::{Instant, timeout};
use tower::ServiceExt as _;

use crate::{WebConsole, malformed, problem};

/// Somebody whose token the API has taken.
#[derive(Clone)]
pub(crate) struct Visitor {
    pub(crate) client: ApiClient,
    pub(crate) identity: IdentityView,
}

#[derive(Clone)]
pub(crate) struct ApiClient {
    pub(crate) console: Arc<WebConsole>,
    pub(crate) connection: ClientConnection,
    pub(crate) authorization: HeaderValue,
}

/// The last answers from [`SHARED`] routes, by role, tenant and URI. Whoever asks the API holds the inner lock.
#[derive(Default)]
pub(crate) struct SharedAnswers(Mutex<BTreeMap<String, SharedAnswer>>);

type SharedAnswer = Arc<Mutex<Option<(Instant, Bytes)>>>;

impl SharedAnswers {
    pub(crate) async fn forget(&self) {
        self.0.lock().await.clear();
    }

    async fn of(&self, key: String) -> SharedAnswer {
        let mut all = self.0.lock().await;
        if all.len() >= SHARED_ANSWERS {
            all.clear();
        }
        Arc::clone(all.entry(key).or_default())
    }
}

impl FromRequestParts<Arc<WebConsole>> for Visitor {
    type Rejection = Problem;

    async fn from_request_parts(
        parts: &mut Parts,
        console: &Arc<WebConsole>,
    ) -> Result<Self, Problem> {
        // A client certificate will not do: a browser shows it for any site's page.
        let Some(authorization) = parts.headers.get(header::AUTHORIZATION).cloned() else {
            return Err(problem(StatusCode::UNAUTHORIZED, "no token was shown", "sign in"));
        };
        let Ok(connection) = ClientConnection::from_request_parts(parts, console).await;
        let client = ApiClient { console: Arc::clone(console), connection, authorization };
        Ok(Self { identity: client.identify().await?, client })
    }
}

impl Visitor {
    /// `path`: as the OpenAPI document has it.
    pub(crate) fn may_read(&self, path: &str) -> bool {
        self.identity.may(&Method::GET, path)
    }

    pub(crate) fn now(&self) -> Millis {
        self.client.console.options.cluster.now()
    }

    /// Reads this node's copy: [`crate::live`] has caught up once for the whole page, or says that it could not.
    pub(crate) async fn read<T: DeserializeOwned>(&self, path: &str) -> Result<T, Problem> {
        decode(&self.bytes(path).await?)
    }

    /// The same for a part of a page that is left out for those who may not see it.
    pub(crate) async fn part<T: DeserializeOwned>(&self, path: &str) -> Option<Result<T, Problem>> {
        if self.may_read(route(path)) { Some(self.read(path).await) } else { None }
    }

    /// Takes a turn for a change, and reads its form.
    pub(crate) async fn form(&self, body: Body) -> Result<(OwnedSemaphorePermit, Bytes), Problem> {
        // Whoever is slow to send holds no turn meanwhile.
        let is_editor = self.identity.may(&Method::PUT, "/v1/config");
        let form = receive(body, if is_editor { CONFIG_FORM_BYTES } else { FORM_BYTES }).await?;
        let budget = &self.client.console.budget;
        let lane = if self.identity.tenant.is_some() { &budget.tenants } else { &budget.actions };
        let turn = lane.turn_soon().await?;
        self.client.connection.keep();
        Ok((turn, form))
    }

    async fn bytes(&self, path: &str) -> Result<Bytes, Problem> {
        let uri = format!("{path}{}consistency=stale", if path.contains('?') { '&' } else { '?' });
        let asked = self.client.send(Method::GET, &uri, String::new());
        let Some(&(_, fresh)) = SHARED.iter().find(|(it, _)| *it == route(path)) else {
            return asked.await;
        };
        let key = format!("{:?}", (self.identity.role, &self.identity.tenant, path));
        let shared = self.client.console.shared.of(key).await;
        let mut last = shared.lock().await;
        if let Some((_, answer)) = last.as_ref().filter(|(at, _)| at.elapsed() < fresh) {
            return Ok(answer.clone());
        }
        let answer = asked.await?;
        Ok(last.insert((Instant::now(), answer)).1.clone())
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
        let answer = to_bytes(response.into_body(), ANSWER_BYTES).await.map_err(unreadable)?;
        if is_success { Ok(answer) } else { Err(decode(&answer)?) }
    }
}

/// A body, within bounds of size and time.
pub(crate) async fn receive(body: Body, bytes: usize) -> Result<Bytes, Problem> {
    timeout(FORM_TIME, to_bytes(body, bytes)).await.map_err(malformed)?.map_err(malformed)
}

pub(crate) fn decode<T: DeserializeOwned>(answer: &[u8]) -> Result<T, Problem> {
    serde_json::from_slice(answer).map_err(unreadable)
}

fn unreadable(cause: impl std::fmt::Display) -> Problem {
    let detail = format!("the answer of the admin API cannot be read: {cause}");
    problem(StatusCode::INTERNAL_SERVER_ERROR, detail, "use the command line")
}

fn route(path: &str) -> &str {
    path.split('?').next().unwrap_or(path)
}

/// What is dear to make and not audited, and for how long an answer will do.
const SHARED: [(&str, Duration); 7] = [
    ("/v1/cluster/health", Duration::from_millis(900)),
    ("/v1/slots", Duration::from_millis(900)),
    ("/v1/alarms", Duration::from_millis(900)),
    ("/v1/trunks", Duration::from_secs(2)),
    ("/v1/stats", Duration::from_secs(3)),
    ("/v1/pops", Duration::from_secs(5)),
    ("/v1/stats/compare", Duration::from_secs(15)),
];
const SHARED_ANSWERS: usize = 64;

pub(crate) const FORM_BYTES: usize = 16 << 10;
/// The largest configuration, with every byte escaped.
const CONFIG_FORM_BYTES: usize = 6 << 20;
const FORM_TIME: Duration = Duration::from_secs(10);
const ANSWER_BYTES: usize = 32 << 20;
