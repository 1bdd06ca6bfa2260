//! Finds the problems of single customers that only this node can see.
//!
//! Each source lists only the customers that are active or have a problem, so the work does not grow
//! with their total number.

use std::collections::BTreeSet;

use holdline_config::AlarmsConfig;
use holdline_history::stats::StatsStatus;
use holdline_model::alarm::Finding;
use holdline_model::{Name, Target, counted};
use holdline_routing::{TrunkRole, TrunkState};
use holdline_runtime::active_config::ActiveConfig;
use holdline_runtime::clock::Clock;
use holdline_stats::{Anomaly, Dimension, OTHER, Ratio, RejectedShare};

use crate::health::rules;
use crate::health::rules::AlarmKind;
use crate::health::rules::alerts::AlertReport;
use crate::health::status::TrunkStatus;
use crate::services::Services;

/// Tells the customers' resources from the platform's.
#[derive(Clone, Copy)]
pub(super) struct Owners<'a>(pub(super) &'a ActiveConfig);

impl<'a> Owners<'a> {
    pub(super) fn of_trunk(self, name: &str) -> Option<&'a Name> {
        rules::alerts::customer_of_trunk(&self.0.tenants, name)
    }

    pub(super) fn of_anomaly(self, anomaly: &Anomaly) -> Option<&'a Name> {
        self.of_trunk(anomaly.subject.value(Dimension::Trunk)?)
    }

    /// Returns whether an anomaly is about no trunk of a customer, not even a removed one.
    pub(super) fn is_platform_anomaly(self, anomaly: &Anomaly) -> bool {
        anomaly.subject.value(Dimension::Trunk).is_none_or(|name| {
            name.as_str() == Target::USERS || rules::alerts::is_carrier(&self.0.tenants, name)
        })
    }

    /// Returns whether the calls came from a carrier, and were not for any customer.
    pub(super) fn is_platform(self, rejected: &RejectedShare) -> bool {
        self.0.tenants.trunk(&rejected.mostly.trunk_in).is_some_and(|trunk| {
            trunk.role == TrunkRole::Carrier && trunk.tenant == rejected.mostly.tenant
        })
    }
}

/// Returns the node's report. `trunks` are those of customers whose health is tracked.
pub(super) fn report(
    services: &Services,
    active: &ActiveConfig,
    trunks: &[TrunkStatus],
    pop: &Name,
    clock: &Clock,
) -> AlertReport {
    let owners = Owners(active);
    let StatsStatus { anomalies, rejected_shares: rejected, active_tenants } =
        services.stats.status();
    let mut report = AlertReport::new(pop.clone(), anomalies.is_some() && rejected.is_some());
    add_trunks(&mut report, trunks, active_tenants);

    let anomalies = anomalies.iter().flatten().filter_map(|anomaly| {
        let tenant = owners.of_anomaly(anomaly)?;
        let found = rules::of_anomaly(&anomaly.subject.to_string(), &anomaly.to_string());
        Some(found.of_tenant(Some(tenant)))
    });
    report.add(AlarmKind::Anomaly, anomalies.collect(), None);

    let mut rejected = rejected.unwrap_or_default();
    rejected.retain(|rejected| {
        rejected.mostly.tenant.as_str() != OTHER && !owners.is_platform(rejected)
    });
    report.add_alarm(of_common_cause(&rejected, &active.shared.alarms));
    let rejected = over_thresholds(rejected, &active.shared.alarms);
    let rejected = rejected.iter().map(|rejected| of_rejected(owners, rejected));
    report.add(AlarmKind::CallsRejected, rejected.collect(), None);

    let applications = services.applications.failing();
    let failing = applications.outcomes.iter();
    let failing = failing.map(|((tenant, name), outcome)| of_application(tenant, name, outcome));
    report.add(AlarmKind::ApplicationFailing, failing.collect(), Some(applications.active_tenants));

    let mut limited: BTreeSet<Name> =
        services.protection.quotas.limited(clock.now()).into_iter().collect();
    limited.extend(services.media.current(clock.monotonic()).tenants_over_share);
    report.add(AlarmKind::TenantOverQuota, limited.iter().map(over_quota).collect(), None);
    report
}

/// `active_tenants` have had calls recently. Together with those whose trunks are probed, they are the
/// tenants whose trunks could be found down.
fn add_trunks(report: &mut AlertReport, trunks: &[TrunkStatus], active_tenants: Option<usize>) {
    let pop = report.pop.clone();
    let down = trunks
        .iter()
        .filter_map(|trunk| Some(rules::of_trunk(trunk, &pop)?.of_tenant(Some(&trunk.tenant))));
    let probed = trunks.iter().filter(|trunk| trunk.is_probed).map(|trunk| &trunk.tenant);
    let probed = probed.collect::<BTreeSet<_>>().len();
    let tenants = active_tenants.map(|active| active.max(probed));
    report.add(AlarmKind::TrunkDown, down.collect(), tenants);
    let unregistered = trunks
        .iter()
        .filter_map(|trunk| Some(rules::of_registration(trunk)?.of_tenant(Some(&trunk.tenant))));
    report.add(AlarmKind::TrunkRegistrationFailed, unregistered.collect(), None);
    let recovering = trunks.iter().filter(|trunk| {
        matches!(trunk.health.as_ref().map(|health| &health.state), Some(TrunkState::Recovering(_)))
    });
    report.recovering = recovering.map(|trunk| trunk.name.to_string()).collect();
}

