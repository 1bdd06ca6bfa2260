//! Reconciles the shards and virtual IPs with the replicated slot table and the lease. It also
//! announces this incarnation to the cluster.
//!
//! The reconciler is level-triggered: an applied entry only wakes it, and it then compares the
//! state with the slots that the shards serve (`OwnedSlots`). For gained slots it first acquires
//! the addresses, and then loads each slot's calls into its shard. The state may already contain
//! later entries, but none of them affects those calls, because only this node may change them now.
//!
//! Invariant: an address that another node could take is requested only with a valid lease, or
//! during the election that follows it ([`Lease::may_hold_addresses`]). One that carries media
//! may stay on the host for longer, without its SIP sockets ([`VirtualIps::linger`]).
//!
//! Invariant: a shard receives the recorded outages, the gaps and the lost addresses before the
//! calls that they affect.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::stream::{self, StreamExt};
use holdline_call::{Addresses, GainedCall, Gap, Input, Overloads};
use holdline_cluster::forward::Forwarder;
use holdline_cluster::gossip::ClusterView;
use holdline_cluster::ownership::SlotTable;
use holdline_model::{
    Command, Epoch, Millis, Name, NodeId, NodeUp, Outage, ServiceHistory, SlotId, SlotRecord,
    TransferReason,
};
use holdline_raft::{Action, AppliedEffect, Impairment, Lease, Subscription};
use holdline_routing::Listeners;
use holdline_runtime::Replica;
use holdline_runtime::pulse::Pulse;
use holdline_runtime::switch_handle::OwnershipProgress;
use holdline_runtime::table::{SharedTable, concerns_slots};
use holdline_storage::StateReader;
use holdline_supervisor::MediaHealth;
use holdline_trace::RecoveredCall;
use holdline_transport::virtual_ip::VirtualIps;
use holdline_transport::{ListenerTransports, Ports};
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;
use tracing::{error, info, warn};

use crate::gaps::{GapWatch, Sighting};
use crate::owned_slots::{OwnedSlots, SlotChange};
use crate::shard::ToShard;
use crate::shard_of::{offer, shard_of};
use crate::unacquired::Unacquired;

/// The reconciler task.
#[derive(Debug)]
pub(crate) struct SlotReconciler {
    pub(crate) me: NodeId,
    pub(crate) announcement: NodeUp,
    pub(crate) replica: Replica,
    pub(crate) lease: Lease,
    pub(crate) table: SharedTable,
    pub(crate) forwarder: Forwarder,
    pub(crate) shards: Vec<mpsc::Sender<ToShard>>,
    pub(crate) virtual_ips: VirtualIps,
    pub(crate) exclusive: ExclusiveAddresses,
    /// The addresses that carry media sessions.
    pub(crate) media_addresses: watch::Receiver<BTreeSet<IpAddr>>,
    pub(crate) media: Arc<MediaHealth>,
    pub(crate) recordings: holdline_recording::Recordings,
    pub(crate) cluster: watch::Receiver<ClusterView>,
    /// How long a virtual IP stays on this host after a planned move.
    pub(crate) overlap: Duration,
    pub(crate) ports: Ports,
    pub(crate) config: watch::Receiver<Arc<holdline_runtime::active_config::ActiveConfig>>,
    pub(crate) progress: watch::Sender<OwnershipProgress>,
    /// Stops the node with an error message.
    pub(crate) failed: mpsc::Sender<String>,
    pub(crate) pulse: Pulse,
}

/// Finds the addresses that no leader can have given to another node.
#[derive(Clone, Debug)]
pub(crate) struct ExclusiveAddresses {
    pub(crate) me: NodeId,
    /// The SIP addresses of this incarnation.
    pub(crate) configured: Vec<SocketAddr>,
    pub(crate) lease: Lease,
    pub(crate) table: SharedTable,
    pub(crate) progress: watch::Receiver<OwnershipProgress>,
}

impl ExclusiveAddresses {
    /// Returns whether an IP address is among them at `now`.
    pub(crate) fn contains(&self, ip: IpAddr, now: Instant) -> bool {
        self.leased(now).unwrap_or_else(|| self.fixed()).iter().any(|addr| addr.ip() == ip)
    }

    /// Returns all of this node's addresses, or `None` if a leader may have moved them.
    fn leased(&self, now: Instant) -> Option<BTreeSet<SocketAddr>> {
        let may_hold = self.progress.borrow().is_live && self.lease.may_hold_addresses(now);
        may_hold.then(|| self.table.load().addresses_of(self.me))
    }

