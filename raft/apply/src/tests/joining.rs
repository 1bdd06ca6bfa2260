//! Parties that the switch dials by itself, and its own re-INVITEs.

use std::assert_matches;

use bytes::Bytes;
use holdline_model::limit::{ConcurrentConfig, Demand, Dimension, LimitConfig, Match};
use holdline_model::program::{Destination, DialVerb, Instructions, Origin, Program, Verb};
use holdline_model::{
    Accepted, AckBody, CallChange, CallRecord, Cancel, CancelCause, Charge, Controller, Dial,
    Disposition, EndReason, Fail, HangupBy, LegId, LegState, LocalRequest, Millis, NewTarget,
    Offer, OfferAnswered, Phase, Rejection, Reply, Script, ScriptChange, Sdp, Side, Target,
    Transfer, TransferKind, limits,
};

use super::calls::{CALLEE, CALLER, answer, dialog, end, fail};
use super::{CALL, Cluster, admit, flow, target};

/// The leg of the second party that is dialed.
const NEW: LegId = LegId::Outbound(1);

fn sdp(user: &str) -> Bytes {
    format!("v=0\r\no={user} 1 1 IN IP4 h\r\nc=IN IP4 {user}\r\nm=audio 4000 RTP/AVP 8\r\n").into()
}

pub(super) fn party(side: Side, targets: Vec<Target>) -> Box<Dial> {
    let invite = Bytes::from_static(b"INVITE ...\r\n\r\n");
    Box::new(Dial {
        side,
        invite,
        targets,
        answer_by: Millis(70_000),
        transfer: None,
        recordings: Vec::new(),
    })
}

fn dial(trunk: &str) -> CallChange {
    CallChange::Dial(party(Side::Callee, vec![Target { party: 2, ..target(trunk) }]))
}

pub(super) fn accepted(attempt: u16) -> CallChange {
    let response = [b"SIP/2.0 200 OK\r\n\r\n", &*sdp("carol")].concat().into();
    CallChange::Accepted(Box::new(Accepted { attempt, response, dialog: dialog("carol") }))
}

pub(super) fn offer(to: LegId, of: LegId) -> CallChange {
    let request = LocalRequest { to, cseq: 5, seen: 1 };
    CallChange::Offer(Box::new(Offer {
        request,
        sdp: sdp("carol"),
        of,
        session_s: None,
        authorization: None,
    }))
}

pub(super) fn offer_answered(leg: LegId, status: u16) -> CallChange {
    let sdp = sdp("alice");
    CallChange::OfferAnswered(Box::new(OfferAnswered {
        leg,
        status,
        sdp,
        target: None,
        session_by: None,
    }))
}

pub(super) fn failure(attempt: u16, is_late_answer: bool) -> Box<Fail> {
    let late_answer = is_late_answer.then(|| Box::new(dialog("late")));
    let cause = EndReason::OfferRejected.cause(488);
    Box::new(Fail { late_answer, ..Fail::new(attempt, HangupBy::Switch, cause) })
}

pub(super) fn retargeted(leg: LegId) -> CallChange {
    let target = NewTarget { uri: "sip:moved@h".to_owned(), flow: flow("127.0.0.32:5060") };
    CallChange::Retargeted { leg, target: Box::new(target) }
}

/// Returns the changes of a call whose callee is replaced.
pub(super) fn replacement() -> Vec<CallChange> {
    let mut changes = vec![admit(), answer(), CallChange::AckSeen(Bytes::new())];
    changes.extend([dial("out-3"), accepted(1), offer(CALLER, NEW), offer_answered(CALLER, 200)]);
    changes
}

