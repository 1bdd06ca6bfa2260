//! The leader's findings about single customers.
//!
//! Invariant: a round reads indexes of the customers that have a problem, and one page of the queues.
//! It never visits all tenants.

use std::collections::BTreeMap;

use futures::future::join3;
use holdline_config::TenantTable;
use holdline_delivery::Queues;
use holdline_model::alarm::Finding;
use holdline_model::delivery::{Queue, QueueId};
use holdline_model::recording::{CatalogSize, FullTenant, MAX_CATALOG_ENTRIES};
use holdline_model::{Aor, ClockReading, Millis, Name, NodeRole};
use holdline_storage::{StateError, StateReader};

use super::{HealthMonitor, REPORT_WITHIN, delivery};
use crate::health::queries::GetAlertReport;
use crate::health::rules;
use crate::health::rules::AlarmKind::{
    RecordingCatalogFull, RecordingQuotaReached, TenantUnusable, WebhookDeadLetters,
    WebhookEventsLost, WebhookFailing,
};
use crate::health::rules::alerts::{self, OpenAlerts};
use crate::health::rules::{Observation, fraud};

/// What the leader remembers between two looks at the customers.
#[derive(Debug, Default)]
pub(crate) struct CustomerWatch {
    /// The platform's problems that the last look has found. A verdict uses them, and so does no work
    /// for any customer.
    pub(super) of_platform: Vec<Finding>,
    /// The last queue that the current pass has read.
    after: Option<QueueId>,
    /// The findings about the queues of tenants, by storage key, as of their last reading.
    of_queues: BTreeMap<Vec<u8>, Vec<Finding>>,
    /// The number of tenants' queues so far in this pass, and in the last complete one.
    queues_read: usize,
    queues: Option<usize>,
}

impl HealthMonitor {
    /// Returns the conditions that the alerts are reviewed against. Those about fraud come first.
    pub(crate) async fn of_customers(&self, open: &OpenAlerts) -> Observation {
        let tenants = self.config.borrow().tenants.clone();
        let clock = self.replica.clock.read();
        let table = tenants.clone();
        let after = self.customers.lock().after.clone();
        let query = GetAlertReport();
        let (stored, page, mut responses) = join3(
            self.replica.read(move |state| of_state(state, &table, clock)),
            self.queues.page(after.as_ref(), Queues::PAGE),
            self.query_members(&query, REPORT_WITHIN),
        )
        .await;
        let (Ok(found), Ok(page)) = (stored, page) else {
            return Observation {
                undecided: open.keys().cloned().collect(),
                ..Observation::default()
            };
        };
        let mut seen = Observation { found, ..Observation::default() };
        seen.found.extend(self.contested.lock().iter().cloned());
        let members = self.cluster.status_without_calls().members;
        let serving = members.iter().filter(|member| member.alive && member.role == NodeRole::Full);
        let reports: Vec<_> =
            serving.map(|member| responses.remove(&member.node).flatten()).collect();
        let is_complete = reports.iter().all(Option::is_some);
        alerts::observe_reports(
            reports.into_iter().flatten().collect(),
            is_complete,
            open,
            &mut seen,
        );
        let mut watch = self.customers.lock();
        watch.read_queues(&page, &tenants, clock.now);
        watch.observe_queues(open, &mut seen);
        let of_platform = seen.found.iter().filter(|finding| finding.key.tenant.is_none());
        watch.of_platform = of_platform.cloned().collect();
        seen
    }

    /// Discards what is known about the customers, when this node does not lead.
    pub(crate) fn forget_customers(&self) {
        *self.customers.lock() = CustomerWatch::default();
    }
}

impl CustomerWatch {
    /// Replaces the findings about the range of queues that `page` covers.
    fn read_queues(&mut self, page: &[Queue], tenants: &TenantTable, now: Millis) {
        let last = page.last().filter(|_| page.len() == Queues::PAGE).map(|queue| queue.id.clone());
        let start = self.after.as_ref().map(QueueId::key).unwrap_or_default();
        let end = last.as_ref().map(QueueId::key);
        self.of_queues.retain(|key, _| *key <= start || end.as_ref().is_some_and(|end| key > end));
        for queue in page {
            let tenant = match &queue.id {
                QueueId::Callbacks(tenant) => Some(tenant).filter(|tenant| tenants.has(tenant)),
                QueueId::Webhook(name) => {
                    tenants.webhook(name).and_then(|webhook| webhook.filter.tenant.as_ref())
                }
            };
            if tenant.is_none() {
                continue;
            }
            self.queues_read += 1;
            let found = delivery::of_queue(queue, now);
            if !found.is_empty() {
                let found = found.into_iter().map(|finding| finding.of_tenant(tenant));
                self.of_queues.insert(queue.id.key(), found.collect());
            }
        }
        if last.is_none() {
            self.queues = Some(std::mem::take(&mut self.queues_read));
        }
        self.after = last;
    }

