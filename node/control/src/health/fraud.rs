//! The alarms about fraud and password guessing.
//!
//! A tenant has one alarm however many of its users are affected, so that it cannot fill the table
//! of alarms.

use std::collections::BTreeMap;

use holdline_api::alarm_subject;
use holdline_limit::LimitTable;
use holdline_model::Millis;
use holdline_model::alarm::Finding;
use holdline_model::limit::SuspendedBy;

use super::AlarmKind::{FraudSuspected, PasswordGuessing};

/// Returns the findings at the cluster time `now`.
pub(crate) fn findings(table: &LimitTable, now: Millis) -> Vec<Finding> {
    let mut causes = BTreeMap::new();
    for (customer, suspension) in table.suspensions() {
        if let SuspendedBy::Rule(rule) = &suspension.by {
            causes.entry(&customer.tenant).or_insert_with(|| {
                format!("fraud rule \"{rule}\" has suspended {customer}: {}", suspension.reason)
            });
        }
    }
    for (key, threshold) in table.fraud_alerts(now) {
        causes.entry(&key.customer.tenant).or_insert_with(|| {
            format!("{} has triggered fraud rule \"{}\": {threshold}", key.customer, key.rule)
        });
    }
    let next_step = "run `holdline fraud status`, and check the CDRs of the tenant";
    let mut found: Vec<_> = (causes.iter().take(MAX_TENANTS))
        .map(|(tenant, cause)| FraudSuspected.finding(tenant, cause, next_step))
        .collect();
    let logins = table.throttled_logins(MAX_NAMED_LOGINS);
    if !logins.is_empty() {
        let cause = format!("too many wrong passwords for {}", logins.join(", "));
        let next_step = "run `holdline fraud status` and `holdline top sources`";
        found.push(PasswordGuessing.finding(&alarm_subject(None), &cause, next_step));
    }
    found
}

/// Leaves capacity for other alarms. Further tenants get theirs as these clear.
const MAX_TENANTS: usize = 64;

const MAX_NAMED_LOGINS: usize = 3;
