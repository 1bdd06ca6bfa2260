//! Our SDES keys, ICE credentials and DTLS certificates, which every node derives instead of storing
//! them.

use std::net::SocketAddr;

use hmac::{Hmac, KeyInit as _, Mac as _};
use holdline_model::media::{
    CertificateSeed, Fingerprint, IceCredentials, MediaSecret, Secret, SrtpKeys, SrtpSuite,
};
use holdline_model::{CallRecord, LegId};
use sha2::Sha256;

/// What all nodes of a cluster need to describe their side of a call.
#[derive(Clone, Debug)]
pub struct MediaKeys {
    /// The secret from which the keys of each stream derive.
    pub secret: MediaSecret,
    /// Returns the fingerprint of the certificate that the relay makes from a seed. It is pure, and
    /// costs about as much as two ECDSA signatures.
    pub fingerprint: fn(&CertificateSeed) -> Fingerprint,
}

impl Default for MediaKeys {
    fn default() -> Self {
        Self { secret: MediaSecret::default(), fingerprint: |_| Fingerprint::default() }
    }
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
        let suite = SrtpSuite::AesCm128HmacSha1_80;
        let from = |anchor: SocketAddr| {
            keys.derive(&format!("tunnel {anchor}"))[..suite.master_bytes()].to_vec()
        };
        SrtpKeys::new(suite, from(here), from(there))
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
    /// Returns the master key and salt of the packets that we send. Each suite has its own (RFC 4568
    /// section 6.1).
    pub(crate) fn sdes(&self, suite: SrtpSuite) -> Vec<u8> {
        let halves = [0, 1].map(|half| self.derive(&format!("sdes {} {half}", suite as u8)));
        halves.into_iter().flatten().take(suite.master_bytes()).collect()
    }

    /// Returns the seed of our certificate, which all streams of the leg share.
    pub(crate) fn certificate(&self) -> CertificateSeed {
        Secret(Self { stream: 0, ..*self }.derive("certificate"))
    }

    pub(crate) fn fingerprint(&self) -> Fingerprint {
        (self.keys.fingerprint)(&self.certificate())
    }

    /// Returns our credentials. They change with the anchor, which restarts ICE (RFC 8839 section
    /// 4.4.1.1.1). A peer that has rejected a move still has the right ones when the call returns.
    pub(crate) fn ice(&self, anchor: SocketAddr) -> IceCredentials {
        let bytes = self.derive(&format!("ice {anchor}"));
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
