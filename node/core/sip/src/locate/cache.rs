//! The DNS cache.
//!
//! Records and negative responses are cached for their TTL, within bounds. If a
//! query fails, the expired record is served for a limited time, and the query is not retried until
//! a delay has passed.
//!
//! Invariant: the cache never exceeds its capacity. The least recently used entry is evicted first.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::time::Duration;

use holdline_types::Millis;

use super::{CacheLookup, DnsAnswer, DnsQuery, DnsView};

/// Longer TTLs are lowered to this value.
const MAX_TTL: Duration = Duration::from_secs(3_600);

/// The bounds of the time for which a negative response is cached.
const MIN_NEGATIVE_TTL: Duration = Duration::from_secs(5);
const MAX_NEGATIVE_TTL: Duration = Duration::from_secs(300);

/// The timing and capacity of a [`DnsCache`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CacheOptions {
    /// Shorter TTLs are raised to this value.
    pub min_ttl: Duration,
    /// How long an expired record may be served while queries fail.
    pub stale: Duration,
    /// The delay before a failed query is retried.
    pub retry: Duration,
    /// The maximum number of cached queries.
    pub capacity: usize,
}

impl Default for CacheOptions {
    fn default() -> Self {
        Self {
            min_ttl: Duration::from_secs(2),
            stale: Duration::from_secs(3_600),
            retry: Duration::from_secs(5),
            capacity: 8_192,
        }
    }
}

/// The outcome of a DNS query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DnsReply {
    /// Records were found.
    Answer {
        answer: DnsAnswer,
        /// The lowest TTL of the records.
        ttl: Duration,
    },
    /// The name or the record type does not exist.
    NoRecords {
        /// The negative TTL, if the zone specifies one.
        ttl: Option<Duration>,
    },
    /// The query timed out or the server returned an error.
    Failed { reason: String },
}

/// A bounded cache of DNS responses.
#[derive(Debug)]
pub struct DnsCache {
    options: CacheOptions,
    entries: BTreeMap<DnsQuery, CacheEntry>,
}

#[derive(Debug)]
struct CacheEntry {
    /// The last response: `None` if no query has succeeded, `Some(None)` if it was negative.
    held: Option<Option<DnsAnswer>>,
    fresh_until: Millis,
    stale_until: Millis,
    /// The reason why the last query failed, and the earliest time for a retry.
    failed: Option<(String, Millis)>,
    used_at: Cell<Millis>,
}

impl DnsCache {
    /// Creates an empty cache.
    #[must_use]
    pub const fn new(options: CacheOptions) -> Self {
        Self { options, entries: BTreeMap::new() }
    }

    /// Records the outcome of a query.
    pub fn insert(&mut self, now: Millis, query: DnsQuery, reply: DnsReply) {
        let (held, ttl) = match reply {
            DnsReply::Answer { answer, ttl } => {
                (Some(answer), ttl.min(MAX_TTL).max(self.options.min_ttl))
            }
            DnsReply::NoRecords { ttl } => {
                let ttl = ttl.unwrap_or(MIN_NEGATIVE_TTL);
                (None, ttl.clamp(MIN_NEGATIVE_TTL, MAX_NEGATIVE_TTL))
            }
            DnsReply::Failed { reason } => {
                let retry_at = now + self.options.retry;
                let entry = self.entry(now, query);
                entry.failed = Some((reason, retry_at));
                return;
            }
        };
        let fresh_until = now + ttl;
        let stale_until = fresh_until + self.options.stale;
        *self.entry(now, query) = CacheEntry {
            held: Some(held),
            fresh_until,
            stale_until,
            failed: None,
            used_at: Cell::new(now),
        };
    }

    fn entry(&mut self, now: Millis, query: DnsQuery) -> &mut CacheEntry {
        if !self.entries.contains_key(&query) && self.entries.len() >= self.options.capacity {
            let oldest = self.entries.iter().min_by_key(|(_, entry)| entry.used_at.get());
            if let Some(oldest) = oldest.map(|(query, _)| query.clone()) {
                self.entries.remove(&oldest);
            }
        }
        self.entries.entry(query).or_insert_with(|| CacheEntry {
            held: None,
            fresh_until: Millis::default(),
            stale_until: Millis::default(),
            failed: None,
            used_at: Cell::new(now),
        })
    }

    /// Returns a view of the cache at `now`. Records that expire within `ahead` count as expired,
    /// so that they are refreshed in time.
    #[must_use]
    pub const fn at(&self, now: Millis, ahead: Duration) -> impl DnsView + use<'_> {
        CacheView { cache: self, now, ahead }
    }

    /// Returns the time until which `query` need not be sent again, or `None` if it is not cached.
    #[must_use]
    pub fn fresh_until(&self, query: &DnsQuery) -> Option<Millis> {
        let entry = self.entries.get(query)?;
        let failed = entry.failed.as_ref().map(|(_, retry_at)| *retry_at);
        Some(failed.unwrap_or(entry.fresh_until))
    }

    /// Returns the number of cached queries.
    #[must_use]
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }
}

struct CacheView<'a> {
    cache: &'a DnsCache,
    now: Millis,
    ahead: Duration,
}

impl DnsView for CacheView<'_> {
    fn lookup(&self, query: &DnsQuery) -> CacheLookup {
        let Some(entry) = self.cache.entries.get(query) else { return CacheLookup::Unknown };
        entry.used_at.set(self.now);
        let held = |held: &Option<DnsAnswer>| match held {
            Some(answer) => CacheLookup::Answer(answer.clone()),
            None => CacheLookup::NoRecords,
        };
        let is_failed = entry.failed.as_ref().filter(|(_, retry_at)| self.now < *retry_at);
        match (&entry.held, is_failed) {
            (Some(cached), None) if self.now + self.ahead < entry.fresh_until => held(cached),
            (Some(cached), Some(_)) if self.now < entry.stale_until => held(cached),
            (_, Some((reason, _))) => CacheLookup::Failed(reason.clone()),
            (_, None) => CacheLookup::Unknown,
        }
    }
}
