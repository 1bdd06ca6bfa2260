//! The status of the limits.

use std::sync::Arc;

use holdline_api::{LimitsView, time};
use holdline_limit::{LimitSettings, LimitView};

/// The active limits and their current usage.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LimitStatus {
    /// The configured limits.
    pub settings: Arc<LimitSettings>,
    /// The current token levels and call counts.
    pub view: LimitView,
}

impl From<&LimitStatus> for LimitsView {
    fn from(status: &LimitStatus) -> Self {
        let settings = &status.settings;
        Self {
            set_at: (settings.version > 0).then(|| time::format(settings.set_at)),
            classes: status.view.classes.iter().map(Into::into).collect(),
            per_key: status.view.per_key.iter().map(Into::into).collect(),
            concurrent: status.view.concurrent.iter().map(Into::into).collect(),
            active_calls: status.view.active_calls,
            config: settings.config.clone(),
        }
    }
}
