//! Replication to one follower, as a single long-lived stream of appends and responses. A separate
//! gRPC call for each append would cost several times as much as the append.
//!
//! The follower learns of a new commit index up to [`COMMIT_HOLD`] late, so that it applies many
//! entries at once. Only its own apply depends on that index. Meanwhile, appends with entries
//! repeat the old index, and the commit-only append that openraft issues for each new index is
//! withheld.
//!
//! A non-quorum follower (see `delayed_followers`) receives entries in batches: after each append,
//! the stream waits for `non_quorum_delay` and then sends everything that has accumulated.
//!
//! Neither delay applies while the follower waits for a commit index that it has not been sent.
//!
//! The delay after a failed connection is applied here. openraft backs off only when
//! the first append is pulled from it, and that happens only once a connection exists.
//!
//! A new leader's first append leads it straight to the end of the follower's log. If that append is
//! lost, openraft falls back to a binary search, which takes a round trip or two for each doubling
//! of the log. The next stream therefore asks the follower for a sample of its log ([`LogSearch`]).
//!
//! Invariant: a response is passed on only for an append that was sent, because openraft counts it as
//! contact with the follower, on which leases depend. A withheld append that is superseded gets none.

use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use futures::stream::{self, BoxStream, Stream, StreamExt};
use holdline_model::NodeId;
use openraft::errors::{RPCError, Timeout, Unreachable};
use openraft::raft::{AppendEntriesRequest, AppendResult};
use openraft::{OptionalSend, RPCTypes};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Sleep, sleep, timeout};
use tonic::{Status, Streaming};

use crate::clock;
use crate::network::client::{MemberNetwork, failure};
use crate::network::delayed_followers::{Followers, PendingAppends};
use crate::types::{LogId, TypeConfig};
use crate::wire::{Append, AppendOutcome, AppendRejection};

type AppendRequest = AppendEntriesRequest<TypeConfig>;
type AppendOutcomes<'s> = BoxStream<'s, Result<AppendResult<TypeConfig>, RPCError<TypeConfig>>>;

/// The timeout for an append with entries. Heartbeats have their own.
pub(super) const APPEND_TIMEOUT: Duration = Duration::from_secs(1);

/// How long the leader may withhold a new commit index from a follower.
const COMMIT_HOLD: Duration = Duration::from_millis(10);

/// A follower whose last append had more entries than this is catching up, so its next append is
/// not delayed.
const CATCH_UP_ENTRIES: usize = 256;

/// How often a delayed stream checks whether a quorum follower is late.
const POLL_INTERVAL: Duration = Duration::from_millis(8);

/// An index that no log reaches.
const BEYOND_ANY_LOG: u64 = u64::MAX / 2;

/// How far the leader has got in finding the last entry that it shares with a follower.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LogSearch {
    /// openraft knows where to try next.
    Guided,
    /// An append has failed, and openraft has forgotten that.
    Blind,
    Done,
}

impl LogSearch {
    /// Returns the state after a stream has yielded a response, or has failed (`None`).
    const fn after(self, response: Option<&AppendResult<TypeConfig>>) -> Self {
        match (self, response) {
            (Self::Done, _) | (_, Some(Ok(Some(_)))) => Self::Done,
            (_, Some(Ok(None))) => self,
            (_, Some(Err(_))) => Self::Guided,
            (_, None) => Self::Blind,
        }
    }
}

/// Turns an append with entries into one that changes nothing, and that every follower rejects with
/// a sample of its log.
fn request_sample(request: AppendRequest) -> AppendRequest {
    let Some(first) = request.entries.first() else { return request };
    let prev_log_id = Some(LogId::new(first.log_id.leader_id, BEYOND_ANY_LOG));
    AppendRequest { vote: request.vote, prev_log_id, entries: Vec::new(), leader_commit: None }
}

/// Opens the stream. It ends when `input` ends, or when the follower rejects an append or fails to
/// respond in time.
pub(super) fn open<'s, S>(
    link: &'s mut MemberNetwork,
    input: S,
) -> BoxFuture<'s, Result<AppendOutcomes<'s>, RPCError<TypeConfig>>>
where
    S: Stream<Item = AppendRequest> + OptionalSend + Unpin + 'static,
{
    Box::pin(async move {
        link.back_off().await;
        let mut is_blind = link.search == LogSearch::Blind;
        let input = input.map(move |request| {
            if std::mem::take(&mut is_blind) { request_sample(request) } else { request }
        });
        let opened = connect(link, input).await;
        if opened.is_err() {
            link.search = link.search.after(None);
        }
        link.failed_at = opened.as_ref().err().map(|_| clock::now());
        let (responses, pending) = opened?;
        Ok(incoming(link, responses, pending))
    })
}

