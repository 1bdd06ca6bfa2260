//! The tasks around the pure steps of [`holdline_admin::alarm`].
//!
//! | file | what |
//! |---|---|
//! | `reporter` | every node: what only it can see, and the metrics of alarms |
//! | `reviewer` | the leader: asks for the reports, begins and ends alarms |
//! | `notifier` | the leader: sends what is owed, and notes that |
//! | `http` | one POST |

mod http;
mod notifier;
mod reporter;
mod reviewer;

pub use http::AlarmSender;
pub(crate) use http::HttpSender;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use holdline_admin::cluster_api::ConsistencyApi as _;
use holdline_transport::Tls;
use tokio_util::sync::CancellationToken;

use crate::admin_backend::api::NodeApi;

/// Starts them, until `stop` is cancelled. `certificates`: those in use besides SIP's, with their files.
pub(crate) fn start(
    api: &Arc<NodeApi>,
    sender: Arc<dyn AlarmSender>,
    certificates: Vec<(PathBuf, Tls)>,
    stop: &CancellationToken,
) {
    let report = Box::pin(reporter::run(Arc::clone(api), certificates));
    let review = Box::pin(reviewer::run(Arc::clone(api), sender));
    api.tasks.spawn(stop.clone().run_until_cancelled_owned(report));
    api.tasks.spawn(stop.clone().run_until_cancelled_owned(review));
}

/// The time between two observations: a second, unless alarms are to begin faster.
fn period(api: &NodeApi) -> Duration {
    (api.config.borrow().shared.alarms.begin_after / 2).min(Duration::from_secs(1))
}

/// The term in which this node believes that it leads.
fn leading_term(api: &NodeApi) -> Option<u64> {
    let leadership = api.raft.leadership();
    let leadership = leadership.borrow();
    leadership.is_me.then_some(leadership.term)
}

/// Whether a majority still follows this node in `term`. Then it has applied all that was committed before.
async fn still_leads(api: &NodeApi, term: u64) -> bool {
    api.linearize().await.is_ok() && leading_term(api) == Some(term)
}

/// What the leader asks the other nodes; they answer with their report in JSON, or `null`.
pub(crate) const REPORT_QUESTION: &[u8] = br#"{"alarm_report":{}}"#;
