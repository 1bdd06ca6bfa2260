//! Admin API backend: the cluster, its calls, members, trunks and listeners.
//!
//! Reads come from this node's copy of the replicated state and run on blocking threads.
//! [`super::presence`] determines which nodes are alive.

use std::fmt;
use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use holdline_api::TrunkRegistrationView;
use holdline_cluster::forward::Forwarder;
use holdline_cluster::gossip::{ClusterView, NodeTexts};
use holdline_config::{Config, TrunkConfig};
use holdline_model::media::MediaState;
use holdline_model::{
    CallId, CallRecord, Cdr, CdrId, CdrRange, ClockReading, ClusterId, Command, Listener, Millis,
    Name, NodeId, SetTrunk, SlotRecord, Transport, TrunkDirection,
};
use holdline_raft::{ChangedMembership, Founded, InitError, MemberChange, RaftHandle};
use holdline_routing::{TrunkAddress, TrunkState, TrunksView};
use holdline_sip::locate::Location;
use holdline_storage::{CdrQuery, DataDir, StateError, StateReader};
use holdline_switch::SharedTable;
use holdline_switch::active_config::ActiveConfig;
use holdline_switch::clock::Clock;
use holdline_switch::ownership::OwnershipProgress;
use holdline_switch::protect::Protection;
use holdline_switch::protect::disk::DiskFill;
use holdline_switch::pulse::Pulses;
use holdline_switch::shard::ToShard;
use holdline_switch::stats::StatsService;
use holdline_switch::traces::Traces;
use holdline_transport::dns::Locator;
use holdline_transport::{Ports, Streams, Tls};
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::Instrument as _;

use super::member_changes::MemberChanges;
use super::pages::{CallQuery, Page};
use super::presence::Presence;
use crate::admin_backend::diagnostics::Diagnostics;
use crate::audit_trail::AuditTrail;
use crate::error::ClusterApiError;
use crate::health::readiness::Readiness;
use crate::health::{NodeReport, cdr_copies};
use crate::key_rotation::KeyRotation;
use crate::leader::{self, formats};
use crate::raft_timing::RaftTiming;
use crate::round_trips;
use crate::status::{
    ClusterStatus, ListenerStatus, LocalStatus, MemberStatus, NOT_RESOLVED_YET, NodeCertificate,
    TrunkStatus,
};

/// Reads and changes the cluster through this node.
///
/// All state is replicated, so every node can serve every request; reads may lag behind the leader
/// unless [`NodeApi::linearize`] precedes them. All methods are cancel-safe: a cancelled write is
/// either proposed in full or not at all. Blocking reads run off the async threads.
pub struct NodeApi {
    /// The trait object only saves build time. The compiler proves `Send` and `Sync` again for each
    /// generic function that it instantiates for a handler, and would otherwise visit every type of the node.
    pub(crate) handles: Box<dyn std::borrow::Borrow<NodeHandles> + Send + Sync>,
}

impl Deref for NodeApi {
    type Target = NodeHandles;

    fn deref(&self) -> &NodeHandles {
        (*self.handles).borrow()
    }
}

impl fmt::Debug for NodeApi {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&**self, f)
    }
}

