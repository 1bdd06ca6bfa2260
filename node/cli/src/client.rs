//! A blocking client for the admin API that fails over between nodes.

use std::io::{self, BufRead as _, BufReader};
use std::thread;
use std::time::Duration;

use holdline_api::Problem;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::DeserializeOwned;
use ureq::http::request::Builder;
use ureq::http::{Method, Request, Response, StatusCode};
use ureq::{Agent, Body, BodyReader};

use super::args::ClusterTarget;
use super::contexts::ClusterContext;
use super::credentials::{AdminCredentials, CredentialsError};
use super::running::RunningNode;

/// An admin API client. It tries its URLs in order until a node responds.
#[derive(Clone, Debug)]
pub(super) struct AdminClient {
    agent: Agent,
    urls: Vec<String>,
    credentials: AdminCredentials,
    stale: bool,
    /// Total time allowed for a request that has no body.
    timeout: Duration,
}

/// An HTTP response with its complete body.
#[derive(Debug)]
pub(super) struct ApiResponse {
    pub(super) status: StatusCode,
    pub(super) body: String,
    url: String,
}

/// A failed API request.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// No node responded.
    #[error(
        "no node is reachable: {}; {}", .tried.join("; "), advice(.tried)
    )]
    Unreachable {
        /// Each URL that was tried, with its error.
        tried: Vec<String>,
    },
    /// Nodes of several clusters run on this host, and no cluster was selected.
    #[error("nodes of several clusters are running on this host ({}); select one with --url", .nodes.join(", "))]
    SeveralClusters {
        /// The cluster name and URL of each node.
        nodes: Vec<String>,
    },
    /// The credentials are unusable, so no request was sent.
    #[error("{0}")]
    Credentials(#[from] CredentialsError),
    /// A node responded with an error (RFC 9457).
    #[error("{}", format_problem(.0))]
    Rejected(Problem),
    /// The response is not a valid admin API response.
    #[error(
        "unexpected response from {url} ({detail}); check that it is a Holdline node of the \
         same version as this binary"
    )]
    Unexpected { url: String, detail: String },
}

/// Formats a problem for the terminal. A multi-line detail, such as a list of errors, gets its own
/// lines.
fn format_problem(Problem { title, detail, next_step, .. }: &Problem) -> String {
    let next_step = next_step.replace("consistency=stale", "--stale");
    match detail.contains('\n') {
        true => format!("{title}:\n{detail}\n{next_step}"),
        false => format!("{title}: {detail}; {next_step}"),
    }
}

impl ClientError {
    pub(super) const fn is_not_found(&self) -> bool {
        matches!(self, Self::Rejected(problem) if problem.status == 404)
    }

    /// Returns whether CDRs after the requested cursor no longer exist.
    pub(super) fn is_of_missed_records(&self) -> bool {
        matches!(self, Self::Rejected(problem) if problem.is_of_missed_records())
    }
}

impl AdminClient {
    /// Creates a client for the cluster that the global options select.
    ///
    /// # Errors
    /// The credentials are unusable, or several clusters run on this host and none was selected.
    pub(super) fn new(target: &ClusterTarget) -> Result<Self, ClientError> {
        Self::of(target, ClusterContext::of(target)?)
    }

    /// Creates a client for `context`, which need not have been saved.
    pub(super) fn of(target: &ClusterTarget, context: ClusterContext) -> Result<Self, ClientError> {
        let config = Agent::config_builder()
            .tls_config(context.tls()?)
            .http_status_as_error(false)
            // Connections are not reused. A node closes a connection whose request it did not read
            // to the end, and the next request could be lost with it.
            .max_idle_connections(0)
            .timeout_connect(Some(CONNECT_TIMEOUT))
            .timeout_global(Some(REQUEST_TIMEOUT))
            .proxy(None);
        let running = RunningNode::all();
        let urls =
            if context.urls.is_empty() { local_urls(&running)? } else { context.urls.clone() };
        Ok(Self {
            agent: config.build().into(),
            urls,
            credentials: AdminCredentials::of(context, running)?,
            stale: target.stale,
            timeout: REQUEST_TIMEOUT,
        })
    }

