//! The identifier of a probe. It is carried in the Via branch, so that the node that sent the probe
//! can tell its response from responses that belong to calls.

use std::fmt;

use holdline_model::NodeId;
use holdline_sip::message::{Message, Method};

/// Identifies one probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ProbeId {
    /// The node that sent the probe.
    pub node: NodeId,
    /// A random number chosen by that node.
    pub number: u64,
}

/// Prefix of a probe's branch. It cannot match a call's branch, which continues with hex digits.
const MARK: &str = "z9hG4bKhlprobe";

impl ProbeId {
    /// Parses a Via branch. Returns `None` if the branch does not belong to a probe.
    #[must_use]
    pub fn from_branch(branch: &str) -> Option<Self> {
        let (node, number) = branch.strip_prefix(MARK)?.split_once('.')?;
        let node = NodeId(node.parse().ok()?);
        Some(Self { node, number: u64::from_str_radix(number, 16).ok()? })
    }

    /// Returns true if `message` is a response to this probe.
    #[must_use]
    pub fn matches_response(&self, message: &Message) -> bool {
        let is_response = message.status().is_some() && *message.method() == Method::Options;
        is_response && message.call_id() == self.call_id()
    }

    #[must_use]
    pub fn call_id(&self) -> String {
        format!("probe{}.{:016x}", self.node, self.number)
    }
}

/// Formats the Via branch.
impl fmt::Display for ProbeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{MARK}{}.{:016x}", self.node, self.number)
    }
}

#[cfg(test)]
mod tests {
    use holdline_model::CallIdentifier;

    use super::*;

    #[test]
    fn a_branch_identifies_the_probe_and_matches_no_call() {
        let id = ProbeId { node: NodeId(3), number: 0xfeed };
        assert_eq!(ProbeId::from_branch(&id.to_string()), Some(id));
        assert_eq!(CallIdentifier::from_branch(id.to_string().as_bytes()), None);
        for other in ["z9hG4bKhlprobe", "z9hG4bKhlprobe3", "z9hG4bKhlprobex.1", "z9hG4bK3.1"] {
            assert_eq!(ProbeId::from_branch(other), None);
        }
    }
}