/// The parts of the node that [`NodeApi`] uses.
#[derive(Debug)]
pub struct NodeHandles {
    pub(crate) me: NodeId,
    pub(crate) pop: Name,
    pub(crate) cluster: Name,
    pub(crate) min_free_bytes: u64,
    pub(crate) raft: RaftHandle,
    pub(crate) state: StateReader,
    pub(crate) clock: Clock,
    pub(crate) forwarder: Forwarder,
    pub(crate) tasks: TaskTracker,
    pub(crate) audit: Arc<AuditTrail>,
    pub(crate) shards: Vec<mpsc::Sender<ToShard>>,
    /// This node's own traces.
    pub traces: Arc<Traces>,
    /// The cluster key and its rotation.
    pub keys: KeyRotation,
    pub(crate) auth_tokens: holdline_switch::auth_tokens::AuthTokens,
    pub(crate) diagnostics: Diagnostics,
    pub(crate) outbox: crate::outbox::Outbox,
    /// This node's latest alarm report, which the leader collects.
    pub(crate) alarm_report: watch::Sender<Option<NodeReport>>,
    pub(crate) data_dir: Arc<DataDir>,
    pub(crate) fill: Option<watch::Receiver<DiskFill>>,
    pub(crate) progress: watch::Receiver<OwnershipProgress>,
    pub(crate) stopping: watch::Receiver<bool>,
    /// On the leader, the reason why slot moves keep being rejected.
    pub(crate) rejected_moves: watch::Receiver<Option<String>>,
    pub(crate) view: watch::Receiver<ClusterView>,
    pub(crate) protection: Arc<Protection>,
    pub(crate) push: Arc<holdline_switch::push::PushSender>,
    pub(crate) applications: Arc<holdline_switch::applications::Applications>,
    pub(crate) media: Arc<holdline_switch::media::MediaHealth>,
    pub(crate) gossiped: watch::Receiver<Arc<NodeTexts>>,
    pub(crate) changes: MemberChanges,
    /// Held while a change to the number table must not conflict with another one on this node.
    pub(crate) number_changes: tokio::sync::Mutex<()>,
    pub(crate) config: watch::Receiver<Arc<ActiveConfig>>,
    /// The node file.
    pub(crate) node_config: Arc<Config>,
    pub(crate) stats: Arc<StatsService>,
    pub(crate) timing: RaftTiming,
    pub(crate) trunk_view: watch::Receiver<Arc<TrunksView>>,
    pub(crate) locator: Locator,
    /// Set once the host names of the trunks have been looked up.
    pub(crate) names_looked_up: Arc<AtomicBool>,
    pub(crate) readiness: Arc<Readiness>,
    pub(crate) pulses: Pulses,
    pub(crate) table: SharedTable,
    pub(crate) ports: Ports,
    /// This node's SIP certificates.
    pub(crate) sip_tls: Tls,
}

