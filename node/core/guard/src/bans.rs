//! Bans: CIDR prefixes whose traffic is dropped until an expiry time.
//!
//! Every node stores all bans and gossips them, so a restarted node gets them back, and a ban made
//! by one node protects all. Merging is independent of message order: for each prefix, the entry
//! with the later `at` wins, then the one with the higher node id. A lifted ban remains as a
//! tombstone until its original expiry, so that stale gossip cannot restore it.
//!
//! A lookup costs one hash probe for each prefix length in use.
//!
//! Invariant: a ban never applies to an address on the allow list, whatever its origin or size.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use holdline_types::{Cidr, Millis, NodeId};

use crate::{CidrSet, SourceLimitCause};

/// The origin of a ban.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum BanReason {
    /// Created by an operator.
    Operator,
    /// Created automatically by the per-source rate limiter.
    RateLimit(SourceLimitCause),
}

/// The traffic that a ban drops.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum BanScope {
    /// Everything except active calls and emergency calls.
    New,
    /// Everything.
    All,
}

/// A ban on one CIDR prefix.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ban {
    pub block: Cidr,
    /// Expiry, in cluster time.
    pub until: Millis,
    /// Time at which the ban was created or lifted.
    pub at: Millis,
    /// The node that created or lifted it.
    pub by: NodeId,
    pub reason: BanReason,
    pub scope: BanScope,
    /// Whether the ban was lifted before its expiry.
    pub lifted: bool,
}

/// The reason why a ban cannot be added or lifted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BanError {
    /// The prefix overlaps the allow list.
    #[error(
        "cannot ban {block}: it overlaps {allowed}, which is in protection.allow or a trunk's sources"
    )]
    Allowed { block: Cidr, allowed: Cidr },
    #[error("the limit of {limit} bans is reached: lift a ban first")]
    Full { limit: usize },
    /// The expiry is in the past.
    #[error("the ban would expire at {until}, which is before the current time {now}")]
    Over { until: Millis, now: Millis },
    #[error("{block} is not banned")]
    Unknown { block: Cidr },
}

/// The bans known to one node.
#[derive(Clone, Debug)]
pub struct Bans {
    /// Prefixes that are never banned.
    allow: CidrSet,
    limit: usize,
    bans: BTreeMap<Cidr, Ban>,
    /// Lookup index of the bans that are not lifted. `lengths` lists their prefix lengths, longest
    /// first.
    active: HashMap<Cidr, (Millis, BanScope), foldhash::quality::FixedState>,
    lengths: Vec<u8>,
}

impl Bans {
    /// Creates an empty set that holds at most `limit` bans and never bans `allow`.
    #[must_use]
    pub fn new(allow: CidrSet, limit: usize) -> Self {
        let bans = BTreeMap::new();
        Self { allow, limit, bans, active: HashMap::default(), lengths: Vec::new() }
    }

    /// Replaces the allow list. Existing bans no longer apply to addresses on it.
    pub fn allow(&mut self, allow: CidrSet) {
        self.allow = allow;
    }

    /// Returns the scope of the ban on `address`, if it is banned at `now`.
    #[must_use]
    pub fn find(&self, now: Millis, address: IpAddr) -> Option<BanScope> {
        if self.active.is_empty() {
            return None;
        }
        let found = |length: &u8| {
            let (until, scope) = self.active.get(&Cidr::around(address, *length))?;
            (*until > now).then_some(*scope)
        };
        let scope =
            self.lengths.iter().filter_map(found).max_by_key(|scope| *scope == BanScope::All)?;
        (!self.is_allowed(address)).then_some(scope)
    }

    /// Returns true if `address` is on the allow list.
    #[must_use]
    pub fn is_allowed(&self, address: IpAddr) -> bool {
        self.allow.contains(address)
    }

