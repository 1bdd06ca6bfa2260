//! A read-only summary of the limits, for the API and the CLI.

use std::cmp::Reverse;

use holdline_model::Name;
use holdline_model::limit::{Dimension, Rate, Tokens};

use crate::per_key::PerKeyBuckets;
use crate::table::LimitTable;

/// All limits and their current usage.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LimitView {
    /// The value of [`crate::LimitSettings::version`].
    pub version: u64,
    /// The classes, with parents before their children.
    pub classes: Vec<ClassView>,
    pub per_key: Vec<PerKeyView>,
    /// The concurrent call limits.
    pub concurrent: Vec<ConcurrentView>,
    /// The number of active calls in the cluster.
    pub active_calls: u64,
}

/// The configuration and usage of a class.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClassView {
    pub name: Name,
    /// The name of its parent; `None` for a root.
    pub parent: Option<Name>,
    /// The assured rate, including that of its children.
    pub assured: Rate,
    /// The burst, including that of its children.
    pub burst: Tokens,
    /// The maximum rate, including borrowed tokens.
    pub ceiling: Option<Rate>,
    /// The tokens in its own bucket.
    pub tokens: Tokens,
    /// The capacity of its own bucket.
    pub size: Tokens,
    /// The tokens that its ceiling still allows it to borrow.
    pub ceiling_tokens: Option<Tokens>,
    /// The tokens of its bucket that are leased to nodes.
    pub leased: Tokens,
    /// Whether it has tried to borrow in the last second.
    pub borrows: bool,
    /// Requests admitted, including marked ones.
    pub admitted: u64,
    /// Requests admitted without tokens and marked.
    pub marked: u64,
    /// Requests rejected by this class.
    pub rejected: u64,
}

/// The configuration and usage of a per-key limit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PerKeyView {
    /// The name of the limit.
    pub name: Name,
    /// The request attribute that is used as the key.
    pub by: Dimension,
    /// The refill rate of each bucket.
    pub rate: Rate,
    /// The capacity of each bucket.
    pub size: Tokens,
    /// The keys with the fewest tokens left, at most [`PerKeyView::SHOWN`].
    pub emptiest: Vec<(String, Tokens)>,
    /// The number of buckets that are not full. Counting stops at 100,000.
    pub count: u64,
}

/// The configuration and usage of a concurrent call limit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConcurrentView {
    /// The name of the limit.
    pub name: Name,
    /// The call attribute that is used as the key; `None` if all matching calls are counted
    /// together.
    pub by: Option<Dimension>,
    /// The maximum number of active calls per key.
    pub calls: u32,
    /// The keys with the most active calls, at most [`PerKeyView::SHOWN`].
    pub fullest: Vec<(String, u32)>,
}

impl PerKeyView {
    /// The maximum number of keys listed per limit.
    pub const SHOWN: usize = 20;
    /// The maximum number of buckets scanned per limit.
    const LOOKED_AT: usize = 100_000;
}

impl LimitTable {
    /// Returns a summary of all limits.
    #[must_use]
    pub fn view(&self) -> LimitView {
        let plan = self.plan();
        let now_ms = self.now_ms();
        let name_of = |at: usize| plan.classes.get(at).map(|class| class.name.clone());
        let classes = plan.classes.iter().enumerate().map(|(at, class)| {
            let level = self.levels().level(at);
            let left = |size: u64| Tokens(size.saturating_sub(level.ceiling_missing));
            ClassView {
                name: class.name.clone(),
                parent: class.parent.and_then(name_of),
                assured: Rate::Absolute(class.assured),
                burst: Tokens(class.burst),
                ceiling: class.ceiling.map(|shape| Rate::Absolute(class.assured + shape.rate)),
                tokens: Tokens(self.levels().in_bucket(at, class)),
                size: Tokens(class.size),
                ceiling_tokens: class.ceiling.map(|shape| left(shape.size)),
                leased: Tokens(level.leased),
                borrows: level.borrows_until_ms > 0 && level.borrows_until_ms >= now_ms,
                admitted: level.admitted,
                marked: level.marked,
                rejected: level.rejected,
            }
        });
        LimitView {
            version: self.settings().version,
            classes: classes.collect(),
            per_key: plan
                .per_key
                .iter()
                .map(|per_key| per_key_view(per_key, self.buckets(), now_ms))
                .collect(),
            concurrent: self.concurrent_views(),
            active_calls: self.calls().len() as u64,
        }
    }

