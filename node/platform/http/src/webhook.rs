//! Standard Webhooks 1.0, which alarms, sinks and push notifications share.

use std::io;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hmac::{Hmac, KeyInit as _, Mac as _};
use holdline_types::Millis;
use sha2::Sha256;

use crate::{Client, Request};

impl Client {
    /// Posts a JSON `body` with the headers of [`webhook_headers`].
    ///
    /// # Errors
    /// Fails unless a 2xx response arrives in time. [`io::ErrorKind::InvalidInput`] means that the
    /// receiver rejected the content.
    pub async fn post_webhook(
        &self,
        url: &str,
        id: &str,
        body: &str,
        now: Millis,
        key: Option<&[u8]>,
        authorization: Option<&str>,
    ) -> io::Result<()> {
        let mut request = Request::post(url, body);
        for (name, value) in webhook_headers(id, body, now, key, authorization) {
            request = request.header(name, value);
        }
        let status = self.send(request).await.map_err(io::Error::other)?.status;
        let kind = match status {
            200..300 => return Ok(()),
            400 | 413 | 422 => io::ErrorKind::InvalidInput,
            _ => io::ErrorKind::Other,
        };
        Err(io::Error::new(kind, format!("HTTP status {status}")))
    }
}

/// Returns the headers for posting a JSON `body` at the UTC time `now`. The signature by `key` covers
/// that time, so that a receiver can detect replays.
#[must_use]
pub fn webhook_headers(
    id: &str,
    body: &str,
    now: Millis,
    key: Option<&[u8]>,
    authorization: Option<&str>,
) -> Vec<(&'static str, String)> {
    let seconds = now.0 / 1_000;
    let mut headers = vec![
        ("content-type", "application/json".to_owned()),
        ("webhook-id", id.to_owned()),
        ("webhook-timestamp", seconds.to_string()),
    ];
    if let Some(key) = key {
        let mac = Hmac::<Sha256>::new_from_slice(key).expect("HMAC accepts keys of any length");
        let mac = mac.chain_update(format!("{id}.{seconds}.{body}")).finalize().into_bytes();
        headers.push(("webhook-signature", format!("v1,{}", STANDARD.encode(mac))));
    }
    headers.extend(authorization.map(|value| ("authorization", value.to_owned())));
    headers
}
