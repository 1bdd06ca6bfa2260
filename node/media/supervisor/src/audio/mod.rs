//! Carries out the audio plans of the calls that this node relays (docs/concepts/internals/audio.md).
//!
//! | module | purpose | tasks |
//! |---|---|---|
//! | this one | passes each plan to the task of its worker | none: it is part of the supervisor |
//! | `worker` | runs one audio worker, and owns the state of its calls | one each |
//! | `call`, `queue` | that state, without I/O | none |
//! | `playback`, `stream` | the *sources*, which produce the audio for a leg's queue | one each |
//! | `sounds`, `speech` | loads, decodes and caches sounds | one per load |
//! | `documents` | requests the URL of a conference's music or announcement | none: it is part of a playback |
//! | `conferences` | reads the plans of conferences, and drives the router | two |
//! | `router` | routes their frames between workers and nodes, without I/O | none |
//! | `taps` | passes captured audio to recordings, and listens for speech | none: it is part of a worker's |
//! | `recorder` | writes recordings to the store, and probes it | two |
//! | `spool` | the segments of one recording that wait for that, without I/O | none |
//! | `isolation` | detects that the node cannot know whether it still has its calls | one |
//!
//! Invariant: the supervisor never waits for any of these tasks.

mod call;
mod conferences;
mod documents;
mod health;
mod isolation;
mod mix_delivery;
mod playback;
mod pool;
mod queue;
mod recorder;
mod router;
mod sounds;
pub(crate) mod speech;
mod spool;
mod stream;
mod taps;
mod worker;

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::io;
use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use holdline_audio::protocol::{FromAudio, ToAudio};
use holdline_cluster::forward::Forwarder;
use holdline_config::SpeechConfig;
use holdline_http::Client;
use holdline_model::CallId;
use holdline_model::audio::{AudioLeg, AudioPlan, AudioState, Generation, Pressed, Speech};
use holdline_model::media::Codec;
use holdline_runtime::Replica;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

pub use self::health::AudioHealth;
pub use self::recorder::Recorder;

use holdline_runtime::NodeRuntime;
use holdline_runtime::active_config::ActiveConfig;
use holdline_runtime::auth_tokens::AuthTokens;

use self::call::Assignment;
use self::conferences::{Conferences, RouterTask};
use self::isolation::Isolation;
use self::pool::{Pool, Share};
use self::router::Local;
use self::sounds::Sounds;
use self::stream::Connector;
use self::worker::{MAX_FRAMES, Mailbox, Mailboxes, Services, Update};
use super::reports::Reports;
use super::runs::WorkerLink;

/// The processes and servers that a node's audio depends on. The simulation replaces them. Each
/// future must end by a deadline.
pub trait AudioTools: Debug + Send + Sync {
    /// Starts a run of the audio worker that belongs to a worker of the relay. It has no calls.
    ///
    /// # Errors
    /// Fails if it cannot be started. The caller retries.
    fn connect_audio(&self, runtime: &NodeRuntime, worker: usize) -> io::Result<AudioLink>;

    /// Returns the file at a URL. A tenant may see the error.
    fn download(&self, client: Client, url: String) -> BoxFuture<'_, Result<SoundFile, String>>;

    /// Returns a file in which a text is spoken. The error is for the operator.
    fn speak(&self, config: SpeechConfig, speech: Speech)
    -> BoxFuture<'_, Result<Vec<u8>, String>>;

    /// Converts a file to [`holdline_audio::protocol::Samples::Linear`]. A tenant may see the error.
    fn decode(&self, file: Vec<u8>) -> BoxFuture<'_, Result<Vec<u8>, String>>;
}

/// The channels to one run of an audio worker.
pub type AudioLink = WorkerLink<ToAudio, FromAudio>;

/// A downloaded file.
#[derive(Debug)]
pub struct SoundFile {
    pub bytes: Vec<u8>,
    /// How long it may be reused, if the server has specified that.
    pub max_age: Option<Duration>,
}

/// The ways in which a node's media reaches the rest of the cluster.
#[derive(Debug)]
pub struct ClusterHandles {
    pub replica: Replica,
    pub forwarder: Forwarder,
    pub recorder: Arc<Recorder>,
}

/// What the replicated state says about the audio of a call that this node relays.
#[derive(Debug)]
pub(crate) struct Planned {
    pub(crate) plan: AudioPlan,
    pub(crate) committed: AudioState,
    pub(crate) moves: u32,
    /// The anchor at which this node relays the call.
    pub(crate) anchor: SocketAddr,
    /// False if the call is leaving that anchor in a planned move.
    pub(crate) is_current: bool,
}

/// The calls with audio that this node relays, and the tasks of their workers.
pub(crate) struct Audio {
    pub(crate) conferences: Arc<Conferences>,
    load: Pool,
    /// The anchors that the slot table assigns to this node.
    generations: BTreeMap<SocketAddr, Generation>,
    /// When the node last gained one.
    gained_at: Instant,
    calls: BTreeMap<CallId, Placed>,
    workers: Arc<Mailboxes>,
}

struct Placed {
    worker: Arc<Mailbox>,
    anchor: SocketAddr,
    is_participant: bool,
    _load: Share,
}