    /// Returns the addresses that no other node can take. The table may still describe an earlier
    /// run, which may have had other addresses.
    fn fixed(&self) -> BTreeSet<SocketAddr> {
        let mut fixed = self.table.load().fixed_addresses_of(self.me);
        fixed.retain(|addr| self.configured.contains(addr));
        fixed
    }
}

/// The outages that the shards have received.
#[derive(Debug, Default)]
struct KnownOutages {
    recent: Arc<[Outage]>,
    /// Whether the last attempt to read them failed.
    is_unreadable: bool,
}

/// What the shards have been told, so that only changes are sent.
#[derive(Debug, Default)]
struct SentToShards {
    listeners: Arc<Listeners>,
    addresses: Arc<Addresses>,
    overloaded: Arc<Overloads>,
    outages: KnownOutages,
    /// The [`SlotTable::generation_of`] each address that moves with its slots.
    generations: BTreeMap<SocketAddr, (SlotId, Epoch)>,
    revocations: Arc<BTreeMap<Name, u64>>,
    gaps: KnownGaps,
    unacquired: Unacquired,
}

/// The gaps that this node has observed, and those that the shards have received.
#[derive(Debug, Default)]
struct KnownGaps {
    watch: GapWatch,
    sent: Arc<[Gap]>,
}

/// Runs until `stop` is cancelled.
pub(crate) async fn run(reconciler: SlotReconciler, stop: CancellationToken) {
    let mut holdings = OwnedSlots::default();
    let mut sent = SentToShards::default();
    let mut announced: Option<Instant> = None;
    let mut checked_at = reconciler.replica.clock.monotonic();
    let mut applied = reconciler.replica.raft.subscribe();
    let notify = notify_calls(reconciler.replica.raft.subscribe(), reconciler.shards.clone());
    reconciler.replica.tasks.spawn(stop.clone().run_until_cancelled_owned(notify));
    let watched = report_watched(reconciler.replica.raft.subscribe(), reconciler.shards.clone());
    reconciler.replica.tasks.spawn(stop.clone().run_until_cancelled_owned(watched));
    reconciler.reconcile(&mut holdings, &mut sent).await;
    loop {
        tokio::select! {
            biased;
            () = stop.cancelled() => break,
            () = applied.changed(|action| concerns_slots(&action)) => {
                reconciler.reconcile(&mut holdings, &mut sent).await;
            }
            () = tokio::time::sleep(reconciler.pause()) => {}
        }
        if sent.outages.is_unreadable {
            reconciler.follow_outages(&mut sent.outages).await;
        }
        reconciler.follow_interface(&mut checked_at);
        let wanted = reconciler.follow_lease();
        if reconciler.follow_unacquired(&wanted, &mut sent.unacquired) {
            reconciler.reconcile(&mut holdings, &mut sent).await;
        }
        reconciler.follow_gaps(&mut sent.gaps).await;
        reconciler.announce(&mut announced);
        reconciler.follow_relays(&mut sent.overloaded).await;
        reconciler.pulse.beat();
    }
    reconciler.virtual_ips.hold(BTreeSet::new());
}

impl SlotReconciler {
    /// Returns whether the replicated state contains this incarnation.
    fn is_live(&self) -> bool {
        let me = self.replica.state.node(self.me);
        me.is_some_and(|record| record.incarnation == self.announcement.incarnation)
    }

    /// Returns how long to sleep: at most until the lease expires. There is no notification when a
    /// lease starts, so that is polled.
    fn pause(&self) -> Duration {
        let now = self.replica.clock.monotonic();
        let left = self.lease.valid_until().map(|end| end.saturating_duration_since(now));
        left.unwrap_or_default().clamp(LEASE_POLL, STEADY_POLL)
    }

    /// Proposes this incarnation's announcement until it is committed.
    fn announce(&self, announced: &mut Option<Instant>) {
        let now = self.replica.clock.monotonic();
        let waiting =
            announced.is_some_and(|at| now.saturating_duration_since(at) < ANNOUNCE_EVERY);
        if waiting
            || !self.replica.clock.is_set()
            || self.is_live()
            || self.replica.raft.leadership().borrow().leader.is_none()
        {
            return;
        }
        *announced = Some(now);
        let raft = self.replica.raft.clone();
        let at = self.replica.clock.now();
        let command = Command::NodeUp(Box::new(NodeUp { at, ..self.announcement.clone() }));
        self.replica.tasks.spawn(async move {
            if let Err(error) = raft.propose(&command).await {
                warn!(
                    event = "node.announce_failed", %error,
                    "cannot commit this node's status; retrying"
                );
            }
        });
    }

