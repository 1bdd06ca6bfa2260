//! Notifies the configured receivers of alarms. `notification` turns committed events into requests
//! without any I/O, `feed` runs in the outbox, and `http` posts them.

mod feed;
mod http;
mod notification;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use holdline_config::AlarmReceiver;
use holdline_model::Name;
use holdline_model::alarm::AlarmScope;
use holdline_runtime::active_config::ActiveConfig;
use holdline_runtime::{NodeRuntime, Replica};
use tokio::sync::watch;

use self::feed::ReceiverFeed;
pub use self::http::{AlarmSender, HttpSender};
pub use self::notification::{Notification, NotificationBatch};
use crate::outbox::{FeedKind, Outbox};

#[derive(Clone, Debug, PartialEq, Eq)]
struct FeedSettings {
    to: AlarmReceiver,
    scope: AlarmScope,
}

/// Returns the name of a receiver's feed in the outbox. Alerts have their own feed, so that they never
/// delay an alarm.
#[must_use]
pub fn feed_name(receiver: &Name, scope: AlarmScope) -> Name {
    match scope {
        AlarmScope::Platform => receiver.clone(),
        AlarmScope::Customers => format!("{receiver} (alerts)").into(),
    }
}

pub(crate) fn start(
    runtime: &NodeRuntime,
    outbox: &Outbox,
    replica: &Replica,
    active: &watch::Receiver<Arc<ActiveConfig>>,
    sender: Arc<dyn AlarmSender>,
) {
    let configured = |active: &ActiveConfig| {
        let receivers = active.shared.alarms.receivers.iter();
        let feeds = receivers.flat_map(|receiver| {
            AlarmScope::BOTH.map(|scope| {
                (feed_name(&receiver.name, scope), FeedSettings { to: receiver.clone(), scope })
            })
        });
        feeds.collect::<Vec<_>>()
    };
    let feed = {
        let replica = replica.clone();
        let active = active.clone();
        let cluster = runtime.config.cluster.name.clone();
        move |settings: FeedSettings| ReceiverFeed {
            replica: replica.clone(),
            active: active.clone(),
            cluster: cluster.clone(),
            sender: Arc::clone(&sender),
            to: settings.to,
            scope: settings.scope,
            refresh_at: None,
            refresh_from: Vec::new(),
        }
    };
    runtime.spawn(outbox.clone().run(FeedKind::Receiver, active.clone(), configured, feed));
}
