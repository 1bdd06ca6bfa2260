//! Checks topology hiding on the wire: no party may see another party's addresses, software or
//! dialog identifiers (RFC 5853 section 3.1).
//!
//! The checker collects each party's addresses (Via, Contact, Record-Route), branches, Call-IDs,
//! tags and product names (User-Agent, Server), then searches for them in all messages sent to
//! other parties. It knows only the prefix of the engine's call identifiers.
//!
//! Bodies are not checked, because SDP is relayed unchanged. The URIs in identity headers such as
//! From and To, and the contacts of a redirect, are also exempt because they are meant to be
//! relayed.

use std::collections::{BTreeMap, BTreeSet};

use crate::syntax::param;

/// The values collected so far and the parties that they belong to.
#[derive(Clone, Debug, Default)]
pub struct Topology {
    secrets: BTreeMap<String, Secret>,
    /// Tags that several parties choose, and that therefore identify none of them.
    shared_tags: &'static [&'static str],
}

#[derive(Clone, Debug)]
struct Secret {
    whose: BTreeSet<String>,
    what: What,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum What {
    Address,
    Branch,
    CallId,
    Tag,
    Agent,
}

/// Minimum length of a tracked value. Shorter values would match by accident.
const MIN_LENGTH: usize = 5;
/// Prefixes of our branches, and of our tags and Call-IDs.
const OUR_BRANCH: &str = "z9hG4bKhl";
const OUR_PREFIX: &str = "hl";
/// Headers that identify the caller or callee.
const IDENTITIES: [&str; 6] =
    ["From", "To", "P-Asserted-Identity", "P-Preferred-Identity", "Diversion", "History-Info"];
/// Headers whose addresses are meant to be relayed, but which must not leak dialog identifiers.
const REFERENCES: [&str; 2] = ["Refer-To", "Referred-By"];

impl Topology {
    /// Creates a checker that accepts these tags in a message to any party.
    #[must_use]
    pub const fn sharing(shared_tags: &'static [&'static str]) -> Self {
        Self { secrets: BTreeMap::new(), shared_tags }
    }

    /// Records a message received from party `whose`. `ours` is our address as that party sees it.
    pub fn record_received(&mut self, whose: &str, ours: &str, bytes: &[u8]) {
        let Some(message) = Head::parse(bytes) else { return };
        let is_request = !message.start.starts_with("SIP/2.0 ");
        let is_redirection = message.is_redirection();
        let mut learn = |what: What, secret: &str| {
            if secret.len() >= MIN_LENGTH && !ours.contains(secret) && !secret.contains(ours) {
                let secret = self.secrets.entry(secret.to_owned());
                let secret = secret.or_insert(Secret { whose: BTreeSet::new(), what });
                secret.whose.insert(whose.to_owned());
            }
        };
        for (name, value) in &message.fields {
            match *name {
                "Via" => {
                    let branch = param(value, "branch").unwrap_or_default();
                    if !branch.starts_with(OUR_BRANCH) {
                        learn(What::Branch, branch);
                        let host = value.split(' ').nth(1).unwrap_or_default();
                        learn(What::Address, host_of(host));
                    }
                }
                "Contact" if is_redirection => {}
                "Contact" | "Record-Route" => {
                    for uri in value.split(',').filter_map(|value| value.split_once('<')) {
                        let uri = uri.1.split('>').next().unwrap_or_default();
                        let host = uri.split('@').next_back().unwrap_or_default();
                        let host = host.trim_start_matches("sip:").trim_start_matches("sips:");
                        learn(What::Address, host_of(host));
                    }
                }
                "Call-ID" if !value.starts_with(OUR_PREFIX) => learn(What::CallId, value),
                "From" if is_request => learn(What::Tag, own_tag(value)),
                "To" if !is_request => learn(What::Tag, own_tag(value)),
                "User-Agent" | "Server" => learn(What::Agent, value),
                _ => {}
            }
        }
    }

    /// Checks a message sent to party `to` and describes the first leak, if any.
    #[must_use]
    pub fn find_leak(&self, to: &str, bytes: &[u8]) -> Option<String> {
        let message = Head::parse(bytes)?;
        let is_redirection = message.is_redirection();
        for (secret, Secret { whose, what }) in &self.secrets {
            let is_shared = *what == What::Tag && self.shared_tags.contains(&secret.as_str());
            if whose.contains(to) || secret == to || is_shared {
                continue;
            }
            let is_address = *what == What::Address;
            let in_start = contains(message.start, secret);
            let mut fields = message.fields.iter();
            let found = fields.find(|(name, value)| {
                let is_exempt = (is_address && REFERENCES.contains(name))
                    || (is_redirection && *name == "Contact");
                // In an identity header, check only the parameters, such as the tag.
                let is_identity = IDENTITIES.contains(name);
                let value = if is_identity { parameters(value) } else { value };
                !is_exempt && contains(value, secret)
            });
            if in_start || found.is_some() {
                let place = found.map_or("the start line", |(name, _)| name);
                return Some(format!("{what:?} {secret} of {whose:?} leaked to {to} in {place}"));
            }
        }
        None
    }
}

/// The start line and header fields of a message.
struct Head<'a> {
    start: &'a str,
    fields: Vec<(&'a str, &'a str)>,
}