async fn connect<S>(
    link: &MemberNetwork,
    input: S,
) -> Result<(Streaming<AppendOutcome>, PendingAppends), RPCError<TypeConfig>>
where
    S: Stream<Item = AppendRequest> + OptionalSend + Unpin + 'static,
{
    if link.peers.is_cut(link.target) {
        return Err(RPCError::Unreachable(Unreachable::from_string("the link is cut")));
    }
    let pending = PendingAppends::default();
    let mut client = link.client();
    let outgoing = outgoing(link, input, pending.clone());
    match timeout(APPEND_TIMEOUT, client.appends(outgoing)).await {
        Ok(Ok(response)) => Ok((response.into_inner(), pending)),
        Ok(Err(status)) => Err(failure(&status)),
        Err(_) => Err(late(link)),
    }
}

/// The sending half of an append stream.
struct OutgoingAppends<S> {
    input: S,
    /// A withheld append that carries only a commit index.
    held: Option<AppendRequest>,
    /// The last commit index sent.
    sent_commit: Option<LogId>,
    /// Fires when a newer commit index must be sent.
    due: Option<Pin<Box<Sleep>>>,
    /// Entries were sent on this stream, so more are likely to follow.
    had_entries: bool,
    ended: bool,
    /// The end of the delay that applies if the target is a non-quorum follower.
    delay_until: Option<Instant>,
    /// The highest commit index that the follower has waited for.
    awaited: watch::Receiver<u64>,
}

/// The inputs that decide whether appends to a follower are delayed.
#[derive(Clone, Debug)]
struct AppendDelay {
    followers: Followers,
    target: NodeId,
    hold: Duration,
}

fn outgoing<S>(
    link: &MemberNetwork,
    input: S,
    pending: PendingAppends,
) -> impl Stream<Item = Append> + Send + 'static
where
    S: Stream<Item = AppendRequest> + OptionalSend + Unpin + 'static,
{
    let peers = &link.peers;
    let target = link.target;
    let hold = peers.tuning().non_quorum_delay;
    let delay = AppendDelay { followers: peers.followers().clone(), target, hold };
    let appends = OutgoingAppends::new(input, peers.followers().awaited(target));
    // Boxed because `unfold` moves its state for every append.
    let start = Box::new((appends, peers.downgrade(), delay, pending));
    stream::unfold(start, move |mut all| async move {
        let (state, peers, delay, pending) = &mut *all;
        state.wait_for_batch(delay).await;
        let request = state.next().await?;
        let peers = peers.upgrade()?;
        while peers.pause().is_paused(request.vote.leader_id.term, clock::now()) {
            sleep(peers.tuning().heartbeat).await;
        }
        let now = clock::now();
        let count = request.entries.len();
        pending.push(now, count > 0);
        #[cfg(test)]
        peers.entries_sent().fetch_add(count, std::sync::atomic::Ordering::Relaxed);
        state.delay_until = (1..=CATCH_UP_ENTRIES).contains(&count).then(|| now + delay.hold);
        Some((peers.envelope(target, request), all))
    })
}

impl<S> OutgoingAppends<S> {
    const fn new(input: S, awaited: watch::Receiver<u64>) -> Self {
        let held = None;
        let sent_commit = None;
        let due = None;
        Self {
            input,
            held,
            sent_commit,
            due,
            had_entries: false,
            ended: false,
            delay_until: None,
            awaited,
        }
    }

    fn sent_index(&self) -> u64 {
        self.sent_commit.map_or(0, |id| id.index)
    }

    fn is_awaited(&self) -> bool {
        *self.awaited.borrow() > self.sent_index()
    }

