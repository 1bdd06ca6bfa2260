//! A blocking HTTP client that fails over between nodes.

use std::fmt;
use std::io::{BufReader, Read};
use std::marker::PhantomData;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use axum::body::Bytes;
use axum::http::{self, HeaderMap, Method, StatusCode};
use serde::de::DeserializeOwned;
use ureq::tls::TlsConfigBuilder;
use ureq::{Agent, AsSendBody, Body, BodyReader, SendBody};

use crate::endpoint::{Raw, Request, WIDE_CHANGE_TIMEOUT, may_affect_all_tenants};
use crate::problem::Problem;

/// A client of the admin API. It tries its URLs in order until a node responds.
#[derive(Clone)]
pub struct Client {
    agent: Agent,
    urls: Vec<String>,
    token: Arc<TokenSource>,
    headers: Vec<(&'static str, String)>,
    stale: bool,
    /// `None` allows a little more than a node does for the request.
    timeout: Option<Duration>,
}

type TokenSource = dyn Fn(&str) -> Option<String> + Send + Sync;

/// A response with its complete body, which is a `T` if the status is 2xx.
#[derive(Clone, Debug)]
pub struct Response<T> {
    pub status: StatusCode,
    pub headers: HeaderMap,
    pub body: String,
    url: String,
    kind: PhantomData<fn() -> T>,
}

/// A successful response whose body has not been read. Reading fails when the request times out.
pub struct ResponseStream {
    pub headers: HeaderMap,
    pub body: BufReader<BodyReader<'static>>,
    /// The base URL of the responding node.
    pub url: String,
}

/// A failed request.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// No node responded.
    #[error("no node is reachable: {}", .tried.join("; "))]
    Unreachable {
        /// Each URL that was tried, with its error.
        tried: Vec<String>,
    },
    /// A node responded with an error (RFC 9457).
    #[error("{0}")]
    Rejected(Problem),
    /// The response is not a valid admin API response.
    #[error(
        "unexpected response from {url} ({detail}); check that it is a Holdline node of the \
         same version as this binary"
    )]
    Unexpected { url: String, detail: String },
}

impl ClientError {
    /// Returns the HTTP status if a node rejected the request.
    #[must_use]
    pub const fn status(&self) -> Option<u16> {
        if let Self::Rejected(problem) = self { Some(problem.status) } else { None }
    }

    #[must_use]
    pub fn is_not_found(&self) -> bool {
        self.status() == Some(404)
    }

    /// Returns whether retrying the request may succeed.
    #[must_use]
    pub const fn is_transient(&self) -> bool {
        matches!(self, Self::Unreachable { .. }) || matches!(self.status(), Some(429 | 503 | 504))
    }
}

impl Client {
    /// Creates a client for the nodes at these base URLs. For each request, `token` returns the
    /// bearer token to send to a URL.
    pub fn new(
        urls: Vec<String>,
        tls: TlsConfigBuilder,
        token: impl Fn(&str) -> Option<String> + Send + Sync + 'static,
    ) -> Self {
        let config = Agent::config_builder()
            .tls_config(tls.unversioned_rustls_crypto_provider(holdline_tls::provider()).build())
            .http_status_as_error(false)
            // Connections are not reused. A node closes a connection whose request it did not read
            // to the end, and the next request could be lost with it.
            .max_idle_connections(0)
            .input_buffer_size(BUFFER_BYTES)
            .output_buffer_size(BUFFER_BYTES)
            .timeout_connect(Some(CONNECT_TIMEOUT))
            .proxy(None);
        let agent = config.build().into();
        let token = Arc::new(token);
        Self { agent, urls, token, headers: Vec::new(), stale: false, timeout: None }
    }

    /// Sets the time allowed for a request to one node, which includes reading the response.
    #[must_use]
    pub fn with_timeout(self, timeout: Duration) -> Self {
        Self { timeout: Some(timeout), ..self }
    }

    /// Sets whether reads may return a node's local state, which needs no quorum.
    #[must_use]
    pub fn with_stale_reads(self, stale: bool) -> Self {
        Self { stale, ..self }
    }

