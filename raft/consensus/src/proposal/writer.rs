//! The proposal writer: collects queued proposals into batches and commits several batches
//! concurrently.

use std::num::NonZeroUsize;
use std::pin::pin;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use holdline_model::limits;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::proposal::UnknownOutcome;
use crate::proposal::queue::PendingProposal;

/// The number of batches that a node may have in flight.
pub(super) const MAX_WRITES: NonZeroUsize = NonZeroUsize::new(64).expect("it is not zero");

/// The minimum time between the starts of overlapping writes. With [`MAX_WRITES`] in
/// flight, this covers a commit that takes two transoceanic round trips.
const SPACING: Duration = Duration::from_millis(4);

pub(super) struct ProposalWriter {
    /// The maximum number of writes in flight.
    writes: NonZeroUsize,
    /// When the last write started.
    began: Instant,
    /// A proposal that was taken from the queue but is not in a batch yet.
    next: Option<PendingProposal>,
}

impl ProposalWriter {
    pub(super) fn new(writes: NonZeroUsize) -> Self {
        Self { writes, began: Instant::now(), next: None }
    }

    /// Passes each batch to `write`, whose future must complete the proposals.
    pub(super) async fn run<F: Future<Output = ()>>(
        mut self,
        mut waiting: mpsc::Receiver<PendingProposal>,
        write: impl Fn(Vec<PendingProposal>) -> F,
        cancel: CancellationToken,
    ) {
        let mut writes = FuturesUnordered::new();
        let mut cancelled = pin!(cancel.cancelled());
        loop {
            let in_flight = writes.len();
            let may_begin = writes.len() < self.writes.get();
            tokio::select! {
                biased;
                () = &mut cancelled => break,
                Some(()) = writes.next() => {}
                batch = self.batch(&mut waiting, in_flight), if may_begin => match batch {
                    Some(batch) => writes.push(write(batch)),
                    None => break,
                },
            }
        }
        waiting.close();
        for pending in self.next.into_iter().chain(std::iter::from_fn(|| waiting.try_recv().ok())) {
            pending.complete(Err(UnknownOutcome::Stopped)).await;
        }
        while writes.next().await.is_some() {}
    }

    /// Returns the next batch once it may be written, or `None` when the queue is closed.
    /// Cancel-safe.
    async fn batch(
        &mut self,
        waiting: &mut mpsc::Receiver<PendingProposal>,
        in_flight: usize,
    ) -> Option<Vec<PendingProposal>> {
        if self.next.is_none() {
            self.next = Some(waiting.recv().await?);
        }
        let free_at = self.began + SPACING;
        // When the last write completes, `run` cancels this wait and calls again.
        if in_flight > 0 && Instant::now() < free_at {
            tokio::time::sleep_until(free_at).await;
        }
        let first = self.next.take()?;
        let batch = self.collect(first, waiting);
        self.began = Instant::now();
        Some(batch)
    }

    /// Takes as many queued proposals as fit into one entry.
    fn collect(
        &mut self,
        first: PendingProposal,
        waiting: &mut mpsc::Receiver<PendingProposal>,
    ) -> Vec<PendingProposal> {
        let mut bytes = first.command.len();
        let mut batch = vec![first];
        while batch.len() < limits::MAX_BATCH_COMMANDS {
            let Ok(pending) = waiting.try_recv() else { break };
            bytes += pending.command.len();
            if bytes > limits::MAX_BATCH_BYTES {
                self.next = Some(pending);
                break;
            }
            batch.push(pending);
        }
        batch
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use tokio::time::{sleep, sleep_until};

    use super::*;
    use crate::{ReplyTo, clock};

    /// Submits a proposal at each time, and returns the start and size of each write. All times are
    /// in milliseconds.
    async fn writes(arrivals: &[u64], commit: u64, max_writes: usize) -> Vec<(u128, usize)> {
        let start = Instant::now();
        let writes = RefCell::new(Vec::new());
        let (queue, waiting) = mpsc::channel(arrivals.len());
        let submit = async move {
            for &id in arrivals {
                sleep_until(start + Duration::from_millis(id)).await;
                let reply_to = ReplyTo { token: id, to: mpsc::channel(1).0 };
                let command = bytes::Bytes::new();
                let submitted = clock::now();
                let term = None;
                let deadline = submitted;
                let proposal = PendingProposal {
                    id,
                    command,
                    is_traffic: true,
                    term,
                    reply_to,
                    submitted,
                    deadline,
                };
                queue.try_send(proposal).unwrap();
            }
        };
        let write = |batch: Vec<PendingProposal>| {
            writes.borrow_mut().push((start.elapsed().as_millis(), batch.len()));
            sleep(Duration::from_millis(commit))
        };
        let writer = ProposalWriter::new(NonZeroUsize::new(max_writes).unwrap());
        tokio::join!(submit, writer.run(waiting, write, CancellationToken::new()));
        writes.into_inner()
    }

    #[tokio::test(start_paused = true)]
    async fn an_idle_writer_adds_no_delay() {
        assert_eq!(writes(&[0, 2, 4], 1, 64).await, [(0, 1), (2, 1), (4, 1)]);
    }

    #[tokio::test(start_paused = true)]
    async fn proposals_that_arrive_during_a_write_share_the_next() {
        assert_eq!(writes(&[0, 1, 2], 3, 64).await, [(0, 1), (3, 2)]);
    }

    #[tokio::test(start_paused = true)]
    async fn slow_writes_overlap_up_to_the_limit() {
        assert_eq!(writes(&[0, 1, 2, 5, 50], 100, 2).await, [(0, 1), (4, 2), (100, 2)]);
    }
}
