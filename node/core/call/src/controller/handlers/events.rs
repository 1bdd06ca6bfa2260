//! Handles the queued events of a call, one at a time and only while no proposal is in flight.

use holdline_leg::reply::status_of;
use holdline_leg::{RequestKind, Served};
use holdline_model::{CallChange, CancelCause, EndReason, HangupBy, LegId, Phase};
use holdline_sip::message::{Message, Method, ReceivedRequest};

use super::Handlers;
use crate::controller::dialog::{hangup, join, liveness, media, reinvite, relay, transfer};
use crate::controller::failover::rescue;
use crate::controller::recording::siprec;
use crate::controller::scope::{CallEvent, Scope, TOO_MANY, Then, is_bridging, relocation};
use crate::controller::script::{answer, audio, interpreter, vacancy};
use crate::controller::setup::{bridge, copies, fallback, outcome, success};
use crate::{DropReason, Query};

impl Handlers {
    /// Handles an event while no proposal is in flight.
    pub(crate) fn work(&mut self, cx: &mut Scope<'_>, event: CallEvent) {
        match event {
            CallEvent::Request(leg, request) if leg.is_recorder() => {
                siprec::work_on_request(cx, leg, request);
            }
            CallEvent::Response(leg, kind, message) if leg.is_recorder() => {
                siprec::work_on_response(cx, leg, kind, message);
            }
            CallEvent::OfferLost(leg, ..) if leg.is_recorder() => siprec::on_lost(cx, leg),
            CallEvent::Request(leg, request) => self.work_on_request(cx, leg, request),
            CallEvent::Response(leg, kind, message) => match (kind, leg) {
                (RequestKind::Invite, LegId::Outbound(attempt)) => {
                    self.work_on_target(cx, attempt, message)
                }
                (RequestKind::Relayed(cseq), _) if *message.method() == Method::Invite => {
                    if !matches!(status_of(&message), ..200 | 481 | 408) {
                        self.liveness.mark_active(cx.record, leg);
                    }
                    reinvite::on_response(cx, &self.relay, &mut self.bridge, leg, cseq, message);
                }
                (RequestKind::Relayed(cseq), _) => relay::commit_response(cx, leg, cseq, message),
                (RequestKind::Own(_), _) if *message.method() == Method::Invite => {
                    if !media::on_late_acceptance(cx, leg, kind, &message) {
                        join::on_response(cx, leg, kind, message);
                    }
                }
                _ => liveness::on_refreshed(cx, leg, &message),
            },
            CallEvent::Silent(attempt) => self.dialer.on_silent(cx, attempt),
            CallEvent::AckMissing(leg, key) => {
                let (is_fatal, reason) = match key {
                    Served::Invite => (self.bridge.on_ack_missing(cx), EndReason::AckTimeout),
                    Served::Reinvite | Served::Other(_) => {
                        // The ACK may have gone to a lost address, which matters only if it had SDP.
                        let is_excused = relocation::is_unsettled(cx, leg)
                            && reinvite::had_offer(cx.record, leg);
                        let is_unacked = self.reinvites.is_unacked(cx.record, leg);
                        (is_unacked && !is_excused, EndReason::ReinviteAckTimeout)
                    }
                };
                if is_fatal {
                    hangup::end(
                        cx,
                        &mut self.liveness,
                        HangupBy::Timer,
                        reason.cause(408),
                        Some(event),
                    );
                }
            }
            // If no other server takes the call, the doubt about this one ends it.
            CallEvent::Gone(leg, _) if cx.record.rescued_leg() == Some(leg) => {}
            CallEvent::Rescue(leg, party) if self.doubts.is_doubted(leg) => {
                rescue::on_routed(cx, leg, *party);
            }
            CallEvent::Rescue(..) => {}
            CallEvent::Gone(leg, status) => {
                if !interpreter::on_gone(cx, &mut self.liveness, leg, status) {
                    hangup::on_gone(cx, &mut self.liveness, leg, status);
                }
            }
            CallEvent::OfferLost(leg, cseq, status) => join::on_lost(cx, leg, cseq, status),
            CallEvent::Seen(leg, flow) => self.relocator.on_seen(cx, leg, flow),

            CallEvent::HangUp => match cx.record.phase {
                Phase::Inviting => outcome::cancel(cx, CancelCause::Admin, Some(event)),
                Phase::Answered | Phase::Confirmed => {
                    let cause = EndReason::AdminHangup.cause(200);
                    hangup::end(cx, &mut self.liveness, HangupBy::Admin, cause, Some(event));
                }
                Phase::Finished => cx.out.dropped(DropReason::UnknownCall),
            },
            CallEvent::Referred(referred) => {
                transfer::on_routed(cx, &mut self.relay, &mut self.bridge, referred)
            }
            CallEvent::Fetched(number, result) => interpreter::on_fetched(cx, number, result),
            CallEvent::Routed(step, party) => self.script.on_routed(cx, step, *party),
            CallEvent::Forwarded(routed) => {
                let (unreached, party) = *routed;
                fallback::on_forward_routed(cx, unreached, party);
            }
            CallEvent::Notified(leg, cseq, status) => transfer::on_notified(cx, leg, cseq, status),
            CallEvent::Link(request) => self.transfers.on_link(cx, &self.bridge, request),
            CallEvent::MediaTimedOut if cx.record.answer.is_none() || !cx.record.needs_audio() => {}
            CallEvent::MediaTimedOut => {
                let cause = EndReason::MediaTimeout.cause(408);
                hangup::end(cx, &mut self.liveness, HangupBy::Timer, cause, Some(event));
            }
            CallEvent::Digit(digit) => media::on_digit(cx, digit),
            CallEvent::Copied { copy, arrived, is_served } => {
                copies::on_copy(cx, copy, arrived, is_served)
            }
        }
    }

