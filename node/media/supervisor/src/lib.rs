//! Supervises the node's media relay (docs/concepts/internals/media.md).
//!
//! The supervisor is level-triggered: an applied entry only marks a call as stale. Its session is
//! then derived from the replicated state, and sent to the relay if it has changed. The same read
//! derives its audio plan, which `audio` carries out.
//!
//! Invariant: no session depends on the lease.
//!
//! Invariant: until this incarnation is live, the slot table may be that of an earlier run, so only
//! sessions at fixed addresses are started, and no audio plan: its call may have moved or ended.

mod audio;
mod child;
mod confinement;
mod filter;
mod health;
mod live_nodes;
mod overload;
mod reports;
mod reserved;
mod runs;
mod sessions;
mod workers;

use std::collections::{BTreeSet, VecDeque};
use std::future::ready;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::num::NonZeroUsize;
use std::ops::{ControlFlow, RangeInclusive};
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use holdline_cluster::ownership::SlotTable;
use holdline_model::media::{MediaState, Observed};
use holdline_model::{CallId, Format, NodeUp, SlotId};
use holdline_raft::{Action, AppliedEffect, Subscription};
use holdline_relay::protocol::{FromRelay, RejectedSource, ToRelay};
use holdline_runtime::Replica;
use holdline_sdp::MediaKeys;
use holdline_storage::{StateError, StateReader};
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::warn;

use self::sessions::anchor_of;

pub use audio::{AudioHealth, AudioLink, AudioTools, ClusterHandles, Recorder, SoundFile};
pub use child::ChildRelay;
pub use health::{MediaHealth, MediaStatus};
pub use live_nodes::live_nodes;
pub use runs::WorkerLink;
pub use workers::RelayLink;

use holdline_runtime::NodeRuntime;
use holdline_runtime::active_config::ActiveConfig;
use holdline_runtime::names::KnownNames;
use holdline_runtime::rejections::RejectionLog;
use holdline_runtime::table::concerns_slots;

use self::audio::{Audio, Planned};
use self::reports::Reports;
use self::sessions::{Relayed, Sessions, rank};
use self::workers::Workers;

/// A media relay that the node controls, and its audio workers.
pub trait Relay: AudioTools {
    /// Returns how many workers may run at a time.
    fn workers(&self) -> NonZeroUsize {
        NonZeroUsize::MIN
    }

    /// Starts a run of the worker with this index. It has no sessions.
    ///
    /// # Errors
    /// Fails if the relay cannot be started. The caller retries.
    fn connect(&self, runtime: &NodeRuntime, worker: usize) -> io::Result<RelayLink>;
}

/// The relay of a node, and the keys and ports that its calls use.
#[derive(Clone, Debug)]
pub struct MediaParts {
    pub relay: Arc<dyn Relay>,
    /// The same on all nodes.
    pub keys: Arc<MediaKeys>,
    pub ports: RangeInclusive<u16>,
}

/// The sources of the trunks' addresses, whose SIP ports the relay must know.
#[derive(Debug)]
pub struct TrunkAddresses {
    pub config: watch::Receiver<Arc<ActiveConfig>>,
    pub names: KnownNames,
}

/// Starts the supervisor. It publishes the addresses that carry sessions in `in_use`.
pub fn start(
    runtime: &NodeRuntime,
    cluster: &ClusterHandles,
    me: &NodeUp,
    parts: &MediaParts,
    trunks: TrunkAddresses,
    health: Arc<MediaHealth>,
    in_use: watch::Sender<BTreeSet<IpAddr>>,
) {
    let replica = &cluster.replica;
    let reports = Arc::new(Reports::default());
    runtime.spawn(Arc::clone(&reports).commit(replica.clone()));
    let relay = Arc::clone(&parts.relay);
    let host = runtime.clone();
    let workers = Workers::new(
        Box::new(move |worker| relay.connect(&host, worker)),
        parts.relay.workers(),
        Arc::clone(&health),
    );
    let audio = Audio::new(
        runtime,
        cluster,
        Arc::<dyn Relay>::clone(&parts.relay),
        parts.relay.workers(),
        trunks.config.clone(),
        Arc::clone(&reports),
        Arc::clone(&health.audio),
    );
    let supervisor = Supervisor {
        runtime: runtime.clone(),
        me: me.clone(),
        replica: replica.clone(),
        applied: replica.raft.subscribe(),
        workers,
        audio,
        keys: Arc::clone(&parts.keys),
        ports: parts.ports.clone(),
        trunks,
        sessions: Sessions::default(),
        unscanned: VecDeque::new(),
        rescan_at: Some(Instant::now()),
        reserve_at: Instant::now(),
        reports,
        health,
        in_use,
        rejections: RejectionLog::default(),
    };
    runtime.spawn(supervisor.run());
}

