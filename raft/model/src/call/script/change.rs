//! The effects of a call's changes on its script.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::program::{CallStatus, Dialect, Instructions, Origin, Program, Verb};
use crate::{
    CallChange, CallRecord, Cause, Disposition, HangupBy, LegState, Millis, Name, PartyFailure,
    Script, ScriptChange, ScriptEnd, ScriptStep, Side, user_of,
};

impl CallRecord {
    /// Replaces the script, or gives an ordinary call one. It starts once the call's owner has
    /// canceled or hung up the party opposite the anchor.
    pub fn redirect(&mut self, tenant: &Name, dialect: Dialect, instructions: Instructions) {
        let script = Script::new(instructions);
        let admission = &self.admission;
        if let Some(program) = &mut self.program {
            let Script { fetches, recent_fetches, answer_by, .. } = program.script;
            let is_same_tenant = program.tenant == *tenant;
            let cookies = program.script.cookies.take().filter(|_| is_same_tenant);
            let mut audio = program.script.audio.take();
            audio.iter_mut().for_each(|audio| audio.replace_script(is_same_tenant));
            program.script =
                Script { fetches, recent_fetches, answer_by, cookies, audio, ..script };
            program.tenant = tenant.clone();
            program.dialect = dialect;
            return;
        }
        let is_withheld = admission.presentation.is_withheld;
        self.program = Some(Box::new(Program {
            tenant: tenant.clone(),
            origin: Origin::Inbound,
            dialect,
            from: if is_withheld { "anonymous" } else { user_of(&admission.from) }.to_owned(),
            to: user_of(&admission.to).to_owned(),
            caller: None,
            metadata: BTreeMap::new(),
            callback: None,
            script: Script { answer_by: self.answer_by, ..script },
        }));
    }

    /// Applies a change that the script has asked for.
    pub(crate) fn scripted(&mut self, change: &ScriptChange, at: Millis) {
        let is_ringing = self.pending().next().is_some();
        let party = self.droppable_party();
        let listener = self.listener();
        let Some(Program { script, .. }) = self.program.as_deref_mut() else { return };
        match (change, &script.step) {
            (ScriptChange::Fetched(result), _) => {
                script.fetched(result, at);
                script.count_step(is_ringing);
            }
            (ScriptChange::Heard { through, events }, _) => {
                script.heard(*through, events, listener, at);
            }
            (&ScriptChange::Pressed { leg, cseq, event }, _) => {
                script.pressed_by_info(leg, cseq, event, at);
            }
            (ScriptChange::AudioFailed(cause), _) => script.end_audio(Some(cause.clone()), at),
            (ScriptChange::Resumed, ScriptStep::Collecting(_)) => {
                script.finish_gather(None, None, at);
            }
            (ScriptChange::Resumed, ScriptStep::Recording { .. }) => script.finish_record(None, at),
            (ScriptChange::Resumed, ScriptStep::Conferring { .. }) => script.end_audio(None, at),
            (ScriptChange::Resumed, _) => {
                script.run_next(at);
                script.count_step(is_ringing);
            }
            (ScriptChange::Skipped(cause), &ScriptStep::Routing(party)) => {
                script.skip_party(party, cause, is_ringing, at);
                script.count_step(is_ringing);
            }
            (ScriptChange::Skipped(_), _) => {}
            (ScriptChange::Dropped { by, .. }, _) => {
                let Some(leg) = party.and_then(|id| self.leg_mut(id)) else { return };
                match by {
                    HangupBy::Caller | HangupBy::Callee => leg.state = LegState::Closed,
                    HangupBy::Timer | HangupBy::Switch | HangupBy::Admin => leg.release(),
                }
                // The session timer was negotiated with that party.
                self.answer.iter_mut().for_each(|answer| answer.session_by = None);
                if self.scripted_side() == Some(Side::Callee) {
                    self.dismiss_callee(at, None);
                }
            }
        }
    }

    /// Moves the script on if a change has ended what it was waiting for.
    pub(crate) fn follow_script(&mut self, change: &CallChange, at: Millis) {
        if self.program.is_none() {
            return;
        }
        let unanswered = change.failure().map(|fail| CallStatus::from(fail.disposition));
        let progress = CallProgress {
            ended: self.end.is_some().then_some(unanswered.unwrap_or(CallStatus::Completed)),
            is_alone: self.is_anchor_alone(),
            is_joined: self.answer.is_some() && !self.is_dialing() && self.vacant_end().is_none(),
            attempt: self.attempt,
            newest: self.charged().last().map_or(0, |party| party.tried.start),
        };
        let Some(program) = &mut self.program else { return };
        let was_dialing = matches!(program.script.step, ScriptStep::Dialing(_));
        program.script.follow(change, progress, at);
        if was_dialing {
            self.send_party_digits();
        }
        if matches!(change, CallChange::Accepted(_)) {
            self.start_screening(at);
        }
        self.follow_audio(at);
    }
}

