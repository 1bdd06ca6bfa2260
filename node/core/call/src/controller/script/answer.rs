//! Makes the switch the other party of a script's anchor, so that it can play to it and listen to it.
//!
//! The first commit admits the audio and reserves the relay's ports, so a call that cannot have them is
//! not answered. The switch then acts as the target [`Target::SWITCH`]: it composes the 183 or the 200 that
//! a callee would send, and `bridge` commits and relays that like any other. An anchor that is already in
//! the call gets a re-INVITE from `join` instead, unless its session will do.
//!
//! Invariant: these responses follow from the record, and their SDP is always replaced by the relay's.

use bytes::Bytes;
use holdline_leg::header_policy::TimerRewrite;
use holdline_model::audio::AudioNeed;
use holdline_model::media::CallMedia;
use holdline_model::{
    Accepted, CallChange, CallRecord, Cause, Dialog, Early, EndReason, LegId, Millis, OwnAudio,
    Phase, Pracked, ReliableProvisional, Script, ScriptStep, Sdp, Step, Target, limits,
};
use holdline_sdp::{Content, SdpError, check_offer};
use holdline_sip::message::{Builder, Message, Method, ReceivedRequest};
use serde::{Deserialize, Serialize};

use super::interpreter;
use crate::controller::dialog::join::may_reoffer;
use crate::controller::scope::{Scope, Then};
use crate::controller::setup::bridge;
use crate::controller::setup::own_response::{is_reliable, response};
use crate::media::negotiate::Negotiations;
use crate::media::{reason_phrase, successor};

const CALLER: LegId = LegId::Inbound;

/// How long a reliable 183 waits for its PRACK: 64 × T1 (RFC 3262 section 3).
const PRACK_TIMEOUT_MS: u64 = 32_000;

const NOT_ACCEPTABLE: u16 = 488;
const UNAVAILABLE: u16 = 503;

/// The unreplicated state of obtaining audio.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Answerer {
    /// The step with which this owner has last asked for ports.
    asked: Option<Step>,
}

impl Answerer {
    /// Proposes the next step toward the audio that the script needs. Returns `false` if there is none.
    pub(crate) fn act(&mut self, cx: &mut Scope<'_>) -> bool {
        let record = cx.record;
        let Some(need) = record.audio_need().filter(|_| record.is_anchor_alone()) else {
            return false;
        };
        self.obtain(cx, need).unwrap_or_else(|cause| {
            // These verbs outlast the failure of their audio, as during a hold, and have their own end.
            let outlasts = |script: &Script| {
                let is_listening = matches!(
                    script.step,
                    ScriptStep::Collecting(_)
                        | ScriptStep::Recording { .. }
                        | ScriptStep::Conferring { .. }
                );
                is_listening && script.playing().is_none()
            };
            let is_new = !record.script().is_some_and(outlasts);
            if is_new {
                interpreter::fail_audio(cx, &cause);
            }
            is_new
        })
    }

    /// Like [`Self::act`], for a caller that waits or an anchor that is alone.
    ///
    /// # Errors
    /// Returns the cause if the need cannot be met, or can no longer be.
    pub(crate) fn obtain(&mut self, cx: &mut Scope<'_>, need: AudioNeed) -> Result<bool, Cause> {
        let record = cx.record;
        let is_early = record.phase == Phase::Inviting && need == AudioNeed::Early;
        if is_early {
            check_early(cx)?;
        }
        if self.reserve(cx)? {
            return Ok(true);
        }
        if record.has_audio(need) {
            return Ok(false);
        }
        if let Some(leg) = record.anchor_leg() {
            let is_given_up = leg.offer().is_none() && !may_reoffer(leg);
            return match is_given_up {
                true => Err(no_audio(NOT_ACCEPTABLE, "the party did not accept our offer")),
                false => Ok(false),
            };
        }
        if is_early && record.own_early_dialog().is_some() {
            return record.awaits_own_prack().then_some(false).ok_or(unusable(SdpError::NoCodec));
        }
        let invite = invite_of(record)?;
        if let Some(media) = record.media.as_deref() {
            check_caller(record, media)?;
        }
        let planned = if is_early { early_media(record, &invite) } else { answer(cx, &invite) };
        let (change, then) =
            planned.ok_or_else(|| no_audio(500, "our response cannot be composed"))?;
        cx.propose(change, then);
        Ok(true)
    }

