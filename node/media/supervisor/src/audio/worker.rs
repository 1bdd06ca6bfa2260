//! The task that runs one audio worker, and that owns the state of its calls.
//!
//! Invariant: the worker's messages are looked up only among its own calls, so one that has been
//! compromised cannot affect others.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::mem::take;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use holdline_audio::protocol::{FromAudio, MixerSettings, ToAudio};
use holdline_model::audio::Pressed;
use holdline_model::conference::ConferenceId;
use holdline_model::{CallId, Name};
use holdline_runtime::NodeRuntime;
use holdline_runtime::rejections::RejectionLog;
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc};
use tokio::time::{Instant, MissedTickBehavior, interval};
use tracing::{error, warn};

use super::call::{Assignment, CallAudio, Failure, Outbox, Start, Subject};
use super::isolation::Isolation;
use super::pool::Pool;
use super::queue::{SourceMessage, SourceSender};
use super::recorder::Recorder;
use super::sounds::Sounds;
use super::stream::Connector;
use super::taps::Taps;
use super::{AudioHealth, AudioTools, playback};
use crate::reports::Reports;
use crate::runs::Runs;

/// What the tasks of all workers share.
pub(super) struct Services {
    pub(super) runtime: NodeRuntime,
    pub(super) tools: Arc<dyn AudioTools>,
    pub(super) sounds: Arc<Sounds>,
    pub(super) recorder: Arc<Recorder>,
    /// The requests to the speech-to-text service.
    pub(super) recognitions: Pool,
    pub(super) documents: super::documents::Documents,
    pub(super) connector: Connector,
    pub(super) isolation: Isolation,
    pub(super) reports: Arc<Reports>,
    pub(super) health: Arc<AudioHealth>,
    /// Takes the frames of conferences to the router, each with the index of its worker.
    pub(super) frames: mpsc::Sender<(usize, FromAudio)>,
}

#[derive(Debug)]
pub(super) enum Update {
    Assigned(Box<Assignment>),
    Ended,
    Lost,
}

/// The supervisor's messages for a task. Only the latest update of a call is kept, so none is dropped.
#[derive(Debug, Default)]
pub(super) struct Mailbox {
    unread: Mutex<Unread>,
    changed: Notify,
}

#[derive(Debug, Default)]
struct Unread {
    updates: BTreeMap<CallId, Update>,
    digits: Vec<(CallId, Pressed)>,
    mixers: BTreeMap<ConferenceId, Option<MixerSettings>>,
    frames: Vec<ToAudio>,
    is_expected: bool,
}

impl Mailbox {
    /// Starts the worker, although it may have nothing to do yet.
    pub(super) fn prepare(&self) {
        self.unread.lock().is_expected = true;
        self.changed.notify_one();
    }

    pub(super) fn update(&self, call: CallId, update: Update) {
        self.unread.lock().updates.insert(call, update);
        self.changed.notify_one();
    }

    /// Starts or updates a mixer, or stops it if there are no settings.
    pub(super) fn put_mixer(&self, conference: ConferenceId, settings: Option<MixerSettings>) {
        self.unread.lock().mixers.insert(conference, settings);
        self.changed.notify_one();
    }

    /// Passes on frames of conferences. They are dropped if too many are waiting.
    pub(super) fn send_frames(&self, frames: Vec<ToAudio>) {
        let mut unread = self.unread.lock();
        if unread.frames.len() < MAX_FRAMES {
            unread.frames.extend(frames);
            self.changed.notify_one();
        } else {
            holdline_metrics::conference_frames_dropped_total().increment(frames.len() as u64);
        }
    }

    pub(super) fn press(&self, call: CallId, digit: Pressed) {
        let mut unread = self.unread.lock();
        if unread.digits.len() < MAX_DIGITS {
            unread.digits.push((call, digit));
            self.changed.notify_one();
        } else {
            holdline_metrics::queue_overflows_total("media_reports").increment(1);
        }
    }
}

/// The tasks that have been needed so far, by the index of their worker.
pub(super) struct Mailboxes {
    services: Arc<Services>,
    started: Mutex<BTreeMap<usize, Arc<Mailbox>>>,
}

impl Mailboxes {
    pub(super) fn new(services: Arc<Services>) -> Self {
        Self { services, started: Mutex::default() }
    }

    /// Returns the mailbox of a worker, whose task starts on first use.
    pub(super) fn get(&self, index: usize) -> Arc<Mailbox> {
        let new = || start(index, Arc::clone(&self.services));
        Arc::clone(self.started.lock().entry(index).or_insert_with(new))
    }
}

