//! The effect of each change on a call.

use std::assert_matches;

use bytes::Bytes;
use holdline_model::{
    Accepted, AckBody, Attempt, CallChange, CalleeAnswer, Cancel, CancelCause, Cause, CdrId,
    CseqShift, Dialog, Disposition, Early, End, EndReason, Fail, HangupBy, IdentifierKey, LegId,
    LegState, Millis, Name, Phase, Rejection, Reply, limits,
};

use super::{CALL, Cluster, admit, flow};

pub(super) fn dialog(tag: &str) -> Dialog {
    Dialog {
        call_id: format!("call-{tag}"),
        local: "<sip:us@127.0.0.11>;tag=hl".to_owned(),
        remote: format!("<sip:{tag}@127.0.0.31>;tag={tag}"),
        local_cseq: 1,
        own_cseq: 0,
        lacks_refer: false,
        shift: CseqShift::of(0),
        remote_cseq: 1,
        remote_target: format!("sip:{tag}@127.0.0.31"),
        route_set: Vec::new(),
        flow: flow("127.0.0.31:5060"),
    }
}

pub(super) const CALLER: LegId = LegId::Inbound;
pub(super) const CALLEE: LegId = LegId::Outbound(0);

pub(super) fn answer() -> CallChange {
    let response = Bytes::from_static(b"SIP/2.0 200 OK");
    CallChange::Answer(Box::new(CalleeAnswer {
        callee: Accepted { attempt: 0, response, dialog: dialog("bob") },
        caller: dialog("alice"),
        end_by: Some(Millis(100_000)),
        session_by: None,
    }))
}

pub(super) fn attempt(index: u16) -> CallChange {
    CallChange::Attempt(Box::new(Attempt::new(index)))
}

pub(super) fn end(by: HangupBy) -> CallChange {
    let reason = match by {
        HangupBy::Caller => EndReason::CallerHangup,
        HangupBy::Callee => EndReason::CalleeHangup,
        HangupBy::Admin => EndReason::AdminHangup,
        HangupBy::Timer => EndReason::MaxDuration,
        HangupBy::Switch => EndReason::ScriptEnded,
    };
    let mut end = End::new(by, reason.cause(200));
    for (leg, party, cseq) in [(CALLER, HangupBy::Caller, 7), (CALLEE, HangupBy::Callee, 8)] {
        if by == party {
            end.hung_up = Some((leg, 2));
        } else {
            end.byes.push((leg, cseq));
        }
    }
    CallChange::End(end)
}

pub(super) fn fail(status: u16, disposition: Disposition) -> CallChange {
    CallChange::Fail(Box::new(Fail {
        attempt: 0,
        by: HangupBy::Callee,
        cause: Cause {
            reason: EndReason::of_response(status),
            status,
            text: Name::from("because"),
        },
        disposition,
        response: Bytes::from_static(b"SIP/2.0 486 Busy Here"),
        late_answer: None,
        late_fork: None,
        q850: None,
    }))
}

#[test]
fn the_entry_that_ends_a_call_bills_it_from_answer_to_end() {
    let mut cluster = Cluster::new();
    assert_eq!(cluster.call(1, 1, 2_000, admit()), Reply::Done);
    assert_eq!(cluster.call(1, 2, 5_000, answer()), Reply::Done);
    assert_eq!(cluster.call(1, 3, 5_100, CallChange::AckSeen(Bytes::new())), Reply::Done);
    assert!(cluster.state.cdrs.is_empty());
    let ended = CdrId { index: cluster.index + 1, position: 0 };
    assert_eq!(cluster.call(1, 4, 65_321, end(HangupBy::Caller)), Reply::Ended(ended));

    let cdr = &cluster.state.cdrs[0];
    assert_eq!(cdr.id, ended);
    assert_eq!(cdr.duration_ms, 60_321);
    assert_eq!(cdr.disposition, Disposition::Answered);
    assert_eq!(cdr.hangup_by, HangupBy::Caller);
    assert_eq!(cdr.trunk_out, Some(Name::from("out-1")));
    assert_eq!(
        (cdr.started_at, cdr.answered_at, cdr.ended_at),
        (Millis(2_000), Some(Millis(5_000)), Millis(65_321))
    );
    assert_eq!(cdr.callee_call_id, "hl00000000000000000abc-13bbcfff670ab914c");
    assert_eq!(cdr.takeovers, 0);
    assert_eq!(cdr.owners.len(), 1);
    assert_eq!(cluster.actions, [], "commands for calls produce no actions");

    let record = &cluster.state.calls[&CALL];
    assert_eq!(record.phase, Phase::Finished);
    let states: Vec<_> = record.legs.iter().map(|leg| (leg.id, leg.state)).collect();
    assert_eq!(states, [(CALLER, LegState::Closed), (CALLEE, LegState::Releasing)]);
    assert_eq!(record.dialog(CALLER).expect("the call was answered").remote_cseq, 2);
}

