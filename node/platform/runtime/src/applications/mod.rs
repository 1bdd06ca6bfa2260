//! Asks applications what their calls are to do, and parses the documents that they return.
//!
//! Each endpoint is requested once, and its redirects are followed, all within the application's
//! deadline. A request's ID and cookies depend only on committed state, so an application can
//! recognize a successor's copy.
//!
//! Invariant: the text of a `Failure` may be shown to the tenant. It says nothing about a host
//! that the address policy forbids.

mod endpoints;
#[cfg(test)]
mod tests;

use std::fmt::Debug;
use std::sync::Arc;

use futures::future::BoxFuture;
use holdline_http::{Client, Connections, Cookies, Request, Target};
use holdline_model::program::{
    Dialect, Document, Endpoint, Fetch, HttpMethod, MAX_COOKIE_BYTES, MAX_DOCUMENT_BYTES, Verb,
};
use holdline_model::url_origin;
use holdline_model::{Millis, Name};
use holdline_twiml::{DocumentError, HttpRequest, twilio};
use parking_lot::Mutex;
use tokio::sync::watch;
use tracing::{info, warn};

pub use self::endpoints::FailingApplications;
use self::endpoints::{EndpointUse, Endpoints};
use crate::active_config::ActiveConfig;
use crate::auth_tokens::AuthTokens;
use crate::clock::Clock;
use crate::rejections::RejectionLog;

/// The node's client of applications.
#[derive(Debug)]
pub struct Applications {
    config: watch::Receiver<Arc<ActiveConfig>>,
    tokens: AuthTokens,
    fetcher: Fetcher,
    simulated: Option<Arc<dyn SimulatedApplication>>,
}

/// Stands in for all applications on a network without HTTP.
pub trait SimulatedApplication: Debug + Send + Sync {
    fn respond(&self, fetch: &Fetch) -> BoxFuture<'static, Vec<Verb>>;
}

/// The outcome of a [`Fetch`].
#[derive(Debug)]
pub struct Fetched {
    /// The document, or why the last endpoint has returned none.
    pub result: Result<Document, String>,
    /// The outcome of each request with its time, for the call's trace.
    pub steps: Vec<(Millis, String)>,
}

#[derive(Debug)]
struct Fetcher {
    clock: Clock,
    connections: Connections,
    endpoints: Mutex<Endpoints>,
    log: Mutex<RejectionLog<Name>>,
    /// Whether this node has a speech-to-text service.
    can_transcribe: bool,
}

/// Why an endpoint has returned no verbs.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
enum Failure {
    #[error("{0}")]
    Http(holdline_http::Error),
    #[error("HTTP status {0}")]
    Status(u16),
    #[error("{0}")]
    Document(DocumentError),
    #[error("not requested, because its last requests have failed (the circuit breaker is open)")]
    BreakerOpen,
    #[error("not requested, because too many requests to applications are in progress")]
    Overloaded,
}

impl Applications {
    pub fn new(
        config: watch::Receiver<Arc<ActiveConfig>>,
        clock: Clock,
        tokens: AuthTokens,
        simulated: Option<Arc<dyn SimulatedApplication>>,
        can_transcribe: bool,
    ) -> Self {
        Self {
            config,
            tokens,
            fetcher: Fetcher { can_transcribe, ..Fetcher::new(clock) },
            simulated,
        }
    }

    /// Returns whether this node accepts the verbs that need a speech-to-text service.
    pub const fn can_transcribe(&self) -> bool {
        self.fetcher.can_transcribe
    }

    /// Returns the configured applications that keep failing.
    pub fn failing(&self) -> FailingApplications {
        let mut failing = self.fetcher.endpoints.lock().failing(self.fetcher.clock.now());
        failing
            .outcomes
            .retain(|(_, name), _| self.config.borrow().routing.application_named(name).is_some());
        failing
    }

    /// Requests an application's endpoint, and its fallback if that fails.
    pub async fn fetch(&self, fetch: &Fetch) -> Fetched {
        if let Some(application) = &self.simulated {
            let verbs = application.respond(fetch).await;
            return Fetched { result: Ok(verbs.into()), steps: Vec::new() };
        }
        if self.config.borrow().shared.is_paused {
            let text = "the cluster's outbound traffic is paused".to_owned();
            return Fetched {
                result: Err(text.clone()),
                steps: vec![(self.fetcher.clock.now(), text)],
            };
        }
        let timeout = fetch.application.timeout;
        let token = tokio::time::timeout(timeout, self.tokens.signing_token(&fetch.tenant)).await;
        let token = match token {
            Ok(Ok(token)) => token,
            Ok(Err(error)) => return self.fetcher.unsigned(fetch, &error.to_string()),
            Err(_) => return self.fetcher.unsigned(fetch, "reading the auth token timed out"),
        };
        let client = self.config.borrow().call_api.client(timeout);
        let api_url = self.config.borrow().call_api.url.clone();
        self.fetcher.fetch(client, fetch, &token, &api_url).await
    }
}

