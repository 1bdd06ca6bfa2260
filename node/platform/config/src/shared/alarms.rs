//! `[alarms]` and `[[alarms.receiver]]`: alarm timing and notifications.

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use holdline_model::Name;
use holdline_model::alarm::{AlarmTable, Severity};

use crate::error::{InvalidValue, invalid};
use crate::reader::{Table, keys, ty};
use crate::secret::check_bearer_token;

/// Marks the place in a URL where the secret `token` is inserted.
const TOKEN_PLACEHOLDER: &str = "{token}";

const ALERTMANAGER_PATH: &str = "/api/v2/alerts";

/// The minimum key length of the Standard Webhooks specification.
const MIN_KEY_BYTES: usize = 24;

/// The `[alarms]` section.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AlarmsConfig {
    /// How long a condition must persist before its alarm is raised.
    pub raise_after: Duration,
    /// How long a condition must be absent before its alarm is cleared.
    pub clear_after: Duration,
    /// The number of a trunk's calls that must be rejected for the alarm `calls_rejected`.
    pub rejected_calls: u64,
    /// Their minimum share of the trunk's calls, in percent.
    pub rejected_percent: u64,
    pub receivers: Vec<AlarmReceiver>,
}

impl AlarmsConfig {
    /// Returns the interval at which conditions are observed and notifications are sent: one second,
    /// or less if alarms are raised faster.
    #[must_use]
    pub fn period(&self) -> Duration {
        (self.raise_after / 2).min(Duration::from_secs(1))
    }
}

impl Default for AlarmsConfig {
    fn default() -> Self {
        let raise_after = Duration::from_secs(10);
        let clear_after = Duration::from_secs(30);
        Self {
            raise_after,
            clear_after,
            rejected_calls: 10,
            rejected_percent: 20,
            receivers: Vec::new(),
        }
    }
}

/// An endpoint for alarm notifications.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AlarmReceiver {
    pub name: Name,
    pub webhook: Webhook,
    pub format: ReceiverFormat,
    pub min_severity: Severity,
    /// CA certificates in PEM that replace the public CAs.
    pub tls_ca: Option<PathBuf>,
}

/// A URL to post to, and its credentials. `Debug` prints neither.
#[derive(Clone, PartialEq, Eq)]
pub struct Webhook {
    /// The HTTP or HTTPS URL. It may contain a secret.
    pub url: String,
    /// The key for signing requests.
    pub secret: Option<Vec<u8>>,
    /// The value of the `Authorization` header.
    pub authorization: Option<String>,
}

impl fmt::Debug for Webhook {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Webhook").finish_non_exhaustive()
    }
}

impl Webhook {
    /// Combines the keys `url`, `secret`, `token`, and `username` with `password`.
    pub(super) fn new(
        table: &Table<'_>,
        mut url: String,
        secret: Option<Vec<u8>>,
        token: Option<String>,
        basic: Option<(String, String)>,
    ) -> Self {
        table.at_most_one("token", "password");
        let authorization = match (token, basic) {
            (Some(token), _) if url.contains(TOKEN_PLACEHOLDER) => {
                url = url.replace(TOKEN_PLACEHOLDER, &token);
                None
            }
            (Some(token), _) => Some(format!("Bearer {token}")),
            (None, Some((user, password))) => {
                Some(format!("Basic {}", BASE64.encode(format!("{user}:{password}"))))
            }
            (None, None) => None,
        };
        if !is_url_without_credentials(&url) {
            let fix =
                "use http:// or https:// and a host, and put credentials in token or password";
            table.error("url", invalid("the URL is invalid or contains credentials", fix));
        }
        Self { url, secret, authorization }
    }
}

/// The payload format of notifications.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReceiverFormat {
    /// Standard Webhooks 1.0.
    Webhook,
    /// `POST /api/v2/alerts` of the Prometheus Alertmanager.
    Alertmanager,
}

