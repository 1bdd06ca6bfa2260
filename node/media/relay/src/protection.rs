//! The keys of one endpoint, and the DTLS handshakes that produce them (RFC 5764).
//!
//! **Invariant:** the SRTP context and the [`Numbering`] are replaced together, so no two contexts
//! send with the same SSRC (ADR 18).
//!
//! **Invariant:** the keys of a handshake are used only once they have been committed.

use std::time::{Duration, Instant};

use holdline_types::media::{
    CertificateSeed, DtlsKeys, ExportedKeys, Fingerprint, Security, SrtpKeys,
};

use crate::budget::Budget;
use crate::context::{Context, Dropped};
use crate::numbering::Numbering;
use crate::rtp::{Protocol, u32_at};
use crate::secure::{Dtls, Identity, SecureError, Srtp};

/// After this many consecutive packets that cannot be encrypted, their source gets a new SSRC.
const MAX_FAILURES: u8 = 3;
/// A handshake that takes longer is abandoned. A client then starts another.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// How soon keys are reported again if they have not been committed.
const REPEAT: Duration = Duration::from_secs(1);
/// The time from a failed handshake to the next.
const RETRY: Duration = Duration::from_secs(1);
const HANDSHAKE_BURST: u32 = 2;
const RECORDS_PER_SECOND: u32 = 50;

enum Cipher {
    Plain,
    Blocked,
    Srtp(Box<Srtp>, SrtpKeys),
}

impl Cipher {
    fn srtp(keys: &SrtpKeys) -> Self {
        Srtp::new(keys).map_or(Self::Blocked, |srtp| Self::Srtp(Box::new(srtp), keys.clone()))
    }
}

pub(crate) struct Protection {
    cipher: Cipher,
    failures: u8,
    pub(crate) numbering: Numbering,
    pub(crate) keying: Option<Box<Keying>>,
}

impl Protection {
    pub(crate) const fn new() -> Self {
        Self { cipher: Cipher::Blocked, failures: 0, numbering: Numbering::new(true), keying: None }
    }

    pub(crate) fn update(
        &mut self,
        cx: &Context,
        security: &Security,
        committed: Option<&DtlsKeys>,
    ) {
        let keying = self.keying.take();
        match security {
            Security::Plain if self.is_plain() => {}
            Security::Plain => self.replace(Cipher::Plain),
            Security::Blocked => self.replace(Cipher::Blocked),
            Security::Sdes(keys) => self.install(keys),
            Security::Dtls { is_client, peer, certificate } => {
                let mut keying =
                    keying.filter(|keying| keying.peer == *peer).unwrap_or_else(|| {
                        self.replace(Cipher::Blocked);
                        Box::new(Keying::new(cx.now, *certificate, *is_client, peer.clone()))
                    });
                if let Some(keys) = keying.update(*is_client, committed) {
                    self.install(keys);
                }
                self.keying = Some(keying);
            }
        }
    }

    fn replace(&mut self, cipher: Cipher) {
        self.cipher = cipher;
        self.numbering = Numbering::new(!self.is_plain());
    }

    fn install(&mut self, keys: &SrtpKeys) {
        match &mut self.cipher {
            Cipher::Srtp(_, active) if active == keys => {}
            Cipher::Srtp(srtp, active) => {
                let mut result = srtp.update(keys);
                let is_new_key = (active.suite, &active.local) != (keys.suite, &keys.local);
                // A peer with a new key may have a new context for our packets too, which assumes a
                // rollover counter of zero (RFC 4568 section 7.1.4).
                if is_new_key || srtp.has_rolled_over() {
                    result = result.and(srtp.restart_outbound(keys));
                    self.numbering = Numbering::new(true);
                }
                *active = keys.clone();
                if result.is_err() {
                    self.replace(Cipher::Blocked);
                }
            }
            _ => self.replace(Cipher::srtp(keys)),
        }
    }

    pub(crate) const fn is_plain(&self) -> bool {
        matches!(self.cipher, Cipher::Plain)
    }

    pub(crate) const fn is_blocked(&self) -> bool {
        matches!(self.cipher, Cipher::Blocked)
    }

