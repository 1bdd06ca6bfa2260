//! The effects of admitting a call and of dialing a party on the call's record.

use bytes::Bytes;

use crate::limit::LimitPermit;
use crate::{
    Accepted, AckBody, Admission, Admit, AnswerState, Attempt, BranchFailed, CallId, CallRecord,
    Controller, CseqShift, Dial, Dialog, Early, EarlyState, Epoch, Fail, HangupBy, LegId,
    LegRecord, LegState, Millis, Phase, ReliableProvisional, Script, Sdp, Side, Step, Target,
    TrunkAttempts, Woken,
};

impl CallRecord {
    /// Builds the record for an admission. Apply stores it, and the call's owner keeps its own
    /// copy.
    #[must_use]
    pub fn admitted(call: CallId, step: Step, epoch: Epoch, at: Millis, admit: &Admit) -> Self {
        let inbound = (!admit.is_placed()).then_some(LegId::Inbound);
        let mut record = Self {
            call,
            step,
            epoch,
            admit_epoch: epoch,
            phase: Phase::Inviting,
            admission: Admission::new(admit, at),
            // Most calls never have more than two legs.
            legs: Vec::with_capacity(2),
            controller: inbound.map_or(Controller::Join(Side::Callee), |_| Controller::Bridge),
            ends: [inbound, None],
            invite: admit.invite.clone(),
            targets: admit.targets.clone(),
            attempt: 0,
            attempts: TrunkAttempts::default(),
            answer_by: admit.answer_by,
            cancel: None,
            best: None,
            answer: None,
            end: None,
            merged: Vec::new(),
            siprec: None,
            transfers: None,
            late: None,
            funds: None,
            media: None,
            program: admit.program.clone(),
            orders: None,
            recordings: crate::CallRecordings::awaiting(&admit.recordings),
        };
        record.legs.extend(inbound.map(LegRecord::new));
        record.start_round(0);
        let is_alone = record.is_anchor_alone();
        if let Some(program) = &mut record.program {
            program.script.answer_by = admit.answer_by;
            if is_alone {
                program.script.run(at);
            }
        }
        record
    }

    /// Records the conditions under which the limits admitted the call.
    pub fn set_permit(&mut self, permit: &LimitPermit) {
        self.start_round(permit.first);
        self.admission.permit = permit.clone();
    }

    /// Replaces the pending legs with those of the round that starts at `first`.
    pub fn start_round(&mut self, first: u16) {
        self.legs.retain(|leg| leg.pending_target().is_none());
        self.legs.extend(self.round_from(first).map(LegId::Outbound).map(LegRecord::new));
        self.set_attempt(first);
    }

    /// Moves to another target. Until the call is answered, that target is the end being dialed.
    pub(crate) fn set_attempt(&mut self, attempt: u16) {
        self.attempt = attempt;
        if self.answer.is_none() {
            *Side::Callee.of_mut(&mut self.ends) = Some(LegId::Outbound(attempt));
        }
    }

    /// Starts dialing another party. The untried targets of the previous one are discarded.
    pub(crate) fn dialed(&mut self, change: &Dial, at: Millis) {
        self.plan_recordings(change);
        let first = self.round().end;
        let is_added = self.is_gathering();
        self.targets.truncate(usize::from(first));
        self.targets.extend(change.targets.iter().cloned());
        let tried = self.round_from(first);
        let mut spare = Vec::new();
        if change.is_scripted() && self.script().is_some_and(Script::is_simultaneous) {
            // A round that several parties share cannot be followed by the next round of one.
            let later = self.targets.drain(usize::from(tried.end).min(self.targets.len())..);
            spare.extend(later.take(crate::MAX_SPARE_TARGETS));
        }
        self.answer_by = change.answer_by;
        if let Some(forwarder) = change.forwarder() {
            let fallback = change.fallback();
            if !fallback.is_some_and(|fallback| fallback.cancels) {
                self.legs.retain(|leg| leg.id != forwarder);
            }
            // The owner pays for the forward that answers, and not also for the one that has failed.
            let number = self.terms().and_then(|terms| terms.number.as_deref());
            if number.is_some_and(|number| number.is_forwarded) && fallback.is_some() {
                self.dismiss_callee(at, None);
            }
            self.cancel_pending();
            self.best = None;
        } else if self.phase != Phase::Inviting {
            self.invite = change.invite.clone();
            self.controller = Controller::Join(change.side);
        }
        match self.targets.get_mut(usize::from(first)).filter(|_| is_added) {
            Some(target) => {
                target.parallel = true;
                self.legs.extend(tried.clone().map(LegId::Outbound).map(LegRecord::new));
            }
            None => self.start_round(first),
        }
        if let Some(transfer) = &change.transfer {
            self.transfer_started(transfer, tried, at);
            self.start_child(change, spare);
        }
    }