    /// Returns the tenants that use all their channels, with their calls and their channels.
    pub fn full_tenants(&self) -> impl Iterator<Item = (&str, u32, u32)> {
        self.calls().tenants().filter_map(|(tenant, calls)| {
            let channels = self.plan().of_tenant(tenant).channels?;
            (calls >= channels).then_some((tenant, calls, channels))
        })
    }

    /// Like [`Self::full_tenants`], for trunks.
    pub fn full_trunks(&self) -> impl Iterator<Item = (&str, u32, u32)> {
        self.calls().trunks().filter_map(|(trunk, calls)| {
            let channels = self.plan().of_trunk(trunk).channels?;
            (calls >= channels).then_some((trunk, calls, channels))
        })
    }

    fn concurrent_views(&self) -> Vec<ConcurrentView> {
        let concurrent = self.plan().concurrent.iter().enumerate();
        let view = concurrent.map(|(at, concurrent)| {
            let fullest = first(self.calls().counted(at), |(_, count)| Reverse(*count));
            ConcurrentView {
                name: concurrent.name.clone(),
                by: concurrent.by,
                calls: concurrent.calls,
                fullest,
            }
        });
        view.collect()
    }
}

/// Returns the [`PerKeyView::SHOWN`] values with the smallest keys. Apply is blocked meanwhile, so
/// only those values are copied and sorted.
fn first<'a, T: Copy, K: Ord>(
    values: impl Iterator<Item = (&'a str, T)>,
    key: impl Fn(&(&'a str, T)) -> K,
) -> Vec<(String, T)> {
    let mut shown: Vec<(&str, T)> = Vec::with_capacity(PerKeyView::SHOWN + 1);
    for value in values {
        // Insert after equal keys, which keeps the selection stable.
        let at = shown.partition_point(|known| key(known) <= key(&value));
        if at < PerKeyView::SHOWN {
            shown.insert(at, value);
            shown.truncate(PerKeyView::SHOWN);
        }
    }
    shown.into_iter().map(|(value, what)| (value.to_owned(), what)).collect()
}

fn per_key_view(
    per_key: &crate::plan::PerKeyLimit,
    buckets: &PerKeyBuckets,
    now_ms: u64,
) -> PerKeyView {
    let mut count = 0;
    let looked_at = buckets.of_limit(&per_key.name).take(PerKeyView::LOOKED_AT);
    let open = looked_at.filter_map(|(value, bucket)| {
        let mut bucket = *bucket;
        bucket.refill(now_ms, per_key.shape);
        let is_open = !bucket.is_full();
        count += u64::from(is_open);
        is_open.then(|| (value, Tokens(bucket.level(per_key.shape))))
    });
    let emptiest = first(open, |(_, tokens)| *tokens);
    let rate = Rate::Absolute(per_key.shape.rate);
    let size = Tokens(per_key.shape.size);
    PerKeyView { name: per_key.name.clone(), by: per_key.by, rate, size, emptiest, count }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_selection_equals_the_start_of_a_stable_sort() {
        let names: Vec<String> = (0..1_000).map(|n| format!("{n:04}")).collect();
        let values = names.iter().zip((0..1_000_u32).map(|n| n * 7 % 500));
        let shown = first(values.clone().map(|(name, what)| (name.as_str(), what)), |pair| pair.1);
        let mut sorted: Vec<_> = values.map(|(name, what)| (name.clone(), what)).collect();
        sorted.sort_by_key(|(_, what)| *what);
        assert_eq!(shown, sorted[..PerKeyView::SHOWN]);
    }
}