    /// Sets the timeout of requests that have no body.
    pub(super) fn with_timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    pub(super) fn get(
        &self,
        path: &str,
        query: &[(&str, Option<String>)],
    ) -> Result<ApiResponse, ClientError> {
        self.request(&Method::GET, &format!("{path}{}", query_string(query)))
    }

    /// Returns each URL with a client that uses only that URL.
    pub(super) fn per_node(&self) -> impl Iterator<Item = (String, Self)> {
        self.urls.iter().map(|url| (url.clone(), Self { urls: vec![url.clone()], ..self.clone() }))
    }

    /// Sends a GET to all nodes in parallel. Returns the successful responses in URL order, and an
    /// error message for each other node.
    pub(super) fn get_all(&self, path: &str) -> (Vec<ApiResponse>, Vec<String>) {
        let send_to = |url: &str| {
            let response = self.send_to(&Method::GET, url, path, None);
            let response = response.map_err(|error| error.to_string());
            response
                .and_then(|response| response.checked().map_err(|it| it.into_error().to_string()))
        };
        let all = thread::scope(|scope| {
            let request: Vec<_> =
                self.urls.iter().map(|url| scope.spawn(|| send_to(url))).collect();
            let responses = request.into_iter().map(|request| request.join());
            responses
                .map(|response| {
                    response.unwrap_or_else(|_| Err("the request thread panicked".to_owned()))
                })
                .collect::<Vec<_>>()
        });
        let (mut responses, mut failures) = (Vec::new(), Vec::new());
        for (url, response) in self.urls.iter().zip(all) {
            match response {
                Ok(response) => responses.push(response),
                Err(error) => failures.push(format!("{url}: {error}")),
            }
        }
        (responses, failures)
    }

    /// Opens a stream of lines. The first `skip` URLs are tried last.
    pub(super) fn stream(
        &self,
        path: &str,
        query: &[(&str, Option<String>)],
        skip: u32,
    ) -> Result<ResponseStream, ClientError> {
        let path = format!("{path}{}", query_string(query));
        let skip = usize::try_from(skip).unwrap_or(0) % self.urls.len().max(1);
        let (later, first) = self.urls.split_at(skip);
        first_response(first.iter().chain(later), |url| {
            Ok(self.open(url, &path, STREAM_TIMEOUT)?.map(|response| {
                let (head, body) = response.into_parts();
                let lines = BufReader::new(body.into_reader());
                ResponseStream { headers: head.headers, lines, url: url.to_owned() }
            }))
        })
    }