    /// Lets entries accumulate while no quorum depends on this follower. They are then read from
    /// the log in one batch.
    async fn wait_for_batch(&mut self, delay: &AppendDelay) {
        let Some(until) = self.delay_until.take() else { return };
        loop {
            let changed = delay.followers.wait_for_change();
            let now = clock::now();
            let left = until.saturating_duration_since(now);
            if left.is_zero() || self.is_awaited() || !delay.followers.is_delayed(delay.target, now)
            {
                return;
            }
            // No event signals that a quorum follower is late, so poll for it.
            let _ = timeout(left.min(POLL_INTERVAL), changed).await;
        }
    }
}

impl<S: Stream<Item = AppendRequest> + Unpin> OutgoingAppends<S> {
    async fn next(&mut self) -> Option<AppendRequest> {
        let request = self.next_due().await?;
        if request.leader_commit != self.sent_commit {
            self.sent_commit = request.leader_commit;
            self.due = None;
        }
        self.had_entries |= !request.entries.is_empty();
        Some(request)
    }

    async fn next_due(&mut self) -> Option<AppendRequest> {
        while !self.ended {
            let sent = self.sent_index();
            let next = match self.due.as_mut().filter(|_| self.held.is_some()) {
                None => self.input.next().await,
                Some(due) => tokio::select! {
                    biased;
                    next = self.input.next() => next,
                    () = due => break,
                    true = exceeds(&mut self.awaited, sent) => break,
                },
            };
            let Some(mut request) = next else {
                self.ended = true;
                break;
            };
            self.held = None;
            if !self.may_withhold_commit(&request) {
                return Some(request);
            }
            if request.entries.is_empty() {
                self.held = Some(request);
            } else {
                request.leader_commit = self.sent_commit;
                return Some(request);
            }
        }
        self.held.take()
    }

    /// Returns whether the request's commit index may be withheld for now. It may not if the
    /// request's last entry is already committed, because openraft would then have no reason to
    /// send another append.
    fn may_withhold_commit(&mut self, request: &AppendRequest) -> bool {
        let is_last =
            request.entries.last().is_some_and(|entry| Some(entry.log_id) <= request.leader_commit);
        if !self.had_entries || is_last || request.leader_commit == self.sent_commit {
            return false;
        }
        if self.is_awaited() {
            return false;
        }
        let due = self.due.get_or_insert_with(|| Box::pin(sleep(COMMIT_HOLD)));
        // An append with entries carries the index after half the delay, so that a separate append
        // is seldom needed.
        let early = if request.entries.is_empty() { Duration::ZERO } else { COMMIT_HOLD / 2 };
        tokio::time::Instant::now() + early < due.deadline()
    }
}

/// Waits until `awaited` is above `index`. Returns false if it can no longer change.
async fn exceeds(awaited: &mut watch::Receiver<u64>, index: u64) -> bool {
    awaited.wait_for(|awaited| *awaited > index).await.is_ok()
}

fn incoming(
    link: &mut MemberNetwork,
    responses: Streaming<AppendOutcome>,
    pending: PendingAppends,
) -> AppendOutcomes<'_> {
    let open = link.peers.followers().opened(link.target, &pending);
    let start = Some(Box::new((link, responses, pending, open)));
    Box::pin(stream::unfold(start, move |state| async move {
        let mut state = state?;
        let (link, responses, pending, _open) = &mut *state;
        let outcome = next_response(link, responses, pending).await.transpose()?;
        link.search = link.search.after(outcome.as_ref().ok());
        let goes_on = matches!(outcome, Ok(Ok(_)));
        Some((outcome, goes_on.then_some(state)))
    }))
}

/// Returns the next response, or `None` if the stream ended cleanly.
async fn next_response(
    link: &MemberNetwork,
    responses: &mut Streaming<AppendOutcome>,
    pending: &PendingAppends,
) -> Result<Option<AppendResult<TypeConfig>>, RPCError<TypeConfig>> {
    loop {
        let waited = timeout(APPEND_TIMEOUT, responses.message()).await;
        if link.peers.is_cut(link.target) {
            return Err(RPCError::Unreachable(Unreachable::from_string("the link is cut")));
        }
        #[cfg(test)]
        if waited.is_ok() && link.peers.is_lossy().load(std::sync::atomic::Ordering::Relaxed) {
            return Err(RPCError::Unreachable(Unreachable::from_string("the response is lost")));
        }
        match waited {
            Ok(Ok(response)) => {
                link.peers.followers().acknowledged(link.target, pending, clock::now());
                #[cfg(test)]
                if matches!(response, Some(Ok(_)))
                    && link.peers.ignores_acks().load(std::sync::atomic::Ordering::Relaxed)
                {
                    continue;
                }
                return Ok(response.map(|outcome| outcome.map_err(Into::into)));
            }
            Ok(Err(status)) => return Err(failure(&status)),
            // An idle stream is not an error. Fail only if an append has gone unacknowledged for
            // too long.
            Err(_) => {
                let oldest = pending.oldest();
                if oldest.is_some_and(|sent| clock::now().duration_since(sent) >= APPEND_TIMEOUT) {
                    return Err(late(link));
                }
            }
        }
    }
}

