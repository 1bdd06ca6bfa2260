//! The identity of a peer node, taken from its TLS certificate.

use crate::NodeId;

/// The node named by the certificate of a connection. The RPC server attaches it to each request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CertifiedNode(pub NodeId);

impl CertifiedNode {
    /// Returns the node named by the certificate if it differs from `from`, the claimed sender.
    /// Returns `None` if they match or if there is no certificate.
    #[must_use]
    pub fn other_than(shown: Option<Self>, from: NodeId) -> Option<NodeId> {
        shown.map(|shown| shown.0).filter(|node| *node != from)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_authenticates_only_its_own_node() {
        assert_eq!(CertifiedNode::other_than(Some(CertifiedNode(NodeId(2))), NodeId(2)), None);
        assert_eq!(
            CertifiedNode::other_than(Some(CertifiedNode(NodeId(2))), NodeId(1)),
            Some(NodeId(2))
        );
        let none = CertifiedNode::other_than(None, NodeId(1));
        assert_eq!(none, None, "without a certificate there is nothing to contradict");
    }
}