    /// Proposes the admission of the call's audio and its ports, unless it has both. Returns whether it did.
    fn reserve(&mut self, cx: &mut Scope<'_>) -> Result<bool, Cause> {
        let record = cx.record;
        let env = cx.env;
        let leg = record.anchor_leg().map_or(CALLER, |leg| leg.id);
        let known = record.media.as_deref();
        let has_ports =
            known.and_then(|media| media.leg(leg)).is_some_and(|leg| !leg.ports.is_empty());
        // The relay of an established call is moved by `media`.
        let is_stranded = record.phase == Phase::Inviting
            && known.is_some_and(|media| {
                env.addresses.is_dead(media.anchor) && successor(env, record, media).is_some()
            });
        if record.own_audio().is_some() && has_ports && !is_stranded {
            return Ok(false);
        }
        if self.asked == Some(record.step) {
            return Err(no_audio(UNAVAILABLE, "the relay has no free ports"));
        }
        let planner = cx.planner(record);
        let planner = planner.ok_or_else(|| no_audio(UNAVAILABLE, "this node has no relay"))?;
        let mut media = known.cloned().unwrap_or_else(|| planner.start_for_audio());
        if is_stranded || media.legs.is_empty() {
            planner.leave_lost_anchor(&mut media);
        }
        let is_overloaded = env.overloads.lacks_audio(media.anchor, &media.tenant)
            || (!has_ports && env.overloads.relays.contains(&media.anchor));
        if media.own.is_none() && is_overloaded {
            return Err(no_audio(
                UNAVAILABLE,
                "the node is overloaded, or the tenant is over its share",
            ));
        }
        media.own.get_or_insert_with(OwnAudio::default);
        planner.assign(&mut media, 0);
        Negotiations { record, media: &mut media }.follow(record, &CallChange::Media);
        if record.phase == Phase::Inviting {
            check_caller(record, &media)?;
        }
        self.asked = Some(record.step.next());
        cx.propose_with(CallChange::Media, Some(media), Then::StartPlanned);
        Ok(true)
    }
}

/// Returns when the early media that is playing is given up.
pub(crate) fn next_deadline(record: &CallRecord) -> Option<Millis> {
    let own = record.own_audio()?;
    let since = own.early_since?;
    let longest_ms = if record.awaits_own_prack() { PRACK_TIMEOUT_MS } else { u64::MAX };
    Some(since.plus_ms(own.early_ms_left().min(longest_ms)))
}

fn no_audio(status: u16, why: &str) -> Cause {
    EndReason::NoAudio.cause_with(status, why)
}

fn unusable(error: SdpError) -> Cause {
    no_audio(NOT_ACCEPTABLE, &format!("{} (caller)", reason_phrase(error)))
}

fn invite_of(record: &CallRecord) -> Result<Message, Cause> {
    Message::parse(record.invite.clone()).map_err(|_| no_audio(500, "the INVITE cannot be read"))
}

/// Checks that the switch can answer the offer in the caller's INVITE, if that has one.
fn check_caller(record: &CallRecord, media: &CallMedia) -> Result<(), Cause> {
    if !invite_of(record)?.has_sdp() {
        return Ok(());
    }
    check_own_answer(record, media, CALLER, &Sdp::in_message(&record.invite)).map_err(unusable)
}

/// Checks that a peer's offer suits its policy, and has a codec that the switch can play.
pub(crate) fn check_own_answer(
    record: &CallRecord,
    media: &CallMedia,
    leg: LegId,
    offer: &[u8],
) -> Result<(), SdpError> {
    check_offer(offer, &media.leg(leg).ok_or(SdpError::NoStream)?.policy)?;
    let offered = Content::offered(record, media, leg.into(), offer).ok_or(SdpError::Malformed)?;
    offered.own_answer().map(drop).ok_or(SdpError::NoCodec)
}

