//! Delivers committed records to the outside: CDRs to sinks, events to webhooks and status callbacks,
//! and alarms to their receivers.
//!
//! | module | purpose |
//! |---|---|
//! | `sinks` | the feed of CDRs, and the connectors for PostgreSQL, S3, HTTPS and Kafka |
//! | `webhooks` | the feed of events for each webhook, and for each tenant's status callbacks |
//! | [`receivers`] | the feed of alarm notifications |
//! | `outbox` | the loop that runs every feed, on the leader only |
//! | `cursors` | how far each sink and consumer has read the CDRs |
//! | `queues` | the pending events and dead letters of webhooks and status callbacks |
//! | `files` | the CA certificates and signing keys that a destination names |
//!
//! Invariant: delivery is at least once. A record waits in the replicated state until its
//! destination has accepted it, so a new leader continues where the last commit ended.

mod cursors;
mod files;
mod outbox;
mod queues;
pub mod receivers;
mod sinks;
mod webhooks;

use std::sync::Arc;

use holdline_runtime::active_config::ActiveConfig;
use holdline_runtime::auth_tokens::AuthTokens;
use holdline_runtime::{NodeRuntime, Replica};
use tokio::sync::watch;

pub use cursors::Cursors;
pub use files::webhook_files;
pub use outbox::{DeliveryState, FeedKind, Outbox};
pub use queues::Queues;

/// Starts the tasks, which deliver whenever this node is the leader.
pub fn start(
    runtime: &NodeRuntime,
    replica: &Replica,
    config: &watch::Receiver<Arc<ActiveConfig>>,
    auth_tokens: &AuthTokens,
    alarm_sender: Arc<dyn receivers::AlarmSender>,
) -> Outbox {
    let outbox = Outbox::new(replica.clone(), config.clone());
    sinks::start(runtime, &outbox, replica, config);
    webhooks::start(runtime, &outbox, replica, config, auth_tokens);
    receivers::start(runtime, &outbox, replica, config, alarm_sender);
    outbox
}
