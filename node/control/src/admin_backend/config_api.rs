//! Admin API backend: the cluster configuration.

use std::sync::Arc;
use std::time::Duration;

use holdline_api::{ConfigView, time};
use holdline_config::{ConfigHistory, PlanError, hide_secrets};
use holdline_model::access::AccessRole;
use holdline_model::deck::RatesId;
use holdline_model::{
    Command, ConfigVersion, ConfirmConfig, Name, NodeId, Rejection, SetConfig, UtcOffset,
};
use holdline_switch::active_config::wait_for_version;
use tokio::time::sleep;

use super::api::NodeApi;
use super::deck_api::DeckApi;
use crate::error::ClusterApiError;
use crate::plan::{ConfigChange, ConfigOutcome, PlanContext, check_confirmation};
use crate::queries::AwaitConfig;

/// Returns a retained version and what it changed, with secrets hidden.
fn view(history: &ConfigHistory, version: u64, offset: UtcOffset) -> Result<ConfigView, PlanError> {
    let kept = history.versions.iter().find(|config| config.version == version);
    Ok(ConfigView {
        version,
        at: kept.map(|it| time::format(it.at)),
        author: kept.map(|it| it.author.clone()).unwrap_or_default(),
        comment: kept.map(|it| it.comment.clone()).unwrap_or_default(),
        confirm_by: kept.and_then(|it| it.confirm_by).map(|by| time::format(offset.to_utc(by))),
        // The oldest retained version has no predecessor to compare with.
        changes: history.diff(version.saturating_sub(1), version).unwrap_or_default(),
        text: hide_secrets(history.text(version)?),
    })
}

impl NodeApi {
    /// Returns the retained versions, newest first.
    pub async fn configs(&self) -> Result<Vec<ConfigView>, ClusterApiError> {
        let (history, offset) = (self.config_history(), self.clock.read().offset);
        self.read(move |_| {
            let versions = history.versions.iter().rev();
            versions.map(|it| view(&history, it.version, offset)).collect::<Result<_, _>>()
        })
        .await
    }

    /// Returns the active version, with secrets hidden.
    pub async fn config(&self) -> Result<ConfigView, ClusterApiError> {
        let history = self.config_history();
        // Wait, so that data displayed next to it, such as trunk state, is at least as new.
        wait_for_version(&self.config, history.current(), ACTIVATION_TIMEOUT).await;
        let offset = self.clock.read().offset;
        self.read(move |_| view(&history, history.current(), offset)).await
    }

    /// Describes the differences between two versions, one per line. `to` defaults to the active
    /// version.
    pub async fn config_diff(
        &self,
        from: u64,
        to: Option<u64>,
    ) -> Result<Vec<String>, ClusterApiError> {
        let history = self.config_history();
        self.read(move |_| history.diff(from, to.unwrap_or_else(|| history.current()))).await
    }

    /// Returns the tenant of a domain's users, if one is configured.
    pub fn tenant_of_domain(&self, domain: &str) -> Option<Name> {
        let active = self.config.borrow();
        active.shared.domains.iter().find(|it| it.name == domain)?.tenant.clone()
    }

    /// If `domain` is not configured, returns what to do about it.
    pub fn missing_domain(&self, domain: &str) -> Option<String> {
        self.config.borrow().shared.missing_domain(domain)
    }

    /// Returns the names of a tenant's trunks.
    pub fn trunks_of(&self, tenant: &Name) -> std::collections::BTreeSet<Name> {
        let active = self.config.borrow();
        let own = active.shared.trunks.iter().filter(|trunk| trunk.tenant == *tenant);
        own.map(|trunk| trunk.name.clone()).collect()
    }

    /// Returns the configured tenant that `tenant` is probably a misspelling of.
    pub fn misspelled_tenant(&self, tenant: &Name) -> Option<Name> {
        self.config.borrow().shared.misspelled_tenant(tenant)
    }

    /// Validates and plans a change, and commits it unless it is a dry run. On return it is active
    /// on all nodes except those in `nodes_behind`.
    pub async fn change_config(
        &self,
        mut change: ConfigChange,
    ) -> Result<ConfigOutcome, ClusterApiError> {
        // The deadline for confirming and the grace period of a retention start at this node's time.
        if !change.dry_run && !self.clock.is_set() {
            return Err(ClusterApiError::NoQuorum);
        }
        for _ in 0..MAX_ATTEMPTS {
            let history = self.config_history();
            // A partial edit can be reapplied on top of a concurrent change. A whole document would
            // undo that change, so it requires the current version.
            if !change.to.is_partial() {
                change.expected.get_or_insert_with(|| history.current());
            }
            if let Some(mut outcome) = self.try_change(change.clone(), history).await? {
                outcome.confirm_by =
                    outcome.confirm_by.map(|by| self.clock.read().offset.to_utc(by));
                return Ok(outcome);
            }
        }
        Err(ClusterApiError::Overloaded)
    }

