//! Call identifiers: the tags, branches and Call-IDs that we generate. Each contains the call's ID,
//! and therefore its slot, so any node can find the owner from the message alone.
//!
//! An identifier consists of `hl` (`z9hG4bKhl` in a branch), the text form of a [`CallId`], `-`, a
//! 16-digit MAC, and a name:
//!
//! | identifier | name |
//! |---|---|
//! | tag towards the caller | `a`, followed by a number if the dialog belongs to a particular callee |
//! | tag on an outbound leg | `b`, followed by the number of the party unless it is the first callee |
//! | Call-ID of an outbound leg | `c`, likewise |
//! | branch | `.` and a suffix |
//!
//! The MAC covers the name and uses the call's [`CallKey`], so knowing the call's ID or one identifier
//! does not reveal any other.
//!
//! Two identifiers are public and have no MAC. The tag of a stateless response is `hl`, 20 zeros
//! and `s`. The Call-ID that stands for a dialog in a `Refer-To` is `hl`, the call's ID and `r`;
//! the tags next to it authenticate it (see `node/core/call`).

use crate::ids::hex;
use crate::{CallId, CallKey, IdentifierKey, SlotId};

/// The kind of a call identifier.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IdentifierKind {
    /// Our tag in the dialog with the caller.
    CallerTag,
    /// Our tag on an outbound leg.
    CalleeTag,
    /// The Call-ID of an outbound leg.
    CalleeCallId,
    /// The Call-ID that stands for one of the call's dialogs in a `Refer-To`.
    HandedOver,
    /// The branch of a request that we sent.
    Branch,
    /// The tag of a stateless response, which belongs to no call.
    Stateless,
}

/// A parsed call identifier. It is not authenticated until [`CallIdentifiers::has`] has checked it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CallIdentifier<'a> {
    /// The call that it refers to. Meaningless when `kind` is [`IdentifierKind::Stateless`].
    pub call: CallId,
    pub kind: IdentifierKind,
    mac: Option<u64>,
    /// The bytes that the MAC covers.
    name: &'a [u8],
}

/// Generates and verifies the identifiers of one call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CallIdentifiers {
    /// The ID of the call.
    pub call: CallId,
    pub signing_key: CallKey,
}

const MARK: &str = "hl";
const BRANCH_MARK: &str = "z9hG4bKhl";
const NO_CALL: CallId = CallId { slot: SlotId(0), nonce: 0 };
const MAC_LEN: usize = 16;

impl<'a> CallIdentifier<'a> {
    /// Parses a tag or Call-ID. Returns `None` if it does not have our syntax.
    #[must_use]
    pub fn from_tag(text: &'a [u8]) -> Option<Self> {
        let (call, mac, name) = parts(text.strip_prefix(MARK.as_bytes())?)?;
        let is_number = |text: &[u8]| text.iter().all(u8::is_ascii_digit);
        let kind = match name {
            [b'a', rest @ ..] if is_number(rest) => IdentifierKind::CallerTag,
            [b'b', rest @ ..] if is_number(rest) => IdentifierKind::CalleeTag,
            [b'c', rest @ ..] if is_number(rest) => IdentifierKind::CalleeCallId,
            b"r" => IdentifierKind::HandedOver,
            b"s" => IdentifierKind::Stateless,
            _ => return None,
        };
        Some(Self { call, kind, mac, name })
    }

    /// Parses a branch. Returns `None` if it does not have our syntax.
    #[must_use]
    pub fn from_branch(text: &'a [u8]) -> Option<Self> {
        let (call, mac, name) = parts(text.strip_prefix(BRANCH_MARK.as_bytes())?)?;
        name.starts_with(b".").then_some(Self { call, kind: IdentifierKind::Branch, mac, name })
    }

    /// Returns whether the identifier has a MAC, valid or not.
    #[must_use]
    pub const fn is_signed(&self) -> bool {
        self.mac.is_some()
    }

