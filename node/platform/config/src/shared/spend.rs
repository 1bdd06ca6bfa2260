//! The spend limits of a `[[tenant]]`.

use std::collections::BTreeMap;

use holdline_model::balance::SpendLimits;
use holdline_model::{Money, Name};

use super::SharedConfig;
use crate::error::invalid;
use crate::reader::{Table, keys, ty};

impl SharedConfig {
    /// Returns the limits of each tenant, in its currency.
    pub(crate) fn spend_limits(&self) -> BTreeMap<Name, SpendLimits> {
        let limits = self.tenants.iter().map(|tenant| {
            let currency = self.billed_in(&tenant.rating);
            (tenant.name.clone(), SpendLimits { currency, ..tenant.spend })
        });
        limits.collect()
    }
}

/// Reads the keys into limits that have no currency yet.
pub(super) fn read(table: &Table<'_>, tenant: &str) -> SpendLimits {
    keys! { table:
        /// Whether calls are possible only while the balance is positive. It is the same as
        /// `credit_limit = 0`, and overrides that of a profile. Pay in with `holdline tenant top-up`.
        prepaid: ty::boolean(), or(false);
        /// How far the balance may fall below zero. New calls are then rejected with 402, and active
        /// calls are ended.
        credit_limit: ty::money(), defaults_to("no limit");
        /// The maximum spend per day, from midnight in `billing.time_zone`. It is enforced like
        /// `credit_limit`.
        daily_limit: ty::money(), defaults_to("no limit");
        /// Raises the alert `balance_low` when the balance plus the credit limit falls below this
        /// amount.
        low_balance: ty::money();
    }
    let is_overridden = prepaid && table.is_own("prepaid") && !table.is_own("credit_limit");
    let credit = credit_limit.filter(|_| !is_overridden).or(prepaid.then_some(Money::ZERO));
    if low_balance.is_some() && credit.is_none() && !table.is_partial() {
        let problem = "the tenant has no limit on its balance";
        table.error("low_balance", invalid(problem, "set `prepaid = true` or `credit_limit`"));
    }
    if credit.or(daily_limit).is_some() && !table.has("sell_deck") && !table.is_partial() {
        let warning = format!("tenant `{tenant}` has a spend limit but no `sell_deck`");
        table.warn(format!(
            "{warning}, so its calls are unpriced, and rejected unless `unpriced = \"pass\"`"
        ));
    }
    SpendLimits { currency: None, credit, daily: daily_limit, low_balance }
}