#[test]
fn a_call_whose_ack_timed_out_is_billed_and_flagged() {
    for ack_timed_out in [false, true] {
        let mut cluster = Cluster::new();
        cluster.call(1, 1, 2_000, admit());
        cluster.call(1, 2, 5_000, answer());
        let mut end = end(HangupBy::Timer);
        if let CallChange::End(end) = &mut end {
            end.ack_timed_out = ack_timed_out;
            end.is_ack_missing = ack_timed_out;
        }
        assert_matches!(cluster.call(1, 3, 37_000, end), Reply::Ended(_));
        let cdr = &cluster.state.cdrs[0];
        assert_eq!((cdr.duration_ms, cdr.rating.is_ack_missing), (32_000, ack_timed_out));
        assert_eq!((cdr.answered_at, cdr.ended_at), (Some(Millis(5_000)), Millis(37_000)));
        assert_eq!(cdr.disposition, Disposition::Answered);
    }
}

#[test]
fn a_failed_call_is_billed_with_no_duration() {
    let mut cluster = Cluster::new();
    cluster.call(1, 1, 2_000, admit());
    assert_matches!(cluster.call(1, 2, 3_000, fail(486, Disposition::Busy)), Reply::Ended(_));
    let cdr = &cluster.state.cdrs[0];
    assert_eq!((cdr.duration_ms, cdr.answered_at), (0, None));
    assert_eq!((cdr.disposition.as_str(), cdr.cause.status), ("BUSY", 486));
}

#[test]
fn the_next_attempt_discards_earlier_provisional_responses() {
    let mut cluster = Cluster::new();
    cluster.call(1, 1, 2_000, admit());
    let ringing = CallChange::Early(Early {
        attempt: 0,
        status: 180,
        response: Bytes::new(),
        rseq: None,
        ringing: Bytes::new(),
    });
    assert_eq!(cluster.call(1, 2, 2_100, ringing), Reply::Done);
    assert_eq!(cluster.call(1, 3, 2_200, attempt(1)), Reply::Done);
    let record = &cluster.state.calls[&CALL];
    assert_eq!((record.attempt, record.early_of(0)), (1, None));
    for index in [0, 1, 2] {
        let again = cluster.call(1, 4, 2_300, attempt(index));
        assert_matches!(again, Reply::Rejected(Rejection::OutOfBounds { .. }), "{index}");
    }
}

#[test]
fn a_provisional_without_sdp_does_not_replace_early_media() {
    let mut cluster = Cluster::new();
    cluster.call(1, 1, 2_000, admit());
    let media = Bytes::from_static(b"SIP/2.0 183 ...");
    cluster.call(
        1,
        2,
        2_100,
        CallChange::Early(Early {
            attempt: 0,
            status: 183,
            response: media.clone(),
            rseq: None,
            ringing: Bytes::new(),
        }),
    );
    cluster.call(
        1,
        3,
        2_200,
        CallChange::Early(Early {
            attempt: 0,
            status: 180,
            response: Bytes::new(),
            rseq: None,
            ringing: Bytes::new(),
        }),
    );
    let early = cluster.state.calls[&CALL].early_of(0).expect("recorded").clone();
    assert_eq!((early.status, early.response), (180, media));
}

#[test]
fn log_order_decides_between_cancel_and_answer() {
    let mut cluster = Cluster::new();
    cluster.call(1, 1, 2_000, admit());
    let cancel = CallChange::Cancel(Cancel { cause: CancelCause::Caller });
    assert_eq!(cluster.call(1, 2, 3_000, cancel.clone()), Reply::Done);
    let late = cluster.call(1, 3, 3_001, answer());
    assert_eq!(late, Reply::Rejected(Rejection::WrongPhase { call: CALL, phase: Phase::Inviting }));
    assert_matches!(cluster.call(1, 3, 3_002, fail(487, Disposition::Canceled)), Reply::Ended(_));

    let mut cluster = Cluster::new();
    cluster.call(1, 1, 2_000, admit());
    assert_eq!(cluster.call(1, 2, 3_000, answer()), Reply::Done);
    let late = cluster.call(1, 3, 3_001, cancel);
    assert_eq!(late, Reply::Rejected(Rejection::WrongPhase { call: CALL, phase: Phase::Answered }));
}

