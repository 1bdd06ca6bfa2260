//! The verbs of a programmed call, and its position in them.
//!
//! A script always rests at a step that waits for something: an application, a party or a time.
//! The change that ends the wait also moves it to the next such step, so a successor finds in the
//! record what it has to do. A tombstone waits only for the response to the `action` of its last
//! `Dial`.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::record::program::{
    Application, CallStatus, Destination, DialOutcome, DialVerb, Endpoint, FETCH_TIMEOUT, Fetch,
    Instructions, MAX_FETCHES, MAX_STEPS, Origin, Program, Verb,
};
use crate::record::{
    CallRecord, CancelCause, Cause, Controller, Disposition, EndReason, HangupBy, LegId, Phase,
    Side,
};
use crate::{CallId, Millis, Name, limits};

/// The status of a call whose application has failed.
const BAD_GATEWAY: u16 = 502;

/// The verbs of a programmed call, and its position in them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Script {
    /// The application that the call was handed to. Its fallbacks and timeout apply to every request.
    pub application: Option<Application>,
    /// The latest document. A tombstone has none.
    pub verbs: Vec<Verb>,
    /// The index of the current verb.
    pub position: u8,
    /// What the script waits for.
    pub step: ScriptStep,
    /// The number of the latest request to an application.
    pub fetches: u16,
    /// The number of steps so far that count toward [`MAX_STEPS`].
    pub steps: u8,
    /// The time at which an inbound call is given up if no party has answered.
    pub answer_by: Millis,
    /// The parties of the current `Dial` that were dialed: the index of each one's first target or
    /// retry, and its position in the verb.
    pub dialed: Vec<(u16, u8)>,
    /// Why the latest party was not connected.
    pub failure: Option<PartyFailure>,
}

/// What a script waits for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ScriptStep {
    /// It starts once the anchor is alone: an API call is answered, or the party that a redirect
    /// displaces has left.
    Pending,
    /// The response to request [`Script::fetches`].
    Fetching {
        /// Where the request goes.
        endpoint: Endpoint,
        /// Set for the `action` of a `Dial`.
        dialed: Option<DialOutcome>,
    },
    /// The party at this position of a `Dial` is to be routed, and then dialed or skipped.
    Routing(u8),
    /// Parties are ringing. If they fail, the `Dial` continues at this position.
    Dialing(u8),
    /// A party is in the call.
    Connected {
        /// Its position in the `Dial`.
        party: u8,
        /// The time at which it was connected.
        since: Millis,
    },
    /// A `Pause` ends at this time.
    Paused(Millis),
    /// The call is to be ended.
    Ending(ScriptEnd),
}

/// Why a script ends its call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ScriptEnd {
    /// By `Hangup`, or because no verb is left.
    Finished,
    /// By `Reject`, with this status.
    Rejected(u16),
    /// The application has failed.
    Failed(Cause),
}

/// Why a party of a `Dial` was not connected.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartyFailure {
    /// Its position in the `Dial`.
    pub party: u8,
    /// Who gave up.
    pub by: HangupBy,
    /// The party's response, or the reason why it was not dialed.
    pub cause: Cause,
    /// The disposition that the failure stands for.
    pub disposition: Disposition,
}

impl Script {
    /// Returns a script that has not started.
    #[must_use]
    pub fn new(instructions: Instructions) -> Self {
        let (application, verbs) = match instructions {
            Instructions::Verbs(verbs) => (None, verbs),
            Instructions::Application(application) => {
                let first = Verb::Redirect(application.endpoint.clone());
                (Some(application), vec![first])
            }
        };
        Self {
            application,
            verbs,
            position: 0,
            step: ScriptStep::Pending,
            fetches: 0,
            steps: 0,
            answer_by: Millis(u64::MAX),
            dialed: Vec::new(),
            failure: None,
        }
    }

    /// Returns the name of the configured application that runs the call, if there is one.
    #[must_use]
    pub fn application(&self) -> Option<&Name> {
        self.application.as_ref()?.name.as_ref()
    }

