//! Reads and changes the cluster configuration. Every change takes the same path: it is planned
//! (`crate::plan`), validated on every node, committed as one version, and awaited on every node.

mod replay;
mod validation;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use holdline_api::{ConfigView, time};
use holdline_cluster::forward::Forwarder;
use holdline_config::{Config, ConfigHistory, ConfigPlan, NewConfig, PlanError, hide_secrets};
use holdline_model::access::AccessRole;
use holdline_model::deck::RatesId;
use holdline_model::{
    Command, ConfigVersion, ConfirmConfig, NodeId, Rejection, SetConfig, UtcOffset,
};
use holdline_routing::Routing;
use holdline_runtime::active_config::{ActiveConfig, wait_for_version, wait_until};
use holdline_runtime::{Replica, ReplicaError};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

pub(crate) use self::validation::Validator;
use crate::active_config::ACTIVATION_TIMEOUT;
use crate::decks::Decks;
use crate::error::ClusterApiError;
use crate::plan::{ConfigChange, ConfigOutcome, PlanContext, check_confirmation};
use crate::queries::AwaitConfig;
use crate::tenants::{RETRY_FOR, Tenants};

/// The versions of the cluster configuration.
#[derive(Debug)]
pub struct Configuration {
    pub(crate) replica: Replica,
    pub(crate) node_file: Arc<Config>,
    pub(crate) config: watch::Receiver<Arc<ActiveConfig>>,
    pub(crate) forwarder: Forwarder,
    pub(crate) validator: Validator,
    pub(crate) tenants: Arc<Tenants>,
    pub(crate) decks: Decks,
}

/// Returns a retained version and what it changed, with secrets hidden.
fn view(history: &ConfigHistory, version: u64, offset: UtcOffset) -> Result<ConfigView, PlanError> {
    let kept = history.versions.iter().find(|config| config.version == version);
    Ok(ConfigView {
        version,
        at: kept.map(|kept| time::format(kept.at)),
        author: kept.map(|kept| kept.author.clone()).unwrap_or_default(),
        comment: kept.map(|kept| kept.comment.clone()).unwrap_or_default(),
        confirm_by: kept.and_then(|kept| kept.confirm_by).map(|by| time::format(offset.to_utc(by))),
        // The oldest retained version has no predecessor to compare with.
        changes: history.diff(version.saturating_sub(1), version).unwrap_or_default(),
        text: hide_secrets(history.text(version)?),
    })
}

impl Configuration {
    /// Returns the retained versions, newest first.
    pub async fn versions(&self) -> Result<Vec<ConfigView>, ClusterApiError> {
        let history = self.history();
        let offset = self.replica.clock.read().offset;
        let views = self.replica.run(move |_| {
            let versions = history.versions.iter().rev();
            versions.map(|kept| view(&history, kept.version, offset)).collect::<Result<Vec<_>, _>>()
        });
        Ok(views.await??)
    }

    /// Returns the active version, with secrets hidden.
    pub async fn active(&self) -> Result<ConfigView, ClusterApiError> {
        let history = self.history();
        // Wait, so that data displayed next to it, such as trunk state, is at least as new.
        wait_for_version(&self.config, history.current(), ACTIVATION_TIMEOUT).await;
        let offset = self.replica.clock.read().offset;
        Ok(self.replica.run(move |_| view(&history, history.current(), offset)).await??)
    }

    /// Describes the differences between two versions, one per line. `to` defaults to the active
    /// version.
    pub async fn diff(&self, from: u64, to: Option<u64>) -> Result<Vec<String>, ClusterApiError> {
        let history = self.history();
        let to = to.unwrap_or_else(|| history.current());
        Ok(self.replica.run(move |_| history.diff(from, to)).await??)
    }

