//! The alerts about the money of tenants.

use holdline_model::alarm::Finding;
use holdline_model::balance::Account;
use holdline_model::limit::LimitReason;
use holdline_model::{Millis, Name};

use super::AlarmKind::{BalanceExhausted, BalanceLow, DailyLimitReached};

/// Returns the findings about one account at the date `utc`.
pub(crate) fn of_account(tenant: &Name, account: &Account, utc: Millis) -> Vec<Finding> {
    let limits = account.limits;
    let mut found = Vec::new();
    let top_up = || format!("run `holdline tenant top-up {tenant} AMOUNT`");
    if let Some(threshold) = limits.low_balance.filter(|_| account.is_low()) {
        let cause = format!("tenant \"{tenant}\" has less than {threshold} left for new calls");
        found.push(BalanceLow.alert(tenant, &cause, &top_up()));
    }
    if account.reached_limit(utc) == Some(LimitReason::Balance) {
        let cause = format!("the balance of tenant \"{tenant}\" no longer covers its calls");
        found.push(BalanceExhausted.alert(tenant, &cause, &top_up()));
    }
    if let Some(daily) = limits.daily
        && account.reached_limit(utc) == Some(LimitReason::DailyLimit)
    {
        let cause = format!("tenant \"{tenant}\" has reached its daily limit of {daily}");
        let next_step = format!("check `holdline cdr list --tenant {tenant}` for fraud");
        found.push(DailyLimitReached.alert(tenant, &cause, &next_step));
    }
    found
}

#[cfg(test)]
mod tests {
    use holdline_model::Money;
    use holdline_model::balance::SpendLimits;

    use super::*;

    fn kinds(account: &Account, day: u64) -> Vec<String> {
        let found = of_account(&"acme".into(), account, Millis(day * 86_400_000));
        found.into_iter().map(|finding| finding.key.kind).collect()
    }

    #[test]
    fn a_low_balance_raises_an_alert_only_if_the_tenant_has_a_threshold() {
        let limits = SpendLimits { credit: Some(Money(10)), ..SpendLimits::default() };
        let mut account = Account { limits, charged: Money(8), ..Account::default() };
        assert!(kinds(&account, 5).is_empty());
        account.limits.low_balance = Some(Money(2));
        assert!(kinds(&account, 5).is_empty());
        account.charged = Money(9);
        assert_eq!(kinds(&account, 5), ["balance_low"]);
        account.reached = Some((LimitReason::Balance, Millis(0)));
        assert_eq!(kinds(&account, 5), ["balance_low", "balance_exhausted"]);
    }

    #[test]
    fn the_alert_about_the_daily_limit_clears_at_midnight() {
        let limits = SpendLimits { daily: Some(Money(10)), ..SpendLimits::default() };
        let reached = Some((LimitReason::DailyLimit, Millis(6 * 86_400_000)));
        let spend = (Millis(6 * 86_400_000), Money(10));
        let account = Account { limits, reached, spend, ..Account::default() };
        assert_eq!(kinds(&account, 5), ["daily_limit_reached"]);
        assert!(kinds(&account, 6).is_empty());
    }
}
