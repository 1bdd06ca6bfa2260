//! Exports the metrics of the queues on every node, and proposes the expiry of old records on the
//! leader.
//!
//! Each round reads the queues of the document's webhooks and one page of all queues, so its cost does
//! not depend on the number of tenants. The queues of tenants share one label.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use holdline_model::delivery::{DeliveryChange, MAX_PER_COMMAND, Queue, QueueId};
use holdline_runtime::Replica;
use holdline_runtime::active_config::ActiveConfig;
use tokio::sync::watch;
use tracing::warn;

use crate::queues::Queues;

/// The `name` in the metrics of all queues that belong to tenants.
const TENANTS: &str = "(tenants)";

/// Returns the `name` in the metrics of a queue.
pub(super) fn label(queue: &QueueId) -> String {
    if queue.tenant().is_some() { TENANTS.to_owned() } else { queue.name().to_string() }
}

pub(super) struct Maintenance {
    replica: Replica,
    queues: Queues,
    active: watch::Receiver<Arc<ActiveConfig>>,
    /// The last queue that the current pass over all queues has read.
    after: Option<QueueId>,
    /// The longest lag and the number of dead letters of the tenants' queues in this pass, by kind.
    totals: BTreeMap<&'static str, (Duration, u32)>,
    /// The [`Queue::lost`] of the tenants' queues that have lost events, in this pass and the last.
    lost: BTreeMap<QueueId, u64>,
    lost_before: BTreeMap<QueueId, u64>,
}

impl Maintenance {
    pub(super) fn new(replica: Replica, active: watch::Receiver<Arc<ActiveConfig>>) -> Self {
        Self {
            queues: Queues::new(replica.clone()),
            replica,
            active,
            after: None,
            totals: BTreeMap::new(),
            lost: BTreeMap::new(),
            lost_before: BTreeMap::new(),
        }
    }

    pub(super) async fn run(mut self) {
        loop {
            tokio::time::sleep(MAINTAIN_EVERY).await;
            let document = Arc::clone(&self.active.borrow().shared);
            for webhook in &document.webhooks {
                let id = QueueId::Webhook(webhook.filter.name.clone());
                if let Ok(Some(queue)) = self.queues.get(&id).await {
                    self.export(&queue);
                }
            }
            let Ok(page) = self.queues.page(self.after.as_ref(), Queues::PAGE).await else {
                continue;
            };
            let is_leader = self.replica.raft.leadership().borrow().is_me;
            for queue in &page {
                self.export(queue);
                if is_leader && queue.needs_expiry(self.replica.clock.now()) {
                    self.expire(&queue.id).await;
                }
            }
            let last = page.last().filter(|_| page.len() == Queues::PAGE);
            self.after = last.map(|queue| queue.id.clone());
            if self.after.is_none() {
                self.finish_pass();
            }
        }
    }

    async fn expire(&self, queue: &QueueId) {
        let mut count = 0;
        for _ in 0..MAX_EXPIRY_COMMANDS {
            let expired = self.queues.change(queue, DeliveryChange::Expire).await;
            let expired = expired.unwrap_or(0);
            count += expired;
            if (expired as usize) < MAX_PER_COMMAND {
                break;
            }
        }
        if count > 0 {
            warn!(
                event = "webhook.events_expired", kind = queue.kind(), name = %queue.name(), count,
                "undelivered events became dead letters, or old dead letters were removed"
            );
        }
    }

    /// Exports the metrics of a webhook of the document, or adds a tenant's queue to the totals.
    fn export(&mut self, queue: &Queue) {
        let Queue { id, dead, lost, .. } = queue;
        let kind = id.kind();
        let lag = self.queues.lag(queue);
        let lost_total = holdline_metrics::webhook_events_lost_total(kind, label(id));
        if id.tenant().is_none() {
            set_gauges(kind, &label(id), lag, dead.len);
            lost_total.absolute(*lost);
            return;
        }
        let (longest, dead_letters) = self.totals.entry(kind).or_default();
        *longest = lag.max(*longest);
        *dead_letters = dead_letters.saturating_add(dead.len);
        if *lost > 0 {
            let counted = self.lost_before.get(id).copied().unwrap_or(0);
            lost_total.increment(lost.saturating_sub(counted));
            self.lost.insert(id.clone(), *lost);
        }
    }

    fn finish_pass(&mut self) {
        for (kind, total) in &mut self.totals {
            let (lag, dead_letters) = std::mem::take(total);
            set_gauges(kind, TENANTS, lag, dead_letters);
        }
        self.lost_before = std::mem::take(&mut self.lost);
    }
}

fn set_gauges(kind: &'static str, name: &str, lag: Duration, dead_letters: u32) {
    holdline_metrics::webhook_lag_seconds(kind, name.to_owned()).set(lag.as_secs_f64());
    holdline_metrics::webhook_dead_letters(kind, name.to_owned()).set(f64::from(dead_letters));
}

const MAINTAIN_EVERY: Duration = Duration::from_secs(2);

/// The most commands that one queue gets in each round, which leaves the log to calls.
const MAX_EXPIRY_COMMANDS: usize = 4;
