//! The per-source rate limiter, which runs before a datagram is parsed.
//!
//! Sources are stored in a fixed-size, eight-way set-associative table, so a lookup costs one hash
//! and a short scan. IPv6 sources are grouped by /64, the usual allocation of one subscriber. Only
//! idle entries are replaced, so a flood from spoofed addresses cannot evict active sources. New
//! sources that find no free entry share one meter.
//!
//! In-dialog requests, responses to our requests and emergency calls are classified as
//! [`Traffic::Exempt`]. They have a separate, much higher limit, which only keeps the node alive.
//!
//! When a source keeps exceeding its limit, the verdict asks the caller to add it to
//! [`crate::Bans`]. Dropping a datagram is already cheap, so a ban mainly serves to alert the
//! operator.

use std::net::IpAddr;

use holdline_types::Cidr;

use crate::{HashSeed, Meter, MeterRate};

/// Limits per source address. `None` disables a limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SourceLimitOptions {
    /// Datagrams of any kind.
    pub packets: Option<MeterRate>,
    /// Out-of-dialog requests that start a transaction.
    pub transactions: Option<MeterRate>,
    /// Failed authentications.
    pub auth_failures: Option<MeterRate>,
    /// Traffic that is exempt from the other limits.
    pub exempt: Option<MeterRate>,
    /// Combined limit for all sources that have no entry in the table.
    pub untracked: Option<MeterRate>,
    /// Number of drops within [`SourceLimitOptions::ban_window_ns`] that triggers a ban. `None` disables
    /// bans.
    pub ban_after: Option<u32>,
    /// See [`SourceLimitOptions::ban_after`].
    pub ban_window_ns: u64,
    /// Number of table entries, rounded up to a power of two.
    pub sources: usize,
}

impl Default for SourceLimitOptions {
    /// The defaults are well above the needs of a PBX with a thousand phones.
    fn default() -> Self {
        Self {
            packets: Some(MeterRate::new(2_000, 4_000)),
            transactions: Some(MeterRate::new(200, 600)),
            auth_failures: Some(MeterRate::new(1, 20)),
            exempt: Some(MeterRate::new(20_000, 40_000)),
            untracked: Some(MeterRate::new(2_000, 4_000)),
            ban_after: Some(500),
            ban_window_ns: 10_000_000_000,
            sources: 65_536,
        }
    }
}

/// The class of a datagram, determined without parsing it fully.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Traffic {
    /// A request that may start a transaction.
    Request,
    /// A response, an ACK, or data that is not SIP.
    Other,
    /// A message of an active call, or an emergency call.
    Exempt,
}

/// The limit that a source exceeded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum SourceLimitCause {
    Packets,
    Transactions,
    AuthFailures,
    Exempt,
    /// The shared limit of the sources that have no entry in the table.
    Untracked,
}

impl SourceLimitCause {
    /// Returns the name used in metrics and logs.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Packets => "packets",
            Self::Transactions => "transactions",
            Self::AuthFailures => "auth_failures",
            Self::Exempt => "exempt",
            Self::Untracked => "untracked",
        }
    }
}

/// The action to take for a datagram.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SourceVerdict {
    Pass,
    /// Drop the datagram.
    Drop(SourceLimitCause),
    /// Drop the datagram and ban its source.
    Ban(SourceLimitCause),
}

/// The per-source rate limiter.
#[derive(Debug)]
pub struct SourceLimiter {
    options: SourceLimitOptions,
    seed: HashSeed,
    sets: Box<[SourceSet]>,
    mask: usize,
    untracked: Meter,
}

type SourceSet = [SourceEntry; WAYS];

/// The state of one source. An entry with hash 0 is free.
#[derive(Clone, Copy, Debug, Default)]
struct SourceEntry {
    /// Hash of the address. Collisions between 64-bit hashes are ignored.
    hash: u64,
    packets: Meter,
    transactions: Meter,
    auth_failures: Meter,
    exempt: Meter,
    /// Start of the current window for counting drops.
    rejected_since_ns: u64,
    rejected: u32,
}

impl SourceLimiter {
    /// Allocates the table.
    #[must_use]
    pub fn new(options: SourceLimitOptions, seed: HashSeed) -> Self {
        let sets = options.sources.clamp(WAYS, MAX_SOURCES).next_power_of_two() / WAYS;
        let table = vec![[SourceEntry::default(); WAYS]; sets].into_boxed_slice();
        Self { options, seed, sets: table, mask: sets - 1, untracked: Meter::default() }
    }