    /// Declines the lease while the SIP interface is down or the node has no usable configuration, so
    /// that other nodes take over the slots even though the cluster network works.
    fn follow_interface(&self, checked_at: &mut Instant) {
        let now = self.replica.clock.monotonic();
        if now.saturating_duration_since(*checked_at) < INTERFACE_POLL {
            return;
        }
        *checked_at = now;
        let unreadable = "this binary cannot parse the cluster configuration: upgrade it";
        let unreadable = self.config.borrow().is_unreadable().then(|| unreadable.to_owned());
        let (cause, error) = match (self.virtual_ips.check(), unreadable) {
            (Err(error), _) => (Some(Impairment::InterfaceDown), Some(error.to_string())),
            (Ok(_), Some(error)) => (Some(Impairment::ConfigUnreadable), Some(error)),
            (Ok(_), None) => (None, None),
        };
        if self.lease.decline(cause) == cause {
            return;
        }
        match error {
            Some(error) => {
                error!(event = "node.unhealthy", %error, "this node is unhealthy and gives up its slots")
            }
            None => info!(event = "interface.recovered", "this node can serve calls again"),
        }
    }

    /// Passes the recent outages to the shards if they have changed.
    async fn follow_outages(&self, known: &mut KnownOutages) {
        let read = self.replica.state.keyed::<ServiceHistory>(&[]);
        let was_unreadable = std::mem::replace(&mut known.is_unreadable, read.is_err());
        match read.map(|history| history.unwrap_or_default().outages) {
            Ok(outages) if *outages != *known.recent => {
                known.recent = outages.into();
                self.broadcast(|| ToShard::Engine(Input::Outages(Arc::clone(&known.recent)))).await;
            }
            Err(error) if !was_unreadable => {
                warn!(event = "outage.read_failed", %error, "cannot read the recent outages; retrying");
            }
            Ok(_) | Err(_) => {}
        }
    }

    /// Observes whether each address is served, and passes the gaps to the shards if they have changed.
    async fn follow_gaps(&self, known: &mut KnownGaps) {
        let table = self.table.load();
        let now = self.replica.clock.now();
        let may_hold = self.exclusive.leased(self.replica.clock.monotonic()).is_some();
        for addr in table.addresses() {
            let Some(holder) = table.holder_of(addr) else { continue };
            let may_be_served = if holder == self.me {
                self.virtual_ips.held().borrow().contains(&addr)
            } else {
                // If there is no leader, the holder has had to let go as well.
                (may_hold || table.is_fixed(addr)) && !table.unacquired().contains(&addr)
            };
            let heard = if may_be_served { self.replica.raft.heard_at(holder) } else { None };
            let uncommitted_since = (self.cluster.borrow().live.get(&holder))
                .and_then(|member| member.status.load.uncommitted_since);
            let sighting = Sighting {
                holder,
                uncommitted_since,
                heard_at: heard.map(|(at, _)| self.replica.clock.at(at).unwrap_or(now)),
                stalled_ms: heard.map_or(0, |(_, stalled)| Millis::from(stalled).0),
            };
            known.watch.observe(now, addr, sighting, |former| {
                let slot =
                    table.generation_of(addr).and_then(|(slot, _)| self.replica.state.slot(slot));
                let reason = slot.and_then(|slot| Some(slot.history.last()?.reason));
                reason == Some(TransferReason::Failure) && !self.replica.raft.has_exited(former)
            });
        }
        let gaps = known.watch.gaps(now);
        if gaps != known.sent {
            known.sent = Arc::clone(&gaps);
            self.broadcast(|| ToShard::Engine(Input::Gaps(Arc::clone(&gaps)))).await;
        }
    }