impl NodeApi {
    /// Returns the name of a loop of this node that has stopped running, if there is one.
    pub fn stalled(&self) -> Option<&'static str> {
        self.pulses.stalled(self.clock.monotonic())
    }

    /// Returns this node's status from memory, without disk or network I/O. Used by probes.
    pub fn local(&self) -> LocalStatus {
        let status = self.raft.status();
        let progress = *self.progress.borrow();
        let committed = status.committed.unwrap_or(0);
        let slots = self.state.slots();
        let owned = slots.iter().filter(|slot| slot.owner == self.me).count();
        let away = slots.iter().filter(|it| it.preferred_owner == self.me && it.owner != self.me);
        let now = self.clock.monotonic();
        let local = LocalStatus {
            node: self.me,
            leader: status.leader,
            term: status.term,
            formed: self.state.cluster().is_some(),
            configured: self.config.borrow().version > 0,
            founding_problems: self.raft.founding_problems(),
            first_index: self.raft.first_index(),
            takes_part: self.raft.participates(),
            votes: status.voters.contains(&self.me),
            safe: self.raft.lease().is_safe() && !status.changing.contains(&self.me),
            lease_held: self.raft.lease().is_valid(now),
            is_ready: false,
            impairment: self.raft.impairments().get(&self.me).copied(),
            applied_index: self.raft.applied_index().unwrap_or(0),
            apply_lag: committed.saturating_sub(status.applied.unwrap_or(0)),
            disk_free_bytes: self.data_dir.free_bytes().ok(),
            disk_min_free_bytes: self.min_free_bytes,
            disk_protected: self
                .fill
                .as_ref()
                .is_some_and(|fill| *fill.borrow() >= DiskFill::Protect),
            log_writable: status.role != holdline_raft::Role::Stopped,
            cdrs_to_fetch: self.cdrs_to_fetch(),
            slots_owned: progress.slots,
            slots_recovering: progress.recovering,
            slots_away: away.count(),
            // The reconciler's progress lags behind the state and the lease, so check both.
            sip_open: progress.is_live && progress.slots == owned && self.is_listening(),
            names_looked_up: self.names_looked_up.load(Ordering::Relaxed),
            addresses_missing: progress.addresses_missing,
            addresses_elsewhere: progress.addresses_elsewhere,
            draining: self.state.node(self.me).is_some_and(|record| record.draining),
            stopping: *self.stopping.borrow(),
        };
        let is_ready =
            self.readiness.update(now, &local, self.raft.lease().may_hold_addresses(now));
        LocalStatus { is_ready, ..local }
    }

    /// Returns the status of the whole cluster.
    pub async fn cluster(&self) -> Result<ClusterStatus, ClusterApiError> {
        let counts = self.read(|state| state.count_calls()).await?;
        let (mut status, slots) = (self.status_without_calls(), self.state.slots());
        for member in &mut status.members {
            let owned = slots.iter().filter(|slot| slot.owner == member.node);
            for count in owned.filter_map(|slot| counts.get(&slot.slot)) {
                member.calls += usize::try_from(count.active()).unwrap_or(0);
                member.ringing += usize::try_from(count.inviting).unwrap_or(0);
            }
            if member.record.as_ref().is_some_and(|record| record.draining && !record.failed) {
                let node = member.node;
                member.calls_at_address =
                    self.read(move |state| crate::drain::calls_at_address(state, node)).await?;
            }
        }
        Ok(status)
    }

    /// Returns up to `query.limit` calls, ordered by id. A page may be short although `next` is
    /// set, because the number of records scanned is bounded too.
    pub async fn calls(
        &self,
        query: &CallQuery,
    ) -> Result<Page<CallRecord, CallId>, ClusterApiError> {
        let query = query.clone();
        self.read(move |state| {
            let mut items = Vec::new();
            let mut after = query.after;
            let mut scanned = 0;
            loop {
                let page = state.calls(after, CHUNK)?;
                scanned += page.calls.len();
                for call in page.calls {
                    after = Some(call.call);
                    if query.matches(&call) && !state.is_erased(&call)? {
                        items.push(call);
                    }
                    if items.len() >= query.limit {
                        return Ok::<_, StateError>(Page { items, next: after });
                    }
                }
                if page.next.is_none() || scanned >= SCAN_LIMIT {
                    return Ok(Page { items, next: page.next });
                }
            }
        })
        .await
    }

    /// Returns what the media relay has learned about an active call.
    pub async fn media_of(&self, call: CallId) -> Result<MediaState, ClusterApiError> {
        let learned = self.read(move |state| state.keyed::<MediaState>(&MediaState::key(call)));
        Ok(learned.await?.unwrap_or_default())
    }

    /// Returns a call and its slot, or `None` if it never existed or its tombstone has expired.
    pub async fn call(
        &self,
        call: CallId,
    ) -> Result<Option<(CallRecord, Option<SlotRecord>)>, ClusterApiError> {
        let record = self.read(move |state| match state.call(call)? {
            Some(record) if state.is_erased(&record)? => Ok::<_, StateError>(None),
            record => Ok(record),
        });
        Ok(record
            .await?
            .map(|record| (record, self.state.slot(call.slot).map(|slot| self.slot_in_utc(slot)))))
    }

    /// Returns a page of CDRs in log order. Pages may be short, as with [`NodeApi::calls`].
    pub async fn cdrs(&self, query: &CdrQuery) -> Result<Page<Cdr, CdrId>, ClusterApiError> {
        let query = query.clone();
        let applied = self.raft.applied_index().unwrap_or(0);
        if let Some(after) = query.after.filter(|after| after.index > applied) {
            return Err(ClusterApiError::BeyondRecords(after, applied));
        }
        let page = self.read(move |state| state.cdrs(&query)).await?;
        Ok(Page { items: page.cdrs, next: page.next })
    }

    /// Returns all slots, ordered by id.
    pub fn slots(&self) -> Vec<SlotRecord> {
        self.state.slots().into_iter().map(|slot| self.slot_in_utc(slot)).collect()
    }

    /// Reads this node's clock.
    pub fn clock(&self) -> ClockReading {
        self.clock.read()
    }

    /// Returns the time in UTC.
    pub fn now(&self) -> Millis {
        self.clock.utc()
    }

    /// Waits, with a timeout, until this node has applied everything committed before the call.
    pub async fn linearize(&self) -> Result<(), ClusterApiError> {
        let current = self.raft.linearize(LINEARIZE_TIMEOUT).await;
        current.map_err(|error| ClusterApiError::NotCurrent(Box::new(error)))
    }

    /// Returns the maximum age of this node's state in milliseconds, or `None` if it has never
    /// caught up.
    pub fn state_age_ms(&self) -> Option<u64> {
        self.raft.state_age().map(|age| Millis::from(age).0)
    }

    /// Starts or stops draining a node, and returns the log index. The leader moves the slots
    /// afterwards.
    pub async fn set_draining(&self, node: NodeId, draining: bool) -> Result<u64, ClusterApiError> {
        self.committed(&leader::drain(node, draining, self.clock.utc())).await
    }

    /// Founds a cluster of this node and the other configured members. With `force`, a minority of
    /// them may be unreachable.
    pub async fn init_cluster(&self, force: bool) -> Result<Founded, ClusterApiError> {
        let fresh = getrandom::u64().map_err(|error| InitError::Storage(error.to_string()))?;
        Ok(self.raft.init(ClusterId(fresh), force).await?)
    }

    /// Changes the membership through the leader. Returns once the change and its slot moves are
    /// committed.
    pub async fn change_members(
        &self,
        change: MemberChange,
    ) -> Result<ChangedMembership, ClusterApiError> {
        let (raft, changes) = (self.raft.clone(), self.changes.clone());
        // The change runs in its own task, so a step in progress survives a client disconnect.
        let client_gone = CancellationToken::new();
        let _cancel_on_drop = client_gone.clone().drop_guard();
        let number = changes.begin(self.clock.utc(), &change);
        let work = async move {
            let outcome = raft.change_members(change, &client_gone).await;
            changes.finish(number, &outcome);
            outcome
        };
        match self.tasks.spawn(work.in_current_span()).await {
            Ok(outcome) => Ok(outcome?),
            Err(_) => Err(ClusterApiError::Stopping),
        }
    }

    /// Returns the status of each configured trunk as seen by this node, in configuration order.
    pub fn trunks(&self) -> Vec<TrunkStatus> {
        let view = Arc::clone(&self.trunk_view.borrow());
        let disabled = self.state.disabled_trunks();
        let config = Arc::clone(&self.config.borrow());
        let stored = holdline_switch::registrations::stored(&self.state).unwrap_or_default();
        let registrations = |account: &holdline_routing::TrunkAccount| {
            let ours = stored.iter().filter(|record| record.id.account == account.id);
            let view =
                |record| TrunkRegistrationView::new(account.aor(), record, self.clock.read());
            let mut views: Vec<_> = ours.map(view).collect();
            if views.is_empty() {
                let (aor, state) = (account.aor(), "registering".to_owned());
                views.push(TrunkRegistrationView { aor, state, ..Default::default() });
            }
            views
        };
        let status = config.shared.trunks.iter().map(|trunk| TrunkStatus {
            name: trunk.name.clone(),
            tenant: trunk.tenant.clone(),
            address: trunk.next().0.to_string(),
            resolves_to: self.resolves_to(trunk),
            is_probed: trunk.probe,
            health: view.trunks.get(&trunk.name).cloned().map(|mut health| {
                if let TrunkState::Down { until: Some(until) } = &mut health.state {
                    *until = self.clock.read().offset.to_utc(*until);
                }
                health
            }),
            disabled: disabled.get(&trunk.name).map(|it| it.direction),
            disabled_since: disabled.since(&trunk.name),
            registrations: trunk.policy.account.as_ref().map(registrations).unwrap_or_default(),
        });
        status.collect()
    }

    /// Returns the SIP listeners of all nodes.
    pub fn listeners(&self) -> Vec<ListenerStatus> {
        let table = self.table.load();
        let open = self.ports.streams().map(Streams::connections);
        let statuses = |(preferred_owner, listeners): (NodeId, &[Listener])| {
            // A replaced node's record still lists the addresses that its replacement has taken.
            let is_own = |at| table.preferred_owner_of(at).is_none_or(|it| it == preferred_owner);
            let status = listeners.iter().filter(|it| is_own(it.addr)).map(|listener| {
                let Listener { transport, addr, .. } = *listener;
                let is_open_here = self.ports.is_open(transport, addr);
                let count = Transport::ALL.iter().position(|each| *each == transport);
                let count = count.and_then(|at| open.as_ref()?.get(at).copied());
                ListenerStatus {
                    listener: listener.clone(),
                    preferred_owner,
                    owner: table.holder_of(addr).filter(|_| !table.lost().contains(&addr)),
                    is_open_here,
                    connections: count.filter(|_| is_open_here && transport.is_reliable()),
                }
            });
            status.collect::<Vec<_>>()
        };
        table.listeners().flat_map(statuses).collect()
    }

    /// Returns this node's certificates, chain by chain, each leaf certificate first.
    pub fn certificates(&self) -> Vec<NodeCertificate> {
        let of_file = |tls: Tls| {
            let trunk = tls.trunk().map(str::to_owned);
            let all = tls.certificate_files().into_iter();
            all.map(move |(path, contents)| NodeCertificate {
                path,
                trunk: trunk.clone(),
                contents,
            })
        };
        [self.sip_tls.clone()]
            .into_iter()
            .chain(self.config.borrow().certificates.values().cloned())
            .flat_map(of_file)
            .collect()
    }

    /// Enables or disables a trunk, and waits for the members to follow. Returns the log index, and
    /// the members that did not confirm in time.
    pub async fn set_trunk(
        &self,
        trunk: &Name,
        disabled: Option<TrunkDirection>,
    ) -> Result<(u64, Vec<NodeId>), ClusterApiError> {
        let set = SetTrunk { trunk: trunk.clone(), disabled, at: self.clock.utc() };
        let index = self.committed(&Command::SetTrunk(set)).await?;
        let is_routed_to = disabled.is_none_or(|it| it == TrunkDirection::Inbound);
        Ok((index, self.nodes_behind_trunk(trunk, is_routed_to).await))
    }

    /// Returns the cluster status from memory, with all call counts set to zero.
    pub fn status_without_calls(&self) -> ClusterStatus {
        let (status, slots) = (self.raft.status(), self.state.slots());
        let (presence, now) = (self.presence(), self.clock.now());
        let ours = self.state.node(self.me);
        let safe = self.safe(&status);
        let reads = formats::readers(&status.members, &self.state, &self.view.borrow());
        let member = |(node, member): (&NodeId, &holdline_raft::Member)| MemberStatus {
            node: *node,
            pop: member.pop.clone(),
            voter: status.voters.contains(node),
            role: member.role,
            rpc: member.rpc.clone(),
            safe: safe(*node),
            alive: presence.is_alive(*node),
            impairment: presence.impairments.get(node).copied(),
            lost: presence.lost(ours.as_ref(), self.state.node(*node).as_ref(), now),
            record: self.state.node(*node).map(|mut record| {
                record.up_at = self.clock.read().offset.to_utc(record.up_at);
                record
            }),
            reads: reads.get(node).copied().flatten(),
            log_lag: if *node == self.me {
                Some(status.last_log.unwrap_or(0).saturating_sub(status.applied.unwrap_or(0)))
            } else {
                status.entries_behind(*node, self.raft.first_index())
            },
            slots_owned: slots.iter().filter(|slot| slot.owner == *node).count(),
            slots_preferred: slots.iter().filter(|slot| slot.preferred_owner == *node).count(),
            calls: 0,
            ringing: 0,
            calls_at_address: crate::CallsAtAddress::default(),
        };
        let members = status.members.iter().map(member).collect();
        ClusterStatus {
            cluster: self.cluster.clone(),
            cluster_id: self.raft.cluster_id().get(),
            founding_problems: self.raft.founding_problems(),
            format: self.state.format(),
            served_by: self.me,
            leader: status.leader,
            term: status.term,
            committed_index: status.committed.unwrap_or(0),
            // Read late, so that the status reflects no entry beyond this index.
            applied_index: self.raft.applied_index().unwrap_or(0),
            formed: self.state.cluster().is_some(),
            configured: self.state.config().is_some(),
            slots: slots.len(),
            members,
            cdr_copies: self.raft.cdr_copies(),
            lost_cdrs: self.state.cdr_retention().lost,
            rejected_moves: self.rejected_moves.borrow().clone(),
            roster: self.state.cluster().map(|record| record.roster).unwrap_or_default(),
            round_trips: round_trips::matrix(
                self.me,
                &self.raft.round_trips(),
                &self.gossiped.borrow(),
            ),
            times: self.timing.status(),
            changes: self.changes.all(),
        }
    }

    /// Returns whether every listener at an address that this node should hold is open.
    fn is_listening(&self) -> bool {
        let table = self.table.load();
        let (ours, all) = (table.addresses_of(self.me), table.listeners().flat_map(|(_, all)| all));
        let mut wanted = all.filter(|it| ours.contains(&it.addr));
        wanted.all(|it| self.ports.is_open(it.transport, it.addr))
    }

    fn slot_in_utc(&self, mut slot: SlotRecord) -> SlotRecord {
        let offset = self.clock.read().offset;
        slot.history.iter_mut().for_each(|span| span.since = offset.to_utc(span.since));
        slot
    }

    /// Returns the last DNS result for a trunk, or `None` if its address is not a host name.
    fn resolves_to(&self, trunk: &TrunkConfig) -> Option<Result<Arc<Location>, String>> {
        let TrunkAddress::Name(query) = trunk.next().0 else { return None };
        Some(match self.locator.last(query) {
            Some(found) => found.map_err(|error| error.to_string()),
            None => Err(NOT_RESOLVED_YET.to_owned()),
        })
    }

    /// Commits a command and returns its log index. Waits up to a second for this node to apply it,
    /// so that a client reads its own writes.
    pub(crate) async fn committed(&self, command: &Command) -> Result<u64, ClusterApiError> {
        let index = self.commit(command).await?;
        self.wait_for_apply(index).await;
        Ok(index)
    }

    /// Commits a command and returns its log index. This node may not have applied it yet.
    pub(super) async fn commit(&self, command: &Command) -> Result<u64, ClusterApiError> {
        Ok(self.raft.propose(command).await?.entry().ok_or(ClusterApiError::NoQuorum)??)
    }

    /// Waits up to a second for this node to apply the entry at `index`.
    pub(super) async fn wait_for_apply(&self, index: u64) {
        for _ in 0..APPLY_POLLS {
            if self.raft.applied_index().is_some_and(|applied| applied >= index) {
                break;
            }
            tokio::time::sleep(APPLY_POLL_INTERVAL).await;
        }
    }

    pub(crate) async fn read<T: Send + 'static, E: Into<ClusterApiError> + Send + 'static>(
        &self,
        read: impl FnOnce(&StateReader) -> Result<T, E> + Send + 'static,
    ) -> Result<T, ClusterApiError> {
        let state = self.state.clone();
        match holdline_raft::offload(&self.tasks, move || read(&state)).await {
            Ok(Ok(value)) => Ok(value),
            Ok(Err(error)) => Err(error.into()),
            Err(_) => Err(ClusterApiError::Stopping),
        }
    }

    fn cdrs_to_fetch(&self) -> Option<CdrRange> {
        let gaps = Some(self.state.cdr_gaps()).filter(|gaps| !gaps.is_empty())?;
        let presence = self.presence();
        cdr_copies::to_fetch(&gaps, &self.raft.cdr_copies(), |node| presence.is_alive(node))
    }

    pub(super) fn presence(&self) -> Presence {
        Presence {
            me: self.me,
            contacts: self.raft.contacts(),
            impairments: self.raft.impairments(),
            last_response: self.raft.last_response(),
            view: self.view.borrow().clone(),
            now: self.clock.monotonic(),
        }
    }
}

