//! Replication: one stream of appends to a follower, and its answers, for as long as it leads to
//! something. A call for each append would cost several times as much as the append itself.
//!
//! A follower hears that the commit index has moved up to [`COMMIT_HOLD`] later, and so applies many entries at once:
//! nobody waits for that but its own apply. Meanwhile appends with entries repeat the index that it knows, and the one
//! without entries, for which openraft asks as soon as the index moves, is held back.
//!
//! A follower that no majority waits for (see `spare`) is not sent entries one by one: after each
//! append the stream rests for `non_quorum_delay`, and takes what has come meanwhile together.
//!
//! A follower that could not be reached is left alone for a moment (`reconnect`), here: openraft waits only
//! when it is asked for the first append, and that is asked for only over a connection.
//!
//! Invariant: an answer is passed on only for something that was sent; one that was held back and
//! overtaken has none of its own.

use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use futures::stream::{self, BoxStream, Stream, StreamExt};
use holdline_model::NodeId;
use openraft::errors::{RPCError, Timeout, Unreachable};
use openraft::raft::{AppendEntriesRequest, StreamAppendResult};
use openraft::{OptionalSend, RPCTypes};
use tokio::time::{Sleep, sleep, timeout};
use tonic::{Status, Streaming};

use crate::clock;
use crate::network::client::{MemberNetwork, failure};
use crate::network::delayed_followers::{Followers, UnansweredAppends};
use crate::network::wire::{Append, AppendOutcome};
use crate::types::{LogId, TypeConfig};

type AppendRequest = AppendEntriesRequest<TypeConfig>;
type AppendResult = Result<StreamAppendResult<TypeConfig>, RPCError<TypeConfig>>;
type AppendOutcomes<'s> = BoxStream<'s, AppendResult>;

/// How long a move of the commit index is kept from a follower.
const COMMIT_HOLD: Duration = Duration::from_millis(10);

/// A follower that was just sent more entries than this has some catching up to do: no rest for it.
const REST_AFTER: usize = 256;

/// How often a resting stream looks whether a prompt follower is late.
const LOOK_EVERY: Duration = Duration::from_millis(8);

/// Opens the stream. It ends when `input` does, when the follower refuses something, or when it
/// does not answer in time.
pub(super) fn open<'s, S>(
    link: &'s mut MemberNetwork,
    input: S,
) -> BoxFuture<'s, Result<AppendOutcomes<'s>, RPCError<TypeConfig>>>
where
    S: Stream<Item = AppendRequest> + OptionalSend + Unpin + 'static,
{
    Box::pin(async move {
        link.rest_after_failure().await;
        let opened = connect(link, input).await;
        link.failed_at = opened.as_ref().err().map(|_| clock::now());
        let (answers, unanswered) = opened?;
        let limit = link.peers.tuning().append_timeout;
        Ok(incoming(link, answers, unanswered, limit))
    })
}

async fn connect<S>(
    link: &MemberNetwork,
    input: S,
) -> Result<(Streaming<AppendOutcome>, UnansweredAppends), RPCError<TypeConfig>>
where
    S: Stream<Item = AppendRequest> + OptionalSend + Unpin + 'static,
{
    if link.peers.is_cut(link.target) {
        return Err(RPCError::Unreachable(Unreachable::from_string("the link is cut")));
    }
    let unanswered = UnansweredAppends::default();
    let mut client = link.client();
    let outgoing = outgoing(link, input, unanswered.clone());
    let limit = link.peers.tuning().append_timeout;
    match timeout(limit, client.appends(outgoing)).await {
        Ok(Ok(answer)) => Ok((answer.into_inner(), unanswered)),
        Ok(Err(status)) => Err(failure(&status)),
        Err(_) => Err(late(link, limit)),
    }
}

/// What is sent.
struct OutgoingAppends<S> {
    input: S,
    /// It has no entries.
    held: Option<AppendRequest>,
    /// The commit index that was sent last.
    told: Option<LogId>,
    /// Ends when a newer one has to be sent.
    due: Option<Pin<Box<Sleep>>>,
    /// Entries were sent on this stream, so more are likely to follow.
    had_entries: bool,
    ended: bool,
    /// Until when more entries are waited for, if the follower is spare then.
    rest_until: Option<Instant>,
}

/// What decides when a follower is sent entries.
#[derive(Clone, Debug)]
struct AppendPace {
    followers: Followers,
    target: NodeId,
    hold: Duration,
}

fn outgoing<S>(
    link: &MemberNetwork,
    input: S,
    unanswered: UnansweredAppends,
) -> impl Stream<Item = Append> + Send + 'static
where
    S: Stream<Item = AppendRequest> + OptionalSend + Unpin + 'static,
{
    let (peers, target) = (link.peers.clone(), link.target);
    let hold = peers.tuning().non_quorum_delay;
    let pace = AppendPace { followers: peers.followers().clone(), target, hold };
    // Boxed: it is moved with each append.
    let start = Box::new((OutgoingAppends::new(input), peers, pace, unanswered));
    stream::unfold(start, move |mut all| async move {
        let (state, peers, pace, unanswered) = &mut *all;
        state.rest(pace).await;
        let request = state.next().await?;
        let (now, count) = (clock::now(), request.entries.len());
        unanswered.push(now, count > 0);
        state.rest_until = (1..=REST_AFTER).contains(&count).then(|| now + pace.hold);
        Some((peers.envelope(target, request), all))
    })
}