/// Returns a program that rings two parties at once, and then two in turn.
pub(super) fn program(origin: Origin) -> Box<Program> {
    let party = Destination::Number("+49".to_owned());
    let dial = DialVerb { parties: vec![party.clone().into(); 2], ..DialVerb::to(party) };
    let verbs =
        vec![Verb::Dial(dial.clone()), Verb::Dial(DialVerb { is_sequential: true, ..dial })];
    let (dialect, from, to, metadata, callback) = Default::default();
    let tenant = "acme".into();
    let script = Script::new(Instructions::Verbs(verbs));
    Box::new(Program {
        tenant,
        origin,
        dialect,
        from,
        to,
        caller: None,
        metadata,
        callback,
        script,
    })
}

/// Returns the change with which a script dials a party.
pub(super) fn scripted(side: Side, targets: Vec<Target>) -> CallChange {
    let charge = Charge {
        kind: TransferKind::Dial,
        order: None,
        fallback: None,
        is_at_tenant: false,
        tenant: "acme".into(),
        trunk: Target::USERS.into(),
        source: flow("127.0.0.32:5060").peer,
        call_id: String::new(),
        from: "sip:desk@h".to_owned(),
        to: "sip:+49@h".to_owned(),
        demand: Demand::default(),
        decision: None,
        max_duration: None,
    };
    let transfer = Some(Box::new(Transfer { leg: CALLEE, refer: None, charge: Some(charge) }));
    CallChange::Dial(Box::new(Dial { transfer, ..*party(side, targets) }))
}

pub(super) fn skipped() -> CallChange {
    CallChange::Script(Box::new(ScriptChange::Skipped(failure(0, false).cause)))
}

/// Returns the changes of a call that the switch originates.
pub(super) fn origination() -> Vec<CallChange> {
    let CallChange::Admit(mut admit) = admit() else { panic!("not an admission") };
    admit.program = Some(program(Origin::Api));
    let first = LegId::Outbound(0);
    let dial = scripted(Side::Caller, vec![Target { party: 2, ..target("out-3") }]);
    let mut changes = vec![CallChange::Admit(admit), accepted(0), skipped()];
    changes.extend([dial, accepted(1), offer(first, NEW), offer_answered(first, 200)]);
    changes
}

impl Cluster {
    /// Returns a cluster that allows `calls` concurrent calls on each outbound trunk.
    pub(super) fn with_trunk_limit(calls: u32) -> Self {
        let name = "lines".into();
        let matches = Match::default();
        let by = Some(Dimension::TrunkOut);
        let concurrent = vec![ConcurrentConfig { name, matches, by, calls, status: None }];
        let mut cluster = Self::new();
        let config = LimitConfig { concurrent, ..LimitConfig::default() };
        cluster.state.limits.set(&config, Millis(1_000)).expect("a valid limit");
        cluster
    }

    fn after(changes: &[CallChange]) -> Self {
        let mut cluster = Self::with_trunk_limit(1);
        changes.iter().for_each(|change| assert_eq!(cluster.next(change.clone()), Reply::Done));
        cluster
    }

    /// Applies the next step of the call. Step `n` is proposed at second `n`.
    fn next(&mut self, change: CallChange) -> Reply {
        let step = self.state.calls.get(&CALL).map_or(1, |record| record.step.next().0);
        self.call(1, step, u64::from(step) * 1_000, change)
    }

    fn record(&self) -> &CallRecord {
        &self.state.calls[&CALL]
    }

    fn legs(&self) -> Vec<LegState> {
        self.record().legs.iter().map(|leg| leg.state).collect()
    }

    /// Returns the trunks that count a call.
    fn busy_trunks(&self) -> Vec<String> {
        let counted = self.state.limits.view().concurrent.remove(0).fullest;
        let mut trunks: Vec<_> = counted.into_iter().map(|(trunk, _)| trunk).collect();
        trunks.sort();
        trunks
    }
}