impl<'a> Head<'a> {
    fn is_redirection(&self) -> bool {
        ["SIP/2.0 3", "SIP/2.0 485"].iter().any(|start| self.start.starts_with(start))
    }

    fn parse(bytes: &'a [u8]) -> Option<Self> {
        let end = bytes.windows(4).position(|four| four == b"\r\n\r\n")?;
        let text = std::str::from_utf8(bytes.get(..end)?).ok()?;
        let mut lines = text.split("\r\n");
        let start = lines.next()?;
        let field =
            |line: &'a str| line.split_once(':').map(|(name, value)| (name.trim(), value.trim()));
        Some(Self { start, fields: lines.filter_map(field).collect() })
    }
}

/// Returns whether `text` contains `secret` other than as part of a longer word or number.
fn contains(text: &str, secret: &str) -> bool {
    // Fast path: the sweep calls this about a hundred times per message, and almost nothing
    // matches.
    if text.len() < secret.len() || !(text.contains('%') || text.contains(secret)) {
        return false;
    }
    // Decode the escapes used in URI headers.
    let text = text.replace("%3B", ";").replace("%3D", "=").replace("%40", "@");
    let is_word = |c: char| c.is_ascii_alphanumeric();
    text.match_indices(secret).any(|(at, found)| {
        let before = text.get(..at).and_then(|before| before.chars().next_back());
        let after = text.get(at + found.len()..).and_then(|after| after.chars().next());
        !before.is_some_and(is_word) && !after.is_some_and(is_word)
    })
}

/// Returns the parameters after the URI of a name-addr.
fn parameters(value: &str) -> &str {
    value.rsplit_once('>').map_or("", |(_, parameters)| parameters)
}

fn own_tag(value: &str) -> &str {
    let tag = param(value, "tag").unwrap_or_default();
    if tag.starts_with(OUR_PREFIX) { "" } else { tag }
}

/// Strips the port and parameters.
fn host_of(text: &str) -> &str {
    text.split([':', ';']).next().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    const CALLER_INVITE: &str = "INVITE sip:+49@10.1.0.1 SIP/2.0\r\n\
        Via: SIP/2.0/UDP 10.2.0.9;branch=z9hG4bKproxy\r\n\
        Via: SIP/2.0/UDP 10.2.0.1:5060;branch=z9hG4bKcaller\r\n\
        Record-Route: <sip:10.2.0.9:5060;lr>\r\nFrom: \"A\" <sip:alice@10.2.0.1>;tag=callers\r\n\
        To: <sip:+49@10.1.0.1>\r\nCall-ID: first@leg\r\nCSeq: 1 INVITE\r\n\
        Contact: <sip:alice@10.2.0.7:5062>\r\nUser-Agent: Phone/1.0\r\n\r\nv=0";

    /// Checks an INVITE to the callee that contains the extra header `field`.
    fn leak(field: &str) -> Option<String> {
        let mut topology = Topology::default();
        topology.record_received("caller", "10.1.0.1", CALLER_INVITE.as_bytes());
        let invite = format!(
            "INVITE sip:+49@10.3.0.1 SIP/2.0\r\nVia: SIP/2.0/UDP 10.1.0.1;branch=z9hG4bKhl0.i0\r\n\
             From: \"A\" <sip:alice@10.2.0.1>;tag=hl0b\r\nTo: <sip:+49@10.1.0.1>\r\n\
             Call-ID: hl0c\r\n{field}\r\n\r\no=- 1 1 IN IP4 10.2.0.1"
        );
        assert_eq!(
            topology.find_leak("caller", invite.as_bytes()),
            None,
            "a party may see its own values"
        );
        topology.find_leak("callee", invite.as_bytes())
    }

    #[test]
    fn a_clean_message_passes_and_each_kind_of_leak_is_detected() {
        assert_eq!(leak("X-Other: 110.2.0.1 callersx 10.2.0.11"), None);
        for (field, what) in [
            ("Via: SIP/2.0/UDP 10.2.0.1:5060;branch=z9hG4bKx", "Address 10.2.0.1"),
            ("Via: SIP/2.0/UDP x;branch=z9hG4bKproxy", "Branch z9hG4bKproxy"),
            ("Record-Route: <sip:10.2.0.9;lr>", "Address 10.2.0.9"),
            ("Contact: <sip:10.2.0.7>", "Address 10.2.0.7"),
            ("X-Call: first@leg", "CallId first@leg"),
            ("Refer-To: <sip:c?Replaces=x%3Bto-tag%3Dcallers>", "Tag callers"),
            ("User-Agent: Phone/1.0", "Agent Phone/1.0"),
        ] {
            let found = leak(field).unwrap_or_else(|| panic!("leak not detected: {field}"));
            assert!(found.starts_with(what), "{found}");
        }
    }

    #[test]
    fn a_shared_tag_hides_no_other_leak() {
        let mut topology = Topology::sharing(&["callers"]);
        topology.record_received("caller", "10.1.0.1", CALLER_INVITE.as_bytes());
        assert_eq!(topology.find_leak("callee", b"BYE\r\nX: callers\r\n\r\n"), None);
        assert!(topology.find_leak("callee", b"BYE\r\nX: callers first@leg\r\n\r\n").is_some());
    }
}
