//! Lists the prices that an import changes, and what the changes would have cost on recent calls.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use holdline_api::{PriceChangeView, PriceChangesView};
use holdline_control::ImportedRates;
use holdline_deck::{DeckRate, DialPrefix, Jurisdiction, PriceChange, RateStatus, RateTable};
use holdline_model::{Cdr, Millis, Money, Name};
use holdline_routing::Routing;
use holdline_runtime::{Replica, ReplicaError};
use holdline_storage::CdrQuery;

const DAY_MS: u64 = 86_400_000;
const WEEK_MS: u64 = 7 * DAY_MS;
const DAYS: u64 = 30;
const PAGE_CDRS: usize = 2_000;

/// A busier day is represented by its first calls.
const PAGES_PER_DAY: usize = 10;

const MAX_LISTED: usize = 1_000;

/// The recent calls that a deck has priced, by the prefix whose change affects them.
#[derive(Default)]
struct Impact {
    by_prefix: BTreeMap<DialPrefix, (u64, Money)>,
    calls: u64,
    is_sampled: bool,
}

/// Two versions of a deck, and the time from which all rates of the newer one apply.
struct Versions {
    deck: Name,
    old: Arc<RateTable>,
    new: Arc<RateTable>,
    at: Millis,
}

/// `has_calls` says whether to read the CDRs, which can take seconds.
pub(super) async fn describe(
    replica: &Replica,
    deck: &str,
    rates: &ImportedRates,
    has_calls: bool,
) -> Result<PriceChangesView, ReplicaError> {
    let now = replica.clock.utc();
    let [old, new] = rates.parts.clone();
    let versions = Versions {
        deck: deck.into(),
        old: Arc::clone(&rates.before),
        new: Arc::clone(&rates.table),
        at: new.last_start().max(now),
    };
    let impact =
        if has_calls { Some(impact(replica, Arc::new(versions), now).await?) } else { None };
    let listed = move |_: &_| {
        let felt = |prefix| {
            impact.as_ref().map(|impact| impact.by_prefix.get(&prefix).copied().unwrap_or_default())
        };
        let rank = |change: &PriceChange<'_>| {
            let (calls, difference) = felt(change.prefix).unwrap_or_default();
            (
                Reverse((difference.0.abs(), calls, change.factor(), change.was.is_some())),
                change.prefix,
            )
        };
        let mut first = BTreeMap::new();
        let mut count = 0;
        old.each_change(&new, now, |change| {
            count += 1;
            first.insert(rank(&change), change);
            if first.len() > MAX_LISTED {
                first.pop_last();
            }
        });
        let view = |PriceChange { prefix, was, is }: PriceChange<'_>| PriceChangeView {
            prefix: prefix.to_string(),
            destination: is.or(was).map(|rate| rate.destination().to_owned()).unwrap_or_default(),
            before: was.map(|rate| rate.to_string()),
            after: is.map(|rate| rate.to_string()),
            calls: felt(prefix).map(|(calls, _)| calls),
            difference: felt(prefix).map(|(_, difference)| difference),
        };
        let sum = |impact: &Impact| {
            impact.by_prefix.values().fold(Money::ZERO, |sum, (_, difference)| sum + *difference)
        };
        PriceChangesView {
            count,
            items: first.into_values().map(view).collect(),
            calls: impact.as_ref().map(|impact| impact.calls),
            difference: impact.as_ref().map(sum),
            sampled: impact.as_ref().is_some_and(|impact| impact.is_sampled),
        }
    };
    replica.run_low_priority(listed).await
}

async fn impact(
    replica: &Replica,
    versions: Arc<Versions>,
    now: Millis,
) -> Result<Impact, ReplicaError> {
    let mut impact = Impact::default();
    for day in 0..DAYS {
        replica.progress.set("pricing recent calls", day as usize, DAYS as usize);
        let ago = |days: u64| Some(Millis(now.0.saturating_sub(days * DAY_MS)));
        let mut query = CdrQuery {
            ended_from: ago(day + 1),
            ended_before: ago(day).filter(|_| day > 0),
            limit: PAGE_CDRS,
            ..CdrQuery::default()
        };
        for _ in 0..PAGES_PER_DAY {
            let page = replica.cdrs(&query).await?;
            query.after = page.next;
            let versions = Arc::clone(&versions);
            let added = move |_: &_| {
                page.items.iter().for_each(|cdr| versions.add(cdr, &mut impact));
                impact
            };
            impact = replica.run(added).await?;
            if query.after.is_none() {
                break;
            }
        }
        impact.is_sampled |= query.after.is_some();
    }
    Ok(impact)
}

impl Versions {
    fn add(&self, cdr: &Cdr, impact: &mut Impact) {
        let sides = [
            (cdr.rating.cost_rate.as_deref(), cdr.rating.cost_ms()),
            (cdr.pricing().rate(), cdr.duration_ms),
        ];
        let own = sides
            .into_iter()
            .find(|(rate, ms)| *ms > 0 && rate.is_some_and(|rate| rate.deck == self.deck));
        let (number, caller, _) = cdr.priced_numbers();
        let [number, caller] = [number, caller].map(Routing::number);
        let Some(((_, ms), digits)) = own.zip(DialPrefix::of_number(&number)) else { return };
        // Whole weeks later, a call has the same time band.
        let later = |from: Millis| {
            cdr.started_at.plus_ms(from.since(cdr.started_at).next_multiple_of(WEEK_MS))
        };
        let priced = |table: &RateTable, at| {
            let rate = table.lookup_from(&caller, digits, at);
            let charge = |rate: DeckRate<'_>| {
                (rate.prefix, rate.tariff.terms(Jurisdiction::of(&caller, &number)).charge(ms))
            };
            rate.filter(|rate| rate.tariff.status == RateStatus::Priced).map(charge)
        };
        impact.calls += 1;
        let was = priced(&self.old, cdr.started_at).or_else(|| priced(&self.old, later(self.at)));
        let Some((prefix, was)) = was else { return };
        // A call that the deck no longer prices is counted, but has no difference.
        let (other, is) = priced(&self.new, later(self.at)).unwrap_or((prefix, was));
        let (calls, difference) = impact.by_prefix.entry(prefix.max(other)).or_default();
        *calls += 1;
        *difference += is - was;
    }
}
