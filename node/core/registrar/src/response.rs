//! The 200 to a REGISTER.

use bytes::Bytes;
use holdline_model::{Binding, Millis};
use holdline_sip::message::{Address, HeaderName, ReceivedRequest};

use crate::push::{FEATURE_CAPS, PushOptions, without_push};
use crate::request::uses_outbound;

/// Builds the 200 to a REGISTER, with all bindings and their remaining lifetimes (RFC 3261 section
/// 10.3, step 8). `path` is the accepted part of the Path (RFC 3327 section 5.3).
pub(crate) fn registered(
    request: &ReceivedRequest,
    now: Millis,
    bindings: &[Binding],
    path: &[&str],
    push: &PushOptions,
) -> Bytes {
    let mut builder = request.stateless_response(200, "");
    let sent = request.message.list(HeaderName::Contact);
    let sent = sent.iter().filter_map(|contact| Some(Address::parse(contact.as_bytes()).ok()?.uri));
    let sent: Vec<(String, &str)> = sent.map(|uri| (without_push(uri), uri)).collect();
    for binding in bindings {
        // An app finds its binding by the push parameters, which no other device may see.
        let uri = without_push(&binding.contact);
        let own = sent.iter().find(|(plain, _)| *plain == uri).map(|(_, whole)| *whole);
        builder = builder.header(HeaderName::Contact, contact(binding, own.unwrap_or(&uri), now));
    }
    for value in push.feature_caps(&request.message) {
        builder = builder.header_named(FEATURE_CAPS, value);
    }
    for path in path {
        builder = builder.header(HeaderName::Path, path);
    }
    if uses_outbound(&request.message) {
        builder = builder.header(HeaderName::Require, "outbound");
    }
    builder.header(HeaderName::Supported, "path, outbound, gin").finish()
}

fn contact(binding: &Binding, uri: &str, now: Millis) -> String {
    // The committed lifetime exceeds the granted one. Never report more than was granted.
    let remaining = binding.until.since(now).div_ceil(1_000).min(u64::from(binding.granted_s));
    let mut text = format!("<{uri}>;expires={remaining}");
    if binding.q < 1_000 {
        text.push_str(&format!(";q=0.{:03}", binding.q));
    }
    if let Some(instance) = &binding.instance {
        text.push_str(&format!(";+sip.instance=\"{instance}\""));
    }
    if let Some(reg_id) = binding.reg_id {
        text.push_str(&format!(";reg-id={reg_id}"));
    }
    text
}
