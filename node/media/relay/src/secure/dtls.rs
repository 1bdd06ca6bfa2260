//! A DTLS 1.2 handshake that yields SRTP keys (RFC 5763, RFC 5764).
//!
//! Both sides present a certificate. The peer's is trusted only for the fingerprint in its SDP.

#[cfg(test)]
mod tests;

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Instant;

use holdline_types::media::{Fingerprint, SrtpKeys, SrtpSuite};
use rtc_dtls::cipher_suite::CipherSuiteId;
use rtc_dtls::config::{ClientAuthType, ConfigBuilder, VerifyPeerCertificateFn};
use rtc_dtls::crypto_provider::providers::RingProvider;
use rtc_dtls::endpoint::{Endpoint, EndpointEvent};
use rtc_dtls::extension::extension_use_srtp::SrtpProtectionProfile;
use rtc_shared::TransportProtocol;
use rtc_shared::error::Error;

use super::identity::has_fingerprint;
use super::{Identity, SecureError};

/// The library tells associations apart by address. We have one, whose real address may change.
const PEER: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 1);

/// The SRTP profiles in order of preference (RFC 5764 section 4.1.2, RFC 7714 section 14.2). As the
/// server, we follow the client's order.
const PROFILES: [(SrtpProtectionProfile, SrtpSuite); 4] = [
    (SrtpProtectionProfile::Srtp_Aead_Aes_256_Gcm, SrtpSuite::AeadAes256Gcm),
    (SrtpProtectionProfile::Srtp_Aead_Aes_128_Gcm, SrtpSuite::AeadAes128Gcm),
    (SrtpProtectionProfile::Srtp_Aes128_Cm_Hmac_Sha1_80, SrtpSuite::AesCm128HmacSha1_80),
    (SrtpProtectionProfile::Srtp_Aes128_Cm_Hmac_Sha1_32, SrtpSuite::AesCm128HmacSha1_32),
];

/// The RSA suite is for a server with an RSA certificate.
const CIPHER_SUITES: [CipherSuiteId; 2] = [
    CipherSuiteId::Tls_Ecdhe_Ecdsa_With_Aes_128_Gcm_Sha256,
    CipherSuiteId::Tls_Ecdhe_Rsa_With_Aes_128_Gcm_Sha256,
];

/// One handshake. Drain [`Self::poll_transmit`] after every call, even after an error.
///
/// An error means that the handshake has failed, and that another attempt needs a new `Dtls`.
pub(crate) struct Dtls {
    endpoint: Endpoint,
    is_complete: bool,
    keys: Option<SrtpKeys>,
}

impl Dtls {
    /// A client sends its first flight at once. A server waits without a timer.
    pub(crate) fn new(
        identity: &Identity,
        is_client: bool,
        peer: Fingerprint,
        now: Instant,
    ) -> Result<Self, SecureError> {
        let verify: VerifyPeerCertificateFn = Arc::new(move |chain, _| match chain.first() {
            Some(certificate) if has_fingerprint(certificate, &peer) => Ok(()),
            _ => Err(Error::Other("the certificate does not match the fingerprint".into())),
        });
        let config = ConfigBuilder::default()
            .with_crypto_provider(Arc::new(RingProvider::new()))
            .with_certificates(vec![identity.certificate.clone()])
            .with_cipher_suites(CIPHER_SUITES.to_vec())
            .with_srtp_protection_profiles(PROFILES.map(|profile| profile.0).to_vec())
            .with_client_auth(ClientAuthType::RequireAnyClientCert)
            // This skips only the chain of authorities. Signatures are checked, and so is `verify`.
            .with_insecure_skip_verify(true)
            .with_verify_peer_certificate(Some(verify))
            .build(is_client, None);
        let config = Arc::new(config.map_err(failed)?);
        let mut endpoint = Endpoint::new(PEER, TransportProtocol::UDP, None);
        if is_client {
            endpoint.connect(now, PEER, config, None).map_err(failed)?;
        } else {
            endpoint.set_server_config(Some(config));
        }
        Ok(Self { endpoint, is_complete: false, keys: None })
    }

    /// Processes a datagram. After the handshake it never fails, and repeats a lost last flight.
    pub(crate) fn handle(&mut self, now: Instant, datagram: &[u8]) -> Result<(), SecureError> {
        let events = match self.endpoint.read(now, PEER, None, datagram.into()) {
            _ if self.is_complete => return Ok(()),
            // RFC 6347 section 4.1.2.7: invalid records are discarded.
            Err(Error::ErrInvalidPacketLength) => return Ok(()),
            events => events.map_err(failed)?,
        };
        if events.iter().any(|event| matches!(event, EndpointEvent::PeerClosed)) {
            return Err(failed("the peer has closed the association"));
        }
        if events.iter().any(|event| matches!(event, EndpointEvent::HandshakeComplete)) {
            self.keys = Some(self.export()?);
            self.is_complete = true;
            self.endpoint.set_server_config(None);
        }
        Ok(())
    }

    pub(crate) fn poll_transmit(&mut self) -> Option<Vec<u8>> {
        self.endpoint.poll_transmit().map(|transmit| transmit.message.into())
    }

    pub(crate) fn next_timer(&self) -> Option<Instant> {
        self.endpoint.poll_timeout(&PEER).filter(|_| !self.is_complete)
    }

    /// Repeats an unanswered flight every second, and fails after seven repetitions.
    pub(crate) fn tick(&mut self, now: Instant) -> Result<(), SecureError> {
        if self.next_timer().is_some_and(|at| at <= now) {
            self.endpoint.handle_timeout(PEER, now).map_err(failed)?;
        }
        Ok(())
    }

    /// Returns the keys once, after the peer has proved that it owns the expected certificate.
    pub(crate) fn take_keys(&mut self) -> Option<SrtpKeys> {
        self.keys.take()
    }

    /// RFC 5764 section 4.2.
    fn export(&self) -> Result<SrtpKeys, SecureError> {
        let state = self.endpoint.get_connection_state(PEER);
        let state = state.ok_or_else(|| failed("the association has ended"))?;
        let profile = state.srtp_protection_profile();
        let (_, suite) = PROFILES
            .into_iter()
            .find(|known| known.0 == profile)
            .ok_or_else(|| failed("the peer has not negotiated SRTP"))?;
        let length = 2 * suite.master_bytes();
        let material =
            state.export_keying_material("EXTRACTOR-dtls_srtp", &[], length).map_err(failed)?;
        let (keys, salts) = material.as_ref().split_at(2 * suite.key_bytes());
        let (client_key, server_key) = keys.split_at(suite.key_bytes());
        let (client_salt, server_salt) = salts.split_at(salts.len() / 2);
        let client = [client_key, client_salt].concat();
        let server = [server_key, server_salt].concat();
        let (local, remote) = if state.is_client() { (client, server) } else { (server, client) };
        Ok(SrtpKeys::new(suite, local, remote))
    }
}

impl fmt::Debug for Dtls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Dtls").field("is_complete", &self.is_complete).finish_non_exhaustive()
    }
}

fn failed(error: impl fmt::Display) -> SecureError {
    SecureError::Handshake(error.to_string())
}
