//! Calls to `sips:` URIs must use TLS on every hop (RFC 3261 section 26.2.2, RFC 5630).

use std::borrow::Cow;

use holdline_model::Target;

/// Returns true if the URI has the `sips:` scheme.
#[must_use]
pub fn is_sips(uri: &str) -> bool {
    uri.get(..5).is_some_and(|scheme| scheme.eq_ignore_ascii_case("sips:"))
}

/// Removes insecure targets if the call was dialed with a `sips:` URI.
#[must_use]
pub fn secured(dialled: &str, mut targets: Vec<Target>) -> Vec<Target> {
    if is_sips(dialled) {
        targets.retain(|target| target.flow.transport.is_secure());
    }
    targets
}

/// Gives a trunk's URI the scheme that the call was dialed with.
pub(crate) fn as_dialled<'a>(dialled: &str, uri: &'a str) -> Cow<'a, str> {
    match uri.strip_prefix("sip:") {
        // The `sips:` scheme already implies TLS (section 26.2.2).
        Some(rest) if is_sips(dialled) => {
            format!("sips:{}", rest.replace(";transport=tls", "")).into()
        }
        Some(_) | None => uri.into(),
    }
}
