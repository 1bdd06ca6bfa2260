//! The feeds of the queues that belong to tenants: their status callbacks, and the webhooks of rows.
//!
//! A feed starts when apply announces a record, and ends once its queue has been empty for a while. An
//! idle queue therefore has no task and no timer.
//!
//! Invariant: a queue with pending records has a feed, unless its webhook no longer exists.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use holdline_config::WebhookConfig;
use holdline_model::delivery::QueueId;
use holdline_runtime::ReplicaError;
use holdline_runtime::active_config::ActiveConfig;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep};
use tokio_util::task::AbortOnDropHandle;

use super::courier::{NodeCourier, Sender, TenantSender};
use super::feed::DeliveryFeed;
use crate::outbox::{FeedKind, Outbox};
use crate::queues::Queues;

/// The feeds of one term of leadership. Dropping it ends them.
pub(super) struct TenantFeeds {
    term: u64,
    outbox: Outbox,
    queues: Queues,
    sender: Arc<TenantSender>,
    active: watch::Receiver<Arc<ActiveConfig>>,
    busy: Mutex<BTreeMap<QueueId, BusyQueue>>,
    /// Notified when announcements may have been missed.
    missed: Notify,
}

/// A queue that has pending records, or recently had some.
struct BusyQueue {
    queued: Arc<Notify>,
    announced_at: Instant,
    /// The settings with which the feed of a webhook was started.
    webhook: Option<WebhookConfig>,
    /// `None` while the active configuration lacks the webhook.
    task: Option<AbortOnDropHandle<()>>,
}

impl TenantFeeds {
    pub(super) fn new(
        term: u64,
        outbox: Outbox,
        queues: Queues,
        sender: Arc<TenantSender>,
        active: watch::Receiver<Arc<ActiveConfig>>,
    ) -> Self {
        Self { term, outbox, queues, sender, active, busy: Mutex::default(), missed: Notify::new() }
    }

    /// Keeps the feeds in step with the queues and the rows. It never returns.
    pub(super) async fn run(&self) {
        tokio::join!(self.find_queues(), self.follow_rows(), self.end_idle_feeds());
    }

    /// Wakes the feed of a queue that has new records, or starts it.
    pub(super) fn wake(&self, id: &QueueId) {
        let mut busy = self.busy.lock();
        let queue = busy.entry(id.clone()).or_insert_with(|| BusyQueue {
            queued: Arc::default(),
            announced_at: Instant::now(),
            webhook: None,
            task: None,
        });
        queue.announced_at = Instant::now();
        queue.queued.notify_one();
        if queue.task.is_none() {
            self.start(id, queue, &self.active_config());
        }
    }

    /// Wakes the feeds of all queues that have pending records.
    pub(super) fn wake_all(&self) {
        self.missed.notify_one();
    }

    fn active_config(&self) -> Arc<ActiveConfig> {
        Arc::clone(&self.active.borrow())
    }

    /// Starts the feed of a queue with the active settings, in place of any that is running.
    fn start(&self, id: &QueueId, queue: &mut BusyQueue, active: &ActiveConfig) {
        queue.task = None;
        let kind = match id {
            QueueId::Callbacks(_) => FeedKind::Callbacks,
            QueueId::Webhook(name) => {
                queue.webhook = active.tenants.webhook(name).cloned();
                if queue.webhook.is_none() {
                    return;
                }
                FeedKind::Webhook
            }
        };
        let sender = Sender::tenant(Arc::clone(&self.sender), queue.webhook.clone());
        let courier = NodeCourier { queues: self.queues.clone(), queue: id.clone(), sender };
        let feed = DeliveryFeed::new(id.clone(), Arc::new(courier), Arc::clone(&queue.queued));
        let (task, _state) = self.outbox.spawn(self.term, kind, id.name().clone(), feed);
        queue.task = Some(task);
    }

    /// Scans the queues at the start of the term, and whenever announcements were missed.
    async fn find_queues(&self) {
        loop {
            self.missed.notified().await;
            while self.scan().await.is_err() {
                sleep(SCAN_PAUSE).await;
            }
            sleep(SCAN_PAUSE).await;
        }
    }

    async fn scan(&self) -> Result<(), ReplicaError> {
        let mut after = None;
        loop {
            let page = self.queues.page(after.as_ref(), Queues::PAGE).await?;
            for queue in &page {
                if queue.pending.len > 0 && queue.id.tenant().is_some() {
                    self.wake(&queue.id);
                }
            }
            if page.len() < Queues::PAGE {
                return Ok(());
            }
            after = page.last().map(|queue| queue.id.clone());
        }
    }

    /// Restarts the feeds of the webhooks that have changed, and no others.
    async fn follow_rows(&self) {
        let mut changes = self.active.clone();
        while changes.changed().await.is_ok() {
            self.restart_changed();
            // A burst of changes to rows costs one pass over the busy queues.
            sleep(FOLLOW_PAUSE).await;
        }
    }

    fn restart_changed(&self) {
        let active = self.active_config();
        for (id, queue) in self.busy.lock().iter_mut() {
            if let QueueId::Webhook(name) = id
                && active.tenants.webhook(name) != queue.webhook.as_ref()
            {
                self.start(id, queue, &active);
            }
        }
    }

    async fn end_idle_feeds(&self) {
        let is_quiet = |queue: &BusyQueue| queue.announced_at.elapsed() >= IDLE_AFTER;
        loop {
            sleep(IDLE_AFTER).await;
            let quiet: Vec<QueueId> = (self.busy.lock().iter())
                .filter(|(_, queue)| is_quiet(queue))
                .map(|(id, _)| id.clone())
                .collect();
            for id in quiet {
                let Ok(stored) = self.queues.get(&id).await else { continue };
                let is_empty = stored.is_none_or(|queue| queue.pending.len == 0);
                let mut busy = self.busy.lock();
                // A record may have been announced during the read.
                if is_empty && busy.get(&id).is_some_and(is_quiet) {
                    busy.remove(&id);
                }
            }
        }
    }
}

/// How long a feed outlasts the last announcement of its queue, at least.
const IDLE_AFTER: Duration = Duration::from_secs(30);

/// The shortest interval between two scans of all queues.
const SCAN_PAUSE: Duration = Duration::from_secs(1);

const FOLLOW_PAUSE: Duration = Duration::from_millis(100);
