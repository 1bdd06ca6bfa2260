//! Pushes CDRs to the configured sinks. `feed` moves a sink's cursor, and `connection` writes each
//! batch through the connector for its destination.

mod batch;
mod connection;
mod feed;
mod kafka;
mod postgres;
mod s3;
mod stall;
mod tls;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use holdline_config::SinkConfig;
use holdline_model::{CursorKind, Name};
use holdline_runtime::active_config::ActiveConfig;
use holdline_runtime::{NodeRuntime, Replica};
use tokio::sync::watch;

use self::feed::SinkFeed;
use crate::cursors::Cursors;
use crate::outbox::{FeedKind, Outbox};

pub(crate) fn start(
    runtime: &NodeRuntime,
    outbox: &Outbox,
    replica: &Replica,
    active: &watch::Receiver<Arc<ActiveConfig>>,
) {
    let configured = |active: &ActiveConfig| {
        let sinks = active.shared.sinks.iter();
        sinks.map(|sink| (sink.name.clone(), sink.clone())).collect::<Vec<_>>()
    };
    let feed = {
        let replica = replica.clone();
        let active = active.clone();
        let cluster = runtime.config.cluster.name.clone();
        move |sink: SinkConfig| SinkFeed::new(&replica, active.clone(), cluster.clone(), sink)
    };
    runtime.spawn(outbox.clone().run(FeedKind::Sink, active.clone(), configured, feed));
    runtime.spawn(export_metrics(Cursors::new(replica.clone())));
}

/// Keeps the lag metrics current on every node, so that they do not jump with the leader.
async fn export_metrics(cursors: Cursors) {
    let gauge = |is_sink: bool, name: &Name| match is_sink {
        true => holdline_metrics::sink_lag_seconds(name.to_string()),
        false => holdline_metrics::cdr_consumer_lag_seconds(name.to_string()),
    };
    let mut known = BTreeSet::new();
    loop {
        tokio::time::sleep(METRICS_EVERY).await;
        let mut removed = std::mem::take(&mut known);
        for cursor in cursors.active() {
            let is_sink = cursor.kind == CursorKind::Sink;
            if let Ok(cdrs) = cursors.unread(&cursor, 1).await {
                gauge(is_sink, &cursor.name).set(cursors.lag(&cdrs).as_secs_f64());
            }
            let key = (is_sink, cursor.name);
            removed.remove(&key);
            known.insert(key);
        }
        for (is_sink, name) in removed {
            gauge(is_sink, &name).set(0.0);
        }
    }
}

const METRICS_EVERY: Duration = Duration::from_secs(2);
