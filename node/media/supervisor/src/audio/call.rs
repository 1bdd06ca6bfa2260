//! Brings one call's sources and its state in the worker in line with its plan. No I/O.
//!
//! Invariant: only the oldest event is proposed, with the number that follows the committed ones, until
//! it is among them. A repeat has no effect, and no event can overtake another.
//!
//! Invariant: a stream is sent [`ToSource::Stop`] only if the record no longer has it.

use std::collections::VecDeque;

use bytes::Bytes;
use holdline_audio::protocol::ToAudio;
use holdline_guard::{Meter, MeterRate};
use holdline_model::audio::{
    AudioEvent, AudioPlan, AudioReport, AudioState, Generation, MAX_CAUSE_BYTES, Playback,
    PlaybackId, Position, Pressed, Stream, Tracks,
};
use holdline_model::conference::Mixed;
use holdline_model::media::{Digit, MediaReport, Observed};
use holdline_model::{CallId, LegId, Millis, Name};
use tokio::sync::mpsc;
use tokio::sync::mpsc::error::TrySendError;

use super::queue::{Commands, Cue, FromSource, Queue, ToSource};
use super::taps;

/// A call's plan, and this node's part in it.
#[derive(Clone, Debug)]
pub(super) struct Assignment {
    pub(super) plan: AudioPlan,
    pub(super) committed: AudioState,
    pub(super) moves: u32,
    /// `None` if the node is handing the anchor over, and must not report.
    pub(super) generation: Option<Generation>,
    /// False if another node carries the plan out. This one then reports only digits.
    pub(super) is_active: bool,
    /// Whether the tenant's other calls use up its share.
    pub(super) is_over_share: bool,
}

/// What the task of a worker must do for its calls.
#[derive(Debug, Default)]
pub(super) struct Outbox {
    pub(super) commands: Commands,
    pub(super) reports: Vec<MediaReport>,
    pub(super) starts: Vec<Start>,
    pub(super) failures: Vec<Failure>,
    last_source: u64,
}

/// A source whose task must be started.
#[derive(Debug)]
pub(super) struct Start {
    pub(super) call: CallId,
    pub(super) source: u64,
    pub(super) subject: Subject,
    /// Where a playback begins.
    pub(super) from: Position,
    pub(super) inbox: mpsc::Receiver<ToSource>,
}

#[derive(Debug)]
pub(super) struct Failure {
    pub(super) call: CallId,
    pub(super) tenant: Name,
    /// The label in the metrics.
    pub(super) kind: &'static str,
    pub(super) cause: String,
}

/// What a source carries out.
#[derive(Clone, Debug)]
pub(super) enum Subject {
    Playback(Playback),
    Stream(Stream),
}

#[derive(Debug)]
pub(super) struct CallAudio {
    call: CallId,
    assignment: Assignment,
    /// Whether the tenant has been within its share. The call's further playbacks then always run.
    is_admitted: bool,
    is_isolated: bool,
    sources: Vec<Source>,
    /// The [`ToAudio::Put`] that the worker has.
    put: Option<ToAudio>,
    /// The forks that the worker has.
    forks: Vec<holdline_model::audio::Forked>,
    /// The participant that the worker has.
    mixed: Option<Mixed>,
    /// The events that are not committed yet, each with its time.
    events: VecDeque<(Millis, AudioEvent)>,
    /// The last proposal of the oldest one.
    proposed: Option<MediaReport>,
    digits: Meter,
}

#[derive(Debug)]
struct Source {
    id: u64,
    subject: Subject,
    /// `None` once the source has ended. It then stays while it is in the plan, so that it is not repeated.
    task: Option<mpsc::Sender<ToSource>>,
    queue: Queue,
}