    /// Opens a download that may take hours.
    pub(super) fn download(&self, path: &str) -> Result<BodyReader<'static>, ClientError> {
        let response = first_response(&self.urls, |url| self.open(url, path, DOWNLOAD_TIMEOUT))?;
        Ok(response.into_body().into_reader())
    }

    pub(super) fn put(&self, path: &str, body: &str) -> Result<ApiResponse, ClientError> {
        self.send(&Method::PUT, path, Some(body))
    }

    /// Uploads a CSV file with PUT, which may take minutes.
    pub(super) fn upload(&self, path: &str, file: &[u8]) -> Result<ApiResponse, ClientError> {
        first_response(&self.urls, |url| {
            // Lets the node reject the request before the file is sent.
            let request = self.head(&Method::PUT, url, path).header("expect", "100-continue");
            let request = request.header("content-type", "text/csv").body(file)?;
            let request =
                self.agent.configure_request(request).timeout_global(Some(UPLOAD_TIMEOUT));
            Ok(read(url, self.agent.run(request.build())?)?.checked())
        })
    }

    pub(super) fn patch(&self, path: &str, body: &str) -> Result<ApiResponse, ClientError> {
        self.send(&Method::PATCH, path, Some(body))
    }

    pub(super) fn post_body(&self, path: &str, body: &str) -> Result<ApiResponse, ClientError> {
        self.send(&Method::POST, path, Some(body))
    }

    pub(super) fn post(&self, path: &str) -> Result<ApiResponse, ClientError> {
        self.request(&Method::POST, path)
    }

    pub(super) fn delete(&self, path: &str) -> Result<ApiResponse, ClientError> {
        self.request(&Method::DELETE, path)
    }

    /// Sends a request without a body. Requests are idempotent, so it is safe to try the next node
    /// when one does not respond.
    fn request(&self, method: &Method, path: &str) -> Result<ApiResponse, ClientError> {
        self.send(method, path, None)
    }

    fn send(
        &self,
        method: &Method,
        path: &str,
        body: Option<&str>,
    ) -> Result<ApiResponse, ClientError> {
        first_response(&self.urls, |url| Ok(self.send_to(method, url, path, body)?.checked()))
    }

    fn send_to(
        &self,
        method: &Method,
        url: &str,
        path: &str,
        body: Option<&str>,
    ) -> Result<ApiResponse, ureq::Error> {
        let request = self.head(method, url, path);
        let response = match body {
            None => {
                // Without a length, ureq sends an empty chunked body, which would need a media type.
                let is_post = *method == Method::POST;
                let request = if is_post { request.header("content-length", 0) } else { request };
                let request = self.agent.configure_request(request.body(())?);
                self.agent.run(request.timeout_global(Some(self.timeout)).build())
            }
            Some(body) => {
                let request = request.header("content-type", "application/json");
                self.agent.run(request.body(body.to_owned())?)
            }
        };
        read(url, response?)
    }

    /// Sends a GET and leaves the body unread. `timeout` includes the time to read it.
    fn open(&self, url: &str, path: &str, timeout: Duration) -> NodeResult<Response<Body>> {
        let request = self.head(&Method::GET, url, path).body(())?;
        let request = self.agent.configure_request(request);
        let response = self.agent.run(request.timeout_global(Some(timeout)).build())?;
        Ok(if response.status().is_success() { Ok(response) } else { Err(read(url, response)?) })
    }

    fn head(&self, method: &Method, url: &str, path: &str) -> Builder {
        let mark = if path.contains('?') { '&' } else { '?' };
        let wanted = if self.stale && *method == Method::GET {
            format!("{mark}consistency=stale")
        } else {
            String::new()
        };
        let mut request = Request::builder().method(method).uri(format!("{url}{path}{wanted}"));
        // OpenTelemetry passes the trace context to a child process in this variable.
        if let Ok(traceparent) = std::env::var("TRACEPARENT") {
            request = request.header("traceparent", encoded(&traceparent));
        }
        match self.credentials.token(url) {
            Some(token) => request.header("authorization", format!("Bearer {token}")),
            None => request,
        }
    }
}

/// The result of a request to one node: a transport error, an error response, or a value.
type NodeResult<T> = Result<Result<T, ApiResponse>, ureq::Error>;

fn first_response<'a, T>(
    urls: impl IntoIterator<Item = &'a String>,
    send_to: impl Fn(&str) -> NodeResult<T>,
) -> Result<T, ClientError> {
    let (mut tried, mut unavailable) = (Vec::new(), None);
    for url in urls {
        match send_to(url) {
            Ok(Ok(wanted)) => return Ok(wanted),
            // Another node may be able to serve it.
            Ok(Err(response)) if response.status == StatusCode::SERVICE_UNAVAILABLE => {
                unavailable.get_or_insert(response);
            }
            Ok(Err(response)) => return Err(response.into_error()),
            Err(error) => tried.push(format!("{url}: {error}")),
        }
    }
    Err(unavailable.map_or(ClientError::Unreachable { tried }, ApiResponse::into_error))
}

fn advice(tried: &[String]) -> &'static str {
    if tried.iter().any(|error| error.contains("not valid for name")) {
        "connect by a name that is in the certificate, or add this name to the node's admin.tls_names"
    } else if tried.iter().any(|error| error.contains("invalid peer certificate")) {
        "pass the CA certificate with --ca-file: it is admin-ca.pem in a node's data \
         directory, and changes when the cluster key is rotated"
    } else {
        "check that the cluster is running and that the addresses are correct (--url or HOLDLINE_URL)"
    }
}