/// Starts the task of the worker with this index.
fn start(index: usize, services: Arc<Services>) -> Arc<Mailbox> {
    let mailbox = Arc::new(Mailbox::default());
    let (sources, from_sources) = mpsc::channel(SOURCE_QUEUE);
    let runtime = services.runtime.clone();
    let worker = Worker {
        index,
        taps: Taps::new(Arc::clone(&services.recorder), services.recognitions.clone()),
        services,
        runs: Runs::new(),
        calls: BTreeMap::new(),
        mixers: BTreeMap::new(),
        frames: Vec::new(),
        is_expected: false,
        out: Outbox::default(),
        sources,
        log: RejectionLog::default(),
    };
    runtime.spawn(worker.run(Arc::clone(&mailbox), from_sources));
    mailbox
}

struct Worker {
    index: usize,
    services: Arc<Services>,
    runs: Runs<ToAudio, FromAudio>,
    calls: BTreeMap<CallId, CallAudio>,
    taps: Taps,
    mixers: BTreeMap<ConferenceId, MixerSettings>,
    /// The frames of conferences that follow the commands in `out`.
    frames: Vec<ToAudio>,
    /// Set from [`Mailbox::prepare`] until the next attempt to start the worker.
    is_expected: bool,
    out: Outbox,
    sources: mpsc::Sender<SourceMessage>,
    log: RejectionLog<Name>,
}

