//! A client for one node's admin API.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde_json::Value;

use super::metrics::Metrics;
use super::view::{CallView, CdrView, Changed, Health, Members, SlotView};

/// Request timeout. A paused process accepts connections but never responds.
const TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout for a membership change.
const MEMBERSHIP_TIMEOUT: Duration = Duration::from_secs(15);
/// Maximum response size in bytes.
const BODY_LIMIT: u64 = 64 << 20;
/// Page size for list requests.
const PAGE: usize = 1000;

/// A client for one node's admin API. Unless stated otherwise, a status other than 2xx is an error.
#[derive(Clone, Debug)]
pub struct Admin {
    base: String,
    token: Option<Token>,
    http: ureq::Agent,
    /// Read on every request, because the node creates the file at startup.
    ca_file: Option<PathBuf>,
}

#[derive(Clone, Debug)]
enum Token {
    Text(String),
    /// Read on every request, because a restarted node generates a new token.
    File(PathBuf),
}

/// An HTTP response.
#[derive(Clone, Debug)]
pub struct ApiResponse {
    pub status: u16,
    pub content_type: String,
    pub body: String,
    /// The Raft log index of the change, from the `holdline-log-index` header.
    pub log_index: Option<u64>,
}

/// A failed admin API request.
#[derive(thiserror::Error)]
pub enum AdminError {
    /// The connection failed or timed out.
    #[error("{method} {url}: {cause}")]
    Unreachable { method: &'static str, url: String, cause: Box<ureq::Error> },
    /// The status was not 2xx.
    #[error("{url}: status {status}: {body}")]
    Rejected { url: String, status: u16, body: String },
    /// The body could not be deserialized.
    #[error("{url}: {cause}, in {body}")]
    Unreadable { url: String, cause: serde_json::Error, body: String },
    /// The Tokio runtime shut down.
    #[error("the request was abandoned")]
    Abandoned,
}

debug_as_display!(AdminError);

fn client(timeout: Duration) -> ureq::Agent {
    let config = ureq::Agent::config_builder()
        .timeout_global(Some(timeout))
        .http_status_as_error(false)
        .max_idle_connections(0)
        .build();
    config.new_agent()
}

impl Admin {
    /// Creates an HTTP client.
    #[must_use]
    pub fn new(address: SocketAddr) -> Self {
        Self {
            base: format!("http://{address}"),
            token: None,
            http: client(TIMEOUT),
            ca_file: None,
        }
    }

