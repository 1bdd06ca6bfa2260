//! The Raft leader's control loop. It forms the cluster, moves slots, expires bindings, advances
//! the clock of the rate limits, records that the cluster is in service, and upgrades the format.
//!
//! The task runs on every node and is idle unless the node leads. Every command states its
//! preconditions, such as slot epochs, so one that is late or duplicated has no effect. Decisions
//! also rest on this leader's leases and contacts, which the state machine cannot see, so they are
//! bound to its term.
//!
//! | module | purpose |
//! |---|---|
//! | `deferred_moves` | defers planned moves while calls are being set up over connections |
//! | `rejected_moves` | reports slot moves that keep being rejected |
//! | `failures` | decides when calls must leave a dead node's addresses |
//! | `members` | promotes learners, rebalances slots, completes removals |
//! | `config` | rolls back a configuration that was not confirmed |
//! | `decks` | deletes unused rate tables |
//! | `numbers` | discards abandoned changes to the number table |
//! | `tenants` | finishes or discards imports of tenants |
//! | `streams` | expires the interests and events of streams |
//! | `recordings` | completes, transcribes, expires and deletes recordings |
//! | `replica_checks` | compares the digests of the members' state |
//! | `conferences` | ends unused conferences, and removes old ones |
//! | `cdrs` | purges expired CDRs, and indexes the local ones |

pub(crate) mod cdrs;
mod conferences;
mod config;
mod decks;
mod deferred_moves;
mod failures;
mod members;
mod numbers;
pub(crate) mod recordings;
mod rejected_moves;
pub(crate) mod replica_checks;
mod streams;
mod tenants;
mod users;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use holdline_cluster::gossip::ClusterView;
use holdline_cluster::ownership::{NodeState, PlanOptions, Presence, plan};
use holdline_config::Config;
use holdline_model::{
    Command, FormCluster, Format, LimitTick, Millis, NodeId, NodeRecord, NodeRole, Rejection,
    Reply, SetFormat, SlotId, SlotMove, SlotRecord, SweepBindings, TransferSlots,
};
use holdline_raft::{Fence, Liveness, NodeContact, ProposeError, RaftHandle, RaftStatus};
use holdline_runtime::active_config::ActiveConfig;
use holdline_runtime::clock::Clock;
use holdline_storage::StateReader;
use tokio::sync::watch;
use tokio_util::task::TaskTracker;
use tracing::{info, warn};

use self::deferred_moves::DeferredMoves;
use self::rejected_moves::RejectedMoves;
use crate::health::status::CAUGHT_UP;

/// The leader's control loop.
#[derive(Debug)]
pub(crate) struct LeaderLoop {
    pub(crate) me: NodeId,
    /// The node file.
    pub(crate) config: Arc<Config>,
    pub(crate) active: watch::Receiver<Arc<ActiveConfig>>,
    pub(crate) plan: PlanOptions,
    pub(crate) raft: RaftHandle,
    pub(crate) state: StateReader,
    /// The status that each node publishes by gossip.
    pub(crate) view: watch::Receiver<ClusterView>,
    pub(crate) progress: watch::Receiver<holdline_runtime::switch_handle::OwnershipProgress>,
    pub(crate) clock: Clock,
    pub(crate) tasks: TaskTracker,
}

/// Since when this leader has seen each node continuously alive.
#[derive(Debug, Default)]
struct UpSince(BTreeMap<NodeId, (holdline_model::Incarnation, Instant)>);

/// Runs the loop. `rejection` receives the reason why slot moves keep being rejected.
pub(crate) async fn run(leader_loop: LeaderLoop, rejection: watch::Sender<Option<String>>) {
    // Each chore waits for a commit, which takes long between sites. None may delay a takeover.
    tokio::join!(
        manage_slots(&leader_loop, rejection),
        do_chores(&leader_loop),
        expire(&leader_loop),
        leader_loop.finish_imports()
    );
}

