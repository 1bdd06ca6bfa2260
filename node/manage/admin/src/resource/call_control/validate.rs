//! Validates the fields of a request that places a call or gives it an order.

mod audio;

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use holdline_api::{CallBody, RedirectBody};
use holdline_model::Name;
use holdline_model::program::{
    Application, CallEventKind, Destination, DialVerb, Dialect, Endpoint, FETCH_TIMEOUT,
    Instructions, MAX_METADATA_BYTES, MAX_PENDING_DIGITS, StatusCallback, Verb,
};
use holdline_runtime::active_config::ActiveConfig;
use serde_json::Value;

pub(crate) use self::audio::{
    announcement, conference_recording, join, participant_change, recording,
};
use crate::call_error::{CallRequestError, invalid, invalid_value, one_of};

type Validated<T> = Result<T, CallRequestError>;

pub(super) fn party(field: &'static str, text: &str) -> Validated<Destination> {
    text.parse().map_err(|error| invalid_value(field, text, error))
}

/// Returns what a call is to do, and the dialect if a configured application has one.
pub(super) fn instructions(
    config: &ActiveConfig,
    tenant: &Name,
    body: &RedirectBody,
    can_transcribe: bool,
) -> Validated<(Instructions, Option<Dialect>)> {
    let has_url = body.url.is_some();
    let has_fallback = body.fallback_url.is_some();
    needs("method", body.method.is_some(), "url", has_url)?;
    needs("fallback_url", has_fallback, "url", has_url)?;
    needs("fallback_method", body.fallback_method.is_some(), "fallback_url", has_fallback)?;
    let instructions = match (&body.connect_to, &body.url, &body.application, &body.instructions) {
        (Some(to), None, None, None) => {
            Instructions::Verbs(vec![Verb::Dial(DialVerb::to(party("connect_to", to)?))])
        }
        (None, Some(url), None, None) => {
            let fallback = (body.fallback_url.as_deref())
                .map(|url| endpoint(config, "fallback_url", url, body.fallback_method.as_deref()));
            Instructions::Application(Application {
                name: None,
                endpoint: endpoint(config, "url", url, body.method.as_deref())?,
                fallback: fallback.transpose()?,
                fallback_to: None,
                timeout: FETCH_TIMEOUT,
            })
        }
        (None, None, Some(name), None) => {
            let found = config.routing.application(tenant, name);
            let found = found.filter(|application| application.tenant == *tenant).cloned();
            let unknown = format!("tenant \"{tenant}\" has no such application");
            let found = found.ok_or_else(|| invalid_value("application", name, unknown))?;
            return Ok((Instructions::Application(found.application), Some(found.dialect)));
        }
        (None, None, None, Some(document)) => {
            let verbs = verbs(config, document)?;
            holdline_twiml::check_transcription(&verbs, can_transcribe)
                .map_err(|error| invalid("instructions", error))?;
            Instructions::Verbs(verbs)
        }
        _ => {
            let detail = "exactly one of connect_to, url, application and instructions is required";
            return Err(CallRequestError::Invalid { field: "url", detail: detail.to_owned() });
        }
    };
    Ok((instructions, None))
}

fn verbs(config: &ActiveConfig, document: &Value) -> Validated<Vec<Verb>> {
    let text = document.as_str().map_or_else(|| document.to_string(), str::to_owned);
    let verbs = holdline_twiml::parse(text.as_bytes(), None)
        .map_err(|error| invalid("instructions", error))?;
    if !verbs.iter().flat_map(Verb::urls).all(|url| is_allowed_url(config, url)) {
        return Err(invalid("instructions", ADDRESS_POLICY));
    }
    if verbs.iter().any(|verb| matches!(verb, Verb::Gather(gather) if gather.action.is_none())) {
        let cause = "Gather needs an action, because the document has no URL of its own";
        return Err(invalid("instructions", cause));
    }
    Ok(verbs)
}

pub(super) fn callback(
    config: &ActiveConfig,
    body: &CallBody,
) -> Validated<Option<StatusCallback>> {
    const EVENTS: &str = "status_callback_events";
    let url = &body.status_callback;
    let method = body.status_callback_method.as_deref();
    needs("status_callback_method", method.is_some(), "status_callback", url.is_some())?;
    needs(EVENTS, body.status_callback_events.is_some(), "status_callback", url.is_some())?;
    let Some(url) = url else { return Ok(None) };
    let kind = |name: &String| {
        let name = name.trim_prefix("call.");
        one_of(EVENTS, name, &CallEventKind::ALL, CallEventKind::as_str)
    };
    let mut events = match body.status_callback_events.as_deref() {
        None => CallEventKind::ALL.to_vec(),
        Some([]) => return Err(invalid(EVENTS, "the list is empty")),
        Some(names) => names.iter().map(kind).collect::<Result<_, _>>()?,
    };
    events.sort_unstable();
    events.dedup();
    Ok(Some(StatusCallback { endpoint: endpoint(config, "status_callback", url, method)?, events }))
}

fn endpoint(
    config: &ActiveConfig,
    field: &'static str,
    url: &str,
    method: Option<&str>,
) -> Validated<Endpoint> {
    let endpoint = holdline_twiml::endpoint(url, method).map_err(|error| invalid(field, error))?;
    check_address(config, field, &endpoint)?;
    Ok(endpoint)
}

