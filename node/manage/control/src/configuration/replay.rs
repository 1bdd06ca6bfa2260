//! Replays recent calls against a planned configuration, to show in a dry run what it would reroute.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use holdline_api::{CallMoveView, ReroutedView};
use holdline_model::access::SELFTEST_TENANT;
use holdline_model::{Cdr, Millis, USERS};
use holdline_routing::{Destination, Routing};
use holdline_runtime::Replica;
use holdline_storage::{CdrQuery, CdrReadError, StateReader};

use crate::plan::ConfigOutcome;

/// Adds to a dry run's outcome how many recent calls would be routed differently. A failure only
/// adds a warning.
pub(super) async fn count_rerouted(
    replica: &Replica,
    active: Arc<Routing>,
    planned: Routing,
    outcome: &mut ConfigOutcome,
) {
    let now = replica.clock.utc();
    let numbers = replica.state.numbers();
    let destinations = move |cdr: &Cdr| {
        [&*active, &planned].map(|routing| routing.destination(cdr, USERS, &numbers))
    };
    match replica.read(move |state| rerouted(state, now, destinations)).await {
        Ok(found) => outcome.rerouted = Some(found),
        Err(error) => {
            outcome.warnings.push(format!("could not replay the last hour's calls: {error}"))
        }
    }
}

/// Replays the last hour's calls. It samples each interval separately, so that a busy hour is not
/// represented by its first minute alone.
fn rerouted(
    state: &StateReader,
    now: Millis,
    destinations: impl Fn(&Cdr) -> [Destination; 2],
) -> Result<ReroutedView, CdrReadError> {
    let mut found = ReroutedView::default();
    let mut moves = BTreeMap::<_, u64>::new();
    let ago = |parts: u64| Some(Millis(now.0.saturating_sub(parts * INTERVAL_MS)));
    for part in 0..INTERVALS {
        // The newest interval has no upper bound, because another node's clock may be slightly
        // ahead.
        let ended_before = ago(part).filter(|_| part > 0);
        let page = state.cdrs(&CdrQuery {
            ended_from: ago(part + 1),
            ended_before,
            limit: CALLS_PER_INTERVAL,
            ..CdrQuery::default()
        })?;
        found.sampled |= page.next.is_some();
        let real = page.cdrs.iter().filter(|cdr| cdr.tenant.as_str() != SELFTEST_TENANT);
        for [from, to] in real.map(&destinations) {
            found.calls += 1;
            if from != to {
                found.changed += 1;
                *moves.entry((from, to)).or_default() += 1;
            }
        }
    }
    let moves = moves.into_iter().map(|((from, to), calls)| CallMoveView {
        from: from.to_string(),
        to: to.to_string(),
        calls,
    });
    found.moves = moves.collect();
    found.moves.sort_by_key(|moved| Reverse(moved.calls));
    found.moves.truncate(MAX_MOVES);
    Ok(found)
}

const INTERVALS: u64 = 12;
const INTERVAL_MS: u64 = 3_600_000 / INTERVALS;
const CALLS_PER_INTERVAL: usize = 4_000;
const MAX_MOVES: usize = 20;
