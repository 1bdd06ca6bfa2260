//! The one client for outbound HTTP: notifications, webhooks, S3, certificates and identity providers.
//!
//! Invariant: a request ends by its deadline and reads a bounded body. It uses no proxy, and connects
//! only to addresses that passed the policy after the host was resolved, so a DNS record cannot lead
//! it elsewhere. Only [`Connections::follow`] follows redirects.

mod address;
mod cookies;
mod redirect;
mod s3;
#[cfg(test)]
mod tests;
mod webhook;
mod websocket;

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::runtime::{Builder, Runtime};
use ureq::config::Config;
use ureq::http::{self, Uri};
use ureq::tls::{Certificate, PemItem, RootCerts, TlsConfig, parse_pem};
use ureq::unversioned::resolver::{DefaultResolver, ResolvedSocketAddrs, Resolver};
use ureq::unversioned::transport::{DefaultConnector, NextTimeout};
use ureq::{Agent, AsSendBody, Body};

pub use address::AddressPolicy;
pub use cookies::Cookies;
pub use redirect::{MAX_REDIRECTS, Target};
pub use s3::{Bucket, BucketAddress};
pub use webhook::webhook_headers;

/// The bounds of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Client {
    /// The deadline for everything: DNS, the connection, TLS and the body.
    pub timeout: Duration,
    /// A longer response body is an error. With 0, the body is not read.
    pub max_body_bytes: u64,
    pub addresses: AddressPolicy,
    /// The trusted CA certificates in DER. If empty, the public roots of the web are trusted.
    pub roots: Vec<Vec<u8>>,
}

/// The idle connections of one kind of request, kept for reuse. Clones share them.
///
/// Invariant: a connection is reused only under the address policy and the roots that admitted it.
#[derive(Clone, Debug, Default)]
pub struct Connections(Arc<Mutex<Option<(Client, Agent)>>>);

/// A GET, POST or PUT.
#[derive(Clone, Debug)]
pub struct Request {
    url: String,
    headers: Vec<(String, String)>,
    body: Option<(http::Method, Vec<u8>)>,
}

/// A response of any status.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Response {
    pub status: u16,
    headers: http::HeaderMap,
    pub body: Vec<u8>,
}

/// Why a request got no complete response. It may have arrived nevertheless.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("the host resolves only to internal addresses, which are not allowed")]
    Forbidden,
    #[error(
        "the host does not resolve to an allowed address (an internal address needs \
         `call_api.allow_networks`, and a public one without TLS `call_api.allow_http`)"
    )]
    NoAllowedAddress,
    #[error("no complete response within {0:?}")]
    Timeout(Duration),
    #[error("the response is larger than {0} bytes")]
    TooLarge(u64),
    #[error("more than {MAX_REDIRECTS} redirects")]
    TooManyRedirects,
    #[error("a redirect does not lead to a valid HTTP or HTTPS URL")]
    InvalidRedirect,
    #[error("{0}")]
    Failed(String),
}

impl Request {
    pub fn get(url: impl Into<String>) -> Self {
        Self { url: url.into(), headers: Vec::new(), body: None }
    }

    pub fn post(url: impl Into<String>, body: impl Into<Vec<u8>>) -> Self {
        Self { body: Some((http::Method::POST, body.into())), ..Self::get(url) }
    }

    pub fn put(url: impl Into<String>, body: impl Into<Vec<u8>>) -> Self {
        Self { body: Some((http::Method::PUT, body.into())), ..Self::get(url) }
    }

    #[must_use]
    pub fn header(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.headers.push((name.into(), value.into()));
        self
    }
}

impl Response {
    #[must_use]
    pub const fn is_success(&self) -> bool {
        matches!(self.status, 200..300)
    }

    /// Returns the first header with this name, if it is ASCII.
    #[must_use]
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }

    /// Returns how long `Cache-Control` allows it to be reused, or `None` if that says nothing.
    #[must_use]
    pub fn max_age(&self) -> Option<Duration> {
        let directives = self.header("cache-control")?.to_ascii_lowercase();
        let seconds = directives.split(',').filter_map(|directive| match directive.trim() {
            "no-store" | "no-cache" => Some(0),
            other => other.strip_prefix("max-age=")?.parse().ok(),
        });
        seconds.min().map(Duration::from_secs)
    }
}

impl Connections {
    /// Like [`Client::send`], but reuses a connection if it can. A client with another policy or
    /// other roots than the previous one closes all idle connections.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn send(&self, client: &Client, request: Request) -> Result<Response, Error> {
        client.send_with(Some(self.agent(client)), request).await
    }

    pub(crate) fn agent(&self, client: &Client) -> Agent {
        let mut current = self.0.lock();
        current.take_if(|(cached, _)| {
            cached.addresses != client.addresses || cached.roots != client.roots
        });
        current.get_or_insert_with(|| (client.clone(), client.agent())).1.clone()
    }
}

impl Client {
    /// Returns a client for a configured URL, which trusts the public roots and reads no body.
    #[must_use]
    pub const fn new(timeout: Duration) -> Self {
        Self { timeout, max_body_bytes: 0, addresses: AddressPolicy::Any, roots: Vec::new() }
    }