impl<S> OutgoingAppends<S> {
    const fn new(input: S) -> Self {
        let (held, told, due) = (None, None, None);
        Self { input, held, told, due, had_entries: false, ended: false, rest_until: None }
    }

    /// Lets entries come together while nobody waits for this follower. What comes meanwhile is read
    /// from the log in one go.
    async fn rest(&mut self, pace: &AppendPace) {
        let Some(until) = self.rest_until.take() else { return };
        loop {
            let now = clock::now();
            let left = until.saturating_duration_since(now);
            if left.is_zero() {
                return;
            }
            if !pace.followers.is_spare(pace.target, now) {
                holdline_metrics::raft_appends_expedited_total().increment(1);
                return;
            }
            // That a prompt follower is late is nothing that happens, so it has to be looked for.
            let _ = timeout(left.min(LOOK_EVERY), pace.followers.hurried()).await;
        }
    }
}

impl<S: Stream<Item = AppendRequest> + Unpin> OutgoingAppends<S> {
    async fn next(&mut self) -> Option<AppendRequest> {
        let request = self.next_due().await?;
        if request.leader_commit != self.told {
            (self.told, self.due) = (request.leader_commit, None);
        }
        self.had_entries |= !request.entries.is_empty();
        Some(request)
    }

    async fn next_due(&mut self) -> Option<AppendRequest> {
        while !self.ended {
            let next = match self.due.as_mut().filter(|_| self.held.is_some()) {
                None => self.input.next().await,
                Some(due) => tokio::select! {
                    biased;
                    next = self.input.next() => next,
                    () = due => break,
                },
            };
            let Some(mut request) = next else {
                self.ended = true;
                break;
            };
            self.held = None;
            if !self.may_keep_commit(&request) {
                return Some(request);
            }
            if request.entries.is_empty() {
                self.held = Some(request);
            } else {
                request.leader_commit = self.told;
                return Some(request);
            }
        }
        self.held.take()
    }

    /// Whether the follower may hear of this commit index later. Of an append with entries only if the last of them is
    /// not committed: when it is, openraft asks for another append.
    fn may_keep_commit(&mut self, request: &AppendRequest) -> bool {
        let is_last =
            request.entries.last().is_some_and(|it| Some(it.log_id) <= request.leader_commit);
        if !self.had_entries || is_last || request.leader_commit == self.told {
            return false;
        }
        let due = self.due.get_or_insert_with(|| Box::pin(sleep(COMMIT_HOLD)));
        // Entries tell it early, so that they seldom leave it to an append of its own.
        let early = if request.entries.is_empty() { Duration::ZERO } else { COMMIT_HOLD / 2 };
        tokio::time::Instant::now() + early < due.deadline()
    }
}

fn incoming(
    link: &MemberNetwork,
    answers: Streaming<AppendOutcome>,
    unanswered: UnansweredAppends,
    limit: Duration,
) -> AppendOutcomes<'_> {
    let open = link.peers.followers().opened(link.target, &unanswered);
    let start = Some(Box::new((answers, unanswered, open)));
    Box::pin(stream::unfold(start, move |state| async move {
        let mut state = state?;
        let (answers, unanswered, _open) = &mut *state;
        let outcome = answer(link, answers, unanswered, limit).await.transpose()?;
        let goes_on = matches!(outcome, Ok(Ok(_)));
        Some((outcome, goes_on.then_some(state)))
    }))
}

/// The next answer; nothing if the stream has ended in order.
async fn answer(
    link: &MemberNetwork,
    answers: &mut Streaming<AppendOutcome>,
    unanswered: &UnansweredAppends,
    limit: Duration,
) -> Result<Option<StreamAppendResult<TypeConfig>>, RPCError<TypeConfig>> {
    loop {
        let waited = timeout(limit, answers.message()).await;
        if link.peers.is_cut(link.target) {
            return Err(RPCError::Unreachable(Unreachable::from_string("the link is cut")));
        }
        match waited {
            Ok(Ok(answer)) => {
                link.peers.followers().answered(link.target, unanswered, clock::now());
                return Ok(answer);
            }
            Ok(Err(status)) => return Err(failure(&status)),
            // Nobody waits for an answer, or not for long yet.
            Err(_) => {
                let oldest = unanswered.oldest();
                if oldest.is_some_and(|sent| clock::now().duration_since(sent) >= limit) {
                    return Err(late(link, limit));
                }
            }
        }
    }
}

fn late(link: &MemberNetwork, limit: Duration) -> RPCError<TypeConfig> {
    RPCError::Timeout(Timeout {
        action: RPCTypes::AppendEntries,
        id: link.peers.node(),
        target: link.target,
        timeout: limit,
    })
}