async fn manage_slots(leader_loop: &LeaderLoop, rejection: watch::Sender<Option<String>>) {
    let mut rejected_moves = RejectedMoves::new(rejection);
    let mut up = UpSince::default();
    let mut dead_since = BTreeMap::new();
    let mut deferred = DeferredMoves::default();
    let mut deferred_promotion = None;
    let mut reconciled_at = leader_loop.clock.monotonic();
    let mut leadership = leader_loop.raft.leadership();
    loop {
        tokio::time::sleep(LOOP_INTERVAL).await;
        if !leadership.borrow_and_update().is_me {
            up.0.clear();
            dead_since.clear();
            deferred = DeferredMoves::default();
            rejected_moves.follow(leader_loop.clock.monotonic(), None);
            if leadership.changed().await.is_err() {
                return;
            }
            continue;
        }
        if !leader_loop.raft.knows_time() {
            // A timestamp or deletion based on a wrong clock would be replicated to all nodes.
            continue;
        }
        if leader_loop.state.cluster().is_none() {
            leader_loop.form().await;
            continue;
        }
        let rejection = leader_loop.move_slots(&mut up, &mut deferred).await;
        rejected_moves.follow(leader_loop.clock.monotonic(), rejection.as_ref());
        leader_loop.record_failures(&mut up, &mut dead_since).await;
        if leader_loop.is_due(&mut reconciled_at, TICK_EVERY) {
            leader_loop.reconcile_members(&mut up, &mut deferred_promotion).await;
        }
    }
}

async fn do_chores(leader_loop: &LeaderLoop) {
    let mut ticked_at = leader_loop.clock.monotonic();
    let mut collected_at = ticked_at;
    let mut in_service_at = None;
    let mut leadership = leader_loop.raft.leadership();
    while leadership.wait_for(|seen| seen.is_me).await.is_ok() {
        if leader_loop.raft.knows_time() && leader_loop.state.cluster().is_some() {
            leader_loop.record_service(&mut in_service_at).await;
            if leader_loop.is_due(&mut collected_at, COLLECT_EVERY) {
                leader_loop.collect_rates().await;
                leader_loop.collect_numbers().await;
                leader_loop.collect_imports().await;
                leader_loop.collect_users().await;
                leader_loop.expire_events().await;
                leader_loop.expire_conferences().await;
            }
            if leader_loop.is_due(&mut ticked_at, TICK_EVERY) {
                leader_loop.tick().await;
                leader_loop.roll_back_unconfirmed_config().await;
            }
        }
        tokio::time::sleep(CHORE_INTERVAL).await;
    }
}

/// Removes expired bindings, and the expired tombstones of a cluster that has no other entries. A
/// backlog takes many commits, which must not delay the chores.
async fn expire(leader_loop: &LeaderLoop) {
    let mut leadership = leader_loop.raft.leadership();
    while leadership.wait_for(|seen| seen.is_me).await.is_ok() {
        let started = leader_loop.clock.now();
        while leader_loop.expire_some(started).await {}
        tokio::time::sleep(TICK_EVERY).await;
    }
}

impl LeaderLoop {
    /// Returns whether `interval` has passed since `last`, and if so starts the next one.
    fn is_due(&self, last: &mut Instant, interval: Duration) -> bool {
        let now = self.clock.monotonic();
        let is_due = now.saturating_duration_since(*last) >= interval;
        if is_due {
            *last = now;
        }
        is_due
    }

    async fn form(&self) {
        let Some(cluster) = self.raft.cluster_id().get() else { return };
        // A new cluster has no earlier version to return to, so it needs no finalization.
        if self.state.format() < Format::newest() {
            let set = SetFormat { format: Format::newest(), at: self.clock.utc() };
            self.propose(Command::SetFormat(set), "set the format").await;
            return;
        }
        let mut key = [0; 16];
        if let Err(error) = getrandom::fill(&mut key) {
            tracing::error!(
                event = "key.generation_failed", %error,
                "cannot generate the key that signs call identifiers; retrying"
            );
            return;
        }
        let owners =
            self.config.cluster.members.iter().filter(|member| member.role == NodeRole::Full);
        let form = FormCluster {
            identifier_key: holdline_model::IdentifierKey::new(key),
            cluster,
            slots: self.config.cluster.slots,
            members: owners.map(|member| member.id).collect(),
            at: self.clock.utc(),
        };
        self.propose(Command::FormCluster(form), "form the cluster").await;
    }

