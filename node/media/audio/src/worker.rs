//! The audio worker without IO: messages and packets go in, and messages and packets come out.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use holdline_relay::protocol::LATE_AFTER;
use holdline_types::audio::{AudioLeg, AudioPacket, Forked, Pressed, Tracks};
use holdline_types::conference::{ConferenceId, Mixed};
use holdline_types::{CallId, LegId};
use rand::RngExt as _;
use rand_chacha::ChaCha20Rng;

use crate::capture::Capture;
use crate::codec;
use crate::dtmf::Detector;
use crate::fork::Fork;
use crate::mixer::Mixers;
use crate::participant::Participant;
use crate::pcm::{FRAME_TICKS, Pcm, Rate};
use crate::protocol::{FromAudio, MIX_FRAME_BYTES, ToAudio};
use crate::queue::Queue;
use crate::receiver::{Gap, Received, Receiver};
use crate::sender::Sender;

/// What the worker has produced. The caller takes it.
#[derive(Debug, Default)]
pub(crate) struct Outbox {
    pub(crate) packets: Vec<AudioPacket>,
    pub(crate) messages: Vec<FromAudio>,
    /// See [`crate::protocol::AudioStatus::late`].
    pub(crate) late: u64,
}

pub(crate) struct Worker {
    calls: BTreeMap<CallId, Call>,
    /// The time at which each call has something to do.
    timers: BTreeSet<(Instant, CallId)>,
    mixers: Mixers,
    rng: ChaCha20Rng,
    pub(crate) outbox: Outbox,
}

#[derive(Default)]
struct Call {
    legs: Vec<Leg>,
    forks: Vec<Fork>,
    timer: Option<Instant>,
}

struct Leg {
    settings: AudioLeg,
    receiver: Receiver,
    detector: Option<Detector>,
    queue: Queue,
    sender: Sender,
    /// Whether the sender's latest audio was transcoded, so that the next can follow on it.
    is_transcoding: bool,
    inbound: Option<Capture>,
    outbound: Option<Capture>,
    participant: Option<Box<Participant>>,
}

impl Worker {
    pub(crate) fn new(rng: ChaCha20Rng) -> Self {
        Self {
            calls: BTreeMap::new(),
            timers: BTreeSet::new(),
            mixers: Mixers::default(),
            rng,
            outbox: Outbox::default(),
        }
    }

    pub(crate) fn handle(&mut self, now: Instant, message: ToAudio) {
        match message {
            ToAudio::Put { call, legs, captures } => self.put(now, call, &legs, &captures),
            ToAudio::Remove(call) => {
                if let Some(timer) = self.calls.remove(&call).and_then(|call| call.timer) {
                    self.timers.remove(&(timer, call));
                }
            }
            ToAudio::Enqueue { call, leg, samples } => {
                self.change_queue(now, call, leg, |queue| queue.push(now, samples));
            }
            ToAudio::Mark { call, leg, mark } => {
                self.change_queue(now, call, leg, |queue| queue.mark(mark));
            }
            ToAudio::Clear { call, leg } => self.change_queue(now, call, leg, Queue::clear),
            ToAudio::Fork { call, forks } => self.fork(now, call, &forks),
            ToAudio::Join { call, mixed } => {
                for leg in self.calls.get_mut(&call).into_iter().flat_map(|call| &mut call.legs) {
                    leg.join(now, mixed);
                }
                self.run(now, call);
            }
            ToAudio::Mix { conference, calls, frame } => {
                self.send_mix(now, conference, &calls, &frame);
            }
            ToAudio::PutMixer(conference, settings) => self.mixers.put(now, conference, &settings),
            ToAudio::RemoveMixer(conference) => self.mixers.remove(conference),
            ToAudio::Voice(voice) => self.mixers.receive(&voice),
        }
    }

    fn send_mix(&mut self, now: Instant, conference: ConferenceId, calls: &[CallId], frame: &[u8]) {
        let pcm = match frame.len() {
            MIX_FRAME_BYTES => Pcm::from_linear(frame),
            _ => Pcm::silence(Rate::Wide, FRAME_TICKS),
        };
        for id in calls {
            for leg in self.calls.get_mut(id).into_iter().flat_map(|call| &mut call.legs) {
                leg.send_mix(now, conference, &pcm, &mut self.outbox);
            }
            self.run(now, *id);
        }
    }

    fn put(&mut self, now: Instant, id: CallId, legs: &[AudioLeg], captures: &[(LegId, Tracks)]) {
        let call = self.calls.entry(id).or_default();
        let mut former = std::mem::take(&mut call.legs);
        for &settings in legs {
            let mut leg = match former.iter().position(|leg| leg.settings.leg == settings.leg) {
                Some(index) => former.swap_remove(index),
                None => Leg::new(now, id, settings, self.rng.random()),
            };
            leg.configure(now, settings, captures);
            call.legs.push(leg);
        }
        self.run(now, id);
    }

