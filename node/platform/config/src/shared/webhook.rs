//! `[[webhook]]`: the endpoints to which the cluster posts events.

use std::collections::BTreeSet;
use std::path::PathBuf;

use holdline_model::delivery::WebhookFilter;
use holdline_model::event::EventType;
use holdline_model::url_origin;

use super::alarms::{Webhook, parse_signing_key, parse_token};
use crate::error::{InvalidValue, invalid};
use crate::reader::{Table, keys, ty};
use crate::secret::read_shared_secret;

/// An endpoint for events.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WebhookConfig {
    pub filter: WebhookFilter,
    pub target: Webhook,
    /// The URL for display, without its token and query.
    pub location: String,
    /// The file with the signing key, unless `target` has the key.
    pub secret_file: Option<PathBuf>,
    /// CA certificates in PEM that replace the public CAs.
    pub tls_ca: Option<PathBuf>,
}

impl WebhookConfig {
    /// Returns the key for signing requests. Blocks on disk I/O.
    ///
    /// # Errors
    /// `secret_file` is unreadable or world-readable, or holds no valid key.
    pub fn signing_key(&self) -> Result<Vec<u8>, String> {
        let Some(path) = &self.secret_file else {
            return Ok(self.target.secret.clone().unwrap_or_default());
        };
        let key = parse_signing_key(&read_shared_secret(path)?);
        key.map_err(|error| format!("{}: {error}", path.display()))
    }
}

pub(super) fn read(table: &Table<'_>) -> Option<WebhookConfig> {
    keys! { table:
        /// The webhook's name. Its queue belongs to the name, so a renamed webhook starts empty.
        name: ty::name(), required();
        /// The HTTP or HTTPS URL to post to. All but its origin is a secret.
        url: ty::string::<String>(), required();
        /// The key for signing requests (Standard Webhooks): at least 24 bytes in base64, with an
        /// optional `whsec_` prefix. Generate it with `openssl rand -base64 32`.
        secret: ty::text("string", parse_signing_key);
        /// A file that holds the key, as an alternative to `secret`. It must exist on every node,
        /// and must not be world-readable.
        secret_file: ty::absolute_path();
        /// A bearer token. If `url` contains `{token}`, the token is inserted there instead.
        token: ty::text("string", parse_token);
        /// Only the events of this tenant, including its alerts. Carriers and alarms have no tenant.
        tenant: ty::name(), defaults_to("all events");
        /// Only these types of event, such as `call.completed`, or groups, such as `call.*`.
        events: ty::list(ty::text("event type", parse_types)).length(1..=64), defaults_to("all types");
        /// The CA certificates for verifying the endpoint, in PEM. The file must exist on every node.
        tls_ca: ty::absolute_path(), defaults_to("the public CAs");
    }
    table.unique("name", name.as_ref());
    table.exactly_one("secret", "secret_file");
    let events: BTreeSet<EventType> = match events {
        Some(groups) => groups.into_iter().flatten().collect(),
        None => EventType::ALL.into(),
    };
    let url = url?;
    let location = url_origin(&url);
    Some(WebhookConfig {
        target: Webhook::new(table, url, secret, token, None),
        filter: WebhookFilter { name: name?, tenant, events: events.into_iter().collect() },
        location,
        secret_file,
        tls_ca,
    })
}

fn parse_types(text: &str) -> Result<Vec<EventType>, InvalidValue> {
    EventType::matching(text).map_err(|error| invalid(error, "correct the name"))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::SharedConfig;

    fn webhook(keys: &str) -> Result<WebhookConfig, String> {
        let text = format!("[[webhook]]\nname = 'a'\nurl = 'https://h/{{token}}'\n{keys}");
        let read = SharedConfig::from_toml(&text, Path::new("c"));
        read.map(|(mut config, _)| config.webhooks.remove(0)).map_err(|error| error.to_string())
    }

    #[test]
    fn a_missing_secret_file_is_found_only_when_the_key_is_needed() {
        let keys =
            "secret_file = '/nonexistent/key'\ntoken = 'hunter2'\nevents = ['trunk.*', 'trunk.up']";
        let webhook = webhook(keys).unwrap();
        assert_eq!(webhook.filter.events, [EventType::TrunkUp, EventType::TrunkDown]);
        assert!(!format!("{webhook:?}").contains("hunter2"));
        assert!(webhook.signing_key().unwrap_err().contains("/nonexistent/key"));
    }

    #[test]
    fn a_slip_is_rejected() {
        for (keys, expected) in [
            ("token = 't'", "set one of them"),
            ("token = 't'\nsecret = 'short'", "24 bytes"),
            ("token = 't'\nsecret_file = '/k'\nevents = ['call.answerd']", "unknown event type"),
        ] {
            let error = webhook(keys).unwrap_err();
            assert!(error.contains(expected), "{keys}: {error}");
        }
    }
}