    /// Describes the current step for an operator, such as `Dial (verb 2 of 3)`.
    #[must_use]
    pub fn describe(&self) -> String {
        let verb = |name| {
            format!("{name} (verb {} of {})", u16::from(self.position) + 1, self.verbs.len())
        };
        match self.step {
            ScriptStep::Pending => "not started".to_owned(),
            ScriptStep::Fetching { .. } => {
                format!("waiting for the application (request {})", self.fetches)
            }
            ScriptStep::Routing(_) | ScriptStep::Dialing(_) => verb("Dial"),
            ScriptStep::Connected { .. } => verb("Dial, connected"),
            ScriptStep::Paused(_) => verb("Pause"),
            ScriptStep::Ending(_) => "finished".to_owned(),
        }
    }

    /// Returns the approximate size of the verbs, in bytes.
    #[must_use]
    pub fn stored_bytes(&self) -> usize {
        let of_party = |party: &Destination| match party {
            Destination::Number(text) | Destination::Sip(text) => text.len(),
            Destination::User(aor) => aor.as_str().len(),
        };
        let of_verb = |verb: &Verb| match verb {
            Verb::Dial(dial) => {
                let action = dial.action.as_ref().map_or(0, |action| action.url.len());
                action + dial.parties.iter().map(of_party).sum::<usize>()
            }
            Verb::Redirect(endpoint) => endpoint.url.len(),
            Verb::Reject { .. } | Verb::Hangup | Verb::Pause(_) => 0,
        };
        size_of_val(self.verbs.as_slice()) + self.verbs.iter().map(of_verb).sum::<usize>()
    }

    /// Returns the current verb if it is a `Dial`.
    #[must_use]
    pub fn dial(&self) -> Option<&DialVerb> {
        if let Verb::Dial(dial) = self.verbs.get(usize::from(self.position))? {
            Some(dial)
        } else {
            None
        }
    }

    /// Returns the party that is to be routed now, and its verb.
    #[must_use]
    pub fn next_party(&self) -> Option<(&Destination, &DialVerb)> {
        let (ScriptStep::Routing(party), dial) = (&self.step, self.dial()?) else { return None };
        Some((dial.parties.get(usize::from(*party))?, dial))
    }

    /// Returns whether the current verb rings several parties at once.
    #[must_use]
    pub fn is_simultaneous(&self) -> bool {
        self.dial().is_some_and(|dial| dial.parties.len() > 1 && !dial.is_sequential)
    }

    /// Returns whether a party is connected, and the script continues when it has left.
    #[must_use]
    pub fn outlasts_party(&self) -> bool {
        let has_more = usize::from(self.position) + 1 < self.verbs.len();
        matches!(self.step, ScriptStep::Connected { .. })
            && (has_more || self.dial().is_some_and(|dial| dial.action.is_some()))
    }

    /// Returns when the connected party reaches the `time_limit` of its `Dial`.
    #[must_use]
    pub fn time_limit_at(&self) -> Option<Millis> {
        let ScriptStep::Connected { since, .. } = self.step else { return None };
        Some(since + self.dial()?.time_limit?)
    }

    /// Starts the verb at the current position.
    pub(crate) fn run(&mut self, at: Millis) {
        self.dialed = Vec::new();
        self.step = match self.verbs.get(usize::from(self.position)) {
            Some(Verb::Dial(_)) => ScriptStep::Routing(0),
            Some(Verb::Reject { is_busy }) => {
                ScriptStep::Ending(ScriptEnd::Rejected(if *is_busy { 486 } else { 603 }))
            }
            Some(Verb::Redirect(endpoint)) => return self.request(endpoint.clone(), None),
            Some(Verb::Pause(length)) => ScriptStep::Paused(at + *length),
            Some(Verb::Hangup) | None => ScriptStep::Ending(ScriptEnd::Finished),
        };
    }

    /// Starts the verb after the current one.
    pub(crate) fn run_next(&mut self, at: Millis) {
        self.position = self.position.saturating_add(1);
        self.run(at);
    }

    /// Continues with the response to the latest request, or with the fallback if it has failed.
    pub(crate) fn fetched(&mut self, result: &Result<Vec<Verb>, Cause>, at: Millis) {
        let fallback =
            self.application.as_ref().and_then(|application| application.fallback_to.clone());
        self.verbs = match (result, fallback) {
            (Ok(verbs), _) => verbs.clone(),
            (Err(_), Some(party)) => vec![Verb::Dial(DialVerb::to(party))],
            (Err(cause), None) => {
                self.step = ScriptStep::Ending(ScriptEnd::Failed(cause.clone()));
                return;
            }
        };
        self.position = 0;
        self.run(at);
    }