    /// Sets the forks of a call. One that stays keeps its clock.
    fn fork(&mut self, now: Instant, id: CallId, forks: &[Forked]) {
        let Some(call) = self.calls.get_mut(&id) else { return };
        call.forks.retain(|fork| forks.contains(&fork.settings));
        for &settings in forks {
            if call.forks.iter().all(|fork| fork.settings != settings) {
                call.forks.push(Fork::new(now, id, settings, self.rng.random()));
            }
        }
    }

    fn change_queue(
        &mut self,
        now: Instant,
        id: CallId,
        leg: LegId,
        change: impl FnOnce(&mut Queue),
    ) {
        if let Some(leg) = self.calls.get_mut(&id).and_then(|call| call.leg(leg)) {
            change(&mut leg.queue);
            self.run(now, id);
        }
    }

    /// Handles a packet that a leg has sent.
    pub(crate) fn receive(&mut self, now: Instant, packet: &AudioPacket) {
        let Some(call) = self.calls.get_mut(&packet.call) else { return };
        let Some(from) = call.leg(packet.leg) else { return };
        let Some(received) = from.receive(now, packet, &mut self.outbox) else { return };
        let transcodes_to = from.settings.transcodes_to;
        for to in call.legs.iter_mut().filter(|to| !to.queue.is_active()) {
            let is_transcoded = transcodes_to == Some(to.settings.leg);
            if is_transcoded {
                let follows = std::mem::replace(&mut to.is_transcoding, true);
                let gap = if follows { received.gap } else { Gap::Unknown };
                to.sender.skip(now, gap, &mut self.outbox.packets);
                to.sender.send(&received.pcm, &mut self.outbox.packets);
            }
            if is_transcoded || to.settings.hears == Some(packet.leg) {
                to.capture_outbound(now, received.gap, &received.pcm);
            }
        }
        self.run(now, packet.call);
    }

    /// Does what is due.
    pub(crate) fn tick(&mut self, now: Instant) {
        self.mixers.tick(now, &mut self.outbox.messages);
        while let Some(&(timer, call)) = self.timers.first()
            && timer <= now
        {
            self.timers.pop_first();
            self.run(now, call);
        }
    }

    pub(crate) fn next_timer(&self) -> Option<Instant> {
        self.timers.first().map(|(timer, _)| *timer).into_iter().chain(self.mixers.due()).min()
    }

    /// Does what is due for one call, and sets its timer, which is then in the future.
    fn run(&mut self, now: Instant, id: CallId) {
        let Some(call) = self.calls.get_mut(&id) else { return };
        let earlier = self.outbox.messages.len();
        for leg in &mut call.legs {
            leg.play(now, &mut self.outbox);
            leg.report(now, id, &mut self.outbox.messages);
        }
        for fork in &mut call.forks {
            fork.send(now, &self.outbox.messages[earlier..], &mut self.outbox.packets);
        }
        let timer = call.legs.iter().filter_map(Leg::due).min();
        if timer != call.timer {
            if let Some(former) = std::mem::replace(&mut call.timer, timer) {
                self.timers.remove(&(former, id));
            }
            self.timers.extend(timer.map(|timer| (timer, id)));
        }
    }
}

impl Call {
    fn leg(&mut self, id: LegId) -> Option<&mut Leg> {
        self.legs.iter_mut().find(|leg| leg.settings.leg == id)
    }
}

/// Keeps or creates the value of an option if it is wanted, and otherwise drops it.
fn keep<T>(option: &mut Option<T>, is_wanted: bool, create: impl FnOnce() -> T) {
    *option = is_wanted.then(|| option.take().unwrap_or_else(create));
}

impl Leg {
    fn new(now: Instant, call: CallId, settings: AudioLeg, random: u128) -> Self {
        Self {
            settings,
            receiver: Receiver::new(now),
            detector: None,
            queue: Queue::new(now),
            sender: Sender::new(now, call, settings.leg, settings.format, random),
            is_transcoding: false,
            inbound: None,
            outbound: None,
            participant: None,
        }
    }

    fn configure(&mut self, now: Instant, settings: AudioLeg, captures: &[(LegId, Tracks)]) {
        self.settings = settings;
        self.sender.set_format(settings.format);
        self.queue.fill_silence(now, settings.fills_silence && self.mix_missing_at().is_none());
        let is_captured = |track| {
            let tracks = [track, Tracks::Both];
            tracks.iter().any(|tracks| captures.contains(&(settings.leg, *tracks)))
        };
        keep(&mut self.inbound, is_captured(Tracks::Inbound), || Capture::new(now));
        keep(&mut self.outbound, is_captured(Tracks::Outbound), || Capture::new(now));
        keep(&mut self.detector, settings.detects_tones, Detector::new);
    }