    /// Updates the addresses that this node or another fails to acquire. Returns whether they changed.
    fn follow_unacquired(&self, wanted: &BTreeSet<SocketAddr>, known: &mut Unacquired) -> bool {
        let missing = wanted - &*self.virtual_ips.held().borrow();
        let cluster = self.cluster.borrow();
        let others = cluster.live.iter().filter(|(node, _)| **node != self.me);
        let reported = others.flat_map(|(node, member)| {
            member.status.load.unacquired.iter().map(|addr| (*node, *addr))
        });
        known.update(self.replica.clock.monotonic(), self.me, &missing, reported)
    }

    /// Passes the revocations of reservations to the shards if they have changed. If the state cannot be
    /// read, a call still finds a lower limit at its next renewal.
    async fn follow_revocations(&self, sent: &mut Arc<BTreeMap<Name, u64>>) {
        let read = self.replica.state.limits(|table| table.accounts().revocations()).ok();
        if let Some(revocations) = read.filter(|revocations| *revocations != **sent) {
            *sent = Arc::new(revocations);
            let sent = &*sent;
            self.broadcast(|| ToShard::Engine(Input::Revoked(Arc::clone(sent)))).await;
        }
    }

    async fn reconcile(&self, holdings: &mut OwnedSlots, sent: &mut SentToShards) {
        let slots = self.replica.state.slots();
        let nodes = self.replica.state.nodes();
        let is_live = self.is_live();
        self.table.publish(SlotTable::new(&slots, &nodes).with_unacquired(sent.unacquired.all()));
        // Read after the slots, so that it includes an outage that was recorded with their move.
        self.follow_outages(&mut sent.outages).await;
        self.follow_gaps(&mut sent.gaps).await;
        self.follow_listeners(&mut sent.listeners).await;
        self.follow_revocations(&mut sent.revocations).await;
        self.follow_addresses(&mut sent.addresses).await;
        self.follow_takeovers(&slots, &mut sent.generations).await;
        let changes = holdings.follow(self.me, is_live, &slots);
        let gained =
            changes.iter().filter(|change| matches!(change, SlotChange::Gained { .. })).count();
        self.publish(is_live, holdings.len(), gained);
        let mut gains = Vec::with_capacity(gained);
        for change in changes {
            match change {
                SlotChange::Lost { slot } => self.lose(slot).await,
                SlotChange::Gained { slot, epoch, reason } => {
                    count_change(slot, epoch, reason);
                    gains.push((slot, epoch, reason));
                }
            }
        }
        self.gain(&gains).await;
        self.publish(is_live, holdings.len(), 0);
    }

    /// Passes each gained slot to its shard as soon as its calls are loaded.
    async fn gain(&self, gains: &[(SlotId, Epoch, TransferReason)]) {
        let seen = self.replica.clock.monotonic();
        self.take_addresses().await;
        // Report the addresses now, because loading the calls can take long.
        self.follow_lease();
        // Each load occupies a core, and the slots that are already loaded have messages to process.
        // A load takes longer than its shard needs for the result, so there is one more than shards.
        let reads: Vec<_> = gains
            .iter()
            .map(|(slot, epoch, reason)| self.read(*slot, *epoch, *reason, seen))
            .collect();
        let mut reads = stream::iter(reads).buffered(self.shards.len() + 1);
        while let Some(read) = reads.next().await {
            if let Some((slot, gain)) = read {
                self.send_to_shard(slot, gain).await;
            }
            self.follow_lease();
            self.pulse.beat();
        }
    }

    /// Updates the transports to open at each address, and notifies the shards if the listeners
    /// changed.
    async fn follow_listeners(&self, known: &mut Arc<Listeners>) {
        let table = self.table.load();
        let mut plan = ListenerTransports::new();
        for listener in table.listeners().flat_map(|(_, listeners)| listeners) {
            plan.entry(listener.addr).or_default().insert(listener.transport);
        }
        self.ports.set_plan(plan);
        let found = crate::network::listeners(&table, &self.ports);
        if **known == found {
            return;
        }
        *known = Arc::new(found);
        self.broadcast(|| ToShard::Listeners(Arc::clone(known))).await;
    }