/// Checks that the caller may have early media, or more of it.
fn check_early(cx: &Scope<'_>) -> Result<(), Cause> {
    let record = cx.record;
    let is_over = next_deadline(record).is_some_and(|at| at <= cx.now);
    if is_over && record.awaits_own_prack() {
        return Err(no_audio(504, "the caller did not acknowledge the early media"));
    }
    if is_over || record.own_audio().is_some_and(|own| own.early_ms_left() == 0) {
        return Err(no_audio(403, "the call has used up its early media"));
    }
    if record.own_early_dialog().is_some() {
        return Ok(());
    }
    let invite = invite_of(record)?;
    let sent = record.leg(CALLER).map_or(0, |leg| leg.reliable().count());
    if is_reliable(&invite) && sent >= limits::MAX_RELIABLE {
        return Err(no_audio(403, "the call has used up its reliable provisional responses"));
    }
    let why = "early media needs an offer in the INVITE, or 100rel";
    (invite.has_sdp() || is_reliable(&invite)).ok_or_else(|| no_audio(NOT_ACCEPTABLE, why))
}

fn early_media(record: &CallRecord, invite: &Message) -> Option<(CallChange, Then)> {
    let early = Early {
        attempt: Target::SWITCH,
        status: 183,
        response: response(record, invite, 183)?.bytes().clone(),
        rseq: is_reliable(invite).then_some(1),
        ringing: Bytes::new(),
    };
    Some((CallChange::Early(early), Then::SendOwnEarly))
}

fn answer(cx: &Scope<'_>, invite: &Message) -> Option<(CallChange, Then)> {
    let success = response(cx.record, invite, 200)?;
    let caller = cx.view(CALLER).inbound_dialog(invite, "", cx.env.hosts());
    let dialog = Dialog { remote: success.to().text().into_owned(), ..caller };
    let callee = Accepted { attempt: Target::SWITCH, response: success.bytes().clone(), dialog };
    Some((bridge::answer(cx, callee, &success)?, Then::SendOwnAnswer(success)))
}

/// Returns our own 183 and its RSeq, if a request is the PRACK for it.
pub(crate) fn acked_by<'a>(
    record: &'a CallRecord,
    from: LegId,
    request: &Message,
) -> Option<(u32, &'a ReliableProvisional)> {
    let rack = request.rack().filter(|_| *request.method() == Method::Prack)?;
    let is_of_invite = rack.method == Method::Invite && rack.cseq == record.admission.cseq;
    let sent = record.leg(from)?.reliable().find(|(ours, _)| *ours == rack.rseq);
    sent.filter(|(_, sent)| is_of_invite && sent.attempt == Target::SWITCH)
}

/// Proposes a PRACK for our own 183, or responds to it if it is committed.
pub(crate) fn on_prack(cx: &mut Scope<'_>, request: ReceivedRequest) {
    let record = cx.record;
    let message = &request.message;
    let Some((rseq, sent)) = acked_by(record, CALLER, message) else { return };
    if !sent.acked && !cx.is_finished() {
        let sdp = [Sdp::in_message(message.bytes()), Bytes::new()];
        let change = CallChange::Pracked(Box::new(Pracked { rseq, sdp }));
        return cx.propose(change, Then::AcceptPrack(request));
    }
    // The relay's answer is added if the PRACK had an offer.
    let content = Message::parse(Builder::response_to(message, 200, "").finish()).ok();
    let Some((invite, content)) = invite_of(record).ok().zip(content) else {
        return cx.reply_ok(&request);
    };
    let view = cx.view(CALLER);
    let dialog = view.inbound_dialog(&invite, "", cx.env.hosts());
    let bytes = view.relayed_response(&dialog, &request, &content, TimerRewrite::Strip);
    cx.out.reply(&request, 200, bytes);
}