    /// Proposes the slot moves that are due. Returns a rejection if any move was rejected.
    async fn move_slots(
        &self,
        up: &mut UpSince,
        deferred: &mut DeferredMoves,
    ) -> Option<Rejection> {
        let mut rejection = None;
        // An exit counts only for the epochs that were read before it was checked.
        let slots = self.state.slots();
        let nodes = self.nodes(up);
        let planned = plan(&slots, &nodes, &self.plan);
        let preferred_owners =
            slots.iter().map(|record| (record.slot, record.preferred_owner)).collect();
        deferred.follow(&slots, &nodes, &planned);
        for (reason, moves) in planned {
            let moves = self.due(deferred, &preferred_owners, reason, moves).await;
            if moves.is_empty() {
                continue;
            }
            let to: Vec<_> = moves.iter().map(|step| step.to.0).collect();
            info!(
                event = "slots.moving",
                reason = reason.as_str(),
                slots = moves.len(),
                ?to,
                "moving slots"
            );
            // Hold the fences until the move is decided, so that no owner, alive or returning, gets
            // a new lease before it knows which slots it has lost.
            let Some(fences) = self.fence_owners(&slots, &moves, &nodes) else { continue };
            let transfer = TransferSlots { moves, reason, at: self.clock.now() };
            let outcome =
                self.raft.propose_fenced(&Command::TransferSlots(transfer), &fences).await;
            rejection = Self::report(outcome, "move slots").or(rejection);
        }
        rejection
    }

    /// Fences the owners of the slots that are about to move. Returns `None` if an owner that was
    /// considered dead has made contact again; the next iteration then makes a new plan.
    fn fence_owners(
        &self,
        slots: &[SlotRecord],
        moves: &[SlotMove],
        nodes: &[NodeState],
    ) -> Option<Vec<Fence>> {
        let moving: BTreeSet<SlotId> = moves.iter().map(|step| step.slot).collect();
        let owners = slots.iter().filter(|record| moving.contains(&record.slot));
        let owners: BTreeSet<NodeId> = owners.map(|record| record.owner).collect();
        let owners = nodes.iter().filter(|state| owners.contains(&state.node));
        let fence = |state: &NodeState| match state.verdict {
            Presence::Dead if state.node != self.me => self.raft.fence(state.node),
            _ => self.raft.fence_alive(state.node),
        };
        owners.map(fence).collect()
    }

    /// Returns the state of each member, from Raft contacts, the replicated state and gossip.
    /// Empty if this node has just stopped leading: it would otherwise see itself as the only voter.
    fn nodes(&self, up: &mut UpSince) -> Vec<NodeState> {
        let contacts = self.raft.contacts();
        if contacts.leader_since.is_none() {
            return Vec::new();
        }
        let status = self.raft.status();
        let lease = self.raft.lease();
        let now = self.clock.monotonic();
        let records: BTreeMap<NodeId, NodeRecord> =
            self.state.nodes().into_iter().map(|record| (record.node, record)).collect();
        let view = self.view.borrow();
        let leader = std::iter::once((self.me, None));
        let others = contacts.nodes.iter().map(|(node, contact)| (*node, Some(contact)));
        let mut nodes = Vec::new();
        for (node, contact) in leader.chain(others) {
            let record = records.get(&node);
            let verdict = match contact {
                None if lease.is_declined() && lease.may_hold_addresses(now) => Presence::Suspect,
                None if lease.is_declined() => Presence::Dead,
                _ => presence_of(contact, record),
            };
            let lag = status.lag.get(&node).copied();
            let load =
                view.live.get(&node).map(|peer| peer.status.load.clone()).unwrap_or_default();
            let flaps = self.raft.repeated_flaps(node).min(MAX_FAILBACK_DOUBLINGS);
            nodes.push(NodeState {
                node,
                pop: record.map(|record| record.pop.clone()).unwrap_or_default(),
                address_scope: record.map(|record| record.address_scope).unwrap_or_default(),
                verdict,
                caught_up: node == self.me || lag.is_some_and(|entries| entries <= CAUGHT_UP),
                // Each flap doubles the time until the node is settled, and so delays its failback.
                up_for_ms: up.follow(node, verdict, record, now) >> flaps,
                draining: record.is_some_and(|record| record.draining) || load.full,
                media_overloaded: load.media_overloaded,
                is_leader: node == self.me,
                voter: status.voters.contains(&node),
                may_own: may_own(&status, node),
            });
        }
        nodes
    }

