//! Finds the problems of single customers that only this node can see.
//!
//! Each source lists only the customers that are active or have a problem, so the work does not grow
//! with their total number.

use std::collections::BTreeSet;

use holdline_config::AlarmsConfig;
use holdline_model::alarm::Finding;
use holdline_model::{Millis, Name, Target, counted};
use holdline_routing::{TrunkRole, TrunkState};
use holdline_stats::{Anomaly, Dimension, OTHER, Ratio, RejectedShare};
use holdline_switch::Switch;
use holdline_switch::active_config::{ActiveConfig, NodeProblem, Resource};

use crate::health::alerts::AlertReport;
use crate::health::{self, AlarmKind};
use crate::status::TrunkStatus;

/// Tells the customers' resources from the platform's.
#[derive(Clone, Copy)]
pub(super) struct Owners<'a>(pub(super) &'a ActiveConfig);

impl<'a> Owners<'a> {
    pub(super) fn of_trunk(self, name: &str) -> Option<&'a Name> {
        health::alerts::customer_of_trunk(&self.0.tenants, name)
    }

    pub(super) fn of_problem(self, problem: &NodeProblem) -> Option<&'a Name> {
        if let Resource::Webhook(name) = &problem.resource {
            return self.0.tenants.webhook(name)?.filter.tenant.as_ref();
        }
        let Resource::Trunk(name) = &problem.resource else { return None };
        self.of_trunk(name)
    }

    pub(super) fn of_anomaly(self, anomaly: &Anomaly) -> Option<&'a Name> {
        self.of_trunk(anomaly.subject.value(Dimension::Trunk)?)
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
    switch: &Switch,
    active: &ActiveConfig,
    trunks: &[TrunkStatus],
    pop: &Name,
    now: Millis,
) -> AlertReport {
    let owners = Owners(active);
    let anomalies = switch.stats.anomalies();
    let rejected = switch.stats.rejected_shares();
    let mut report = AlertReport::new(pop.clone(), anomalies.is_some() && rejected.is_some());
    add_trunks(&mut report, trunks, switch.stats.active_tenants());

    let is_enabled = |problem: &&NodeProblem| {
        let Resource::Trunk(name) = &problem.resource else { return true };
        !trunks.iter().any(|trunk| trunk.name == *name && trunk.disabled_since.is_some())
    };
    let unusable = active.problems.iter().filter(is_enabled).filter_map(|problem| {
        // The cause names files and listeners of the node, which are not for the tenant.
        let cause = "a node cannot use a trunk or webhook of this tenant";
        let next_step = format!("fix this on the nodes, or change the resource: {problem}");
        Some(AlarmKind::ResourceUnusable.alert(owners.of_problem(problem)?, cause, &next_step))
    });
    report.add(AlarmKind::ResourceUnusable, unusable.collect(), None);

    let anomalies = anomalies.iter().flatten().filter_map(|anomaly| {
        let tenant = owners.of_anomaly(anomaly)?;
        let found = health::of_anomaly(&anomaly.subject.to_string(), &anomaly.to_string());
        Some(found.of_tenant(Some(tenant)))
    });
    report.add(AlarmKind::Anomaly, anomalies.collect(), None);

    let rejected = over_thresholds(rejected.unwrap_or_default(), &active.shared.alarms);
    let callers = rejected.first().map(|rejected| rejected.active_tenants);
    let rejected = rejected.iter().filter_map(|rejected| of_rejected(owners, rejected));
    report.add(AlarmKind::CallsRejected, rejected.collect(), callers);

    let applications = switch.applications.failing();
    let failing = applications.outcomes.iter();
    let failing = failing.map(|((tenant, name), outcome)| of_application(tenant, name, outcome));
    report.add(AlarmKind::ApplicationFailing, failing.collect(), Some(applications.active_tenants));

    let limited = switch.protection.quotas.limited(now);
    report.add(AlarmKind::TenantOverQuota, limited.iter().map(over_quota).collect(), None);
    report
}

/// `active_tenants` have had calls recently. Together with those whose trunks are probed, they are the
/// tenants whose trunks could be found down.
fn add_trunks(report: &mut AlertReport, trunks: &[TrunkStatus], active_tenants: Option<usize>) {
    let pop = report.pop.clone();
    let down = trunks
        .iter()
        .filter_map(|trunk| Some(health::of_trunk(trunk, &pop)?.of_tenant(Some(&trunk.tenant))));
    let probed = trunks.iter().filter(|trunk| trunk.is_probed).map(|trunk| &trunk.tenant);
    let probed = probed.collect::<BTreeSet<_>>().len();
    let tenants = active_tenants.map(|active| active.max(probed));
    report.add(AlarmKind::TrunkDown, down.collect(), tenants);
    let unregistered = trunks
        .iter()
        .filter_map(|trunk| Some(health::of_registration(trunk)?.of_tenant(Some(&trunk.tenant))));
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

fn of_rejected(owners: Owners<'_>, rejected: &RejectedShare) -> Option<Finding> {
    let tenant = &rejected.mostly.tenant;
    let trunk = &rejected.mostly.trunk_in;
    if tenant.as_str() == OTHER || owners.is_platform(rejected) {
        return None;
    }
    let found = health::of_rejected(rejected);
    if trunk.as_str() == Target::USERS || owners.of_trunk(trunk) == Some(tenant) {
        return Some(found.of_tenant(Some(tenant)));
    }
    // A tenant must not learn which carrier delivers its calls.
    let calls = counted(rejected.share.whole, "call");
    let cause = format!(
        "{} of {calls} of tenant {tenant} were rejected in the last minutes, mostly with {} ({})",
        rejected.share.part, rejected.mostly.status, rejected.mostly.reason
    );
    Some(AlarmKind::CallsRejected.alert(tenant, &cause, &found.next_step))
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
