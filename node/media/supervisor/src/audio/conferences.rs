//! The two tasks that run a node's part in conferences (docs/concepts/internals/conferences.md). One reads
//! their plans, so that the other, which drives the [`Router`], never waits for the disk.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use holdline_audio::protocol::{FromAudio, MixerSettings};
use holdline_cluster::forward::Forwarder;
use holdline_model::conference::{ActiveConference, Conference, ConferenceId, MixPlan};
use holdline_model::recording::{Channels, RecordingId};
use holdline_model::{CallId, NodeId, SlotId};
use holdline_runtime::Replica;
use holdline_runtime::rejections::RejectionLog;
use holdline_storage::{StateError, StateReader};
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc};
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};
use tracing::warn;

use super::pool::{Pool, Share};
use super::recorder::Sink;
use super::router::{Local, Outbox, Router};
use super::worker::{Mailboxes, Services};

/// The supervisor's messages for the tasks. Only the latest state of each thing is kept, so none is dropped.
#[derive(Debug, Default)]
pub(crate) struct Conferences {
    stale: Mutex<Stale>,
    marked: Notify,
    unread: Mutex<Unread>,
    changed: Notify,
}

/// The conferences that must be read again.
#[derive(Debug, Default)]
struct Stale {
    some: BTreeSet<ConferenceId>,
    is_all: bool,
}

#[derive(Debug, Default)]
struct Unread {
    owners: Option<BTreeMap<SlotId, NodeId>>,
    plans: BTreeMap<ConferenceId, Option<MixPlan>>,
    locals: BTreeMap<CallId, Option<Local>>,
}

impl Conferences {
    pub(crate) fn mark(&self, conference: ConferenceId) {
        self.stale.lock().some.insert(conference);
        self.marked.notify_one();
    }

    pub(crate) fn mark_all(&self) {
        self.stale.lock().is_all = true;
        self.marked.notify_one();
    }

    pub(crate) fn set_owners(&self, owners: BTreeMap<SlotId, NodeId>) {
        self.unread.lock().owners = Some(owners);
        self.changed.notify_one();
    }

    pub(super) fn set_local(&self, call: CallId, local: Option<Local>) {
        self.unread.lock().locals.insert(call, local);
        self.changed.notify_one();
    }

    /// Reads the plans of the conferences that have been marked, for as long as the node runs.
    pub(super) async fn follow(self: Arc<Self>, replica: Replica) {
        let mut known: BTreeSet<ConferenceId> = BTreeSet::new();
        loop {
            self.marked.notified().await;
            let mut stale = take(&mut *self.stale.lock());
            if stale.is_all {
                stale.some.extend(&known);
            }
            // This fails only if the node is stopping.
            let Ok(read) = replica.run(move |state| read_plans(state, stale)).await else { return };
            match read {
                Ok(plans) => {
                    for (conference, plan) in &plans {
                        if plan.is_some() {
                            known.insert(*conference);
                        } else {
                            known.remove(conference);
                        }
                    }
                    self.unread.lock().plans.extend(plans);
                    self.changed.notify_one();
                }
                Err(error) => {
                    warn!(event = "conference.read_failed", %error, "cannot read a conference; retrying");
                    sleep(RETRY_AFTER).await;
                    self.mark_all();
                }
            }
        }
    }
}

fn read_plans(
    state: &StateReader,
    mut stale: Stale,
) -> Result<BTreeMap<ConferenceId, Option<MixPlan>>, StateError> {
    let mut from = stale.is_all.then(Vec::<u8>::new);
    while let Some(key) = from {
        let page = state.scan_keyed::<ActiveConference>(&key, PAGE)?;
        stale.some.extend(page.iter().map(|(_, active)| active.0));
        from = page.get(PAGE - 1).map(|(key, _)| key.clone());
    }
    let mut plans = BTreeMap::new();
    for id in stale.some {
        let conference = state.keyed::<Conference>(&Conference::key(id))?;
        plans.insert(id, conference.and_then(|conference| conference.mix_plan()));
    }
    Ok(plans)
}

/// Connects the router to the workers, the other nodes and the recorder.
pub(super) struct RouterTask {
    router: Router,
    services: Arc<Services>,
    workers: Arc<Mailboxes>,
    forwarder: Forwarder,
    load: Pool,
    mixers: BTreeMap<ConferenceId, Mixer>,
    log: RejectionLog<ConferenceId>,
}

/// What a running mixer holds.
struct Mixer {
    _load: Share,
    recording: Option<(RecordingId, Sink)>,
}

impl RouterTask {
    pub(super) fn new(
        services: Arc<Services>,
        workers: Arc<Mailboxes>,
        worker_count: NonZeroUsize,
        forwarder: Forwarder,
        load: Pool,
    ) -> Self {
        Self {
            router: Router::new(services.runtime.config.node.id, worker_count),
            services,
            workers,
            forwarder,
            load,
            mixers: BTreeMap::new(),
            log: RejectionLog::default(),
        }
    }

