//! The cluster configuration as one document, with its versions. A change can name the version that
//! it is based on, so that two administrators do not overwrite each other.

use std::sync::Arc;

use holdline_api::kind::BadRequest;
use holdline_api::{
    ConfigApi, ConfigBody, ConfigChangedView, ConfigDiffView, ConfigQuery, ConfigView,
    ConfirmQuery, DiffQuery, PageView, Problem, Reply,
};
use holdline_config::NewConfig;
use holdline_control::{Configuration, Control};

use crate::config_change::ChangeRequest;
use crate::dispatch::Context;

pub(super) struct ConfigDocument {
    configuration: Arc<Configuration>,
}

impl ConfigDocument {
    pub(super) fn new(control: &Control) -> Self {
        Self { configuration: Arc::clone(&control.configuration) }
    }
}

impl ConfigApi<Context> for ConfigDocument {
    async fn get_config(&self, _: &Context) -> Result<Reply<ConfigView>, Problem> {
        let active = self.configuration.active().await?;
        let version = active.version;
        Ok(Reply::new(active).etag(version))
    }

    async fn list_config_versions(&self, _: &Context) -> Result<PageView<ConfigView>, Problem> {
        Ok(PageView { items: self.configuration.versions().await?, next: None })
    }

    async fn diff_config(&self, _: &Context, query: DiffQuery) -> Result<ConfigDiffView, Problem> {
        Ok(ConfigDiffView { changes: self.configuration.diff(query.from, query.to).await? })
    }

    async fn set_config(
        &self,
        context: &Context,
        mut query: ConfigQuery,
        body: ConfigBody,
    ) -> Result<Reply<ConfigChangedView>, Problem> {
        let to = match (body.text, body.rollback_to) {
            (Some(text), None) => NewConfig::Text(text),
            (None, Some(version)) => NewConfig::Version(version),
            (Some(_), Some(_)) | (None, None) => {
                let detail =
                    "invalid request body: exactly one of text and rollback_to is required";
                return Err(BadRequest::problem(detail, ConfigBody::NEXT_STEP));
            }
        };
        query.comment.get_or_insert(body.comment);
        query.confirm_within_s = query.confirm_within_s.or(body.confirm_within_s);
        ChangeRequest::new(&self.configuration, context, query).make(to).await
    }

    async fn confirm_config(
        &self,
        context: &Context,
        query: ConfirmQuery,
    ) -> Result<Reply<ConfigView>, Problem> {
        self.configuration.confirm(query.version, context.caller.role).await?;
        context.caller.audit([format!("confirmed version {}", query.version)]);
        self.get_config(context).await
    }
}
