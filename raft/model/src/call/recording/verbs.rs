//! The recordings of `Record` and `Dial`.
//!
//! Invariant: such a recording is active only while its verb runs, however that verb ends.

use crate::program::{Gathered, Verb};
use crate::recording::{RecordingSettings, RecordingSource};
use crate::{AudioOutcome, CallRecord, Millis, NewRecording, Script, ScriptStep, VerbRecording};

impl CallRecord {
    /// Starts the recording of the current verb, unless the call can have no further one.
    pub(in crate::call) fn start_verb_recording(
        &mut self,
        source: RecordingSource,
        settings: RecordingSettings,
        at: Millis,
    ) -> Option<()> {
        let program = self.program.as_deref()?;
        let side = program.anchor();
        let tenant = program.tenant.clone();
        let new = NewRecording { tenant, source, dialect: program.dialect, settings };
        let number = self.start_recording(new, side, at)?;
        let own = VerbRecording { number, since: at, length: None };
        self.program.as_deref_mut()?.script.recording = Some(Box::new(own));
        Some(())
    }

    /// Starts the recording of a `Dial` if it is due.
    pub(in crate::call) fn start_dial_recording(&mut self, at: Millis) -> Option<()> {
        let script = self.script().filter(|script| script.recording.is_none())?;
        let settings = match (&script.step, script.verb()?) {
            (ScriptStep::Connected { .. }, Verb::Dial(dial)) => dial.recording.as_deref()?,
            (ScriptStep::Conferring { .. }, Verb::Conference(own)) => own.recording.as_ref()?,
            _ => return None,
        };
        let settings = settings.clone();
        self.start_verb_recording(RecordingSource::DialVerb, settings, at)
    }

    /// Ends a `Record` whose recording has failed, or has been stopped by the API.
    pub(in crate::call) fn end_unrecorded_verb(&mut self, at: Millis) -> Option<()> {
        let script =
            self.script().filter(|own| matches!(own.step, ScriptStep::Recording { .. }))?;
        let number = script.recording.as_ref()?.number;
        let failure = self.recording_failure(number).map(Script::failure_of);
        let is_stopped = self.recording(number).is_none();
        let script = &mut self.program.as_deref_mut()?.script;
        if failure.is_some() {
            script.end_audio(failure, at);
        } else if is_stopped {
            script.finish_record(None, at);
        }
        Some(())
    }

    /// Stops the recordings whose verbs have ended.
    pub(in crate::call) fn stop_verb_recordings(&mut self, at: Millis) {
        let Some(program) = self.program.as_deref_mut() else { return };
        let script = &mut program.script;
        let is_running = script.screening.is_some()
            || matches!(
                script.step,
                ScriptStep::Routing(_)
                    | ScriptStep::Dialing(_)
                    | ScriptStep::Connected { .. }
                    | ScriptStep::Recording { .. }
                    | ScriptStep::Conferring { .. }
            );
        if let Some(own) = script.recording.as_mut().filter(|_| !is_running) {
            own.length = own.length.or(Some(at - own.since));
        }
        let current = script.recording.as_ref().filter(|_| is_running).map(|own| own.number);
        self.stop_recordings(|active| {
            matches!(active.source, RecordingSource::RecordVerb | RecordingSource::DialVerb)
                && Some(active.number) != current
        });
    }
}

impl Script {
    /// Ends the current `Record`: requests its `action`, or else starts the next verb.
    pub(in crate::call) fn finish_record(&mut self, key: Option<char>, at: Millis) {
        let (&ScriptStep::Recording { since, .. }, Some(Verb::Record(record))) =
            (&self.step, self.verb())
        else {
            return;
        };
        let action = record.action.clone();
        let gathered = Some(Gathered { digits: key.into_iter().collect(), ..Gathered::default() });
        self.count_audio_verb(since, at);
        match action {
            Some(action) => {
                self.request(action, None, Some(AudioOutcome { gathered, has_call_ended: false }));
            }
            None => self.run_next(at),
        }
    }
}