    /// Adds or replaces the ban on a prefix.
    ///
    /// # Errors
    /// [`BanError::Allowed`], [`BanError::Full`] or [`BanError::Over`]. No ban is added or evicted.
    pub fn add(&mut self, now: Millis, ban: Ban) -> Result<(), BanError> {
        self.expire(now);
        let block = ban.block;
        if let Some(allowed) = self.allow.overlapping(&block) {
            return Err(BanError::Allowed { block, allowed });
        }
        if ban.until <= now {
            return Err(BanError::Over { until: ban.until, now });
        }
        if self.bans.len() >= self.limit && !self.bans.contains_key(&block) {
            // An operator's ban evicts an automatic one, whose source remains rate limited anyway.
            let soonest = self.bans.values().filter(|other| other.reason != BanReason::Operator);
            let soonest = soonest.min_by_key(|other| other.until).map(|other| other.block);
            match soonest.filter(|_| ban.reason == BanReason::Operator) {
                Some(soonest) => self.bans.remove(&soonest),
                None => return Err(BanError::Full { limit: self.limit }),
            };
        }
        self.put(Ban { lifted: false, ..ban });
        Ok(())
    }

    /// Lifts a ban, and returns its tombstone.
    ///
    /// # Errors
    /// [`BanError::Unknown`] if the prefix is not banned.
    pub fn remove(&mut self, now: Millis, by: NodeId, block: Cidr) -> Result<Ban, BanError> {
        self.expire(now);
        match self.bans.get(&block) {
            Some(ban) if !ban.lifted => {
                let lifted = Ban { lifted: true, at: now, by, ..*ban };
                self.put(lifted);
                Ok(lifted)
            }
            Some(_) | None => Err(BanError::Unknown { block }),
        }
    }

    /// Merges a ban gossiped by another node. Returns false if it is stale, expired, on this node's
    /// allow list or over the limit.
    pub fn merge(&mut self, now: Millis, ban: Ban) -> bool {
        let known = self.bans.get(&ban.block);
        let is_older = known.is_some_and(|known| (known.at, known.by) >= (ban.at, ban.by));
        let is_allowed = self.allow.overlapping(&ban.block).is_some();
        let is_full = known.is_none() && self.bans.len() >= self.limit;
        if is_older || is_allowed || is_full || ban.until <= now {
            return false;
        }
        self.put(ban);
        true
    }

    /// Removes expired bans. Returns true if there were any.
    pub fn expire(&mut self, now: Millis) -> bool {
        let before = self.bans.len();
        self.bans.retain(|_, ban| ban.until > now);
        let changed = self.bans.len() != before;
        if changed {
            self.index();
        }
        changed
    }

    /// Returns the earliest expiry.
    #[must_use]
    pub fn next_expiry(&self) -> Option<Millis> {
        self.bans.values().map(|ban| ban.until).min()
    }

    /// Returns the active bans, ordered by prefix.
    pub fn active(&self, now: Millis) -> impl Iterator<Item = &Ban> {
        self.bans.values().filter(move |ban| !ban.lifted && ban.until > now)
    }

    /// Returns all bans for gossip, including lifted ones.
    pub fn all(&self) -> impl Iterator<Item = &Ban> {
        self.bans.values()
    }

    fn put(&mut self, ban: Ban) {
        self.bans.insert(ban.block, ban);
        self.index();
    }

    fn index(&mut self) {
        self.active.clear();
        let mut lengths = BTreeSet::new();
        for (block, ban) in self.bans.iter().filter(|(_, ban)| !ban.lifted) {
            self.active.insert(*block, (ban.until, ban.scope));
            lengths.insert(block.prefix());
        }
        self.lengths = lengths.into_iter().rev().collect();
    }
}

/// The gossip encoding is `until at by reason scope lifted`. The prefix is the gossip key.
impl Ban {
    /// Encodes the ban for gossip.
    #[must_use]
    pub fn to_text(&self) -> String {
        let scope = match self.scope {
            BanScope::New => "new",
            BanScope::All => "all",
        };
        let state = if self.lifted { "lifted" } else { "on" };
        format!("{} {} {} {} {scope} {state}", self.until.0, self.at.0, self.by.0, self.reason)
    }

    /// Decodes a gossiped ban. Returns `None` if the text is malformed.
    #[must_use]
    pub fn from_text(block: Cidr, text: &str) -> Option<Self> {
        let mut words = text.split(' ');
        let mut number = || words.next()?.parse::<u64>().ok();
        let until = Millis(number()?);
        let at = Millis(number()?);
        let by = NodeId(number()?);
        let reason = words.next()?.parse().ok()?;
        let scope = match words.next()? {
            "new" => BanScope::New,
            "all" => BanScope::All,
            _ => return None,
        };
        let lifted = match words.next()? {
            "on" => false,
            "lifted" => true,
            _ => return None,
        };
        words.next().is_none().then_some(Self { block, until, at, by, reason, scope, lifted })
    }
}

