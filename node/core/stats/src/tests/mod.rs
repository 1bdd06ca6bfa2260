//! Test fixtures that turn CDRs into statistics.

mod anomalies;
mod counting;
mod folding;
mod rejected;
mod summaries;

use holdline_model::rejected::RejectedGroup;
use holdline_model::{
    CallId, Cause, Cdr, CdrId, Disposition, EndReason, HangupBy, Millis, Relocation, SlotId,
    TrunkAttempt,
};
use rand::{RngExt as _, SeedableRng as _};
use rand_xoshiro::SplitMix64;

use crate::*;

/// 2026-11-23T13:00:00Z.
const START: Millis = Millis(1_795_392_000_000 + 13 * HOUR);
const MINUTE: u64 = 60_000;
const HOUR: u64 = 60 * MINUTE;

/// Builds the CDR of a call that tries each trunk for one second. Status 0 means no response. With
/// 200 and 487 the trunk rings after 100 ms. An answered call lasts one minute.
fn call(after_ms: u64, number: &str, tried: &[(&str, u16)]) -> Cdr {
    let attempts = tried.iter().zip(0_u32..).map(|(&(trunk, status), n)| TrunkAttempt {
        end_reason: None,
        target: n as u16,
        trunk: trunk.into(),
        sent_ms: n * 1_000,
        rang_ms: matches!(status, 200 | 487).then_some(n * 1_000 + 100),
        over_ms: Some(n * 1_000 + 1_000),
        status: (status > 0).then_some(status),
    });
    let started_at = START.plus_ms(after_ms);
    let status = tried.last().map_or(404, |attempt| attempt.1);
    let over_at = started_at.plus_ms(tried.len() as u64 * 1_000);
    let duration_ms = if status == 200 { MINUTE } else { 0 };
    Cdr {
        id: CdrId::default(),
        call: CallId { slot: SlotId(1), nonce: after_ms },
        tenant: "acme".into(),
        trunk_in: "office".into(),
        trunk_out: tried.last().map(|attempt| attempt.0.into()),
        from: String::new(),
        to: format!("sip:{number}@192.0.2.1"),
        caller_call_id: String::new(),
        callee_call_id: String::new(),
        details: holdline_model::CdrDetails::default(),
        rating: holdline_model::Rating::default(),
        started_at,
        admitted_at: started_at,
        answered_at: (status == 200).then_some(over_at),
        ended_at: over_at.plus_ms(duration_ms),
        duration_ms,
        disposition: if status == 200 { Disposition::Answered } else { Disposition::Failed },
        cause: Cause { reason: EndReason::of_response(status), status, text: "".into() },
        hangup_by: if tried.is_empty() { HangupBy::Switch } else { HangupBy::Callee },
        owners: Vec::new(),
        takeovers: 0,
        relocation: Relocation::None,
        decision: None,
        pop: "fra".into(),
        attempts: attempts.collect(),
        utc_offset: holdline_model::UtcOffset(0),
    }
}

/// Sorts CDRs by end time and assigns their IDs.
fn log(calls: impl IntoIterator<Item = Cdr>) -> Vec<Cdr> {
    let mut log: Vec<_> = calls.into_iter().collect();
    log.sort_by_key(|cdr| cdr.ended_at);
    log.iter_mut().zip(1..).for_each(|(cdr, index)| cdr.id.index = index);
    log
}

/// A node's statistics at one point in time, when some calls have not started and others are still
/// active.
struct Node {
    rollups: Rollups<MemoryRollups>,
    live: Vec<Seizure>,
    now: Millis,
}

impl Node {
    fn at(after_ms: u64, log: &[Cdr]) -> Self {
        let mut rollups = Rollups::open(MemoryRollups::default()).unwrap();
        rollups.set_carriers(Carriers(["a", "b", "c"].map(holdline_model::Name::from).into()));
        let mut node = Self { rollups, live: Vec::new(), now: START };
        node.advance_to(after_ms, log);
        node
    }

    fn advance_to(&mut self, after_ms: u64, log: &[Cdr]) {
        let now = START.plus_ms(after_ms);
        let cursor = self.rollups.progress().cursor;
        self.now = now;
        self.live = Vec::new();
        for cdr in log.iter().filter(|cdr| Some(cdr.id) > cursor && cdr.started_at <= now) {
            if cdr.ended_at <= now {
                self.rollups.fold(now, cdr).unwrap();
                continue;
            }
            for mut seizure in Seizure::from_cdr(cdr) {
                seizure.ended_at = None;
                seizure.duration_ms = None;
                seizure.quality = None;
                seizure.status = cdr.answered_at.filter(|at| *at <= now).map(|_| 200);
                self.live.push(seizure);
            }
        }
    }

    /// Records calls from acme's office that were rejected `after_ms` after the start.
    fn reject(&mut self, after_ms: u64, reason: &str, status: u16, has_cdr: bool, count: u64) {
        let [tenant, trunk, pop, destination, reason] =
            ["acme", "office", "fra", "+33", reason].map(Into::into);
        let source = holdline_model::rejected::RejectedSource::Customer;
        let group =
            RejectedGroup { tenant, trunk, pop, destination, reason, status, has_cdr, source };
        for resolution in Resolution::ALL {
            let key = (resolution, resolution.floor(START.plus_ms(after_ms)));
            self.rollups.store.rejected.entry(key).or_default().add(group.clone(), count);
        }
    }

    fn reader(&self) -> StatsReader<'_, MemoryRollups> {
        StatsReader {
            rollups: &self.rollups,
            live: &self.live,
            now: self.now,
            is_behind: false,
            is_provisional: false,
        }
    }

    fn report(&self, query: &StatsQuery) -> StatsReport {
        self.reader().report(query).unwrap().unwrap()
    }
}

fn by(dimensions: &[Dimension]) -> StatsQuery {
    StatsQuery { from: Some(START), by: dimensions.to_vec(), limit: 1_000, ..StatsQuery::default() }
}

/// Returns a deterministic generator of numbers below a given bound.
fn rng(seed: u64) -> impl FnMut(u64) -> u64 {
    let mut rng = SplitMix64::seed_from_u64(seed);
    move |bound| rng.random_range(0..bound)
}
