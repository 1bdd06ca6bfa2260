//! Supervises the node's media relay (docs/concepts/internals/media.md).
//!
//! The supervisor is level-triggered: an applied entry only marks a call as stale. Its session is
//! then derived from the replicated state, and sent to the relay if it has changed.
//!
//! Invariant: nothing here depends on the lease.
//!
//! Invariant: until this incarnation is live, the slot table may be that of an earlier run, so only
//! sessions at fixed addresses are started.

mod child;
mod health;
mod reports;
mod reserved;
mod sessions;

use std::collections::{BTreeSet, VecDeque};
use std::fmt::Debug;
use std::future::{pending, ready};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::ops::{ControlFlow, RangeInclusive};
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use holdline_call::MediaRelay;
use holdline_cluster::ownership::SlotTable;
use holdline_media::protocol::{FromRelay, Reserved, ToRelay};
use holdline_model::media::MediaState;
use holdline_model::{CallId, CallRecord, NodeUp, SlotId};
use holdline_raft::{Action, AppliedEffect, RaftHandle, Subscription};
use holdline_sdp::MediaKeys;
use holdline_storage::{StateError, StateReader};
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use tracing::{error, warn};

pub use child::ChildRelay;
pub use health::MediaHealth;

use self::reports::Reports;
use self::sessions::{Relayed, Sessions};
use crate::active_config::ActiveConfig;
use crate::names::KnownNames;
use crate::runtime::NodeRuntime;
use crate::table::concerns_slots;

/// A media relay that the node controls.
pub trait Relay: Debug + Send + Sync {
    /// Starts a run of the relay that has no sessions.
    ///
    /// # Errors
    /// Fails if the relay cannot be started. The caller retries.
    fn connect(&self, runtime: &NodeRuntime) -> io::Result<RelayLink>;
}

/// The channels to one run of a relay. `events` closes when the run has ended or hangs.
#[derive(Debug)]
pub struct RelayLink {
    pub commands: mpsc::Sender<ToRelay>,
    pub events: mpsc::Receiver<FromRelay>,
}

/// The relay of a node, and the keys and ports that its calls use.
#[derive(Clone, Debug)]
pub struct MediaParts {
    pub relay: Arc<dyn Relay>,
    pub settings: MediaRelay,
}

/// The sources of the trunks' addresses, whose SIP ports the relay must know.
#[derive(Debug)]
pub(crate) struct TrunkAddresses {
    pub(crate) config: watch::Receiver<Arc<ActiveConfig>>,
    pub(crate) names: KnownNames,
}

/// Starts the supervisor. It publishes the addresses that carry sessions in `in_use`.
pub(crate) fn start(
    runtime: &NodeRuntime,
    raft: &RaftHandle,
    me: &NodeUp,
    parts: &MediaParts,
    trunks: TrunkAddresses,
    health: Arc<MediaHealth>,
    in_use: watch::Sender<BTreeSet<IpAddr>>,
) {
    let reports = Arc::new(Reports::default());
    runtime.spawn(Arc::clone(&reports).commit(runtime.clone(), raft.clone()));
    let supervisor = Supervisor {
        runtime: runtime.clone(),
        me: me.clone(),
        state: raft.state(),
        applied: raft.subscribe(),
        relay: Arc::clone(&parts.relay),
        keys: Arc::clone(&parts.settings.keys),
        ports: parts.settings.ports.clone(),
        trunks,
        link: None,
        connected_at: Instant::now(),
        connect_at: Some(Instant::now()),
        crashes: 0,
        sessions: Sessions::default(),
        reserved: Reserved::default(),
        unscanned: VecDeque::new(),
        rescan_at: Some(Instant::now()),
        reports,
        health,
        in_use,
    };
    runtime.spawn(supervisor.run());
}

struct Supervisor {
    runtime: NodeRuntime,
    me: NodeUp,
    state: StateReader,
    applied: Subscription,
    relay: Arc<dyn Relay>,
    keys: Arc<MediaKeys>,
    ports: RangeInclusive<u16>,
    trunks: TrunkAddresses,
    link: Option<RelayLink>,
    connected_at: Instant,
    /// When to start the relay, while there is no link.
    connect_at: Option<Instant>,
    /// The number of consecutive runs that ended within [`STABLE_AFTER`].
    crashes: u32,
    sessions: Sessions,
    /// The reserved addresses, as last sent to the relay.
    reserved: Reserved,
    /// The slots whose calls may be missing from the index.
    unscanned: VecDeque<SlotId>,
    rescan_at: Option<Instant>,
    reports: Arc<Reports>,
    health: Arc<MediaHealth>,
    in_use: watch::Sender<BTreeSet<IpAddr>>,
}