impl Subject {
    fn is_same(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Playback(ours), Self::Playback(theirs)) => ours == theirs,
            (Self::Stream(ours), Self::Stream(theirs)) => ours.number == theirs.number,
            _ => false,
        }
    }

    /// Returns the event that reports its end. Music on hold and ringback have none, because they are
    /// played again whenever they return to the plan.
    fn end(&self, cause: Option<String>) -> Option<AudioEvent> {
        match self {
            Self::Playback(Playback {
                id: PlaybackId::Hold(_) | PlaybackId::Ringback(_), ..
            }) => None,
            Self::Playback(playback) => Some(AudioEvent::PlaybackEnded { id: playback.id, cause }),
            Self::Stream(stream) => Some(AudioEvent::StreamEnded { number: stream.number, cause }),
        }
    }

    fn is_ended_by(&self, event: &AudioEvent) -> bool {
        match (self, event) {
            (Self::Playback(playback), AudioEvent::PlaybackEnded { id, .. }) => playback.id == *id,
            (Self::Stream(stream), AudioEvent::StreamEnded { number, .. }) => {
                stream.number == *number
            }
            _ => false,
        }
    }
}

impl Source {
    /// Returns its playback unless that has ended.
    fn playback(&self) -> Option<&Playback> {
        let Subject::Playback(playback) = &self.subject else { return None };
        self.task.as_ref().map(|_| playback)
    }

    /// Returns its stream unless that has ended.
    fn stream(&self) -> Option<&Stream> {
        let Subject::Stream(stream) = &self.subject else { return None };
        self.task.as_ref().map(|_| stream)
    }

    /// Returns false if the task has too many messages waiting.
    fn send(&self, message: ToSource) -> bool {
        let sent = self.task.as_ref().map(|task| task.try_send(message));
        !matches!(sent, Some(Err(TrySendError::Full(_))))
    }
}

impl CallAudio {
    /// Creates the state of a call. Nothing starts before [`Self::assign`].
    pub(super) fn new(call: CallId, assignment: Assignment) -> Self {
        Self {
            call,
            assignment,
            is_admitted: false,
            is_isolated: false,
            sources: Vec::new(),
            put: None,
            forks: Vec::new(),
            mixed: None,
            events: VecDeque::new(),
            proposed: None,
            digits: Meter::default(),
        }
    }

    pub(super) fn assign(
        &mut self,
        now: Millis,
        assignment: Assignment,
        is_isolated: bool,
        out: &mut Outbox,
    ) {
        self.assignment = assignment;
        self.is_admitted |= !self.assignment.is_over_share;
        self.is_isolated = is_isolated;
        self.reconcile(now, out);
    }

    /// Repeats the oldest event, and closes or reopens the streams if the isolation has changed.
    pub(super) fn tick(&mut self, now: Millis, is_isolated: bool, out: &mut Outbox) {
        self.proposed = None;
        if std::mem::replace(&mut self.is_isolated, is_isolated) != is_isolated
            || !self.events.is_empty()
        {
            self.reconcile(now, out);
        }
    }

    /// Stops everything. If the call `has_ended`, its streams say so.
    pub(super) fn close(self, has_ended: bool, out: &mut Outbox) {
        for source in self.sources.iter().filter(|source| has_ended && source.stream().is_some()) {
            source.send(ToSource::Stop);
        }
        out.commands.unsent.extend(self.put.map(|_| ToAudio::Remove(self.call)));
    }

    /// Sends a new run of the worker all that it needs.
    pub(super) fn resume(&mut self, out: &mut Outbox) {
        for source in &mut self.sources {
            source.queue.direct(self.call, None, &mut Commands::default());
        }
        out.commands.unsent.extend(self.put.clone());
        self.forks.clear();
        self.fork(out);
        self.mixed = None;
        self.join(out);
        self.feed(out);
    }

    /// Handles a message from the task of a source.
    pub(super) fn receive(&mut self, now: Millis, id: u64, message: FromSource, out: &mut Outbox) {
        let is_it = |source: &Source| source.id == id && source.task.is_some();
        let Some(index) = self.sources.iter().position(is_it) else { return };
        match message {
            FromSource::Piece(piece) => self.sources[index].queue.push(piece),
            FromSource::Clear => {
                let cues = self.sources[index].queue.clear(self.call, &mut out.commands);
                self.follow_cues(now, index, cues, out);
            }
            FromSource::Died(cause) => {
                let source = &mut self.sources[index];
                source.queue.clear(self.call, &mut out.commands);
                let tenant =
                    source.stream().map(|stream| stream.tenant.clone()).unwrap_or_default();
                out.failures.push(Failure { call: self.call, tenant, kind: "agent", cause });
            }
            FromSource::Closed(cause) => self.finish(now, index, cause, out),
        }
        self.feed(out);
    }

