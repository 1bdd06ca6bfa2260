//! The state of the configured trunks, and disabling one. `config_resource` changes their
//! configuration.
//!
//! Invariant: to a tenant's token, a trunk that is no part of that tenant does not exist.

use std::sync::Arc;

use holdline_api::{
    DisableQuery, LOG_INDEX, PageView, Problem, Reply, TrunkApi, TrunkChangedView, TrunkDetailView,
    TrunkView,
};
use holdline_config::ConfigSection;
use holdline_control::{ClusterApiError, Configuration, Control, TrunkStatus, Trunks};
use holdline_model::TrunkDirection;

use crate::dispatch::Context;
use crate::{Caller, params};

pub(super) struct TrunkStates {
    trunks: Arc<Trunks>,
    configuration: Arc<Configuration>,
}

impl TrunkApi<Context> for TrunkStates {
    async fn list_trunks(&self, context: &Context) -> Result<PageView<TrunkView>, Problem> {
        let mut trunks = self.trunks.status();
        trunks.retain(|trunk| can_see(&context.caller, trunk));
        Ok(PageView { items: trunks.iter().map(TrunkView::from).collect(), next: None })
    }

    async fn get_trunk(
        &self,
        Context { caller, .. }: &Context,
        name: String,
    ) -> Result<Reply<TrunkDetailView>, Problem> {
        let active = self.configuration.active().await?;
        let trunk = self.find(caller, &name)?;
        let config = ConfigSection::Trunk.find(&active.text, &name).unwrap_or_default();
        Ok(Reply::new(TrunkDetailView { trunk, config }).etag(active.version))
    }

    async fn disable_trunk(
        &self,
        Context { caller, .. }: &Context,
        name: String,
        query: DisableQuery,
    ) -> Result<Reply<TrunkChangedView>, Problem> {
        self.set(caller, &name, Some(query.direction)).await
    }

    async fn enable_trunk(
        &self,
        Context { caller, .. }: &Context,
        name: String,
    ) -> Result<Reply<TrunkChangedView>, Problem> {
        self.set(caller, &name, None).await
    }
}

fn can_see(caller: &Caller, trunk: &TrunkStatus) -> bool {
    caller.tenant.as_ref().is_none_or(|own| trunk.role.owner(&trunk.tenant) == Some(own))
}

impl TrunkStates {
    pub(super) fn new(control: &Control) -> Self {
        Self {
            trunks: Arc::clone(&control.trunks),
            configuration: Arc::clone(&control.configuration),
        }
    }

    async fn set(
        &self,
        caller: &Caller,
        name: &str,
        disabled: Option<TrunkDirection>,
    ) -> Result<Reply<TrunkChangedView>, Problem> {
        let before = self.find(caller, name)?;
        let (index, behind) = self.trunks.set(&before.name, disabled).await?;
        let enabled = disabled.is_none();
        caller.changed("trunk.enabled", &before.disabled.is_none(), &enabled);
        caller.changed("trunk.disabled", &before.disabled, &disabled);
        tracing::info!(
            event = "trunk.change_requested",
            trunk = %before.name,
            enabled,
            "trunk enabled or disabled by an administrator"
        );
        let nodes_behind = behind.into_iter().map(|node| node.0).collect();
        let view = TrunkChangedView { trunk: self.find(caller, name)?, nodes_behind };
        Ok(Reply::new(view).header(LOG_INDEX, index))
    }

    fn find(&self, caller: &Caller, name: &str) -> Result<TrunkView, Problem> {
        let trunks = self.trunks.status();
        let found =
            trunks.iter().find(|trunk| trunk.name.as_str() == name && can_see(caller, trunk));
        let unknown = || ClusterApiError::UnknownTrunk(params::shortened(name).into()).into();
        found.map(TrunkView::from).ok_or_else(unknown)
    }
}
