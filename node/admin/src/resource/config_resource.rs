//! Single resources of the configuration, such as trunks and routes. Each change edits the active
//! document and creates a new version. The keys are validated by `holdline_config`, not here.

use std::collections::BTreeMap;
use std::sync::Arc;

use holdline_api as api;
use holdline_api::kind::BadRequest;
use holdline_api::{
    ConfigChangedView, ConfigQuery, PageView, Problem, Reply, ResourceApi, ResourceEdit,
    ResourceKind, ResourceView, invalid_keys,
};
use holdline_config::{ConfigEdit, ConfigSection, NewConfig, PlanError, ResourceChange};
use holdline_control::{ClusterApiError, Configuration, Control};
use serde_json::{Map, Value};

use crate::config_change::ChangeRequest;
use crate::dispatch::{Context, Route};

const KINDS: &[(ResourceKind, ConfigSection)] = &[
    (api::APPLICATIONS, ConfigSection::Application),
    (api::BARRINGS, ConfigSection::Barring),
    (api::CONCURRENT_LIMITS, ConfigSection::ConcurrentLimit),
    (api::DOMAINS, ConfigSection::Domain),
    (api::FRAUD_RULES, ConfigSection::FraudRule),
    (api::GROUPS, ConfigSection::TrunkGroup),
    (api::ROUTES, ConfigSection::Route),
    (api::SINKS, ConfigSection::Sink),
    (api::TENANTS, ConfigSection::Tenant),
    (api::TRUNKS, ConfigSection::Trunk),
    (api::WEBHOOKS, ConfigSection::Webhook),
];

/// Returns the routes of all kinds.
pub(super) fn routes(control: &Control) -> Vec<Route> {
    let mut routes = Vec::new();
    for &(kind, section) in KINDS {
        let configuration = Arc::clone(&control.configuration);
        routes.extend(kind.routes(Resources { configuration, section }));
    }
    routes
}

/// The resources of one kind.
struct Resources {
    configuration: Arc<Configuration>,
    section: ConfigSection,
}

impl ResourceApi<Context> for Resources {
    async fn list(&self, _: &Context) -> Result<Reply<PageView<ResourceView>>, Problem> {
        let active = self.configuration.active().await?;
        let resources = self.section.list(&active.text).into_iter();
        let items = resources.map(|(name, config)| ResourceView { name, config }).collect();
        Ok(Reply::new(PageView { items, next: None }).etag(active.version))
    }

    async fn show(&self, _: &Context, name: String) -> Result<Reply<ResourceView>, Problem> {
        let active = self.configuration.active().await?;
        let found = self.section.find(&active.text, &name);
        let config = found.map_err(|error| ClusterApiError::from(PlanError::from(error)))?;
        Ok(Reply::new(ResourceView { name, config }).etag(active.version))
    }

    async fn change(
        &self,
        context: &Context,
        name: String,
        query: ConfigQuery,
        edit: ResourceEdit,
    ) -> Result<Reply<ConfigChangedView>, Problem> {
        let change = match edit {
            ResourceEdit::Put(body) => ResourceChange::Put(keys(body)?),
            ResourceEdit::Set(body) => ResourceChange::Set(keys(body)?),
            ResourceEdit::Remove => ResourceChange::Remove,
        };
        let to = NewConfig::Edited(ConfigEdit { section: self.section, name, change });
        ChangeRequest::new(&self.configuration, context, query).make(to).await
    }
}

/// Flattens nested objects to dotted keys, so that they are merged.
fn keys(body: Map<String, Value>) -> Result<BTreeMap<String, Option<toml::Value>>, Problem> {
    let mut left = Vec::from_iter(body);
    let mut keys = BTreeMap::new();
    while let Some((key, value)) = left.pop() {
        if let Value::Object(nested) = value {
            left.extend(nested.into_iter().map(|(inner, value)| (format!("{key}.{inner}"), value)));
        } else {
            let value = serde_json::from_value(value).map_err(|error| {
                BadRequest::problem(invalid_keys(&error), ResourceEdit::NEXT_STEP)
            })?;
            keys.insert(key, value);
        }
    }
    Ok(keys)
}
