//! Translates dialog references: `Replaces` (RFC 3891), `Target-Dialog` (RFC 4538), and `Replaces`
//! embedded in `Refer-To` (RFC 3515).
//!
//! Each side of a call knows only its own dialog, so its reference is useless to any other party.
//! In a `Refer-To` we replace it with an opaque *handed-over* reference that any node can resolve.
//! That reference identifies the call, and proves that its creator knew the dialog.
//! When an INVITE arrives with either form, it is translated to the dialog of the call's other
//! side. `admission::transfer` authorizes its use.
//!
//! Invariant: one side's Call-ID and tags are never disclosed to another side.

use holdline_leg::dialog::tag_of;
use holdline_model::{CallId, CallIdentifier, CallRecord, Dialog, IdentifierKind, Phase, Side};
use holdline_routing::OurContact;
use holdline_sip::digest::fingerprint;
use holdline_sip::header::in_uri::{escaped, unescaped};
use holdline_sip::header::replaces::DialogName;
use holdline_sip::message::{Address, Uri};

/// Finds what a dialog reference names among our calls.
pub(crate) trait DialogLookup {
    /// Returns the call that the reference identifies, from our tag or from the Call-ID of a
    /// handed-over reference.
    fn call(&self) -> Option<CallId>;

    /// Returns whether this is a handed-over reference, which we created when relaying a REFER.
    fn is_handed_over(&self) -> bool;

    /// Returns the side of `record` whose dialog matches this reference, in either form.
    fn side_in(&self, record: &CallRecord) -> Option<Side>;

    /// Returns whether this is the early dialog of a call's caller.
    fn is_ringing_caller_of(&self, record: &CallRecord) -> bool;

    /// Returns the dialog opposite the referenced one, if the call is answered and has not ended.
    fn other_dialog<'r>(&self, record: &'r CallRecord) -> Option<(Side, &'r Dialog)>;
}

impl DialogLookup for DialogName<'_> {
    fn call(&self) -> Option<CallId> {
        let of = |text: &str| {
            use IdentifierKind::{CalleeTag, CallerTag, HandedOver};
            let identifier = CallIdentifier::from_tag(text.as_bytes())?;
            matches!(identifier.kind, CallerTag | CalleeTag | HandedOver).then_some(identifier.call)
        };
        if self.is_handed_over() {
            return of(self.call_id);
        }
        of(self.to_tag).or_else(|| of(self.from_tag))
    }

    fn is_handed_over(&self) -> bool {
        let identifier = CallIdentifier::from_tag(self.call_id.as_bytes());
        identifier.is_some_and(|identifier| identifier.kind == IdentifierKind::HandedOver)
    }

    fn side_in(&self, record: &CallRecord) -> Option<Side> {
        let is_named = |dialog: &Dialog| {
            let Some((ours, theirs)) = tag_of(&dialog.local).zip(tag_of(&dialog.remote)) else {
                return false;
            };
            let tags = [self.to_tag, self.from_tag];
            if self.is_handed_over() {
                return proof_of(&dialog.call_id, ours, theirs) == tags;
            }
            self.call_id == dialog.call_id && (tags == [ours, theirs] || tags == [theirs, ours])
        };
        Side::BOTH.into_iter().find(|side| {
            record.end_leg(*side).and_then(|leg| record.dialog(leg)).is_some_and(is_named)
        })
    }

    fn is_ringing_caller_of(&self, record: &CallRecord) -> bool {
        let admission = &record.admission;
        record.phase == Phase::Inviting
            && self.call_id == admission.call_id
            && [self.to_tag, self.from_tag].contains(&admission.from_tag.as_str())
    }

    fn other_dialog<'r>(&self, record: &'r CallRecord) -> Option<(Side, &'r Dialog)> {
        let is_up = matches!(record.phase, Phase::Answered | Phase::Confirmed);
        let other = self.side_in(record).filter(|_| is_up)?.other();
        Some((other, record.dialog(record.end_leg(other)?)?))
    }
}

