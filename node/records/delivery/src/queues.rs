//! The replicated queues of webhooks and status callbacks. Each has two lists: its pending events,
//! and its dead letters.

use std::time::Duration;

use holdline_model::delivery::{Delivery, DeliveryChange, DeliveryCommand, List, Queue, QueueId};
use holdline_model::{Command, Reply};
use holdline_runtime::{Replica, ReplicaError};

/// Reads and changes the queues.
#[derive(Clone, Debug)]
pub struct Queues {
    replica: Replica,
}

impl Queues {
    /// A longer wait raises an alarm. A restart of the endpoint should take less.
    pub const MAX_LAG: Duration = Duration::from_secs(60);

    /// The number of queues that a background task reads at once.
    pub const PAGE: usize = 1_024;

    #[must_use]
    pub const fn new(replica: Replica) -> Self {
        Self { replica }
    }

    /// Returns up to `limit` stored queues that follow `after` in the order of their storage keys. A
    /// webhook has none before its first event.
    pub async fn page(
        &self,
        after: Option<&QueueId>,
        limit: usize,
    ) -> Result<Vec<Queue>, ReplicaError> {
        let from = after.map(|queue| [queue.key(), vec![0]].concat()).unwrap_or_default();
        let page = self.replica.read(move |state| state.scan_keyed::<Queue>(&from, limit)).await?;
        Ok(page.into_iter().map(|(_, queue)| queue).collect())
    }

    pub async fn get(&self, queue: &QueueId) -> Result<Option<Queue>, ReplicaError> {
        let key = queue.key();
        self.replica.read(move |state| state.keyed::<Queue>(&key)).await
    }

    /// Returns up to `limit` records of a list, starting at this number.
    pub async fn scan(
        &self,
        queue: &QueueId,
        list: List,
        from: u64,
        limit: usize,
    ) -> Result<Vec<Delivery>, ReplicaError> {
        let start = queue.key_of(list, from);
        let end = queue.key_of(list, u64::MAX);
        let found = self.replica.read(move |state| state.scan_keyed::<Delivery>(&start, limit));
        let of_list = found.await?.into_iter().filter(|(key, _)| *key <= end);
        Ok(of_list.map(|(_, delivery)| delivery).collect())
    }

    /// Commits a change, and returns the number of records that it has affected.
    pub async fn change(
        &self,
        queue: &QueueId,
        change: DeliveryChange,
    ) -> Result<u32, ReplicaError> {
        let at = self.replica.clock.now();
        let command = DeliveryCommand { queue: queue.clone(), change, at };
        match self.replica.raft.propose(&Command::Delivery(Box::new(command))).await? {
            Reply::Count(count) => Ok(count),
            Reply::Rejected(rejection) => Err(rejection.into()),
            _ => Err(ReplicaError::Undecided),
        }
    }

    /// Returns how long the oldest pending event has been waiting.
    #[must_use]
    pub fn lag(&self, queue: &Queue) -> Duration {
        queue.pending.oldest.map_or(Duration::ZERO, |since| self.replica.clock.now() - since)
    }

    /// Returns each of these deliveries, unless it is no longer pending.
    pub(crate) async fn pending(
        &self,
        queue: &QueueId,
        numbers: Vec<u64>,
    ) -> Result<Vec<Option<Delivery>>, ReplicaError> {
        let queue = queue.clone();
        let read = self.replica.read(move |state| {
            let keys = numbers.into_iter().map(|number| queue.key_of(List::Pending, number));
            keys.map(|key| state.keyed::<Delivery>(&key)).collect::<Result<Vec<_>, _>>()
        });
        read.await
    }
}