    fn receive(
        &mut self,
        now: Instant,
        packet: &AudioPacket,
        outbox: &mut Outbox,
    ) -> Option<Received> {
        let received = self.receiver.receive(now, packet)?;
        if let Some(capture) = &mut self.inbound {
            capture.push(now, received.gap, &received.pcm);
        }
        if let Some(participant) = &mut self.participant {
            participant.speak(now, packet.call, received.gap, &received.pcm, &mut outbox.messages);
        }
        if let Some(detector) = &mut self.detector {
            for (event, ticks_ago) in detector.push(received.gap, &received.pcm) {
                let ago = ticks_ago as u32 * codec::clock_per_tick(packet.format.codec);
                let timestamp = received.end.wrapping_sub(ago);
                let digit = Pressed { leg: packet.leg, event, timestamp };
                outbox.messages.push(FromAudio::Pressed { call: packet.call, digit });
            }
        }
        Some(received)
    }

    fn capture_outbound(&mut self, now: Instant, gap: Gap, pcm: &Pcm) {
        if let Some(capture) = &mut self.outbound {
            capture.push(now, gap, pcm);
        }
    }

    fn join(&mut self, now: Instant, mixed: Option<Mixed>) {
        let mixed = mixed.filter(|mixed| mixed.leg == self.settings.leg);
        match (&mut self.participant, mixed) {
            (Some(participant), Some(mixed))
                if participant.settings.conference == mixed.conference =>
            {
                participant.settings = mixed;
            }
            _ => {
                self.stop_mix(now);
                self.participant = mixed.map(|mixed| Box::new(Participant::new(now, mixed)));
            }
        }
    }

    /// Returns when the mix counts as missing, if the leg is being sent one.
    fn mix_missing_at(&self) -> Option<Instant> {
        self.participant.as_ref()?.missing_at
    }

    /// Sends a frame of the mix in place of the queue's silence. Queued audio has precedence.
    fn send_mix(&mut self, now: Instant, conference: ConferenceId, pcm: &Pcm, outbox: &mut Outbox) {
        let Some(participant) = &mut self.participant else { return };
        if participant.settings.conference != conference || self.queue.has_audio() {
            return;
        }
        if participant.missing_at.is_none() {
            self.queue.fill_silence(now, false);
            self.sender.restart(now);
        }
        if participant.admit(now) {
            self.sender.send(pcm, &mut outbox.packets);
            self.capture_outbound(now, Gap::None, pcm);
        }
    }

    /// Returns from the mix to the queue's silence.
    fn stop_mix(&mut self, now: Instant) {
        let missing_at = self.participant.as_mut().and_then(|member| member.missing_at.take());
        if missing_at.is_none() {
            return;
        }
        if !self.queue.is_active() {
            self.sender.restart(now);
        }
        self.queue.fill_silence(now, self.settings.fills_silence);
    }

    /// Sends the frames that are due.
    fn play(&mut self, now: Instant, outbox: &mut Outbox) {
        if self.mix_missing_at().is_some_and(|at| at <= now) {
            self.stop_mix(now);
        }
        while let Some(mut frame) = self.queue.poll(now) {
            if frame.is_after_pause {
                self.sender.restart(now);
            }
            self.is_transcoding = false;
            outbox.late += u64::from(frame.delay > LATE_AFTER);
            let missing = FRAME_TICKS - frame.pieces.iter().map(Pcm::ticks).sum::<usize>();
            if missing > 0 {
                frame.pieces.push(Pcm::silence(codec::rate(self.settings.format.codec), missing));
            }
            for piece in &frame.pieces {
                self.sender.send(piece, &mut outbox.packets);
                self.capture_outbound(now, Gap::None, piece);
            }
        }
    }

    /// Reports the marks that have been played and the audio that has been captured.
    fn report(&mut self, now: Instant, call: CallId, messages: &mut Vec<FromAudio>) {
        let leg = self.settings.leg;
        while let Some(mark) = self.queue.played() {
            messages.push(FromAudio::Played { call, leg, mark });
        }
        for (capture, is_inbound) in [(&mut self.inbound, true), (&mut self.outbound, false)] {
            while let Some(mulaw) = capture.as_mut().and_then(|capture| capture.poll(now)) {
                messages.push(FromAudio::Captured { call, leg, is_inbound, mulaw });
            }
        }
    }

    fn due(&self) -> Option<Instant> {
        let captures = self.inbound.iter().chain(&self.outbound);
        let timers = captures.map(|capture| capture.silent_at).chain(self.mix_missing_at());
        timers.chain(self.queue.due()).min()
    }
}
