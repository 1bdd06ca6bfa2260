//! The balances of tenants, and their top-ups.
//!
//! Invariant: a key adds its amount at most once. Apply checks the key in the entry that changes the
//! balance, so the handler learns only afterwards whether a top-up was a repetition.

use std::sync::Arc;

use axum::http::{HeaderMap, StatusCode};
use holdline_api::kind::{BadRequest, KeyReused, NotFound, OutcomeUnknown};
use holdline_api::{
    BalanceApi, BalanceView, LOG_INDEX, PageView, PagingQuery, Problem, Reply, TopUpBody, TopUpView,
};
use holdline_control::Control;
use holdline_model::balance::{Account, LedgerEntry, TopUp, TopUpNumber};
use holdline_model::{Command, Money, Name, Rejection};
use holdline_runtime::active_config::ActiveConfig;
use holdline_runtime::{Replica, ReplicaError};
use holdline_storage::{StateError, StateReader};
use tokio::sync::watch;

use crate::dispatch::Context;
use crate::{Caller, params};

pub(super) struct Balances {
    replica: Replica,
    config: watch::Receiver<Arc<ActiveConfig>>,
}

impl BalanceApi<Context> for Balances {
    async fn get_balance(&self, context: &Context, name: String) -> Result<BalanceView, Problem> {
        self.find(&context.caller, name.into()).await
    }

    async fn list_top_ups(
        &self,
        Context { caller, .. }: &Context,
        name: String,
        query: PagingQuery,
    ) -> Result<PageView<TopUpView>, Problem> {
        let limit = params::limit(query.limit)?;
        let cursor = query.cursor.map(|text| params::parse::<u64>("cursor", &text, "17"));
        let newest = cursor.transpose()?.unwrap_or(u64::MAX);
        let tenant = self.find(caller, name.into()).await?.tenant;
        let from = LedgerEntry::key(&tenant, newest);
        let scan = move |state: &StateReader| state.scan_keyed::<LedgerEntry>(&from, limit + 1);
        let entries = self.replica.read(scan).await?.into_iter().map(|(_, entry)| entry);
        // The scan runs on into the entries of the next tenant.
        let mut own = entries.filter(|entry| entry.top_up.tenant == tenant);
        let items = own.by_ref().take(limit).map(TopUpView::from).collect();
        Ok(PageView { items, next: own.next().map(|entry| entry.number.to_string()) })
    }

    async fn top_up(
        &self,
        Context { caller, head, .. }: &Context,
        name: String,
        TopUpBody { amount, key, note }: TopUpBody,
    ) -> Result<Reply<TopUpView>, Problem> {
        let key = key.or_else(|| idempotency_key(&head.headers)).unwrap_or_default();
        validate(amount, &key, &note)?;
        let BalanceView { tenant, topped_up, .. } = self.find(caller, name.into()).await?;
        check_total(topped_up + amount)?;
        let actor = caller.name.to_string();
        let top_up = TopUp { tenant, key, amount, note, actor, at: self.replica.clock.utc() };
        let (entry, is_new) = self.commit(&top_up).await.map_err(to_problem)?;
        let LedgerEntry { number, balance, index, .. } = entry;
        let TopUp { tenant, key, .. } = &top_up;
        let status = if is_new {
            caller.audit([format!(
                "top-up {number} of {amount} with key {key:?}; balance {balance}"
            )]);
            tracing::info!(event = "tenant.topped_up", %tenant, %amount, "balance changed by an operator");
            StatusCode::CREATED
        } else {
            caller.audit([format!(
                "top-up {number} with key {key:?} was repeated; nothing was added"
            )]);
            StatusCode::OK
        };
        Ok(Reply::new(TopUpView::from(entry)).status(status).header(LOG_INDEX, index))
    }
}

impl Balances {
    pub(super) fn new(control: &Control) -> Self {
        Self { replica: control.replica.clone(), config: control.services.config.clone() }
    }

    /// Returns `None` if the tenant has neither an account nor a `[[tenant]]`.
    pub(super) async fn of_tenant(
        &self,
        tenant: &Name,
    ) -> Result<Option<BalanceView>, ReplicaError> {
        let name = tenant.clone();
        let stored =
            move |state: &StateReader| state.limits(|table| table.accounts().get(&name).cloned());
        let account = self.replica.read(stored).await?.or_else(|| {
            let config = self.config.borrow();
            config.tenants.tenant(tenant).map(|_| Account::default())
        });
        let utc = self.replica.clock.utc();
        Ok(account.map(|account| BalanceView::new(tenant.clone(), &account, utc)))
    }

