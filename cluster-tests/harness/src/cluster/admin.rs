//! The API's client for one node, adapted to asynchronous tests.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use axum::http;
use holdline_api as api;
use holdline_api::{
    CallState, CallView, CallsQuery, CdrView, CdrsQuery, Client, ClientError, ClusterHealthView,
    ConfigBody, ConfigChangedView, ConfigQuery, InitQuery, MembersView, MembershipChangeView,
    PageView, Reason, RegistrationView, Request, Response, SlotView, UserView,
};
use serde::de::DeserializeOwned;
use serde_json::Value;
use ureq::tls::{Certificate, TlsConfig};

use super::metrics::Metrics;

/// Request timeout. A paused process accepts connections but never responds.
const TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout for a membership change.
const MEMBERSHIP_TIMEOUT: Duration = Duration::from_secs(15);
/// Polling interval for the result of a replica check.
const CHECK_POLL: Duration = Duration::from_millis(120);
/// Page size for list requests.
const PAGE: Option<usize> = Some(1000);

/// A client for one node's admin API. Unless stated otherwise, a status other than 2xx is an error.
#[derive(Clone, Debug)]
pub struct Admin {
    base: String,
    token: Option<Token>,
    timeout: Duration,
    /// Read on every request, because the node creates the file at startup.
    ca_file: Option<PathBuf>,
}

#[derive(Clone, Debug)]
enum Token {
    Text(String),
    /// Read on every request, because a restarted node generates a new token.
    File(PathBuf),
}

/// A response of any status, for tests of what is on the wire.
#[derive(Clone, Debug)]
pub struct ApiResponse {
    pub status: u16,
    pub headers: http::HeaderMap,
    pub body: String,
}

impl Admin {
    /// Creates an HTTP client.
    #[must_use]
    pub fn new(address: SocketAddr) -> Self {
        Self { base: format!("http://{address}"), token: None, timeout: TIMEOUT, ca_file: None }
    }

    /// Creates an HTTPS client that trusts the CA in `ca_file`.
    #[must_use]
    pub fn over_https(address: SocketAddr, ca_file: PathBuf) -> Self {
        Self { base: format!("https://{address}"), ca_file: Some(ca_file), ..Self::new(address) }
    }

