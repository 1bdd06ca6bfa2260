//! The content of the request that asks an application for verbs, in both dialects.

use holdline_model::program::{Endpoint, Fetch};
use serde_json::{Value, json};

use crate::twilio::{self, CallFields};

/// Returns the ID of a request. A successor that repeats the request sends the same ID.
#[must_use]
pub fn fetch_id(fetch: &Fetch) -> String {
    format!("{}-{}", fetch.call, fetch.number)
}

/// Returns the form fields of a request in Twilio's dialect.
#[must_use]
pub fn fetch_fields(fetch: &Fetch) -> Vec<(String, String)> {
    let Fetch { call, tenant, origin, from, to, status, .. } = fetch;
    let call =
        CallFields { call: *call, tenant, origin: *origin, from, to, status: status.as_str() };
    let dialed = fetch.dialed.iter().flat_map(|dialed| {
        let is_bridged = dialed.sip_status < 300;
        let duration =
            is_bridged.then(|| ("DialCallDuration", seconds(dialed.duration).to_string()));
        let always = [
            ("DialCallSid", twilio::dial_call_sid(fetch.call, fetch.number)),
            ("DialCallStatus", dialed.status.as_str().to_owned()),
            ("DialSipResponseCode", dialed.sip_status.to_string()),
            ("DialBridged", is_bridged.to_string()),
        ];
        always.into_iter().chain(duration).map(|(name, value)| (name.to_owned(), value))
    });
    twilio::call_fields(&call).into_iter().chain(dialed).collect()
}

/// Returns the body of a request in the JSON dialect.
#[must_use]
pub fn fetch_json(fetch: &Fetch) -> String {
    let dial = fetch.dialed.as_ref().map(|dialed| {
        json!({
            "status": dialed.status.as_str(),
            "sip_status": dialed.sip_status,
            "to": dialed.party.as_ref().map(ToString::to_string),
            "duration_s": seconds(dialed.duration),
        })
    });
    let request = json!({
        "call_id": fetch.call.to_string(),
        "tenant": fetch.tenant.as_str(),
        "direction": twilio::direction(fetch.origin),
        "status": fetch.status.as_str(),
        "from": fetch.from,
        "to": fetch.to,
        "metadata": fetch.metadata,
        "dial": dial,
    });
    request.to_string()
}

/// Returns the URL of a GET with the fields of a JSON object in its query. A nested field is named
/// by its path, as in `dial.status`.
#[must_use]
pub fn with_query(endpoint: &Endpoint, json: &str) -> String {
    fn flatten(path: &str, value: Value, fields: &mut Vec<(String, String)>) {
        match value {
            Value::Null => {}
            Value::Object(members) => members.into_iter().for_each(|(name, value)| {
                flatten(format!("{path}.{name}").trim_start_matches('.'), value, fields);
            }),
            Value::String(text) => fields.push((path.to_owned(), text)),
            other => fields.push((path.to_owned(), other.to_string())),
        }
    }
    let mut fields = Vec::new();
    flatten("", serde_json::from_str(json).unwrap_or_default(), &mut fields);
    twilio::with_fields(&endpoint.url, &fields)
}

/// Rounds up to whole seconds, as billing does.
const fn seconds(duration: std::time::Duration) -> u128 {
    duration.as_millis().div_ceil(1_000)
}
