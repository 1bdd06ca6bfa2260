//! The caller's tenant pays for some of its calls, within a credit limit that `decks` keeps changing.
//! Each top-up is sent to two nodes.
//!
//! Invariant: at the end, its balance is its top-ups, each counted once, minus the prices of its CDRs.
//! Nothing is left reserved, and whatever exceeds the highest credit limit is flagged as overrun.
//! The exception is what its active calls cost after the administrator has removed the limit.

use std::collections::BTreeSet;

use holdline_check::cluster::Funds;
use holdline_model::balance::{Account, LedgerEntry, TopUp};
use holdline_model::{CallId, Cdr, Command, Millis, Money};
use holdline_storage::StateReader;

use crate::host::Host;

const TENANT: &str = "caller";
const AMOUNT: Money = Money(10_000_000_007);
const EVERY_MS: u64 = 900;
/// More than any increment of `decks` costs.
const INCREMENT: Money = Money(14_000_000_000);

/// Sends a top-up to two nodes, if one is due.
pub(crate) fn pay(hosts: &[Host], now_ms: u64) {
    let turn = usize::try_from(now_ms / EVERY_MS).unwrap_or(0);
    let due = if now_ms.is_multiple_of(EVERY_MS) { 2 } else { 0 };
    for host in hosts.iter().cycle().skip(turn).take(due) {
        let Some(started) = host.started() else { continue };
        let replica = started.control.replica.clone();
        let key = turn.to_string();
        let note = String::new();
        let actor = host.id.to_string();
        host.spawn(async move {
            let at = replica.clock.utc();
            let top_up = TopUp { tenant: TENANT.into(), key, amount: AMOUNT, note, actor, at };
            // It may fail during a fault.
            _ = replica.committed(&Command::TopUp(Box::new(top_up))).await;
        });
    }
}

/// What the tenant has been charged, as of the last entry that was replayed.
#[derive(Clone, Debug, Default)]
pub struct Charges {
    /// The calls during which the tenant could not pay for another increment.
    pub(crate) unfunded: BTreeSet<CallId>,
    total: Money,
    /// The part that was charged while the configuration had no credit limit, and has not been repaid.
    unlimited: Money,
    had_limit: bool,
}

impl Charges {
    /// Reads the state after an entry. The limit is taken from the configuration and not from the
    /// account, so that a limit that never takes effect is still detected.
    pub(crate) fn follow(&mut self, state: &StateReader) -> anyhow::Result<()> {
        let has_limit = state.config().is_some_and(|config| config.text.contains("credit_limit"));
        let account = account(state)?;
        self.record(&account, has_limit);
        if account.available(Millis(0)).is_some_and(|(left, _)| left < INCREMENT) {
            state
                .limits(|table| self.unfunded.extend(table.calls_after(None).map(|(id, _)| id)))?;
        }
        Ok(())
    }

    fn record(&mut self, account: &Account, has_limit: bool) {
        if !(self.had_limit && has_limit) {
            self.unlimited += account.charged - self.total;
        }
        self.unlimited = self.unlimited.min(excess(account));
        self.total = account.charged;
        self.had_limit = has_limit;
    }

    fn is_overspent(&self, account: &Account) -> bool {
        excess(account) > self.unlimited
    }
}

fn account(state: &StateReader) -> anyhow::Result<Account> {
    Ok(state.limits(|table| table.accounts().get(&TENANT.into()).cloned())?.unwrap_or_default())
}

fn funds(account: &Account) -> Funds {
    let Account { overrun, reserved, reservations: calls, .. } = *account;
    Funds { balance: account.balance(), overrun, reserved, calls }
}

/// Returns the amount that is spent or reserved beyond the highest credit limit, and not flagged.
fn excess(account: &Account) -> Money {
    funds(account).overspent(Money::ONE.scaled(9, 100))
}

/// Returns the violations in the state after all calls have ended.
pub(crate) fn violations(
    state: &StateReader,
    cdrs: &[Cdr],
    charges: &Charges,
) -> anyhow::Result<Vec<String>> {
    let account = account(state)?;
    let ledger = state.scan_keyed(&[], usize::MAX)?;
    let keys = ledger.into_iter().map(|(_, entry): (_, LedgerEntry)| entry.top_up.key);
    let paid = AMOUNT.scaled(keys.collect::<BTreeSet<_>>().len() as u64, 1);
    let ratings = || cdrs.iter().map(|cdr| &cdr.rating);
    let charged: Money = ratings().filter_map(|rating| rating.price).sum();
    let overrun: Money = ratings().map(|rating| rating.overrun).sum();
    let mut violations = Vec::new();
    let expected = Funds::settled(paid, charged, overrun);
    if funds(&account) != expected {
        violations.push(format!("balance: expected {expected:?}, but {account:?}"));
    }
    if charges.is_overspent(&account) {
        violations
            .push(format!("balance: overspent without a flag: {account:?}, {}", charges.unlimited));
    }
    Ok(violations)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_charge_without_a_limit_is_exempt_only_until_it_is_repaid() {
        let mut charges = Charges::default();
        // Totals in cents. The highest limit is 9.
        for (paid, charged, has_limit, is_overspent) in [
            (0, 14, false, false),
            (0, 14, true, false),
            (14, 14, true, false),
            (14, 23, true, false),
            (14, 24, true, true),
        ] {
            let [topped_up, charged] = [paid, charged].map(|cents| Money::ONE.scaled(cents, 100));
            let account = Account { topped_up, charged, ..Account::default() };
            charges.record(&account, has_limit);
            assert_eq!(charges.is_overspent(&account), is_overspent, "{account:?}");
        }
    }
}
