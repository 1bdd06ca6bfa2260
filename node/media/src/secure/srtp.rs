//! SRTP and SRTCP (RFC 3711).
//!
//! The library does the cryptography. This module decides each RTP packet's *index*, which is the
//! rollover counter followed by the sequence number, because the library neither rejects to use one
//! twice nor can join a stream whose counter is not zero.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fmt;
use std::hash::BuildHasher as _;
use std::ops::Range;

use foldhash::quality::FixedState;
use holdline_types::media::{Secret, SrtpKeys, SrtpSuite};
use rtc_shared::replay_detector::{ReplayDetector, SlidingWindowDetector};
use rtc_srtp::context::Context;
use rtc_srtp::crypto::RTCCryptoProvider;
use rtc_srtp::crypto::providers::RingProvider;
use rtc_srtp::option::srtcp_replay_protection;
use rtc_srtp::protection_profile::ProtectionProfile;

use super::{KEY_BYTES, SecureError};

/// The maximum number of SSRCs that we send with one key. Further ones are rejected.
const MAX_OUTBOUND_SOURCES: usize = 1024;

/// The maximum number of SSRCs that we receive. A further one evicts the least recently heard.
const MAX_INBOUND_SOURCES: usize = 16;

/// How many packets a packet may be behind the newest one.
const WINDOW: usize = 1024;

const MAX_RTP_INDEX: u64 = (1 << 48) - 1;
const MAX_RTCP_INDEX: u32 = (1 << 31) - 1;

/// The rollover counters that are searched, each range on its own so that the likely one repeats
/// often. They cover 11 hours of audio, and 3 days at 1,000 packets per second.
const SEARCHED: [Range<u64>; 2] = [1..32, 32..4096];

/// The number of packets that search at full speed if no packet has been authentic yet, as after a
/// takeover. They reach a counter of at least 543.
const EAGER_PACKETS: u64 = 128;

/// Both directions of one endpoint. An operation that fails leaves the packet unchanged.
pub(crate) struct Srtp {
    outbound: Context,
    /// Never shrinks, because a forgotten SSRC could use its indexes again.
    sent: BTreeMap<u32, Sent>,
    inbound: Inbound,
}

#[derive(Default)]
struct Sent {
    rtp: Indexes,
    rtcp_packets: u32,
}

impl Srtp {
    /// The caller must not send an SSRC that another `Srtp` has sent with the same local key.
    pub(crate) fn new(keys: &SrtpKeys) -> Result<Self, SecureError> {
        let outbound = MasterKey { suite: keys.suite, bytes: keys.local.clone() }.context()?;
        Ok(Self { outbound, sent: BTreeMap::new(), inbound: Inbound::new(keys)? })
    }

    /// Forgets the SSRCs that have been sent. The caller must not send any of them again.
    pub(crate) fn restart_outbound(&mut self, keys: &SrtpKeys) -> Result<(), SecureError> {
        self.outbound = MasterKey { suite: keys.suite, bytes: keys.local.clone() }.context()?;
        self.sent.clear();
        Ok(())
    }

    /// Replaces the key of received packets. The same key keeps its replay protection.
    pub(crate) fn set_remote(&mut self, keys: &SrtpKeys) -> Result<(), SecureError> {
        let inbound = Inbound::new(keys)?;
        if inbound.key != self.inbound.key {
            self.inbound = inbound;
        }
        Ok(())
    }

    /// Encrypts with the index that a receiver will infer from the sequence number.
    ///
    /// A jump forward by less than 2¹⁵ is followed. Any other jump is one backward, and yields
    /// [`SecureError::IndexUsed`] unless it lands on an unused index within [`WINDOW`].
    pub(crate) fn protect_rtp(&mut self, packet: &mut Vec<u8>) -> Result<(), SecureError> {
        let (ssrc, sequence) = rtp_source(packet)?;
        let indexes = &mut sent(&mut self.sent, ssrc)?.rtp;
        let index = indexes.estimate(sequence);
        if !indexes.used.check(index) {
            return Err(SecureError::IndexUsed);
        }
        indexes.position.approach(&mut self.outbound, ssrc, index)?;
        let protected = self.outbound.encrypt_rtp(packet).map_err(|_| SecureError::Malformed)?;
        indexes.accept(index);
        protected[..].clone_into(packet);
        Ok(())
    }

