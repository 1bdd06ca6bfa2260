//! Certificates that nodes make for themselves out of the cluster's key, where none are configured.
//!
//! Whoever has the key can make the same authority from it, and with that a certificate for itself: so a
//! certificate proves that its holder has the key, and the key itself never leaves a node. It does not prove
//! which node that is; for that there are certificates by hand (`holdline ca`).

use std::error::Error;

use hmac::{Hmac, Mac};
use holdline_config::ClusterKey;
use holdline_model::{ClusterId, NodeId};
use holdline_transport::{ClientCertificates, TlsIdentity};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, KeyUsagePurpose,
    PKCS_ED25519,
};
use rustls::RootCertStore;
use rustls::pki_types::PrivatePkcs8KeyDer;
use sha2::Sha256;

use super::authority::of_node;
use super::name;
use super::ring::ClusterKeys;

/// The name that all such certificates have, whatever node and cluster they are for: what is asked for by
/// a node that does not know yet which cluster it joins.
pub(super) const COMMON_NAME: &str = "kin.holdline";

/// What a node shows, and whom it trusts: who has one of the ring's keys.
pub(super) fn identity(
    ring: &ClusterKeys,
    cluster: ClusterId,
    node: NodeId,
) -> Result<TlsIdentity, Box<dyn Error + Send + Sync>> {
    let mut roots = RootCertStore::empty();
    for key in ring.accepted() {
        let (params, pair) = authority(key, NODES)?;
        roots.add(params.self_signed(&pair)?.der().clone())?;
    }
    let (params, pair) = authority(ring.active(), NODES)?;
    let issuer = Issuer::new(params, pair);
    let names = vec![COMMON_NAME.to_owned(), name::of_cluster(cluster), name::of_node(cluster, node)];
    // It lasts as long as the key: from 1975 to 4096.
    let params = of_node(names, &format!("holdline node {node}"))?;
    let key = KeyPair::generate()?;
    let certificate = params.signed_by(&key, &issuer)?;
    Ok(TlsIdentity {
        chain: vec![certificate.der().clone()],
        key: PrivatePkcs8KeyDer::from(key.serialize_der()).into(),
        roots,
        clients: ClientCertificates::Required,
    })
}

/// What a node shows on its admin port, and in PEM the authority by which clients know it. That is one of its own:
/// it vouches for no member.
pub(crate) fn admin_identity(
    key: &ClusterKey,
    names: Vec<String>,
) -> Result<(TlsIdentity, String), rcgen::Error> {
    let (params, pair) = authority(key, ADMIN_PORTS)?;
    let pem = params.self_signed(&pair)?.pem();
    let key = KeyPair::generate()?;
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

/// The authority that follows from a key.
fn authority(
    key: &ClusterKey,
    (label, common_name): (&str, &str),
) -> Result<(CertificateParams, KeyPair), rcgen::Error> {
    let mac = <Hmac<Sha256> as Mac>::new_from_slice(key.link()).expect("HMAC takes any key");
    let seed = mac.chain_update(label).finalize().into_bytes();
    let der = PrivatePkcs8KeyDer::from([ED25519_PKCS8, seed.as_slice()].concat());
    let pair = KeyPair::from_pkcs8_der_and_sign_algo(&der, &PKCS_ED25519)?;
    let mut params = CertificateParams::default();
    // By their names the authorities of an old and a new key are told apart.
    params.distinguished_name.push(DnType::CommonName, format!("{common_name} {}", key.id()));
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    Ok((params, pair))
}

/// The two authorities: the label by which each is derived, and what it is called.
const NODES: (&str, &str) = ("holdline node authority v1", "holdline key");
const ADMIN_PORTS: (&str, &str) = ("holdline admin authority v1", "holdline admin authority");

/// What stands before the 32 bytes of a private key of Ed25519 in PKCS #8 (RFC 8410, section 7).
const ED25519_PKCS8: &[u8] = &[
    0x30, 0x2e, 0x02, 0x01, 0x00, 0x30, 0x05, 0x06, 0x03, 0x2b, 0x65, 0x70, 0x04, 0x22, 0x04, 0x20,
];
