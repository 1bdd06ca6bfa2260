//! The headers of Standard Webhooks 1.0, which alarms and push notifications share.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hmac::{Hmac, Mac as _};
use holdline_model::Millis;
use sha2::Sha256;

/// Returns the headers for posting a JSON `body` at the UTC time `now`. The signature by `key` covers
/// that time, so that a receiver can detect replays.
#[must_use]
pub fn webhook_headers(
    id: &str,
    body: &str,
    now: Millis,
    (key, authorization): (Option<&[u8]>, Option<&str>),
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
