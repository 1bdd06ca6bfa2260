//! Checks that relayed audio stops for no longer than promised.

use crate::history::AudioGap;
use crate::incident::{BRIEF_MS, Condition, ELECTION_MS, Incident, Incidents, TAKEOVER_MS};
use crate::report::{Allowance, Finding, Harm};

/// The longest gap without a fault, and after the crash of a follower.
const GAP_MS: u64 = 500;
/// The longest gap in a planned move, and after the crash of the leader.
const MOVE_GAP_MS: u64 = 1_000;

pub(crate) fn check(gap: &AudioGap, incidents: &Incidents) -> Option<Finding> {
    let during = || incidents.during(gap.from, gap.until).filter(|it| it.from <= gap.until);
    let promised = during().map(|it| promised_ms(it, gap, incidents)).fold(0, u64::saturating_add);
    let (lasted, promised) = (gap.until.saturating_sub(gap.from), promised.max(GAP_MS));
    let is_outage = during().any(|it| incidents.is_outage(it) && gap.until <= it.recovered);
    (lasted > promised).then(|| {
        let detail =
            format!("no audio for {lasted} ms from {} ms, instead of {promised}", gap.from);
        Finding::new(&gap.number, Harm::Silent, detail, is_outage.then_some(Allowance::Outage))
    })
}

fn promised_ms(incident: &Incident, gap: &AudioGap, incidents: &Incidents) -> u64 {
    match incident.condition {
        Condition::Overloaded => 0,
        Condition::Slow | Condition::Cut => BRIEF_MS + GAP_MS,
        // This is the failback.
        _ if gap.from >= incident.until => MOVE_GAP_MS,
        _ if incident.is_loss() => incidents.moved_by() - incident.from,
        Condition::Crashed => GAP_MS,
        Condition::LeaderCrashed | Condition::Restarting => MOVE_GAP_MS,
        _ if incident.strands_address() => (incident.until - incident.from).saturating_add(GAP_MS),
        _ if incident.site.is_some() => ELECTION_MS,
        _ => TAKEOVER_MS,
    }
}