    /// Adds a header to every request.
    #[must_use]
    pub fn with_header(mut self, name: &'static str, value: String) -> Self {
        self.headers.push((name, value));
        self
    }

    /// Makes the client try its first `count` URLs last.
    #[must_use]
    pub fn rotated(mut self, count: usize) -> Self {
        let count = count.checked_rem(self.urls.len()).unwrap_or(0);
        self.urls.rotate_left(count);
        self
    }

    /// Returns each URL with a client that uses only that URL.
    pub fn per_node(&self) -> impl Iterator<Item = (String, Self)> {
        self.urls.iter().map(|url| (url.clone(), Self { urls: vec![url.clone()], ..self.clone() }))
    }

    /// Sends a request, and parses the response.
    pub fn fetch<T: DeserializeOwned>(&self, request: Request<T>) -> Result<T, ClientError> {
        self.send(request)?.read()
    }

    /// Sends a request. A status other than 2xx is an error.
    pub fn send<T>(&self, request: Request<T>) -> Result<Response<T>, ClientError> {
        self.first_response(request, |url, response| Response::receive(url, response))
    }

    /// Sends a request, and leaves the body of a successful response unread.
    pub fn stream(&self, request: Request<Raw>) -> Result<ResponseStream, ClientError> {
        self.first_response(request, |url, response| {
            let (head, body) = response.into_parts();
            let body = BufReader::new(body.into_reader());
            Ok(ResponseStream { headers: head.headers, body, url: url.to_owned() })
        })
    }

    /// Sends a request whose binary body is read from `body`, and parses the response. It tries only
    /// the first URL, because the body cannot be read twice.
    pub fn upload<T: DeserializeOwned>(
        &self,
        request: Request<T>,
        body: &mut dyn Read,
    ) -> Result<T, ClientError> {
        let url = self.urls.first().map_or("", String::as_str);
        let send = || -> Result<Response<T>, ureq::Error> {
            let request = request.into_http()?;
            let head = self.head(url, &request).header("content-type", "application/octet-stream");
            let request =
                head.header("expect", "100-continue").body(SendBody::from_reader(body))?;
            Response::receive(url, self.run(request)?)
        };
        match send() {
            Ok(response) if response.status.is_success() => response.read(),
            Ok(response) => Err(response.into_error()),
            Err(error) => Err(ClientError::Unreachable { tried: vec![format!("{url}: {error}")] }),
        }
    }