    pub(crate) fn uses_replaced_key(&self) -> bool {
        matches!(&self.cipher, Cipher::Srtp(srtp, _) if srtp.uses_replaced_key())
    }

    pub(crate) fn decrypt(
        &mut self,
        protocol: Protocol,
        packet: &mut Vec<u8>,
    ) -> Result<(), Dropped> {
        let result = match (&mut self.cipher, protocol) {
            (Cipher::Plain, _) => Ok(()),
            (Cipher::Srtp(srtp, _), Protocol::Rtp) => srtp.unprotect_rtp(packet),
            (Cipher::Srtp(srtp, _), Protocol::Rtcp) => srtp.unprotect_rtcp(packet),
            _ => return Err(Dropped::NoKeys),
        };
        result.map_err(|_| Dropped::Unauthenticated)
    }

    /// Encrypts a packet whose SSRC comes from `self.numbering`.
    pub(crate) fn encrypt(
        &mut self,
        protocol: Protocol,
        packet: &mut Vec<u8>,
    ) -> Result<(), Dropped> {
        let Cipher::Srtp(srtp, keys) = &mut self.cipher else {
            return if self.is_plain() { Ok(()) } else { Err(Dropped::NoKeys) };
        };
        let result = match protocol {
            Protocol::Rtp => srtp.protect_rtp(packet).map(|()| self.failures = 0),
            Protocol::Rtcp => srtp.protect_rtcp(packet),
            _ => return Err(Dropped::NoKeys),
        };
        match result {
            Ok(()) => Ok(()),
            Err(SecureError::IndexUsed) => {
                self.failures = (self.failures + 1) % MAX_FAILURES;
                if self.failures == 0 {
                    self.numbering.forget(u32_at(packet, 8).unwrap_or_default());
                }
                Err(Dropped::Duplicate)
            }
            // A context never forgets an SSRC, so a full one is replaced, as at a takeover.
            Err(SecureError::TooManySources) => {
                if srtp.restart_outbound(keys).is_ok() {
                    self.numbering = Numbering::new(true);
                }
                Err(Dropped::NoKeys)
            }
            Err(_) => Err(Dropped::Malformed),
        }
    }
}

/// The DTLS state for one certificate of the peer.
pub(crate) struct Keying {
    certificate: CertificateSeed,
    is_client: bool,
    peer: Fingerprint,
    /// It is kept after it has completed, because its last flight may need to be retransmitted.
    handshake: Option<Handshake>,
    /// Whether committed keys are in use.
    has_keys: bool,
    /// The keys that are not yet committed, and when they are reported next.
    uncommitted: Option<(DtlsKeys, Instant)>,
    handshakes: Budget,
    records: Budget,
}

struct Handshake {
    dtls: Option<Dtls>,
    /// A failed handshake only sends its alert, and waits for its deadline.
    has_failed: bool,
    /// The random value of the peer's ClientHello, if we are the server.
    random: Option<[u8; 32]>,
    /// `None` once it has completed.
    deadline: Option<Instant>,
}

impl Handshake {
    fn step(&mut self, now: Instant, step: impl FnOnce(&mut Dtls) -> Result<(), SecureError>) {
        if !self.has_failed && self.dtls.as_mut().is_some_and(|dtls| step(dtls).is_err()) {
            self.has_failed = true;
            self.deadline = Some(now + RETRY);
        }
    }

    fn next_timer(&self) -> Option<Instant> {
        let retransmission =
            self.dtls.as_ref().filter(|_| !self.has_failed).and_then(Dtls::next_timer);
        [self.deadline, retransmission].into_iter().flatten().min()
    }
}

/// Returns the random value of a datagram that begins a ClientHello (RFC 6347 section 4.2.2).
fn client_random(datagram: &[u8]) -> Option<[u8; 32]> {
    let (record, message) = datagram.split_first_chunk::<13>()?;
    let (header, body) = message.split_first_chunk::<12>()?;
    let is_handshake_in_epoch_0 = matches!(record, [22, _, _, 0, 0, ..]);
    let is_first_fragment = matches!(header, [1, .., 0, 0, 0, _, _, _]);
    body.get(2..)?.first_chunk().copied().filter(|_| is_handshake_in_epoch_0 && is_first_fragment)
}