    /// Charges a received datagram to its source.
    pub fn datagram(&mut self, now_ns: u64, source: IpAddr, traffic: Traffic) -> SourceVerdict {
        let options = self.options;
        let Some(entry) = self.entry(now_ns, source) else {
            return match options.untracked {
                Some(rate) if traffic != Traffic::Exempt && !self.untracked.take(now_ns, rate) => {
                    SourceVerdict::Drop(SourceLimitCause::Untracked)
                }
                Some(_) | None => SourceVerdict::Pass,
            };
        };
        let rejected = match traffic {
            Traffic::Exempt => {
                over(&mut entry.exempt, options.exempt, now_ns, SourceLimitCause::Exempt)
            }
            Traffic::Request | Traffic::Other => {
                let packets =
                    over(&mut entry.packets, options.packets, now_ns, SourceLimitCause::Packets);
                let begins = packets.is_none() && traffic == Traffic::Request;
                let transactions = if begins { options.transactions } else { None };
                packets.or(over(
                    &mut entry.transactions,
                    transactions,
                    now_ns,
                    SourceLimitCause::Transactions,
                ))
            }
        };
        rejected.map_or(SourceVerdict::Pass, |cause| entry.reject(now_ns, &options, cause))
    }

    /// Charges a failed authentication to its source. The verdict decides only about a ban, because
    /// the response has already been sent.
    pub fn auth_failed(&mut self, now_ns: u64, source: IpAddr) -> SourceVerdict {
        let options = self.options;
        let Some(entry) = self.entry(now_ns, source) else { return SourceVerdict::Pass };
        let cause = SourceLimitCause::AuthFailures;
        match over(&mut entry.auth_failures, options.auth_failures, now_ns, cause) {
            None => SourceVerdict::Pass,
            // Legitimate peers rarely fail authentication, so exceeding this rate bans at once.
            Some(_) if options.ban_after.is_some() => SourceVerdict::Ban(cause),
            Some(_) => SourceVerdict::Drop(cause),
        }
    }

    /// Returns the number of used entries and the table's capacity.
    #[must_use]
    pub fn sources(&self) -> (usize, usize) {
        let known = self.sets.iter().flatten().filter(|source| source.hash != 0).count();
        (known, self.sets.len() * WAYS)
    }

    /// Returns the source's entry, creating it if needed. Returns `None` if its set has no idle
    /// entry.
    fn entry(&mut self, now_ns: u64, source: IpAddr) -> Option<&mut SourceEntry> {
        let hash = self.seed.hash(&identity(source)).max(1);
        let set = usize::try_from(hash >> 32).unwrap_or_default() & self.mask;
        let set = self.sets.get_mut(set)?;
        let known = set.iter().position(|known| known.hash == hash);
        let at = known.or_else(|| set.iter().position(|other| other.is_replaceable(now_ns)))?;
        let entry = set.get_mut(at)?;
        if known.is_none() {
            *entry = SourceEntry { hash, ..SourceEntry::default() };
        }
        Some(entry)
    }
}

impl SourceEntry {
    fn is_replaceable(&self, now_ns: u64) -> bool {
        let idle = |meter: Meter| meter.is_idle(now_ns);
        let rejected = now_ns.saturating_sub(self.rejected_since_ns) < REMEMBER_REJECTED_NS;
        self.hash == 0
            || (idle(self.packets)
                && idle(self.transactions)
                && idle(self.auth_failures)
                && idle(self.exempt)
                && !(rejected && self.rejected > 0))
    }

    fn reject(
        &mut self,
        now_ns: u64,
        options: &SourceLimitOptions,
        cause: SourceLimitCause,
    ) -> SourceVerdict {
        if now_ns.saturating_sub(self.rejected_since_ns) >= options.ban_window_ns {
            self.rejected_since_ns = now_ns;
            self.rejected = 0;
        }
        self.rejected = self.rejected.saturating_add(1);
        match options.ban_after {
            Some(after) if self.rejected >= after => {
                self.rejected_since_ns = now_ns;
                self.rejected = 0;
                SourceVerdict::Ban(cause)
            }
            Some(_) | None => SourceVerdict::Drop(cause),
        }
    }
}

fn over(
    meter: &mut Meter,
    rate: Option<MeterRate>,
    now_ns: u64,
    cause: SourceLimitCause,
) -> Option<SourceLimitCause> {
    let rate = rate?;
    (!meter.take(now_ns, rate)).then_some(cause)
}

/// Returns the key of a source: its IPv4 address or its IPv6 /64.
fn identity(source: IpAddr) -> Cidr {
    Cidr::around(source, 64)
}

const WAYS: usize = 8;

/// Limits the table to 64 MiB, at 64 bytes per entry.
const MAX_SOURCES: usize = 1 << 20;

const REMEMBER_REJECTED_NS: u64 = 10_000_000_000;

#[cfg(test)]
mod tests {
    use super::*;

    const MS: u64 = 1_000_000;

    fn options() -> SourceLimitOptions {
        SourceLimitOptions {
            packets: Some(MeterRate::new(100, 20)),
            transactions: Some(MeterRate::new(10, 5)),
            auth_failures: Some(MeterRate::new(1, 3)),
            exempt: Some(MeterRate::new(1_000, 50)),
            untracked: Some(MeterRate::new(10, 2)),
            ban_after: Some(30),
            ban_window_ns: 1_000 * MS,
            sources: 64,
        }
    }

