//! Rate limits and concurrent call limits. They are set in the cluster configuration, and their usage
//! is read from the replicated state.

use std::sync::Arc;

use holdline_api::kind::InvalidLimits;
use holdline_api::{
    ConfigChangedView, ConfigQuery, LimitConcurrentView, LimitsApi, LimitsView, Problem, Reply,
    ResetQuery, time,
};
use holdline_config::NewConfig;
use holdline_control::{Configuration, Control};
use holdline_model::{Command, Name, Rejection, ResetLimits};
use holdline_replica::{Replica, ReplicaError};
use serde_json::Value;

use crate::config_change::{ChangeRequest, section};
use crate::dispatch::Context;

pub(super) struct Limits {
    replica: Replica,
    configuration: Arc<Configuration>,
}

impl Limits {
    pub(super) fn new(control: &Control) -> Self {
        Self { replica: control.replica.clone(), configuration: Arc::clone(&control.configuration) }
    }
}

impl LimitsApi<Context> for Limits {
    async fn get_limits(&self, _: &Context) -> Result<LimitsView, Problem> {
        let read = self
            .replica
            .read(|state| state.limits(|table| (Arc::clone(table.settings()), table.view())));
        let (settings, usage) = read.await?;
        let concurrent = |limit| LimitConcurrentView::new(limit, &settings.config);
        Ok(LimitsView {
            set_at: (settings.version > 0).then(|| time::format(settings.set_at)),
            classes: usage.classes.iter().map(Into::into).collect(),
            per_key: usage.per_key.iter().map(Into::into).collect(),
            concurrent: usage.concurrent.iter().map(concurrent).collect(),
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

fn to_problem(error: ReplicaError) -> Problem {
    match error {
        ReplicaError::Rejected(Rejection::Limits(_)) => {
            InvalidLimits::problem(error.to_string(), "GET /v1/limits lists the names")
        }
        other => other.into(),
    }
}