    /// Returns the party whose legs use this tag or Call-ID, or `None` for any other identifier.
    #[must_use]
    pub fn party(&self) -> Option<u8> {
        match self.name {
            [b'b' | b'c'] => Some(1),
            [b'b' | b'c', number @ ..] => std::str::from_utf8(number).ok()?.parse().ok(),
            _ => None,
        }
    }

    /// Returns the tag for stateless responses.
    #[must_use]
    pub fn stateless_tag() -> String {
        [MARK, NO_CALL.to_string().as_str(), "s"].concat()
    }

    /// Returns the Call-ID that stands for one of a call's dialogs in a `Refer-To`.
    #[must_use]
    pub fn handed_over(call: CallId) -> String {
        [MARK, call.to_string().as_str(), "r"].concat()
    }
}

/// Splits the text after the prefix into the call's ID, the optional MAC, and the name.
fn parts(text: &[u8]) -> Option<(CallId, Option<u64>, &[u8])> {
    let (call, rest) = text.split_at_checked(CallId::TEXT_LEN)?;
    let call = CallId::from_ascii(call)?;
    let Some(rest) = rest.strip_prefix(b"-") else { return Some((call, None, rest)) };
    let (digits, name) = rest.split_at_checked(MAC_LEN)?;
    // `from_str_radix` also accepts a sign and upper case, but a MAC must have exactly one
    // spelling.
    let is_text = digits.iter().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
    let digits = std::str::from_utf8(digits).ok().filter(|_| is_text)?;
    Some((call, Some(u64::from_str_radix(digits, 16).ok()?), name))
}

impl CallIdentifiers {
    /// Returns our tag in the dialog with the caller.
    #[must_use]
    pub fn caller_tag(&self) -> String {
        self.make(MARK, "a")
    }

    /// Returns our tag towards the caller for the dialog of one particular callee, identified by
    /// `number`.
    #[must_use]
    pub fn dialog_tag(&self, number: u64) -> String {
        self.make(MARK, &format!("a{number}"))
    }

    /// Returns our tag on the outbound legs to a party.
    #[must_use]
    pub fn outbound_tag(&self, party: u8) -> String {
        if party == 1 { self.make(MARK, "b") } else { self.make(MARK, &format!("b{party}")) }
    }

    /// Returns the Call-ID of the outbound legs to a party.
    #[must_use]
    pub fn call_id(&self, party: u8) -> String {
        if party == 1 { self.make(MARK, "c") } else { self.make(MARK, &format!("c{party}")) }
    }

    /// Returns a branch. `suffix` must be a SIP token that is unique among the call's requests.
    #[must_use]
    pub fn branch(&self, suffix: &str) -> String {
        self.make(BRANCH_MARK, &[".", suffix].concat())
    }

    /// Returns whether the identifier belongs to this call and has a valid MAC.
    #[must_use]
    pub fn has(&self, identifier: &CallIdentifier<'_>) -> bool {
        identifier.call == self.call && self.signing_key.has_signed(identifier)
    }

    fn make(&self, mark: &str, name: &str) -> String {
        let call = self.call.to_string();
        let mac: [u8; MAC_LEN] = hex(self.signing_key.mac(name.as_bytes()));
        let mac = std::str::from_utf8(&mac).unwrap_or_default();
        [mark, &call, "-", mac, name].concat()
    }
}

impl IdentifierKey {
    /// Returns whether an identifier has a wrong MAC, or lacks the MAC that its kind requires.
    #[must_use]
    pub fn is_forged(&self, identifier: &CallIdentifier<'_>) -> bool {
        let is_public =
            matches!(identifier.kind, IdentifierKind::Stateless | IdentifierKind::HandedOver);
        (identifier.is_signed() || !is_public)
            && !self.for_call(identifier.call).has_signed(identifier)
    }
}