    pub(crate) fn protect_rtcp(&mut self, packet: &mut Vec<u8>) -> Result<(), SecureError> {
        let sent = sent(&mut self.sent, rtcp_source(packet)?)?;
        // The library's index would wrap.
        if sent.rtcp_packets == MAX_RTCP_INDEX {
            return Err(SecureError::IndexUsed);
        }
        sent.rtcp_packets += 1;
        let protected = self.outbound.encrypt_rtcp(packet).map_err(|_| SecureError::Malformed)?;
        protected[..].clone_into(packet);
        Ok(())
    }

    /// Authenticates and decrypts. The first packets of a stream that began long ago are rejected
    /// while its rollover counter is searched for.
    pub(crate) fn unprotect_rtp(&mut self, packet: &mut Vec<u8>) -> Result<(), SecureError> {
        let (ssrc, sequence) = rtp_source(packet)?;
        let Inbound { key, sources, recovery } = &mut self.inbound;
        sources.with(key, ssrc, |source| {
            source.decrypt(packet, source.rtp.estimate(sequence)).or_else(|error| {
                let found = recovery.search(key, packet, sequence);
                source.decrypt(packet, found.ok_or(error)?)
            })
        })?;
        recovery.has_stream = true;
        Ok(())
    }

    pub(crate) fn unprotect_rtcp(&mut self, packet: &mut Vec<u8>) -> Result<(), SecureError> {
        let Inbound { key, sources, .. } = &mut self.inbound;
        sources.with(key, rtcp_source(packet)?, |source| {
            source.context.decrypt_rtcp(packet).map_err(rejected)?[..].clone_into(packet);
            Ok(())
        })
    }
}

impl fmt::Debug for Srtp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Srtp").finish_non_exhaustive()
    }
}

fn sent(all: &mut BTreeMap<u32, Sent>, ssrc: u32) -> Result<&mut Sent, SecureError> {
    if all.len() >= MAX_OUTBOUND_SOURCES && !all.contains_key(&ssrc) {
        return Err(SecureError::TooManySources);
    }
    Ok(all.entry(ssrc).or_default())
}

#[derive(PartialEq)]
struct MasterKey {
    suite: SrtpSuite,
    bytes: Secret<Vec<u8>>,
}

impl MasterKey {
    fn context(&self) -> Result<Context, SecureError> {
        let (key, salt) = self.bytes.0.split_at_checked(KEY_BYTES).ok_or(SecureError::BadKey)?;
        let profile = match self.suite {
            SrtpSuite::AesCm128HmacSha1_80 => ProtectionProfile::Aes128CmHmacSha1_80,
            SrtpSuite::AesCm128HmacSha1_32 => ProtectionProfile::Aes128CmHmacSha1_32,
        };
        let rtcp_replay = Some(srtcp_replay_protection(WINDOW));
        Context::new(key, salt, profile, None, rtcp_replay, RingProvider::new().crypto())
            .map_err(|_| SecureError::BadKey)
    }
}

struct Inbound {
    key: MasterKey,
    sources: Sources,
    recovery: Recovery,
}

impl Inbound {
    fn new(keys: &SrtpKeys) -> Result<Self, SecureError> {
        let key = MasterKey { suite: keys.suite, bytes: keys.remote.clone() };
        key.context()?;
        let search = |counters: Range<u64>| Search { next: counters.start, counters, state: None };
        let recovery = Recovery { searches: SEARCHED.map(search), failures: 0, has_stream: false };
        Ok(Self { key, sources: Sources::default(), recovery })
    }
}

