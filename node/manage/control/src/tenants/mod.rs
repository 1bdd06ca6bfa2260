//! Changes the tenants that are stored as rows (ADR 23). Like a change to the document, every change
//! is planned, committed, and awaited on every node.
//!
//! Invariant: a command carries the revision and the version that it was checked against, so apply
//! accepts it only if neither has moved.

mod draft;
mod pace;

use std::sync::Arc;
use std::time::Duration;

use holdline_config::{Config, ConfigEdit};
use holdline_model::access::AccessRole;
use holdline_model::tenant::{TenantBasis, TenantCommand, TenantEdit};
use holdline_model::{Command, Name, Rejection};
use holdline_runtime::active_config::{ActiveConfig, wait_for_revision, wait_for_version};
use holdline_runtime::{Replica, ReplicaError};
use holdline_storage::StateReader;
use tokio::sync::{Mutex, MutexGuard, watch};
use tokio::time::{Instant, sleep, timeout};

use self::draft::{Draft, Drafter};
use self::pace::Pace;
use crate::active_config::ACTIVATION_TIMEOUT;
use crate::error::ClusterApiError;
use crate::peers::Peers;
use crate::plan::{ConfigOutcome, PlanContext};
use crate::queries::AwaitTenants;
use crate::staging::{DiscardOnDrop, Stager};

/// What a change does to the rows.
#[derive(Clone, Debug)]
pub enum NewRows {
    /// Adds, changes or removes one resource in the row of a tenant. Removing the tenant removes the row.
    Edited { tenant: Name, edit: ConfigEdit },
    /// Creates the tenants in a TOML, CSV or XLSX file. With `replace`, it may also replace existing ones.
    Imported { file: Vec<u8>, replace: bool },
    /// Removes these rows.
    Removed(Vec<Name>),
}

/// A requested change to the rows.
#[derive(Clone, Debug)]
pub struct TenantChange {
    pub to: NewRows,
    /// Reject an edit unless the row has this version. 0 stands for a row that does not exist.
    pub expected: Option<u64>,
    /// The author's role, which must permit a change to every section that differs.
    pub role: AccessRole,
    /// Whether the author is the tenant's own admin, who may change only applications and webhooks.
    pub is_self_service: bool,
    /// Only plan the change.
    pub dry_run: bool,
    /// Whether the author has confirmed the change's destructive effects.
    pub yes: bool,
}

impl TenantChange {
    const fn is_bulk(&self) -> bool {
        !matches!(self.to, NewRows::Edited { .. })
    }
}

/// The rows of the tenants.
#[derive(Debug)]
pub struct Tenants {
    pub(crate) replica: Replica,
    pub(crate) node_file: Arc<Config>,
    pub(crate) config: watch::Receiver<Arc<ActiveConfig>>,
    pub(crate) peers: Peers,
    /// Whether this node has a name server.
    pub(crate) has_dns: bool,
    /// Held from the last check of a change until its commit, so that this node's changes do not
    /// invalidate each other. Apply is what keeps them correct.
    pub(crate) committing: Mutex<()>,
    pub(crate) pace: parking_lot::Mutex<Pace>,
}

/// How a draft reaches the table.
enum Delivery {
    /// In the command that commits it.
    Direct(Vec<TenantEdit>),
    /// In chunks that have been staged.
    Staged { change: u64, chunks: u32 },
}

impl Tenants {
    /// Returns the document and the rows, after a brief wait for the changes that this node has applied.
    pub async fn active(&self) -> Arc<ActiveConfig> {
        let state = &self.replica.state;
        let revision = state.limits(|table| table.tenant_revision()).unwrap_or_default();
        let version = state.config().map_or(0, |newest| newest.version);
        // A version that this binary cannot parse never becomes active.
        if self.config.borrow().newest < version {
            wait_for_version(&self.config, version, ACTIVATION_TIMEOUT).await;
        }
        wait_for_revision(&self.config, revision, ACTIVATION_TIMEOUT).await;
        Arc::clone(&self.config.borrow())
    }

