//! SRTP and SRTCP (RFC 3711).
//!
//! This module decides the key of each packet, and its *index*: for RTP, the rollover counter followed
//! by the sequence number. It never sends an index twice, and can join a stream whose counter is not
//! zero.

#[cfg(test)]
mod tests;
mod transform;

use std::collections::BTreeMap;
use std::fmt;
use std::hash::BuildHasher as _;
use std::ops::Range;

use foldhash::quality::FixedState;
use holdline_types::media::{PeerKey, SrtpKeys, SrtpSuite};
use rtc_shared::replay_detector::{ReplayDetector, SlidingWindowDetector};

use self::transform::{ENCRYPTED, Kind, Transform};
use super::SecureError;
use crate::rtp::u16_at;

/// The maximum number of SSRCs that we send with one key. Further ones are rejected.
const MAX_OUTBOUND_SOURCES: usize = 1024;

/// The maximum number of SSRCs that we receive with one key. A further one evicts the least
/// recently heard.
const MAX_INBOUND_SOURCES: usize = 16;

/// How many packets a packet may be behind the newest one.
const WINDOW: usize = 1024;

const MAX_RTP_INDEX: u64 = (1 << 48) - 1;
const MAX_RTCP_INDEX: u64 = (1 << 31) - 1;

/// The rollover counters that are searched, each range on its own so that the likely one repeats
/// often. They cover 11 hours of audio, and 3 days at 1,000 packets per second.
const SEARCHED: [Range<u64>; 2] = [1..32, 32..4096];

/// The number of packets that search at full speed if no packet has been authentic yet, as after a
/// takeover. They reach a counter of at least 543.
const EAGER_PACKETS: u64 = 128;

/// Both directions of one endpoint. An operation that fails leaves the packet unchanged.
pub(crate) struct Srtp {
    outbound: Outbound,
    encrypts_rtcp: bool,
    /// The peer's keys, the most recently used first.
    inbound: Vec<Inbound>,
    /// The SSRC and index of the latest authentic RTP packet, which a new key may continue.
    latest: Option<(u32, u64)>,
}

impl Srtp {
    /// The caller must not send an SSRC that another `Srtp` has sent with the same local key.
    pub(crate) fn new(keys: &SrtpKeys) -> Result<Self, SecureError> {
        let outbound = Outbound::new(keys)?;
        let mut srtp = Self { outbound, encrypts_rtcp: true, inbound: Vec::new(), latest: None };
        srtp.update(keys)?;
        Ok(srtp)
    }

    /// Replaces the local key, and forgets the SSRCs that have been sent. The caller must not send any
    /// of them again.
    pub(crate) fn restart_outbound(&mut self, keys: &SrtpKeys) -> Result<(), SecureError> {
        self.outbound = Outbound::new(keys)?;
        Ok(())
    }

    /// Returns whether a stream has been sent with a rollover counter other than zero.
    pub(crate) fn has_rolled_over(&self) -> bool {
        self.outbound.sent.values().any(|sent| sent.rtp.highest > u64::from(u16::MAX))
    }

    /// Replaces everything but the local key. A key that stays keeps its replay protection.
    ///
    /// The key in use stays valid until the peer uses a new one, because a peer switches only when the
    /// offer and answer have reached it (RFC 4568 section 7.1.4).
    pub(crate) fn update(&mut self, keys: &SrtpKeys) -> Result<(), SecureError> {
        self.encrypts_rtcp = keys.encrypts_rtcp;
        let mut is_first = true;
        self.inbound.retain_mut(|inbound| {
            let is_in_use = std::mem::take(&mut is_first) && !inbound.sources.0.is_empty();
            inbound.is_replaced =
                inbound.suite != keys.suite || !keys.remote.contains(&inbound.key);
            is_in_use || !inbound.is_replaced
        });
        for key in &keys.remote {
            if !self.inbound.iter().any(|inbound| !inbound.is_replaced && inbound.key == *key) {
                self.inbound.push(Inbound::new(keys.suite, key)?);
            }
        }
        Ok(())
    }