    /// Records once a second that the active calls are being served, so that a gap reveals an outage
    /// and its start.
    async fn record_service(&self, last: &mut Option<Instant>) {
        let now = self.clock.monotonic();
        if last.is_some_and(|at| now.saturating_duration_since(at) < IN_SERVICE_EVERY)
            || self.state.limits(|table| table.calls_after(None).next().is_none()).unwrap_or(true)
        {
            return;
        }
        let nodes = self.nodes(&mut UpSince::default());
        let contacts = self.raft.contacts().nodes;
        let is_alive = |owner| {
            nodes.iter().any(|state| state.node == owner && state.verdict == Presence::Alive)
        };
        let owners: BTreeSet<NodeId> = self.state.slots().iter().map(|slot| slot.owner).collect();
        if owners.iter().all(|owner| is_alive(*owner) && self.is_announced(*owner)) {
            let previous = last.replace(now);
            // A node still counts as alive for a while after it has died.
            let requests =
                owners.iter().filter_map(|owner| contacts.get(owner)?.contact.last_request);
            let silence = now.saturating_duration_since(requests.min().unwrap_or(now));
            // The first entry after an outage is its end, so that one keeps its time.
            let is_steady = previous.is_some_and(|at| now < at + IN_SERVICE_EVERY * 2);
            let uncommitted = self.uncommitted_since(&owners).filter(|_| is_steady);
            let at = uncommitted.into_iter().fold(self.ago(silence), Millis::min);
            self.propose(Command::InService(at), "record that calls are served").await;
        }
    }

    /// Returns since when one of `owners` may have a BYE that a crash would lose.
    fn uncommitted_since(&self, owners: &BTreeSet<NodeId>) -> Option<Millis> {
        let view = self.view.borrow();
        let reported = |owner| view.live.get(owner)?.status.load.uncommitted_since;
        Some(owners.iter().filter_map(reported).min()?.max(self.ago(MAX_UNCOMMITTED)))
    }

    /// Returns whether the state has a node's current run. Its announcement dates the outage of a restart
    /// from the last `InService`, so none may come between the restart and that announcement.
    fn is_announced(&self, node: NodeId) -> bool {
        if node == self.me {
            return self.progress.borrow().is_live;
        }
        let recorded = self.state.node(node).map(|record| record.incarnation);
        let view = self.view.borrow();
        match view.live.get(&node) {
            Some(member) => recorded == Some(member.status.incarnation),
            // Gossip may be broken for good, which is no outage.
            None => self.clock.elapsed_ms() >= GOSSIP_WAIT_MS,
        }
    }

    /// Returns the cluster time of `duration` ago.
    fn ago(&self, duration: Duration) -> Millis {
        Millis(self.clock.now().since(duration.into()))
    }

    /// Removes some of the bindings and tombstones that have expired by `up_to`. Returns whether
    /// there may be more.
    async fn expire_some(&self, up_to: Millis) -> bool {
        if !self.raft.knows_time() {
            return false;
        }
        // The clock may have stepped backward since.
        let up_to = up_to.min(self.clock.now());
        let command = if self.state.has_ended_bindings(up_to).unwrap_or(false) {
            Command::SweepBindings(SweepBindings { up_to })
        } else if self.state.has_expired(up_to) {
            Command::Noop
        } else {
            return false;
        };
        let outcome = self.raft.propose_fenced(&command, &[]).await;
        let is_committed = outcome.is_ok();
        Self::report(outcome, "remove expired records").is_none() && is_committed
    }

