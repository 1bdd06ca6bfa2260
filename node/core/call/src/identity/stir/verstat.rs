//! The `verstat` URI parameter, which gives the callee the result of verification (3GPP TS 24.229
//! section 7.2A.20).

use holdline_routing::{is_number, plain};
use holdline_sip::message::Address;

pub(crate) const PASSED: &str = "TN-Validation-Passed";
pub(crate) const FAILED: &str = "TN-Validation-Failed";
pub(crate) const NOT_VALIDATED: &str = "No-TN-Validation";

/// Returns a value of From or P-Asserted-Identity with `verstat` in place of any that it has.
/// Returns `None` if it does not parse.
pub(crate) fn replaced(identity: &str, verstat: Option<&str>) -> Option<String> {
    if verstat.is_none() && !plain(identity).to_ascii_lowercase().contains(NAME) {
        return Some(identity.to_owned());
    }
    let address = Address::parse(identity.as_bytes()).ok()?;
    let display = std::str::from_utf8(address.display).ok()?;
    let (_, rest) = identity.trim_start().strip_prefix(display)?.split_once(address.uri)?;
    let rest = without(rest.trim_start().trim_start_matches('>'));
    let (uri, headers) = address.uri.split_at(address.uri.find('?').unwrap_or(address.uri.len()));
    let ours = verstat.map(|value| format!(";{NAME}={value}")).unwrap_or_default();
    let uri = match uri.split_once('@').map(|(user, host)| (without(user), without(host))) {
        // It is a parameter of the telephone number, which a SIP URI has in its user part.
        Some((user, host)) if verstat.is_some() && is_number(uri) => {
            let is_marked = host.to_ascii_lowercase().contains(";user=");
            format!("{user}{ours}@{host}{}", if is_marked { "" } else { ";user=phone" })
        }
        Some((user, host)) => format!("{user}@{host}{ours}"),
        None => without(uri) + &ours,
    };
    Some(format!("{display} <{uri}{headers}>{rest}").trim_start().to_owned())
}

/// Removes `verstat` from the parameters that follow the first semicolon.
fn without(text: &str) -> String {
    let is_ours = |part: &str| plain(part).trim_start().to_ascii_lowercase().starts_with(NAME);
    let parts = text.split(';').enumerate().filter(|(index, part)| *index == 0 || !is_ours(part));
    parts.map(|(_, part)| part).collect::<Vec<_>>().join(";")
}

const NAME: &str = "verstat";
