//! Top talkers: the busiest sources, tenants, callers and destinations. They are counted locally
//! and merged with the lists of other nodes.
//!
//! Phone numbers are personal data. They appear only in the authenticated API and in encrypted
//! gossip, never in logs or metrics.

use std::net::IpAddr;

use holdline_cluster::gossip::NodeTexts;
use holdline_guard::{
    HashSeed, HeavyHitter, HeavyHitters, TopDimension, TopList, TopOptions, merge,
};
use holdline_model::privacy::PersonalNumber;
use parking_lot::{Mutex, MutexGuard};

/// This node's counters.
#[derive(Debug)]
pub struct TopTalkers {
    sources: Mutex<HeavyHitters<IpAddr>>,
    /// Tenants, callers and destinations, in that order.
    calls: Mutex<[HeavyHitters<Box<str>>; 3]>,
}

/// The locked source counters.
#[derive(Debug)]
pub(crate) struct SourcesGuard<'a>(MutexGuard<'a, HeavyHitters<IpAddr>>);

impl SourcesGuard<'_> {
    pub(crate) fn observe(&mut self, now_ns: u64, source: IpAddr) {
        self.0.observe(now_ns, &source, |source| *source);
    }
}

impl TopTalkers {
    pub(crate) fn new(seed: HashSeed) -> Self {
        let options = TopOptions::default();
        let calls = std::array::from_fn(|_| HeavyHitters::new(options, seed));
        Self { sources: Mutex::new(HeavyHitters::new(options, seed)), calls: Mutex::new(calls) }
    }

    pub(crate) fn sources(&self) -> SourcesGuard<'_> {
        SourcesGuard(self.sources.lock())
    }

    /// Counts a new call, whether or not it is admitted.
    pub fn call(&self, now_ns: u64, tenant: &str, from_uri: &str, request_uri: &str) {
        let mut tops = self.calls.lock();
        for (top, key) in tops.iter_mut().zip([tenant, user(from_uri), user(request_uri)]) {
            if !key.is_empty() {
                top.observe(now_ns, key, |key: &str| key.into());
            }
        }
    }

    /// Removes an erased number from this node's lists, and so from what it gossips next.
    pub fn erase(&self, number: &PersonalNumber) {
        for top in self.calls.lock().iter_mut() {
            top.forget(|key| number.is_in_field(key));
        }
    }

    /// Returns this node's top talkers.
    pub fn local(&self, dimension: TopDimension, now_ns: u64, limit: usize) -> TopList {
        let at = match dimension {
            TopDimension::Sources => {
                let mut top = self.sources.lock();
                return listed(&mut top, now_ns, limit);
            }
            TopDimension::Tenants => 0,
            TopDimension::Callers => 1,
            TopDimension::Destinations => 2,
        };
        let mut tops = self.calls.lock();
        tops.get_mut(at).map_or_else(TopList::empty, |top| listed(top, now_ns, limit))
    }

    /// Returns the top talkers of this node merged with those gossiped by other nodes.
    pub fn merged(
        &self,
        dimension: TopDimension,
        now_ns: u64,
        limit: usize,
        gossiped: &NodeTexts,
    ) -> TopList {
        let here = self.local(dimension, now_ns, usize::MAX);
        let others = gossiped.values().filter_map(|topics| topics.get(dimension.topic()));
        let lists: Vec<TopList> = std::iter::once(here)
            .chain(others.filter_map(|text| TopList::from_text(text)))
            .collect();
        TopList {
            over_ms: lists.iter().map(|list| list.over_ms).min().unwrap_or(0),
            total: lists.iter().map(|list| list.total).sum(),
            error: lists.iter().map(|list| list.error).sum(),
            nodes: lists.len(),
            items: merge(lists.into_iter().flat_map(|list| list.items), limit),
        }
    }

    /// Returns the text to publish for each gossip topic.
    pub(crate) fn to_gossip(&self, now_ns: u64) -> impl Iterator<Item = (&'static str, String)> {
        TopDimension::ALL.into_iter().map(move |dimension| {
            (dimension.topic(), self.local(dimension, now_ns, TopList::MAX_GOSSIPED).to_text())
        })
    }
}