    fn work_on_request(&mut self, cx: &mut Scope<'_>, leg: LegId, request: ReceivedRequest) {
        let message = &request.message;
        let record = cx.record;
        if let Some(change) = audio::info_digit(record, leg, message) {
            return match cx.may_change(leg) {
                // The digit is also meant for the other party, if there is one.
                true => cx.propose(change, Then::Forward { leg, request }),
                false => self.relay.reject(cx, leg, &request, TOO_MANY),
            };
        }
        if vacancy::is_ours(record, leg, message) {
            if let Err(rejection) = vacancy::on_request(cx, leg, &request) {
                self.relay.reject(cx, leg, &request, rejection);
            }
            return;
        }
        if let Some(needed) = media::needed(cx, leg, message) {
            if let Err(rejection) = media::propose(cx, leg, &request, &needed) {
                self.relay.reject(cx, leg, &request, rejection);
            }
            return;
        }
        let is_of_invite = leg == LegId::Inbound && message.cseq().number == record.admission.cseq;
        match (message.method(), is_of_invite) {
            (Method::Bye, _) => {
                if let Some(bye) = interpreter::on_bye(cx, &self.bridge, leg, request) {
                    hangup::on_request(cx, leg, bye);
                }
            }
            (Method::Cancel, _) => hangup::on_request(cx, leg, request),
            (Method::Prack, _) if answer::acked_by(record, leg, message).is_some() => {
                answer::on_prack(cx, request);
            }
            (Method::Prack, _) => relay::on_prack(cx, leg, request),
            (Method::Ack, true) => {
                if let Some(change) = self.bridge.ack_to_commit(cx, message) {
                    cx.propose(change, Then::Confirm { ack: Some(request) });
                }
            }
            (Method::Ack, false) => {
                if let Some(change) = reinvite::ack_to_commit(cx, leg, message) {
                    cx.propose(change, Then::RelayAck { leg, ack: request });
                }
            }
            _ => {
                if let Some(early) = self.bridge.early_to_commit(record, leg, message) {
                    cx.propose(CallChange::Early(early), Then::Forward { leg, request });
                } else if let Some(change) = relay::cseq_to_commit(record, leg, message) {
                    cx.propose(change, Then::ForwardQueued { leg, request });
                } else {
                    self.forward_queued(cx, leg, request);
                }
            }
        }
    }

    /// Handles a target's response to our INVITE.
    fn work_on_target(&mut self, cx: &mut Scope<'_>, attempt: u16, message: Message) {
        let leg = LegId::Outbound(attempt);
        match status_of(&message) {
            ..200 if bridge::needs_commit(cx, attempt, &message) => {
                bridge::on_early_media(cx, attempt, message);
            }
            ..200 => self.on_ringing(cx, attempt, message),
            300.. => self.dialer.on_failure(cx, attempt, message),
            // A retransmission of the recorded 2xx: our ACK was lost, or is not yet allowed.
            _ if success::is_recorded(cx.record, leg, &message) => {
                if self.may_ack(cx, leg) {
                    success::ack(cx, leg, None);
                }
            }
            _ => {
                let Some(accepted) = self.dialer.on_success(cx, attempt, &message) else { return };
                let change = match is_bridging(cx.record) {
                    true => bridge::answer(cx, accepted.clone(), &message),
                    false => Some(CallChange::Accepted(Box::new(accepted.clone()))),
                };
                let Some(change) = change else { return cx.out.dropped(DropReason::StrayResponse) };
                let media = cx.media_after(&change);
                if let Some(cause) = success::unusable(cx.record, media.as_ref(), &accepted) {
                    let answer = CallEvent::Response(leg, RequestKind::Invite, message);
                    return success::decline(cx, accepted, cause, answer);
                }
                let then = match is_bridging(cx.record) {
                    true => Then::RelayAnswer { attempt, response: message },
                    false => Then::AckAnswer { attempt, response: message },
                };
                cx.propose_with(change, media, then);
            }
        }
    }
}

/// Returns what must be known from outside before an event is handled. A 2xx creates or refreshes a
/// dialog, which is committed with the address of its next hop.
pub(crate) fn query_for(cx: &Scope<'_>, event: &CallEvent) -> Option<Query> {
    let CallEvent::Response(leg, kind, message) = event else { return None };
    let is_repeated = *kind == RequestKind::Invite && cx.record.dialog(*leg).is_some();
    // The call does not wait for a recorder's DNS.
    let is_needed = status_of(message) >= 200 && !is_repeated && !leg.is_recorder();
    is_needed.then(|| cx.next_hop_query(*leg, message)).flatten()
}
