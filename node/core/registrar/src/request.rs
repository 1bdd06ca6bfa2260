//! Parses a REGISTER into binding changes (RFC 3261 section 10.3, steps 6 and 7; RFC 3327; RFC 5626
//! section 6).

use std::time::Duration;

use holdline_model::{Binding, BindingChange, Millis, limits};
use holdline_sip::message::{Address, HeaderName, Message, ReceivedRequest, Uri};

use crate::options::RegistrarOptions;
use crate::output::RegisterError;

/// Returns whether a REGISTER requires an unsupported extension.
pub fn requires_unsupported_extension(request: &Message) -> bool {
    let is_supported = |option: &&str| {
        ["path", "gin"].iter().any(|known| option.eq_ignore_ascii_case(known))
            || is_outbound_tag(option) && can_keep_flow(request)
    };
    !request.require().iter().all(is_supported)
}

/// Returns whether the 200 to a REGISTER confirms SIP Outbound (RFC 5626 section 6). A device waits
/// for that before it registers further flows.
pub(crate) fn uses_outbound(request: &Message) -> bool {
    let names_flow = |contact: &&str| {
        let has = |address: &Address<'_>, name| address.param(name).is_some();
        Address::parse(contact.as_bytes())
            .is_ok_and(|address| has(&address, "+sip.instance") && has(&address, "reg-id"))
    };
    request.supported().iter().chain(&request.require()).any(is_outbound_tag)
        && request.list(HeaderName::Contact).iter().any(names_flow)
        && can_keep_flow(request)
}

fn is_outbound_tag(option: &&str) -> bool {
    option.eq_ignore_ascii_case("outbound")
}

/// Returns whether the device's first hop responds to its keepalives: this node on a connection, or
/// an edge proxy that puts `ob` in its Path. Over UDP the keepalives are STUN requests, which we do
/// not implement, so the device would consider its flow dead (RFC 5626 section 4.4.2).
fn can_keep_flow(request: &Message) -> bool {
    if request.vias().len() == 1 {
        return !request.top_via().transport.eq_ignore_ascii_case("UDP");
    }
    // Each proxy prepends its own value, so the last one is the first hop's.
    let path = request.list(HeaderName::Path);
    let first_hop = path.last().and_then(|hop| Address::parse(hop.as_bytes()).ok());
    first_hop.is_some_and(|hop| Uri::parse(hop.uri).is_ok_and(|uri| uri.param("ob").is_some()))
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
    let changes = contacts.iter().map(|contact| change(now, request, contact, options));
    let changes = changes.collect::<Result<Vec<_>, _>>()?;
    let is_put = |change: &&BindingChange| matches!(change, BindingChange::Put(_));
    if uses_outbound(message) && changes.iter().filter(is_put).count() > 1 {
        return Err(RegisterError::BadRequest("A flow has only one Contact"));
    }
    Ok(changes)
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
    // A bulk number contact stands for all numbers of a PBX (RFC 6140 sections 5.2 and 5.3).
    if uri.param("bnc").is_some() && (uri.user.is_some() || uri.param("user").is_some()) {
        return Err(RegisterError::BadRequest("A bnc Contact has no user"));
    }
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
        None => seconds(options.default_expires()),
    };
    let q = match text("q") {
        None => 1000,
        Some(q) => thousandths(&q).ok_or(bad)?,
    };
    let path = message.list(HeaderName::Path);
    let path = options.trusted_path(&path, request.flow).into_iter().map(str::to_owned).collect();
    let granted_ms = u64::from(granted_s).saturating_mul(1_000);
    let (contact, push) = options.push.split(message, &uri)?;
    let binding = Binding {
        key,
        contact,
        push,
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
    let is_too_large = is_too_large(&binding) || address.uri.len() > limits::MAX_BINDING_TEXT_BYTES;
    if is_too_large { Err(bad) } else { Ok(BindingChange::Put(Box::new(binding))) }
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

    #[test]
    fn outbound_is_confirmed_only_if_the_first_hop_keeps_the_flow_alive() {
        let register = |transport: &str, fields: &str| {
            let text = format!(
                "REGISTER sip:h SIP/2.0\r\nVia: SIP/2.0/{transport} h;branch=z9hG4bK1\r\n{fields}\
                 From: <sip:a@h>;tag=1\r\nTo: <sip:a@h>\r\nCall-ID: c\r\nCSeq: 1 REGISTER\r\n\
                 Contact: <sip:a@p>;+sip.instance=\"<urn:uuid:1>\";reg-id=2\r\nl: 0\r\n\r\n"
            );
            Message::parse(text.into_bytes().into()).unwrap()
        };
        let proxied = "Via: SIP/2.0/TCP p;branch=z9hG4bK2\r\n";
        for (transport, fields, expected) in [
            ("TLS", String::new(), true),
            ("UDP", String::new(), false),
            ("TCP", proxied.to_owned(), false),
            ("UDP", format!("{proxied}Path: <sip:e;lr>\r\n"), false),
            ("UDP", format!("{proxied}Path: <sip:e;lr;ob>\r\n"), true),
        ] {
            let with = |name| register(transport, &format!("{fields}{name}: path, outbound\r\n"));
            assert_eq!(uses_outbound(&with("Supported")), expected, "{transport} {fields}");
            assert_eq!(requires_unsupported_extension(&with("Require")), !expected, "{fields}");
        }
        assert!(!uses_outbound(&register("TLS", "")), "the device does not support it");
    }

    #[test]
    fn fuzzed_contacts_cause_no_panic() {
        let head = "REGISTER sip:h SIP/2.0\r\nv: SIP/2.0/TCP h;branch=z9hG4bK1\r\n\
                    f: <sip:a@h>;tag=1\r\nt: <sip:a@h>\r\ni: c\r\nCSeq: 1 REGISTER\r\n";
        let samples = [
            "m: <sip:a@192.0.2.1:5060;ob>;+sip.instance=\"<urn:uuid:1>\";reg-id=1;q=0.5;expires=600\r\n\
             Supported: outbound\r\nPath: <sip:edge;lr;ob>",
            "m: <sip:192.0.2.1;bnc>, <sip:a@[2001:db8::1];transport=tcp>\r\nExpires: 3600",
            "m: *\r\nExpires: 0",
        ];
        let address = "192.0.2.1:5060".parse().unwrap();
        let flow = holdline_model::Flow::new(holdline_model::Transport::Tcp, address, address);
        let options = RegistrarOptions::default();
        holdline_fuzz::text(&samples, 2_000, |headers| {
            Message::parse(format!("{head}{headers}\r\n\r\n").into()).is_ok_and(|message| {
                parse(Millis(1), &ReceivedRequest { flow, message }, &options).is_ok()
            })
        });
    }
}