impl Keying {
    fn new(now: Instant, certificate: CertificateSeed, is_client: bool, peer: Fingerprint) -> Self {
        Self {
            certificate,
            is_client,
            peer,
            handshake: None,
            has_keys: false,
            uncommitted: None,
            handshakes: Budget::new(now, 1, HANDSHAKE_BURST),
            records: Budget::new(now, RECORDS_PER_SECOND, RECORDS_PER_SECOND),
        }
    }

    /// Returns the committed keys if they are for this certificate.
    fn update<'a>(&mut self, is_client: bool, keys: Option<&'a DtlsKeys>) -> Option<&'a SrtpKeys> {
        if std::mem::replace(&mut self.is_client, is_client) != is_client {
            self.handshake.take_if(|handshake| handshake.deadline.is_some());
        }
        let keys = keys.filter(|keys| keys.peer == self.peer)?;
        self.uncommitted.take_if(|uncommitted| uncommitted.0 == *keys);
        let ExportedKeys::Plaintext(srtp) = &keys.srtp else { return None };
        self.has_keys = true;
        Some(srtp)
    }

    /// Starts a handshake: as the server if there is a ClientHello, and otherwise as the client.
    fn start(&mut self, cx: &Context, random: Option<[u8; 32]>) {
        // One that cannot be set up runs into its deadline, which spaces the attempts.
        let dtls = Identity::new(&self.certificate)
            .and_then(|identity| Dtls::new(&identity, random.is_none(), self.peer.clone(), cx.now))
            .ok();
        self.handshake = Some(Handshake {
            dtls,
            has_failed: false,
            random,
            deadline: Some(cx.now + HANDSHAKE_TIMEOUT),
        });
    }

    /// Handles a datagram from a trusted source. The active keys outlast a new handshake.
    pub(crate) fn handle(&mut self, cx: &Context, datagram: &[u8]) -> Result<(), Dropped> {
        if !self.records.take(cx.now) {
            return Err(Dropped::RateLimit);
        }
        let random = client_random(datagram);
        let is_new = random.is_some()
            && random != self.handshake.as_ref().and_then(|handshake| handshake.random);
        if is_new && (!self.is_client || self.has_keys) {
            if !self.handshakes.take(cx.now) {
                return Err(Dropped::RateLimit);
            }
            self.start(cx, random);
        }
        let handshake = self.handshake.as_mut().ok_or(Dropped::NoKeys)?;
        handshake.step(cx.now, |dtls| dtls.handle(cx.now, datagram));
        Ok(())
    }

    /// Runs the timers, and returns the keys if it is time to report them.
    pub(crate) fn tick(&mut self, cx: &Context, has_destination: bool) -> Option<DtlsKeys> {
        self.handshake
            .take_if(|handshake| handshake.deadline.is_some_and(|deadline| deadline <= cx.now));
        if self.is_client && has_destination && self.handshake.is_none() && !self.has_keys {
            self.start(cx, None);
        }
        if let Some(handshake) = &mut self.handshake {
            handshake.step(cx.now, |dtls| dtls.tick(cx.now));
            if let Some(keys) = handshake.dtls.as_mut().and_then(Dtls::take_keys) {
                handshake.deadline = None;
                let srtp = ExportedKeys::Plaintext(keys);
                self.uncommitted = Some((DtlsKeys { peer: self.peer.clone(), srtp }, cx.now));
            }
        }
        let (keys, due) =
            self.uncommitted.as_mut().filter(|uncommitted| uncommitted.1 <= cx.now)?;
        *due = cx.now + REPEAT;
        Some(keys.clone())
    }

    pub(crate) fn poll_transmit(&mut self) -> Option<Vec<u8>> {
        self.handshake.as_mut()?.dtls.as_mut()?.poll_transmit()
    }

    pub(crate) fn next_timer(&self) -> Option<Instant> {
        let handshake = self.handshake.as_ref().and_then(Handshake::next_timer);
        let report = self.uncommitted.as_ref().map(|uncommitted| uncommitted.1);
        [handshake, report].into_iter().flatten().min()
    }
}
