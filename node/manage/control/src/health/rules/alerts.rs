//! The alerts of customers: problems of one tenant, which never affect the cluster's health.
//!
//! The leader derives most alerts from the replicated state. Each node reports those that only it
//! can see. If most customers have the same problem, that is also an alarm of the platform.

use std::collections::{BTreeMap, BTreeSet};

use holdline_config::TenantTable;
use holdline_model::alarm::{Alarm, AlarmKey, Finding};
use holdline_model::{Name, counted};
use holdline_routing::TrunkRole;
use serde::{Deserialize, Serialize};

use super::AlarmKind::{
    self, Anomaly, ApplicationFailing, CallsRejected, TenantOverQuota, TrunkDown,
    TrunkRegistrationFailed,
};
use super::Observation;

/// The alerts that have been raised and not cleared.
pub(crate) type OpenAlerts = BTreeMap<AlarmKey, Alarm>;

/// The problems of customers that one node sees.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AlertReport {
    pub(crate) pop: Name,
    /// False while the node's statistics are catching up.
    has_stats: bool,
    /// The customers' trunks that were down, and have had no successful call from this node since.
    pub(crate) recovering: BTreeSet<String>,
    found: Vec<Finding>,
    /// For each kind that has too many findings, the last one that is reported.
    cut_after: BTreeMap<String, AlarmKey>,
}

impl AlertReport {
    /// The maximum number of findings of one kind in a report.
    pub(crate) const MAX_OF_KIND: usize = 1_000;

    pub(crate) fn new(pop: Name, has_stats: bool) -> Self {
        Self { pop, has_stats, ..Self::default() }
    }

    /// Adds the findings of one kind. `tenants` is the number of tenants that could have that
    /// problem, if it may have a common cause.
    pub(crate) fn add(&mut self, kind: AlarmKind, mut found: Vec<Finding>, tenants: Option<usize>) {
        self.found.extend(tenants.and_then(|tenants| widespread(kind, &found, tenants)));
        if found.len() > Self::MAX_OF_KIND {
            found.sort_by(|one, other| one.key.cmp(&other.key));
            found.truncate(Self::MAX_OF_KIND);
            let last = found.last().map(|last| (kind.as_str().to_owned(), last.key.clone()));
            self.cut_after.extend(last);
        }
        self.found.extend(found);
    }

    /// Adds a problem of the platform that those of the customers point to.
    pub(crate) fn add_alarm(&mut self, alarm: Option<Finding>) {
        self.found.extend(alarm);
    }

    fn is_cut(&self, key: &AlarmKey) -> bool {
        self.cut_after.get(&key.kind).is_some_and(|last| key > last)
    }
}

/// Returns the tenant of a customer's trunk. A carrier is the platform's, even if its calls are recorded
/// under a tenant.
pub(crate) fn customer_of_trunk<'a>(tenants: &'a TenantTable, trunk: &str) -> Option<&'a Name> {
    let trunk = tenants.trunk(trunk)?;
    (trunk.role == TrunkRole::Customer).then_some(&trunk.tenant)
}

/// Returns whether a trunk exists and is a carrier's.
pub(crate) fn is_carrier(tenants: &TenantTable, trunk: &str) -> bool {
    tenants.trunk(trunk).is_some_and(|trunk| trunk.role == TrunkRole::Carrier)
}

/// Adds the nodes' reports to an observation. `is_complete` means that every live node has sent one.
pub(crate) fn observe_reports(
    reports: Vec<AlertReport>,
    is_complete: bool,
    open: &OpenAlerts,
    seen: &mut Observation,
) {
    let is_unknown = |key: &AlarmKey| {
        let Some(kind) = REPORTED.into_iter().find(|kind| kind.as_str() == key.kind) else {
            return false;
        };
        let needs_stats = matches!(kind, Anomaly | CallsRejected);
        !is_complete
            || reports.iter().any(|report| report.is_cut(key))
            || (needs_stats && reports.iter().all(|report| !report.has_stats))
            || (kind == TrunkDown && is_recovering(&reports, &key.subject))
    };
    seen.undecided.extend(open.keys().filter(|key| is_unknown(key)).cloned());
    seen.found.extend(reports.into_iter().flat_map(|report| report.found));
}