    fn observe_queues(&self, open: &OpenAlerts, seen: &mut Observation) {
        let found: Vec<_> = self.of_queues.values().flatten().cloned().collect();
        if let Some(queues) = self.queues {
            seen.found.extend(alerts::widespread(WebhookFailing, &found, queues));
        } else {
            let kinds =
                [WebhookFailing, WebhookDeadLetters, WebhookEventsLost].map(|kind| kind.as_str());
            seen.undecided.extend(open.keys().filter(|key| kinds.contains(&&*key.kind)).cloned());
        }
        seen.found.extend(found);
    }
}

/// Returns the findings about fraud, passwords, unusable rows, money and recordings.
fn of_state(
    state: &StateReader,
    tenants: &TenantTable,
    clock: ClockReading,
) -> Result<Vec<Finding>, StateError> {
    let mut found = state.limits(|limits| fraud::findings(limits, clock.now))?;
    let mut logins = BTreeMap::<Option<Name>, Vec<String>>::new();
    for login in state.limits(|limits| limits.throttled_logins(MAX_LOGINS))? {
        let tenant = tenant_of_login(state, tenants, &login)?;
        // A login that was removed, or whose name is truncated, is not the platform's.
        let trunk = login.strip_prefix("trunk ").and_then(|rest| rest.split(' ').next());
        if tenant.is_some() || trunk.is_some_and(|trunk| alerts::is_carrier(tenants, trunk)) {
            logins.entry(tenant).or_default().push(login);
        }
    }
    found.extend(fraud::of_logins(logins));
    let unusable: Vec<_> =
        tenants.unusable().map(|row| of_unusable(&row.name, row.error.as_deref())).collect();
    found.extend(alerts::widespread(TenantUnusable, &unusable, tenants.row_count()));
    found.extend(unusable);
    // The lock blocks apply, so it is taken for one page at a time.
    let mut after: Option<Name> = None;
    loop {
        let page: Vec<_> = state.limits(|limits| {
            let short = limits.accounts().short_of_money(after.as_ref()).take(ACCOUNTS_AT_ONCE);
            short.map(|(tenant, account)| (tenant.clone(), account.clone())).collect()
        })?;
        let Some((last, _)) = page.last() else { break };
        after = Some(last.clone());
        for (tenant, account) in &page {
            found.extend(rules::of_account(tenant, account, clock.utc()));
        }
    }
    for (_, FullTenant(tenant)) in state.scan_keyed::<FullTenant>(&[], MAX_FULL_TENANTS)? {
        let cause = format!(
            "the recordings of tenant \"{tenant}\" have reached their quota, so no further one is stored"
        );
        found.push(RecordingQuotaReached.alert(&tenant, &cause, RecordingQuotaReached.remedy()));
    }
    if let Some(size) = state.keyed::<CatalogSize>(&[])?.filter(|size| size.is_nearly_full()) {
        let percent = size.0 / (MAX_CATALOG_ENTRIES / 100);
        let cause = format!(
            "the cluster holds {percent} % of its limit of {MAX_CATALOG_ENTRIES} recordings, near which it stops recording"
        );
        found.push(RecordingCatalogFull.finding("cluster", &cause, RecordingCatalogFull.remedy()));
    }
    // An account and a suspension outlive their tenant.
    found.retain(|finding| finding.key.tenant.as_ref().is_none_or(|tenant| tenants.has(tenant)));
    Ok(found)
}

/// Returns the tenant of a login such as `user ann@example.com` or `trunk pbx`. A carrier has none.
fn tenant_of_login(
    state: &StateReader,
    tenants: &TenantTable,
    login: &str,
) -> Result<Option<Name>, StateError> {
    let mut words = login.split(' ');
    let kind = words.next();
    let name = words.next().unwrap_or_default();
    if kind == Some("trunk") {
        return Ok(alerts::customer_of_trunk(tenants, name).cloned());
    }
    let Ok(aor) = name.parse::<Aor>() else { return Ok(None) };
    Ok(state.user(&aor)?.map(|user| user.tenant))
}

fn of_unusable(tenant: &Name, error: Option<&str>) -> Finding {
    // The error may name profiles, decks and carriers, which are not for the tenant.
    let cause =
        format!("the settings of tenant \"{tenant}\" cannot be loaded, so it has no service");
    let next_step = format!("correct the tenant or its profile: {}", error.unwrap_or_default());
    TenantUnusable.alert(tenant, &cause, &next_step)
}

/// The number of throttled logins that are attributed to their tenants in one round.
const MAX_LOGINS: usize = 1_000;

/// The number of tenants that get an alert for their quota of recordings.
const MAX_FULL_TENANTS: usize = 10_000;

const ACCOUNTS_AT_ONCE: usize = 256;