    /// Notifies the shards of the addresses that have been taken from a failed node. A call's owner need
    /// not hold the addresses of its legs, so every node does this.
    async fn follow_takeovers(
        &self,
        slots: &[SlotRecord],
        known: &mut BTreeMap<SocketAddr, (SlotId, Epoch)>,
    ) {
        let table = self.table.load();
        let before = std::mem::take(known);
        let mut taken = Vec::new();
        for addr in table.addresses() {
            let Some(generation) = table.generation_of(addr) else { continue };
            known.insert(addr, generation);
            let Some(&(slot, epoch)) = before.get(&addr) else { continue };
            let has_failed = slots
                .iter()
                .filter(|record| record.slot == slot)
                .flat_map(|record| &record.history)
                .any(|span| span.epoch > epoch && span.reason == TransferReason::Failure);
            if has_failed && !table.lost().contains(&addr) && !table.forwarded().contains(&addr) {
                taken.push(addr);
            }
        }
        if !taken.is_empty() {
            let taken: Arc<[SocketAddr]> = taken.into();
            self.broadcast(|| ToShard::Engine(Input::TakenOver(Arc::clone(&taken)))).await;
        }
    }

    /// Notifies the shards if the lost addresses or this node's home address changed.
    async fn follow_addresses(&self, known: &mut Arc<Addresses>) {
        let table = self.table.load();
        let lost = table.lost().clone();
        let home = table.home_of(self.me);
        let draining = table.draining().clone();
        let found = Addresses { lost, draining, forwarded: table.forwarded().clone(), home };
        if **known == found {
            return;
        }
        let lost = &found.lost;
        // A former address stays lost, and would be logged again at every start.
        let is_announced = |addr: &&SocketAddr| table.preferred_owner_of(**addr).is_some();
        for addr in lost.difference(&known.lost).filter(is_announced) {
            warn!(
                event = "address.lost", %addr,
                "no node can take this address over; its calls move to other addresses"
            );
        }
        for addr in known.lost.difference(lost).filter(is_announced) {
            info!(event = "address.restored", %addr, "the address is in service again");
        }
        let was_dead =
            |addr: &SocketAddr| known.lost.contains(addr) && !known.draining.contains(addr);
        for addr in lost.difference(&found.draining) {
            if !was_dead(addr) {
                self.forwarder.discard_from(*addr);
            }
        }
        // An address that no member has is retired, and its loss needs no attention.
        let of_members = lost.iter().filter(|addr| table.holder_of(**addr).is_some()).count();
        holdline_metrics::sip_addresses_lost().set(u32::try_from(of_members).unwrap_or(u32::MAX));
        *known = Arc::new(found);
        self.broadcast(|| ToShard::Engine(Input::Addresses(Arc::clone(known)))).await;
    }

    /// Notifies the shards if the addresses whose media is overloaded have changed. A call's owner need
    /// not hold its anchor, so those of the other nodes count too.
    async fn follow_relays(&self, known: &mut Arc<Overloads>) {
        self.media.check_overload(self.replica.clock.monotonic());
        let found = self.overloads();
        if **known != found {
            *known = Arc::new(found);
            let known = &*known;
            self.broadcast(|| ToShard::Engine(Input::Overloads(Arc::clone(known)))).await;
        }
    }

    fn overloads(&self) -> Overloads {
        let mut found = Overloads::default();
        let mut add = |node: NodeId, relay: bool, audio: bool, tenants: &[Name]| {
            if !relay && !audio && tenants.is_empty() {
                return;
            }
            for address in self.table.load().addresses_of(node) {
                found.relays.extend(relay.then_some(address));
                found.audio.extend(audio.then_some(address));
                found.audio_shares.extend(tenants.iter().map(|tenant| (address, tenant.clone())));
            }
        };
        for (node, member) in self.cluster.borrow().live.iter().filter(|(id, _)| **id != self.me) {
            let load = &member.status.load;
            add(*node, load.media_overloaded, load.audio_overloaded, &load.audio_tenants);
        }
        let audio = &self.media.audio;
        add(
            self.me,
            self.media.is_overloaded(),
            audio.is_overloaded(),
            &audio.tenants_over_share(),
        );
        let cluster = self.cluster.borrow();
        let others = cluster.live.iter().filter(|(node, _)| **node != self.me);
        let failing = others.filter(|(_, member)| member.status.load.store_failing);
        let own = self.recordings.failure().map(|_| self.me);
        for node in failing.map(|(node, _)| *node).chain(own) {
            found.stores.extend(self.table.load().addresses_of(node));
        }
        found
    }

    async fn broadcast(&self, message: impl Fn() -> ToShard) {
        for shard in &self.shards {
            // The channel closes only when the node is stopping.
            let _closed = shard.send(message()).await;
        }
    }

    async fn lose(&self, slot: SlotId) {
        info!(event = "slot.lost", %slot, "slot released");
        self.send_to_shard(slot, ToShard::Engine(Input::Lost { slot })).await;
    }