    /// Returns a balance. Another tenant's is reported as not found.
    async fn find(&self, caller: &Caller, tenant: Name) -> Result<BalanceView, Problem> {
        let balance = self.of_tenant(&tenant).await?;
        balance.filter(|_| caller.can_see(&tenant)).ok_or_else(|| {
            NotFound::problem(
                format!("tenant \"{}\" has no account", params::shortened(&tenant)),
                "check the name, or create the tenant with `holdline tenant add`",
            )
        })
    }

    /// Commits a top-up, and returns the ledger's entry for its key and whether this one created it.
    /// Only apply knows that, because two requests in the same millisecond can be identical.
    pub(super) async fn commit(&self, top_up: &TopUp) -> Result<(LedgerEntry, bool), ReplicaError> {
        let reply = self.replica.raft.propose(&Command::TopUp(Box::new(top_up.clone()))).await?;
        let is_new = reply != holdline_model::Reply::Count(0);
        if is_new {
            self.replica.wait_for_apply(reply.entry().ok_or(ReplicaError::NoQuorum)??).await;
        } else {
            self.replica.linearize().await?;
        }
        let tenant = top_up.tenant.clone();
        let key = TopUpNumber::key(top_up);
        let find = move |state: &StateReader| -> Result<Option<LedgerEntry>, StateError> {
            let Some(TopUpNumber(number)) = state.keyed(&key)? else { return Ok(None) };
            state.keyed(&LedgerEntry::key(&tenant, number))
        };
        // This node may be slow to apply the entry. A retry then finds it.
        Ok((self.replica.read(find).await?.ok_or(ReplicaError::Undecided)?, is_new))
    }
}

/// The start of the keys of the top-ups that a repricing books.
pub(super) const ADJUSTMENT_KEY: &str = "rerate-";

fn idempotency_key(headers: &HeaderMap) -> Option<String> {
    Some(headers.get("idempotency-key")?.to_str().ok()?.to_owned())
}

fn validate(amount: Money, key: &str, note: &str) -> Result<(), Problem> {
    let most = TopUp::MAX_TEXT_BYTES;
    let is_one_line = |text: &str| text.len() <= most && !text.contains(char::is_control);
    let detail = if amount == Money::ZERO {
        "the amount is zero".to_owned()
    } else if key.is_empty() {
        "the top-up has no key, so a retry could add the amount twice".to_owned()
    } else if key.starts_with(ADJUSTMENT_KEY) {
        format!("keys that start with {ADJUSTMENT_KEY:?} are kept for cdr rerate")
    } else if !is_one_line(key) || !is_one_line(note) {
        format!("the key and the note must each be one line of at most {most} bytes")
    } else {
        return Ok(());
    };
    Err(BadRequest::problem(detail, TopUpBody::NEXT_STEP))
}

/// Rejects a top-up that takes the total close to the 15 digits that clients can parse.
fn check_total(total: Money) -> Result<(), Problem> {
    const MAX_TOTAL: i128 = 10_i128.pow(14) * Money::ONE.0;
    if total.0.abs() < MAX_TOTAL {
        return Ok(());
    }
    let detail = "the sum of the tenant's top-ups would have more than 14 digits";
    Err(BadRequest::problem(detail, "check the amount"))
}

pub(super) fn to_problem(error: ReplicaError) -> Problem {
    let detail = error.to_string();
    match error {
        ReplicaError::Rejected(Rejection::TopUpKeyUsed { .. }) => {
            KeyReused::problem(detail, "use a new key for a new payment")
        }
        ReplicaError::Undecided => {
            OutcomeUnknown::problem(detail, "repeat the request with the same key")
        }
        other => other.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::check_total;

    #[test]
    fn top_ups_cannot_add_up_to_an_amount_that_clients_reject() {
        let is_accepted = |total: &str| check_total(total.parse().unwrap()).is_ok();
        assert!(is_accepted("99999999999999.99"));
        assert!(!is_accepted("100000000000000"));
        assert!(!is_accepted("-100000000000000"));
    }
}
