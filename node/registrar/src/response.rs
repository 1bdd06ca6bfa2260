//! The registrar's responses: challenges and the list of bindings.

use bytes::Bytes;
use holdline_model::{Binding, CallIdentifier, Flow, Millis};
use holdline_sip::message::{Builder, HeaderName, Message};

/// Builds a stateless 401 or 407 challenge.
pub(crate) fn challenge(
    request: &Message,
    flow: Flow,
    status: u16,
    fields: &[(HeaderName, String)],
) -> Bytes {
    let builder = Builder::response_to(request, status, "");
    let builder = builder.with_source(flow.peer).to_tag(&CallIdentifier::stateless_tag());
    fields.iter().fold(builder, |builder, (name, value)| builder.header(*name, value)).finish()
}

/// Builds the 200 to a REGISTER, with all bindings and their remaining lifetimes (RFC 3261 section
/// 10.3, step 8). `path` is the accepted part of the Path (RFC 3327 section 5.3).
pub(crate) fn registered(
    request: &Message,
    flow: Flow,
    now: Millis,
    bindings: &[Binding],
    path: &[&str],
) -> Bytes {
    let builder = Builder::response_to(request, 200, "");
    let mut builder = builder.with_source(flow.peer).to_tag(&CallIdentifier::stateless_tag());
    for binding in bindings {
        builder = builder.header(HeaderName::Contact, contact(binding, now));
    }
    for path in path {
        builder = builder.header(HeaderName::Path, path);
    }
    builder.header(HeaderName::Supported, "path").finish()
}

fn contact(binding: &Binding, now: Millis) -> String {
    // The committed lifetime exceeds the granted one. Never report more than was granted.
    let left = binding.until.since(now).div_ceil(1_000).min(u64::from(binding.granted_s));
    let mut text = format!("<{}>;expires={left}", binding.contact);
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

/// Returns whether a REGISTER requires an unsupported extension.
pub(crate) fn has_bad_registration_extension(request: &Message) -> bool {
    request.require().iter().any(|option| !option.eq_ignore_ascii_case("path"))
}