impl Fetcher {
    fn new(clock: Clock) -> Self {
        let (connections, endpoints, log) = Default::default();
        Self { clock, connections, endpoints, log, can_transcribe: false }
    }

    async fn fetch(&self, client: Client, fetch: &Fetch, token: &str, api_url: &str) -> Fetched {
        let client = Client { max_body_bytes: MAX_DOCUMENT_BYTES as u64, ..client };
        let application = &fetch.application;
        let mut steps = Vec::new();
        let mut endpoint = &application.endpoint;
        let mut failed = None;
        let old_cookies = fetch.cookies.as_deref().unwrap_or_default();
        let mut cookies = Cookies::from_text(old_cookies);
        loop {
            let address = url_origin(&endpoint.url);
            let started = self.clock.now();
            let build = |target: &Target| {
                let method = if target.is_get { HttpMethod::Get } else { HttpMethod::Post };
                let endpoint = Endpoint { url: target.url.clone(), method };
                signed(fetch, &endpoint, failed.as_ref(), token, api_url, self.clock.utc())
            };
            let is_get = endpoint.method == HttpMethod::Get;
            let mut target = Target { url: endpoint.url.clone(), is_get };
            let to = EndpointUse {
                tenant: &fetch.tenant,
                address: &address,
                application: application.name.as_ref(),
                is_fallback: failed.is_some(),
            };
            let result = self.request(&client, fetch, &to, &mut target, &mut cookies, build).await;
            let address = match target.url == endpoint.url {
                true => address,
                false => format!("{address}, redirected to {},", url_origin(&target.url)),
            };
            let now = self.clock.now();
            let outcome = match &result {
                Ok(verbs) => format!("returned {}", describe(verbs)),
                Err(failure) => format!("failed: {failure}"),
            };
            steps.push((now, format!("after {} ms, {address} {outcome}", now.since(started))));
            match &result {
                Ok(_) => holdline_metrics::application_requests_total("ok").increment(1),
                Err(failure) => self.report(now, fetch, failure.outcome(), None),
            }
            match (result, application.fallback.as_ref().filter(|_| failed.is_none())) {
                (Err(failure), Some(fallback)) => (endpoint, failed) = (fallback, Some(failure)),
                (result, _) => {
                    let cookies = cookies.to_text(MAX_COOKIE_BYTES);
                    let cookies = Some(cookies).filter(|cookies| cookies != old_cookies);
                    let result = result.map(|verbs| Document { verbs, cookies });
                    return Fetched { result: result.map_err(|error| error.to_string()), steps };
                }
            }
        }
    }

    /// Sends one request and follows its redirects, unless the endpoint's breaker or the tenant's
    /// quota forbids it.
    async fn request(
        &self,
        client: &Client,
        fetch: &Fetch,
        to: &EndpointUse<'_>,
        target: &mut Target,
        cookies: &mut Cookies,
        build: impl Fn(&Target) -> Request,
    ) -> Result<Vec<Verb>, Failure> {
        let started = self.clock.monotonic();
        self.endpoints.lock().begin(self.clock.now(), to)?;
        let response = self.connections.follow(client, target, cookies, build).await;
        let is_action = fetch.dialed.is_some() || fetch.gathered.is_some() || fetch.child.is_some();
        let result = response.map_err(Failure::Http).and_then(|response| match response.status {
            // An `action` that only takes note of the outcome often returns no document.
            200..300 if fetch.is_final() => Ok(Vec::new()),
            200..300 if is_action && response.body.trim_ascii().is_empty() => Ok(Vec::new()),
            204 => Ok(Vec::new()),
            200..300 => holdline_twiml::parse(&response.body, Some(&target.url))
                .and_then(|verbs| {
                    holdline_twiml::check_transcription(&verbs, self.can_transcribe).map(|()| verbs)
                })
                .map_err(Failure::Document),
            status => Err(Failure::Status(status)),
        });
        let took = self.clock.monotonic().saturating_duration_since(started);
        holdline_metrics::application_request_duration_seconds().record(took.as_secs_f64());
        if self.endpoints.lock().end(self.clock.now(), to, result.as_ref().err()) {
            let tenant = to.tenant;
            let application = to.application.map(Name::as_str);
            info!(event = "application.recovered", %tenant, application, "an application works again");
        }
        result
    }

    /// Fails a request that cannot be signed. The cause is for the operator.
    fn unsigned(&self, fetch: &Fetch, cause: &str) -> Fetched {
        let now = self.clock.now();
        let text = "the request could not be signed".to_owned();
        self.report(now, fetch, "unsigned", Some(cause));
        Fetched { result: Err(text.clone()), steps: vec![(now, text)] }
    }

    /// Counts and logs a failed request. URLs and documents may contain phone numbers, so they
    /// appear only in the trace.
    fn report(&self, now: Millis, fetch: &Fetch, outcome: &'static str, cause: Option<&str>) {
        holdline_metrics::application_requests_total(outcome).increment(1);
        if self.log.lock().may_log(now, fetch.tenant.clone(), outcome) {
            warn!(
                event = "application.failed",
                call = %fetch.call,
                tenant = %fetch.tenant,
                application = fetch.application.name.as_deref(),
                outcome,
                cause,
                "a request to an application failed; `holdline call trace` shows the details"
            );
        }
    }
}