#[test]
fn an_end_is_replaced_only_when_the_other_end_has_accepted_the_new_sdp() {
    use LegState::{Connected, Joining, Releasing};
    let mut cluster = Cluster::after(&replacement()[..6]);
    assert_eq!(cluster.legs(), [Connected, Connected, Joining]);
    assert_eq!(cluster.record().ends, [Some(CALLER), Some(CALLEE)]);
    assert_eq!(cluster.busy_trunks(), ["out-1", "out-3"]);

    assert_eq!(cluster.next(offer_answered(CALLER, 200)), Reply::Done);
    let record = cluster.record();
    assert_eq!(cluster.legs(), [Connected, Releasing, Connected]);
    assert_eq!((record.ends, &record.controller), ([Some(CALLER), Some(NEW)], &Controller::Bridge));
    assert_eq!(record.legs[2].ack.as_deref(), Some(&AckBody::Sdp(sdp("alice"))));
    assert_eq!(record.legs[0].sdp.local, sdp("carol"));
    let next_cseq = record.dialog(CALLER).expect("connected").relayed_cseq(2);
    assert!(next_cseq > 5 + limits::CSEQ_AHEAD, "{next_cseq} may have been used");
    assert_eq!(cluster.busy_trunks(), ["out-3"]);

    assert_eq!(cluster.next(CallChange::Released), Reply::Done);
    assert_eq!(cluster.legs(), [Connected, Connected]);
}

#[test]
fn each_party_of_an_originated_call_is_billed_from_its_own_answer() {
    let answered = Cluster::after(&origination()[..2]);
    assert_eq!(answered.busy_trunks(), ["out-1"]);
    assert_eq!(answered.record().phase, Phase::Confirmed);
    let mut cluster = Cluster::after(&origination());
    assert_eq!(cluster.busy_trunks(), ["out-1", "out-3"]);
    assert_matches!(cluster.next(end(HangupBy::Admin)), Reply::Ended(_));
    let billed = cluster.state.cdrs.iter().map(|cdr| (cdr.trunk_out.as_deref(), cdr.duration_ms));
    assert_eq!(billed.collect::<Vec<_>>(), [(Some("out-1"), 6_000), (Some("out-3"), 3_000)]);
    assert!(cluster.busy_trunks().is_empty());
}

#[test]
fn a_failed_replacement_leaves_the_call_as_it_was() {
    use LegState::{Canceling, Connected, Releasing};
    for (steps, is_canceled, is_late_answer, left) in [
        (4, false, false, None),
        (4, true, false, Some(Canceling)),
        (4, true, true, Some(Releasing)),
        (5, false, false, Some(Releasing)),
    ] {
        let mut cluster = Cluster::after(&replacement()[..steps]);
        if is_canceled {
            cluster.next(CallChange::Cancel(Cancel { cause: CancelCause::NoAnswer }));
        }
        assert_eq!(cluster.next(CallChange::DialFailed(failure(1, is_late_answer))), Reply::Done);
        assert_eq!(cluster.legs().get(2).copied(), left);
        assert_eq!(cluster.record().ends, [Some(CALLER), Some(CALLEE)]);
        assert_eq!(cluster.busy_trunks(), ["out-1"]);
        assert_eq!(cluster.next(CallChange::Released), Reply::Done);
        assert_eq!(cluster.legs(), [Connected, Connected]);
        assert_eq!(cluster.next(dial("out-4")), Reply::Done);
        assert!(cluster.record().is_pending(2), "the ID of a leg is never reused");
    }
}

#[test]
fn the_offer_of_a_party_that_is_given_up_is_answered_with_a_rejection() {
    let mut cluster = Cluster::after(&replacement()[..5]);
    cluster.next(CallChange::DialFailed(failure(1, false)));
    let rejection = AckBody::Sdp(Sdp::rejecting(&sdp("carol")));
    assert_eq!(cluster.record().legs[2].ack.as_deref(), Some(&rejection));
}

#[test]
fn a_rejected_offer_may_be_repeated_only_after_glare() {
    for (status, offers) in [(491, 1), (500, 1), (488, limits::MAX_OFFERS)] {
        let mut cluster = Cluster::after(&replacement()[..6]);
        assert_eq!(cluster.next(offer_answered(CALLER, status)), Reply::Done);
        let caller = &cluster.record().legs[0];
        assert_eq!((caller.offer(), caller.offers()), (None, offers));
        assert_eq!((&caller.sdp, cluster.legs()[2]), (&Sdp::default(), LegState::Joining));
    }
}

