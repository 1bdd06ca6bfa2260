//! Admin API backend: the balances of tenants. Reads use the local state, and top-ups go through the
//! Raft log.

use holdline_api::BalanceView;
use holdline_model::balance::{Account, LedgerEntry, TopUp, TopUpNumber};
use holdline_model::{Command, Name};
use holdline_storage::{StateError, StateReader};

use super::api::NodeApi;
use crate::error::ClusterApiError;

/// The balances and top-ups of tenants.
#[derive(Clone, Copy, Debug)]
pub struct BalanceApi<'a>(&'a NodeApi);

impl NodeApi {
    /// Returns the part of the backend that concerns balances.
    #[must_use]
    pub const fn balances(&self) -> BalanceApi<'_> {
        BalanceApi(self)
    }
}

impl BalanceApi<'_> {
    /// Returns the balance of a tenant, or `None` if it has neither an account nor a `[[tenant]]`.
    pub async fn show(self, tenant: &Name) -> Result<Option<BalanceView>, ClusterApiError> {
        let name = tenant.clone();
        let read = self.0.read(move |state| state.limits(|it| it.accounts().get(&name).cloned()));
        let account = read.await?.or_else(|| {
            let config = self.0.config.borrow();
            config.shared.tenants.iter().any(|it| it.name == *tenant).then(Account::default)
        });
        Ok(account.map(|account| BalanceView::new(tenant, &account, self.0.clock.utc())))
    }

    /// Returns all accounts.
    pub(crate) async fn accounts(self) -> Result<Vec<(Name, Account)>, ClusterApiError> {
        let all = |state: &StateReader| {
            state.limits(|table| {
                table.accounts().all().map(|(name, it)| (name.clone(), it.clone())).collect()
            })
        };
        self.0.read(all).await
    }

    /// Returns up to `limit` top-ups of a tenant, from number `from` back to the oldest.
    pub async fn top_ups(
        self,
        tenant: Name,
        from: u64,
        limit: usize,
    ) -> Result<Vec<LedgerEntry>, ClusterApiError> {
        let from = LedgerEntry::key(&tenant, from);
        let found = self.0.read(move |state| state.scan_keyed::<LedgerEntry>(&from, limit)).await?;
        Ok(found.into_iter().map(|(_, it)| it).filter(|it| it.top_up.tenant == tenant).collect())
    }

    /// Commits a top-up. Returns the one that has its key, and whether that is an earlier one.
    pub async fn top_up(self, top_up: TopUp) -> Result<(LedgerEntry, bool), ClusterApiError> {
        self.0.committed(&Command::TopUp(Box::new(top_up.clone()))).await?;
        let (tenant, key) = (top_up.tenant.clone(), TopUpNumber::key(&top_up));
        let find = move |state: &StateReader| -> Result<Option<LedgerEntry>, StateError> {
            let Some(TopUpNumber(number)) = state.keyed(&key)? else { return Ok(None) };
            state.keyed(&LedgerEntry::key(&tenant, number))
        };
        // This node may be slow to apply the entry. A retry then finds it.
        let entry = self.0.read(find).await?.ok_or(ClusterApiError::Undecided)?;
        let is_repeated = entry.top_up != top_up;
        Ok((entry, is_repeated))
    }
}