/// Returns the inbound trunks that have enough rejected calls for `calls_rejected`.
pub(super) fn over_thresholds(
    mut all: Vec<RejectedShare>,
    config: &AlarmsConfig,
) -> Vec<RejectedShare> {
    all.retain(|rejected| {
        let Ratio { part, whole } = rejected.share;
        (1..=part).contains(&config.rejected_calls) && part * 100 >= whole * config.rejected_percent
    });
    all
}

/// Returns an alarm if most tenants have calls rejected for reasons that could be ours. The threshold of
/// calls is also met by that many tenants, because each of thousands may place only one call.
fn of_common_cause(all: &[RejectedShare], config: &AlarmsConfig) -> Option<Finding> {
    let tenants = all.first().filter(|_| config.rejected_calls > 0)?.active_tenants;
    let ours =
        all.iter().filter(|rejected| !OWN_REASONS.contains(&rejected.mostly.reason.as_str()));
    let alarm = |rejected_calls: u64, min_tenants: u64| {
        let config = AlarmsConfig { rejected_calls, ..config.clone() };
        let over = over_thresholds(ours.clone().cloned().collect(), &config);
        let failing: BTreeSet<_> = over.iter().map(|rejected| &rejected.mostly.tenant).collect();
        rules::alerts::of_most(AlarmKind::CallsRejected, failing.len(), tenants)
            .filter(|_| failing.len() as u64 >= min_tenants)
    };
    alarm(config.rejected_calls, 0).or_else(|| alarm(1, config.rejected_calls))
}

fn of_rejected(owners: Owners<'_>, rejected: &RejectedShare) -> Finding {
    let tenant = &rejected.mostly.tenant;
    let trunk = &rejected.mostly.trunk_in;
    let found = rules::of_rejected(rejected);
    if trunk.as_str() == Target::USERS || owners.of_trunk(trunk) == Some(tenant) {
        return found.of_tenant(Some(tenant));
    }
    // A tenant must not learn which carrier delivers its calls.
    let calls = counted(rejected.share.whole, "call");
    let cause = format!(
        "{} of {calls} of tenant {tenant} were rejected in the last minutes, mostly with {} ({})",
        rejected.share.part, rejected.mostly.status, rejected.mostly.reason
    );
    AlarmKind::CallsRejected.alert(tenant, &cause, &found.next_step)
}

fn of_application(tenant: &Name, name: &Name, outcome: &str) -> Finding {
    let outcome = outcome.replace('_', " ");
    let found = AlarmKind::ApplicationFailing.finding(
        name,
        &format!("requests to application \"{name}\" keep failing: {outcome}"),
        "find a call in the `application.failed` log events, and run `holdline call trace` for it",
    );
    found.of_tenant(Some(tenant))
}

fn over_quota(tenant: &Name) -> Finding {
    let cause =
        format!("tenant \"{tenant}\" is over its quota, so its work is rejected or delayed");
    AlarmKind::TenantOverQuota.alert(
        tenant,
        &cause,
        &format!("run `holdline tenant show {tenant}`"),
    )
}

/// The reasons for a rejection that lie with the customer, however many customers share them.
const OWN_REASONS: [&str; 7] = [
    "no_balance",
    "daily_limit",
    "suspended",
    "trunk_disabled",
    "over_quota",
    "barred",
    "caller_id_not_allowed",
];

#[cfg(test)]
mod tests {
    use holdline_stats::RejectedCalls;

    use super::*;

    /// Returns whether it is an alarm that each of `tenants` has had all its `calls` rejected.
    fn is_alarm(tenants: usize, calls: u64, reason: &str) -> bool {
        let share = |n| RejectedShare {
            share: Ratio { part: calls, whole: calls },
            mostly: RejectedCalls {
                tenant: format!("t{n}").into(),
                trunk_in: format!("pbx{n}").into(),
                reason: reason.into(),
                status: 404,
                count: calls,
            },
            active_tenants: tenants,
        };
        let all: Vec<_> = (0..tenants).map(share).collect();
        of_common_cause(&all, &AlarmsConfig::default()).is_some()
    }

    #[test]
    fn rejections_of_most_tenants_are_an_alarm_unless_they_are_few_or_their_own_doing() {
        assert!(is_alarm(5, 10, "no_route") && is_alarm(500, 1, "no_route"));
        assert!(!is_alarm(5, 1, "no_route") && !is_alarm(500, 10, "no_balance"));
    }
}
