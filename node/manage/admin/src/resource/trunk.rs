//! The state of the configured trunks, and disabling one. `config_resource` changes their
//! configuration.
//!
//! Invariant: to a tenant's token, a trunk that is no part of that tenant does not exist.

use std::sync::Arc;

use holdline_api::{
    DisableQuery, LOG_INDEX, PageView, Placement, Problem, Reply, ResourceQuery, TrunkApi,
    TrunkChangedView, TrunkDetailView, TrunkQuery, TrunkRole, TrunkView,
};
use holdline_config::{ConfigSection, TrunkConfig};
use holdline_control::{ClusterApiError, Configuration, Control, Tenants, Trunks};
use holdline_model::{Name, TrunkDirection};
use holdline_runtime::Replica;
use holdline_runtime::active_config::ActiveConfig;

use super::config_resource::keys_in;
use crate::dispatch::Context;
use crate::listing::Listing;
use crate::{Caller, params};

pub(super) struct TrunkStates {
    replica: Replica,
    trunks: Arc<Trunks>,
    tenants: Arc<Tenants>,
    configuration: Arc<Configuration>,
}

impl TrunkApi<Context> for TrunkStates {
    async fn list_trunks(
        &self,
        Context { caller, .. }: &Context,
        TrunkQuery { search, tenant, role, stored_in, limit, cursor }: TrunkQuery,
    ) -> Result<PageView<TrunkView>, Problem> {
        let listing = Listing::new(caller, ResourceQuery { search, tenant, limit, cursor })?;
        let active = self.tenants.active().await;
        let trunks = Arc::clone(&self.trunks);
        // A row has no carriers.
        let has_rows = stored_in != Some(Placement::Document) && role != Some(TrunkRole::Carrier);
        let page = self.replica.run(move |_| {
            let table = &active.tenants;
            let is_wanted = |trunk: &TrunkConfig| {
                belongs_to(trunk, listing.tenant.as_ref())
                    && role.is_none_or(|role| role == TrunkRole::from(trunk.role))
                    && listing.search.matches_trunk(trunk)
            };
            let document = active.shared.trunks.iter();
            let document =
                document.filter(|trunk| stored_in != Some(Placement::Row) && is_wanted(trunk));
            let rows = listing.rows(table, ConfigSection::Trunk).take_while(|_| has_rows);
            let rows = rows.filter_map(|(name, _)| table.trunk(&name));
            let rows =
                rows.filter(|trunk| is_wanted(trunk)).map(|trunk| (trunk.name.clone(), trunk));
            let PageView { items, next } = listing.page(document, rows);
            PageView {
                items: trunks.monitor.status_of(items).iter().map(TrunkView::from).collect(),
                next,
            }
        });
        Ok(page.await?)
    }

    async fn get_trunk(
        &self,
        Context { caller, .. }: &Context,
        name: String,
    ) -> Result<Reply<TrunkDetailView>, Problem> {
        let active = self.tenants.active().await;
        let trunk = self.find(&active, caller, &name)?;
        let row = active.tenants.row(&trunk.tenant);
        let in_row = row
            .and_then(|row| Some((keys_in(row, ConfigSection::Trunk, &name).ok()?, row.version)));
        if let Some((config, version)) = in_row {
            let view = TrunkDetailView { trunk, stored_in: Placement::Row, config };
            return Ok(Reply::new(view).etag(version));
        }
        let document = self.configuration.active().await?;
        let config = ConfigSection::Trunk.find(&document.text, &name).unwrap_or_default();
        let view = TrunkDetailView { trunk, stored_in: Placement::Document, config };
        Ok(Reply::new(view).etag(document.version))
    }

    async fn disable_trunk(
        &self,
        Context { caller, .. }: &Context,
        name: String,
        query: DisableQuery,
    ) -> Result<Reply<TrunkChangedView>, Problem> {
        if !query.yes && query.direction != TrunkDirection::Inbound {
            let disabled = self.replica.state.disabled_trunks();
            let is_disabled = |trunk: &Name| disabled.since(trunk).is_some();
            let numbers =
                self.tenants.active().await.routing.emergencies_only_on(&name, &is_disabled);
            if !numbers.is_empty() {
                let numbers = numbers.join(", ");
                let effect = format!("leaves no trunk for emergency calls to {numbers}");
                return Err(ClusterApiError::unconfirmed(effect).into());
            }
        }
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

/// `None` stands for any tenant, and includes the carriers.
fn belongs_to(trunk: &TrunkConfig, tenant: Option<&Name>) -> bool {
    tenant.is_none_or(|tenant| trunk.role.owner(&trunk.tenant) == Some(tenant))
}

impl TrunkStates {
    pub(super) fn new(control: &Control) -> Self {
        Self {
            replica: control.replica.clone(),
            trunks: Arc::clone(&control.trunks),
            tenants: Arc::clone(&control.tenants),
            configuration: Arc::clone(&control.configuration),
        }
    }

    async fn set(
        &self,
        caller: &Caller,
        name: &str,
        disabled: Option<TrunkDirection>,
    ) -> Result<Reply<TrunkChangedView>, Problem> {
        let active = self.tenants.active().await;
        let before = self.find(&active, caller, name)?;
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
        let view = TrunkChangedView { trunk: self.find(&active, caller, name)?, nodes_behind };
        Ok(Reply::new(view).header(LOG_INDEX, index))
    }

    fn find(
        &self,
        active: &ActiveConfig,
        caller: &Caller,
        name: &str,
    ) -> Result<TrunkView, Problem> {
        let found = active.tenants.trunk(name);
        let found = found.filter(|trunk| belongs_to(trunk, caller.tenant.as_ref()));
        let unknown = || ClusterApiError::UnknownTrunk(params::shortened(name).into()).into();
        self.trunks.monitor.status_of(found).first().map(TrunkView::from).ok_or_else(unknown)
    }
}