impl Audio {
    pub(crate) fn new(
        runtime: &NodeRuntime,
        cluster: &ClusterHandles,
        tools: Arc<dyn AudioTools>,
        workers: NonZeroUsize,
        config: watch::Receiver<Arc<ActiveConfig>>,
        reports: Arc<Reports>,
        health: Arc<AudioHealth>,
    ) -> Self {
        let ClusterHandles { replica, forwarder, recorder } = cluster;
        let (frames, from_workers) = mpsc::channel(MAX_FRAMES);
        let load = health.load.get_or_init(|| Pool::new(workers.get() * WORKER_CAPACITY)).clone();
        let sounds = Sounds::new(
            runtime.clone(),
            replica.clone(),
            Arc::clone(&tools),
            workers,
            config.clone(),
            Arc::clone(&health),
            recorder.recordings.clone(),
        );
        let services = Services {
            runtime: runtime.clone(),
            tools,
            sounds: Arc::new(sounds),
            recorder: Arc::clone(recorder),
            recognitions: taps::request_pool(),
            documents: documents::Documents {
                config: config.clone(),
                tokens: AuthTokens::new(runtime, replica.clone()),
            },
            connector: Connector { config, tokens: AuthTokens::new(runtime, replica.clone()) },
            isolation: Isolation::new(runtime.clone(), replica.clone()),
            reports,
            health,
            frames,
        };
        let services = Arc::new(services);
        let mailboxes = Arc::new(Mailboxes::new(Arc::clone(&services)));
        let conferences = Arc::new(Conferences::default());
        let router = RouterTask::new(
            services,
            Arc::clone(&mailboxes),
            workers,
            forwarder.clone(),
            load.clone(),
        );
        runtime.spawn(router.run(Arc::clone(&conferences), from_workers));
        runtime.spawn(Arc::clone(&conferences).follow(replica.clone()));
        Self {
            conferences,
            load,
            generations: BTreeMap::new(),
            gained_at: Instant::now(),
            calls: BTreeMap::new(),
            workers: mailboxes,
        }
    }

    pub(crate) fn has(&self, call: CallId) -> bool {
        self.calls.contains_key(&call)
    }

    /// Replaces the anchors of this node. Returns the calls that must be read again.
    pub(crate) fn hold(&mut self, generations: BTreeMap<SocketAddr, Generation>) -> Vec<CallId> {
        let before = std::mem::replace(&mut self.generations, generations);
        if self.generations.keys().any(|anchor| !before.contains_key(anchor)) {
            self.gained_at = Instant::now();
        }
        let has_changed = |anchor: &SocketAddr| before.get(anchor) != self.generations.get(anchor);
        let calls = self.calls.iter().filter(|(_, placed)| has_changed(&placed.anchor));
        calls.map(|(call, _)| *call).collect()
    }

    /// Starts or updates a call whose session is at the relay's worker with this index.
    pub(crate) fn put(&mut self, call: CallId, index: usize, planned: Planned) {
        let Planned { plan, committed, moves, anchor, is_current } = planned;
        // A call's own load does not count against it.
        let was_participant = self.calls.remove(&call).is_some_and(|placed| placed.is_participant);
        // A takeover must not be what ends a call's audio.
        let may_be_resumed = self.gained_at.elapsed() < RESUME_WITHIN || moves > 0;
        let is_over_share = !may_be_resumed && self.load.is_over_share(&plan.tenant);
        let generation = self.generations.get(&anchor).copied();
        let is_active = is_current && generation.is_some();
        let load = self.load.force(&plan.tenant, if is_active { load_of(&plan) } else { 0 });
        let worker = self.workers.get(index);
        let mixed = plan.mixed.filter(|_| is_active);
        let local = mixed.map(|mixed| Local { conference: mixed.conference, worker: index });
        let is_participant = local.is_some();
        if is_participant || was_participant {
            self.conferences.set_local(call, local);
        }
        let assignment =
            Assignment { plan, committed, moves, generation, is_active, is_over_share };
        worker.update(call, Update::Assigned(Box::new(assignment)));
        self.calls.insert(call, Placed { worker, anchor, is_participant, _load: load });
        self.publish_load();
    }

    /// Stops a call that has ended, or that needs no audio any more.
    pub(crate) fn end(&mut self, call: CallId) {
        self.remove(call, Update::Ended);
    }

    /// Stops a call that another node continues.
    pub(crate) fn lose(&mut self, call: CallId) {
        self.remove(call, Update::Lost);
    }

    /// Passes on a digit that the relay has received.
    pub(crate) fn press(&self, call: CallId, digit: Pressed) {
        if let Some(placed) = self.calls.get(&call) {
            placed.worker.press(call, digit);
        }
    }

    fn remove(&mut self, call: CallId, why: Update) {
        if let Some(placed) = self.calls.remove(&call) {
            placed.worker.update(call, why);
            if placed.is_participant {
                self.conferences.set_local(call, None);
            }
            drop(placed);
            self.publish_load();
        }
    }

    fn publish_load(&self) {
        holdline_metrics::audio_load_ratio().set(self.load.ratio());
    }
}

/// Estimates the CPU time that a plan takes, in thousandths of a core.
fn load_of(plan: &AudioPlan) -> usize {
    let of_leg = |leg: &AudioLeg| match leg.format.codec {
        Codec::Opus => 12,
        Codec::G722 => 3,
        _ => 1,
    };
    let participants = usize::from(plan.mixed.is_some());
    let taps = plan.recordings.len() + usize::from(plan.listening.is_some());
    participants
        + plan.forks.len()
        + taps
        + plan.legs.iter().map(of_leg).sum::<usize>()
        + 2 * plan.streams.len()
}

/// What one worker can carry, in the unit of [`load_of`].
const WORKER_CAPACITY: usize = 1_000;

/// How long after it has gained an anchor a node takes any call for one that it resumes.
const RESUME_WITHIN: Duration = Duration::from_secs(10);