fn listed<K: Clone + Eq + std::hash::Hash + Ord + ToString>(
    top: &mut HeavyHitters<K>,
    now_ns: u64,
    limit: usize,
) -> TopList {
    let (items, over_ns) = top.heaviest(now_ns, limit);
    let text =
        |heavy: HeavyHitter<K>| HeavyHitter { key: heavy.key.to_string(), count: heavy.count };
    TopList {
        items: items.into_iter().map(text).collect(),
        over_ms: over_ns / 1_000_000,
        total: top.total(),
        error: top.error(),
        nodes: 1,
    }
}

/// Returns the user part of a URI, or the URI without its scheme if it has none, truncated to
/// `MAX_KEY` characters.
fn user(uri: &str) -> &str {
    let user = holdline_model::user_of(uri);
    let end = user.char_indices().nth(MAX_KEY).map_or(user.len(), |(at, _)| at);
    let user = user.get(..end).unwrap_or_default();
    // The gossip format is line-based.
    if user.contains(['\n', '\r']) { "" } else { user }
}

/// The maximum length of a key, in characters.
const MAX_KEY: usize = 48;

#[cfg(test)]
mod tests {
    use holdline_model::NodeId;

    use super::*;

    const SECOND: u64 = 1_000_000_000;

    fn tops() -> TopTalkers {
        TopTalkers::new(HashSeed::new(5))
    }

    #[test]
    fn calls_are_counted_by_tenant_caller_and_destination() {
        let tops = tops();
        for n in 0..30 {
            let from = format!("sip:+49{}@office", n % 3);
            tops.call(SECOND, "acme", &from, "sip:+4911@switch;user=phone");
        }
        let list = |dimension| tops.local(dimension, 2 * SECOND, 2);
        assert_eq!(
            list(TopDimension::Tenants).items[0],
            HeavyHitter { key: "acme".into(), count: 30 }
        );
        assert_eq!(list(TopDimension::Callers).items.len(), 2);
        assert_eq!(list(TopDimension::Callers).items[0].count, 10);
        assert_eq!(list(TopDimension::Destinations).items[0].key, "+4911");
        assert_eq!(list(TopDimension::Destinations).over_ms, 2_000);
    }

    #[test]
    fn merges_the_gossiped_lists_of_other_nodes() {
        let one = tops();
        let other = tops();
        one.call(SECOND, "acme", "sip:1@a", "sip:9@b");
        for _ in 0..3 {
            other.call(SECOND, "acme", "sip:2@a", "sip:9@b");
        }
        let topics = other.to_gossip(2 * SECOND).filter(|(_, text)| !text.is_empty());
        let topics = topics.map(|(topic, text)| (topic.to_owned(), text)).collect();
        let gossiped: NodeTexts = [(NodeId(2), topics)].into();
        let list = one.merged(TopDimension::Callers, 2 * SECOND, 9, &gossiped);
        let pairs: Vec<_> =
            list.items.iter().map(|heavy| (heavy.key.as_str(), heavy.count)).collect();
        assert_eq!(pairs, [("2", 3), ("1", 1)]);
        assert_eq!((list.nodes, list.total), (2, 4));
        assert_eq!(
            one.merged(TopDimension::Destinations, 2 * SECOND, 9, &gossiped).items[0].count,
            4
        );
    }

    #[test]
    fn a_key_is_the_user_part_without_line_breaks() {
        assert_eq!(user("sip:+49-69@example.com;x=y"), "+49-69");
        assert_eq!(user("tel:+4969;phone-context=x"), "+4969");
        assert_eq!(user("urn:service:sos"), "service:sos");
        assert_eq!(user("sip:a\nb@c"), "");
        assert_eq!(user(&format!("sip:{}@x", "9".repeat(99))).len(), MAX_KEY);
    }
}
