//! How our tags, branches and Call-IDs carry the call, and so the slot, so that every node can tell
//! from a message alone whose it is (design, section 2).
//!
//! | where | name |
//! |---|---|
//! | tag towards the caller | `a`; in a dialog that a callee made, also a number that tells it from others |
//! | tag towards the callee | `b` |
//! | Call-ID of the callee's leg | `c` |
//! | branch | `.` suffix |
//!
//! A token is `hl`, in a branch `z9hG4bKhl`, then the text form of a [`CallId`], `-` and 16 digits, and its name.
//! The digits are a MAC of the name, made with the call's [`Seal`]: who has seen one token, or knows the call's id,
//! knows no other. Calls that were admitted before the cluster had a [`TokenKey`] have tokens without it.
//!
//! Two tokens are no secrets: the tag of an answer that keeps no state, `hl` 20 zeros `s`; and the Call-ID by which
//! a dialog is handed over in a `Refer-To`, `hl` call `ra` or `rb`, beside which its proof stands (`node/call`).

use crate::ids::hex;
use crate::{CallId, Seal, Side, SlotId};

/// What kind of token carried the call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TokenKind {
    /// Our tag in the dialog with the caller.
    CallerTag,
    /// Our tag in the dialog with the callee.
    CalleeTag,
    /// The Call-ID of the dialog with the callee.
    CalleeCallId,
    /// The name of this side's dialog, for somebody else.
    HandedOver(Side),
    /// A branch of a request of ours.
    Branch,
    /// The tag of a stateless answer: there is no call.
    Stateless,
}

/// What looks like a token of ours, taken apart. Whether it is one, the call's [`CallTokens`] tell.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CallToken<'a> {
    /// The call it names; meaningless when `kind` is [`TokenKind::Stateless`].
    pub call: CallId,
    /// What it was.
    pub kind: TokenKind,
    pub(crate) mac: Option<u64>,
    /// What the MAC is of.
    pub(crate) name: &'a [u8],
}

/// Makes the tokens of one call, and knows them again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CallTokens {
    /// Which call.
    pub call: CallId,
    /// The call's signing key.
    pub seal: Seal,
}

const MARK: &str = "hl";
const BRANCH_MARK: &str = "z9hG4bKhl";
const NO_CALL: CallId = CallId { slot: SlotId(0), nonce: 0 };
const MAC_LEN: usize = 16;

impl<'a> CallToken<'a> {
    /// Reads a tag or a Call-ID of ours; `None` if it is somebody else's.
    #[must_use]
    pub fn from_tag(text: &'a [u8]) -> Option<Self> {
        let (call, mac, name) = parts(text.strip_prefix(MARK.as_bytes())?)?;
        let kind = match name {
            [b'a', index @ ..] if index.iter().all(u8::is_ascii_digit) => TokenKind::CallerTag,
            b"b" => TokenKind::CalleeTag,
            b"c" => TokenKind::CalleeCallId,
            b"ra" => TokenKind::HandedOver(Side::Caller),
            b"rb" => TokenKind::HandedOver(Side::Callee),
            b"s" => TokenKind::Stateless,
            _ => return None,
        };
        Some(Self { call, kind, mac, name })
    }

    /// Reads a branch of ours; `None` if it is somebody else's.
    #[must_use]
    pub fn from_branch(text: &'a [u8]) -> Option<Self> {
        let (call, mac, name) = parts(text.strip_prefix(BRANCH_MARK.as_bytes())?)?;
        name.starts_with(b".").then_some(Self { call, kind: TokenKind::Branch, mac, name })
    }

    /// Whether it says that it is sealed.
    #[must_use]
    pub const fn is_sealed(&self) -> bool {
        self.mac.is_some()
    }

    /// The tag of an answer that keeps no state.
    #[must_use]
    pub fn stateless_tag() -> String {
        [MARK, NO_CALL.to_string().as_str(), "s"].concat()
    }

    /// The Call-ID in the name of a side's dialog, for somebody else.
    #[must_use]
    pub fn handed_over(call: CallId, side: Side) -> String {
        let name = match side {
            Side::Caller => "ra",
            Side::Callee => "rb",
        };
        [MARK, call.to_string().as_str(), name].concat()
    }
}

/// What follows a mark: the call, the MAC if there is one, and the name.
fn parts(text: &[u8]) -> Option<(CallId, Option<u64>, &[u8])> {
    let (call, rest) = text.split_at_checked(CallId::TEXT_LEN)?;
    let call = CallId::from_ascii(call)?;
    let Some(rest) = rest.strip_prefix(b"-") else { return Some((call, None, rest)) };
    let (digits, name) = rest.split_at_checked(MAC_LEN)?;
    // Radix 16 takes a sign and capitals, too, and one MAC is to have one text.
    let is_text = digits.iter().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
    let digits = std::str::from_utf8(digits).ok().filter(|_| is_text)?;
    Some((call, Some(u64::from_str_radix(digits, 16).ok()?), name))
}

