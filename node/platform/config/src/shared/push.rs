//! `[push]`: push notifications for mobile apps (RFC 8599).

use std::fmt;
use std::path::PathBuf;

use holdline_registrar::PushOptions;

use super::alarms::{is_url_without_credentials, parse_signing_key};
use crate::error::{InvalidValue, invalid, is_not};
use crate::reader::{Table, keys, ty};
use crate::secret::check_bearer_token;

/// The services in the IANA registry of RFC 8599.
const PROVIDERS: [&str; 3] = ["apns", "fcm", "webpush"];

/// The endpoint that delivers push notifications. `Debug` does not print its secrets.
#[derive(Clone, PartialEq, Eq)]
pub struct PushWebhook {
    pub url: String,
    /// The key for signing notifications.
    pub secret: Option<Vec<u8>>,
    /// The value of the `Authorization` header.
    pub authorization: Option<String>,
    /// CA certificates in PEM that replace the public CAs.
    pub tls_ca: Option<PathBuf>,
}

impl fmt::Debug for PushWebhook {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PushWebhook").finish_non_exhaustive()
    }
}

#[derive(Debug, Default)]
pub(super) struct PushConfig {
    pub(super) webhook: Option<PushWebhook>,
    pub(super) options: PushOptions,
}

pub(super) fn read(table: &Table<'_>) -> Option<PushConfig> {
    let mut options = PushOptions::default();
    keys! { table:
        /// The HTTP or HTTPS URL to post notifications to. Without it, no service is supported.
        url: ty::text("URL", parse_url);
        /// The values of `pn-provider` that the webhook supports.
        providers: ty::list(ty::text("name", parse_provider)).non_empty(), defaults_to("`[\"apns\", \"fcm\", \"webpush\"]`");
        /// What to do with a REGISTER for another service: `reject` it with 555, or `ignore` its
        /// push parameters, so that the app is reachable only while it runs.
        unsupported: ty::choice([("reject", true), ("ignore", false)]) => options.rejects_unsupported;
        /// How long a call waits for the app to register after the notification.
        wait_ms: ty::millis(500..=60_000) => options.wait;
        /// The key for signing notifications: at least 24 bytes in base64, with an optional `whsec_`
        /// prefix. Generate it with `openssl rand -base64 32`.
        secret: ty::text("string", parse_signing_key);
        /// A bearer token for the webhook.
        token: ty::text("string", |token| check_bearer_token(token).map(|()| format!("Bearer {token}")));
        /// The CA certificates for verifying the webhook, in PEM. The file must exist on every node.
        tls_ca: ty::absolute_path(), defaults_to("the public CAs");
    }
    for key in ["secret", "token", "tls_ca"] {
        table.requires(key, "url");
    }
    if url.is_some() {
        options.providers = providers.unwrap_or_else(|| PROVIDERS.map(str::to_owned).into());
    }
    let webhook = url.map(|url| PushWebhook { url, secret, authorization: token, tls_ca });
    Some(PushConfig { webhook, options })
}

fn parse_url(text: &str) -> Result<String, InvalidValue> {
    let fix = "use http:// or https:// and a host, and put credentials in token";
    let url = is_url_without_credentials(text).then(|| text.to_owned());
    url.ok_or_else(|| invalid("the URL is invalid or contains credentials", fix))
}

fn parse_provider(text: &str) -> Result<String, InvalidValue> {
    let is_allowed =
        |character: char| character.is_ascii_alphanumeric() || "-_.".contains(character);
    if text.is_empty() || text.len() > 32 || !text.chars().all(is_allowed) {
        return Err(is_not(text, "a push notification service", "use a name such as apns or fcm"));
    }
    Ok(text.to_ascii_lowercase())
}
