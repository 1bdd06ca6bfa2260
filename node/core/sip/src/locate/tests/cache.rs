//! Tests of the DNS cache, on virtual time.

use std::time::Duration;

use holdline_types::Millis;

use super::super::{CacheOptions, DnsCache, DnsReply};
use super::*;

const START: Millis = Millis(1_000_000);

fn query(name: &str) -> DnsQuery {
    DnsQuery::new(DnsRecordKind::Host, name)
}

fn addresses(last: u8) -> DnsAnswer {
    DnsAnswer::Host(vec![[192, 0, 2, last].into()])
}

fn answer(last: u8, ttl_s: u64) -> DnsReply {
    DnsReply::Answer { answer: addresses(last), ttl: Duration::from_secs(ttl_s) }
}

fn failed() -> DnsReply {
    DnsReply::Failed { reason: "timed out".to_owned() }
}

fn at(cache: &DnsCache, seconds: u64) -> CacheLookup {
    let now = START.plus_ms(seconds * 1_000);
    cache.at(now, Duration::ZERO).lookup(&query("h"))
}

#[test]
fn a_record_is_cached_for_its_clamped_ttl() {
    for (ttl_s, used_s) in [(60, 60), (0, 2), (1_000_000, 3_600)] {
        let mut cache = DnsCache::new(CacheOptions::default());
        cache.insert(START, query("h"), answer(1, ttl_s));
        assert_eq!(at(&cache, used_s - 1), CacheLookup::Answer(addresses(1)));
        assert_eq!(at(&cache, used_s), CacheLookup::Unknown, "a TTL of {ttl_s} s");
    }
}

#[test]
fn a_negative_response_is_cached_for_its_clamped_ttl() {
    for (ttl, used_s) in [(Some(60), 60), (Some(0), 5), (Some(86_400), 300), (None, 5)] {
        let mut cache = DnsCache::new(CacheOptions::default());
        let reply = DnsReply::NoRecords { ttl: ttl.map(Duration::from_secs) };
        cache.insert(START, query("h"), reply);
        assert_eq!(at(&cache, used_s - 1), CacheLookup::NoRecords);
        assert_eq!(at(&cache, used_s), CacheLookup::Unknown);
    }
}

#[test]
fn an_expired_record_is_served_for_a_limited_time_while_queries_fail() {
    let mut cache = DnsCache::new(CacheOptions::default());
    cache.insert(START, query("h"), answer(1, 60));
    assert_eq!(at(&cache, 60), CacheLookup::Unknown, "a refresh is attempted first");
    cache.insert(START.plus_ms(60_000), query("h"), failed());
    assert_eq!(at(&cache, 60), CacheLookup::Answer(addresses(1)));
    assert_eq!(at(&cache, 64), CacheLookup::Answer(addresses(1)));
    assert_eq!(at(&cache, 65), CacheLookup::Unknown, "the query is retried");
    cache.insert(START.plus_ms(3_658_000), query("h"), failed());
    assert_eq!(at(&cache, 3_659), CacheLookup::Answer(addresses(1)));
    assert_eq!(at(&cache, 3_660), CacheLookup::Failed("timed out".to_owned()), "an hour later");
    // A successful response replaces the failure.
    cache.insert(START.plus_ms(3_700_000), query("h"), answer(2, 60));
    assert_eq!(at(&cache, 3_701), CacheLookup::Answer(addresses(2)));
}

#[test]
fn a_failed_query_is_not_retried_before_the_delay() {
    let mut cache = DnsCache::new(CacheOptions::default());
    cache.insert(START, query("h"), failed());
    assert_eq!(at(&cache, 4), CacheLookup::Failed("timed out".to_owned()));
    assert_eq!(at(&cache, 5), CacheLookup::Unknown);
}

#[test]
fn a_record_can_be_refreshed_before_it_expires() {
    let mut cache = DnsCache::new(CacheOptions::default());
    cache.insert(START, query("h"), answer(1, 60));
    let ahead = Duration::from_secs(10);
    let cached = |seconds: u64| cache.at(START.plus_ms(seconds * 1_000), ahead).lookup(&query("h"));
    assert_eq!(cached(49), CacheLookup::Answer(addresses(1)));
    assert_eq!(cached(50), CacheLookup::Unknown);
    assert_eq!(cache.fresh_until(&query("h")), Some(START.plus_ms(60_000)));
}

#[test]
fn a_full_cache_evicts_the_least_recently_used_entry() {
    let mut cache = DnsCache::new(CacheOptions { capacity: 3, ..CacheOptions::default() });
    for (name, second) in [("h", 0), ("a", 1), ("b", 2)] {
        cache.insert(START.plus_ms(second * 1_000), query(name), answer(1, 600));
    }
    assert_eq!(at(&cache, 3), CacheLookup::Answer(addresses(1)), "used again");
    cache.insert(START.plus_ms(4_000), query("c"), answer(1, 600));
    assert_eq!(cache.len(), 3);
    let cached = |name: &str| cache.at(START.plus_ms(5_000), Duration::ZERO).lookup(&query(name));
    assert_eq!(cached("a"), CacheLookup::Unknown);
    assert_eq!(cached("h"), CacheLookup::Answer(addresses(1)));
}