    /// Sends a request on a blocking thread. The caller must limit how many run at once.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn send(&self, request: Request) -> Result<Response, Error> {
        self.send_with(None, request).await
    }

    /// Sends a request, and blocks until it ends.
    ///
    /// # Errors
    /// See [`Error`].
    pub fn call(&self, request: Request) -> Result<Response, Error> {
        self.call_with(None, request)
    }

    async fn send_with(&self, shared: Option<Agent>, request: Request) -> Result<Response, Error> {
        let client = self.clone();
        on_thread(move || client.call_with(shared, request)).await?
    }

    fn call_with(&self, shared: Option<Agent>, request: Request) -> Result<Response, Error> {
        self.run(shared, request).map_err(|error| match error {
            ureq::Error::Timeout(_) => Error::Timeout(self.timeout),
            ureq::Error::BodyExceedsLimit(_) => Error::TooLarge(self.max_body_bytes),
            ureq::Error::Other(cause) => cause.downcast().map_or_else(failed, |own| *own),
            error => failed(error.into_io()),
        })
    }

    fn run(&self, shared: Option<Agent>, request: Request) -> Result<Response, ureq::Error> {
        let Request { url, headers, body } = request;
        let head = headers
            .into_iter()
            .fold(http::Request::get(url), |head, (name, value)| head.header(name, value));
        let is_shared = shared.is_some();
        let agent = shared.unwrap_or_else(|| self.agent());
        let response = match body {
            Some((method, body)) => self.exchange(&agent, head.method(method).body(body)?)?,
            None => self.exchange(&agent, head.body(())?)?,
        };
        let (head, mut body) = response.into_parts();
        let body = match self.max_body_bytes {
            0 => {
                // A connection is reused only once its response has been read.
                if is_shared
                    && body.content_length().is_some_and(|length| length <= MAX_SKIPPED_BYTES)
                {
                    _ = body.read_to_vec();
                }
                Vec::new()
            }
            max => body.into_with_config().limit(max).read_to_vec()?,
        };
        Ok(Response { status: head.status.as_u16(), headers: head.headers, body })
    }

    fn exchange(
        &self,
        agent: &Agent,
        request: http::Request<impl AsSendBody>,
    ) -> Result<http::Response<Body>, ureq::Error> {
        agent.run(agent.configure_request(request).timeout_global(Some(self.timeout)).build())
    }

    fn agent(&self) -> Agent {
        let roots = match self.roots.as_slice() {
            [] => RootCerts::WebPki,
            roots => roots.iter().map(|der| Certificate::from_der(der).to_owned()).into(),
        };
        let tls = TlsConfig::builder().unversioned_rustls_crypto_provider(holdline_tls::provider());
        let config = Agent::config_builder()
            .tls_config(tls.root_certs(roots).build())
            .max_idle_age(MAX_IDLE)
            .max_idle_connections(MAX_IDLE_CONNECTIONS)
            .max_idle_connections_per_host(MAX_IDLE_CONNECTIONS / 2)
            .http_status_as_error(false)
            .max_redirects(0)
            .proxy(None)
            .user_agent(concat!("holdline/", env!("CARGO_PKG_VERSION")));
        Agent::with_parts(config.build(), DefaultConnector::new(), self.addresses.clone())
    }
}

impl Resolver for AddressPolicy {
    fn resolve(
        &self,
        uri: &Uri,
        config: &Config,
        timeout: NextTimeout,
    ) -> Result<ResolvedSocketAddrs, ureq::Error> {
        let is_tenants = matches!(self, Self::Tenant { .. });
        let found = match DefaultResolver::default().resolve(uri, config, timeout) {
            Err(ureq::Error::Io(_) | ureq::Error::HostNotFound) if is_tenants => self.empty(),
            found => found?,
        };
        let mut allowed = self.empty();
        let is_tls = uri.scheme_str() == Some("https");
        for address in found.iter().filter(|address| self.allows(address.ip(), is_tls)) {
            allowed.push(*address);
        }
        match allowed.is_empty() {
            true if is_tenants => Err(ureq::Error::Other(Box::new(Error::NoAllowedAddress))),
            true => Err(ureq::Error::Other(Box::new(Error::Forbidden))),
            false => Ok(allowed),
        }
    }
}

/// Returns the certificates of a PEM text in DER, for [`Client::roots`].
#[must_use]
pub fn certificates(pem: &[u8]) -> Vec<Vec<u8>> {
    let der = |item| match item {
        Ok(PemItem::Certificate(certificate)) => Some(Certificate::der(&certificate).to_vec()),
        _ => None,
    };
    parse_pem(pem).filter_map(der).collect()
}

/// Runs blocking work, but not on the runtime's pool, where a hung server would delay the node's
/// shutdown.
async fn on_thread<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Error> {
    // Never dropped. A busy webhook would otherwise start hundreds of threads per second.
    static POOL: LazyLock<std::io::Result<Runtime>> = LazyLock::new(|| {
        Builder::new_current_thread()
            .thread_name("http")
            .thread_keep_alive(MAX_IDLE)
            .max_blocking_threads(MAX_THREADS)
            .build()
    });
    POOL.as_ref().map_err(failed)?.spawn_blocking(work).await.map_err(failed)
}

fn failed(cause: impl ToString) -> Error {
    Error::Failed(cause.to_string())
}

/// An older connection is not reused. Servers close theirs after 2 s or more, so a request does not
/// race with that.
const MAX_IDLE: Duration = Duration::from_secs(1);
const MAX_IDLE_CONNECTIONS: usize = 64;

/// Further requests wait for a thread. Each user has a far lower limit of its own, so that one hung
/// server delays no other.
const MAX_THREADS: usize = 65_536;

/// The longest unwanted body that is read in order to keep its connection.
const MAX_SKIPPED_BYTES: u64 = 4_096;
