//! The verbs of a script that play, listen, stream or confer (docs/concepts/internals/audio.md).

use std::time::Duration;

use crate::audio::{AudioEvent, PlaybackId, Stream, StreamSettings};
use crate::media::{Digit, MAX_DIGITS};
use crate::program::{
    CallStatus, DialOutcome, DialVerb, Gathered, MAX_PENDING_DIGITS, MAX_SCREENING, Verb,
};
use crate::recording::RecordingSource;
use crate::{
    AudioOutcome, CallRecord, Cause, Collecting, LegId, Millis, Screening, Script, ScriptAudio,
    ScriptEnd, ScriptStep,
};

/// A verb that lasts this long is no part of a tight loop.
const SLOW_VERB: Duration = Duration::from_secs(1);

impl CallRecord {
    /// Starts each verb that has the audio that it needs, and ends one whose digits are all sent.
    pub(in crate::call) fn follow_audio(&mut self, at: Millis) {
        self.end_unrecorded_verb(at);
        self.stop_verb_recordings(at);
        while self.start_audio_verb(at).is_some() {}
        self.start_dial_recording(at);
        let is_sent =
            self.script().is_some_and(|script| matches!(script.step, ScriptStep::Sending(_)))
                && self.pending_digits().all(|digit| Some(digit.to) != self.listener());
        if let Some(program) = self.program.as_mut().filter(|_| is_sent) {
            // The last tone is still playing.
            let until = self.orders.as_ref().map_or(at, |orders| orders.next_digit_at);
            program.script.step = ScriptStep::Paused(until);
        }
    }

    fn start_audio_verb(&mut self, at: Millis) -> Option<()> {
        let script = self.script().filter(|script| {
            matches!(script.step, ScriptStep::AwaitingAudio(_)) && !script.lacks_stream_capacity()
        })?;
        let verb = script.verb()?;
        // A party is screened only in a call that has audio.
        if script.screening.is_none() && !self.has_audio(verb.audio_need()?) {
            return None;
        }
        let verb = verb.clone();
        let leg = self.listener()?;
        if let Verb::SendDigits(digits) = &verb {
            self.queue_digits(leg, digits);
        }
        if let Verb::Record(record) = &verb {
            let settings = record.recording.clone();
            if self.start_verb_recording(RecordingSource::RecordVerb, settings, at).is_none() {
                let failure = Script::failure_of("the call can have no further recording");
                self.program.as_deref_mut()?.script.end_audio(Some(failure), at);
                return Some(());
            }
        }
        let program = self.program.as_deref_mut()?;
        let script = &mut program.script;
        let audio = script.audio.get_or_insert_default();
        audio.number = audio.number.wrapping_add(1);
        let number = audio.number;
        let stream = |settings: StreamSettings, is_bidirectional| Stream {
            number,
            leg,
            tenant: program.tenant.clone(),
            settings,
            is_bidirectional,
            digits: Vec::new(),
        };
        match verb {
            Verb::Play { .. } => script.step = ScriptStep::Playing { number, since: at },
            Verb::SendDigits(_) => script.step = ScriptStep::Sending(at),
            Verb::Gather(gather) => {
                let typed = audio.typed.replace(String::new()).unwrap_or_default();
                script.step = ScriptStep::Collecting(Collecting {
                    since: at,
                    prompt: (!gather.prompts.is_empty()).then_some(number),
                    digits: String::new(),
                    waits_since: at,
                    listening: gather.speech.is_some().then_some(number),
                    has_speech: false,
                });
                typed.chars().for_each(|key| script.collect(key, at));
            }
            Verb::Connect { stream: settings, .. } => {
                audio.streams.push(stream(settings, true));
                script.step = ScriptStep::Streaming { number, since: at };
            }
            Verb::StartStream(settings) => {
                audio.streams.push(stream(settings, false));
                script.run_next(at);
            }
            Verb::Dial(_) => script.step = ScriptStep::Routing(0),
            Verb::Record(_) => {
                script.step = ScriptStep::Recording { number, since: at, has_speech: false };
            }
            Verb::Conference(_) => {
                script.step = ScriptStep::Conferring { number, conference: None, since: at };
            }
            // These never wait for audio.
            Verb::Reject { .. }
            | Verb::Hangup
            | Verb::Redirect(_)
            | Verb::Pause(_)
            | Verb::StopStream(_) => return None,
        }
        Some(())
    }