/// Checks a tenant's normalized URL, as far as that is possible without DNS. The addresses of a host
/// name are checked at each request.
fn check_address(config: &ActiveConfig, field: &'static str, endpoint: &Endpoint) -> Validated<()> {
    if is_allowed_url(config, &endpoint.url) { Ok(()) } else { Err(invalid(field, ADDRESS_POLICY)) }
}

/// What [`is_allowed_url`] requires.
pub(crate) const ADDRESS_POLICY: &str = "a URL outside call_api.allow_networks must have a public address, and must use TLS unless \
     call_api.allow_http is set";

/// Returns whether a tenant may choose a URL. The addresses of a host name are checked when a
/// request is sent.
pub(crate) fn is_allowed_url(config: &ActiveConfig, url: &str) -> bool {
    let options = &config.call_api;
    let is_tls = url.starts_with("https:") || url.starts_with("wss:");
    match literal_address(url) {
        Some(address) => options.addresses().allows(address, is_tls),
        None => is_tls || options.allow_http || !options.allow_networks.is_empty(),
    }
}

fn literal_address(url: &str) -> Option<IpAddr> {
    let authority = url.split('/').nth(2)?.rsplit('@').next()?;
    let host = match authority.strip_prefix('[') {
        Some(bracketed) => bracketed.split(']').next()?,
        None => authority.split(':').next()?,
    };
    if host == "localhost" { Some(Ipv4Addr::LOCALHOST.into()) } else { host.parse().ok() }
}

pub(super) fn timeout(seconds: Option<u64>) -> Validated<Duration> {
    duration("timeout_s", seconds.unwrap_or(DEFAULT_TIMEOUT_S), MAX_TIMEOUT_S)
}

pub(super) fn max_duration(seconds: Option<u64>) -> Validated<Option<Duration>> {
    seconds.map(|seconds| duration("max_duration_s", seconds, MAX_DURATION_S)).transpose()
}

fn duration(field: &'static str, seconds: u64, max: u64) -> Validated<Duration> {
    match (1..=max).contains(&seconds) {
        true => Ok(Duration::from_secs(seconds)),
        false => Err(invalid(field, format!("expected from 1 to {max} seconds"))),
    }
}

pub(super) fn headers(headers: &BTreeMap<String, String>) -> Validated<Vec<(String, String)>> {
    check_entries("headers", headers)?;
    for name in headers.keys() {
        if !holdline_model::program::is_application_header(name, "") {
            let expected = "expected User-to-User, or a name of letters, digits and hyphens that starts with X-";
            return Err(invalid_value("headers", name, expected));
        }
    }
    Ok(headers.clone().into_iter().collect())
}

pub(super) fn metadata(metadata: &BTreeMap<String, String>) -> Validated<BTreeMap<String, String>> {
    check_entries("metadata", metadata)?;
    Ok(metadata.clone())
}

/// A line break would add a header to an INVITE, and PostgreSQL rejects a CDR that contains a NUL.
fn check_entries(field: &'static str, entries: &BTreeMap<String, String>) -> Validated<()> {
    let texts = || entries.iter().flat_map(|(key, value)| [key, value]);
    if entries.len() > MAX_ENTRIES || texts().map(String::len).sum::<usize>() > MAX_METADATA_BYTES {
        let limit = format!("the limit is {MAX_ENTRIES} entries and {MAX_METADATA_BYTES} bytes");
        return Err(invalid(field, limit));
    }
    if entries.contains_key("") || texts().any(|text| text.contains(char::is_control)) {
        return Err(invalid(field, "a name is empty, or an entry contains a control character"));
    }
    Ok(())
}

pub(super) fn digits(field: &'static str, digits: &str) -> Validated<String> {
    let is_digit = |byte| matches!(byte, b'0'..=b'9' | b'*' | b'#' | b'A'..=b'D' | b'w');
    if !(1..=MAX_PENDING_DIGITS).contains(&digits.len()) || !digits.bytes().all(is_digit) {
        let expected = format!("expected from 1 to {MAX_PENDING_DIGITS} of 0-9, *, #, A-D and w");
        return Err(invalid(field, expected));
    }
    Ok(digits.to_owned())
}

/// Rejects a field that is set without the one that it qualifies.
fn needs(field: &'static str, is_set: bool, other: &str, has_other: bool) -> Validated<()> {
    match is_set && !has_other {
        true => Err(invalid(field, format!("it requires {other}"))),
        false => Ok(()),
    }
}

const DEFAULT_TIMEOUT_S: u64 = 60;
const MAX_TIMEOUT_S: u64 = 600;
const MAX_DURATION_S: u64 = 86_400;
/// The maximum number of headers, and of metadata entries.
const MAX_ENTRIES: usize = 32;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_host_of_a_url_is_its_address() {
        for (url, address) in [
            ("http://10.0.0.1/", Some("10.0.0.1")),
            ("https://public.example:x@169.254.169.254:8443/a@b", Some("169.254.169.254")),
            ("http://[::1]:80/", Some("::1")),
            ("http://localhost:8080/", Some("127.0.0.1")),
            ("https://10.0.0.1@app.example/10.0.0.1", None),
        ] {
            assert_eq!(literal_address(url), address.map(|text| text.parse().unwrap()), "{url}");
        }
    }
}
