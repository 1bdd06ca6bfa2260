//! `[alarms]` and `[[alarms.receiver]]`: when alarms begin and end, and who is notified.

use std::collections::BTreeSet;
use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use holdline_model::Name;
use holdline_model::alarm::{AlarmTable, Severity};
use serde::Deserialize;
use toml::Spanned;

use super::error::ConfigFault;
use super::locate::ConfigChecker;

/// When alarms begin and end, and who is notified.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AlarmsConfig {
    /// For how long something must be wrong.
    pub begin_after: Duration,
    /// For how long it must be well again.
    pub end_after: Duration,
    /// Names are unique.
    pub receivers: Vec<AlarmReceiver>,
}

impl Default for AlarmsConfig {
    fn default() -> Self {
        let (begin_after, end_after) = (Duration::from_secs(10), Duration::from_secs(30));
        Self { begin_after, end_after, receivers: Vec::new() }
    }
}

/// Somebody who is notified. Its debug form hides its secrets.
#[derive(Clone, PartialEq, Eq)]
pub struct AlarmReceiver {
    /// Its name.
    pub name: Name,
    /// Where notifications are posted: `http` or `https`. It may hold a secret.
    pub url: String,
    /// What they look like.
    pub format: ReceiverFormat,
    /// It hears of nothing less severe.
    pub min_severity: Severity,
    /// The key by which they are signed.
    pub secret: Option<Vec<u8>>,
    /// The value of `Authorization`.
    pub authorization: Option<String>,
    /// Authorities in PEM, in place of the public ones.
    pub tls_ca: Option<PathBuf>,
}

impl fmt::Debug for AlarmReceiver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AlarmReceiver").field("name", &self.name).finish_non_exhaustive()
    }
}

/// What notifications look like.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ReceiverFormat {
    /// Standard Webhooks 1.0.
    #[default]
    Webhook,
    /// `POST /api/v2/alerts` of Prometheus' Alertmanager.
    Alertmanager,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RawAlarms {
    raise_after_ms: Option<Spanned<u64>>,
    clear_after_ms: Option<Spanned<u64>>,
    #[serde(default)]
    receiver: Vec<RawReceiver>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct RawReceiver {
    name: Spanned<String>,
    url: Spanned<String>,
    #[serde(default)]
    format: ReceiverFormat,
    min_severity: Option<RawSeverity>,
    secret: Option<Spanned<String>>,
    token: Option<Spanned<String>>,
    username: Option<String>,
    password: Option<String>,
    tls_ca: Option<Spanned<PathBuf>>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "lowercase")]
enum RawSeverity {
    Warning,
    Critical,
}

impl RawAlarms {
    pub(super) fn build(self, check: &mut ConfigChecker<'_>) -> AlarmsConfig {
        let mut config = AlarmsConfig::default();
        for (key, raw, time) in [
            ("alarms.raise_after_ms", self.raise_after_ms, &mut config.begin_after),
            ("alarms.clear_after_ms", self.clear_after_ms, &mut config.end_after),
        ] {
            if let Some(raw) = raw {
                *time = Duration::from_millis(check.range(key, &raw, 200..3_600_001));
            }
        }
        if let Some(extra) = self.receiver.get(AlarmTable::MAX_RECEIVERS) {
            let (found, max) = (self.receiver.len() as u64, AlarmTable::MAX_RECEIVERS as u64);
            check.fault(KEY, extra.name.span(), ConfigFault::OutOfRange { found, min: 0, max });
        }
        let mut names = BTreeSet::new();
        for raw in self.receiver {
            check.name("alarms.receiver.name", &raw.name);
            let value = raw.name.get_ref().clone();
            if !names.insert(value.clone()) {
                check.fault(KEY, raw.name.span(), ConfigFault::Duplicate { value });
            }
            config.receivers.push(raw.build(check));
        }
        config
    }
}

impl RawReceiver {
    fn build(self, check: &mut ConfigChecker<'_>) -> AlarmReceiver {
        let mut url = self.url.get_ref().clone();
        let mut authorization = self.authorization(check);
        if let Some(token) = self.token.as_ref().filter(|_| url.contains(TOKEN)) {
            (url, authorization) = (url.replace(TOKEN, token.get_ref()), None);
        }
        if !is_url(&url) {
            let message = "expected http:// or https://, a host, and no user or password".into();
            check.fault("alarms.receiver.url", self.url.span(), ConfigFault::Malformed { message });
        }
        if self.format == ReceiverFormat::Alertmanager && !url.contains(ALERTS) {
            url = format!("{}{ALERTS}", url.trim_end_matches('/'));
        }
        AlarmReceiver {
            name: self.name.get_ref().as_str().into(),
            url,
            format: self.format,
            min_severity: match self.min_severity {
                Some(RawSeverity::Critical) => Severity::Critical,
                Some(RawSeverity::Warning) | None => Severity::Warning,
            },
            secret: self.secret.as_ref().map(|secret| signing_key(check, secret)),
            authorization,
            tls_ca: self.tls_ca.map(|file| check.file("alarms.receiver.tls_ca", &file)),
        }
    }

    fn authorization(&self, check: &mut ConfigChecker<'_>) -> Option<String> {
        let token = self.token.as_ref().map(Spanned::get_ref);
        let fault = match (token, &self.username, &self.password) {
            (None, None, None) => return None,
            (None, Some(user), Some(password)) => {
                return Some(format!("Basic {}", STANDARD.encode(format!("{user}:{password}"))));
            }
            (Some(token), None, None) if token.bytes().all(|byte| byte.is_ascii_graphic()) => {
                return Some(format!("Bearer {token}"));
            }
            (Some(_), None, None) => ConfigFault::TokenCharacters,
            (Some(_), _, _) => ConfigFault::Exclusive { first: "token", second: "password" },
            (None, _, _) => ConfigFault::NeedsOther { first: "username", second: "password" },
        };
        check.fault(KEY, self.token.as_ref().unwrap_or(&self.name).span(), fault);
        None
    }
}

/// As the libraries of Standard Webhooks read it.
fn signing_key(check: &mut ConfigChecker<'_>, secret: &Spanned<String>) -> Vec<u8> {
    let key = STANDARD.decode(secret.get_ref().trim_start_matches("whsec_")).unwrap_or_default();
    if key.len() < 24 {
        let message = "expected 24 bytes or more in base64 (openssl rand -base64 32)".into();
        check.fault("alarms.receiver.secret", secret.span(), ConfigFault::Malformed { message });
    }
    key
}

/// A URL is not sealed, so it is to hold no password.
fn is_url(text: &str) -> bool {
    text.parse::<http::Uri>().is_ok_and(|url| {
        matches!(url.scheme_str(), Some("http" | "https"))
            && url.authority().is_some_and(|it| !it.host().is_empty() && !it.as_str().contains('@'))
    })
}

/// Stands in a URL for a part that is secret.
const TOKEN: &str = "{token}";
const KEY: &str = "alarms.receiver";
const ALERTS: &str = "/api/v2/alerts";