    /// Starts the script of a party that has just answered, if it has one.
    pub(in crate::call) fn start_screening(&mut self, at: Millis) -> Option<()> {
        let leg = self.joining()?.id;
        let script = &mut self.program.as_deref_mut()?.script;
        let ScriptStep::Dialing(next) = script.step else { return None };
        let index = script.party_of(self.attempt);
        let party = script.dial()?.parties.get(usize::from(index))?;
        let request = Verb::Redirect(party.url.clone()?);
        let digits = Some(party.send_digits.clone()).filter(|digits| !digits.is_empty());
        let own = digits.map(Verb::SendDigits).into_iter().chain([request]).collect();
        let verbs = std::mem::replace(&mut script.verbs, own);
        let position = std::mem::take(&mut script.position);
        script.screening = Some(Box::new(Screening { leg, party: index, verbs, position, next }));
        script.run(at);
        self.answer_by = at + MAX_SCREENING;
        Some(())
    }

    /// Queues the digits for a party that has just been connected, unless its screening has sent them.
    pub(in crate::call) fn send_party_digits(&mut self) -> Option<()> {
        let script = self.script()?;
        let ScriptStep::Connected { party, .. } = script.step else { return None };
        let party = script.dial()?.parties.get(usize::from(party))?;
        let is_due = party.url.is_none() && !party.send_digits.is_empty();
        let digits = is_due.then(|| party.send_digits.clone())?;
        self.queue_digits(self.end_leg(self.scripted_side()?)?, &digits);
        Some(())
    }
}

impl Script {
    /// Consumes the relay's events up to the number `through`. See [`CallRecord::listener`].
    pub(in crate::call) fn heard(
        &mut self,
        through: u32,
        events: &[AudioEvent],
        listener: Option<LegId>,
        at: Millis,
    ) {
        self.audio.get_or_insert_default().consumed = through;
        for event in events {
            match event {
                AudioEvent::Pressed(digit) if Some(digit.leg) == listener => {
                    self.pressed(digit.event, at);
                }
                AudioEvent::PlaybackEnded { id, cause } if Some(*id) == self.playing() => {
                    self.end_audio(cause.as_deref().map(Self::failure_of), at);
                }
                AudioEvent::StreamEnded { number, cause } => {
                    self.close_streams(|stream| stream.number == *number);
                    if matches!(self.step, ScriptStep::Streaming { number: own, .. } if own == *number)
                    {
                        self.end_audio(cause.as_deref().map(Self::failure_of), at);
                    }
                }
                AudioEvent::SpeechBegan { number } => self.speech_began(*number, at),
                AudioEvent::Heard { number, words } => {
                    self.speech_ended(*number, words.as_deref().unwrap_or_default(), at);
                }
                AudioEvent::ConferenceLeft { number, cause } => {
                    if matches!(self.step, ScriptStep::Conferring { number: own, .. } if own == *number)
                    {
                        self.end_audio(cause.as_deref().map(Self::failure_of), at);
                    }
                }
                // The call's recordings follow their own events.
                AudioEvent::RecordingFailed { .. }
                | AudioEvent::Pressed(_)
                | AudioEvent::PlaybackEnded { .. } => {}
            }
        }
    }

    fn speech_began(&mut self, listening: u16, at: Millis) {
        if let ScriptStep::Recording { number, has_speech, .. } = &mut self.step {
            *has_speech |= *number == listening;
        } else if let ScriptStep::Collecting(state) = &mut self.step
            && state.listening == Some(listening)
        {
            state.prompt = None;
            state.waits_since = at;
            state.has_speech = true;
        }
    }

