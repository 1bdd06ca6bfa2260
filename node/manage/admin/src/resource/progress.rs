//! The progress of the long request that this node is working on.

use holdline_api::{Problem, ProgressApi, ProgressView};
use holdline_runtime::{Progress, ProgressStep};

use crate::dispatch::Context;

pub(super) struct NodeProgress(pub(super) Progress);

impl ProgressApi<Context> for NodeProgress {
    async fn get_progress(&self, _: &Context) -> Result<ProgressView, Problem> {
        let view = |ProgressStep { name, done, total }| ProgressView {
            step: Some(name.to_owned()),
            done,
            total: (total > 0).then_some(total),
        };
        Ok(self.0.current().map(view).unwrap_or_default())
    }
}