    /// Encrypts with the index that a receiver will infer from the sequence number.
    ///
    /// A jump forward by less than 2¹⁵ is followed. Any other jump is one backward, and yields
    /// [`SecureError::IndexUsed`] unless it lands on an unused index within [`WINDOW`].
    pub(crate) fn protect_rtp(&mut self, packet: &mut Vec<u8>) -> Result<(), SecureError> {
        let Outbound { rtp, sent, .. } = &mut self.outbound;
        let indexes = &mut Sent::of(sent, Kind::Rtp.ssrc(packet)?)?.rtp;
        let index = nearest(indexes.highest, sequence(packet));
        if !indexes.is_unused(index) {
            return Err(SecureError::IndexUsed);
        }
        rtp.protect(packet, index)?;
        indexes.insert(index);
        Ok(())
    }

    pub(crate) fn protect_rtcp(&mut self, packet: &mut Vec<u8>) -> Result<(), SecureError> {
        let Outbound { rtcp, sent, .. } = &mut self.outbound;
        let sent = Sent::of(sent, Kind::Rtcp.ssrc(packet)?)?;
        if sent.rtcp_index == MAX_RTCP_INDEX {
            return Err(SecureError::IndexUsed);
        }
        sent.rtcp_index += 1;
        rtcp.protect(packet, sent.rtcp_index | if self.encrypts_rtcp { ENCRYPTED } else { 0 })
    }

    /// Authenticates and decrypts. The first packets of a stream that began long ago are rejected
    /// while its rollover counter is searched for.
    pub(crate) fn unprotect_rtp(&mut self, packet: &mut Vec<u8>) -> Result<(), SecureError> {
        let ssrc = Kind::Rtp.ssrc(packet)?;
        let latest = self.latest.filter(|latest| latest.0 == ssrc).map(|latest| latest.1);
        let index =
            self.with_any_key(|key| key.expect_rtp(packet, ssrc, latest)).or_else(|error| {
                self.with_any_key(|key| key.search_rtp(packet, ssrc)).map_err(|_| error)
            })?;
        self.latest = Some((ssrc, index));
        Ok(())
    }

    pub(crate) fn unprotect_rtcp(&mut self, packet: &mut Vec<u8>) -> Result<(), SecureError> {
        let ssrc = Kind::Rtcp.ssrc(packet)?;
        self.with_any_key(|key| key.unprotect_rtcp(packet, ssrc))
    }

    /// Returns whether the latest authentic packet had a key that has been replaced.
    pub(crate) fn uses_replaced_key(&self) -> bool {
        self.inbound.first().is_some_and(|inbound| inbound.is_replaced)
    }

    /// Tries the peer's keys until one succeeds. A key with another MKI fails without any work.
    fn with_any_key<T>(
        &mut self,
        mut attempt: impl FnMut(&mut Inbound) -> Result<T, SecureError>,
    ) -> Result<T, SecureError> {
        let mut first_error = None;
        for at in 0..self.inbound.len() {
            match attempt(&mut self.inbound[at]) {
                Ok(result) if at == 0 => return Ok(result),
                Ok(result) => {
                    self.inbound[..=at].rotate_right(1);
                    self.inbound.retain(|inbound| !inbound.is_replaced);
                    return Ok(result);
                }
                Err(error) => first_error = first_error.or(Some(error)),
            }
        }
        Err(first_error.unwrap_or(SecureError::NotAuthentic))
    }
}

impl fmt::Debug for Srtp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Srtp").finish_non_exhaustive()
    }
}

struct Outbound {
    rtp: Transform,
    rtcp: Transform,
    /// Never shrinks, because a forgotten SSRC could use its indexes again.
    sent: BTreeMap<u32, Sent>,
}