    fn speech_ended(&mut self, listening: u16, words: &str, at: Millis) {
        if let ScriptStep::Recording { number, has_speech, .. } = self.step
            && number == listening
        {
            // Twilio does not request the action for an empty recording.
            if has_speech { self.finish_record(None, at) } else { self.end_audio(None, at) }
        } else if matches!(&self.step, ScriptStep::Collecting(own) if own.listening == Some(listening))
        {
            let words = Some(words.trim()).filter(|words| !words.is_empty());
            self.finish_gather(None, words.map(str::to_owned), at);
        }
    }

    /// Passes a digit that has arrived by INFO to the streams and to the `Gather`.
    pub(in crate::call) fn pressed_by_info(
        &mut self,
        leg: LegId,
        cseq: u32,
        event: u8,
        at: Millis,
    ) {
        let audio = self.audio.get_or_insert_default();
        audio.last_info.retain(|(other, _)| *other != leg);
        audio.last_info.push((leg, cseq));
        for stream in audio.streams.iter_mut().filter(|stream| stream.leg == leg) {
            let number = stream.digits.last().map_or(1, |(number, _)| number.saturating_add(1));
            stream.digits.drain(..stream.digits.len().saturating_sub(MAX_DIGITS - 1));
            stream.digits.push((number, event));
        }
        self.pressed(event, at);
    }

    fn pressed(&mut self, event: u8, at: Millis) {
        let Some(key) = Digit::SYMBOLS.chars().nth(event.into()) else { return };
        if matches!(self.step, ScriptStep::Collecting(_)) {
            self.reset_loop_limits();
        }
        match (self.exit_keys().contains(key), matches!(self.step, ScriptStep::Recording { .. })) {
            (true, true) => self.finish_record(Some(key), at),
            (true, false) => self.end_audio(None, at),
            (false, _) => self.collect(key, at),
        }
    }

    /// Adds a key to the current `Gather`, or keeps it for one that follows directly.
    fn collect(&mut self, key: char, at: Millis) {
        let verb = self.verbs.get(usize::from(self.position));
        let (ScriptStep::Collecting(state), Some(Verb::Gather(gather))) = (&mut self.step, verb)
        else {
            let typed = self.audio.as_mut().and_then(|audio| audio.typed.as_mut());
            if let Some(typed) = typed.filter(|typed| typed.len() < MAX_PENDING_DIGITS) {
                typed.push(key);
            }
            return;
        };
        if (state.prompt.is_some() && !gather.allows_barge_in) || !gather.allows_digits() {
            return;
        }
        // A digit wins even over speech that has begun, because its tone can be taken for speech.
        state.listening = None;
        state.has_speech = false;
        state.prompt = None;
        state.waits_since = at;
        if gather.finish_on.contains(key) {
            return self.finish_gather(Some(key), None, at);
        }
        state.digits.push(key);
        if state.digits.len() >= gather.digits.map_or(MAX_PENDING_DIGITS, usize::from) {
            self.finish_gather(None, None, at);
        }
    }

    /// Ends the current `Gather`: requests its `action`, or else starts the next verb.
    pub(in crate::call) fn finish_gather(
        &mut self,
        finished_on: Option<char>,
        speech: Option<String>,
        at: Millis,
    ) {
        let (ScriptStep::Collecting(state), Some(Verb::Gather(gather))) = (&self.step, self.verb())
        else {
            return;
        };
        let is_wanted = gather.acts_on_empty || !state.digits.is_empty() || speech.is_some();
        let action = gather.action.clone().filter(|_| is_wanted);
        let gathered = Some(Gathered { digits: state.digits.clone(), finished_on, speech });
        self.count_audio_verb(state.since, at);
        match action {
            Some(action) => {
                self.request(action, None, Some(AudioOutcome { gathered, has_call_ended: false }));
            }
            None => self.run_next(at),
        }
    }

