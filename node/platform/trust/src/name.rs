//! The DNS names that identify a cluster and a node in a certificate.
//!
//! The cluster name is `c<name hash in hexadecimal>.holdline`, and is verified on outgoing
//! connections. The node name is `node-<node ID>.` followed by the cluster name.

use std::path::Path;

use holdline_config::NameHash;
use holdline_model::NodeId;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;

/// The identity in a node certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CertificateName {
    pub cluster: NameHash,
    pub node: NodeId,
}

/// Returns the name that all nodes of a cluster share.
#[must_use]
pub(crate) fn of_cluster(cluster: NameHash) -> String {
    format!("c{:016x}.holdline", cluster.0)
}

/// Returns the name of one node.
#[must_use]
pub(crate) fn of_node(cluster: NameHash, node: NodeId) -> String {
    format!("node-{}.{}", node.0, of_cluster(cluster))
}

/// Returns the identity in a DER certificate, or `None` if it names no node.
#[must_use]
pub(crate) fn of_certificate(der: &[u8]) -> Option<CertificateName> {
    let der = CertificateDer::from(der);
    let certificate = webpki::EndEntityCert::try_from(&der).ok()?;
    certificate.valid_dns_names().find_map(parse)
}

/// Returns the identity in a PEM file, or `None` if the file is unreadable or names no node.
#[must_use]
pub fn of_file(path: &Path) -> Option<CertificateName> {
    of_certificate(&CertificateDer::from_pem_file(path).ok()?)
}

fn parse(name: &str) -> Option<CertificateName> {
    let (node, rest) = name.strip_prefix("node-")?.split_once('.')?;
    let cluster = rest.strip_prefix('c')?.strip_suffix(".holdline")?;
    let node = NodeId(node.parse().ok()?);
    let cluster = NameHash(u64::from_str_radix(cluster, 16).ok()?);
    // Accept only the canonical spelling.
    (of_node(cluster, node) == name).then_some(CertificateName { cluster, node })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_only_canonical_names() {
        let cluster = NameHash(0xbeef);
        let node = NodeId(4);
        assert_eq!(of_node(cluster, node), "node-4.c000000000000beef.holdline");
        assert_eq!(parse(&of_node(cluster, node)), Some(CertificateName { cluster, node }));
        for odd in [
            "c000000000000beef.holdline",
            "node-4.cbeef.holdline",
            "node-04.c000000000000beef.holdline",
            "node-4.c000000000000beef.example",
            "node-.c000000000000beef.holdline",
            "node-4.c000000000000BEEF.holdline",
        ] {
            assert_eq!(parse(odd), None, "{odd}");
        }
    }
}
