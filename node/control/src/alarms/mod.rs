//! Raises alarms and sends notifications. `hysteresis` turns each [`crate::health::Observation`]
//! into commands, and `delivery` turns committed events into notifications. Both are free of I/O,
//! and three tasks run them:
//!
//! - `reporter` runs on every node. It checks local conditions and exports the alarm metrics.
//! - `reviewer` runs on the leader. It collects the reports, and raises and clears alarms.
//! - `feed` runs on the leader, in the outbox. It delivers notifications through `http`.

mod delivery;
mod feed;
mod http;
mod hysteresis;
mod reporter;
mod reviewer;
#[cfg(test)]
mod tests;

pub use delivery::Notification;
pub use http::{AlarmSender, HttpSender};

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use holdline_switch::runtime::NodeRuntime;
use holdline_transport::Tls;

use crate::admin_backend::api::NodeApi;
use crate::admin_backend::health::{self, leading_term};

/// Starts the tasks. `certificates` lists the certificates in use other than those for SIP. With
/// `watches_stalls`, the node reports its stalls and CPU throttling.
pub fn start(
    runtime: &NodeRuntime,
    api: &Arc<NodeApi>,
    sender: Arc<dyn AlarmSender>,
    certificates: Vec<(PathBuf, Tls)>,
    watches_stalls: bool,
) {
    runtime.spawn(reporter::run(Arc::clone(api), certificates, watches_stalls));
    runtime.spawn(reviewer::run(Arc::clone(api)));
    runtime.spawn(feed::run(Arc::clone(api), sender));
    runtime.spawn(health::export_metrics(Arc::clone(api)));
}

/// Returns the interval between observations: one second, or less if alarms are configured to be
/// raised faster.
fn period(api: &NodeApi) -> Duration {
    (api.config.borrow().shared.alarms.raise_after / 2).min(Duration::from_secs(1))
}

/// Returns whether a quorum confirms that this node leads in `term`. If so, the node has also
/// applied all earlier commits.
async fn still_leads(api: &NodeApi, term: u64) -> bool {
    api.linearize().await.is_ok() && leading_term(api) == Some(term)
}