fn late(link: &MemberNetwork) -> RPCError<TypeConfig> {
    RPCError::Timeout(Timeout {
        action: RPCTypes::AppendEntries,
        id: link.peers.node(),
        target: link.target,
        timeout: APPEND_TIMEOUT,
    })
}

/// Serves the follower's side: passes appends to openraft and returns its responses in order. The
/// first rejected message ends the stream.
pub(crate) fn serve(
    raft: &crate::RaftInstance,
    open: impl Fn(Append) -> Result<AppendRequest, Status> + Send + 'static,
    incoming: Streaming<Append>,
) -> BoxStream<'static, Result<AppendOutcome, Status>> {
    let rejected = Arc::new(Mutex::new(None));
    let slot = Arc::clone(&rejected);
    let requests = stream::unfold(Some((incoming, open, slot)), |state| async move {
        let (mut incoming, open, slot) = state?;
        let rejection = match incoming.message().await {
            Ok(Some(message)) => match open(message) {
                Ok(request) => return Some((request, Some((incoming, open, slot)))),
                Err(status) => Some(status),
            },
            Ok(None) | Err(_) => None,
        };
        *slot.lock() = rejection;
        None
    });
    let outcomes = raft.stream_append(requests).map(|outcome| match outcome {
        Ok(result) => Ok(result.map_err(AppendRejection::from)),
        Err(error) => Err(Status::unavailable(format!("the node is stopping: {error}"))),
    });
    let rejection = stream::once(async move {
        let rejection = rejected.lock().take();
        rejection.map(Err)
    });
    outcomes.chain(rejection.filter_map(std::future::ready)).boxed()
}

#[cfg(test)]
mod tests {
    use futures::channel::mpsc;
    use openraft::EntryPayload;
    use openraft::entry::RaftEntry;
    use openraft::impls::leader_id_adv::LeaderId;

    use super::*;
    use crate::types::{LogEntry, Vote};

    fn log_id(index: u64) -> LogId {
        LogId::new(LeaderId { term: 1, node_id: NodeId(1) }, index)
    }

    fn request(entries: u64, commit: u64) -> AppendRequest {
        let entries = (0..entries).map(|at| LogEntry::new(log_id(10 + at), EntryPayload::Blank));
        AppendEntriesRequest {
            vote: Vote::new_committed(1, NodeId(1)),
            prev_log_id: None,
            entries: entries.collect(),
            leader_commit: Some(log_id(commit)),
        }
    }

    fn start() -> (
        mpsc::UnboundedSender<AppendRequest>,
        OutgoingAppends<mpsc::UnboundedReceiver<AppendRequest>>,
    ) {
        let (to, input) = mpsc::unbounded();
        (to, OutgoingAppends::new(input, watch::channel(0).1))
    }

    fn commit(request: &AppendRequest) -> u64 {
        request.leader_commit.map_or(0, |id| id.index)
    }

    #[tokio::test(start_paused = true)]
    async fn commit_indexes_are_batched_while_entries_flow() {
        let (to, mut outgoing) = start();
        let mut sent_commit = Vec::new();
        for index in 1..=9 {
            if index > 1 {
                to.unbounded_send(request(0, index)).unwrap();
            }
            to.unbounded_send(request(1, index)).unwrap();
            let sent = outgoing.next().await.unwrap();
            assert_eq!(sent.entries.len(), 1, "the commit-only append is dropped");
            sent_commit.push(commit(&sent));
            tokio::time::advance(COMMIT_HOLD / 5).await;
        }
        assert_eq!(sent_commit, [1, 1, 1, 1, 5, 5, 5, 5, 9]);
    }