/// Builds the handed-over reference, or returns `None` if the dialog is not ours.
///
/// It reveals none of the dialog's identifiers, and creating it requires all three.
fn handed_over(name: &DialogName<'_>) -> Option<String> {
    let call = name.call().filter(|_| !name.is_handed_over())?;
    let is_ours = CallIdentifier::from_tag(name.to_tag.as_bytes()).is_some();
    let (ours, theirs) =
        if is_ours { (name.to_tag, name.from_tag) } else { (name.from_tag, name.to_tag) };
    let call_id = CallIdentifier::handed_over(call);
    let [to_tag, from_tag] = proof_of(name.call_id, ours, theirs);
    let proof = DialogName { call_id: &call_id, to_tag: &to_tag, from_tag: &from_tag, ..*name };
    Some(proof.to_replaces())
}

/// Hashes a dialog's identifiers into two tags that prove knowledge of them.
fn proof_of(call_id: &str, ours: &str, theirs: &str) -> [String; 2] {
    let print = fingerprint(&[call_id.as_bytes(), ours.as_bytes(), theirs.as_bytes()]);
    let text = format!("{print:032x}");
    let (to_tag, from_tag) = text.split_at(text.len() / 2);
    [to_tag.to_owned(), from_tag.to_owned()]
}

/// Formats a Replaces value for the peer of a dialog.
pub(crate) fn replaces(dialog: &Dialog, is_early_only: bool) -> Option<String> {
    Some(DialogName { is_early_only, ..name_for_peer(dialog)? }.to_replaces())
}

/// Formats a Target-Dialog value for the peer of a dialog.
pub(crate) fn target_dialog(dialog: &Dialog) -> Option<String> {
    Some(name_for_peer(dialog)?.to_target_dialog())
}

fn name_for_peer(dialog: &Dialog) -> Option<DialogName<'_>> {
    Some(DialogName {
        call_id: &dialog.call_id,
        to_tag: tag_of(&dialog.remote)?,
        from_tag: tag_of(&dialog.local)?,
        is_early_only: false,
    })
}

/// Rewrites a Refer-To for the other side. A reference to one of our dialogs becomes a handed-over
/// reference, and our address as the sender knows it (`there`) becomes the one that the recipient
/// knows (`here`). References to foreign dialogs are unchanged.
pub(crate) fn refer_to(value: &[u8], there: &OurContact, here: &OurContact) -> Vec<u8> {
    mapped(value, there, here).unwrap_or_else(|| value.to_vec())
}

/// Returns the handed-over `Replaces` URI header if a Refer-To references one of our dialogs.
pub(crate) fn dialog_in(refer_to: &[u8]) -> Option<String> {
    let uri = Uri::parse(Address::parse(refer_to).ok()?.uri).ok()?;
    uri.headers?.split('&').find_map(handed_over_in)
}

/// Converts a URI header to the handed-over form if it is a Replaces for one of our dialogs.
fn handed_over_in(field: &str) -> Option<String> {
    let (name, value) = field.split_once('=')?;
    let value = name.eq_ignore_ascii_case("Replaces").then(|| unescaped(value))??;
    let dialog = DialogName::of_replaces(&value)?;
    if dialog.is_handed_over() {
        // Already converted: it has come back through another switch.
        return Some(field.to_owned());
    }
    let name_of_it = handed_over(&dialog)?;
    Some(format!("{name}={}", escaped(&name_of_it)))
}

fn mapped(value: &[u8], there: &OurContact, here: &OurContact) -> Option<Vec<u8>> {
    let address = Address::parse(value).ok()?;
    let uri = Uri::parse(address.uri).ok()?;
    let text = std::str::from_utf8(value).ok()?;
    let mut new = address.uri.to_owned();
    if let Some(headers) = uri.headers {
        let fields = headers.split('&');
        let fields: Vec<String> =
            fields.map(|field| handed_over_in(field).unwrap_or_else(|| field.to_owned())).collect();
        new = format!("{}{}", new.strip_suffix(headers)?, fields.join("&"));
    }
    let at = there.flow.local;
    let is_at = uri.host_ip() == Some(at.ip()) && uri.port.unwrap_or(DEFAULT_PORT) == at.port();
    if is_at || there.has_name_of(&uri) {
        let host = match uri.port {
            Some(port) => format!("{}:{port}", uri.host),
            None => uri.host.to_owned(),
        };
        // Skip the user part, which could contain the same text as the host.
        let at = new.find('@').map_or(0, |at| at + 1);
        let (before, after) = new.split_at_checked(at)?;
        new = format!("{before}{}", after.replacen(&host, &here.host_port().to_string(), 1));
    }
    Some(text.replacen(address.uri, &new, 1).into_bytes())
}