    /// Refills rate-limit buckets that are not full, even when no calls arrive.
    async fn tick(&self) {
        if self.state.limits(|table| table.needs_tick()).unwrap_or(false) {
            let tick = LimitTick { node: self.me, at: self.clock.now() };
            self.propose(Command::LimitTick(tick), "advance the clock of the rate limits").await;
        }
    }

    /// Proposes a command in this leader's term. Returns the rejection if the state machine rejected it.
    async fn propose(&self, command: Command, what: &'static str) -> Option<Rejection> {
        Self::report(self.raft.propose_fenced(&command, &[]).await, what)
    }

    /// Logs a proposal that failed. Returns the rejection if the state machine rejected it.
    fn report(outcome: Result<Reply, ProposeError>, what: &'static str) -> Option<Rejection> {
        match outcome {
            Ok(Reply::Rejected(rejection)) => {
                warn!(event = "leader.task_failed", %rejection, "the leader could not {what}");
                return Some(rejection);
            }
            Ok(_) => {}
            Err(error) => warn!(
                event = "leader.task_failed", %error,
                "the leader could not {what}; retrying"
            ),
        }
        None
    }
}

impl UpSince {
    /// Returns how long the current incarnation of `node` has been continuously alive, in
    /// milliseconds.
    fn follow(
        &mut self,
        node: NodeId,
        verdict: Presence,
        record: Option<&NodeRecord>,
        now: Instant,
    ) -> u64 {
        let incarnation =
            record.map(|record| record.incarnation).filter(|_| verdict == Presence::Alive);
        let Some(incarnation) = incarnation else {
            self.0.remove(&node);
            return 0;
        };
        let (known, since) = self.0.entry(node).or_insert((incarnation, now));
        if *known != incarnation {
            *known = incarnation;
            *since = now;
        }
        let up = now.saturating_duration_since(*since);
        Millis::from(up).0
    }
}

/// Returns whether a node may own slots: it must be a voter and not a witness.
fn may_own(status: &RaftStatus, node: NodeId) -> bool {
    let full = status.members.get(&node).is_some_and(|member| member.role == NodeRole::Full);
    full && status.voters.contains(&node)
}

/// Classifies a node. One that has never announced itself cannot own slots, so it is at best
/// suspect. So is one that has yet to contact this leader, because it may have failed long ago.
fn presence_of(contact: Option<&NodeContact>, record: Option<&NodeRecord>) -> Presence {
    let verdict = match contact.map(|contact| contact.verdict) {
        None | Some(Liveness::Alive) => Presence::Alive,
        Some(Liveness::Suspect) => Presence::Suspect,
        Some(Liveness::Stuck | Liveness::Dead) => Presence::Dead,
    };
    let is_unknown =
        record.is_none() || contact.is_some_and(|known| known.contact.last_request.is_none());
    if verdict == Presence::Alive && is_unknown { Presence::Suspect } else { verdict }
}

/// How long after its start a node may not yet have heard of the others by gossip.
const GOSSIP_WAIT_MS: u64 = 10_000;

/// The most by which uncommitted changes date `InService` back. Two entries must stay less than 5 s apart,
/// or they would show an outage.
const MAX_UNCOMMITTED: Duration = Duration::from_secs(3);

/// The pause between iterations of the loop.
const LOOP_INTERVAL: Duration = Duration::from_millis(20);

/// The pause between checks for chores that are due.
const CHORE_INTERVAL: Duration = Duration::from_millis(50);

/// How often expired records are removed and the clock of the rate limits is advanced.
const TICK_EVERY: Duration = Duration::from_millis(holdline_model::limits::LIMIT_TICK_MS);

/// How often the leader records that the cluster is in service.
const IN_SERVICE_EVERY: Duration = Duration::from_millis(holdline_model::limits::IN_SERVICE_MS);

/// How often unused rate tables and expired events are collected.
const COLLECT_EVERY: Duration = Duration::from_secs(3);

/// The failback delay of a flapping node is at most eight times the configured one.
const MAX_FAILBACK_DOUBLINGS: u32 = 3;