/// One received SSRC. It has a context of its own, because a context cannot forget an SSRC.
struct Source {
    ssrc: u32,
    context: Context,
    rtp: Indexes,
}

impl Source {
    fn decrypt(&mut self, packet: &mut Vec<u8>, index: u64) -> Result<(), SecureError> {
        if !self.rtp.used.check(index) {
            return Err(SecureError::Replayed);
        }
        self.rtp.position.approach(&mut self.context, self.ssrc, index)?;
        self.context.decrypt_rtp(packet).map_err(rejected)?[..].clone_into(packet);
        self.rtp.accept(index);
        Ok(())
    }
}

#[derive(Default)]
struct Sources {
    /// The SSRCs that have sent an authentic packet, the most recent last.
    known: Vec<Source>,
    /// An unused source, so that a forged SSRC does not cost a key derivation.
    spare: Option<Source>,
}

impl Sources {
    /// Runs `decrypt` on the source of `ssrc`. Only success adds a source or protects it from eviction.
    fn with(
        &mut self,
        key: &MasterKey,
        ssrc: u32,
        decrypt: impl FnOnce(&mut Source) -> Result<(), SecureError>,
    ) -> Result<(), SecureError> {
        if let Some(at) = self.known.iter().rposition(|source| source.ssrc == ssrc) {
            decrypt(&mut self.known[at])?;
            self.known[at..].rotate_left(1);
            return Ok(());
        }
        let mut source = match self.spare.take() {
            Some(spare) => Source { ssrc, ..spare },
            None => Source { ssrc, context: key.context()?, rtp: Indexes::default() },
        };
        if let Err(error) = decrypt(&mut source) {
            self.spare = source.rtp.position.0.is_none().then_some(source);
            return Err(error);
        }
        if self.known.len() >= MAX_INBOUND_SOURCES {
            self.known.remove(0);
        }
        self.known.push(source);
        Ok(())
    }
}

/// The RTP indexes of one SSRC in one direction.
struct Indexes {
    highest: u64,
    used: SlidingWindowDetector,
    position: Position,
}

impl Default for Indexes {
    fn default() -> Self {
        let used = SlidingWindowDetector::new(WINDOW, MAX_RTP_INDEX);
        Self { highest: 0, used, position: Position::default() }
    }
}

impl Indexes {
    /// Returns the index with this sequence number that is nearest to the highest (section 3.3.1).
    fn estimate(&self, sequence: u16) -> u64 {
        let distance = sequence.wrapping_sub(self.highest as u16).cast_signed();
        self.highest.checked_add_signed(distance.into()).unwrap_or(sequence.into())
    }

    /// Records that the library has processed the index that `used` checked last.
    fn accept(&mut self, index: u64) {
        self.used.accept();
        self.highest = self.highest.max(index);
        self.position = Position(Some(index));
    }
}

/// The index that a context has processed last for an SSRC, from which it infers the next one.
#[derive(Default)]
struct Position(Option<u64>);

impl Position {
    /// The longest distance over which the library infers an index correctly.
    const STEP: u64 = (1 << 15) - 1;

    /// Makes the context infer `index` from its sequence number.
    ///
    /// The library has no setter for the rollover counter, so this encrypts empty packets on the
    /// way there. They use no key stream, and are discarded.
    fn approach(
        &mut self,
        context: &mut Context,
        ssrc: u32,
        index: u64,
    ) -> Result<(), SecureError> {
        loop {
            let next = match self.0 {
                None if index <= u16::MAX.into() => return Ok(()),
                None => u16::MAX.into(),
                Some(at) if at.abs_diff(index) <= Self::STEP => return Ok(()),
                Some(at) if at < index => at + Self::STEP,
                Some(at) => at - Self::STEP,
            };
            context
                .encrypt_rtp_with_header(&[0; 12], &header(ssrc, next as u16))
                .map_err(rejected)?;
            self.0 = Some(next);
        }
    }
}