    /// Loads a slot's calls. A read error stops the node, because the calls would otherwise be lost
    /// silently.
    async fn read(
        &self,
        slot: SlotId,
        epoch: Epoch,
        reason: TransferReason,
        seen: Instant,
    ) -> Option<(SlotId, ToShard)> {
        let is_traced = self.config.borrow().shared.trace.enabled;
        let read = move |state: &StateReader| -> Result<ToShard, String> {
            let (calls, traced) = load_calls(state, slot, is_traced)?;
            let standalone = state.standalone_of_slot(slot).map_err(|error| error.to_string())?;
            Ok(ToShard::Gained { slot, epoch, reason, calls, traced, standalone, seen })
        };
        let read = self.replica.run(read).await;
        match read {
            Ok(Ok(gained)) => Some((slot, gained)),
            Ok(Err(error)) => {
                error!(event = "slot.read_failed", %slot, %error, "cannot read the slot's calls");
                // This fails only if the node is already stopping.
                let _stopping = self.failed.try_send(format!(
                    "cannot read the calls of slot {slot}: {error}; stopping so that another node takes over"
                ));
                None
            }
            Err(_) => None,
        }
    }

    async fn send_to_shard(&self, slot: SlotId, what: ToShard) {
        if let Some(shard) = self.shards.get(shard_of(slot, self.shards.len())) {
            // The channel closes only when the node is stopping.
            let _closed = shard.send(what).await;
        }
    }

    /// Acquires the slots' addresses and waits briefly for them, so that the shards' first messages
    /// have a source address.
    async fn take_addresses(&self) {
        let wanted = self.follow_lease();
        let mut held = self.virtual_ips.held();
        let arrived = held.wait_for(|held| wanted.is_subset(held));
        if tokio::time::timeout(ADDRESS_WAIT, arrived).await.is_err() {
            let missing: Vec<_> = wanted.iter().map(SocketAddr::to_string).collect();
            warn!(
                event = "virtual_ip.acquire_timed_out",
                ?missing,
                "virtual IPs are not acquired yet; continuing without them"
            );
        }
    }

    /// Requests this node's addresses while no leader can have moved them, and otherwise only those
    /// that no other node can take. Returns the requested addresses.
    fn follow_lease(&self) -> BTreeSet<SocketAddr> {
        let is_live = self.progress.borrow().is_live;
        let now = self.replica.clock.monotonic();
        let leased = self.exclusive.leased(now);
        let may = leased.is_some();
        let wanted = leased.unwrap_or_else(|| self.exclusive.fixed());
        if !may {
            let mut with_media = &self.table.load().addresses_of(self.me) - &wanted;
            with_media.retain(|addr| self.media_addresses.borrow().contains(&addr.ip()));
            self.virtual_ips.linger(&with_media);
        }
        if may {
            self.virtual_ips.hand_over(wanted.clone(), self.overlap);
            self.virtual_ips.linger(&BTreeSet::new());
        } else if !wanted.is_empty() || !self.is_lease_recent() {
            self.virtual_ips.hold(wanted.clone());
        } else {
            self.virtual_ips.suspend();
        }
        let missing = wanted.difference(&self.virtual_ips.held().borrow()).count();
        let elsewhere = self.virtual_ips.conflicts().len();
        self.progress.send_if_modified(|progress| progress.set_addresses(missing, elsewhere, now));
        let bindings = self.replica.state.registrar_totals().bindings;
        holdline_metrics::registrar_bindings().set(u32::try_from(bindings).unwrap_or(u32::MAX));
        if let Ok(count) = self.replica.state.limits(|table| table.users().subscriptions()) {
            holdline_metrics::subscriptions().set(count);
        }
        holdline_metrics::lease_held().set(if is_live && self.lease.is_valid(now) {
            1.0
        } else {
            0.0
        });
        wanted
    }

    /// Returns whether the lease expired only recently. Connections stay open during that time,
    /// because the lease may return, and peers behind a NAT are unreachable without them.
    fn is_lease_recent(&self) -> bool {
        let ended = self.lease.valid_until();
        let gone = ended.map(|end| self.replica.clock.monotonic().saturating_duration_since(end));
        gone.is_some_and(|gone| gone < CONNECTIONS_WAIT)
    }

