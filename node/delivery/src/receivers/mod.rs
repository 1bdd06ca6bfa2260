//! Notifies the configured receivers of alarms. `notification` turns committed events into requests
//! without any I/O, `feed` runs in the outbox, and `http` posts them.

mod feed;
mod http;
mod notification;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use holdline_config::AlarmReceiver;
use holdline_replica::Replica;
use holdline_switch::active_config::ActiveConfig;
use holdline_switch::runtime::NodeRuntime;
use tokio::sync::watch;

use self::feed::ReceiverFeed;
pub use self::http::{AlarmSender, HttpSender};
pub use self::notification::{Notification, NotificationBatch};
use crate::outbox::{FeedKind, Outbox};

pub(crate) fn start(
    runtime: &NodeRuntime,
    outbox: &Outbox,
    replica: &Replica,
    active: &watch::Receiver<Arc<ActiveConfig>>,
    sender: Arc<dyn AlarmSender>,
) {
    let configured = |active: &ActiveConfig| {
        let receivers = active.shared.alarms.receivers.iter();
        receivers.map(|receiver| (receiver.name.clone(), receiver.clone())).collect::<Vec<_>>()
    };
    let feed = {
        let replica = replica.clone();
        let active = active.clone();
        let cluster = runtime.config.cluster.name.clone();
        move |to: AlarmReceiver| ReceiverFeed {
            replica: replica.clone(),
            active: active.clone(),
            cluster: cluster.clone(),
            sender: Arc::clone(&sender),
            to,
            refresh_at: None,
        }
    };
    runtime.spawn(outbox.clone().run(FeedKind::Receiver, active.clone(), configured, feed));
}
