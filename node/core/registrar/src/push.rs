//! Push notifications for mobile apps (RFC 8599): the `pn-` parameters of a Contact, and the
//! Feature-Caps that confirm them.
//!
//! Invariant: an app's `pn-` parameters are sent only to that app, or to its own push proxy.

use std::time::Duration;

use holdline_model::{Binding, BindingChange, LocationRecord, PushAddress};
use holdline_sip::message::{Address, HeaderName, Message, Uri};

use crate::output::RegisterError;

pub(crate) const FEATURE_CAPS: &str = "Feature-Caps";

/// How long before its expiry an app that can wake itself should refresh its binding, in seconds. It
/// must exceed 120 (section 4.1.4), and the lead of our own refresh notification.
const OWN_REFRESH_S: u32 = 180;

/// How the registrar treats apps that request push notifications.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PushOptions {
    /// The supported values of `pn-provider`, in lower case. Empty if there is no webhook.
    pub providers: Vec<String>,
    /// Whether a REGISTER for another provider gets 555. Otherwise it is accepted without push.
    pub rejects_unsupported: bool,
    /// How long a call waits for the REGISTER of an app.
    pub wait: Duration,
}

impl Default for PushOptions {
    fn default() -> Self {
        Self { providers: Vec::new(), rejects_unsupported: true, wait: Duration::from_secs(15) }
    }
}

impl PushOptions {
    /// Returns the Contact URI to store, and the push address if the cluster is to wake the device.
    pub(crate) fn split(
        &self,
        request: &Message,
        uri: &Uri<'_>,
    ) -> Result<(String, Option<Box<PushAddress>>), RegisterError> {
        // A proxy that sends the notifications finds the parameters in our Request-URI.
        let Some(provider) = uri.param("pn-provider").filter(|_| !has_push_proxy(request)) else {
            return Ok((uri.raw.to_owned(), None));
        };
        let is_supported = self.matching(provider).next().is_some();
        if !is_supported && self.rejects_unsupported {
            return Err(RegisterError::PushUnsupported);
        }
        // Without `pn-prid`, the request only asks which services are supported (section 4.1.5).
        let address = address_in(uri).filter(|_| is_supported);
        Ok((without_push(uri.raw), address.map(Box::new)))
    }

    /// Returns the Feature-Caps values for the 200 to a REGISTER (section 5.6.1).
    pub(crate) fn feature_caps(&self, request: &Message) -> Vec<String> {
        let contacts = request.list(HeaderName::Contact);
        let mut values = Vec::new();
        for contact in contacts.iter().filter_map(|contact| Address::parse(contact.as_bytes()).ok())
        {
            let provider = Uri::parse(contact.uri).ok().and_then(|uri| uri.param("pn-provider"));
            let Some(provider) = provider.filter(|_| !has_push_proxy(request)) else { continue };
            let refresh = contact.param("+sip.pnsreg");
            let refresh = refresh.map(|_| format!(";+sip.pnsreg=\"{OWN_REFRESH_S}\""));
            let refresh = refresh.unwrap_or_default();
            values.extend(
                self.matching(provider)
                    .map(|provider| format!("*;+sip.pns=\"{provider}\"{refresh}")),
            );
        }
        values.sort();
        values.dedup();
        values
    }

    /// Returns the supported providers that a `pn-provider` names. An empty one names all.
    fn matching(&self, provider: &str) -> impl Iterator<Item = &String> {
        self.providers
            .iter()
            .filter(|name| provider.is_empty() || name.eq_ignore_ascii_case(provider))
    }
}

fn address_in(uri: &Uri<'_>) -> Option<PushAddress> {
    let param = |name| uri.param(name).filter(|text| !text.is_empty()).map(unescaped);
    let provider = param("pn-provider")?.to_ascii_lowercase();
    Some(PushAddress { provider, prid: param("pn-prid")?, param: param("pn-param") })
}

/// Decodes the `%` escapes of a URI parameter. A Web Push token is itself a URL.
fn unescaped(text: &str) -> String {
    let mut parts = text.split('%');
    let mut bytes = parts.next().unwrap_or_default().as_bytes().to_vec();
    for part in parts {
        let escape = part.split_at_checked(2);
        let escape = escape.and_then(|(hex, rest)| Some((u8::from_str_radix(hex, 16).ok()?, rest)));
        let (byte, rest) = escape.unwrap_or((b'%', part));
        bytes.push(byte);
        bytes.extend(rest.as_bytes());
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

/// Returns whether a proxy closer to the device sends its push notifications (section 5.6.1.1).
fn has_push_proxy(request: &Message) -> bool {
    let mut fields =
        request.headers().filter(|header| header.raw_name.eq_ignore_ascii_case(FEATURE_CAPS));
    fields
        .any(|field| field.value.windows(9).any(|window| window.eq_ignore_ascii_case(b"+sip.pns=")))
}

/// Returns a URI without its `pn-` parameters.
#[must_use]
pub fn without_push(uri: &str) -> String {
    let is_kept =
        |param: &&str| !param.get(..3).is_some_and(|prefix| prefix.eq_ignore_ascii_case("pn-"));
    match Uri::parse(uri).map(|uri| uri.params) {
        Ok(params) if !params.is_empty() => {
            let kept: Vec<&str> = params.split(';').filter(is_kept).collect();
            uri.replace(params, &kept.join(";"))
        }
        Ok(_) | Err(_) => uri.to_owned(),
    }
}

/// Returns the removal of the earlier bindings of the apps in a REGISTER. An app usually wakes up
/// with another address, and so with another contact. Only the flows of SIP Outbound coexist.
pub(crate) fn superseded(
    request: &Message,
    changes: &[BindingChange],
    location: &LocationRecord,
) -> Vec<BindingChange> {
    let contacts = request.list(HeaderName::Contact);
    let apps = contacts.iter().filter_map(|contact| {
        let contact = Address::parse(contact.as_bytes()).ok()?;
        let address = address_in(&Uri::parse(contact.uri).ok()?)?;
        Some((address.device(), contact.param("reg-id").is_some()))
    });
    let apps: Vec<(u64, bool)> = apps.collect();
    let is_changed = |old: &Binding| {
        changes.iter().any(|change| match change {
            BindingChange::Put(new) => new.key == old.key,
            BindingChange::Remove { key } => *key == old.key,
            BindingChange::RemoveAll => true,
        })
    };
    let is_superseded = |old: &&Binding| {
        let device = old.push.as_ref().map(|push| push.device());
        let is_same = |(app, is_flow): &(u64, bool)| {
            Some(*app) == device && !(*is_flow && old.reg_id.is_some())
        };
        apps.iter().any(is_same) && !is_changed(old)
    };
    let old = location.bindings.iter().filter(is_superseded);
    old.map(|old| BindingChange::Remove { key: old.key.clone() }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_push_parameters_are_removed() {
        let uri = "sip:pn-a@h:5060;PN-Provider=fcm;transport=tcp;pn-prid=x;ob;pn-silent=1";
        assert_eq!(without_push(uri), "sip:pn-a@h:5060;transport=tcp;ob");
        assert_eq!(without_push("sip:a@h;pn-prid=x"), "sip:a@h");
        assert_eq!(without_push("sip:a@h"), "sip:a@h");
    }

    #[test]
    fn escapes_are_decoded_and_invalid_ones_are_kept() {
        assert_eq!(unescaped("https%3A%2f%2Fh/x%3d1"), "https://h/x=1");
        assert_eq!(unescaped("5%%zz%4%ä"), "5%%zz%4%ä");
    }
}
