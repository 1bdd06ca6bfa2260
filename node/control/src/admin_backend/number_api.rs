//! Admin API backend: the number table. A change is planned against one version, staged through the
//! Raft log in throttled pages, and activated by one entry.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use holdline_api::{NumberChangeQuery, NumbersChangedView};
use holdline_model::number::{
    NumberCommand, NumberIndex, NumberPage, NumberTable, NumberTarget, PageId, PhoneNumber,
};
use holdline_model::{Command, Name, Rejection};
use holdline_routing::numbers::{NumberChange, NumberContext, NumberCounts, NumberPlan};
use holdline_storage::{StateError, StateReader};
use holdline_switch::active_config::ActiveConfig;
use parking_lot::Mutex;

use super::api::NodeApi;
use super::staging::{commit_idempotent, stage_chunk};
use crate::error::ClusterApiError;

/// Reads and changes the number table through a node.
#[derive(Clone, Copy, Debug)]
pub struct NumberApi<'a>(pub &'a NodeApi);

impl NumberApi<'_> {
    /// Runs `look` on the number table, off the async threads.
    pub async fn read<T: Send + 'static>(
        self,
        look: impl FnOnce(Arc<NumberTable>) -> T + Send + 'static,
    ) -> Result<T, ClusterApiError> {
        self.0.read(move |state| Ok::<_, StateError>(look(state.numbers()))).await
    }

    /// Validates a change and commits all of it or nothing. `tenant` is the one that its author is
    /// restricted to.
    pub async fn change(
        self,
        change: NumberChange,
        tenant: Option<Name>,
        query: NumberChangeQuery,
    ) -> Result<NumbersChangedView, ClusterApiError> {
        let id = getrandom::u64().map_err(|_| ClusterApiError::Overloaded)?;
        let (change, staged) = (Arc::new(change), StagedPages::default());
        NumberUpdate { api: self.0, id, change, tenant, staged, is_unfinished: false }
            .run(query)
            .await
    }
}

/// A change in progress. Dropping it discards the pages that it has staged and not activated.
struct NumberUpdate<'a> {
    api: &'a NodeApi,
    id: u64,
    change: Arc<NumberChange>,
    tenant: Option<Name>,
    staged: StagedPages,
    is_unfinished: bool,
}

/// The pages that a change has staged in all of its attempts.
#[derive(Clone, Default)]
struct StagedPages {
    /// In the order of their IDs.
    pages: Vec<Arc<NumberPage>>,
    /// The position of the newest page that starts at each number.
    by_first: BTreeMap<Option<PhoneNumber>, u32>,
}

impl StagedPages {
    /// Returns the position of a page, and adds it unless an earlier attempt has.
    fn position(&mut self, page: &Arc<NumberPage>) -> u32 {
        let known = self.by_first.get(&page.first()).copied();
        known.filter(|at| self.pages.get(*at as usize) == Some(page)).unwrap_or_else(|| {
            let position = u32::try_from(self.pages.len()).unwrap_or(u32::MAX);
            self.pages.push(Arc::clone(page));
            self.by_first.insert(page.first(), position);
            position
        })
    }
}