    /// Validates and plans a change, and commits it unless it is a dry run. On return it is active
    /// on all nodes except those in `nodes_behind`.
    pub async fn change(&self, mut change: ConfigChange) -> Result<ConfigOutcome, ClusterApiError> {
        // The deadline for confirming and the grace period of a retention start at this node's time.
        if !change.dry_run && !self.replica.clock.is_set() {
            return Err(ReplicaError::NoQuorum.into());
        }
        for _ in 0..MAX_ATTEMPTS {
            // A plan is cheaper once the rows have the active profiles, but an urgent correction cannot
            // wait for long. A revert reads no rows, and nothing else can follow an unconfirmed version.
            let confirmed =
                self.replica.state.config().filter(|newest| newest.confirm_by.is_none());
            if let Some(newest) = confirmed {
                self.await_settled(newest.version, SETTLE_TIMEOUT).await;
            }
            let context = self.tenants.context().await;
            let history = context.history();
            // The effects on rows are found by comparing with this node's document.
            let is_behind = context.active.newest < history.current();
            if is_behind
                && context.active.tenants.row_count() > 0
                && history.unconfirmed().is_none()
            {
                continue;
            }
            // A partial edit can be reapplied on top of a concurrent change. A whole document would
            // undo that change, so it requires the current version.
            if !change.to.is_partial() {
                change.expected.get_or_insert_with(|| history.current());
            }
            if let Some(mut outcome) = self.try_change(change.clone(), history, context).await? {
                outcome.confirm_by =
                    outcome.confirm_by.map(|by| self.replica.clock.read().offset.to_utc(by));
                return Ok(outcome);
            }
        }
        Err(ReplicaError::Overloaded.into())
    }

    /// Returns the routing table that a document would give, with the rows and the rates that are stored.
    pub async fn routing_under(&self, text: String) -> Result<Routing, ClusterApiError> {
        let context = self.tenants.context().await;
        let now = self.replica.clock.now();
        let merged = self.tenants.run(true, move || {
            let mut plan = context.history().plan(&NewConfig::Text(text), now)?;
            let (tables, _) = context.with_rows(&mut plan, None)?;
            Ok(Box::new((plan.shared, tables)))
        });
        let (shared, tables) = *merged.await?;
        Ok(self.decks.planned_routing(shared).await?.with_tenants_of(&tables.routing))
    }

    /// Confirms a version, so that it is not rolled back. `role` must permit its changes.
    pub async fn confirm(&self, version: u64, role: AccessRole) -> Result<u64, ClusterApiError> {
        let history = self.history();
        self.replica.run(move |_| check_confirmation(&history, version, role)).await??;
        let at = self.replica.clock.now();
        Ok(self.replica.committed(&Command::ConfirmConfig(ConfirmConfig { version, at })).await?)
    }

    /// Waits until this node has seen `version` and has merged all rows, or until the time is up.
    async fn await_settled(&self, version: u64, within: Duration) {
        wait_until(&self.config, within, |active| active.newest >= version && active.is_settled)
            .await;
    }

    fn history(&self) -> ConfigHistory {
        ConfigHistory::read(&self.node_file, &self.replica.state)
    }

    /// Plans and commits a change. Returns `None` if a concurrent change won; this node has then
    /// applied that change.
    async fn try_change(
        &self,
        change: ConfigChange,
        history: ConfigHistory,
        context: PlanContext,
    ) -> Result<Option<ConfigOutcome>, ClusterApiError> {
        let dry_run = change.dry_run;
        let current = history.current();
        let kept: Vec<_> =
            history.versions.last().iter().flat_map(|last| RatesId::named_in(&last.text)).collect();
        let is_heavy = change.is_heavy(&history, context.active.tenants.row_count());
        let planned = self.tenants.run(is_heavy, move || {
            change.plan(&history, &context).map(|(outcome, plan)| (outcome, Box::new(plan)))
        });
        let (mut outcome, plan) = planned.await?;
        self.validator.validate_on_nodes(&plan, &mut outcome).await?;
        if dry_run {
            let routing = self.decks.planned_routing(plan.shared.clone()).await?;
            let active = Arc::clone(&self.config.borrow().routing);
            let routing = routing.with_tenants_of(&active);
            replay::count_rerouted(&self.replica, active, routing, &mut outcome).await;
        }
        if outcome.version > current {
            let named = plan.shared.decks.iter().filter_map(|deck| deck.rates);
            let new: Vec<_> = named.filter(|id| !kept.contains(id)).collect();
            self.decks.pin(new, outcome.version).await?;
            let Some(index) = self.commit_with_rows(plan).await? else { return Ok(None) };
            outcome.index = Some(index);
        }
        if !dry_run {
            self.await_members(&mut outcome).await;
        }
        Ok(Some(outcome))
    }