    fn publish(&self, is_live: bool, slots: usize, recovering: usize) {
        holdline_metrics::slots_owned().set(u32::try_from(slots).unwrap_or(u32::MAX));
        self.progress.send_modify(|progress| {
            progress.is_live = is_live;
            progress.slots = slots;
            progress.recovering = recovering;
        });
    }
}

/// Decodes each call of a slot once, for the engine and for the traces.
fn load_calls(
    state: &StateReader,
    slot: SlotId,
    is_traced: bool,
) -> Result<(Vec<GainedCall>, Vec<RecoveredCall>), String> {
    let encoded = state.encoded_calls_of_slot(slot);
    let mut calls = Vec::with_capacity(encoded.len());
    let mut traced = Vec::with_capacity(if is_traced { encoded.len() } else { 0 });
    for bytes in encoded {
        let call = GainedCall::decode(bytes, |record| {
            // A new trace would bring back a number that has been erased.
            if is_traced && matches!(state.is_erased(record), Ok(false)) {
                traced.push(RecoveredCall::from(record));
            }
        });
        calls.push(call.map_err(|error| error.to_string())?);
    }
    Ok((calls, traced))
}

/// Notifies calls of copies of their INVITEs, of media timeouts, silences, digits and audio events. Only the
/// shard that owns a call reacts.
/// Copies and timeouts are repeated if they are missed, but a digit is lost.
async fn notify_calls(mut applied: Subscription, shards: Vec<mpsc::Sender<ToShard>>) {
    loop {
        let AppliedEffect::Action(action) = applied.next().await else { continue };
        let (call, message) = match action {
            Action::InviteCopied { call, copy, arrived } => {
                (call, ToShard::InviteCopied { call, copy, arrived })
            }
            Action::MediaTimedOut(call) => (call, ToShard::Engine(Input::MediaTimedOut { call })),
            Action::Silence(call, silence) => {
                (call, ToShard::Engine(Input::Silence { call, silence }))
            }
            Action::AudioEvent(call) => (call, ToShard::Engine(Input::AudioEvent { call })),
            Action::Digit { call, digit } => (call, ToShard::Engine(Input::Digit { call, digit })),
            _ => continue,
        };
        offer(&shards, call.slot, message);
    }
}

/// Notifies the shards of changes to the calls of watched users. If changes were missed, they check
/// all of their subscriptions.
async fn report_watched(mut applied: Subscription, shards: Vec<mpsc::Sender<ToShard>>) {
    loop {
        let user = match applied.next().await {
            AppliedEffect::Action(Action::CallsChanged(user)) => Some(user),
            AppliedEffect::Action(_) => continue,
            _ => None,
        };
        for shard in &shards {
            // The channel closes only when the node is stopping.
            let _closed = shard.send(ToShard::Engine(Input::CallsChanged(user))).await;
        }
    }
}

fn count_change(slot: SlotId, epoch: Epoch, reason: TransferReason) {
    holdline_metrics::slots_gained_total(reason.as_str()).increment(1);
    info!(event = "slot.gained", %slot, %epoch, reason = reason.as_str(), "slot acquired");
}

/// The poll interval while this node has no lease.
const LEASE_POLL: Duration = Duration::from_millis(10);

/// The poll interval while this node has a lease.
const STEADY_POLL: Duration = Duration::from_millis(100);

/// How long to wait before repeating an announcement.
const ANNOUNCE_EVERY: Duration = Duration::from_millis(500);

/// How long connections stay open without a lease: longer than an election and the lease renewal
/// after it. A peer whose request has been read tries elsewhere only once its connection closes.
const CONNECTIONS_WAIT: Duration = Duration::from_millis(1_500);

/// How often the SIP interface is checked.
const INTERFACE_POLL: Duration = Duration::from_millis(200);

/// How long gained slots wait for their addresses.
const ADDRESS_WAIT: Duration = Duration::from_millis(100);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_without_an_address_is_reset_only_when_all_are_bound() {
        let mut progress = OwnershipProgress::default();
        let start = tokio::time::Instant::now().into_std();
        let wait = Duration::from_secs(5);
        progress.set_addresses(2, 0, start);
        progress.set_addresses(1, 0, start + wait);
        assert_eq!(progress.addresses_missing_for(start + wait), wait);
        progress.set_addresses(0, 0, start + wait);
        assert!(progress.addresses_missing_for(start + wait * 2).is_zero());
    }
}
