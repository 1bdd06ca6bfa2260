//! The alerts about fraud, suspensions and password guessing.
//!
//! A tenant has one alert of each kind, however many of its users are affected.

use std::collections::BTreeMap;

use holdline_api::alarm_subject;
use holdline_limit::LimitTable;
use holdline_model::alarm::Finding;
use holdline_model::limit::SuspendedBy;
use holdline_model::{Millis, Name};

use super::AlarmKind::{FraudSuspected, PasswordGuessing, TenantSuspended};

/// Returns the findings at the cluster time `now`, starting with those about fraud.
pub(crate) fn findings(table: &LimitTable, now: Millis) -> Vec<Finding> {
    let mut causes = BTreeMap::new();
    let mut suspended = Vec::new();
    for (customer, suspension) in table.suspensions() {
        if let SuspendedBy::Rule(rule) = &suspension.by {
            causes.entry(&customer.tenant).or_insert_with(|| {
                format!("fraud rule \"{rule}\" has suspended {customer}: {}", suspension.reason)
            });
        }
        suspended.extend(customer.user.is_none().then_some(&customer.tenant));
    }
    for (key, threshold) in table.fraud_alerts(now) {
        causes.entry(&key.customer.tenant).or_insert_with(|| {
            format!("{} has triggered fraud rule \"{}\": {threshold}", key.customer, key.rule)
        });
    }
    let next_step = "run `holdline fraud status`, and check the CDRs of the tenant";
    let fraud = causes.iter().map(|(tenant, cause)| FraudSuspected.alert(tenant, cause, next_step));
    let suspended = suspended.into_iter().map(|tenant| {
        let cause = format!("tenant \"{tenant}\" is suspended, so its calls are rejected");
        TenantSuspended.alert(tenant, &cause, &format!("run `holdline tenant show {tenant}`"))
    });
    fraud.chain(suspended).collect()
}

/// Returns a finding for each tenant that has throttled logins, and one for those of carriers.
pub(crate) fn of_logins(logins: BTreeMap<Option<Name>, Vec<String>>) -> Vec<Finding> {
    let finding = |(tenant, mut logins): (Option<Name>, Vec<String>)| {
        logins.truncate(MAX_NAMED_LOGINS);
        let subject = tenant.as_ref().map_or_else(|| alarm_subject(None), Name::to_string);
        let cause = format!("too many wrong passwords for {}", logins.join(", "));
        let next_step = "run `holdline fraud status` and `holdline top sources`";
        PasswordGuessing.finding(&subject, &cause, next_step).of_tenant(tenant.as_ref())
    };
    logins.into_iter().map(finding).collect()
}

const MAX_NAMED_LOGINS: usize = 3;