impl fmt::Display for BanReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Operator => "operator",
            Self::RateLimit(cause) => cause.as_str(),
        })
    }
}

/// The text is not the name of a [`BanReason`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("unknown ban reason")]
pub struct UnknownReason;

impl FromStr for BanReason {
    type Err = UnknownReason;

    fn from_str(word: &str) -> Result<Self, UnknownReason> {
        let causes = [
            SourceLimitCause::Packets,
            SourceLimitCause::Transactions,
            SourceLimitCause::AuthFailures,
            SourceLimitCause::Exempt,
            SourceLimitCause::Untracked,
        ];
        if word == "operator" {
            return Ok(Self::Operator);
        }
        causes
            .into_iter()
            .find(|cause| cause.as_str() == word)
            .map(Self::RateLimit)
            .ok_or(UnknownReason)
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use proptest::prelude::*;

    use super::*;

    const NOW: Millis = Millis(1_000_000);

    fn cidr(text: &str) -> Cidr {
        text.parse().unwrap()
    }

    fn ban(block: &str, seconds: u64) -> Ban {
        Ban {
            block: cidr(block),
            until: NOW.plus_ms(seconds * 1_000),
            at: NOW,
            by: NodeId(1),
            reason: BanReason::Operator,
            scope: BanScope::New,
            lifted: false,
        }
    }

    fn bans() -> Bans {
        Bans::new([cidr("192.0.2.0/24"), cidr("2001:db8::/32")].into_iter().collect(), 8)
    }

    fn find(bans: &Bans, address: &str) -> Option<BanScope> {
        bans.find(NOW, address.parse().unwrap())
    }

    #[test]
    fn a_prefix_is_banned_until_the_ban_expires() {
        let mut bans = bans();
        bans.add(NOW, ban("10.1.0.0/16", 60)).unwrap();
        bans.add(NOW, Ban { scope: BanScope::All, ..ban("10.1.2.3", 30) }).unwrap();
        assert_eq!(find(&bans, "10.1.9.9"), Some(BanScope::New));
        assert_eq!(find(&bans, "10.1.2.3"), Some(BanScope::All));
        assert_eq!(find(&bans, "::ffff:10.1.2.3"), Some(BanScope::All), "IPv4-mapped address");
        assert_eq!(find(&bans, "10.2.0.0"), None);
        assert_eq!(find(&bans, "::1"), None);
        let later = NOW.plus_ms(30_000);
        assert_eq!(bans.find(later, "10.1.2.3".parse().unwrap()), Some(BanScope::New));
        assert!(bans.expire(later));
        assert_eq!(bans.active(later).count(), 1);
        assert_eq!(bans.next_expiry(), Some(NOW.plus_ms(60_000)));
    }

    #[test]
    fn an_allowed_peer_is_never_banned() {
        let mut bans = bans();
        for block in ["192.0.2.7", "192.0.0.0/16", "0.0.0.0/0", "2001:db8:1::/48", "::/0"] {
            let rejected = bans.add(NOW, ban(block, 60)).unwrap_err();
            assert_matches!(rejected, BanError::Allowed { .. }, "{block}: {rejected}");
            assert!(!bans.merge(NOW, ban(block, 60)), "{block}: accepted from gossip");
        }
        let text = bans.add(NOW, ban("192.0.2.7", 60)).unwrap_err().to_string();
        assert!(text.contains("192.0.2.7/32: it overlaps 192.0.2.0/24"), "{text}");
        assert!(bans.is_allowed("192.0.2.9".parse().unwrap()));
        assert_eq!(find(&bans, "192.0.2.7"), None);
    }

    #[test]
    fn stale_gossip_does_not_restore_a_lifted_ban() {
        let mut bans = bans();
        bans.add(NOW, ban("10.1.2.3", 60)).unwrap();
        let later = NOW.plus_ms(1);
        bans.remove(later, NodeId(2), cidr("10.1.2.3")).unwrap();
        assert_eq!(find(&bans, "10.1.2.3"), None);
        assert!(!bans.merge(later, ban("10.1.2.3", 60)));
        assert_eq!(find(&bans, "10.1.2.3"), None);
        let unknown = bans.remove(later, NodeId(2), cidr("10.1.2.3")).unwrap_err();
        assert_eq!(unknown.to_string(), "10.1.2.3/32 is not banned");
        assert!(bans.merge(later, Ban { at: later.plus_ms(1), ..ban("10.1.2.3", 60) }));
        assert_eq!(find(&bans, "10.1.2.3"), Some(BanScope::New), "a newer ban applies");
    }

    #[test]
    fn the_number_of_bans_is_limited() {
        let mut bans = bans();
        for n in 0..8 {
            bans.add(NOW, ban(&format!("10.0.0.{n}"), 60)).unwrap();
        }
        assert_eq!(bans.add(NOW, ban("10.0.0.8", 60)), Err(BanError::Full { limit: 8 }));
        assert!(!bans.merge(NOW, ban("10.0.0.8", 60)));
        bans.add(NOW, ban("10.0.0.7", 90)).unwrap();
        let automatic =
            Ban { reason: BanReason::RateLimit(SourceLimitCause::Packets), ..ban("10.0.0.7", 90) };
        bans.add(NOW, automatic).unwrap();
        assert_eq!(
            bans.add(NOW, Ban { block: cidr("10.0.0.9"), ..automatic }),
            Err(BanError::Full { limit: 8 })
        );
        bans.add(NOW, ban("10.0.0.10", 90)).unwrap();
        assert_eq!(find(&bans, "10.0.0.7"), None, "an operator's ban evicts an automatic one");
        let later = NOW.plus_ms(60_000);
        bans.add(later, Ban { until: later.plus_ms(1), ..ban("10.0.0.8", 0) }).unwrap();
        let over = bans.add(later, ban("10.0.0.9", 60)).unwrap_err();
        assert_matches!(over, BanError::Over { .. });
    }

    #[test]
    fn bans_round_trip_through_gossip() {
        for reason in
            ["operator", "packets", "transactions", "auth_failures", "exempt", "untracked"]
        {
            for (scope, lifted) in [(BanScope::New, false), (BanScope::All, true)] {
                let reason = reason.parse().unwrap();
                let ban = Ban { reason, scope, lifted, ..ban("10.0.0.0/8", 60) };
                assert_eq!(Ban::from_text(ban.block, &ban.to_text()), Some(ban));
            }
        }
        let text = ban("10.0.0.0/8", 60).to_text();
        assert_eq!(text, "1060000 1000000 1 operator new on");
        for wrong in
            ["", "1 2 3", "1 2 3 operator new", "1 2 3 spite new on", "1 2 3 operator new on 4"]
        {
            assert_eq!(Ban::from_text(cidr("10.0.0.0/8"), wrong), None, "{wrong}");
        }
    }

    proptest! {
        /// Nodes converge regardless of the order in which they receive changes.
        #[test]
        fn nodes_converge(
            changes in prop::collection::vec((0_u8..4, 0_u64..50, 1_u64..4, any::<bool>()), 1..30),
            order in any::<prop::sample::Index>(),
        ) {
            let change = |(host, at, by, lifted): &(u8, u64, u64, bool)| Ban {
                at: NOW.plus_ms(*at),
                by: NodeId(*by),
                // Changes with the same timestamp and node are deduplicated below.
                lifted: *lifted && at % 2 == 0,
                until: NOW.plus_ms(60_000 + at),
                ..ban(&format!("10.0.0.{host}"), 60)
            };
            let changes: Vec<Ban> = changes.iter().map(change).collect();
            let mut unique = BTreeMap::new();
            for ban in &changes {
                unique.entry((ban.block, ban.at, ban.by)).or_insert(*ban);
            }
            let mut changes: Vec<Ban> = unique.into_values().collect();
            let mut one = bans();
            let mut other = bans();
            for ban in &changes {
                one.merge(NOW, *ban);
            }
            let turn = order.index(changes.len());
            changes.rotate_left(turn);
            changes.reverse();
            for ban in &changes {
                other.merge(NOW, *ban);
            }
            let all = |bans: &Bans| bans.all().copied().collect::<Vec<_>>();
            prop_assert_eq!(all(&one), all(&other));
        }
    }
}
