//! The configuration of the fake cluster.

use std::collections::BTreeSet;
use std::sync::Arc;

use async_trait::async_trait;
use holdline_apply::testing::MapState;
use holdline_apply::{LogPosition, apply};
use holdline_config::{ClusterKey, ConfigHistory, SecretCipher};
use holdline_deck::RateTable;
use holdline_model::access::{AccessRole, ApiToken};
use holdline_model::deck::RatesId;
use holdline_model::{Command, ConfirmConfig, Millis, Name, Rejection, State as _};

use super::{Fake, LOG_INDEX};
use crate::cluster_api::{
    ClusterApi as _, ClusterApiError, ConfigApi, ConfigChange, ConfigOutcome, ConfigRevision,
    Dependents, NewConfig, PlanContext, check_confirmation,
};

impl Fake {
    pub fn history(&self) -> ConfigHistory {
        ConfigHistory {
            versions: self.configs.lock().iter().cloned().map(Into::into).collect(),
            cipher: SecretCipher::new(&ClusterKey::first([1; 32])),
        }
    }

    /// Applies a configuration or CDR command with the real state machine.
    ///
    /// # Errors
    /// There is no quorum, or the state machine rejects the command.
    pub fn commit(&self, command: &Command) -> Result<u64, ClusterApiError> {
        self.check_quorum()?;
        let (mut configs, mut limits) = (self.configs.lock(), self.limits.lock());
        let mut retention = self.retention.lock();
        let mut state = MapState {
            configs: configs.iter().map(|it| (it.version, Arc::new(it.clone()))).collect(),
            limits: std::mem::take(&mut *limits),
            retention: retention.clone(),
            ..MapState::default()
        };
        let position = LogPosition { index: LOG_INDEX, position: 0 };
        let reply = apply(&mut state, position, command, &mut Vec::new()).unwrap();
        *configs = state.configs.into_values().map(Arc::unwrap_or_clone).collect();
        (*limits, *retention) = (state.limits, state.retention);
        reply.entry().unwrap().map_err(ClusterApiError::Rejected)
    }
}

impl PlanContext for Fake {
    fn pop(&self) -> Name {
        "fra".into()
    }

    fn pops(&self) -> BTreeSet<Name> {
        [self.pop()].into()
    }

    fn dependents(&self) -> Result<Dependents, ClusterApiError> {
        let mut dependents = Dependents::default();
        self.users.lock().values().for_each(|user| dependents.add_user(user));
        let tokens = self.access.0.lock().scan_keyed::<ApiToken>(&[], usize::MAX).unwrap();
        tokens.iter().for_each(|(_, token)| dependents.add_token(token));
        Ok(dependents)
    }

    fn utc_now(&self) -> Millis {
        self.now()
    }

    fn rates(&self, id: RatesId) -> Result<Arc<RateTable>, ClusterApiError> {
        let table = self.rates.lock().get(&id).cloned();
        table.ok_or(ClusterApiError::Rejected(Rejection::UnknownRates(id)))
    }

    fn cdrs_older_than(&self, age_ms: u64, limit: usize) -> Result<usize, ClusterApiError> {
        let is_old = |cdr: &&holdline_model::Cdr| self.now().since(cdr.ended_at) > age_ms;
        Ok(self.cdrs.values().filter(is_old).take(limit).count())
    }
}

/// A configuration with one unreferenced resource of each kind.
pub(super) const TEXT: &str = "[[trunk]]\nname = \"a\"\naddress = \"192.0.2.7:5060\"\n\
    [[trunk]]\nname = \"carrier-a\"\naddress = \"192.0.2.9:5060\"\n\
    [[deck]]\nname = \"carrier-a\"\n\
    [[trunk_group]]\nname = \"carriers\"\nmembers = [{ trunk = \"a\" }]\n\
    [[route]]\nprefix = \"\"\ntrunks = [\"a\"]\n[[barring]]\nname = \"premium\"\nprefixes = [\"+49137\"]\n\
    [[tenant]]\nname = \"acme\"\n[[domain]]\nname = \"example.com\"\n";

#[async_trait]
impl ConfigApi for Fake {
    async fn configs(&self) -> Result<Vec<ConfigRevision>, ClusterApiError> {
        Ok(ConfigRevision::all(&self.history())?)
    }

    async fn config(&self) -> Result<ConfigRevision, ClusterApiError> {
        Ok(ConfigRevision::of(&self.history(), self.history().current())?)
    }

    async fn config_diff(
        &self,
        from: u64,
        to: Option<u64>,
    ) -> Result<Vec<String>, ClusterApiError> {
        Ok(self.history().diff(from, to.unwrap_or_else(|| self.history().current()))?)
    }

    fn tenant_of_domain(&self, domain: &str) -> Option<Name> {
        (domain == "example.com").then(|| "acme".into())
    }

    fn misspelled_tenant(&self, tenant: &Name) -> Option<Name> {
        let history = self.history();
        let plan = history.plan(&NewConfig::Version(history.current()), self.now()).ok()?;
        plan.shared.misspelled_tenant(tenant)
    }

    async fn change_config(&self, change: ConfigChange) -> Result<ConfigOutcome, ClusterApiError> {
        self.check_quorum()?;
        let history = self.history();
        let (outcome, plan) = change.plan(&history, self, self.now())?;
        if outcome.version > history.current() {
            self.commit(&Command::SetConfig(Box::new(plan.command)))?;
        }
        Ok(outcome)
    }

    async fn confirm_config(&self, version: u64, role: AccessRole) -> Result<u64, ClusterApiError> {
        check_confirmation(&self.history(), version, role)?;
        self.commit(&Command::ConfirmConfig(ConfirmConfig { version, at: self.now() }))
    }
}