pub(super) fn read(table: &Table<'_>) -> Option<AlarmsConfig> {
    let mut alarms = AlarmsConfig::default();
    keys! { table:
        /// How long a condition must persist before its alarm is raised.
        raise_after_ms: ty::millis(200..=3_600_000) => alarms.raise_after;
        /// How long a condition must be absent before its alarm is cleared.
        clear_after_ms: ty::millis(200..=3_600_000) => alarms.clear_after;
        /// The alarm `calls_rejected` is raised when at least this many calls from one inbound trunk
        /// were rejected in five minutes. 0 turns the alarm off.
        rejected_calls: ty::int(0..=1_000_000_000) => alarms.rejected_calls;
        /// The share of the trunk's calls, in percent, that must also have been rejected.
        rejected_percent: ty::int(0..=100) => alarms.rejected_percent;
        /// An HTTP endpoint that is notified when an alarm or a customer's alert is raised or cleared.
        receiver: ty::tables(read_receiver).length(0..=AlarmTable::MAX_RECEIVERS), or_default();
    }
    Some(AlarmsConfig { receivers: receiver, ..alarms })
}

fn read_receiver(table: &Table<'_>) -> Option<AlarmReceiver> {
    let formats =
        [("webhook", ReceiverFormat::Webhook), ("alertmanager", ReceiverFormat::Alertmanager)];
    let severities = [("warning", Severity::Warning), ("critical", Severity::Critical)];
    keys! { table:
        /// The receiver's name, as it appears in logs and metrics.
        name: ty::name(), required();
        /// The HTTP or HTTPS URL to post to. All but its origin is a secret.
        /// For `alertmanager`, `/api/v2/alerts` is appended if it is missing.
        url: ty::string::<String>(), required();
        /// The payload format: Standard Webhooks, or the API of the Prometheus Alertmanager.
        format: ty::choice(formats), or(ReceiverFormat::Webhook);
        /// The lowest severity that is sent to this receiver. Customers' alerts are warnings.
        min_severity: ty::choice(severities), or(Severity::Warning);
        /// The key for signing notifications: at least 24 bytes in base64, with an optional `whsec_`
        /// prefix. Generate it with `openssl rand -base64 32`.
        secret: ty::text("string", parse_signing_key);
        /// A bearer token. If `url` contains `{token}`, the token is inserted there instead.
        token: ty::text("string", parse_token);
        /// The user name for HTTP basic authentication.
        username: ty::string::<String>();
        /// The password for HTTP basic authentication.
        password: ty::string::<String>();
        /// The CA certificates for verifying the receiver, in PEM. The file must exist on every node.
        tls_ca: ty::absolute_path(), defaults_to("the public CAs");
    }
    table.unique("name", name.as_ref());
    table.requires("username", "password");
    table.requires("password", "username");
    let mut webhook = Webhook::new(table, url?, secret, token, username.zip(password));
    if format == ReceiverFormat::Alertmanager && !webhook.url.contains(ALERTMANAGER_PATH) {
        webhook.url = format!("{}{ALERTMANAGER_PATH}", webhook.url.trim_end_matches('/'));
    }
    Some(AlarmReceiver { name: name?, webhook, format, min_severity, tls_ca })
}

pub(super) fn parse_token(token: &str) -> Result<String, InvalidValue> {
    check_bearer_token(token).map(|()| token.to_owned())
}

/// Decodes a key the way the Standard Webhooks libraries do.
pub(super) fn parse_signing_key(secret: &str) -> Result<Vec<u8>, InvalidValue> {
    let key = BASE64.decode(secret.trim_start_matches("whsec_")).ok();
    key.filter(|key| key.len() >= MIN_KEY_BYTES).ok_or_else(|| {
        invalid(
            "expected at least 24 bytes in base64",
            "generate a key with: openssl rand -base64 32",
        )
    })
}

pub(super) fn is_url_without_credentials(text: &str) -> bool {
    text.parse::<http::Uri>().is_ok_and(|url| {
        matches!(url.scheme_str(), Some("http" | "https"))
            && url.authority().is_some_and(|authority| {
                !authority.host().is_empty() && !authority.as_str().contains('@')
            })
    })
}