/// The follower's side: what comes in goes to openraft, its answers go back in order. The first
/// message that is refused ends the stream.
pub(super) fn serve(
    raft: &crate::RaftInstance,
    open: impl Fn(Append) -> Result<AppendRequest, Status> + Send + 'static,
    incoming: Streaming<Append>,
) -> BoxStream<'static, Result<AppendOutcome, Status>> {
    let refused = Arc::new(Mutex::new(None));
    let note = Arc::clone(&refused);
    let requests = stream::unfold(Some((incoming, open, note)), |state| async move {
        let (mut incoming, open, note) = state?;
        let refusal = match incoming.message().await {
            Ok(Some(message)) => match open(message) {
                Ok(request) => return Some((request, Some((incoming, open, note)))),
                Err(status) => Some(status),
            },
            Ok(None) | Err(_) => None,
        };
        *note.lock().unwrap_or_else(PoisonError::into_inner) = refusal;
        None
    });
    let outcomes = raft.stream_append(requests).map(|outcome| {
        outcome.map_err(|error| Status::unavailable(format!("the node is stopping: {error}")))
    });
    let refusal = stream::once(async move {
        let refusal = refused.lock().unwrap_or_else(PoisonError::into_inner).take();
        refusal.map(Err)
    });
    outcomes.chain(refusal.filter_map(std::future::ready)).boxed()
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
        (to, OutgoingAppends::new(input))
    }

    fn commit(request: &AppendRequest) -> u64 {
        request.leader_commit.map_or(0, |id| id.index)
    }

    #[tokio::test(start_paused = true)]
    async fn a_follower_hears_of_commits_in_lots_however_many_entries_come() {
        let (to, mut outgoing) = start();
        let mut told = Vec::new();
        for index in 1..=9 {
            if index > 1 {
                to.unbounded_send(request(0, index)).unwrap();
            }
            to.unbounded_send(request(1, index)).unwrap();
            let sent = outgoing.next().await.unwrap();
            assert_eq!(sent.entries.len(), 1, "the one in between is dropped");
            told.push(commit(&sent));
            tokio::time::advance(COMMIT_HOLD / 5).await;
        }
        assert_eq!(told, [1, 1, 1, 1, 5, 5, 5, 5, 9]);
    }

    #[tokio::test(start_paused = true)]
    async fn entries_that_are_all_committed_say_so_since_nothing_may_follow() {
        let (to, mut outgoing) = start();
        for index in [1, 10] {
            to.unbounded_send(request(1, index)).unwrap();
            assert_eq!(commit(&outgoing.next().await.unwrap()), index);
        }
    }

    #[tokio::test]
    async fn a_commit_index_alone_goes_when_nothing_else_does() {
        let (to, mut outgoing) = start();
        to.unbounded_send(request(1, 1)).unwrap();
        to.unbounded_send(request(0, 2)).unwrap();
        assert_eq!(commit(&outgoing.next().await.unwrap()), 1);
        let at_once = futures::FutureExt::now_or_never(outgoing.next());
        assert!(at_once.is_none());
        assert_eq!(commit(&outgoing.next().await.unwrap()), 2);
        to.unbounded_send(request(0, 3)).unwrap();
        drop(to);
        assert_eq!(commit(&outgoing.next().await.unwrap()), 3, "at the end it goes at once");
        assert!(outgoing.next().await.is_none());
    }

    /// A pace towards node 3 of three, led by node 1, with a stream to node 2 that has been asked
    /// for something `ago`.
    fn pace(ago: Duration) -> (AppendPace, impl Sized) {
        let followers = Followers::default();
        followers.lead(NodeId(1), &(1..=3).map(NodeId).collect());
        let (prompt, spare) = (UnansweredAppends::default(), UnansweredAppends::default());
        let open = [(2, &prompt), (3, &spare)].map(|(id, it)| followers.opened(NodeId(id), it));
        prompt.push(clock::now().checked_sub(ago).unwrap(), true);
        (AppendPace { followers, target: NodeId(3), hold: Duration::from_secs(60) }, open)
    }

    #[tokio::test]
    async fn a_stream_to_a_spare_follower_rests_until_somebody_is_late_or_gone() {
        let (_to, mut outgoing) = start();
        let minute = Duration::from_secs(60);
        let (late, _open) = pace(Duration::from_secs(1));
        outgoing.rest_until = Some(clock::now() + minute);
        outgoing.rest(&late).await;
        let (on_time, open) = pace(Duration::ZERO);
        outgoing.rest_until = Some(clock::now() + minute);
        let rest = outgoing.rest(&on_time);
        tokio::pin!(rest);
        assert!(futures::poll!(&mut rest).is_pending());
        drop(open);
        rest.await;
    }

    #[tokio::test]
    async fn a_probe_goes_at_once() {
        let (to, mut outgoing) = start();
        to.unbounded_send(request(0, 7)).unwrap();
        let first = outgoing.next();
        let at_once = futures::FutureExt::now_or_never(first).flatten();
        assert_eq!(at_once.map(|request| commit(&request)), Some(7));
    }
}