    /// Gives up the party that is being dialed. An unanswered call keeps the caller's INVITE for the
    /// next party of its script.
    pub(crate) fn dial_failed(&mut self, fail: &Fail, at: Millis) {
        self.stop_dialing(fail, at);
        self.transfer_finished(fail.cause.status);
        self.controller = Controller::Bridge;
        self.cancel = None;
        self.best = None;
        match self.script().map(|script| script.answer_by).filter(|_| self.phase == Phase::Inviting)
        {
            Some(answer_by) => {
                self.answer_by = answer_by;
                *Side::Callee.of_mut(&mut self.ends) = None;
                let late = fail.late_fork.map(|_| LegId::Outbound(fail.attempt));
                self.dismiss_callee(at, late);
            }
            None => self.invite = Bytes::new(),
        }
    }

    /// Dials the same party again. The abandoned legs keep their early dialogs, which need a BYE.
    pub(crate) fn redialed(&mut self, targets: &[Target]) {
        let first = self.round().end;
        self.drop_sleeping();
        for leg in self.legs.iter_mut().filter(|leg| leg.pending_target().is_some()) {
            leg.state = LegState::Canceling;
        }
        self.targets.truncate(usize::from(first));
        self.targets.extend_from_slice(targets);
        self.start_round(first);
    }

    pub(crate) fn woken(&mut self, change: &Woken) {
        let Woken { attempt, flow, uri, routes } = change.clone();
        if let Some(target) = self.targets.get_mut(usize::from(attempt)) {
            target.flow = flow;
            target.uri = uri;
            target.routes = routes;
            target.asleep = None;
        }
    }

    /// Removes the legs of sleeping targets. They were sent no INVITE, so they need no CANCEL.
    fn drop_sleeping(&mut self) {
        let asleep: Vec<u16> =
            self.pending().filter(|index| self.asleep(*index).is_some()).collect();
        self.legs.retain(|leg| leg.pending_target().is_none_or(|index| !asleep.contains(&index)));
    }

    /// Starts the next round. Of the previous round, only the best failure is kept.
    pub(crate) fn attempted(&mut self, change: &Attempt) {
        let at = usize::from(change.index).min(self.targets.len());
        let is_lookup =
            self.targets.get(usize::from(self.attempt)).is_some_and(|target| target.is_lookup);
        // The result of a lookup replaces the targets that were planned for its failure.
        if is_lookup && change.targets.iter().any(|target| !target.is_lookup) {
            self.targets.truncate(at);
        }
        self.targets.splice(at..at, change.targets.iter().cloned());
        if let Some((target, renewed)) = self.targets.get_mut(at).zip(change.renewed.as_deref()) {
            target.clone_from(renewed);
        }
        self.best = change.best.clone().or(self.best.take());
        if change.cancels {
            self.cancel_pending();
        }
        self.start_round(change.index);
    }

    /// Records a provisional response at its target and, if it is reliable, at the caller.
    pub(crate) fn record_provisional(&mut self, change: &Early) {
        let Early { attempt, status, response, rseq, ringing } = change.clone();
        if let Some((rseq, caller)) = rseq.zip(self.leg_mut(LegId::Inbound)) {
            let reliable =
                ReliableProvisional { attempt, rseq, response: response.clone(), acked: false };
            caller.session.get_or_insert_default().reliable.push(reliable);
        }
        self.update_leg(LegId::Outbound(attempt), |leg| {
            leg.provisional_received(status, response, ringing)
        });
    }

    /// Records the failure of one branch of a parallel fork.
    pub(crate) fn branch_failed(&mut self, change: &BranchFailed) {
        if change.cancels && self.is_pending(change.attempt) {
            self.update_leg(LegId::Outbound(change.attempt), |leg| leg.state = LegState::Canceling);
        }
        self.legs.retain(|leg| leg.pending_target() != Some(change.attempt));
        self.best = change.best.clone().map(Box::new).or(self.best.take());
        if let Some(retry) = change.retry.clone() {
            self.add_retry(change.attempt, retry);
        }
    }