impl Supervisor {
    async fn run(mut self) {
        loop {
            self.follow_timers();
            self.follow_effects(None);
            self.flush();
            let has_work = self.sessions.has_stale() || !self.unscanned.is_empty();
            let may_read = has_work && self.sessions.outbox.len() < BATCH;
            let wake = [self.connect_at, self.rescan_at, self.sessions.next_expiry()];
            let wake = wake.into_iter().flatten().min();
            let (commands, events) =
                self.link.as_mut().map(|link| (&link.commands, &mut link.events)).unzip();
            let blocked = commands
                .filter(|commands| !commands.is_closed() && !self.sessions.outbox.is_empty());
            // Not biased, so that a flood of reports cannot delay sessions.
            tokio::select! {
                effect = self.applied.next() => self.follow_effects(Some(effect)),
                event = or_pending(events.map(mpsc::Receiver::recv)) => self.receive(event),
                Ok(()) = self.trunks.config.changed() => self.follow_reserved(),
                _ = or_pending(blocked.map(has_capacity)) => {}
                () = ready(()), if may_read => self.read().await,
                () = or_pending(wake.map(tokio::time::sleep_until)) => {}
            }
        }
    }

    fn follow_timers(&mut self) {
        let now = Instant::now();
        if self.connect_at.take_if(|at| *at <= now).is_some() {
            self.connect(now);
        }
        if self.rescan_at.take_if(|at| *at <= now).is_some() {
            self.rescan();
        }
        self.sessions.expire(now);
    }

    /// Handles `first` and all effects that are waiting.
    fn follow_effects(&mut self, mut first: Option<AppliedEffect>) {
        let mut has_moved = false;
        let mut has_missed = false;
        while let Some(effect) = first.take().or_else(|| self.applied.next().now_or_never()) {
            match effect {
                AppliedEffect::Action(Action::MediaChanged(call)) => self.sessions.mark(call),
                AppliedEffect::Action(action) => has_moved |= concerns_slots(action),
                AppliedEffect::Replaced { .. } | AppliedEffect::Missed => has_missed = true,
            }
        }
        if has_missed {
            self.rescan();
        } else if has_moved {
            self.follow_table();
        }
    }

    /// Reads the slot table itself, because the slot reconciler may be busy loading calls.
    fn follow_table(&mut self) {
        // The nodes are read first: slots that are read after this incarnation's entry are current.
        let me = &self.me;
        let nodes = self.state.nodes();
        let table = SlotTable::new(&self.state.slots(), &nodes);
        let held = if nodes
            .iter()
            .any(|node| (node.node, node.incarnation) == (me.node, me.incarnation))
        {
            table.addresses_of(me.node)
        } else {
            table
                .fixed_addresses_of(me.node)
                .into_iter()
                .filter(|address| me.sip.contains(address))
                .collect()
        };
        self.follow_reserved();
        self.sessions.hold(held, Instant::now() + self.runtime.config.sip.virtual_ip.overlap());
    }

    fn follow_reserved(&mut self) {
        let routing = Arc::clone(&self.trunks.config.borrow().routing);
        let nodes = self.state.nodes();
        let current = reserved::reserved(&nodes, routing.trunks(), &self.trunks.names, &self.ports);
        if current != self.reserved {
            self.reserved.clone_from(&current);
            self.sessions.outbox.push_back(ToRelay::Reserved(current));
        }
    }

    /// Queues every slot for a scan. Those that are queued already keep their turn.
    fn rescan(&mut self) {
        self.follow_table();
        let queued: BTreeSet<_> = self.unscanned.iter().copied().collect();
        let slots = self.state.slots().into_iter().map(|record| record.slot);
        self.unscanned.extend(slots.filter(|slot| !queued.contains(slot)));
    }

    /// Reads a batch of stale calls and scans one slot. The steps are short, so that a long scan
    /// neither delays new calls nor misses further effects.
    async fn read(&mut self) {
        let state = self.state.clone();
        let keys = Arc::clone(&self.keys);
        let calls = self.sessions.take_stale(BATCH);
        let held = self.sessions.anchors();
        let slot = self.unscanned.pop_front();
        let work = move || {
            let read = |call| (call, read_call(&state, call, &held, &keys));
            let calls: Vec<_> = calls.into_iter().map(read).collect();
            (calls, slot.map(|slot| (slot, relayed_calls(&state, slot))))
        };
        // This fails only if the node is stopping.
        let Ok((calls, scanned)) = holdline_raft::offload(&self.runtime.tasks, work).await else {
            return;
        };
        for (call, read) in calls {
            match read {
                Ok(relayed) => self.sessions.update(call, relayed),
                Err(error) => self.read_failed(&error),
            }
        }
        match scanned {
            Some((slot, Ok(calls))) => self.sessions.mark_slot(slot, calls),
            Some((_, Err(error))) => self.read_failed(&error),
            None => {}
        }
    }

    fn read_failed(&mut self, error: &StateError) {
        if self.rescan_at.is_none() {
            warn!(event = "media.read_failed", %error, "cannot read a relayed call; retrying");
            self.rescan_at = Some(Instant::now() + RESCAN_AFTER);
        }
    }