/// The state of a call after a change, as far as its script depends on it.
#[derive(Clone, Copy, Debug)]
struct CallProgress {
    /// Set for a tombstone. It is the call's final status if this change has ended the call.
    ended: Option<CallStatus>,
    /// The script's anchor has no other party.
    is_alone: bool,
    /// Both ends are connected.
    is_joined: bool,
    /// See [`CallRecord::attempt`].
    attempt: u16,
    /// The first target of the party that was dialed last.
    newest: u16,
}

impl Script {
    /// Gives up a party that cannot be dialed, and routes the next.
    fn skip_party(&mut self, party: u8, cause: &Cause, is_ringing: bool, at: Millis) {
        self.failure = Some(PartyFailure {
            party,
            by: HangupBy::Switch,
            cause: cause.clone(),
            disposition: Disposition::Failed,
        });
        self.route(party.saturating_add(1), is_ringing, at);
    }

    /// Drops the action and the time limit of a connected `Dial`, and the verbs that follow it.
    pub(crate) fn end_with_current_dial(&mut self) {
        if matches!(self.step, ScriptStep::Connected { .. }) {
            self.verbs.truncate(usize::from(self.position) + 1);
            if let Some(Verb::Dial(dial)) = self.verbs.last_mut() {
                dial.action = None;
                dial.time_limit = None;
            }
        }
    }

    /// Ends the script with its call. The `action` of its verb is still requested.
    fn end_with_call(&mut self, call_status: CallStatus, at: Millis) {
        self.end_screening();
        let has_action = self.dial().is_some_and(|dial| dial.action.is_some());
        let is_owed = matches!(
            self.step,
            ScriptStep::Fetching { dialed: Some(_), .. }
                | ScriptStep::Fetching { audio: Some(_), .. }
        );
        match self.step {
            ScriptStep::Connected { party, since } if has_action => {
                self.finish_dial(CallStatus::Completed, 200, party, at - since, at);
            }
            ScriptStep::AwaitingAudio(_) | ScriptStep::Routing(_) | ScriptStep::Dialing(_)
                if has_action =>
            {
                let party = self.dialed.last().map_or(0, |(_, party)| *party);
                self.finish_dial(CallStatus::Canceled, 487, party, Duration::ZERO, at);
            }
            // The request may not have been sent yet. If it has, a repeat must be identical.
            ScriptStep::Fetching { .. } if is_owed => {}
            ScriptStep::Ending(_) => {}
            ScriptStep::Collecting(_)
            | ScriptStep::Streaming { .. }
            | ScriptStep::Recording { .. }
            | ScriptStep::Conferring { .. } => self.end_audio_with_call(at),
            ScriptStep::Pending
            | ScriptStep::AwaitingAudio(_)
            | ScriptStep::Playing { .. }
            | ScriptStep::Sending(_)
            | ScriptStep::Fetching { .. }
            | ScriptStep::Routing(_)
            | ScriptStep::Dialing(_)
            | ScriptStep::Connected { .. }
            | ScriptStep::Paused(_) => self.step = ScriptStep::Ending(ScriptEnd::Finished),
        }
        if !is_owed && let ScriptStep::Fetching { dialed: Some(outcome), .. } = &mut self.step {
            outcome.call_status = Some(call_status);
        }
        self.verbs = Vec::new();
        self.audio = None;
        if !matches!(self.step, ScriptStep::Fetching { .. }) {
            self.cookies = None;
        }
        self.dialed = Vec::new();
    }

    fn follow(&mut self, change: &CallChange, progress: CallProgress, at: Millis) {
        let CallProgress { ended, is_alone, is_joined, attempt, newest } = progress;
        if let Some(call_status) = ended {
            return self.end_with_call(call_status, at);
        }
        if matches!(change, CallChange::DialFailed(_)) {
            self.end_screening();
        }
        // No digit can arrive while a leg or the relay moves.
        if let ScriptStep::Collecting(state) = &mut self.step
            && matches!(change, CallChange::Relocated(_) | CallChange::OfferAnswered(_))
        {
            state.waits_since = at;
        }
        match (&self.step, change) {
            (ScriptStep::Pending, _) if is_alone => self.run(at),
            (&ScriptStep::Routing(party), CallChange::Dial(_)) => {
                self.dialed.push((newest, party));
                let next = party.saturating_add(1);
                match self.is_simultaneous() {
                    true => self.route(next, true, at),
                    false => self.step = ScriptStep::Dialing(next),
                }
            }
            (
                &(ScriptStep::Routing(next) | ScriptStep::Dialing(next)),
                CallChange::DialFailed(fail),
            ) => {
                self.failure = Some(PartyFailure {
                    party: self.party_of(fail.attempt),
                    by: fail.by,
                    cause: Self::bounded(&fail.cause),
                    disposition: fail.disposition,
                });
                self.route(next, false, at);
            }
            (ScriptStep::Dialing(_), _) if is_joined => {
                let step = ScriptStep::Connected { party: self.party_of(attempt), since: at };
                self.step = step;
                self.failure = None;
            }
            (&ScriptStep::Connected { party, since }, _) if is_alone => {
                let duration = Duration::from_millis(at.since(since));
                self.finish_dial(CallStatus::Completed, 200, party, duration, at);
            }
            _ => {}
        }
    }
}