    fn limiter() -> SourceLimiter {
        SourceLimiter::new(options(), HashSeed::new(9))
    }

    fn source(last: u8) -> IpAddr {
        IpAddr::from([192, 0, 2, last])
    }

    fn count(limiter: &mut SourceLimiter, now_ns: u64, traffic: Traffic, tries: u32) -> u32 {
        let pass = |_: &u32| limiter.datagram(now_ns, source(7), traffic) == SourceVerdict::Pass;
        u32::try_from((0..tries).filter(pass).count()).unwrap()
    }

    #[test]
    fn each_source_has_its_own_rate_and_burst() {
        let mut limiter = limiter();
        assert_eq!(count(&mut limiter, MS, Traffic::Request, 9), 5, "transactions");
        assert_eq!(
            count(&mut limiter, MS, Traffic::Other, 25),
            11,
            "9 of the 20 packets were already used"
        );
        assert_eq!(limiter.datagram(MS, source(8), Traffic::Request), SourceVerdict::Pass);
        assert_eq!(count(&mut limiter, 101 * MS, Traffic::Request, 9), 1);
    }

    #[test]
    fn exempt_traffic_passes_when_the_other_limits_are_exhausted() {
        let mut limiter = limiter();
        count(&mut limiter, MS, Traffic::Request, 100);
        assert_eq!(count(&mut limiter, MS, Traffic::Request, 1), 0);
        assert_eq!(count(&mut limiter, MS, Traffic::Exempt, 40), 40);
        assert_eq!(
            count(&mut limiter, MS, Traffic::Exempt, 40),
            10,
            "exempt traffic has its own limit"
        );
    }

    #[test]
    fn a_ban_is_requested_once_per_threshold_of_drops() {
        let mut limiter = limiter();
        let verdicts: Vec<_> =
            (0..100).map(|_| limiter.datagram(MS, source(7), Traffic::Request)).collect();
        let bans: Vec<usize> = verdicts
            .iter()
            .enumerate()
            .filter(|(_, verdict)| matches!(verdict, SourceVerdict::Ban(_)))
            .map(|(at, _)| at)
            .collect();
        assert_eq!(bans, [34, 64, 94], "5 pass, then every 30th drop bans");
        let mut calm = self::limiter();
        for second in 0..60 {
            for _ in 0..20 {
                let verdict = calm.datagram(second * 1_000 * MS, source(7), Traffic::Request);
                assert!(
                    !matches!(verdict, SourceVerdict::Ban(_)),
                    "about 10 drops per second stay below the threshold"
                );
            }
        }
    }

    #[test]
    fn failed_authentications_above_their_rate_trigger_a_ban() {
        let mut limiter = limiter();
        let verdicts: Vec<_> = (0..4).map(|_| limiter.auth_failed(MS, source(7))).collect();
        assert_eq!(verdicts[..3], [SourceVerdict::Pass; 3]);
        assert_eq!(verdicts[3], SourceVerdict::Ban(SourceLimitCause::AuthFailures));
        let off = SourceLimitOptions { ban_after: None, ..options() };
        let mut limiter = SourceLimiter::new(off, HashSeed::new(9));
        let last = (0..4).map(|_| limiter.auth_failed(MS, source(7))).last();
        assert_eq!(last, Some(SourceVerdict::Drop(SourceLimitCause::AuthFailures)));
    }

    #[test]
    fn spoofed_sources_share_one_meter_and_evict_no_active_source() {
        let mut limiter = limiter();
        count(&mut limiter, MS, Traffic::Request, 10);
        let mut passed = 0;
        for n in 0..10_000_u32 {
            let invented = IpAddr::from((0x0a00_0000 + n).to_be_bytes());
            let verdict = limiter.datagram(MS, invented, Traffic::Request);
            passed += u32::from(verdict == SourceVerdict::Pass);
        }
        assert!(
            passed <= 64 + 2,
            "{passed} passed; expected one per free entry plus the shared burst"
        );
        assert_eq!(
            count(&mut limiter, MS, Traffic::Request, 1),
            0,
            "the active source was evicted"
        );
        assert_eq!(limiter.sources().1, 64);
        let later = 60_000 * MS;
        assert_eq!(limiter.datagram(later, source(99), Traffic::Request), SourceVerdict::Pass);
    }

    #[test]
    fn an_ipv6_64_prefix_counts_as_one_source() {
        let mut limiter = limiter();
        let passed = (0..20_u16).filter(|n| {
            let address = format!("2001:db8:0:1::{n:x}").parse().unwrap();
            limiter.datagram(MS, address, Traffic::Request) == SourceVerdict::Pass
        });
        assert_eq!(passed.count(), 5);
        let other = "2001:db8:0:2::1".parse().unwrap();
        assert_eq!(limiter.datagram(MS, other, Traffic::Request), SourceVerdict::Pass);
    }
}