    /// Returns the position in the current `Dial` of the party that has a target.
    pub(crate) fn party_of(&self, target: u16) -> u8 {
        self.dialed.iter().rfind(|(first, _)| *first <= target).map_or(0, |(_, party)| *party)
    }

    /// Continues the current `Dial` at a position. It ends if it has no party there, unless
    /// `is_ringing`.
    pub(crate) fn route(&mut self, party: u8, is_ringing: bool, at: Millis) {
        if self.dial().is_some_and(|dial| usize::from(party) < dial.parties.len()) {
            self.step = ScriptStep::Routing(party);
        } else if is_ringing {
            self.step = ScriptStep::Dialing(party);
        } else {
            let failure = self.failure.as_ref();
            let (status, sip_status, party) = failure
                .map_or((CallStatus::Failed, 480, 0), |failure| {
                    (failure.disposition.into(), failure.cause.status, failure.party)
                });
            self.finish_dial(status, sip_status, party, Duration::ZERO, at);
        }
    }

    /// Ends the current `Dial`: requests its `action`, or else starts the next verb.
    pub(crate) fn finish_dial(
        &mut self,
        status: CallStatus,
        sip_status: u16,
        party: u8,
        duration: Duration,
        at: Millis,
    ) {
        let party = self.dial().and_then(|dial| dial.parties.get(usize::from(party)).cloned());
        match self.dial().and_then(|dial| dial.action.clone()) {
            Some(action) => {
                let outcome =
                    DialOutcome { status, sip_status, party, duration, call_status: None };
                self.request(action, Some(outcome));
            }
            None => self.run_next(at),
        }
    }

    /// Numbers the next request. Its response replaces all verbs.
    fn request(&mut self, endpoint: Endpoint, dialed: Option<DialOutcome>) {
        self.verbs = Vec::new();
        self.position = 0;
        if self.fetches >= MAX_FETCHES {
            self.step = ScriptStep::Ending(ScriptEnd::Failed(Self::too_many_requests()));
        } else {
            self.fetches += 1;
            self.step = ScriptStep::Fetching { endpoint, dialed };
        }
    }

    /// Returns the cause of a call whose application has failed for this reason.
    #[must_use]
    pub fn failure_of(reason: &str) -> Cause {
        let cause = EndReason::ApplicationFailed.cause_with(BAD_GATEWAY, reason);
        Self::bounded(&cause)
    }

    /// Returns the cause of a call whose script needs more than [`MAX_FETCHES`] requests.
    #[must_use]
    pub fn too_many_requests() -> Cause {
        Self::failure_of(&format!("more than {MAX_FETCHES} requests for one call"))
    }

    /// Returns the cause of a call whose script has used up its [`MAX_STEPS`].
    #[must_use]
    pub fn too_many_steps() -> Cause {
        Self::failure_of(&format!("more than {MAX_STEPS} requests, pauses and skipped parties"))
    }

    /// Counts a step. The last one ends the script, unless parties are ringing.
    pub(crate) fn count_step(&mut self, is_ringing: bool) {
        self.steps = self.steps.saturating_add(1);
        if self.steps >= MAX_STEPS && !is_ringing && !matches!(self.step, ScriptStep::Ending(_)) {
            self.step = ScriptStep::Ending(ScriptEnd::Failed(Self::too_many_steps()));
        }
    }

    /// Shortens the text of a cause to [`limits::MAX_CAUSE_BYTES`].
    #[must_use]
    pub fn bounded(cause: &Cause) -> Cause {
        let fits =
            |(at, character): &(usize, char)| at + character.len_utf8() <= limits::MAX_CAUSE_BYTES;
        let text: String =
            cause.text.char_indices().take_while(fits).map(|(_, character)| character).collect();
        Cause { text: text.into(), ..*cause }
    }
}