    pub(super) fn played(&mut self, now: Millis, mark: u64, out: &mut Outbox) {
        for index in 0..self.sources.len() {
            let cues = self.sources[index].queue.played(mark);
            self.follow_cues(now, index, cues, out);
        }
        self.feed(out);
    }

    pub(super) fn captured(
        &mut self,
        now: Millis,
        leg: LegId,
        is_inbound: bool,
        mulaw: &Bytes,
        out: &mut Outbox,
    ) {
        let unwanted = if is_inbound { Tracks::Outbound } else { Tracks::Inbound };
        let wants = |stream: &Stream| stream.leg == leg && stream.settings.tracks != unwanted;
        for index in 0..self.sources.len() {
            if self.sources[index].stream().is_some_and(wants) {
                self.send(now, index, ToSource::Audio { is_inbound, mulaw: mulaw.clone() }, out);
            }
        }
    }

    pub(super) fn press(&mut self, now: Millis, digit: Pressed, out: &mut Outbox) {
        let event = AudioEvent::Pressed(digit);
        if usize::from(digit.event) >= Digit::SYMBOLS.len()
            || self.assignment.generation.is_none()
            || self.known_events().any(|known| *known == event)
        {
            return;
        }
        if self.events.len() >= MAX_DIGITS
            || !self.digits.take(now.0.saturating_mul(1_000_000), DIGIT_RATE)
        {
            holdline_metrics::queue_overflows_total("media_reports").increment(1);
            return;
        }
        self.events.push_back((now, event));
        let is_stopped = |playback: &Playback| playback.to == digit.leg && playback.stops_at_digit;
        let wants = |stream: &Stream| stream.leg == digit.leg && stream.is_bidirectional;
        for index in 0..self.sources.len() {
            if self.sources[index].playback().is_some_and(is_stopped) {
                self.finish(now, index, None, out);
            } else if self.sources[index].stream().is_some_and(wants) {
                self.send(now, index, ToSource::Digit(digit.event), out);
            }
        }
        self.propose(out);
        self.feed(out);
    }

    /// Reports an event of a recording or of a listening, unless the plan has moved on.
    pub(super) fn notify(&mut self, now: Millis, event: AudioEvent, out: &mut Outbox) {
        let Assignment { plan, is_active, .. } = &self.assignment;
        let is_awaited = *is_active && taps::awaits(plan, &event);
        if is_awaited && !self.known_events().any(|known| *known == event) {
            self.events.push_back((now, event));
            self.propose(out);
        }
    }

    fn reconcile(&mut self, now: Millis, out: &mut Outbox) {
        let Assignment { plan, committed, generation, is_active, .. } = &self.assignment;
        let playbacks = plan.playbacks.iter().cloned().map(Subject::Playback);
        let streams = plan.streams.iter().cloned().map(Subject::Stream);
        let planned: Vec<_> = playbacks.chain(streams).collect();
        self.events.retain(|(at, event)| {
            let is_current = match event {
                AudioEvent::Pressed(_) => generation.is_some() && now.since(*at) < MAX_DIGIT_AGE_MS,
                _ if taps::awaits(plan, event) => *is_active,
                _ => *is_active && planned.iter().any(|subject| subject.is_ended_by(event)),
            };
            is_current && !committed.events.iter().any(|(_, known)| known == event)
        });
        let is_active = *is_active;
        let is_isolated = self.is_isolated;
        let may_run = |subject: &Subject| {
            is_active && !(is_isolated && matches!(subject, Subject::Stream(_)))
        };
        self.sources.retain_mut(|source| {
            let is_planned = planned.iter().any(|subject| subject.is_same(&source.subject));
            if !is_planned && source.stream().is_some() {
                source.send(ToSource::Stop);
            }
            let stays = is_planned && may_run(&source.subject);
            if !stays {
                source.queue.clear(self.call, &mut out.commands);
            }
            stays
        });
        for subject in planned.into_iter().filter(may_run) {
            match self.sources.iter().position(|source| source.subject.is_same(&subject)) {
                Some(index) => self.update(now, index, subject, out),
                None => self.start(now, subject, out),
            }
        }
        self.put_call(out);
        self.propose(out);
        self.feed(out);
    }

