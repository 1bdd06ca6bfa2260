//! The limits for the admin API: reads from this node's copy, changes as entries of the log.

use holdline_admin::cluster_api::{ClusterApiError, LimitFacts};
use holdline_config::{ConfigHistory, Quotas};
use holdline_model::limit::LimitConfig;
use holdline_model::{Command, Name, Rejection, ResetLimits, SetLimits};

use super::api::NodeApi;

impl NodeApi {
    pub(crate) async fn limit_facts(&self) -> Result<LimitFacts, ClusterApiError> {
        self.read(|state| {
            state.limits(|table| LimitFacts {
                settings: table.settings().clone(),
                view: table.view(),
            })
        })
        .await
    }

    pub(crate) async fn replace_limits(
        &self,
        expected: u64,
        config: LimitConfig,
        author: &str,
    ) -> Result<u64, ClusterApiError> {
        let set = SetLimits { expected, config: config.clone(), at: self.clock.now() };
        let quotas = |history: &ConfigHistory| {
            let current = history.limits_version;
            if expected != current {
                return Err(Rejection::LimitVersion { expected, current });
            }
            holdline_limit::check(&config).map_err(|fault| Rejection::Limits(Box::new(fault)))?;
            Ok(Quotas { limits: config.clone(), ..history.quotas })
        };
        self.set_quotas(&Command::SetLimits(Box::new(set)), author, quotas).await
    }

    pub(crate) async fn fill_buckets(&self, class: Option<Name>) -> Result<u64, ClusterApiError> {
        let at = self.clock.now();
        self.committed(&Command::ResetLimits(ResetLimits { class, at })).await
    }
}