    /// Adds a retry to the current round, as a target of the same party as the one that has failed.
    fn add_retry(&mut self, failed: u16, retry: Target) {
        let index = self.round().end;
        let at = usize::from(index).min(self.targets.len());
        let mut parties = self.transfers.iter_mut().flat_map(|transfers| &mut transfers.charged);
        if let Some(party) = parties.find(|party| party.has(LegId::Outbound(failed))) {
            party.retries.push(index);
            party.spare = party.spare_after(&retry).to_vec();
        }
        self.targets.insert(at, Target { parallel: true, ..retry });
        self.legs.push(LegRecord::new(LegId::Outbound(index)));
        if let Some(program) = &mut self.program {
            let party = program.script.party_of(failed);
            program.script.dialed.push((index, party));
        }
    }

    /// Records a target's 2xx, and marks the other targets of its round for cancellation.
    pub(crate) fn target_answered(&mut self, change: &Accepted, state: LegState) {
        let offer = Sdp::in_message(&self.invite);
        let theirs = self.sdp_of_fork(change);
        self.update_leg(LegId::Outbound(change.attempt), |leg| {
            leg.answered(&change.dialog, [offer, theirs], state);
        });
        self.cancel_pending();
        self.set_attempt(change.attempt);
        self.best = None;
    }

    /// Returns the SDP in a 2xx, or else in the latest provisional response of the same UAS.
    fn sdp_of_fork(&self, change: &Accepted) -> Bytes {
        let reliable = self.leg(LegId::Inbound).and_then(|leg| leg.session.as_deref());
        let reliable = reliable.into_iter().flat_map(|session| session.reliable.iter().rev());
        let reliable =
            reliable.filter(|sent| sent.attempt == change.attempt).map(|sent| &sent.response);
        let latest = self.early_of(change.attempt).map(|early| &early.response);
        let to = format!("{}\r\n", change.dialog.remote);
        let is_own = |response: &&Bytes| memchr::memmem::find(response, to.as_bytes()).is_some();
        let own = latest.into_iter().chain(reliable).filter(is_own);
        // A UAS may spell its To differently in the 2xx.
        let messages = [&change.response].into_iter().chain(own).chain(latest);
        messages
            .map(|message| Sdp::in_message(message))
            .find(|sdp| !sdp.is_empty())
            .unwrap_or_default()
    }

    /// Records the 2xx of a party that the switch dialed by itself. That of its callee answers an API
    /// call.
    pub(crate) fn accepted(&mut self, change: &Accepted, at: Millis) {
        let is_first = self.phase == Phase::Inviting;
        let state = if is_first { LegState::Connected } else { LegState::Joining };
        self.target_answered(change, state);
        self.invite = Bytes::new();
        self.reset_offers();
        if is_first {
            self.phase = Phase::Confirmed;
            self.controller = Controller::Bridge;
            let end_by = self.terms().and_then(|terms| Some(at + terms.max_duration?));
            self.answer = Some(Box::new(AnswerState { end_by, ..AnswerState::new(at) }));
        }
    }

    pub(crate) fn reset_offers(&mut self) {
        self.legs
            .iter_mut()
            .flat_map(|leg| &mut leg.session)
            .for_each(|session| session.offers = 0);
    }

    /// Makes the joining leg the end on `side`, and releases the leg that it replaces. `answer` is
    /// the SDP with which the other end has accepted it.
    pub(crate) fn joined(&mut self, side: Side, answer: &Bytes) {
        let Some((new, other)) = self.joining().map(|leg| leg.id).zip(self.end_leg(side.other()))
        else {
            return;
        };
        if let Some(old) = side.of_mut(&mut self.ends).replace(new).filter(|old| *old != new) {
            self.replacing(side, old);
            if self.leg(old).is_some_and(|leg| !leg.is_leaving()) {
                self.update_leg(old, LegRecord::release);
            }
        }
        self.update_leg(new, |leg| {
            leg.state = LegState::Connected;
            leg.answer_in_ack(answer);
        });
        for (from, to) in [(new, other), (other, new)] {
            let seen = self.dialog(from).map_or(0, |dialog| dialog.remote_cseq);
            if let Some(dialog) = self.leg_mut(to).and_then(|leg| leg.dialog.as_mut()) {
                dialog.skip_uncommitted();
                dialog.shift = CseqShift::of(i64::from(dialog.local_cseq) + 1 - i64::from(seen));
            }
        }
        self.controller = Controller::Bridge;
    }

