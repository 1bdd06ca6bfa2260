//! Rate limits and concurrent call limits. They are set in the cluster configuration, and their usage
//! is read from the replicated state.

use std::sync::Arc;

use holdline_api::kind::InvalidLimits;
use holdline_api::{
    ConfigChangedView, ConfigQuery, LimitConcurrentView, LimitDimension, LimitFullView, LimitsApi,
    LimitsView, Problem, Reply, ResetQuery, time,
};
use holdline_config::NewConfig;
use holdline_control::{Configuration, Control, Tenants};
use holdline_limit::LimitTable;
use holdline_model::{Command, Name, Rejection, ResetLimits};
use holdline_runtime::{Replica, ReplicaError};
use serde_json::Value;

use crate::config_change::{ChangeRequest, section};
use crate::dispatch::Context;

pub(super) struct Limits {
    replica: Replica,
    configuration: Arc<Configuration>,
    tenants: Arc<Tenants>,
}

impl Limits {
    pub(super) fn new(control: &Control) -> Self {
        Self {
            replica: control.replica.clone(),
            configuration: Arc::clone(&control.configuration),
            tenants: Arc::clone(&control.tenants),
        }
    }
}

impl LimitsApi<Context> for Limits {
    async fn get_limits(&self, _: &Context) -> Result<LimitsView, Problem> {
        let usage = |table: &LimitTable| {
            let mut full = at_limit(LimitDimension::Tenant, table.full_tenants());
            full.extend(at_limit(LimitDimension::Trunk, table.full_trunks()));
            (Arc::clone(table.settings()), table.view(), full)
        };
        let (settings, usage, mut full) =
            self.replica.read(move |state| state.limits(usage)).await?;
        let active = self.tenants.active().await;
        for item in &mut full {
            item.tenant = match item.kind {
                LimitDimension::Tenant => Some(item.name.clone()),
                _ => {
                    let trunk = active.tenants.trunk(&item.name);
                    trunk.and_then(|trunk| trunk.role.owner(&trunk.tenant)).cloned()
                }
            };
        }
        let concurrent = |limit| LimitConcurrentView::new(limit, &settings.config);
        Ok(LimitsView {
            set_at: (settings.version > 0).then(|| time::format(settings.set_at)),
            classes: usage.classes.iter().map(Into::into).collect(),
            per_key: usage.per_key.iter().map(Into::into).collect(),
            concurrent: usage.concurrent.iter().map(concurrent).collect(),
            full,
            active_calls: usage.active_calls,
            config: settings.config.clone(),
        })
    }

    async fn set_limits(
        &self,
        context: &Context,
        query: ConfigQuery,
        body: Value,
    ) -> Result<Reply<ConfigChangedView>, Problem> {
        let mut limits = section(body, "the field `config` of GET /v1/limits")?;
        let mut sections = toml::Table::new();
        if let Some(numbers) = limits.remove("emergency") {
            let emergency = toml::Table::from_iter([("numbers".to_owned(), numbers)]);
            sections.insert("emergency".to_owned(), emergency.into());
        }
        sections.insert("limits".to_owned(), limits.into());
        let request = ChangeRequest::new(&self.configuration, context, query);
        request.make(NewConfig::Sections(sections)).await
    }

    async fn reset_limits(
        &self,
        context: &Context,
        query: ResetQuery,
    ) -> Result<LimitsView, Problem> {
        let reset =
            ResetLimits { class: query.class.map(Name::from), at: self.replica.clock.now() };
        self.replica.committed(&Command::ResetLimits(reset)).await.map_err(to_problem)?;
        context.caller.audit(["refilled the buckets".to_owned()]);
        tracing::info!(event = "limits.reset", "limit buckets refilled by an administrator");
        self.get_limits(context).await
    }
}

fn at_limit<'a>(
    kind: LimitDimension,
    full: impl Iterator<Item = (&'a str, u32, u32)>,
) -> Vec<LimitFullView> {
    let listed = full.take(LimitFullView::LISTED);
    listed
        .map(|(name, calls, channels)| LimitFullView {
            kind,
            name: name.into(),
            tenant: None,
            calls,
            channels,
        })
        .collect()
}

fn to_problem(error: ReplicaError) -> Problem {
    match error {
        ReplicaError::Rejected(Rejection::Limits(_)) => {
            InvalidLimits::problem(error.to_string(), "GET /v1/limits lists the names")
        }
        other => other.into(),
    }
}