    /// Validates and plans a change, and commits it unless it is a dry run. On return it is active on
    /// all nodes except those in `nodes_behind`. The outcome's version is that of the row, or for a
    /// bulk change the revision of the table.
    ///
    /// # Errors
    /// The change is invalid, exceeds the author's rights, was made for another version, or is
    /// destructive and not confirmed. Nothing is changed then.
    pub async fn change(&self, change: TenantChange) -> Result<ConfigOutcome, ClusterApiError> {
        if change.is_self_service
            && let NewRows::Edited { tenant, .. } = &change.to
        {
            self.pace.lock().admit(tenant, self.replica.clock.now())?;
        }
        let change = Arc::new(change);
        for _ in 0..MAX_ATTEMPTS {
            if let Some(outcome) = self.try_change(&change).await? {
                return Ok(outcome);
            }
        }
        Err(ReplicaError::Rejected(Rejection::TenantsChanged).into())
    }

    /// Returns the state against which a change is planned.
    pub(crate) async fn context(&self) -> PlanContext {
        let Replica { state, clock, .. } = &self.replica;
        PlanContext::new(&self.node_file, state, clock, self.active().await)
    }

    /// Waits until this node commits no other change.
    pub(crate) async fn turn(&self) -> Result<MutexGuard<'_, ()>, ReplicaError> {
        timeout(RETRY_FOR, self.committing.lock()).await.map_err(|_| ReplicaError::Overloaded)
    }

    /// Waits for the change that has caused [`Rejection::TenantsChanged`]. Fails after `deadline`.
    pub(crate) async fn catch_up(&self, deadline: Instant) -> Result<(), ClusterApiError> {
        self.replica.linearize().await.map_err(|_| ReplicaError::Undecided)?;
        if !self.await_import(deadline).await? {
            return Err(ClusterApiError::ImportRunning);
        }
        if Instant::now() >= deadline {
            return Err(ReplicaError::Rejected(Rejection::TenantsChanged).into());
        }
        Ok(())
    }

    /// Serves [`AwaitTenants`].
    pub(crate) async fn await_revision(&self, revision: u64) -> Result<(), String> {
        let is_active = wait_for_revision(&self.config, revision, ACTIVATION_TIMEOUT).await;
        is_active.ok_or_else(|| format!("revision {revision} is not active yet"))
    }

    /// Returns `None` if the document or one of the edited rows was changed concurrently.
    async fn try_change(
        &self,
        change: &Arc<TenantChange>,
    ) -> Result<Option<ConfigOutcome>, ClusterApiError> {
        let context = self.context().await;
        let checked = basis(&context.active);
        let request = Arc::clone(change);
        let has_dns = self.has_dns;
        let progress = self.replica.progress.clone();
        let planned = self.run(change.is_bulk(), move || {
            let draft = Drafter::draft(&request, &context, has_dns, &progress)?;
            let outcome = draft.plan(&context)?;
            if request.dry_run || draft.is_empty() {
                return Ok((outcome, None));
            }
            if !outcome.effects.is_empty() && !request.yes {
                let version = (!request.is_bulk()).then_some(outcome.version);
                let effects = outcome.effects;
                return Err(ClusterApiError::ConfirmationRequired { effects, version });
            }
            Ok((outcome, Some((draft.chunks(), Arc::new(draft)))))
        });
        let (mut outcome, to_commit) = planned.await?;
        let Some((chunks, draft)) = to_commit else { return Ok(Some(outcome)) };
        let (delivery, _discard) = self.stage(chunks).await?;
        self.replica.progress.set("activating", 0, 0);
        let committed = self.commit(&draft, &delivery, checked).await;
        // Freeing the rows of an import takes long.
        self.replica.run(move |_| drop(draft)).await?;
        let Some(revision) = committed? else { return Ok(None) };
        outcome.version = match delivery {
            Delivery::Direct(_) => revision,
            Delivery::Staged { .. } => self.finish_import().await?,
        };
        outcome.nodes_behind = self.peers.await_members(&AwaitTenants(outcome.version)).await;
        Ok(Some(outcome))
    }

    /// Runs blocking work. Heavy work leaves the processor to calls.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        is_heavy: bool,
        work: impl FnOnce() -> Result<T, ClusterApiError> + Send + 'static,
    ) -> Result<T, ClusterApiError> {
        if is_heavy {
            self.replica.run_low_priority(move |_| work()).await?
        } else {
            self.replica.run(move |_| work()).await?
        }
    }

    /// Stages the chunks, unless there is only one. The guard removes them, unless they are committed.
    async fn stage(
        &self,
        chunks: Vec<Vec<TenantEdit>>,
    ) -> Result<(Delivery, Option<DiscardOnDrop>), ClusterApiError> {
        if chunks.len() <= 1 {
            return Ok((Delivery::Direct(chunks.into_iter().flatten().collect()), None));
        }
        let change = getrandom::u64().map_err(|_| ReplicaError::Overloaded)?;
        let discard = DiscardOnDrop::new(&self.replica, command(TenantCommand::Discard { change }));
        let count = u32::try_from(chunks.len()).unwrap_or(u32::MAX);
        let mut stager = Stager::new(&self.replica);
        for (edits, index) in chunks.into_iter().zip(0..) {
            let stage = TenantCommand::Stage { change, index, edits, at: self.replica.clock.now() };
            stager.commit(index as usize, count as usize, &command(stage)).await?;
        }
        Ok((Delivery::Staged { change, chunks: count }, Some(discard)))
    }

    /// Commits a draft, and returns the revision of its first entry. It checks the draft again whenever
    /// the table has moved on from `checked`, and returns `None` if the draft itself is out of date.
    async fn commit(
        &self,
        draft: &Arc<Draft>,
        delivery: &Delivery,
        mut checked: TenantBasis,
    ) -> Result<Option<u64>, ClusterApiError> {
        let _turn = self.turn().await?;
        let is_bulk = matches!(delivery, Delivery::Staged { .. });
        let deadline = Instant::now() + if is_bulk { IMPORT_TIMEOUT } else { RETRY_FOR };
        loop {
            let context = self.context().await;
            let basis = basis(&context.active);
            if basis != checked {
                let draft = Arc::clone(draft);
                // Other changes wait meanwhile, so this has the normal priority.
                if !self.run(false, move || draft.recheck(&context)).await? {
                    return Ok(None);
                }
                checked = basis;
            }
            let at = self.replica.clock.now();
            let commit = match *delivery {
                Delivery::Direct(ref edits) => {
                    TenantCommand::Change { basis, edits: edits.clone(), at }
                }
                Delivery::Staged { change, chunks } => {
                    TenantCommand::Commit { change, chunks, basis, at }
                }
            };
            let revision = basis.revision + 1;
            match self.replica.commit(&command(commit)).await {
                Ok(index) if is_bulk => self.replica.wait_for_apply(index).await,
                // The next change would otherwise be checked against the previous revision.
                Ok(_) => drop(self.await_revision(revision).await),
                Err(ReplicaError::Rejected(Rejection::TenantsChanged)) => {
                    self.catch_up(deadline).await?;
                    // The proposal may have been submitted twice and conflicted with itself.
                    let active = self.active().await;
                    if is_bulk || !draft.is_applied_in(&active, revision) {
                        continue;
                    }
                }
                Err(error) => return Err(error.into()),
            }
            return Ok(Some(revision));
        }
    }

    /// Waits until the leader has moved a committed import into the table, and returns the revision.
    async fn finish_import(&self) -> Result<u64, ClusterApiError> {
        self.replica.linearize().await.map_err(|_| ReplicaError::Undecided)?;
        if !self.await_import(Instant::now() + IMPORT_TIMEOUT).await? {
            return Err(ReplicaError::Undecided.into());
        }
        Ok(self.replica.read(StateReader::tenant_index).await?.revision)
    }

    /// Waits until no committed import is unfinished. Returns false after `deadline`.
    async fn await_import(&self, deadline: Instant) -> Result<bool, ReplicaError> {
        while self.replica.read(StateReader::tenant_index).await?.committed().is_some() {
            if Instant::now() >= deadline {
                return Ok(false);
            }
            sleep(IMPORT_POLL_INTERVAL).await;
        }
        Ok(true)
    }
}

const fn basis(active: &ActiveConfig) -> TenantBasis {
    TenantBasis { revision: active.revision, config_version: active.version }
}

fn command(command: TenantCommand) -> Command {
    Command::Tenant(Box::new(command))
}

/// The maximum number of drafts of a change whose own rows are changed concurrently.
const MAX_ATTEMPTS: usize = 8;

/// How long a change waits for its turn, and how long it is proposed again while others win.
pub(crate) const RETRY_FOR: Duration = Duration::from_secs(4);

/// The same for an import, and how long it waits until the leader has finished it.
const IMPORT_TIMEOUT: Duration = Duration::from_secs(120);

const IMPORT_POLL_INTERVAL: Duration = Duration::from_millis(50);