    fn start(&mut self, now: Millis, subject: Subject, out: &mut Outbox) {
        if self.known_events().any(|event| subject.is_ended_by(event)) {
            return;
        }
        let mut from = Position::default();
        let is_rejected = match &subject {
            Subject::Playback(playback) => {
                let mut positions = self.assignment.committed.positions.iter();
                from = positions.find(|(id, _)| *id == playback.id).map_or(from, |(_, at)| *at);
                !self.is_admitted
            }
            Subject::Stream(_) => self.assignment.is_over_share,
        };
        out.last_source += 1;
        let id = out.last_source;
        let (task, inbox) = mpsc::channel(MAX_UNSENT);
        let queue = Queue::default();
        self.sources.push(Source { id, subject: subject.clone(), task: Some(task), queue });
        if is_rejected {
            let cause = "the tenant has used up its share of the node's capacity for audio";
            self.finish(now, self.sources.len() - 1, Some(cause.to_owned()), out);
        } else {
            out.starts.push(Start { call: self.call, source: id, subject, from, inbox });
        }
    }

    /// Sends a stream the digits that have arrived by INFO since its previous plan.
    fn update(&mut self, now: Millis, index: usize, subject: Subject, out: &mut Outbox) {
        let before = std::mem::replace(&mut self.sources[index].subject, subject);
        let Subject::Stream(before) = before else { return };
        let last = before.digits.iter().map(|(number, _)| *number).max();
        let stream = self.sources[index].stream().filter(|stream| stream.is_bidirectional);
        let digits = stream.map(|stream| stream.digits.clone()).unwrap_or_default();
        for (_, event) in digits.into_iter().filter(|(number, _)| Some(*number) > last) {
            self.send(now, index, ToSource::Digit(event), out);
        }
    }

    fn follow_cues(&mut self, now: Millis, index: usize, cues: Vec<Cue>, out: &mut Outbox) {
        let mut marks = Vec::new();
        for cue in cues {
            match cue {
                Cue::Reached(position) => {
                    let id = self.sources[index].playback().map(|playback| playback.id);
                    let progress = id.map(|id| AudioReport::Progress { id, position });
                    out.reports.extend(progress.and_then(|progress| self.report(progress)));
                }
                Cue::Mark(name) => marks.push(name),
                Cue::End(cause) => self.finish(now, index, cause, out),
            }
        }
        if !marks.is_empty() {
            self.send(now, index, ToSource::Marks(marks), out);
        }
    }

    /// Sends a message to a stream, which fails if it is too far behind.
    fn send(&mut self, now: Millis, index: usize, message: ToSource, out: &mut Outbox) {
        if !self.sources[index].send(message) {
            self.finish(now, index, Some(STALLED.to_owned()), out);
        }
    }

    fn finish(&mut self, now: Millis, index: usize, mut cause: Option<String>, out: &mut Outbox) {
        let source = &mut self.sources[index];
        source.task = None;
        source.queue.clear(self.call, &mut out.commands);
        if let Some(cause) = &mut cause {
            cause.truncate(cause.floor_char_boundary(MAX_CAUSE_BYTES));
            let (kind, tenant) = match &source.subject {
                Subject::Playback(playback) => ("playback", playback.tenant.clone()),
                Subject::Stream(stream) => ("stream", stream.tenant.clone()),
            };
            out.failures.push(Failure { call: self.call, tenant, kind, cause: cause.clone() });
        }
        self.events.extend(source.subject.end(cause).map(|event| (now, event)));
        self.put_call(out);
        self.propose(out);
    }

