//! `TopUp`: pays into the account of a tenant. `holdline_limit::Accounts` has the rules by which calls
//! spend from it.
//!
//! Invariant: of the top-ups of a tenant with the same key, only the first changes the balance.

use holdline_limit::LimitState;
use holdline_model::balance::{Account, LedgerEntry, TopUp, TopUpNumber};
use holdline_model::{Money, Rejection, Reply, State, limits};

use crate::customer::unknown_tenant;
use crate::outcome::{out_of_bounds, over_limit};
use crate::{Action, ApplyOutcome, LogPosition};

/// Replies with the log index, or with a count of 0 if another top-up has already used the key.
pub(crate) fn top_up<S: LimitState>(
    state: &mut S,
    LogPosition { index, .. }: LogPosition,
    top_up: &TopUp,
    actions: &mut Vec<Action>,
) -> Result<ApplyOutcome, S::Error> {
    let TopUp { tenant, key, amount, note, actor, at } = top_up;
    if [key, note, actor].iter().any(|text| text.len() > TopUp::MAX_TEXT_BYTES) {
        return Ok(Err(over_limit(TopUp::MAX_TEXT_BYTES, "bytes in the key or note of a top-up")));
    }
    if tenant.len() > limits::MAX_NAME_BYTES || *amount == Money::ZERO {
        return Ok(Err(out_of_bounds("a field of the top-up")));
    }
    if let Some(TopUpNumber(number)) = state.keyed(&TopUpNumber::key(top_up))?
        && let Some(first) = state.keyed::<LedgerEntry>(&LedgerEntry::key(tenant, number))?
    {
        return Ok(match first.top_up.amount == *amount {
            true => Ok(Reply::Count(0)),
            false => Err(Rejection::TopUpKeyUsed { amount: first.top_up.amount }),
        });
    }
    // The account of a removed tenant can only be settled.
    let balance = state.limits(|table| table.accounts().get(tenant).map(Account::balance))?;
    if let Some(rejection) = unknown_tenant(state, tenant)?
        && balance.is_none_or(|balance| balance + *amount != Money::ZERO)
    {
        return Ok(Err(rejection));
    }
    let account =
        state.limits(|table| table.accounts_mut().top_up(tenant, *amount, *at, index).clone())?;
    actions.extend((account.revoked_at == index).then_some(Action::ReservationsRevoked));
    let number = account.top_ups;
    let entry = LedgerEntry { number, top_up: top_up.clone(), balance: account.balance(), index };
    state.put_keyed(&LedgerEntry::key(tenant, number), &entry)?;
    state.put_keyed(&TopUpNumber::key(top_up), &TopUpNumber(number))?;
    forget(state, &LedgerEntry::key(tenant, number.saturating_sub(TopUp::MAX_KEPT)))?;
    Ok(Ok(Reply::At(index)))
}

fn forget<S: State>(state: &mut S, key: &[u8]) -> Result<(), S::Error> {
    let Some(oldest) = state.keyed::<LedgerEntry>(key)? else { return Ok(()) };
    state.delete_keyed::<TopUpNumber>(&TopUpNumber::key(&oldest.top_up))?;
    state.delete_keyed::<LedgerEntry>(key)
}