    /// Continues after the audio of the current verb has ended, has failed, or could not be started.
    pub(in crate::call) fn end_audio(&mut self, failure: Option<Cause>, at: Millis) {
        if let ScriptStep::Collecting(state) = &mut self.step
            && state.prompt.take().is_some()
        {
            state.waits_since = at;
            return;
        }
        let since = self.step.audio_since().filter(|_| failure.is_none());
        self.count_audio_verb(since.unwrap_or(at), at);
        self.close_streams(|stream| stream.is_bidirectional);
        if let Some(Verb::Connect { action: Some(action), .. }) = self.verb() {
            return self.request(action.clone(), None, Some(AudioOutcome::default()));
        }
        if self.request_conference_action(since.map(|since| at - since)) {
            return;
        }
        let is_last = usize::from(self.position) + 1 >= self.verbs.len();
        match (failure.filter(|_| is_last && self.screening.is_none()), self.fallback_to()) {
            (None, _) => self.run_next(at),
            (Some(cause), None) => self.step = ScriptStep::Ending(ScriptEnd::Failed(cause)),
            (Some(_), Some(party)) => {
                self.verbs = vec![Verb::Dial(DialVerb::to(party))];
                self.position = 0;
                self.run(at);
            }
        }
    }

    /// Requests the `action` of the current verb, if that is a `Conference` with one. Returns whether it
    /// did. `stay` is the time that the anchor has spent in the conference, unless it could not join.
    fn request_conference_action(&mut self, stay: Option<Duration>) -> bool {
        let Some(Verb::Conference(conference)) = self.verb() else { return false };
        let Some(action) = conference.action.clone() else { return false };
        let outcome = DialOutcome {
            status: if stay.is_some() { CallStatus::Completed } else { CallStatus::Failed },
            sip_status: if stay.is_some() { 200 } else { 503 },
            party: None,
            child: None,
            duration: stay.unwrap_or_default(),
            call_status: None,
            conference: self.step.conference(),
        };
        self.request(action, Some(outcome), None);
        true
    }

    /// Requests the `action` of the verb during whose audio the call has ended, as Twilio does.
    pub(in crate::call) fn end_audio_with_call(&mut self, at: Millis) {
        if self.request_conference_action(self.step.audio_since().map(|since| at - since)) {
            return;
        }
        let hangup = || Gathered { digits: "hangup".to_owned(), ..Gathered::default() };
        let (action, gathered) = match self.verb() {
            Some(Verb::Gather(gather)) => (gather.action.clone(), Some(hangup())),
            Some(Verb::Record(record)) => (record.action.clone(), Some(hangup())),
            Some(Verb::Connect { action, .. }) => (action.clone(), None),
            Some(_) | None => (None, None),
        };
        self.step = ScriptStep::Ending(ScriptEnd::Finished);
        if let Some(action) = action {
            self.request(action, None, Some(AudioOutcome { gathered, has_call_ended: true }));
        }
    }

    pub(in crate::call) fn count_audio_verb(&mut self, since: Millis, at: Millis) {
        if since + SLOW_VERB <= at {
            self.reset_loop_limits();
        } else {
            self.steps = self.steps.saturating_add(1);
        }
    }

    /// Starts the counts again that stop a script which loops without a caller's pace.
    const fn reset_loop_limits(&mut self) {
        self.steps = 0;
        self.recent_fetches = 0;
    }

    /// Returns the playback whose end the current verb waits for.
    #[must_use]
    pub const fn playing(&self) -> Option<PlaybackId> {
        if let ScriptStep::Playing { number, .. }
        | ScriptStep::Collecting(Collecting { prompt: Some(number), .. }) = self.step
        {
            Some(PlaybackId::Script(number))
        } else {
            None
        }
    }
}

impl ScriptAudio {
    /// Ends what belongs to a script that is being replaced. The streams that it has started stay only
    /// if the next script is the same tenant's.
    pub(in crate::call) fn replace_script(&mut self, is_same_tenant: bool) {
        self.streams.retain(|stream| is_same_tenant && !stream.is_bidirectional);
        self.typed = None;
    }
}