impl Worker {
    async fn run(mut self, mailbox: Arc<Mailbox>, mut from_sources: mpsc::Receiver<SourceMessage>) {
        let mut ticks = interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                () = mailbox.changed.notified() => self.read(&mailbox),
                event = poll_fn(|cx| self.runs.poll_event(cx)) => self.receive(event),
                Some(message) = from_sources.recv() => self.receive_from_source(message),
                Some(heard) = self.taps.recognitions.next() => self.taps.events.push(heard),
                _ = ticks.tick(), if self.is_needed() => self.tick(),
            }
            self.start_if_due();
            self.flush();
        }
    }

    fn is_needed(&self) -> bool {
        !(self.calls.is_empty() && self.mixers.is_empty())
    }

    fn read(&mut self, mailbox: &Mailbox) {
        let Unread { updates, digits, mixers, frames, is_expected } =
            take(&mut *mailbox.unread.lock());
        self.frames = frames;
        self.is_expected = is_expected;
        for (conference, settings) in mixers {
            if let Some(settings) = settings {
                self.out.commands.unsent.push(ToAudio::PutMixer(conference, settings.clone()));
                self.mixers.insert(conference, settings);
            } else if self.mixers.remove(&conference).is_some() {
                self.out.commands.unsent.push(ToAudio::RemoveMixer(conference));
            }
        }
        let now = self.services.runtime.clock.now();
        let is_isolated = self.services.isolation.is_isolated();
        for (call, update) in updates {
            if let Update::Assigned(assignment) = update {
                if assignment.is_active {
                    self.taps.assign(call, &assignment.plan, &assignment.committed);
                } else {
                    self.taps.remove(call);
                }
                let new = || CallAudio::new(call, Assignment::clone(&assignment));
                let audio = self.calls.entry(call).or_insert_with(new);
                audio.assign(now, *assignment, is_isolated, &mut self.out);
            } else if let Some(audio) = self.calls.remove(&call) {
                self.taps.remove(call);
                audio.close(matches!(update, Update::Ended), &mut self.out);
            }
        }
        for (call, digit) in digits {
            if let Some(audio) = self.calls.get_mut(&call) {
                audio.press(now, digit, &mut self.out);
            }
        }
        // Nothing restarts a worker without calls, so nothing else would clear its alarm.
        if !self.is_needed() && self.runs.next_start().is_some() {
            self.services.health.stopped(self.index, false);
        }
    }

    fn receive(&mut self, event: Option<FromAudio>) {
        let clock = &self.services.runtime.clock;
        let out = &mut self.out;
        match event {
            Some(FromAudio::Played { call, mark, .. }) => {
                self.calls.entry(call).and_modify(|audio| audio.played(clock.now(), mark, out));
            }
            Some(FromAudio::Captured { call, leg, is_inbound, mulaw }) => {
                self.taps.captured(call, leg, is_inbound, &mulaw);
                if let Some(audio) = self.calls.get_mut(&call) {
                    audio.captured(clock.now(), leg, is_inbound, &mulaw, out);
                }
            }
            Some(FromAudio::Pressed { call, digit }) => {
                self.calls.entry(call).and_modify(|audio| audio.press(clock.now(), digit, out));
            }
            Some(frame @ (FromAudio::Voice(_) | FromAudio::Mix { .. })) => {
                if self.services.frames.try_send((self.index, frame)).is_err() {
                    holdline_metrics::conference_frames_dropped_total().increment(1);
                }
            }
            Some(FromAudio::Status(status)) => {
                self.runs.heartbeat();
                let is_crash_looping = self.runs.is_crash_looping();
                self.services.health.status(
                    self.index,
                    status,
                    is_crash_looping,
                    clock.monotonic(),
                );
            }
            None => self.failed(),
        }
    }

    fn receive_from_source(&mut self, SourceMessage { call, source, message }: SourceMessage) {
        if let Some(audio) = self.calls.get_mut(&call) {
            audio.receive(self.services.runtime.clock.now(), source, message, &mut self.out);
        }
    }

    fn tick(&mut self) {
        self.taps.tick();
        let now = self.services.runtime.clock.now();
        let is_isolated = self.services.isolation.is_isolated();
        self.calls.values_mut().for_each(|audio| audio.tick(now, is_isolated, &mut self.out));
    }

    fn start_if_due(&mut self) {
        let is_wanted = take(&mut self.is_expected) || self.is_needed();
        if !is_wanted || self.runs.next_start().is_none_or(|at| at > Instant::now()) {
            return;
        }
        match self.services.tools.connect_audio(&self.services.runtime, self.index) {
            Ok(link) => {
                self.runs.started(link);
                self.out.commands.unsent.clear();
                self.calls.values_mut().for_each(|audio| audio.resume(&mut self.out));
                for (conference, settings) in &self.mixers {
                    self.out.commands.unsent.push(ToAudio::PutMixer(*conference, settings.clone()));
                }
            }
            Err(error) => {
                error!(event = "audio.worker_start_failed", %error, "cannot start an audio worker; retrying");
                self.failed();
            }
        }
    }

    fn failed(&mut self) {
        holdline_metrics::audio_failures_total("worker").increment(1);
        self.runs.failed();
        let is_crash_looping = self.runs.is_crash_looping() && self.is_needed();
        self.services.health.stopped(self.index, is_crash_looping);
    }

    fn flush(&mut self) {
        for (call, event) in self.taps.events.drain(..) {
            if let Some(audio) = self.calls.get_mut(&call) {
                audio.notify(self.services.runtime.clock.now(), event, &mut self.out);
            }
        }
        let is_sent = self.out.commands.unsent.drain(..).all(|command| self.runs.send(command));
        if !is_sent {
            self.failed();
        }
        for frame in self.frames.drain(..) {
            if !self.runs.offer(frame, MAX_FRAMES) {
                holdline_metrics::conference_frames_dropped_total().increment(1);
            }
        }
        self.out.reports.drain(..).for_each(|report| self.services.reports.push(report));
        let runtime = &self.services.runtime;
        for Start { call, source, subject, from, inbox } in self.out.starts.drain(..) {
            let sender = SourceSender { call, source, worker: self.sources.clone() };
            match subject {
                Subject::Playback(playback) => {
                    let sounds = Arc::clone(&self.services.sounds);
                    let documents = self.services.documents.clone();
                    runtime.spawn(playback::run(playback, from, sounds, documents, sender, inbox));
                }
                Subject::Stream(stream) => {
                    runtime.spawn(self.services.connector.clone().run(stream, sender, inbox));
                }
            }
        }
        for Failure { call, tenant, kind, cause } in self.out.failures.drain(..) {
            holdline_metrics::audio_failures_total(kind).increment(1);
            if self.log.may_log(runtime.clock.now(), tenant.clone(), kind) {
                warn!(event = "audio.failed", %call, %tenant, kind, cause, "a playback or stream failed");
            }
        }
    }
}

/// How often an event that is not committed is proposed again.
const TICK: Duration = Duration::from_millis(500);

/// The number of messages from sources that may wait. The sources then wait too, and take turns.
const SOURCE_QUEUE: usize = 256;

const MAX_DIGITS: usize = 1_024;

/// The number of frames of conferences that may wait for a worker, or for the router.
pub(super) const MAX_FRAMES: usize = 2_048;