impl Program {
    /// Returns the request whose response the script of `call` waits for.
    #[must_use]
    pub fn fetch(&self, call: CallId, is_answered: bool) -> Option<Fetch> {
        let ScriptStep::Fetching { endpoint, dialed } = &self.script.step else { return None };
        let known = self.script.application.as_ref();
        let ended = dialed.as_ref().and_then(|dialed| dialed.call_status);
        let active = if is_answered { CallStatus::InProgress } else { CallStatus::Ringing };
        // A call that has ended has nothing to fall back to.
        let fallbacks = known.filter(|_| ended.is_none());
        Some(Fetch {
            call,
            number: self.script.fetches,
            application: Application {
                name: known.and_then(|application| application.name.clone()),
                endpoint: endpoint.clone(),
                fallback: fallbacks.and_then(|application| application.fallback.clone()),
                fallback_to: fallbacks.and_then(|application| application.fallback_to.clone()),
                timeout: known.map_or(FETCH_TIMEOUT, |application| application.timeout),
            },
            tenant: self.tenant.clone(),
            origin: self.origin,
            dialect: self.dialect,
            from: self.from.clone(),
            to: self.to.clone(),
            status: ended.unwrap_or(active),
            metadata: self.metadata.clone(),
            dialed: dialed.clone(),
        })
    }

    /// Returns the failure that ended the script, if the call's cause `end` conceals it from a caller of
    /// another tenant. Only the program's tenant may see it.
    #[must_use]
    pub fn concealed_failure(&self, end: &Cause) -> Option<&Cause> {
        let script = (end.reason == EndReason::ScriptEnded).then_some(&self.script)?;
        if let ScriptStep::Ending(ScriptEnd::Failed(cause)) = &script.step {
            return Some(cause);
        }
        let is_finished = script.step == ScriptStep::Ending(ScriptEnd::Finished);
        let cause = script.failure.as_ref().map(|failure| &failure.cause);
        cause.filter(|cause| is_finished && cause.reason == EndReason::NotDialed)
    }
}

impl CallRecord {
    /// Returns the script of a programmed call.
    #[must_use]
    pub fn script(&self) -> Option<&Script> {
        self.program.as_ref().map(|program| &program.script)
    }

    /// Returns whether an API request has placed the call, which then has no inbound leg.
    #[must_use]
    pub fn is_placed(&self) -> bool {
        self.program.as_ref().is_some_and(|program| program.origin == Origin::Api)
    }

    /// Returns whether the call was admitted only to be rejected with a CDR.
    #[must_use]
    pub fn is_unroutable(&self) -> bool {
        self.targets.is_empty() && self.program.is_none()
    }

    /// Returns the end for which the script dials.
    #[must_use]
    pub fn scripted_side(&self) -> Option<Side> {
        self.program.as_ref().map(|program| program.anchor().other())
    }

    /// Returns whether the anchor is in the call, and no party is connected to it or being dialed.
    #[must_use]
    pub fn is_anchor_alone(&self) -> bool {
        let is_alone = match self.phase {
            Phase::Inviting => !self.is_placed() && self.pending().next().is_none(),
            Phase::Confirmed => !self.is_dialing() && self.vacant_end() == self.scripted_side(),
            Phase::Answered | Phase::Finished => false,
        };
        is_alone && self.program.is_some() && self.cancel.is_none()
    }

    /// Returns whether further parties are to be added to the current round. Its INVITEs wait for
    /// that, because the INVITE to one of several targets differs from that to a single one.
    #[must_use]
    pub fn is_gathering(&self) -> bool {
        self.script().is_some_and(|script| script.next_party().is_some())
            && self.pending().next().is_some()
    }

    /// Returns whether the script is about to dial or skip a party.
    #[must_use]
    pub fn is_routing(&self) -> bool {
        self.script().is_some_and(|script| script.next_party().is_some())
            && (self.is_anchor_alone() || (self.is_gathering() && self.cancel.is_none()))
    }

    /// Returns the leg that the script can hang up now, while the anchor stays.
    #[must_use]
    pub fn droppable_party(&self) -> Option<LegId> {
        self.end_leg(self.scripted_side()?).filter(|_| self.may_replace())
    }

    /// Returns whether an unanswered call continues if the targets that are being tried fail.
    #[must_use]
    pub fn outlasts_dialing(&self) -> bool {
        self.program.is_some()
            && (self.phase, &self.controller) == (Phase::Inviting, &Controller::Bridge)
            && self.pending().next().is_some()
            && self.cancel.is_none_or(CancelCause::concerns_party)
    }

    /// Returns whether a cancellation takes effect. The first cause wins, unless it gives up only a
    /// party of the script and this one gives up the call.
    #[must_use]
    pub fn may_cancel(&self, cause: CancelCause) -> bool {
        self.cancel.is_none() || (self.outlasts_dialing() && !cause.concerns_party())
    }
}