/// Returns the URLs of the nodes on this host, or the default URL if there are none.
fn local_urls(running: &[RunningNode]) -> Result<Vec<String>, ClientError> {
    let mut clusters: Vec<_> = running.iter().filter_map(RunningNode::cluster).collect();
    clusters.sort_unstable();
    clusters.dedup();
    if clusters.len() > 1 {
        let name = |node: &RunningNode| format!("{} {}", node.cluster().unwrap_or("?"), node.url());
        return Err(ClientError::SeveralClusters { nodes: running.iter().map(name).collect() });
    }
    let urls: Vec<_> = running.iter().map(RunningNode::url).collect();
    Ok(if urls.is_empty() { vec![DEFAULT_URL.to_owned()] } else { urls })
}

fn read(url: &str, mut response: Response<Body>) -> Result<ApiResponse, ureq::Error> {
    let body = response.body_mut().with_config().limit(MAX_BODY).read_to_string()?;
    Ok(ApiResponse { status: response.status(), body, url: url.to_owned() })
}

/// A response that is read line by line. Reading fails when the stream times out.
pub(super) struct ResponseStream {
    pub(super) headers: ureq::http::HeaderMap,
    lines: BufReader<BodyReader<'static>>,
    url: String,
}

impl ResponseStream {
    pub(super) fn read_until(&mut self, end: u8, line: &mut Vec<u8>) -> io::Result<usize> {
        self.lines.read_until(end, line)
    }

    pub(super) fn unexpected(&self, detail: &str) -> ClientError {
        ClientError::Unexpected { url: self.url.clone(), detail: detail.to_owned() }
    }

    pub(super) fn interrupted(&self) -> ClientError {
        ClientError::Unreachable {
            tried: vec![format!("{}: the response was interrupted", self.url)],
        }
    }
}

impl ApiResponse {
    /// Parses the body as JSON.
    pub(super) fn read<T: DeserializeOwned>(&self) -> Result<T, ClientError> {
        serde_json::from_str(&self.body).map_err(|error| self.unexpected(&error.to_string()))
    }

    fn checked(self) -> Result<Self, Self> {
        if self.status.is_success() { Ok(self) } else { Err(self) }
    }

    fn into_error(self) -> ClientError {
        match serde_json::from_str(&self.body) {
            Ok(problem) => ClientError::Rejected(problem),
            Err(_) => self.unexpected(&format!("status {}", self.status)),
        }
    }

    fn unexpected(&self, detail: &str) -> ClientError {
        ClientError::Unexpected { url: self.url.clone(), detail: detail.to_owned() }
    }
}

pub(super) fn query_string(query: &[(&str, Option<String>)]) -> String {
    let pairs = query.iter().filter_map(|(key, value)| Some((key, value.as_deref()?)));
    let pairs: Vec<_> = pairs.map(|(key, value)| format!("{key}={}", encoded(value))).collect();
    if pairs.is_empty() { String::new() } else { format!("?{}", pairs.join("&")) }
}

/// Percent-encodes a query parameter value or a path segment (RFC 3986 section 2.1).
pub(super) fn encoded(text: &str) -> String {
    const ESCAPED: &AsciiSet =
        &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~').remove(b':');
    utf8_percent_encode(text, ESCAPED).to_string()
}

/// The default address of a node's admin API.
const DEFAULT_URL: &str = "http://127.0.0.1:8060";

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);

/// Total time allowed for a streamed response.
const STREAM_TIMEOUT: Duration = Duration::from_secs(120);

/// Total time allowed for uploading and activating a rate deck.
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(30 * 60);

/// Total time allowed for downloading a backup.
const DOWNLOAD_TIMEOUT: Duration = Duration::from_secs(24 * 3_600);

/// Maximum size of a buffered response body, in bytes.
const MAX_BODY: u64 = 64 << 20;