#[test]
fn only_the_end_that_stays_completes_a_join() {
    let mut cluster = Cluster::after(&replacement()[..5]);
    cluster.next(offer(CALLEE, NEW));
    assert_eq!(cluster.next(offer_answered(CALLEE, 200)), Reply::Done);
    assert_eq!(cluster.legs()[2], LegState::Joining);
}

#[test]
fn a_party_on_a_full_trunk_is_not_dialed() {
    let mut cluster = Cluster::after(&replacement()[..3]);
    let other = holdline_model::CallId { nonce: 1, ..CALL };
    let reply = cluster.run(&super::call_command(other, 1, 1, 4_000, admit()));
    let Reply::Granted(grant) = reply else { panic!("{reply:?}") };
    assert_eq!(grant.permit.unwrap().first, 1);
    let before = cluster.record().clone();
    assert_matches!(cluster.next(dial("out-2")), Reply::Limited(_));
    assert_eq!(cluster.record(), &before);
    assert_eq!(cluster.next(dial("out-1")), Reply::Done, "a call counts once per trunk");
}

#[test]
fn a_new_remote_target_applies_to_one_leg() {
    let mut cluster = Cluster::after(&replacement()[..3]);
    assert_eq!(cluster.next(retargeted(CALLEE)), Reply::Done);
    let [caller, callee] = [CALLER, CALLEE].map(|leg| cluster.record().dialog(leg).expect("up"));
    assert_eq!((&*callee.remote_target, callee.flow), ("sip:moved@h", flow("127.0.0.32:5060")));
    assert_eq!(caller, &dialog("alice"));
}

#[test]
fn changes_out_of_order_are_rejected() {
    let replacement = replacement();
    let origination = origination();
    for (before, change) in [
        (&replacement[..1], accepted(0)),
        (&replacement[..1], offer(CALLER, CALLEE)),
        (&replacement[..1], CallChange::Released),
        (&replacement[..2], dial("out-3")),
        (&replacement[..3], CallChange::Dial(party(Side::Callee, Vec::new()))),
        (&replacement[..3], CallChange::DialFailed(failure(0, false))),
        (&replacement[..3], retargeted(NEW)),
        (&replacement[..4], dial("out-4")),
        (&replacement[..4], accepted(0)),
        (&replacement[..4], fail(486, Disposition::Busy)),
        (&replacement[..5], offer_answered(CALLER, 200)),
        (&origination[..1], answer()),
        (&origination[..1], dial("out-3")),
        (&origination[..1], skipped()),
        (&origination[..2], dial("out-3")),
        (&origination[..2], scripted(Side::Callee, vec![target("out-3")])),
        (&origination[..3], CallChange::DialFailed(failure(0, false))),
        (&origination[..4], skipped()),
    ] {
        let reply = Cluster::after(before).next(change.clone());
        assert_matches!(reply, Reply::Rejected(_), "{} after {}", change.name(), before.len());
    }
}

#[test]
fn a_record_stays_small_enough_to_be_stored_and_ended() {
    let mut cluster = Cluster::after(&replacement()[..3]);
    let uri = "x".repeat(holdline_codec::MAX_COMMAND_BYTES - 1_000);
    let large = CallChange::Dial(party(Side::Callee, vec![Target { uri, ..target("out-3") }]));
    let mut reply = Reply::Done;
    while reply == Reply::Done {
        reply = cluster.next(large.clone());
        cluster.next(CallChange::DialFailed(failure(cluster.record().attempt, false)));
    }
    let what = "size of the record".to_owned();
    assert_eq!(reply, Reply::Rejected(Rejection::OutOfBounds { what }));
    assert_matches!(cluster.next(end(HangupBy::Admin)), Reply::Ended(_));
    assert!(holdline_codec::encode(cluster.record()).is_ok());
}