impl Outbound {
    fn new(keys: &SrtpKeys) -> Result<Self, SecureError> {
        let transform = |kind| Transform::new(kind, keys.suite, &keys.local.0, &[]);
        Ok(Self { rtp: transform(Kind::Rtp)?, rtcp: transform(Kind::Rtcp)?, sent: BTreeMap::new() })
    }
}

#[derive(Default)]
struct Sent {
    rtp: Indexes,
    rtcp_index: u64,
}

impl Sent {
    fn of(all: &mut BTreeMap<u32, Self>, ssrc: u32) -> Result<&mut Self, SecureError> {
        if all.len() >= MAX_OUTBOUND_SOURCES && !all.contains_key(&ssrc) {
            return Err(SecureError::TooManySources);
        }
        Ok(all.entry(ssrc).or_default())
    }
}

/// One key of the peer, and what has been received with it.
struct Inbound {
    suite: SrtpSuite,
    key: PeerKey,
    /// Whether the latest negotiation no longer has it. Only the first key can be in this state.
    is_replaced: bool,
    rtp: Transform,
    rtcp: Transform,
    sources: Sources,
    search: Search,
}

impl Inbound {
    fn new(suite: SrtpSuite, key: &PeerKey) -> Result<Self, SecureError> {
        let transform = |kind| Transform::new(kind, suite, &key.key.0, &key.mki);
        Ok(Self {
            suite,
            key: key.clone(),
            is_replaced: false,
            rtp: transform(Kind::Rtp)?,
            rtcp: transform(Kind::Rtcp)?,
            sources: Sources::default(),
            search: Search {
                next: SEARCHED.map(|range| range.start),
                failures: 0,
                has_stream: false,
            },
        })
    }

    /// Decrypts with the index that follows this key's packets, or else the SSRC's `latest` packet with
    /// any key: some senders keep their rollover counter when they change keys, and others reset it.
    fn expect_rtp(
        &mut self,
        packet: &mut Vec<u8>,
        ssrc: u32,
        latest: Option<u64>,
    ) -> Result<u64, SecureError> {
        let highest = self.sources.find(ssrc).map_or(0, |source| source.rtp.highest);
        let index = nearest(highest, sequence(packet));
        let continued = latest.map(|latest| nearest(latest, sequence(packet)));
        self.unprotect_rtp(packet, ssrc, index).or_else(|error| {
            let other = continued.filter(|continued| *continued != index).ok_or(error)?;
            self.unprotect_rtp(packet, ssrc, other)
        })
    }

    /// Decrypts with the rollover counters that the search allows this packet to try.
    fn search_rtp(&mut self, packet: &mut Vec<u8>, ssrc: u32) -> Result<u64, SecureError> {
        self.rtp.trailer(packet).ok_or(SecureError::NotAuthentic)?;
        let sequence = u64::from(sequence(packet));
        for (range, trials) in self.search.draw(&self.key).into_iter().enumerate() {
            for _ in 0..trials {
                let counter = self.search.advance(range);
                if let Ok(index) = self.unprotect_rtp(packet, ssrc, counter << 16 | sequence) {
                    self.search.next[range] = SEARCHED[range].start;
                    return Ok(index);
                }
            }
        }
        Err(SecureError::NotAuthentic)
    }

    fn unprotect_rtp(
        &mut self,
        packet: &mut Vec<u8>,
        ssrc: u32,
        index: u64,
    ) -> Result<u64, SecureError> {
        if self.sources.find(ssrc).is_some_and(|source| !source.rtp.is_unused(index)) {
            return Err(SecureError::Replayed);
        }
        self.rtp.unprotect(packet, index)?;
        self.sources.heard(ssrc).rtp.insert(index);
        self.search.has_stream = true;
        Ok(index)
    }