    /// Confirms a version, so that it is not rolled back. `role` must permit its changes.
    pub async fn confirm_config(
        &self,
        version: u64,
        role: AccessRole,
    ) -> Result<u64, ClusterApiError> {
        let history = self.config_history();
        self.read(move |_| check_confirmation(&history, version, role)).await?;
        let at = self.clock.now();
        self.committed(&Command::ConfirmConfig(ConfirmConfig { version, at })).await
    }

    fn config_history(&self) -> ConfigHistory {
        ConfigHistory::read(&self.node_config, &self.state)
    }

    /// Plans and commits a change. Returns `None` if a concurrent change won; this node has then
    /// applied that change.
    async fn try_change(
        &self,
        change: ConfigChange,
        history: ConfigHistory,
    ) -> Result<Option<ConfigOutcome>, ClusterApiError> {
        let (at, dry_run) = (self.clock.now(), change.dry_run);
        let context = PlanContext {
            config: Arc::clone(&self.node_config),
            state: self.state.clone(),
            rates: Arc::clone(&self.config.borrow().rates),
            now: at,
            utc: self.clock.utc(),
        };
        let current = history.current();
        let kept: Vec<_> =
            history.versions.last().iter().flat_map(|it| RatesId::named_in(&it.text)).collect();
        let (mut outcome, plan) = self
            .read(move |_| {
                change.plan(&history, &context, at).map(|(it, plan)| (it, Box::new(plan)))
            })
            .await?;
        self.validate_on_nodes(&plan, &mut outcome).await?;
        if dry_run {
            let routing = DeckApi(self).planned_routing(plan.shared.clone()).await?;
            self.count_rerouted(routing, &mut outcome).await;
        }
        if outcome.version > current {
            let named = plan.shared.decks.iter().filter_map(|deck| deck.rates);
            let new: Vec<_> = named.filter(|id| !kept.contains(id)).collect();
            DeckApi(self).pin_rates(new, outcome.version).await?;
            let Some(index) = self.commit_config(plan.command).await? else { return Ok(None) };
            outcome.index = Some(index);
        }
        if !dry_run {
            outcome.nodes_behind = self.nodes_behind(outcome.version).await;
        }
        Ok(Some(outcome))
    }

    async fn commit_config(&self, mut set: SetConfig) -> Result<Option<u64>, ClusterApiError> {
        set.config.at = self.clock.utc();
        let ours = set.config.clone();
        match self.committed(&Command::SetConfig(Box::new(set))).await {
            Err(ClusterApiError::Rejected(Rejection::ConfigVersion { .. })) => {
                // The proposal may have been submitted twice and conflicted with itself.
                self.linearize().await.map_err(|_| ClusterApiError::Undecided)?;
                // It may have been confirmed since, which clears its deadline.
                let is_committed = self.state.configs().iter().any(|kept| {
                    ConfigVersion { confirm_by: ours.confirm_by, ..(**kept).clone() } == ours
                });
                Ok(self.raft.applied_index().filter(|_| is_committed))
            }
            decided => decided.map(Some),
        }
    }

    /// Waits for all members to activate a version, and returns those that did not confirm it in
    /// time.
    async fn nodes_behind(&self, version: u64) -> Vec<NodeId> {
        let (members, query) = (self.raft.status().members.into_keys(), AwaitConfig(version));
        self.forwarder.query_all(members, &query, |_| sleep(ACTIVATION_TIMEOUT)).await.missing
    }

    /// This node's part of [`NodeApi::nodes_behind`].
    pub(crate) async fn await_config(&self, version: u64) -> Result<(), String> {
        let is_active = wait_for_version(&self.config, version, ACTIVATION_TIMEOUT).await;
        is_active.then_some(()).ok_or_else(|| format!("version {version} is not active yet"))
    }
}

/// The maximum number of attempts to commit a change that conflicts with concurrent ones.
const MAX_ATTEMPTS: usize = 8;

/// How long to wait for a node to activate a version.
const ACTIVATION_TIMEOUT: Duration = Duration::from_secs(2);
