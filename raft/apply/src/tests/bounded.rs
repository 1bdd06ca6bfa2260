//! The size of what a call leaves behind, whatever its peers have sent.

use std::assert_matches;
use std::sync::Arc;

use holdline_codec::{decode, encode, encoded_len};
use holdline_model::event::Event;
use holdline_model::stream::{RETENTION_MS, StreamCommand};
use holdline_model::{
    CallCriteria, CallRecord, CallTerms, Cause, EndReason, Fail, HangupBy, Presentation,
    RouteDecision, State as _, Verification, limits,
};

use super::calls::answer;
use super::*;

/// Returns a text of about the size of the largest header, with a NUL.
fn long(start: &str) -> String {
    format!("{start}\0{}", "x".repeat(8_000))
}

/// Admits a call, fails it, and lets its tombstone expire.
fn failed_call(change: impl FnOnce(&mut Admit), cause: Cause) -> Cluster {
    let mut cluster = Cluster::new();
    let listen = StreamCommand::Listen { scope: None, until: Millis(RETENTION_MS) };
    cluster.run(&Command::Stream(Box::new(listen)));
    let CallChange::Admit(mut admission) = admit() else { panic!("not an admission") };
    change(&mut admission);
    assert_eq!(cluster.call(1, 1, 2_000, CallChange::Admit(admission)), Reply::Done);
    let fail = CallChange::Fail(Box::new(Fail::new(0, HangupBy::Callee, cause)));
    assert_matches!(cluster.call(1, 2, 3_000, fail), Reply::Ended(_));
    cluster.expire(3_000 + limits::TOMBSTONE_MS);
    assert_eq!(cluster.state.call(CALL).unwrap(), None);
    cluster
}

#[test]
fn a_failed_call_with_a_long_call_id_and_from_leaves_a_small_cdr_that_the_call_id_finds() {
    let change = |admit: &mut Admit| {
        admit.call_id = long("id");
        admit.from = long("sip:") + "@192.0.2.1";
        admit.caller_id = format!("<{}>", admit.from);
    };
    let cluster = failed_call(change, EndReason::NoRoute.cause(404));
    let cdr = cluster.state.cdrs.first().unwrap();
    assert!(encoded_len(cdr).unwrap() < 1_300, "{cdr:?}");
    let finds = |id: &str| CallCriteria::default().has_call_id(id, &cdr.caller_call_id, "", None);
    assert!(finds(&long("id")) && finds(&cdr.caller_call_id));
    assert!(!finds(&(long("id") + "y")));
}

#[test]
fn no_cdr_or_event_has_a_long_text_or_a_nul() {
    let uri = || long("sip:") + "@192.0.2.1";
    let cause = || Cause { reason: EndReason::Busy, status: 486, text: long("busy").into() };
    let change = |admit: &mut Admit| {
        for text in [&mut admit.from, &mut admit.to, &mut admit.caller_id] {
            *text = uri();
        }
        for text in [&mut admit.call_id, &mut admit.from_tag, &mut admit.branch] {
            *text = long("id");
        }
        admit.targets.iter_mut().for_each(|target| target.uri = uri());
        admit.presentation =
            Presentation { diverted_by: Some(uri().into()), ..Presentation::default() };
        let verification = Verification {
            number: Some(long("1")),
            origid: Some(long("id")),
            failure: Some(cause()),
            ..Verification::default()
        };
        let decision = RouteDecision {
            received_from: Some(uri()),
            received_to: Some(uri()),
            verification: Some(Box::new(verification)),
            ..RouteDecision::default()
        };
        admit.terms = Some(Arc::new(CallTerms { decision, ..CallTerms::default() }));
    };
    let cluster = failed_call(change, cause());
    let cdr = cluster.state.cdrs.first().unwrap();
    assert!(encoded_len(cdr).unwrap() < 4_500, "{cdr:?}");
    let events = cluster.state.scan_keyed::<Event>(&[], usize::MAX).unwrap();
    assert_eq!(events.len(), 2);
    let stored = format!("{cdr:?} {events:?}");
    assert!(!stored.contains("\\0"), "{stored}");
    assert!(!stored.contains(&"x".repeat(limits::MAX_CAUSE_BYTES)), "{stored}");
}

#[test]
fn an_established_call_stores_the_sdp_of_each_peer_once() {
    let message = |fill: &str| Bytes::from(format!("SIP\r\n\r\nv=0\r\ns={}", fill.repeat(2_000)));
    let CallChange::Admit(mut admission) = admit() else { panic!("not an admission") };
    let CallChange::Answer(mut accepted) = answer() else { panic!("not an answer") };
    admission.invite = message("a");
    accepted.callee.response = message("b");
    let mut cluster = Cluster::new();
    cluster.call(1, 1, 2_000, CallChange::Admit(admission));
    cluster.call(1, 2, 2_100, CallChange::Answer(accepted));
    cluster.call(1, 3, 2_200, CallChange::AckSeen(Bytes::new()));
    let mut record = cluster.state.calls[&CALL].clone();
    record.legs[1].sdp.owns_origin = true;
    let encoded = encode(&record).unwrap();
    assert!((4_000..5_000).contains(&encoded.len()), "{}", encoded.len());
    assert_eq!(decode::<CallRecord>(&encoded).unwrap(), record);
    record.legs[1].sdp.local = Bytes::from_static(b"v=0");
    assert_eq!(decode::<CallRecord>(&encode(&record).unwrap()).unwrap(), record);
}