    #[tokio::test(start_paused = true)]
    async fn fully_committed_entries_carry_the_commit_index() {
        let (to, mut outgoing) = start();
        for index in [1, 10] {
            to.unbounded_send(request(1, index)).unwrap();
            assert_eq!(commit(&outgoing.next().await.unwrap()), index);
        }
    }

    #[tokio::test]
    async fn a_commit_index_is_sent_alone_when_no_entries_follow() {
        let (to, mut outgoing) = start();
        to.unbounded_send(request(1, 1)).unwrap();
        to.unbounded_send(request(0, 2)).unwrap();
        assert_eq!(commit(&outgoing.next().await.unwrap()), 1);
        let at_once = futures::FutureExt::now_or_never(outgoing.next());
        assert!(at_once.is_none());
        assert_eq!(commit(&outgoing.next().await.unwrap()), 2);
        to.unbounded_send(request(0, 3)).unwrap();
        drop(to);
        assert_eq!(
            commit(&outgoing.next().await.unwrap()),
            3,
            "it is sent immediately when the input ends"
        );
        assert!(outgoing.next().await.is_none());
    }

    /// Returns the delay state for node 3 of three. Node 1 leads, and sent node 2 an append `ago`
    /// that is still unacknowledged.
    fn delay(ago: Duration) -> (AppendDelay, impl Sized) {
        let followers = Followers::default();
        followers.lead(NodeId(1), &(1..=3).map(NodeId).collect());
        let quorum = PendingAppends::default();
        let delayed = PendingAppends::default();
        let open = [(2, &quorum), (3, &delayed)]
            .map(|(id, appends)| followers.opened(NodeId(id), appends));
        quorum.push(clock::now().checked_sub(ago).unwrap(), true);
        (AppendDelay { followers, target: NodeId(3), hold: Duration::from_secs(60) }, open)
    }

    #[tokio::test]
    async fn a_non_quorum_follower_is_delayed_until_a_quorum_follower_is_late_or_gone() {
        let (_to, mut outgoing) = start();
        let minute = Duration::from_secs(60);
        let (late, _open) = delay(Duration::from_secs(1));
        outgoing.delay_until = Some(clock::now() + minute);
        outgoing.wait_for_batch(&late).await;
        let (on_time, open) = delay(Duration::ZERO);
        outgoing.delay_until = Some(clock::now() + minute);
        let wait_for_batch = outgoing.wait_for_batch(&on_time);
        tokio::pin!(wait_for_batch);
        assert!(futures::poll!(&mut wait_for_batch).is_pending());
        drop(open);
        wait_for_batch.await;
    }

    #[tokio::test(start_paused = true)]
    async fn nothing_is_delayed_until_an_awaited_commit_index_is_sent() {
        let (to, mut outgoing) = start();
        let (delay, _open) = delay(Duration::ZERO);
        outgoing.awaited = delay.followers.awaited(delay.target);
        to.unbounded_send(request(1, 1)).unwrap();
        to.unbounded_send(request(0, 2)).unwrap();
        assert_eq!(commit(&outgoing.next().await.unwrap()), 1);
        let began = tokio::time::Instant::now();
        let flush = async { delay.followers.flush(delay.target, 3) };
        let (held, ()) = futures::future::join(outgoing.next(), flush).await;
        assert_eq!(commit(&held.unwrap()), 2);
        outgoing.delay_until = Some(clock::now() + delay.hold);
        outgoing.wait_for_batch(&delay).await;
        to.unbounded_send(request(1, 3)).unwrap();
        assert_eq!(commit(&outgoing.next().await.unwrap()), 3);
        assert_eq!(began.elapsed(), Duration::ZERO);
        to.unbounded_send(request(1, 4)).unwrap();
        assert_eq!(commit(&outgoing.next().await.unwrap()), 3, "4 is not awaited");
    }

    #[tokio::test]
    async fn the_first_append_is_sent_immediately() {
        let (to, mut outgoing) = start();
        to.unbounded_send(request(0, 7)).unwrap();
        let first = outgoing.next();
        let at_once = futures::FutureExt::now_or_never(first).flatten();
        assert_eq!(at_once.map(|request| commit(&request)), Some(7));
    }
}