    /// Creates an HTTPS client that trusts the CA in `ca_file`.
    #[must_use]
    pub fn over_https(address: SocketAddr, ca_file: PathBuf) -> Self {
        Self { base: format!("https://{address}"), ca_file: Some(ca_file), ..Self::new(address) }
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

    /// Sends a request without a body. Returns the response whatever its status.
    pub async fn request(
        &self,
        method: &'static str,
        path: &str,
    ) -> Result<ApiResponse, AdminError> {
        let (this, url) = (self.clone(), format!("{}{path}", self.base));
        let run = move || this.blocking(method, url, None, ());
        tokio::task::spawn_blocking(run).await.map_err(|_| AdminError::Abandoned)?
    }

    /// Sends a PUT request. Returns the response whatever its status.
    pub async fn put(&self, path: &str, body: &Value) -> Result<ApiResponse, AdminError> {
        let (this, url, body) = (self.clone(), format!("{}{path}", self.base), body.to_string());
        let run = move || this.blocking("PUT", url, None, body);
        tokio::task::spawn_blocking(run).await.map_err(|_| AdminError::Abandoned)?
    }

    /// Sends a PUT request that changes the configuration, and confirms its destructive effects for
    /// the version that the node planned against. Returns the response whatever its status.
    pub async fn put_confirmed(&self, path: &str, body: &Value) -> Result<ApiResponse, AdminError> {
        let path = format!("{path}{}yes=true", if path.contains('?') { '&' } else { '?' });
        let response = self.put(&path, body).await?;
        let problem: Value = serde_json::from_str(&response.body).unwrap_or_default();
        match problem["version"].as_u64().filter(|_| response.status == 409) {
            Some(version) => self.put(&format!("{path}&version={version}"), body).await,
            None => Ok(response),
        }
    }

    /// Sends a POST request with an idempotency key. Returns the response whatever its status.
    pub async fn post_once(
        &self,
        path: &str,
        key: &'static str,
    ) -> Result<ApiResponse, AdminError> {
        let (this, url) = (self.clone(), format!("{}{path}", self.base));
        let run = move || this.blocking("POST", url, Some(key), ());
        tokio::task::spawn_blocking(run).await.map_err(|_| AdminError::Abandoned)?
    }

    /// Sends a GET request and parses the response as JSON.
    pub async fn document(&self, path: &str) -> Result<Value, AdminError> {
        self.json(path).await
    }

    /// Drains or undrains a node. Returns the log index of the change, if the response has one.
    pub async fn set_drained(&self, node: u64, drained: bool) -> Result<Option<u64>, AdminError> {
        let method = if drained { "POST" } else { "DELETE" };
        let response = self.expect(method, &format!("/v1/nodes/{node}/drain")).await?;
        Ok(response.log_index)
    }

    /// Returns whether `/readyz` responds with 200.
    pub async fn ready(&self) -> bool {
        self.request("GET", "/readyz").await.is_ok_and(|response| response.status == 200)
    }

    pub async fn members(&self) -> Result<Members, AdminError> {
        self.json("/v1/members").await
    }

    /// Requests a membership change, with a longer timeout. `path` is relative to `/v1/`.
    pub async fn change_members(
        &self,
        method: &'static str,
        path: &str,
    ) -> Result<Changed, AdminError> {
        let slow = Self { http: client(MEMBERSHIP_TIMEOUT), ..self.clone() };
        let path = format!("/v1/{path}");
        let response = slow.expect(method, &path).await?;
        slow.read(&path, &response.body, serde_json::from_str(&response.body))
    }

    /// Returns the cluster's health as seen by this node.
    pub async fn health(&self) -> Result<Health, AdminError> {
        self.json("/v1/cluster/health").await
    }

    pub async fn slots(&self) -> Result<Vec<SlotView>, AdminError> {
        self.pages("/v1/slots", None).await
    }

    /// Returns all active calls.
    pub async fn calls(&self) -> Result<Vec<CallView>, AdminError> {
        self.pages("/v1/calls", None).await
    }

    pub async fn cdrs(&self) -> Result<Vec<CdrView>, AdminError> {
        self.cdrs_after(None).await
    }

    /// Returns the CDRs that follow the CDR `id`, or all CDRs.
    pub async fn cdrs_after(&self, id: Option<&str>) -> Result<Vec<CdrView>, AdminError> {
        self.pages("/v1/cdrs", id.map(str::to_owned)).await
    }

    pub async fn hang_up(&self, call: &str) -> Result<(), AdminError> {
        self.change("DELETE", &format!("/v1/calls/{call}")).await
    }

    /// Moves all slots away from a node.
    ///
    /// # Errors
    /// As [`Admin::health`].
    pub async fn drain(&self, node: u64) -> Result<(), AdminError> {
        self.change("POST", &format!("/v1/nodes/{node}/drain")).await
    }

    /// Allows a drained node to own slots again.
    pub async fn undrain(&self, node: u64) -> Result<(), AdminError> {
        self.change("DELETE", &format!("/v1/nodes/{node}/drain")).await
    }

    pub async fn metrics(&self) -> Result<Metrics, AdminError> {
        let response = self.expect("GET", "/metrics").await?;
        Ok(Metrics::parse(&response.body))
    }

    /// Initializes the cluster. With `force`, a minority of the members may be down.
    pub async fn init(&self, force: bool) -> Result<(), AdminError> {
        self.change("POST", &format!("/v1/cluster/init?force={force}")).await
    }

    async fn change(&self, method: &'static str, path: &str) -> Result<(), AdminError> {
        self.expect(method, path).await.map(drop)
    }

    async fn json<T: DeserializeOwned>(&self, path: &str) -> Result<T, AdminError> {
        let response = self.expect("GET", path).await?;
        self.read(path, &response.body, serde_json::from_str(&response.body))
    }

    /// Fetches all pages of a list.
    async fn pages<T: DeserializeOwned>(
        &self,
        path: &str,
        mut cursor: Option<String>,
    ) -> Result<Vec<T>, AdminError> {
        let mut all = Vec::new();
        loop {
            let after = cursor.map(|cursor| format!("&cursor={cursor}")).unwrap_or_default();
            let page = format!("{path}?limit={PAGE}{after}");
            let response = self.expect("GET", &page).await?;
            let mut value: Value =
                self.read(&page, &response.body, serde_json::from_str(&response.body))?;
            let items = value.get_mut("items").map(Value::take).unwrap_or_default();
            let items: Vec<T> = self.read(&page, &response.body, serde_json::from_value(items))?;
            all.extend(items);
            cursor = value.get("next").and_then(Value::as_str).map(str::to_owned);
            if cursor.is_none() {
                return Ok(all);
            }
        }
    }

    async fn expect(&self, method: &'static str, path: &str) -> Result<ApiResponse, AdminError> {
        let response = self.request(method, path).await?;
        if (200..300).contains(&response.status) {
            return Ok(response);
        }
        let url = format!("{}{path}", self.base);
        Err(AdminError::Rejected { url, status: response.status, body: response.body })
    }

    fn read<T>(
        &self,
        path: &str,
        body: &str,
        read: Result<T, serde_json::Error>,
    ) -> Result<T, AdminError> {
        read.map_err(|cause| AdminError::Unreadable {
            url: format!("{}{path}", self.base),
            cause,
            body: body.chars().take(400).collect(),
        })
    }

    fn blocking(
        &self,
        method: &'static str,
        url: String,
        key: Option<&str>,
        body: impl ureq::AsSendBody,
    ) -> Result<ApiResponse, AdminError> {
        let mut request = ureq::http::Request::builder().method(method).uri(&url);
        if let Some(token) = self.token() {
            request = request.header("Authorization", format!("Bearer {token}"));
        }
        if method != "GET" {
            request = request.header("Content-Type", "application/json");
        }
        if let Some(key) = key {
            request = request.header("Idempotency-Key", key);
        }
        let unreachable =
            |cause| AdminError::Unreachable { method, url: url.clone(), cause: Box::new(cause) };
        let mut request = request.body(body).map_err(|error| unreachable(error.into()))?;
        if let Some(path) = &self.ca_file {
            let pem = fs::read(path).map_err(|error| unreachable(error.into()))?;
            let roots = [ureq::tls::Certificate::from_pem(&pem).map_err(unreachable)?];
            let tls = ureq::tls::TlsConfig::builder().root_certs(roots.into()).build();
            request = self.http.configure_request(request).tls_config(tls).build();
        }
        let mut response = self.http.run(request).map_err(unreachable)?;
        let status = response.status().as_u16();
        let content_type = response.body().mime_type().unwrap_or_default().to_owned();
        let log_index = response.headers().get("holdline-log-index");
        let log_index = log_index.and_then(|value| value.to_str().ok()?.parse().ok());
        let body = response.body_mut().with_config().limit(BODY_LIMIT).read_to_string();
        Ok(ApiResponse { status, content_type, body: body.map_err(unreachable)?, log_index })
    }
}
