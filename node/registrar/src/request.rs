//! Parses a REGISTER into binding changes (RFC 3261 section 10.3, steps 6 and 7; RFC 3327; RFC 5626
//! section 6).

use std::time::Duration;

use holdline_model::{Binding, BindingChange, Millis, limits};
use holdline_sip::message::{Address, HeaderName, Message, ReceivedRequest, Uri};

use crate::options::RegistrarOptions;
use crate::output::RegisterError;

/// Returns whether a REGISTER requires an unsupported extension.
pub fn requires_unsupported_extension(request: &Message) -> bool {
    request.require().iter().any(|option| !option.eq_ignore_ascii_case("path"))
}

/// Parses the Contacts of a REGISTER. A query has none, and yields no changes.
pub(crate) fn parse(
    now: Millis,
    request: &ReceivedRequest,
    options: &RegistrarOptions,
) -> Result<Vec<BindingChange>, RegisterError> {
    let message = &request.message;
    let contacts = message.list(HeaderName::Contact);
    if contacts.iter().any(|contact| contact.trim() == "*") {
        return match (contacts.len(), message.expires()) {
            (1, Some(0)) => Ok(vec![BindingChange::RemoveAll]),
            _ => Err(RegisterError::BadRequest(
                "Wildcard must be the only Contact and requires Expires 0",
            )),
        };
    }
    if contacts.len() > limits::MAX_BINDINGS_PER_AOR {
        return Err(RegisterError::BadRequest("Too many Contacts"));
    }
    contacts.iter().map(|contact| change(now, request, contact, options)).collect()
}

fn change(
    now: Millis,
    request: &ReceivedRequest,
    contact: &str,
    options: &RegistrarOptions,
) -> Result<BindingChange, RegisterError> {
    let bad = RegisterError::BadRequest("Bad Contact");
    let address = Address::parse(contact.as_bytes()).map_err(|_| bad)?;
    let uri = Uri::parse(address.uri).ok().filter(Uri::is_sip).ok_or(bad)?;
    let text = |name| {
        let value = address.param(name).and_then(|value| std::str::from_utf8(value).ok());
        value.map(|value| value.trim_matches('"').to_owned())
    };
    let instance = text("+sip.instance").filter(|instance| !instance.is_empty());
    let reg_id = text("reg-id").and_then(|id| id.parse::<u32>().ok()).filter(|id| *id > 0);
    let key = match (&instance, reg_id) {
        (Some(instance), Some(reg_id)) => format!("{instance};{reg_id}"),
        _ => canonical(&uri),
    };
    let message = &request.message;
    let requested = text("expires").map_or(message.expires(), |text| text.parse().ok());
    let granted_s = match requested {
        Some(0) => return Ok(BindingChange::Remove { key }),
        Some(requested) if Duration::from_secs(requested.into()) < options.min_expires => {
            return Err(RegisterError::TooBrief(seconds(options.min_expires)));
        }
        Some(requested) => requested.min(seconds(options.max_expires)),
        None => seconds(options.default_expires),
    };
    let q = match text("q") {
        None => 1000,
        Some(q) => thousandths(&q).ok_or(bad)?,
    };
    let path = message.list(HeaderName::Path);
    let path = options.trusted_path(&path, request.flow).into_iter().map(str::to_owned).collect();
    let granted_ms = u64::from(granted_s).saturating_mul(1_000);
    let binding = Binding {
        key,
        contact: address.uri.to_owned(),
        q,
        path,
        instance,
        reg_id,
        call_id: message.call_id().to_owned(),
        cseq: message.cseq().number,
        flow: request.flow,
        at: now,
        granted_s,
        until: now.plus_ms(granted_ms.saturating_add(granted_ms / 2)),
    };
    if is_too_large(&binding) { Err(bad) } else { Ok(BindingChange::Put(Box::new(binding))) }
}

fn is_too_large(binding: &Binding) -> bool {
    let texts = [&binding.key, &binding.contact, &binding.call_id];
    let mut texts = texts.into_iter().chain(&binding.path).chain(&binding.instance);
    texts.any(|text| text.len() > limits::MAX_BINDING_TEXT_BYTES)
        || binding.path.len() > limits::MAX_PATH_VALUES
}

fn seconds(duration: Duration) -> u32 {
    u32::try_from(duration.as_secs()).unwrap_or(u32::MAX)
}

/// Returns the key by which contacts are compared. It implements a subset of RFC 3261 section
/// 19.1.4: scheme, user, host, port and transport.
fn canonical(uri: &Uri<'_>) -> String {
    let mut text = format!("{}:", uri.scheme.to_ascii_lowercase());
    if let Some(user) = uri.user {
        text.push_str(user);
        text.push('@');
    }
    text.push_str(&uri.host.to_ascii_lowercase());
    if let Some(port) = uri.port {
        text.push_str(&format!(":{port}"));
    }
    if let Some(transport) = uri.param("transport") {
        text.push_str(&format!(";transport={}", transport.to_ascii_lowercase()));
    }
    text
}

/// Parses a q-value (0 to 1, at most three decimals) into thousandths.
pub fn thousandths(q: &str) -> Option<u16> {
    let (whole, decimals) = q.split_once('.').unwrap_or((q, ""));
    let digits = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit());
    if decimals.len() > 3 || !digits(whole) || !digits(decimals) || whole.is_empty() {
        return None;
    }
    let value = whole.parse::<u16>().ok()?.checked_mul(1000)?;
    let value = value.checked_add(format!("{decimals:0<3}").parse().ok()?)?;
    (value <= 1000).then_some(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn q_values_are_thousandths() {
        for (text, value) in [("1", 1000), ("1.0", 1000), ("0.7", 700), ("0.025", 25), ("0", 0)] {
            assert_eq!(thousandths(text), Some(value), "{text}");
        }
        for text in ["", "2", "1.001", "0.1234", "-1", "0.x", ".5"] {
            assert_eq!(thousandths(text), None, "{text}");
        }
    }

    #[test]
    fn equal_contacts_have_one_key() {
        let key = |uri| canonical(&Uri::parse(uri).unwrap());
        assert_eq!(
            key("SIP:alice@Example.com;transport=TCP;ob"),
            "sip:alice@example.com;transport=tcp"
        );
        assert_ne!(key("sip:alice@h"), key("sip:alice@h:5060"), "RFC 3261 section 19.1.4");
        assert_ne!(key("sip:alice@h"), key("sip:Alice@h"));
    }
}