    /// Sends a request to all nodes in parallel, and returns each URL with its result.
    pub fn send_to_all<T: Clone>(
        &self,
        request: &Request<T>,
    ) -> Vec<(String, Result<Response<T>, ClientError>)> {
        thread::scope(|scope| {
            let send = |(url, node): (String, Self)| {
                scope.spawn(move || (url, node.send(request.clone())))
            };
            let threads: Vec<_> = self.per_node().map(send).collect();
            let joined = threads.into_iter().map(thread::ScopedJoinHandle::join);
            joined
                .map(|result| result.unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
                .collect()
        })
    }

    /// Sends any HTTP request to the first URL, and returns the response whatever its status.
    pub fn exchange(&self, request: &http::Request<Bytes>) -> Result<Response<Raw>, ClientError> {
        let url = self.urls.first().map_or("", String::as_str);
        let response =
            self.open(url, request).and_then(|response| Response::receive(url, response));
        response
            .map_err(|error| ClientError::Unreachable { tried: vec![format!("{url}: {error}")] })
    }

    /// Requests are idempotent, so it is safe to try the next node when one does not respond.
    fn first_response<T, U>(
        &self,
        request: Request<T>,
        receive: impl Fn(&str, http::Response<Body>) -> Result<U, ureq::Error>,
    ) -> Result<U, ClientError> {
        let request = if self.stale { request.stale() } else { request }.into_http();
        let request =
            request.map_err(|error| ClientError::Unreachable { tried: vec![error.to_string()] })?;
        let mut tried = Vec::new();
        let mut unavailable = None;
        for url in &self.urls {
            let outcome = self.open(url, &request).and_then(|response| {
                match response.status().is_success() {
                    true => receive(url, response).map(Ok),
                    false => Response::<Raw>::receive(url, response).map(Err),
                }
            });
            match outcome {
                Ok(Ok(wanted)) => return Ok(wanted),
                // Another node may be able to serve it.
                Ok(Err(response)) if response.status == StatusCode::SERVICE_UNAVAILABLE => {
                    unavailable.get_or_insert(response);
                }
                Ok(Err(response)) => return Err(response.into_error()),
                Err(error) => tried.push(format!("{url}: {error}")),
            }
        }
        Err(unavailable.map_or(ClientError::Unreachable { tried }, Response::into_error))
    }

    fn head(&self, url: &str, request: &http::Request<Bytes>) -> http::request::Builder {
        let uri = format!("{url}{}", request.uri());
        let mut head = http::Request::builder().method(request.method()).uri(uri);
        for (name, value) in request.headers() {
            head = head.header(name, value);
        }
        let token = (self.token)(url).map(|token| ("authorization", format!("Bearer {token}")));
        for (name, value) in self.headers.iter().chain(&token) {
            head = head.header(*name, value);
        }
        head
    }

    fn open(
        &self,
        url: &str,
        request: &http::Request<Bytes>,
    ) -> Result<http::Response<Body>, ureq::Error> {
        let mut head = self.head(url, request);
        if request.body().len() > LARGE_BODY_BYTES {
            // Lets the node reject the request before the body is sent.
            head = head.header("expect", "100-continue");
        }
        match *request.method() {
            Method::POST | Method::PUT | Method::PATCH => self.run(head.body(&request.body()[..])?),
            _ => self.run(head.body(())?),
        }
    }

    fn run(
        &self,
        request: http::Request<impl AsSendBody>,
    ) -> Result<http::Response<Body>, ureq::Error> {
        let is_wide = may_affect_all_tenants(request.method(), request.uri().path());
        let default = if is_wide { WIDE_CHANGE_TIMEOUT + REQUEST_TIMEOUT } else { REQUEST_TIMEOUT };
        let timeout = self.timeout.unwrap_or(default);
        let request = self.agent.configure_request(request).timeout_global(Some(timeout));
        self.agent.run(request.build())
    }
}

impl<T> Response<T> {
    fn receive(url: &str, response: http::Response<Body>) -> Result<Self, ureq::Error> {
        let (http::response::Parts { status, headers, .. }, mut body) = response.into_parts();
        let body = body.with_config().limit(MAX_RESPONSE_BYTES).read_to_string()?;
        Ok(Self { status, headers, body, url: url.to_owned(), kind: PhantomData })
    }

    /// Parses the body.
    pub fn read(&self) -> Result<T, ClientError>
    where
        T: DeserializeOwned,
    {
        serde_json::from_str(&self.body).map_err(|error| self.unexpected(error.to_string()))
    }

    fn into_error(self) -> ClientError {
        let unexpected = |_| self.unexpected(format!("status {}", self.status));
        serde_json::from_str(&self.body).map_or_else(unexpected, ClientError::Rejected)
    }

    fn unexpected(&self, detail: String) -> ClientError {
        ClientError::Unexpected { url: self.url.clone(), detail }
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client").field("urls", &self.urls).finish_non_exhaustive()
    }
}

impl fmt::Debug for ResponseStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ResponseStream").field("url", &self.url).finish_non_exhaustive()
    }
}

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);

/// Each request allocates and clears two buffers of this size, which must hold the headers. With the
/// default of 128 KiB, that took a third of the CPU time of a test that polls a cluster.
const BUFFER_BYTES: usize = 16 << 10;

/// A larger body may not fit into the socket's buffer, so sending it could fail before the node's
/// rejection is read.
const LARGE_BODY_BYTES: usize = 16 << 10;

/// The maximum size of a response that is not streamed.
const MAX_RESPONSE_BYTES: u64 = 64 << 20;