    pub(super) async fn run(
        mut self,
        conferences: Arc<Conferences>,
        mut from_workers: mpsc::Receiver<(usize, FromAudio)>,
    ) {
        let mut from_nodes = self.forwarder.receive_audio();
        let mut ticks = interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut frames = Vec::new();
        let mut datagrams = Vec::new();
        let mut prepare_at = Instant::now();
        loop {
            // Neither queue closes, because this task holds a sender of each.
            tokio::select! {
                () = conferences.changed.notified() => self.read(&conferences),
                _ = from_workers.recv_many(&mut frames, BATCH) => {}
                _ = from_nodes.recv_many(&mut datagrams, BATCH) => {}
                _ = ticks.tick(), if !self.router.is_idle() => {
                    let now = Instant::now();
                    self.router.tick(now);
                    self.publish_health();
                    // Any node may be the next mixer, and a handshake or a start would lengthen the gap.
                    if prepare_at <= now {
                        prepare_at = now + PREPARE_INTERVAL;
                        self.forwarder.prepare_audio();
                        for worker in self.router.standby_workers() {
                            self.workers.get(worker).prepare();
                        }
                    }
                }
            }
            let now = Instant::now();
            for (worker, frame) in frames.drain(..) {
                self.router.receive_from_worker(now, worker, frame);
            }
            for (node, messages) in datagrams.drain(..) {
                for message in messages {
                    self.router.receive(now, node, message);
                }
            }
            self.flush();
        }
    }

    fn read(&mut self, conferences: &Conferences) {
        let Unread { owners, plans, locals } = take(&mut *conferences.unread.lock());
        let now = Instant::now();
        if let Some(owners) = owners {
            self.router.set_owners(now, owners);
        }
        for (conference, plan) in plans {
            self.router.set_plan(conference, plan);
        }
        self.router.set_locals(now, locals);
        // No tick follows the end of the last conference.
        if self.router.is_idle() {
            self.publish_health();
        }
    }

    fn publish_health(&self) {
        self.services.health.lacks_mix.store(self.router.lacks_mix(), Ordering::Relaxed);
    }

    fn flush(&mut self) {
        let Outbox { mixers, to_workers, to_nodes, recorded, missing } = take(&mut self.router.out);
        for (conference, plan) in mixers {
            let settings = self.put_mixer(conference, plan);
            self.workers.get(self.router.worker_of(conference)).put_mixer(conference, settings);
            holdline_metrics::audio_load_ratio().set(self.load.ratio());
        }
        for (worker, frames) in to_workers {
            self.workers.get(worker).send_frames(frames);
        }
        for (node, messages) in to_nodes {
            self.forwarder.send_audio(node, messages);
        }
        for (conference, mulaw) in recorded {
            let mixer = self.mixers.get_mut(&conference);
            if let Some((_, sink)) = mixer.and_then(|mixer| mixer.recording.as_mut()) {
                sink.push(true, &mulaw);
            }
        }
        for conference in missing {
            holdline_metrics::audio_failures_total("mix").increment(1);
            if self.log.may_log(self.services.runtime.clock.now(), conference, "mix") {
                warn!(
                    event = "conference.mix_missing", %conference,
                    "no audio, or only part of it, arrives from the mixer of a conference"
                );
            }
        }
    }

    /// Brings a mixer's load and recording in line with its plan, and returns its settings.
    fn put_mixer(&mut self, id: ConferenceId, plan: Option<MixPlan>) -> Option<MixerSettings> {
        let former = self.mixers.remove(&id).and_then(|mixer| mixer.recording);
        let plan = plan?;
        let open =
            |id: RecordingId| (id, self.services.recorder.open(id, &plan.tenant, Channels::Mono));
        let recording = former
            .filter(|(id, _)| plan.recording == Some(*id))
            .or_else(|| plan.recording.map(open));
        let speakers = plan.members.iter().filter(|(_, may_speak)| *may_speak);
        let speakers: Vec<_> = speakers.map(|(call, _)| *call).collect();
        // A mixer is never rejected, because its participants have been admitted.
        let load = self.load.force(&plan.tenant, MIXER_LOAD + speakers.len() / 2);
        self.mixers.insert(id, Mixer { _load: load, recording });
        Some(MixerSettings { speakers, beeps: plan.beeps, is_recorded: plan.recording.is_some() })
    }
}

/// The estimated load of a mixer without speakers, in thousandths of a core.
const MIXER_LOAD: usize = 2;

/// How often a node renews its subscriptions, and so how long the loss of one delays the mix.
const TICK: Duration = Duration::from_millis(100);
const PREPARE_INTERVAL: Duration = Duration::from_secs(1);

/// The number of frames that are routed together.
const BATCH: usize = 256;

/// The number of conferences in one step of a scan.
const PAGE: usize = 1_024;
const RETRY_AFTER: Duration = Duration::from_secs(5);
