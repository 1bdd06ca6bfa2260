//! The caller's tenant pays for some of its calls, within a credit limit that `decks` keeps changing.
//! Each top-up is sent to two nodes.
//!
//! Invariant: at the end, its balance is its top-ups, each counted once, minus the prices of its CDRs.
//! Nothing is left reserved, and whatever exceeds the highest credit limit is flagged as overrun.

use std::collections::BTreeSet;

use futures::FutureExt as _;
use holdline_model::Money;
use holdline_model::balance::{LedgerEntry, TopUp};
use holdline_storage::StateReader;

use super::ledgers::Records;
use crate::host::Host;

const TENANT: &str = "caller";
const AMOUNT: Money = Money(10_000_000_007);
const EVERY_MS: u64 = 900;

/// Sends a top-up to two nodes, if one is due.
pub(crate) fn pay(hosts: &[Host], now_ms: u64) {
    let turn = usize::try_from(now_ms / EVERY_MS).unwrap_or(0);
    let due = if now_ms.is_multiple_of(EVERY_MS) { 2 } else { 0 };
    for host in hosts.iter().cycle().skip(turn).take(due) {
        let Some(api) = host.started().map(|started| started.api) else { continue };
        let (key, note, actor) = (turn.to_string(), String::new(), host.id.to_string());
        host.spawn(async move {
            let at = api.now();
            let top_up = TopUp { tenant: TENANT.into(), key, amount: AMOUNT, note, actor, at };
            // It may fail during a fault.
            api.balances().top_up(top_up).map(drop).await;
        });
    }
}

/// Returns the violations in the state after all calls have ended.
pub(crate) fn violations(state: &StateReader, records: &Records) -> anyhow::Result<Vec<String>> {
    let account = state.limits(|table| table.accounts().get(&TENANT.into()).cloned())?;
    let (account, ledger) = (account.unwrap_or_default(), state.scan_keyed(&[], usize::MAX)?);
    let keys = ledger.into_iter().map(|(_, entry): (_, LedgerEntry)| entry.top_up.key);
    let paid = AMOUNT.scaled(keys.collect::<BTreeSet<_>>().len() as u64, 1);
    let ratings = || records.values().flatten().map(|cdr| &cdr.rating);
    let charged: Money = ratings().filter_map(|it| it.price).sum();
    let overrun: Money = ratings().map(|it| it.overrun).sum();
    let mut violations = Vec::new();
    if account.balance() != paid - charged || account.overrun != overrun {
        violations.push(format!("balance: {paid} paid and {charged} charged, but {account:?}"));
    }
    if account.reserved != Money::ZERO || account.reservations != 0 {
        violations.push(format!("balance: no call is active, but {account:?}"));
    }
    // Only a tenant with a sell deck is charged, and the same change gives it a limit.
    let highest_limit = Money::ONE.scaled(9, 100);
    if account.balance() + overrun + highest_limit < Money::ZERO {
        violations.push(format!("balance: overspent without a flag: {account:?}"));
    }
    Ok(violations)
}
