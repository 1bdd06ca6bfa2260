//! `[[application]]` and `[call_api]`: programmable calls.

use std::num::NonZeroU32;
use std::path::PathBuf;

use holdline_model::program::{
    Application, CallEventKind, Destination, Dialect, Endpoint, FETCH_TIMEOUT, HttpMethod,
    MAX_FETCH_TIMEOUT, StatusCallback,
};
use holdline_model::{Cidr, Name};
use holdline_routing::ApplicationRoute;

use crate::error::{InvalidValue, invalid, is_not};
use crate::reader::{Table, keys, ty};

/// The `[call_api]` table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CallApiConfig {
    /// The URL at which applications reach the API.
    pub url: Option<String>,
    /// The private networks that applications and status callbacks may be in.
    pub allow_networks: Vec<Cidr>,
    /// Whether public hosts may be reached without TLS.
    pub allow_http: bool,
    /// CA certificates in PEM that replace the public CAs.
    pub tls_ca: Option<PathBuf>,
    /// The sustained rate of each tenant's API requests.
    pub requests_per_second: NonZeroU32,
    pub burst: NonZeroU32,
}

impl Default for CallApiConfig {
    fn default() -> Self {
        Self {
            url: None,
            allow_networks: Vec::new(),
            allow_http: false,
            tls_ca: None,
            requests_per_second: const { NonZeroU32::new(50).expect("it is not zero") },
            burst: const { NonZeroU32::new(100).expect("it is not zero") },
        }
    }
}

pub(super) fn read_call_api(table: &Table<'_>) -> Option<CallApiConfig> {
    let mut config = CallApiConfig::default();
    keys! { table:
        /// The URL at which applications reach the API, such as `https://api.example.com:8443`. The
        /// URLs of recordings in requests and callbacks start with it.
        url: ty::text("URL", parse_url), defaults_to("none, so that those URLs are only paths");
        /// The loopback, link-local and private networks that applications and status callbacks may
        /// be in. Every tenant can then send requests to them.
        allow_networks: ty::list(ty::cidr()), or_default();
        /// Whether `http://` and `ws://` URLs may lead to public hosts. Anyone on the path can then
        /// read the requests and the audio, and control the calls.
        allow_http: ty::boolean() => config.allow_http;
        /// The CA certificates for verifying applications and status callbacks, in PEM. The file
        /// must exist on every node.
        tls_ca: ty::absolute_path(), defaults_to("the public CAs");
        /// The sustained rate of each tenant's API requests, across the cluster. Further requests
        /// are rejected with 429.
        requests_per_second: ty::int(1..=1_000_000) => config.requests_per_second;
        /// The number of requests that a tenant may send at once.
        burst: ty::int(1..=1_000_000) => config.burst;
    }
    Some(CallApiConfig { url, allow_networks, tls_ca, ..config })
}

pub(super) fn read(table: &Table<'_>) -> Option<(Name, ApplicationRoute)> {
    let methods = [("POST", HttpMethod::Post), ("GET", HttpMethod::Get)];
    let dialects = [("json", Dialect::Json), ("twilio", Dialect::Twilio)];
    let longest = MAX_FETCH_TIMEOUT.as_secs() * 1_000;
    keys! { table:
        /// The name by which numbers, trunks, routes and API requests refer to the application.
        name: ty::name(), required();
        /// The tenant that owns the application, and pays for the parties that it dials.
        tenant: ty::name(), or("default".into());
        /// The HTTP or HTTPS URL that is requested for each call, and responds with verbs. A private
        /// address must be in `call_api.allow_networks`.
        url: ty::text("URL", parse_url), required();
        /// The method of the requests to `url`.
        method: ty::choice(methods), or(HttpMethod::Post);
        /// The form of the requests: JSON that is signed as Standard Webhooks, or Twilio's fields
        /// with `X-Twilio-Signature`. The response may be TwiML or JSON in both.
        dialect: ty::choice(dialects), or(Dialect::Json);
        /// The URL that is requested if `url` fails.
        fallback_url: ty::text("URL", parse_url);
        /// The method of the requests to `fallback_url`.
        fallback_method: ty::choice(methods), defaults_to("that of `url`");
        /// The number, `sip:USER@HOST` or `user:NAME@DOMAIN` that is dialed if both URLs fail.
        fallback_to: ty::text("string", parse_party), defaults_to("the call ends");
        /// The deadline of each request.
        timeout_ms: ty::millis(100..=longest), or(FETCH_TIMEOUT);
        /// The URL that is requested when an inbound call has ended, in the same dialect.
        status_callback: ty::text("URL", parse_url);
        /// The method of the requests to `status_callback`.
        status_callback_method: ty::choice(methods), or(HttpMethod::Post);
    }
    table.unique("name", name.as_ref());
    let name = name?;
    let application = Application {
        name: Some(name.clone()),
        endpoint: Endpoint { url: url?, method },
        fallback: fallback_url
            .map(|url| Endpoint { url, method: fallback_method.unwrap_or(method) }),
        fallback_to,
        timeout: timeout_ms,
    };
    let callback = status_callback.map(|url| StatusCallback {
        endpoint: Endpoint { url, method: status_callback_method },
        events: vec![CallEventKind::Completed],
    });
    Some((name, ApplicationRoute { tenant, dialect, application, callback }))
}

fn parse_url(text: &str) -> Result<String, InvalidValue> {
    let fix = "use the form https://app.example.com/calls";
    holdline_twiml::endpoint(text, None)
        .map(|endpoint| endpoint.url)
        .map_err(|error| invalid(error, fix))
}

fn parse_party(text: &str) -> Result<Destination, InvalidValue> {
    let fix = "use the form +4930555100, sip:USER@HOST or user:NAME@DOMAIN";
    text.parse().map_err(|_| is_not(text, "a party", fix))
}