#[test]
fn the_ack_discards_the_invite_and_the_2xx() {
    let mut cluster = Cluster::new();
    cluster.call(1, 1, 2_000, admit());
    cluster.call(1, 2, 3_000, answer());
    assert!(!cluster.state.calls[&CALL].invite.is_empty());
    let ack = Bytes::from_static(b"ACK with SDP");
    cluster.call(1, 3, 3_100, CallChange::AckSeen(ack.clone()));
    let record = &cluster.state.calls[&CALL];
    let answer = record.answer.as_ref().expect("the call was answered");
    assert_eq!((record.invite.len(), answer.response.len()), (0, 0));
    assert_eq!(record.legs[1].ack.as_deref(), Some(&AckBody::Relayed(ack)));
}

/// The callee may hang up before the caller's ACK arrives. The caller must then still get the 2xx
/// before its BYE (RFC 3261 section 15). A caller that hangs up itself needs neither.
#[test]
fn a_call_that_ends_before_its_ack_keeps_the_2xx_for_the_caller() {
    for (by, kept) in [(HangupBy::Callee, true), (HangupBy::Timer, true), (HangupBy::Caller, false)]
    {
        let mut cluster = Cluster::new();
        cluster.call(1, 1, 2_000, admit());
        cluster.call(1, 2, 3_000, answer());
        cluster.call(1, 3, 3_010, end(by));
        let record = &cluster.state.calls[&CALL];
        let response = &record.answer.as_ref().expect("answered").response;
        assert_eq!((!record.invite.is_empty(), !response.is_empty()), (kept, kept), "{by:?}");
    }
}

#[test]
fn the_ack_of_a_late_offer_is_kept_in_the_tombstone() {
    let mut cluster = Cluster::new();
    let ack = Bytes::from_static(b"ACK ...");
    cluster.call(1, 1, 2_000, admit());
    cluster.call(1, 2, 3_000, answer());
    cluster.call(1, 3, 3_100, CallChange::AckSeen(ack.clone()));
    cluster.call(1, 4, 9_000, end(HangupBy::Callee));
    let record = &cluster.state.calls[&CALL];
    assert!(record.invite.is_empty());
    let answer = record.answer.as_ref().expect("answered");
    assert!(answer.response.is_empty());
    assert_eq!(record.legs[1].ack.as_deref(), Some(&AckBody::Relayed(ack)));
}

#[test]
fn tombstones_are_kept_for_32_seconds() {
    let mut cluster = Cluster::new();
    cluster.call(1, 1, 2_000, admit());
    cluster.call(1, 2, 3_000, fail(486, Disposition::Busy));
    let due = 3_000 + limits::TOMBSTONE_MS;
    assert_eq!(cluster.expire(due - 1), 0);
    assert!(cluster.state.calls.contains_key(&CALL));
    assert_eq!(cluster.expire(due), 1);
    assert!(cluster.state.calls.is_empty());
    assert_eq!(cluster.state.cdrs.len(), 1);
}

#[test]
fn a_call_keeps_the_signing_key_of_its_admission() {
    let mut cluster = Cluster::new();
    let key = IdentifierKey::new([2; 16]);
    let CallChange::Admit(mut admit) = admit() else { panic!("not an admission") };
    admit.signing_key = key.for_call(CALL);
    assert_eq!(cluster.call(1, 1, 2_000, CallChange::Admit(admit)), Reply::Done);
    let record = &cluster.state.calls[&CALL];
    assert_eq!(
        record.admission.signing_key,
        key.for_call(CALL),
        "the cluster's key must not replace it"
    );
    let call_id = record.identifiers().call_id(holdline_model::Target::CALLEE);
    cluster.call(1, 2, 2_100, answer());
    cluster.call(1, 3, 2_200, end(HangupBy::Caller));
    assert_eq!(cluster.state.cdrs[0].callee_call_id, call_id);
}
