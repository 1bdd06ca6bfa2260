//! The effect of in-dialog changes on a call.

use bytes::Bytes;
use holdline_model::{
    CallChange, Early, Exchange, Flow, HangupBy, LegId, Millis, NewTarget, Phase, Pracked,
    Reinvited, Reinviting, Rejection, Reply, SessionState, Updated,
};

use super::calls::{CALLEE, CALLER, answer, end};
use super::{CALL, Cluster, admit};

fn target(port: u16) -> NewTarget {
    let flow = Flow::udp(([127, 0, 0, 11], 5060).into(), ([127, 0, 0, 31], port).into());
    NewTarget { uri: format!("sip:alice@127.0.0.31:{port}"), flow }
}

fn exchange(from: LegId, cseq: u32) -> Exchange {
    Exchange { from, cseq, to: if from == CALLER { CALLEE } else { CALLER }, sent_cseq: cseq }
}

fn reinviting(exchange: Exchange) -> Reinviting {
    Reinviting { exchange, flow: target(5060).flow, request: Bytes::from_static(b"INVITE ...") }
}

/// Returns the in-dialog state of the caller's leg.
fn session(cluster: &Cluster) -> SessionState {
    *cluster.state.calls[&CALL].legs[0].session.clone().expect("changed")
}

pub(super) fn reinvited(cseq: u32, status: u16) -> CallChange {
    CallChange::Reinvited(Box::new(Reinvited {
        reinvite: reinviting(exchange(CALLER, cseq)),
        status,
        response: Bytes::from_static(b"SIP/2.0 200 OK"),
        targets: [Some(target(5070)), None],
        session_by: Some(Millis(90_000)),
    }))
}

/// Returns a cluster with an answered call at step 2.
fn answered() -> Cluster {
    let mut cluster = Cluster::new();
    cluster.call(1, 1, 2_000, admit());
    assert_eq!(cluster.call(1, 2, 3_000, answer()), Reply::Done);
    cluster
}

#[test]
fn a_reinvite_updates_the_remote_target_and_the_cseq_numbers() {
    let mut cluster = answered();
    assert_eq!(cluster.call(1, 3, 4_000, reinvited(9, 200)), Reply::Done);
    let record = &cluster.state.calls[&CALL];
    let [caller, callee] = [CALLER, CALLEE].map(|leg| record.dialog(leg).expect("answered"));
    assert_eq!(caller.remote_target, "sip:alice@127.0.0.31:5070");
    assert_eq!((caller.remote_cseq, callee.local_cseq), (9, 9));
    assert_eq!(record.answer.as_ref().expect("answered").session_by, Some(Millis(90_000)));
    let reinvite = session(&cluster).reinvite.expect("the re-INVITE is kept until its ACK");
    assert_eq!((reinvite.status, reinvite.answered_at.0, reinvite.acked), (200, 4_000, false));
}

#[test]
fn the_ack_of_a_reinvite_discards_its_messages_but_keeps_a_late_offer_answer() {
    let mut cluster = answered();
    cluster.call(1, 3, 4_000, reinvited(9, 200));
    let ack = Bytes::from_static(b"ACK with SDP");
    cluster.call(1, 4, 4_100, CallChange::ReinviteAcked { from: CALLER, ack: ack.clone() });
    let state = session(&cluster);
    let reinvite = state.reinvite.expect("known");
    assert_eq!((reinvite.request.len(), reinvite.response.len(), reinvite.ack), (0, 0, ack));
}

#[test]
fn the_previous_reinvite_is_kept_in_case_its_ack_was_lost() {
    let mut cluster = answered();
    cluster.call(1, 3, 4_000, reinvited(9, 200));
    let pending = reinviting(exchange(CALLER, 10));
    cluster.call(1, 4, 4_100, CallChange::Reinviting(Box::new(pending)));
    let state = session(&cluster);
    let before = state.previous.expect("kept");
    let now = state.reinvite.expect("pending");
    assert_eq!((before.exchange.cseq, before.status, before.request.len()), (9, 200, 0));
    assert!(now.is_pending() && now.exchange.cseq == 10);
}

#[test]
fn an_update_before_the_answer_stores_the_callers_target() {
    let mut cluster = Cluster::new();
    cluster.call(1, 1, 2_000, admit());
    let change = Updated {
        exchange: exchange(CALLER, 2),
        sdp: Default::default(),
        targets: [Some(target(5070)), None],
        session_by: None,
    };
    assert_eq!(cluster.call(1, 2, 2_100, CallChange::Updated(Box::new(change))), Reply::Done);
    let state = session(&cluster);
    assert_eq!(state.early_target, Some(target(5070)));
}

#[test]
fn reliable_provisional_responses_are_numbered_and_record_their_prack() {
    let mut cluster = Cluster::new();
    cluster.call(1, 1, 2_000, admit());
    let early = |text: &'static [u8]| {
        let response = Bytes::from_static(text);
        CallChange::Early(Early {
            attempt: 0,
            status: 183,
            response,
            rseq: Some(77),
            ringing: Bytes::new(),
        })
    };
    cluster.call(1, 2, 2_100, early(b"183 first"));
    cluster.call(1, 3, 2_200, early(b"183 second"));
    cluster.call(
        1,
        4,
        2_300,
        CallChange::Pracked(Box::new(Pracked { rseq: 2, sdp: Default::default() })),
    );
    let sent = cluster.state.calls[&CALL].legs[0].reliable();
    let sent: Vec<_> = sent
        .map(|(ours, reliable)| (ours, &*reliable.response, reliable.rseq, reliable.acked))
        .collect();
    assert_eq!(sent, [(1, &b"183 first"[..], 77, false), (2, &b"183 second"[..], 77, true)]);
}

#[test]
fn ending_a_call_sets_the_cseq_numbers_of_our_byes() {
    let mut cluster = answered();
    cluster.call(1, 3, 4_000, CallChange::CseqAdvanced(exchange(CALLEE, 5)));
    cluster.call(1, 4, 5_000, end(HangupBy::Admin));
    let last = |leg| cluster.state.calls[&CALL].dialog(leg).expect("answered").local_cseq;
    assert_eq!((last(CALLER), last(CALLEE)), (6, 7));
}

#[test]
fn a_reinvite_is_rejected_before_the_answer_and_after_the_end() {
    let mut cluster = Cluster::new();
    cluster.call(1, 1, 2_000, admit());
    let early = cluster.call(1, 2, 2_100, reinvited(9, 200));
    let phase = Phase::Inviting;
    assert_eq!(early, Reply::Rejected(Rejection::WrongPhase { call: CALL, phase }));
    cluster.call(1, 2, 3_000, answer());
    cluster.call(1, 3, 4_000, end(HangupBy::Caller));
    let late = cluster.call(1, 4, 4_100, reinvited(9, 200));
    let phase = Phase::Finished;
    assert_eq!(late, Reply::Rejected(Rejection::WrongPhase { call: CALL, phase }));
}