struct Supervisor {
    runtime: NodeRuntime,
    me: NodeUp,
    replica: Replica,
    applied: Subscription,
    workers: Workers,
    audio: Audio,
    keys: Arc<MediaKeys>,
    ports: RangeInclusive<u16>,
    trunks: TrunkAddresses,
    sessions: Sessions,
    /// The slots whose calls may be missing from the index.
    unscanned: VecDeque<SlotId>,
    rescan_at: Option<Instant>,
    /// When the reserved addresses are listed again. Nothing signals a new DNS result.
    reserve_at: Instant,
    reports: Arc<Reports>,
    health: Arc<MediaHealth>,
    in_use: watch::Sender<BTreeSet<IpAddr>>,
    rejections: RejectionLog,
}

impl Supervisor {
    async fn run(mut self) {
        loop {
            self.follow_timers();
            self.follow_effects(None);
            self.flush();
            let has_work = self.sessions.has_stale() || !self.unscanned.is_empty();
            let wake = [self.workers.next_start(), self.rescan_at, self.sessions.next_expiry()];
            let wake = wake.into_iter().flatten().fold(self.reserve_at, Instant::min);
            // Not biased, so that a flood of reports cannot delay sessions.
            tokio::select! {
                effect = self.applied.next() => self.follow_effects(Some(effect)),
                event = self.workers.receive() => self.receive(event),
                Ok(()) = self.trunks.config.changed() => self.follow_reserved(),
                () = ready(()), if has_work => self.read().await,
                () = tokio::time::sleep_until(wake) => {}
            }
        }
    }