    /// Ends dialing without a new party.
    pub(crate) fn stop_dialing(&mut self, fail: &Fail, at: Millis) {
        let may_ring = self.is_given_up() && self.held_until(at).is_none();
        if let Some(dialog) = fail.late_answer.as_deref() {
            let id = LegId::Outbound(fail.attempt);
            self.update_leg(id, |leg| leg.confirm(dialog, LegState::Releasing));
        } else if !may_ring {
            self.legs.retain(|leg| leg.pending_target().is_none());
        }
        self.cancel_pending();
        self.abandon_joining(fail.by == HangupBy::Callee);
    }

    /// Gives up the joining leg. A link has had no 2xx, so it needs no BYE.
    pub(crate) fn abandon_joining(&mut self, has_hung_up: bool) {
        let Some(id) = self.joining().map(|leg| leg.id) else { return };
        let needs_no_bye = has_hung_up || self.is_accepted_link(id);
        self.update_leg(id, |leg| leg.abandon(needs_no_bye));
    }

    pub(crate) fn cancel_pending(&mut self) {
        self.drop_sleeping();
        for leg in self.legs.iter_mut().filter(|leg| leg.pending_target().is_some()) {
            leg.state = LegState::Canceling;
            leg.early = None;
            leg.sdp = Sdp::default();
        }
    }
}

impl Admission {
    fn new(admit: &Admit, at: Millis) -> Self {
        Self {
            at,
            utc_offset: admit.utc_offset,
            tenant: admit.tenant.clone(),
            trunk: admit.trunk.clone(),
            from: admit.from.clone(),
            to: admit.to.clone(),
            caller_id: admit.caller_id.clone(),
            presentation: admit.presentation.clone(),
            call_id: admit.call_id.clone(),
            from_tag: admit.from_tag.clone(),
            cseq: admit.cseq,
            branch: admit.branch.clone(),
            flow: admit.flow,
            demand: admit.demand.clone(),
            permit: LimitPermit::default(),
            timer: admit.timer,
            advertised: admit.advertised.clone(),
            signing_key: admit.signing_key,
            redirect: admit.redirect.clone(),
            terms: admit.terms.clone(),
        }
    }
}

impl LegRecord {
    /// Records a provisional response. A response without SDP never replaces one with SDP, because
    /// the caller may already be receiving early media.
    fn provisional_received(&mut self, status: u16, response: Bytes, ringing: Bytes) {
        let before = self.early.take().filter(|_| response.is_empty());
        let response = before.map_or(response, |before| before.response);
        self.early = Some(Box::new(EarlyState { status, response, ringing }));
    }

    /// Records the 2xx to our INVITE. `sdp` is that of the INVITE and that of the peer.
    fn answered(&mut self, dialog: &Dialog, sdp: [Bytes; 2], state: LegState) {
        // An exchange in the early dialog is more recent than the INVITE and its 2xx.
        for (known, first) in [&mut self.sdp.local, &mut self.sdp.remote].into_iter().zip(sdp) {
            if known.is_empty() {
                *known = first;
            }
        }
        self.confirm(dialog, state);
    }

    /// Records the SDP answer for our ACK, if the offer in the peer's 2xx has none yet.
    pub(crate) fn answer_in_ack(&mut self, answer: &Bytes) {
        if self.sdp.local.is_empty() {
            self.sdp.local = answer.clone();
            self.ack = Some(Box::new(AckBody::Sdp(answer.clone())));
        }
    }

    /// Gives up a leg that was never connected. An offer in its 2xx still needs an answer (RFC 3261
    /// section 13.2.2.4).
    pub(crate) fn abandon(&mut self, has_hung_up: bool) {
        if self.sdp.local.is_empty() && !self.sdp.remote.is_empty() {
            self.ack = Some(Box::new(AckBody::Sdp(Sdp::rejecting(&self.sdp.remote))));
        }
        self.state = if has_hung_up { LegState::Closed } else { LegState::Releasing };
    }
}