impl NumberUpdate<'_> {
    async fn run(
        mut self,
        query: NumberChangeQuery,
    ) -> Result<NumbersChangedView, ClusterApiError> {
        let (api, is_import) = (self.api, matches!(*self.change, NumberChange::Import(_)));
        let mut turn = None;
        for attempt in 0..MAX_ATTEMPTS {
            // Small changes take turns, so that they do not conflict. An import lets them pass while
            // it stages its pages, and takes a turn only to repeat the few pages that they changed.
            if turn.is_none() && !query.dry_run && (!is_import || attempt > 0) {
                turn = Some(api.number_changes.lock().await);
            }
            let (NumberPlan { table, counts, effects }, staged) = self.plan(is_import).await?;
            if !effects.is_empty() && !query.yes && !query.dry_run {
                return Err(ClusterApiError::ConfirmationRequired { effects, version: None });
            }
            let NumberCounts { added, changed, removed, unchanged } = counts;
            let view = NumbersChangedView { added, changed, removed, unchanged, effects };
            let Some(table) = table.filter(|_| !query.dry_run) else { return Ok(view) };
            self.stage(staged).await?;
            let pages = table.pages().iter().map(|(id, _)| *id).collect();
            let index = NumberIndex { version: table.version(), change: self.id, pages };
            match self.commit(NumberCommand::Activate(index)).await {
                Err(ClusterApiError::Rejected(Rejection::NumbersChanged)) => {
                    api.linearize().await?
                }
                outcome => {
                    self.is_unfinished = outcome.is_err();
                    return outcome.map(|()| view);
                }
            }
        }
        Err(Rejection::NumbersChanged.into())
    }

    /// Plans the change against this node's table. Also returns all pages that it needs staged.
    async fn plan(&self, is_import: bool) -> Result<(NumberPlan, StagedPages), ClusterApiError> {
        let (api, id, change) = (self.api, self.id, Arc::clone(&self.change));
        let (config, mut staged) = (Arc::clone(&api.config.borrow()), self.staged.clone());
        let (state, author) = (api.state.clone(), self.tenant.clone());
        let plan = move || {
            let table = state.numbers();
            let mut tenants = config.shared.defined_names().tenants;
            tenants.extend(author.clone());
            let (tenants, error) = (Mutex::new(tenants), Mutex::default());
            let context = Resources { config, state, author, tenants, error };
            let identify = |page: &_| PageId { change: id, index: staged.position(page) };
            let plan = change.plan(&table, &context, identify);
            context.error.into_inner().map_or(Ok(()), Err)?;
            Ok::<_, ClusterApiError>((plan?, staged))
        };
        let planned = match is_import {
            true => holdline_raft::low_priority(&api.tasks, plan).await.ok(),
            false => holdline_raft::offload(&api.tasks, plan).await.ok(),
        };
        planned.ok_or(ClusterApiError::Stopping)?
    }

    /// Commits the pages that are not yet staged, slowly enough not to delay calls.
    async fn stage(&mut self, all: StagedPages) -> Result<(), ClusterApiError> {
        self.is_unfinished = true;
        let mut pause = Duration::ZERO;
        for (index, page) in (0..).zip(&all.pages).skip(self.staged.pages.len()) {
            tokio::time::sleep(pause).await;
            let (id, at) = (PageId { change: self.id, index }, self.api.clock.now());
            let stage = NumberCommand::Stage { id, page: NumberPage::clone(page), at };
            pause = stage_chunk(self.api, &Command::Numbers(Box::new(stage))).await?;
        }
        self.staged = all;
        Ok(())
    }

    async fn commit(&self, command: NumberCommand) -> Result<(), ClusterApiError> {
        commit_idempotent(self.api, &Command::Numbers(Box::new(command))).await
    }
}

impl Drop for NumberUpdate<'_> {
    fn drop(&mut self) {
        if self.is_unfinished {
            let discard = Command::Numbers(Box::new(NumberCommand::Discard { change: self.id }));
            let raft = self.api.raft.clone();
            // If this fails, the leader discards the pages later.
            self.api.tasks.spawn(async move { raft.propose(&discard).await.ok() });
        }
    }
}

/// The users, trunks, applications and tenants that numbers may refer to. The methods block.
struct Resources {
    config: Arc<ActiveConfig>,
    state: StateReader,
    author: Option<Name>,
    /// The tenants that are known to exist.
    tenants: Mutex<BTreeSet<Name>>,
    /// A failed read, which must not be reported as a missing user.
    error: Mutex<Option<StateError>>,
}

impl Resources {
    fn checked<T>(&self, read: Result<T, StateError>) -> Option<T> {
        read.map_err(|error| *self.error.lock() = Some(error)).ok()
    }

    /// Returns whether a tenant has numbers or users. It need not be in the configuration.
    fn is_in_use(&self, tenant: &str) -> Option<bool> {
        if self.state.numbers().entries().any(|entry| entry.tenant == tenant) {
            return Some(true);
        }
        let mut after = None;
        loop {
            let page = self.checked(self.state.users(after.as_ref(), USERS_PER_READ))?;
            if page.users.iter().any(|user| user.tenant.as_str() == tenant) {
                return Some(true);
            }
            after = Some(page.next?);
        }
    }
}

impl NumberContext for Resources {
    fn author_tenant(&self) -> Option<&str> {
        self.author.as_deref()
    }

    fn tenant_of(&self, target: &NumberTarget<'_>) -> Option<Name> {
        if let NumberTarget::Trunk(name) = target {
            return self.config.routing.trunk(&Name::from(&**name)).map(|it| it.tenant.clone());
        }
        if let NumberTarget::Application(name) = target {
            let application = self.config.routing.application(&Name::from(&**name));
            return application.map(|it| it.tenant.clone());
        }
        let user = self.checked(self.state.user(&target.user()?.parse().ok()?))??;
        Some(user.tenant)
    }

    fn has_tenant(&self, tenant: &str) -> bool {
        let (mut known, name) = (self.tenants.lock(), Name::from(tenant));
        known.contains(&name) || (self.is_in_use(tenant) == Some(true) && known.insert(name))
    }
}

/// The maximum number of attempts to commit a change that conflicts with concurrent ones.
const MAX_ATTEMPTS: usize = 8;

const USERS_PER_READ: usize = 1_000;