impl NodeApi {
    /// Returns a predicate for whether calls can fail over to a node. The leader uses replication
    /// lag; other nodes use gossip.
    fn safe(&self, status: &holdline_raft::RaftStatus) -> impl Fn(NodeId) -> bool + use<> {
        let leads = status.role == holdline_raft::Role::Leader;
        let (voters, lag, me) = (&status.voters - &status.changing, status.lag.clone(), self.me);
        let own = self.raft.lease().is_safe();
        let live = self.view.borrow().live.clone();
        let presence = self.presence();
        move |node| {
            let reported = live.get(&node).is_some_and(|member| member.status.load.safe);
            let caught_up = match (node == me, leads) {
                (true, _) => own,
                (false, true) => lag.get(&node).is_some_and(|lag| *lag <= leader::CAUGHT_UP),
                (false, false) => reported,
            };
            voters.contains(&node) && presence.is_alive(node) && caught_up
        }
    }
}

/// The number of call records read at a time.
const CHUNK: usize = 512;

/// The maximum number of call records scanned for one page.
const SCAN_LIMIT: usize = 20_000;

/// Longer than an election, and shorter than a client's timeout.
const LINEARIZE_TIMEOUT: Duration = Duration::from_secs(2);

/// The maximum number of checks for whether a write has been applied.
const APPLY_POLLS: u32 = 100;
const APPLY_POLL_INTERVAL: Duration = Duration::from_millis(10);