/// Rations the search for rollover counters, so that a forged packet costs about one check.
///
/// Apart from the first [`EAGER_PACKETS`], one in eight rejected packets tries one counter. They are
/// drawn by lot, because forged packets could use up any budget that they shared with real ones.
struct Recovery {
    searches: [Search; 2],
    /// The number of packets that were rejected with their estimated index.
    failures: u64,
    /// Whether an RTP packet has been authentic.
    has_stream: bool,
}

impl Recovery {
    /// Returns the index of a rejected packet if this turn of the search finds it.
    fn search(&mut self, key: &MasterKey, packet: &[u8], sequence: u16) -> Option<u64> {
        self.failures += 1;
        // The key keeps a third party from predicting the turns.
        let lot = FixedState::default().hash_one((&key.bytes.0, self.failures));
        let trials = match lot % 32 {
            // Otherwise forged packets at a steady rate could take the turn of the right counter in
            // every cycle.
            _ if !self.has_stream && self.failures <= EAGER_PACKETS => [4 + lot % 5; 2],
            0..=2 => [1, 0],
            3 => [0, 1],
            _ => return None,
        };
        let mut searches = self.searches.iter_mut().zip(trials);
        searches.find_map(|(search, trials)| search.advance(key, packet, sequence, trials))
    }
}

/// A cyclic search for the rollover counter with which a packet is authentic.
///
/// All SSRCs share it, so that forged packets create no state.
struct Search {
    counters: Range<u64>,
    next: u64,
    state: Option<(Context, Position)>,
}

impl Search {
    /// Tries the next counters. Returns the packet's index if one of them fits.
    fn advance(
        &mut self,
        key: &MasterKey,
        packet: &[u8],
        sequence: u16,
        trials: u64,
    ) -> Option<u64> {
        for _ in 0..trials {
            if self.next == self.counters.end {
                self.next = self.counters.start;
                self.state = None;
            }
            let (context, position) = match &mut self.state {
                Some(state) => state,
                None => self.state.insert((key.context().ok()?, Position::default())),
            };
            let index = self.next << 16 | u64::from(sequence);
            position.approach(context, 0, index).ok()?;
            // The tag covers the packet's own header. Ours only selects the position.
            if context.decrypt_rtp_with_header(packet, &header(0, sequence)).is_ok() {
                // The source must now be moved to this counter, which takes as long as the search
                // did. If the search stayed here, each new SSRC would cause that work at once.
                self.next = self.counters.end;
                return Some(index);
            }
            self.next += 1;
        }
        None
    }
}

fn header(ssrc: u32, sequence_number: u16) -> rtc_rtp::Header {
    rtc_rtp::Header { ssrc, sequence_number, ..Default::default() }
}

/// Returns the SSRC and the sequence number.
fn rtp_source(packet: &[u8]) -> Result<(u32, u16), SecureError> {
    let &[_, _, high, low, _, _, _, _, a, b, c, d, ..] = packet else {
        return Err(SecureError::Malformed);
    };
    Ok((u32::from_be_bytes([a, b, c, d]), u16::from_be_bytes([high, low])))
}

fn rtcp_source(packet: &[u8]) -> Result<u32, SecureError> {
    let &[_, _, _, _, a, b, c, d, ..] = packet else { return Err(SecureError::Malformed) };
    Ok(u32::from_be_bytes([a, b, c, d]))
}

fn rejected(error: rtc_shared::error::Error) -> SecureError {
    use rtc_shared::error::Error;
    match error {
        Error::RtpFailedToVerifyAuthTag | Error::RtcpFailedToVerifyAuthTag => {
            SecureError::NotAuthentic
        }
        Error::SrtcpSsrcDuplicated(..) => SecureError::Replayed,
        _ => SecureError::Malformed,
    }
}