impl CallKey {
    /// Returns whether the identifier was signed with this key.
    fn has_signed(&self, identifier: &CallIdentifier<'_>) -> bool {
        identifier.mac == Some(self.mac(identifier.name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::IdentifierKey;

    const CALL: CallId = CallId { slot: SlotId(7), nonce: 0xfeed };
    const KEY: IdentifierKey = IdentifierKey::new([7; 16]);

    fn identifiers() -> CallIdentifiers {
        CallIdentifiers { call: CALL, signing_key: KEY.for_call(CALL) }
    }

    #[test]
    fn tags_identify_the_call_and_the_side() {
        let ours = identifiers();
        for (text, kind, party) in [
            (ours.caller_tag(), IdentifierKind::CallerTag, None),
            (ours.dialog_tag(11), IdentifierKind::CallerTag, None),
            (ours.outbound_tag(0), IdentifierKind::CalleeTag, Some(0)),
            (ours.outbound_tag(1), IdentifierKind::CalleeTag, Some(1)),
            (ours.call_id(2), IdentifierKind::CalleeCallId, Some(2)),
        ] {
            let identifier = CallIdentifier::from_tag(text.as_bytes()).unwrap();
            assert_eq!((identifier.call, identifier.kind, identifier.party()), (CALL, kind, party));
            assert!(ours.has(&identifier) && !KEY.is_forged(&identifier));
        }
        let handed_over = CallIdentifier::handed_over(CALL);
        let kind =
            CallIdentifier::from_tag(handed_over.as_bytes()).map(|identifier| identifier.kind);
        assert_eq!(kind, Some(IdentifierKind::HandedOver));
        let stateless = CallIdentifier::stateless_tag();
        let stateless = CallIdentifier::from_tag(stateless.as_bytes());
        assert_eq!(stateless.map(|identifier| identifier.kind), Some(IdentifierKind::Stateless));
        assert!(!KEY.is_forged(&stateless.unwrap()));
    }

    #[test]
    fn branches_identify_the_call_and_end_with_their_suffix() {
        let ours = identifiers();
        let branch = ours.branch("y0.00ff");
        let identifier = CallIdentifier::from_branch(branch.as_bytes()).unwrap();
        assert_eq!((identifier.call, identifier.kind), (CALL, IdentifierKind::Branch));
        assert!(ours.has(&identifier));
        assert_eq!(branch.split_once('.').unwrap().1, "y0.00ff");
    }

    #[test]
    fn identifiers_have_the_documented_syntax() {
        assert_eq!(identifiers().caller_tag(), "hl0007000000000000feed-6dd4d195d66f3c35a");
        assert_eq!(identifiers().branch("i0"), "z9hG4bKhl0007000000000000feed-855bde10f8d3a5af.i0");
    }

    #[test]
    fn an_identifier_cannot_be_derived_from_another() {
        let ours = identifiers();
        let tag = ours.caller_tag();
        let (stem, mac) = tag.trim_end_matches('a').split_once('-').unwrap();
        let other = stem.replace("feed", "feee");
        for forged in [
            format!("{stem}-{mac}b"),
            format!("{stem}-{mac}a0"),
            format!("{stem}b"),
            format!("{other}-{mac}a"),
        ] {
            let identifier = CallIdentifier::from_tag(forged.as_bytes()).unwrap();
            assert!(!ours.has(&identifier), "{forged}");
            assert!(KEY.is_forged(&identifier), "{forged}");
        }
        let branch = format!("z9hG4bK{stem}-{mac}.a");
        assert!(KEY.is_forged(&CallIdentifier::from_branch(branch.as_bytes()).unwrap()));
    }

    #[test]
    fn foreign_and_malformed_identifiers_are_not_parsed() {
        for text in [
            "",
            "hl",
            "hello",
            "z9hG4bK776asdhds",
            "hl0007000000000000feedx",
            "z9hG4bKhl0007",
            "hl0007000000000000feed-",
            "hl0007000000000000feed-00112233445566a",
            "hl0007000000000000feed-+011223344556677a",
            "z9hG4bKhl0007000000000000feed-0011223344556677i0",
        ] {
            assert_eq!(CallIdentifier::from_tag(text.as_bytes()), None, "{text}");
            assert_eq!(CallIdentifier::from_branch(text.as_bytes()), None, "{text}");
        }
    }
}