    fn unprotect_rtcp(&mut self, packet: &mut Vec<u8>, ssrc: u32) -> Result<(), SecureError> {
        let flagged = self.rtcp.trailer(packet).ok_or(SecureError::NotAuthentic)?.index;
        let index = flagged & MAX_RTCP_INDEX;
        if self.sources.find(ssrc).is_some_and(|source| !source.rtcp.is_unused(index)) {
            return Err(SecureError::Replayed);
        }
        self.rtcp.unprotect(packet, flagged)?;
        self.sources.heard(ssrc).rtcp.insert(index);
        Ok(())
    }
}

struct Source {
    ssrc: u32,
    rtp: Indexes,
    rtcp: Indexes,
}

/// The SSRCs that have sent an authentic packet, the most recent first.
#[derive(Default)]
struct Sources(Vec<Source>);

impl Sources {
    fn find(&mut self, ssrc: u32) -> Option<&mut Source> {
        self.0.iter_mut().find(|source| source.ssrc == ssrc)
    }

    /// Returns the source of an authentic packet, which is added if it is new.
    fn heard(&mut self, ssrc: u32) -> &mut Source {
        if let Some(at) = self.0.iter().position(|source| source.ssrc == ssrc) {
            self.0[..=at].rotate_right(1);
        } else {
            self.0.truncate(MAX_INBOUND_SOURCES - 1);
            self.0.insert(0, Source { ssrc, rtp: Indexes::default(), rtcp: Indexes::default() });
        }
        &mut self.0[0]
    }
}

/// The used indexes of one SSRC in one direction.
struct Indexes {
    highest: u64,
    used: SlidingWindowDetector,
}

impl Default for Indexes {
    fn default() -> Self {
        Self { highest: 0, used: SlidingWindowDetector::new(WINDOW, MAX_RTP_INDEX) }
    }
}

impl Indexes {
    fn is_unused(&mut self, index: u64) -> bool {
        self.used.check(index)
    }

    fn insert(&mut self, index: u64) {
        if self.used.check(index) {
            self.used.accept();
        }
        self.highest = self.highest.max(index);
    }
}

/// A cyclic search for rollover counters, rationed so that a forged packet costs about one check. All
/// SSRCs share it, so that forged packets create no state.
///
/// Apart from the first [`EAGER_PACKETS`], one in eight rejected packets tries one counter. They are
/// drawn by lot, because forged packets could use up any budget that they shared with real ones.
struct Search {
    /// The next counter in each of [`SEARCHED`].
    next: [u64; 2],
    /// The number of packets that were rejected with their expected index.
    failures: u64,
    /// Whether an RTP packet has been authentic.
    has_stream: bool,
}

impl Search {
    /// Returns how many counters of each range a rejected packet may try.
    fn draw(&mut self, key: &PeerKey) -> [u64; 2] {
        self.failures += 1;
        // The key keeps a third party from predicting the turns.
        let lot = FixedState::default().hash_one((&key.key.0, self.failures));
        match lot % 32 {
            // Otherwise forged packets at a steady rate could take the turn of the right counter in
            // every cycle.
            _ if !self.has_stream && self.failures <= EAGER_PACKETS => [4 + lot % 5; 2],
            0..=2 => [1, 0],
            3 => [0, 1],
            _ => [0, 0],
        }
    }

    fn advance(&mut self, range: usize) -> u64 {
        let counter = self.next[range];
        let is_last = counter + 1 == SEARCHED[range].end;
        self.next[range] = if is_last { SEARCHED[range].start } else { counter + 1 };
        counter
    }
}

/// Returns the index with this sequence number that is nearest to `highest` (section 3.3.1).
fn nearest(highest: u64, sequence: u16) -> u64 {
    let distance = sequence.wrapping_sub(highest as u16).cast_signed();
    highest.checked_add_signed(distance.into()).unwrap_or(sequence.into())
}

/// Returns the sequence number of a packet that is long enough to have an SSRC.
fn sequence(packet: &[u8]) -> u16 {
    u16_at(packet, 2).unwrap_or_default()
}
