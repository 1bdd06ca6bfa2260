//! Certificates that nodes derive from the cluster key when none are configured.
//!
//! Every holder of the key can derive the same CA and issue itself a certificate. A certificate
//! therefore proves possession of the key without revealing it, but does not prove which node holds
//! it. That requires certificates from `holdline ca`.

use std::error::Error;

use holdline_config::{ClusterKey, NameHash};
use holdline_model::NodeId;
use holdline_transport::{ClientCertificates, TlsIdentity};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, KeyUsagePurpose,
    PKCS_ED25519,
};
use rustls::RootCertStore;
use rustls::pki_types::PrivatePkcs8KeyDer;

use super::authority::{new_key, of_node};
use super::name;
use super::ring::ClusterKeys;
use super::secrets::derive_secret;

/// The name in every derived certificate. It lets a joining node verify a peer before it knows the
/// cluster's ID.
pub(crate) const SHARED_NAME: &str = "member.holdline";

/// Returns a node's certificate, signed by the active key's CA, and trusts the CAs of all accepted
/// keys.
pub(crate) fn identity(
    ring: &ClusterKeys,
    cluster: NameHash,
    node: NodeId,
) -> Result<TlsIdentity, Box<dyn Error + Send + Sync>> {
    let mut roots = RootCertStore::empty();
    for key in ring.accepted() {
        let (params, pair) = authority(key, NODES)?;
        roots.add(params.self_signed(&pair)?.der().clone())?;
    }
    let (params, pair) = authority(ring.active(), NODES)?;
    let issuer = Issuer::new(params, pair);
    let names =
        vec![SHARED_NAME.to_owned(), name::of_cluster(cluster), name::of_node(cluster, node)];
    // The default validity, 1975 to 4096, makes the certificate last as long as the key.
    let params = of_node(names, &format!("holdline node {node}"))?;
    let key = new_key()?;
    let certificate = params.signed_by(&key, &issuer)?;
    Ok(TlsIdentity {
        chain: vec![certificate.der().clone()],
        key: PrivatePkcs8KeyDer::from(key.serialize_der()).into(),
        roots,
        clients: ClientCertificates::Required,
    })
}

/// Returns the admin port's certificate and its CA in PEM format. That CA is separate, so it cannot
/// authenticate cluster members.
pub fn admin_identity(
    key: &ClusterKey,
    names: Vec<String>,
) -> Result<(TlsIdentity, String), rcgen::Error> {
    let (params, pair) = authority(key, ADMIN_PORTS)?;
    let pem = params.self_signed(&pair)?.pem();
    let key = new_key()?;
    let certificate =
        of_node(names, "holdline admin API")?.signed_by(&key, &Issuer::new(params, pair))?;
    let identity = TlsIdentity {
        chain: vec![certificate.der().clone()],
        key: PrivatePkcs8KeyDer::from(key.serialize_der()).into(),
        roots: RootCertStore::empty(),
        clients: ClientCertificates::Pinned,
    };
    Ok((identity, pem))
}

/// What a derived CA is for.
struct Purpose {
    /// The label from which its key is derived.
    label: &'static str,
    common_name: &'static str,
}

/// Derives a CA from a cluster key.
fn authority(
    key: &ClusterKey,
    purpose: Purpose,
) -> Result<(CertificateParams, KeyPair), rcgen::Error> {
    let Purpose { label, common_name } = purpose;
    let der = derive_private_key(key, label);
    let pair = KeyPair::from_pkcs8_der_and_sign_algo(&der, &PKCS_ED25519)?;
    let mut params = CertificateParams::default();
    // The key ID in the name distinguishes the CAs of the old and the new key.
    params.distinguished_name.push(DnType::CommonName, format!("{common_name} {}", key.id()));
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    Ok((params, pair))
}

/// Derives an Ed25519 key that changes with each key rotation.
pub(crate) fn derive_private_key(key: &ClusterKey, label: &str) -> PrivatePkcs8KeyDer<'static> {
    [ED25519_PKCS8, derive_secret(key.link(), label).as_slice()].concat().into()
}

const NODES: Purpose = Purpose { label: "holdline node authority v1", common_name: "holdline key" };
const ADMIN_PORTS: Purpose =
    Purpose { label: "holdline admin authority v1", common_name: "holdline admin authority" };

/// The PKCS #8 prefix of a 32-byte Ed25519 private key (RFC 8410, section 7).
const ED25519_PKCS8: &[u8] = &[
    0x30, 0x2e, 0x02, 0x01, 0x00, 0x30, 0x05, 0x06, 0x03, 0x2b, 0x65, 0x70, 0x04, 0x22, 0x04, 0x20,
];