    fn flush(&mut self) {
        let outbox = &mut self.sessions.outbox;
        match &self.link {
            Some(link) => {
                while !outbox.is_empty()
                    && let Ok(permit) = link.commands.try_reserve()
                    && let Some(command) = outbox.pop_front()
                {
                    permit.send(command);
                }
            }
            // The next run is sent everything.
            None => outbox.clear(),
        }
        if let Some(addresses) = self.sessions.take_addresses() {
            self.in_use.send_replace(addresses);
        }
    }

    fn connect(&mut self, now: Instant) {
        self.connected_at = now;
        match self.relay.connect(&self.runtime) {
            Ok(link) => {
                self.link = Some(link);
                self.sessions.restart();
                let start = ToRelay::Start { secret: self.keys.secret };
                self.sessions.outbox.extend([start, ToRelay::Reserved(self.reserved.clone())]);
            }
            Err(error) => {
                error!(event = "media.relay_start_failed", %error, "cannot start the media relay; retrying");
                self.disconnected();
            }
        }
    }

    fn receive(&mut self, event: Option<FromRelay>) {
        match event {
            Some(FromRelay::Report(report)) => self.reports.push(report),
            Some(FromRelay::Status(status)) => {
                let is_stable = self.connected_at.elapsed() >= STABLE_AFTER;
                self.health.status(status, is_stable, self.runtime.clock.monotonic());
                // Nothing signals a new DNS result, so the heartbeat serves as a timer.
                self.follow_reserved();
            }
            None => self.disconnected(),
        }
    }

    fn disconnected(&mut self) {
        let is_stable = self.connected_at.elapsed() >= STABLE_AFTER;
        self.crashes = if is_stable { 1 } else { self.crashes.saturating_add(1) };
        self.link = None;
        self.connect_at = Some(Instant::now() + restart_delay(self.crashes));
        self.health.stopped(self.crashes > IMMEDIATE_RESTARTS);
    }
}

/// Reads a relayed call that is active, and derives its session if one of its anchors is in `held`.
fn read_call(
    state: &StateReader,
    call: CallId,
    held: &BTreeSet<SocketAddr>,
    keys: &MediaKeys,
) -> Result<Option<Relayed>, StateError> {
    let Some(record) = state.call(call)? else { return Ok(None) };
    let media = record.media.as_deref().filter(|_| record.end.is_none());
    let Some(media) = media else { return Ok(None) };
    let mut session = None;
    if let Some(anchor) = media.anchors().find(|anchor| held.contains(anchor)) {
        let learned = state.keyed::<MediaState>(&MediaState::key(call))?.unwrap_or_default();
        session = holdline_sdp::session_at(anchor, &record, learned, keys);
    }
    Ok(Some(Relayed { anchors: media.anchors().collect(), session }))
}

fn relayed_calls(state: &StateReader, slot: SlotId) -> Result<Vec<CallId>, StateError> {
    let mut calls = Vec::new();
    state.for_each_call(slot, |record| {
        calls.extend(anchor_of(&record).map(|_| record.call));
        ControlFlow::Continue(())
    })?;
    Ok(calls)
}

fn anchor_of(record: &CallRecord) -> Option<SocketAddr> {
    record.media.as_ref().filter(|_| record.end.is_none()).map(|media| media.anchor)
}

/// Returns the delay before the restart that follows this many consecutive crashes.
fn restart_delay(crashes: u32) -> Duration {
    match crashes.checked_sub(IMMEDIATE_RESTARTS + 1) {
        None => Duration::ZERO,
        Some(excess) => (RESTART_DELAY * (1 << excess.min(8))).min(MAX_RESTART_DELAY),
    }
}

async fn has_capacity(commands: &mpsc::Sender<ToRelay>) -> bool {
    commands.reserve().await.is_ok()
}

async fn or_pending<F: Future>(future: Option<F>) -> F::Output {
    match future {
        Some(future) => future.await,
        None => pending().await,
    }
}

/// The number of calls that are read in one step. Reading pauses while as many commands wait.
const BATCH: usize = 64;

/// The number of consecutive crashes after which the relay is still restarted at once.
const IMMEDIATE_RESTARTS: u32 = 3;
const RESTART_DELAY: Duration = Duration::from_millis(100);
const MAX_RESTART_DELAY: Duration = Duration::from_secs(2);

/// How long a relay must run for its earlier crashes to be forgotten.
const STABLE_AFTER: Duration = Duration::from_secs(10);

/// How long after a read error all calls are read again.
const RESCAN_AFTER: Duration = Duration::from_secs(5);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_repeated_crashes_delay_a_restart() {
        let delays = [1, 3, 4, 5, u32::MAX].map(|crashes| restart_delay(crashes).as_millis());
        assert_eq!(delays, [0, 0, 100, 200, 2_000]);
    }
}