/// Returns whether some PoP has no node that has reached a trunk again.
fn is_recovering(reports: &[AlertReport], trunk: &str) -> bool {
    reports.iter().any(|one| {
        let mut of_pop = reports.iter().filter(|other| other.pop == one.pop);
        of_pop.all(|other| other.recovering.contains(trunk))
    })
}

/// Returns an alarm if so many of `tenants` have this kind of alert that the cause is probably ours.
pub(crate) fn widespread(kind: AlarmKind, found: &[Finding], tenants: usize) -> Option<Finding> {
    let name = kind.as_str();
    let of_kind = found.iter().filter(|finding| finding.key.kind == name);
    let failing: BTreeSet<_> = of_kind.filter_map(|finding| finding.key.tenant.as_ref()).collect();
    of_most(kind, failing.len(), tenants)
}

/// Returns the alarm of [`widespread`], given the number of tenants that are failing.
pub(crate) fn of_most(kind: AlarmKind, failing: usize, tenants: usize) -> Option<Finding> {
    let name = kind.as_str();
    (failing >= MIN_WIDESPREAD && failing * 2 >= tenants).then(|| {
        let tenants = counted(tenants.max(failing), "tenant");
        AlarmKind::CustomersFailing.finding(
            name,
            &format!(
                "{failing} of {tenants} have the problem {name}, so the cause is probably ours"
            ),
            &format!("run `holdline alert list --kind {name}`, and look for a common cause"),
        )
    })
}

/// The kinds of alert that the nodes report.
const REPORTED: [AlarmKind; 6] = [
    TrunkDown,
    TrunkRegistrationFailed,
    Anomaly,
    CallsRejected,
    ApplicationFailing,
    TenantOverQuota,
];

/// Fewer tenants can fail together by chance.
const MIN_WIDESPREAD: usize = 5;

#[cfg(test)]
mod tests {
    use holdline_model::Millis;

    use super::*;

    fn down(tenants: usize) -> Vec<Finding> {
        let alert = |n| TrunkDown.alert(&format!("t{n:04}").into(), "cause", "step");
        (0..tenants).map(alert).collect()
    }

    /// Returns the subjects of the open alerts that are neither found nor cleared.
    fn undecided(reports: Vec<AlertReport>, is_complete: bool, open: usize) -> Vec<String> {
        let alert = |finding: Finding| Alarm {
            id: 1,
            finding,
            began_at: Millis(0),
            ended_at: None,
            acknowledged: None,
            is_announced: true,
        };
        let open = down(open).into_iter().map(|found| (found.key.clone(), alert(found))).collect();
        let mut seen = Observation::default();
        observe_reports(reports, is_complete, &open, &mut seen);
        seen.undecided.into_iter().map(|key| key.subject).collect()
    }

    #[test]
    fn only_a_problem_of_most_customers_is_an_alarm() {
        let is_alarm = |failing, tenants| widespread(TrunkDown, &down(failing), tenants).is_some();
        assert!(is_alarm(5, 10) && is_alarm(300, 400));
        assert!(!is_alarm(1, 1) && !is_alarm(4, 4) && !is_alarm(5, 11) && !is_alarm(300, 50_000));
    }

    #[test]
    fn an_alert_that_a_node_could_not_report_is_not_cleared() {
        let mut full = AlertReport::default();
        full.add(TrunkDown, down(1_500), None);
        assert_eq!(undecided(vec![full], true, 1_002), ["t1000", "t1001"]);
        assert_eq!(undecided(vec![AlertReport::default()], false, 1), ["t0000"]);
    }

    #[test]
    fn a_trunk_has_recovered_when_one_node_of_each_pop_has_reached_it() {
        let report = |pop: &str, is_recovering: bool| AlertReport {
            pop: pop.into(),
            recovering: is_recovering.then(|| "t0000".to_owned()).into_iter().collect(),
            ..AlertReport::default()
        };
        assert!(undecided(vec![report("fra", true), report("fra", false)], true, 1).is_empty());
        assert_eq!(undecided(vec![report("ams", true), report("fra", false)], true, 1), ["t0000"]);
    }
}
