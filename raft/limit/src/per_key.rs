//! The buckets of per-key limits. A bucket is created on first use and evicted when it is full
//! again.
//!
//! Each bucket has one scheduled eviction check. When the check is due, the bucket is evicted if it
//! is full; otherwise the check is rescheduled. Every admission runs more checks than it can
//! create, so they cannot accumulate, and the leader's tick runs a larger batch.

use std::collections::{BTreeMap, BTreeSet};

use holdline_model::limit::{Dimension, LimitRequest};
use holdline_model::{DialedNumber, Name, limits};
use serde::{Deserialize, Serialize};

use crate::bucket::{Bucket, BucketShape};
use crate::plan::{LimitPlan, truncate};

/// Identifies a per-key bucket. An empty `value` is the overflow bucket, which new keys share when
/// the table is full.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct BucketKey {
    /// The name of the per-key limit.
    pub limit: Name,
    /// The key, such as a source address or a tenant name.
    pub value: Box<str>,
}

/// All per-key buckets that have not been evicted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct PerKeyBuckets {
    /// Each bucket with the time of its next eviction check.
    buckets: BTreeMap<BucketKey, (Bucket, u64)>,
    /// The eviction checks, ordered by time.
    eviction_checks: BTreeSet<(u64, BucketKey)>,
}

impl PerKeyBuckets {
    pub(crate) fn len(&self) -> usize {
        self.buckets.len()
    }

    /// Returns a refilled copy of the bucket for `value`, and the key under which to store it.
    pub(crate) fn peek(
        &self,
        limit: &Name,
        shape: BucketShape,
        value: &str,
        now_ms: u64,
    ) -> (BucketKey, Bucket) {
        let key = |value: &str| BucketKey { limit: limit.clone(), value: truncate(value).into() };
        let own = key(value);
        let shared = |own: BucketKey| match self.buckets.len() < limits::MAX_LIMIT_BUCKETS {
            true => own,
            false => key(""),
        };
        let key = if self.buckets.contains_key(&own) { own } else { shared(own) };
        let known = self.buckets.get(&key).map(|(bucket, _)| *bucket);
        let mut bucket = known.unwrap_or(Bucket { missing: 0, at_ms: now_ms });
        bucket.refill(now_ms, shape);
        (key, bucket)
    }

    /// Stores a bucket after tokens were taken from it.
    pub(crate) fn put(&mut self, shape: BucketShape, key: BucketKey, bucket: Bucket) {
        if let Some((known, _)) = self.buckets.get_mut(&key) {
            *known = bucket;
            return;
        }
        let check_at_ms = bucket.full_at_ms(shape);
        self.eviction_checks.insert((check_at_ms, key.clone()));
        self.buckets.insert(key, (bucket, check_at_ms));
    }

    pub(crate) fn remove(&mut self, key: &BucketKey) -> Option<Bucket> {
        let (bucket, check_at_ms) = self.buckets.remove(key)?;
        self.eviction_checks.remove(&(check_at_ms, key.clone()));
        Some(bucket)
    }

    /// Runs up to `max_checks` due eviction checks. Returns the keys that were evicted or
    /// rescheduled.
    pub(crate) fn evict_full(
        &mut self,
        plan: &LimitPlan,
        now_ms: u64,
        max_checks: usize,
    ) -> Vec<BucketKey> {
        debug_assert_eq!(self.eviction_checks.len(), self.buckets.len(), "one check per bucket");
        let mut changed = Vec::new();
        for _ in 0..max_checks {
            if self.eviction_checks.first().is_none_or(|(at, _)| *at > now_ms) {
                break;
            }
            let Some((_, key)) = self.eviction_checks.pop_first() else { break };
            let shape = plan.shape_of(&key.limit, &key.value);
            if let Some((shape, (bucket, check_at_ms))) = shape.zip(self.buckets.get_mut(&key)) {
                let full_at_ms = bucket.full_at_ms(shape);
                if full_at_ms > now_ms {
                    *check_at_ms = full_at_ms;
                    self.eviction_checks.insert((full_at_ms, key.clone()));
                    changed.push(key);
                    continue;
                }
            }
            self.buckets.remove(&key);
            changed.push(key);
        }
        changed
    }

    /// Removes the buckets of every limit for which `keep` returns false. Returns their keys.
    pub(crate) fn retain(&mut self, keep: impl Fn(&Name) -> bool) -> Vec<BucketKey> {
        let removed: Vec<BucketKey> =
            self.buckets.keys().filter(|key| !keep(&key.limit)).cloned().collect();
        for key in &removed {
            self.buckets.remove(key);
        }
        self.eviction_checks.retain(|(_, key)| keep(&key.limit));
        removed
    }

    /// Returns a bucket and the time of its eviction check, for storage.
    pub(crate) fn stored(&self, key: &BucketKey) -> Option<(Bucket, u64)> {
        self.buckets.get(key).copied()
    }

    /// Inserts a bucket that was read from storage.
    pub(crate) fn restore(&mut self, key: BucketKey, bucket: Bucket, check_at_ms: u64) {
        self.eviction_checks.insert((check_at_ms, key.clone()));
        self.buckets.insert(key, (bucket, check_at_ms));
    }

    /// Returns the buckets of one limit, ordered by key.
    pub(crate) fn of_limit(&self, per_key: &Name) -> impl Iterator<Item = (&str, &Bucket)> {
        let first = BucketKey { limit: per_key.clone(), value: "".into() };
        let per_key = per_key.clone();
        self.buckets
            .range(first..)
            .take_while(move |(key, _)| key.limit == per_key)
            .map(|(key, (bucket, _))| (&*key.value, bucket))
    }
}

/// Returns the request's key in the given dimension.
pub(crate) fn value_of(
    by: Dimension,
    request: &LimitRequest<'_>,
    trunk_out: Option<&str>,
) -> String {
    match by {
        Dimension::Pop => request.pop.to_owned(),
        Dimension::Tenant => request.tenant.to_owned(),
        Dimension::Trunk => request.trunk.to_owned(),
        Dimension::TrunkOut => trunk_out.unwrap_or_default().to_owned(),
        Dimension::Source => request.source.to_canonical().to_string(),
        Dimension::Caller => DialedNumber::new(request.caller).canonical(),
        Dimension::Called => DialedNumber::new(request.called).canonical(),
    }
}