impl CallTokens {
    /// Our tag in the dialog with the caller.
    #[must_use]
    pub fn caller_tag(&self) -> String {
        self.make(MARK, "a")
    }

    /// Our tag in the dialog with the caller that a callee makes; `number` tells it from those of others.
    #[must_use]
    pub fn dialog_tag(&self, number: u64) -> String {
        self.make(MARK, &format!("a{number}"))
    }

    /// Our tag in the dialog with the callee.
    #[must_use]
    pub fn callee_tag(&self) -> String {
        self.make(MARK, "b")
    }

    /// The Call-ID of the dialog with the callee.
    #[must_use]
    pub fn callee_call_id(&self) -> String {
        self.make(MARK, "c")
    }

    /// A branch; `suffix` tells the requests of one call apart and is a SIP token.
    #[must_use]
    pub fn branch(&self, suffix: &str) -> String {
        self.make(BRANCH_MARK, &[".", suffix].concat())
    }

    /// Whether a token is one of this call's.
    #[must_use]
    pub fn has(&self, token: &CallToken<'_>) -> bool {
        token.call == self.call && self.seal.is_of(token)
    }

    fn make(&self, mark: &str, name: &str) -> String {
        let call = self.call.to_string();
        let mac: [u8; MAC_LEN] = hex(self.seal.mac(name.as_bytes()));
        let mac = std::str::from_utf8(&mac).unwrap_or_default();
        [mark, &call, "-", mac, name].concat()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::TokenKey;

    const CALL: CallId = CallId { slot: SlotId(7), nonce: 0xfeed };
    const KEY: TokenKey = TokenKey::new([7; 16]);

    fn sealed() -> CallTokens {
        CallTokens { call: CALL, seal: KEY.seal(CALL) }
    }

    #[test]
    fn tags_tell_call_and_side() {
        let tokens = sealed();
        for (text, kind) in [
            (tokens.caller_tag(), TokenKind::CallerTag),
            (tokens.dialog_tag(11), TokenKind::CallerTag),
            (tokens.callee_tag(), TokenKind::CalleeTag),
            (tokens.callee_call_id(), TokenKind::CalleeCallId),
        ] {
            let token = CallToken::from_tag(text.as_bytes()).unwrap();
            assert_eq!((token.call, token.kind), (CALL, kind));
            assert!(tokens.has(&token) && !KEY.is_forged(&token));
        }
        let handed_over = CallToken::handed_over(CALL, Side::Callee);
        let kind = CallToken::from_tag(handed_over.as_bytes()).map(|token| token.kind);
        assert_eq!(kind, Some(TokenKind::HandedOver(Side::Callee)));
        let stateless = CallToken::stateless_tag();
        let stateless = CallToken::from_tag(stateless.as_bytes());
        assert_eq!(stateless.map(|token| token.kind), Some(TokenKind::Stateless));
        assert!(!KEY.is_forged(&stateless.unwrap()));
    }

    #[test]
    fn branches_tell_the_call_and_have_their_suffix_behind_the_first_dot() {
        let tokens = sealed();
        let branch = tokens.branch("y0.00ff");
        let token = CallToken::from_branch(branch.as_bytes()).unwrap();
        assert_eq!((token.call, token.kind), (CALL, TokenKind::Branch));
        assert!(tokens.has(&token));
        assert_eq!(branch.split_once('.').unwrap().1, "y0.00ff");
    }

    #[test]
    fn the_text_of_a_token_is_pinned() {
        assert_eq!(sealed().caller_tag(), "hl0007000000000000feed-6dd4d195d66f3c35a");
        assert_eq!(sealed().branch("i0"), "z9hG4bKhl0007000000000000feed-855bde10f8d3a5af.i0");
    }

    #[test]
    fn no_token_can_be_made_of_another() {
        let tokens = sealed();
        let tag = tokens.caller_tag();
        let (stem, mac) = tag.trim_end_matches('a').split_once('-').unwrap();
        let other = stem.replace("feed", "feee");
        for forged in [
            format!("{stem}-{mac}b"),
            format!("{stem}-{mac}a0"),
            format!("{stem}b"),
            format!("{other}-{mac}a"),
        ] {
            let token = CallToken::from_tag(forged.as_bytes()).unwrap();
            assert!(!tokens.has(&token), "{forged}");
            assert!(KEY.is_forged(&token), "{forged}");
        }
        let branch = format!("z9hG4bK{stem}-{mac}.a");
        assert!(KEY.is_forged(&CallToken::from_branch(branch.as_bytes()).unwrap()));
    }

    #[test]
    fn foreign_tokens_are_not_ours() {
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
            assert_eq!(CallToken::from_tag(text.as_bytes()), None, "{text}");
            assert_eq!(CallToken::from_branch(text.as_bytes()), None, "{text}");
        }
    }
}