    fn known_events(&self) -> impl Iterator<Item = &AudioEvent> {
        let committed = self.assignment.committed.events.iter().map(|(_, event)| event);
        committed.chain(self.events.iter().map(|(_, event)| event))
    }

    fn put_call(&mut self, out: &mut Outbox) {
        let mut captures: Vec<(LegId, Tracks)> = Vec::new();
        let streams = self.sources.iter().filter_map(Source::stream);
        let streamed = streams.map(|stream| (stream.leg, stream.settings.tracks));
        for (leg, wanted) in streamed.chain(taps::captures(&self.assignment.plan)) {
            match captures.iter_mut().find(|(known, _)| *known == leg) {
                Some((_, tracks)) if *tracks != wanted => *tracks = Tracks::Both,
                Some(_) => {}
                None => captures.push((leg, wanted)),
            }
        }
        captures.extend(self.assignment.plan.forks.iter().map(|fork| {
            (fork.from, if fork.is_inbound { Tracks::Inbound } else { Tracks::Outbound })
        }));
        let legs = self.assignment.plan.legs.clone();
        let put = ToAudio::Put { call: self.call, legs, captures };
        let put = self.assignment.is_active.then_some(put);
        if put != self.put {
            out.commands.unsent.push(put.clone().unwrap_or(ToAudio::Remove(self.call)));
            self.put = put;
        }
        self.fork(out);
        self.join(out);
    }

    fn fork(&mut self, out: &mut Outbox) {
        let Assignment { plan, is_active, .. } = &self.assignment;
        let forks: &[_] = if *is_active { &plan.forks } else { &[] };
        if self.forks != forks {
            self.forks = forks.to_vec();
            out.commands.unsent.push(ToAudio::Fork { call: self.call, forks: forks.to_vec() });
        }
    }

    fn join(&mut self, out: &mut Outbox) {
        let mixed = self.assignment.plan.mixed.filter(|_| self.assignment.is_active);
        if std::mem::replace(&mut self.mixed, mixed) != mixed {
            out.commands.unsent.push(ToAudio::Join { call: self.call, mixed });
        }
    }

    /// Gives each leg to its playback, or else to its bidirectional stream.
    fn feed(&mut self, out: &mut Outbox) {
        let playbacks = self.sources.iter().filter_map(Source::playback);
        let played_to: Vec<_> = playbacks.map(|playback| playback.to).collect();
        let legs = &self.assignment.plan.legs;
        for source in &mut self.sources {
            let streamed_to = source
                .stream()
                .filter(|stream| stream.is_bidirectional && !played_to.contains(&stream.leg))
                .map(|stream| stream.leg);
            let leg = source.playback().map(|playback| playback.to).or(streamed_to);
            let leg = leg.filter(|leg| legs.iter().any(|known| known.leg == *leg));
            source.queue.direct(self.call, leg, &mut out.commands);
        }
        for source in &mut self.sources {
            source.queue.feed(self.call, &mut out.commands);
        }
    }

    fn propose(&mut self, out: &mut Outbox) {
        let number = self.assignment.committed.last_number().saturating_add(1);
        let oldest = self.events.front().map(|(_, event)| event.clone());
        let report = oldest.and_then(|event| self.report(AudioReport::Event { number, event }));
        if report != self.proposed {
            out.reports.extend(report.clone());
            self.proposed = report;
        }
    }

    fn report(&self, report: AudioReport) -> Option<MediaReport> {
        let observed = Observed::Audio { generation: self.assignment.generation?, report };
        Some(MediaReport { call: self.call, moves: self.assignment.moves, observed })
    }
}

pub(super) const STALLED: &str = "the WebSocket server does not read its messages";

/// The number of messages that may wait for a stream: 10 s of both tracks.
const MAX_UNSENT: usize = 1_024;

/// Each digit costs a commit. A pasted number fits into the burst.
const DIGIT_RATE: MeterRate = MeterRate::new(5, 40);

/// The limits on the digits that wait for a quorum.
const MAX_DIGITS: usize = 64;
const MAX_DIGIT_AGE_MS: u64 = 30_000;

#[cfg(test)]
pub(super) mod tests;