    /// Commits a plan, and checks it again whenever rows have changed since. Returns `None` if another
    /// version was committed first.
    async fn commit_with_rows(
        &self,
        mut plan: Box<ConfigPlan>,
    ) -> Result<Option<u64>, ClusterApiError> {
        // A revert does not depend on the rows, and must not wait for them.
        if plan.command.tenant_revision.is_none() {
            return Ok(self.commit(plan.command).await?);
        }
        let _turn = self.tenants.turn().await?;
        let deadline = Instant::now() + RETRY_FOR;
        loop {
            let context = self.tenants.context().await;
            if plan.command.tenant_revision != Some(context.active.revision) {
                plan =
                    self.replica.run(move |_| context.recheck(&mut plan).map(|()| plan)).await??;
            }
            match self.commit(plan.command.clone()).await {
                Err(ReplicaError::Rejected(Rejection::TenantsChanged)) => {
                    self.tenants.catch_up(deadline).await?;
                }
                decided => return Ok(decided?),
            }
        }
    }

    async fn commit(&self, mut set: SetConfig) -> Result<Option<u64>, ReplicaError> {
        set.config.at = self.replica.clock.utc();
        let ours = set.config.clone();
        match self.replica.committed(&Command::SetConfig(Box::new(set))).await {
            Err(ReplicaError::Rejected(Rejection::ConfigVersion { .. })) => {
                // The proposal may have been submitted twice and conflicted with itself.
                self.replica.linearize().await.map_err(|_| ReplicaError::Undecided)?;
                // It may have been confirmed since, which clears its deadline.
                let is_committed = self.replica.state.configs().iter().any(|kept| {
                    ConfigVersion { confirm_by: ours.confirm_by, ..(**kept).clone() } == ours
                });
                Ok(self.replica.raft.applied_index().filter(|_| is_committed))
            }
            decided => decided.map(Some),
        }
    }

    /// Waits for all members to activate the outcome's version, and adds to it those that did not confirm
    /// it in time, and those that are still merging rows.
    async fn await_members(&self, outcome: &mut ConfigOutcome) {
        let members = self.replica.raft.status().members.into_keys();
        let query = AwaitConfig(outcome.version);
        let responses =
            self.forwarder.query_all(members, &query, |_| sleep(ACTIVATION_TIMEOUT)).await;
        outcome.warnings.extend(still_merging(&responses.by_node));
        outcome.nodes_behind = responses.missing;
    }

    /// Serves [`AwaitConfig`].
    pub(crate) async fn await_version(&self, version: u64) -> Result<bool, String> {
        self.await_settled(version, MERGE_TIMEOUT).await;
        if !wait_for_version(&self.config, version, ACTIVATION_TIMEOUT).await {
            return Err(format!("version {version} is not active yet"));
        }
        Ok(self.config.borrow().is_settled)
    }
}

/// Describes the nodes whose rows are not settled, if there are any.
fn still_merging(is_settled: &BTreeMap<NodeId, bool>) -> Option<String> {
    let merging = is_settled.iter().filter(|(_, is_settled)| !**is_settled);
    let nodes: Vec<_> = merging.map(|(node, _)| format!("node {node}")).collect();
    (!nodes.is_empty()).then(|| {
        format!(
            "the tenants are still being updated in the background on {}; this is normal with many \
             tenants, and each keeps its previous settings until its turn",
            nodes.join(", ")
        )
    })
}

/// The maximum number of attempts to commit a change that conflicts with concurrent ones.
const MAX_ATTEMPTS: usize = 8;

/// How long a change waits for the rows to follow the previous one.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(4);

/// How long a node waits for its rows to follow a version, before it reports that they do not yet.
const MERGE_TIMEOUT: Duration = Duration::from_millis(1_500);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_nodes_that_still_merge_rows_are_mentioned() {
        let mut is_settled = BTreeMap::from([(NodeId(1), true)]);
        assert_eq!(still_merging(&is_settled), None);
        is_settled.extend([(NodeId(2), false), (NodeId(3), false)]);
        let note = still_merging(&is_settled).unwrap();
        assert!(note.contains("on node 2, node 3; this is normal"), "{note}");
    }
}
