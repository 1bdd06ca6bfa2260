//! Our SDES keys and ICE credentials, which every node derives instead of storing them.

use std::net::SocketAddr;

use hmac::{Hmac, Mac as _};
use holdline_model::media::{
    Fingerprint, IceCredentials, MediaSecret, Secret, SrtpKeys, SrtpSuite,
};
use holdline_model::{CallRecord, LegId};
use sha2::Sha256;

/// The length of an SRTP master key and its salt (RFC 4568 section 6.2).
pub(crate) const SDES_KEY_BYTES: usize = 30;

/// What all nodes of a cluster need to describe their side of a call.
#[derive(Clone, Debug, Default)]
pub struct MediaKeys {
    /// The secret from which the keys of each stream derive.
    pub secret: MediaSecret,
    /// The fingerprint of the cluster's DTLS certificate.
    pub fingerprint: Fingerprint,
}

impl MediaKeys {
    /// Returns the keys of the tunnel between a call's relays at two anchors, for the one `here`.
    pub(crate) fn tunnel(
        &self,
        record: &CallRecord,
        here: SocketAddr,
        there: SocketAddr,
    ) -> SrtpKeys {
        let keys = StreamKeys { keys: self, record, leg: LegId::Inbound, stream: 0 };
        let from = |anchor: SocketAddr| {
            Secret(keys.derive(&format!("tunnel {anchor}"))[..SDES_KEY_BYTES].to_vec())
        };
        SrtpKeys { suite: SrtpSuite::AesCm128HmacSha1_80, local: from(here), remote: from(there) }
    }
}

/// The keys of one stream of one leg.
pub(crate) struct StreamKeys<'a> {
    pub(crate) keys: &'a MediaKeys,
    pub(crate) record: &'a CallRecord,
    pub(crate) leg: LegId,
    pub(crate) stream: usize,
}

impl StreamKeys<'_> {
    /// Returns the master key and salt of the packets that we send.
    pub(crate) fn sdes(&self) -> Vec<u8> {
        self.derive("sdes").into_iter().take(SDES_KEY_BYTES).collect()
    }

    /// Returns our credentials. They change with the anchor, which restarts ICE (RFC 8839 section
    /// 4.4.1.1.1). A peer that has rejected a move still has the right ones when the call returns.
    pub(crate) fn ice(&self) -> IceCredentials {
        let anchor = self.record.media.as_ref().map(|media| media.anchor.to_string());
        let bytes = self.derive(&format!("ice {}", anchor.unwrap_or_default()));
        IceCredentials {
            ufrag: hex::encode(&bytes[..4]),
            password: Secret(hex::encode(&bytes[16..])),
        }
    }

    fn derive(&self, purpose: &str) -> [u8; 32] {
        let Self { keys, record, leg, stream } = self;
        let mut mac =
            Hmac::<Sha256>::new_from_slice(&keys.secret.0).expect("HMAC takes keys of any length");
        let call = record.call;
        let at = record.admission.at.0;
        mac.update(format!("sdp {call} {at} {leg} {stream} {purpose}").as_bytes());
        mac.finalize().into_bytes().into()
    }
}