impl Failure {
    /// Returns the name used in metrics, logs and alarms.
    const fn outcome(&self) -> &'static str {
        use holdline_http::Error::{
            Failed, Forbidden, InvalidRedirect, NoAllowedAddress, Timeout, TooLarge,
            TooManyRedirects,
        };
        match self {
            Self::Http(Timeout(_)) => "timeout",
            Self::Http(Forbidden | NoAllowedAddress) => "no_allowed_address",
            Self::Http(Failed(_)) => "connection_failed",
            Self::Http(TooManyRedirects | InvalidRedirect) | Self::Status(_) => "error_status",
            Self::Http(TooLarge(_)) | Self::Document(_) => "invalid_document",
            Self::BreakerOpen => "breaker_open",
            Self::Overloaded => "overloaded",
        }
    }

    /// Returns whether the server is down, as opposed to having a problem with one call.
    const fn is_outage(&self) -> bool {
        use holdline_http::Error::{Failed, Timeout};
        matches!(self, Self::Http(Timeout(_) | Failed(_)) | Self::Status(500..))
    }

    /// Returns the number in <https://www.twilio.com/docs/api/errors>.
    const fn twilio_code(&self) -> u16 {
        match self {
            Self::Http(holdline_http::Error::TooLarge(_)) => 11750,
            Self::Document(_) => 12100,
            Self::Http(holdline_http::Error::TooManyRedirects) => 11215,
            Self::Http(_) | Self::Status(_) | Self::BreakerOpen | Self::Overloaded => 11200,
        }
    }
}

/// Converts a request that `holdline_twiml` has built.
#[must_use]
pub fn http_request(HttpRequest { url, headers, body }: HttpRequest) -> Request {
    let request = match body {
        Some(body) => Request::post(url, body),
        None => Request::get(url),
    };
    headers.into_iter().fold(request, |all, (name, value)| all.header(name, value))
}

/// Builds the request to `endpoint`. If that is the fallback, `failed` is the first one's failure.
fn signed(
    fetch: &Fetch,
    endpoint: &Endpoint,
    failed: Option<&Failure>,
    token: &str,
    api_url: &str,
    utc: Millis,
) -> Request {
    let id = holdline_twiml::fetch_id(fetch);
    if fetch.dialect == Dialect::Twilio {
        let mut fields = holdline_twiml::fetch_fields(fetch, api_url);
        if let Some(failure) = failed {
            fields.push(("ErrorCode".to_owned(), failure.twilio_code().to_string()));
            fields.push((
                "ErrorUrl".to_owned(),
                without_credentials(&fetch.application.endpoint.url),
            ));
        }
        return http_request(twilio::signed(endpoint, fields, token, &id));
    }
    signed_json(endpoint, &id, holdline_twiml::fetch_json(fetch, api_url), token, utc)
}

/// Builds a request in the JSON dialect, signed as Standard Webhooks with a tenant's token.
#[must_use]
pub fn signed_json(
    endpoint: &Endpoint,
    id: &str,
    json: String,
    token: &str,
    utc: Millis,
) -> Request {
    let (url, body) = match endpoint.method {
        HttpMethod::Post => (endpoint.url.clone(), Some(json)),
        HttpMethod::Get => (holdline_twiml::with_query(endpoint, &json), None),
    };
    // A GET has no body, so its signature covers the query.
    let content = body.as_deref().or_else(|| Some(url.split_once('?')?.1)).unwrap_or_default();
    let headers = holdline_http::webhook_headers(id, content, utc, Some(token.as_bytes()), None);
    let headers = headers.into_iter().map(|(name, value)| (name.to_owned(), value)).collect();
    http_request(HttpRequest { url, headers, body: body.map(String::into_bytes) })
}

/// Returns the origin and path of a URL, without its credentials and query.
fn without_credentials(url: &str) -> String {
    format!("{}{}", url_origin(url), path_of(url))
}

/// Names a file for those who may not know its URL: by its origin and the last segment of its path.
pub fn address_of(url: &str) -> String {
    let (directory, file) = path_of(url).rsplit_once('/').unwrap_or_default();
    format!("{}{}/{file}", url_origin(url), if directory.is_empty() { "" } else { "/..." })
}

fn path_of(url: &str) -> &str {
    let rest = url.split_once("://").map_or(url, |(_, rest)| rest);
    let rest = rest.split(['?', '#']).next().unwrap_or_default();
    rest.split_at(rest.find('/').unwrap_or(rest.len())).1
}

fn describe(verbs: &[Verb]) -> String {
    match verbs {
        [] => "no verbs".to_owned(),
        _ => verbs.iter().map(Verb::name).collect::<Vec<_>>().join(", "),
    }
}