    fn follow_timers(&mut self) {
        let now = Instant::now();
        self.sessions.resend(self.workers.start_due(now));
        if self.rescan_at.take_if(|at| *at <= now).is_some() {
            self.rescan();
        }
        if self.reserve_at <= now {
            self.follow_reserved();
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
                AppliedEffect::Action(Action::AudioEvent(call)) if self.audio.has(call) => {
                    self.sessions.mark(call);
                }
                AppliedEffect::Action(Action::ConferenceChanged(conference)) => {
                    self.audio.conferences.mark(conference);
                }
                AppliedEffect::Action(action) => has_moved |= concerns_slots(&action),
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
        let nodes = self.replica.state.nodes();
        let table = SlotTable::new(&self.replica.state.slots(), &nodes);
        let is_live =
            nodes.iter().any(|node| (node.node, node.incarnation) == (me.node, me.incarnation));
        let held = if is_live {
            table.addresses_of(me.node)
        } else {
            table
                .fixed_addresses_of(me.node)
                .into_iter()
                .filter(|address| me.sip.contains(address))
                .collect()
        };
        let owners = table.iter().filter(|_| is_live).map(|(slot, owned)| (slot, owned.owner));
        self.audio.conferences.set_owners(owners.collect());
        self.follow_reserved();
        let generations =
            held.iter().filter(|_| is_live).map(|anchor| (*anchor, table.generation_of(*anchor)));
        for call in self.audio.hold(generations.collect()) {
            self.sessions.mark(call);
        }
        self.sessions.hold(held, Instant::now() + self.runtime.config.sip.virtual_ip.overlap());
    }

    fn follow_reserved(&mut self) {
        let config = Arc::clone(&self.trunks.config.borrow());
        let nodes = self.replica.state.nodes();
        let trunks = config.routing.trunks();
        let advertised = config.index.advertised();
        let current =
            reserved::reserved(&nodes, trunks, advertised, &self.trunks.names, &self.ports);
        self.workers.reserve(current);
        self.reserve_at = Instant::now() + RESERVE_INTERVAL;
    }

    /// Queues every slot for a scan. Those that are queued already keep their turn.
    fn rescan(&mut self) {
        self.follow_table();
        self.audio.conferences.mark_all();
        let queued: BTreeSet<_> = self.unscanned.iter().copied().collect();
        let slots = self.replica.state.slots().into_iter().map(|record| record.slot);
        self.unscanned.extend(slots.filter(|slot| !queued.contains(slot)));
    }

    /// Reads a batch of stale calls and scans one slot. The steps are short, so that a long scan
    /// neither delays new calls nor misses further effects. Of the calls that are to be resumed, those
    /// with the latest audio come first.
    async fn read(&mut self) {
        let keys = Arc::clone(&self.keys);
        let mut resumed = self.sessions.take_unranked();
        let mut calls = self.sessions.take_stale(BATCH);
        let held = self.sessions.anchors();
        let slot = self.unscanned.pop_front();
        let work = move |state: &StateReader| {
            // These records cost a fraction of the calls' own.
            rank(&mut resumed, |call| state.keyed(&MediaState::key(call)).ok().flatten());
            let later = resumed.split_off(resumed.len().min(BATCH));
            calls.append(&mut resumed);
            let read = |call| (call, read_call(state, call, &held, &keys));
            let calls: Vec<_> = calls.into_iter().map(read).collect();
            (calls, later, slot.map(|slot| (slot, relayed_calls(state, slot))))
        };
        // This fails only if the node is stopping.
        let Ok((calls, later, scanned)) = self.replica.run(work).await else {
            return;
        };
        self.sessions.resume(later);
        for (call, read) in calls {
            match read {
                Ok(read) => self.update(call, read),
                Err(error) => self.read_failed(&error),
            }
        }
        match scanned {
            Some((slot, Ok(calls))) => self.sessions.mark_slot(slot, calls),
            Some((_, Err(error))) => self.read_failed(&error),
            None => {}
        }
    }

    fn update(&mut self, call: CallId, read: Option<ReadCall>) {
        let (relayed, planned) = read.map(|read| (read.relayed, read.planned)).unzip();
        let is_elsewhere = relayed.as_ref().is_some_and(|relayed| relayed.session.is_none());
        self.sessions.update(call, relayed);
        match planned.flatten() {
            Some(planned) => {
                // This places the session, and the audio follows it.
                self.flush();
                if let Some(worker) = self.workers.index_of(call) {
                    self.audio.put(call, worker, planned);
                }
            }
            None if is_elsewhere => self.audio.lose(call),
            None => self.audio.end(call),
        }
    }

    fn read_failed(&mut self, error: &StateError) {
        if self.rescan_at.is_none() {
            warn!(event = "media.read_failed", %error, "cannot read a relayed call; retrying");
            self.rescan_at = Some(Instant::now() + RESCAN_AFTER);
        }
    }

    fn flush(&mut self) {
        for command in self.sessions.outbox.drain(..) {
            if let ToRelay::Remove(call) = command {
                self.audio.lose(call);
            }
            self.workers.send(command);
        }
        if let Some(addresses) = self.sessions.take_addresses() {
            self.in_use.send_replace(addresses);
        }
    }

    fn receive(&mut self, event: Option<(usize, FromRelay)>) {
        match event {
            Some((_, FromRelay::Report(mut report))) => match report.observed {
                Observed::Pressed(digit) => self.audio.press(report.call, digit),
                // Only the node may number events and name a generation.
                Observed::Audio { .. } => {}
                Observed::Silence(_) if self.replica.state.format() < Format::V2 => {}
                _ => {
                    holdline_relay::encrypt_keys(&self.keys.secret, &mut report);
                    self.reports.push(report);
                }
            },
            Some((worker, FromRelay::Status(status))) => {
                let is_stable = !self.workers.is_crash_looping();
                self.health.status(worker, &status, is_stable, self.runtime.clock.monotonic());
                status.rejected_sources.into_iter().for_each(|rejected| self.log(rejected));
            }
            None => {}
        }
    }

    fn log(&mut self, RejectedSource { call, leg, source }: RejectedSource) {
        if self.rejections.may_log(self.runtime.clock.now(), source.ip(), "media") {
            warn!(
                event = "media.source_rejected", %call, %leg, %source,
                "a leg is silent, and packets from an unknown source are dropped; anyone can send \
                 them: if the leg is a trunk and that host is its own, add it to media_networks"
            );
        }
    }
}

/// A relayed call that is active.
struct ReadCall {
    relayed: Relayed,
    /// `None` unless this node relays the call, and the call needs audio.
    planned: Option<Planned>,
}

/// Reads a call, and derives its session and its audio plan if one of its anchors is in `held`.
fn read_call(
    state: &StateReader,
    call: CallId,
    held: &BTreeSet<SocketAddr>,
    keys: &MediaKeys,
) -> Result<Option<ReadCall>, StateError> {
    let Some(record) = state.call(call)? else { return Ok(None) };
    let media = record.media.as_deref().filter(|_| record.end.is_none());
    let Some(media) = media else { return Ok(None) };
    let mut session = None;
    let mut planned = None;
    if let Some(anchor) = media.anchors().find(|anchor| held.contains(anchor)) {
        let learned = state.keyed::<MediaState>(&MediaState::key(call))?.unwrap_or_default();
        let mut plan = holdline_sdp::audio_plan(&record);
        if let Some((plan, seat)) = plan.as_mut().zip(learned.seat.as_deref()) {
            seat.add_to(plan, &record);
        }
        planned = plan.map(|plan| Planned {
            plan,
            committed: learned.audio.clone(),
            moves: media.moves,
            anchor,
            is_current: anchor == media.anchor,
        });
        session = holdline_sdp::session_at(anchor, &record, learned, keys);
    }
    if let Some(session) = &mut session {
        holdline_relay::decrypt_keys(&keys.secret, session);
    }
    let relayed = Relayed { anchors: media.anchors().collect(), session };
    Ok(Some(ReadCall { relayed, planned }))
}

fn relayed_calls(state: &StateReader, slot: SlotId) -> Result<Vec<CallId>, StateError> {
    let mut calls = Vec::new();
    state.for_each_call(slot, |record| {
        calls.extend(anchor_of(&record).map(|_| record.call));
        ControlFlow::Continue(())
    })?;
    Ok(calls)
}

/// The number of changed calls, and of resumed calls, that are read in one step.
const BATCH: usize = 32;

const RESERVE_INTERVAL: Duration = Duration::from_secs(1);

/// How long after a read error all calls are read again.
const RESCAN_AFTER: Duration = Duration::from_secs(5);