const DEFAULT_PORT: u16 = 5060;

#[cfg(test)]
mod tests {
    use holdline_model::SlotId;

    use super::*;

    const CALL: CallId = CallId { slot: SlotId(7), nonce: 0xfeed };
    const OURS: &str = "hl0007000000000000feed";

    fn map(value: &str) -> String {
        let there = "192.0.2.1:5060".parse().unwrap();
        let here = "203.0.113.1:5070".parse().unwrap();
        let contact = |local, host: Option<&str>| {
            let flow = holdline_model::Flow::udp(local, local);
            OurContact { flow, host: host.map(Into::into), via_host: None, secure: false }
        };
        let there = contact(there, Some("ams.example.com"));
        let here = contact(here, None);
        String::from_utf8(refer_to(value.as_bytes(), &there, &here)).unwrap()
    }

    #[test]
    fn our_host_name_is_mapped_like_our_address() {
        assert_eq!(map("<sip:a@AMS.example.com;x>"), "<sip:a@203.0.113.1:5070;x>");
        assert_eq!(map("<sip:a@ams.example.com:9>"), "<sip:a@ams.example.com:9>");
    }

    #[test]
    fn a_dialog_reference_is_replaced_by_an_opaque_proof() {
        let handed = |name: &str| map(&format!("<sip:carol@h?A=b&Replaces={name}>;a=b"));
        let one = handed(&format!("x%40phone%3Bto-tag%3D{OURS}a%3Bfrom-tag%3D77"));
        let start = format!("<sip:carol@h?A=b&Replaces={OURS}r%3Bto-tag%3D");
        assert!(one.starts_with(&start), "{one}");
        assert!(!one.contains("phone") && !one.contains(&format!("{OURS}a%")), "{one}");
        assert_eq!(one, handed(&format!("x%40phone%3Bfrom-tag%3D{OURS}a%3Bto-tag%3D77")));
        for other in
            ["y%40phone%3Bto-tag%3D{}a%3Bfrom-tag%3D77", "x%40phone%3Bto-tag%3D{}a%3Bfrom-tag%3D78"]
        {
            assert_ne!(one, handed(&other.replace("{}", OURS)));
        }
        let again = one.split_once("Replaces=").unwrap().1.trim_end_matches(">;a=b").to_owned();
        assert_eq!(handed(&again), one, "a handed-over reference is unchanged");
    }

    #[test]
    fn foreign_references_are_unchanged_and_our_address_is_translated() {
        for value in
            ["<sip:carol@h?Replaces=x%3Bto-tag%3D1%3Bfrom-tag%3D2>", "sip:carol@h", "tel:+1"]
        {
            assert_eq!(map(value), value);
        }
        assert_eq!(map("<sip:+49555@192.0.2.1>"), "<sip:+49555@203.0.113.1:5070>");
        assert_eq!(
            map("<sip:192.0.2.1:5060;transport=udp?A=b>"),
            "<sip:203.0.113.1:5070;transport=udp?A=b>"
        );
        assert_eq!(map("<sip:+49555@192.0.2.1:5080>"), "<sip:+49555@192.0.2.1:5080>");
    }

    #[test]
    fn a_reference_identifies_the_call() {
        let name = format!("x;to-tag={OURS}a3;from-tag=1;early-only");
        let name = DialogName::of_replaces(&name).unwrap();
        assert_eq!((name.call(), name.is_early_only), (Some(CALL), true));
        let name = format!("x;remote-tag={OURS}b;local-tag=1");
        let name = DialogName::of_target_dialog(&name).unwrap();
        assert_eq!(name.call(), Some(CALL));
        for bad in ["", "x", "x;to-tag=1", "x;from-tag=1"] {
            assert_eq!(DialogName::of_replaces(bad), None, "{bad}");
        }
    }

    #[test]
    fn fuzzed_dialog_names_cause_no_panic() {
        let replaces = format!("a@h;to-tag={OURS};from-tag=b;early-only");
        holdline_fuzz::text(&[replaces], 2_000, |value| {
            DialogName::of_replaces(value).map(|name| name.call()).is_some()
        });
    }
}
