//! Checks that relayed audio stops for no longer than promised.

use crate::history::AudioGap;
use crate::incident::{
    CRASH_MS, Condition, ELECTION_MS, FLAPPING_MS, HANDOVER_MS, Incident, Incidents,
    SLOW_TAKEOVER_MS, TAKEOVER_MS,
};
use crate::report::{Allowance, Finding, Harm};

/// The longest gap without a fault, on a machine that also runs the load.
const GAP_MS: u64 = 500;
/// What a planned move may cost. Only tests on an idle machine can tell that from [`GAP_MS`].
const PLANNED_MS: u64 = 100;

pub(crate) fn check(gap: &AudioGap, incidents: &Incidents) -> Option<Finding> {
    let during =
        || incidents.during(gap.from, gap.until).filter(|incident| incident.from <= gap.until);
    // A stall or a cut adds its duration to a takeover.
    let longest = |is_mild: bool| {
        let incidents_of_kind = during().filter(|incident| incident.is_mild() == is_mild);
        incidents_of_kind.map(|incident| promised_ms(incident, gap, incidents)).max().unwrap_or(0)
    };
    let promised = longest(false).max(GAP_MS).saturating_add(longest(true));
    let lasted = gap.until.saturating_sub(gap.from);
    let is_outage = during().any(|incident| {
        (incidents.is_outage(incident) && gap.until <= incident.outage_until())
            || (incidents.is_slow_takeover(incident)
                && lasted <= promised.saturating_add(SLOW_TAKEOVER_MS))
    });
    (lasted > promised).then(|| {
        let detail =
            format!("no audio for {lasted} ms from {} ms, instead of {promised}", gap.from);
        Finding::new(&gap.number, Harm::Silent, detail, is_outage.then_some(Allowance::Outage))
    })
}

fn promised_ms(incident: &Incident, gap: &AudioGap, incidents: &Incidents) -> u64 {
    match incident.condition {
        Condition::Slow | Condition::Reordering | Condition::Overloaded => 0,
        Condition::Restarting => PLANNED_MS,
        Condition::Stalled | Condition::Cut => incident.until - incident.from,
        // This is the failback.
        _ if gap.from >= incident.until => HANDOVER_MS,
        _ if incident.is_loss() => incidents.moved_by() - incident.from,
        Condition::Crashed => CRASH_MS,
        Condition::ReplacedWithin(ms) => ms,
        Condition::Flapping => FLAPPING_MS,
        Condition::LeaderCrashed => HANDOVER_MS,
        _ if incident.strands_address() => (incident.until - incident.from).saturating_add(GAP_MS),
        _ if incident.site.is_some() => ELECTION_MS,
        _ => TAKEOVER_MS,
    }
}