    /// Returns a copy with another request timeout.
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        Self { timeout, ..self.clone() }
    }

    /// Sets the bearer token.
    #[must_use]
    pub fn with_token(mut self, token: &str) -> Self {
        self.token = Some(Token::Text(token.to_owned()));
        self
    }

    /// Reads the bearer token from `path` on every request.
    #[must_use]
    pub fn with_token_file(mut self, path: &Path) -> Self {
        self.token = Some(Token::File(path.to_owned()));
        self
    }

    /// Returns the bearer token, if any.
    #[must_use]
    pub fn token(&self) -> Option<String> {
        match self.token.as_ref()? {
            Token::Text(text) => Some(text.clone()),
            Token::File(path) => Some(fs::read_to_string(path).ok()?.trim().to_owned()),
        }
    }

    /// Returns the base URL.
    #[must_use]
    pub fn url(&self) -> &str {
        &self.base
    }

    /// Sends a request, and parses the response.
    pub async fn fetch<T: DeserializeOwned + 'static>(
        &self,
        request: Request<T>,
    ) -> Result<T, ClientError> {
        self.send(request).await?.read()
    }

    /// Sends a request.
    pub async fn send<T: 'static>(&self, request: Request<T>) -> Result<Response<T>, ClientError> {
        self.run(move |client| client.send(request)).await
    }

    /// Sends a request, and returns its body as it arrives. Reading it blocks.
    pub async fn stream(
        &self,
        request: Request<api::Raw>,
    ) -> Result<api::ResponseStream, ClientError> {
        self.run(move |client| client.stream(request)).await
    }

    /// Sends a request whose body is read from `body`, and parses the response.
    pub async fn upload<T: DeserializeOwned + Send + 'static>(
        &self,
        request: Request<T>,
        mut body: impl std::io::Read + Send + 'static,
    ) -> Result<T, ClientError> {
        self.run(move |client| client.upload(request, &mut body)).await
    }

    /// Sends any request without a body. Returns the response whatever its status.
    pub async fn request(&self, method: &str, path: &str) -> Result<ApiResponse, ClientError> {
        self.exchange(http::Request::builder().method(method).uri(path), String::new()).await
    }

    /// Sends any PUT request. Returns the response whatever its status.
    pub async fn put(&self, path: &str, body: &Value) -> Result<ApiResponse, ClientError> {
        let head = http::Request::put(path).header("content-type", "application/json");
        self.exchange(head, body.to_string()).await
    }

    /// Sends any PATCH request. Returns the response whatever its status.
    pub async fn patch(&self, path: &str, body: &Value) -> Result<ApiResponse, ClientError> {
        let head = http::Request::patch(path).header("content-type", "application/json");
        self.exchange(head, body.to_string()).await
    }

    /// Sends any POST request with an idempotency key. Returns the response whatever its status.
    pub async fn post_once(&self, path: &str, key: &str) -> Result<ApiResponse, ClientError> {
        self.exchange(http::Request::post(path).header("idempotency-key", key), String::new()).await
    }

    /// Sends any POST request with a body, and an idempotency key if there is one. Waits for as long
    /// as a node retries it, and returns the response whatever its status.
    pub async fn post(
        &self,
        path: &str,
        key: Option<&str>,
        body: &Value,
    ) -> Result<ApiResponse, ClientError> {
        let head = http::Request::post(path).header("content-type", "application/json");
        let head = key.into_iter().fold(head, |head, key| head.header("idempotency-key", key));
        self.with_timeout(MEMBERSHIP_TIMEOUT).exchange(head, body.to_string()).await
    }

    /// Replaces the configuration, if `version` is active or `None`. Confirms the destructive effects
    /// for the version that the node planned against.
    pub async fn set_config(
        &self,
        text: &str,
        version: Option<u64>,
    ) -> Result<ConfigChangedView, ClientError> {
        let body = ConfigBody { text: Some(text.to_owned()), ..ConfigBody::default() };
        let request = |version| {
            api::set_config(&ConfigQuery { version, yes: true, ..Default::default() }, &body)
        };
        match self.fetch(request(version)).await {
            Err(ClientError::Rejected(problem)) if problem.needs_confirmation() => {
                self.fetch(request(problem.version)).await
            }
            outcome => outcome,
        }
    }

    /// Returns whether `/readyz?cdrs` responds with 200: the node serves calls, and has its CDRs.
    pub async fn ready(&self) -> bool {
        let query = api::ReadyQuery { verbose: None, cdrs: Some(String::new()) };
        self.send(api::readyz(&query)).await.is_ok()
    }

    pub async fn members(&self) -> Result<MembersView, ClientError> {
        self.fetch(api::list_members()).await
    }

    /// Requests a membership change, with a longer timeout.
    pub async fn change_members(
        &self,
        request: Request<MembershipChangeView>,
    ) -> Result<MembershipChangeView, ClientError> {
        self.with_timeout(MEMBERSHIP_TIMEOUT).fetch(request).await
    }

    pub async fn remove_member(&self, id: u64) -> Result<MembershipChangeView, ClientError> {
        let query = api::SuccessorQuery { yes: true, ..Default::default() };
        self.change_members(api::remove_member(id, &query)).await
    }

    /// Returns the cluster's health as seen by this node.
    pub async fn health(&self) -> Result<ClusterHealthView, ClientError> {
        self.fetch(api::cluster_health()).await
    }

    /// Has the cluster compare its replicas, and waits for the result. Returns the log index of the
    /// check, and the health that includes it.
    pub async fn check_replicas(&self) -> Result<(u64, ClusterHealthView), ClientError> {
        let index = self.send(api::start_replica_check()).await?.read()?.index;
        loop {
            let health = self.health().await?;
            if health.replicas.as_ref().is_some_and(|view| view.checked_index >= Some(index)) {
                return Ok((index, health));
            }
            tokio::time::sleep(CHECK_POLL).await;
        }
    }

    pub async fn slots(&self) -> Result<Vec<SlotView>, ClientError> {
        Ok(self.fetch(api::list_slots()).await?.items)
    }

    /// Returns all active calls.
    pub async fn calls(&self) -> Result<Vec<CallView>, ClientError> {
        self.calls_in(CallState::Active).await
    }

    pub async fn calls_in(&self, state: CallState) -> Result<Vec<CallView>, ClientError> {
        let query = |cursor| CallsQuery { state, limit: PAGE, cursor, ..Default::default() };
        self.pages(None, |cursor| api::list_calls(&query(cursor))).await
    }

    pub async fn cdrs(&self) -> Result<Vec<CdrView>, ClientError> {
        self.cdrs_after(None).await
    }

    /// Returns the CDRs that follow the CDR `id`, or all CDRs.
    pub async fn cdrs_after(&self, id: Option<&str>) -> Result<Vec<CdrView>, ClientError> {
        let query = |cursor| CdrsQuery { limit: PAGE, cursor, ..Default::default() };
        self.pages(id.map(str::to_owned), |cursor| api::list_cdrs(&query(cursor)).reading()).await
    }

    pub async fn users(&self) -> Result<Vec<UserView>, ClientError> {
        self.pages(None, |cursor| {
            api::list_users(&api::UserQuery { tenant: None, limit: PAGE, cursor })
        })
        .await
    }

    pub async fn registrations(&self) -> Result<Vec<RegistrationView>, ClientError> {
        self.pages(None, |cursor| {
            api::list_registrations(&api::UserQuery { tenant: None, limit: PAGE, cursor })
        })
        .await
    }

    pub async fn metrics(&self) -> Result<Metrics, ClientError> {
        Ok(Metrics::parse(&self.send(api::metrics()).await?.body))
    }

    /// Initializes the cluster. With `force`, a minority of the members may be down.
    pub async fn init(&self, force: bool) -> Result<(), ClientError> {
        self.send(api::init_cluster(&InitQuery { force })).await.map(drop)
    }

    /// Fetches all pages of a list.
    pub async fn pages<T: DeserializeOwned + 'static>(
        &self,
        mut cursor: Option<String>,
        request: impl Fn(Option<String>) -> Request<PageView<T>>,
    ) -> Result<Vec<T>, ClientError> {
        let mut all = Vec::new();
        loop {
            let page = self.fetch(request(cursor)).await?;
            all.extend(page.items);
            cursor = page.next;
            if cursor.is_none() {
                return Ok(all);
            }
        }
    }

    async fn exchange(
        &self,
        head: http::request::Builder,
        body: String,
    ) -> Result<ApiResponse, ClientError> {
        let request = head.body(body.into()).map_err(|error| self.unsent(&error))?;
        let Response { status, headers, body, .. } =
            self.run(move |client| client.exchange(&request)).await?;
        Ok(ApiResponse { status: status.as_u16(), headers, body })
    }

    /// Runs a blocking request off the runtime's threads.
    async fn run<T: Send + 'static>(
        &self,
        send: impl FnOnce(Client) -> Result<T, ClientError> + Send + 'static,
    ) -> Result<T, ClientError> {
        let mut tls = TlsConfig::builder();
        if let Some(path) = &self.ca_file {
            let pem = fs::read(path).map_err(|error| self.unsent(&error))?;
            let root = Certificate::from_pem(&pem).map_err(|error| self.unsent(&error))?;
            tls = tls.root_certs([root].into());
        }
        let token = self.token();
        let client = Client::new(vec![self.base.clone()], tls, move |_| token.clone());
        let client = client.with_timeout(self.timeout);
        tokio::task::spawn_blocking(move || send(client))
            .await
            .map_err(|error| self.unsent(&error))?
    }

    fn unsent(&self, error: &dyn std::error::Error) -> ClientError {
        ClientError::Unreachable { tried: vec![format!("{}: {error}", self.base)] }
    }
}

/// Returns the first problem with the nodes themselves. Alarms that are about to clear do not
/// count, nor do versions, trunks, traffic and the condition of the test machine.
#[must_use]
pub fn unsettled(health: &ClusterHealthView) -> Option<&Reason> {
    const UNRELATED: &[&str] = &[
        "version_mismatch",
        "trunk_",
        "anomaly",
        "customers_failing",
        "calls_rejected",
        "flood",
        "overload",
        "receiver_",
        "retention_",
        "cdrs_awaited",
        "certificate_",
        "clock_",
        "disk_space_low",
    ];
    health.reasons.iter().find(|reason| {
        // A cluster that was reduced to one node never has any failure tolerance.
        let is_inherent = health.members.len() == 1 && reason.code == "quorum_at_risk";
        let is_unrelated = UNRELATED.iter().any(|prefix| reason.code.starts_with(prefix));
        !(reason.resolved || is_inherent || is_unrelated)
    })
}
