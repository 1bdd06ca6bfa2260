//! The events that commands cause, and the rings that store them.

use std::assert_matches;
use std::sync::Arc;

use holdline_model::alarm::{AlarmCommand, AlarmKey, AlarmReview, Finding, Severity};
use holdline_model::event::{Event, EventBody, RemovalReason};
use holdline_model::program::{CallStatus, Order};
use holdline_model::stream::{
    EventRing, PartyPrices, RETENTION_MS, StreamCommand, StreamInterests, TakenOver,
};
use holdline_model::{
    CallTerms, Charge, ClockReading, Dial, Disposition, Early, HangupBy, Money, Ordered, Rejection,
    RemoveUser, RouteDecision, Side, State as _, SweepBindings, Transfer, TransferKind, UtcOffset,
};

use super::balance::{PER_SECOND, admission, cents};
use super::calls::{CALLEE, answer, attempt, end, fail};
use super::registrar::{aor, put, register, with_users};
use super::*;
use crate::events::{Events, Progress};

impl Cluster {
    fn stream(&mut self, command: StreamCommand) -> Reply {
        self.run(&Command::Stream(Box::new(command)))
    }

    fn listen(&mut self, tenant: Option<&str>) -> Reply {
        let scope = tenant.map(Into::into);
        let until = Millis(RETENTION_MS);
        self.stream(StreamCommand::Listen { scope, until })
    }

    fn ring(&self, tenant: Option<&str>) -> Option<EventRing> {
        self.state.keyed(&EventRing::key(&tenant.map(Into::into))).unwrap()
    }

    fn events(&self, tenant: Option<&str>) -> Vec<Event> {
        let ring = self.ring(tenant).unwrap();
        let event = |number| self.state.keyed(&ring.event_key(number)).unwrap().unwrap();
        (ring.first..ring.next).map(event).collect()
    }

    fn event_types(&self, tenant: Option<&str>) -> Vec<&'static str> {
        self.events(tenant).iter().map(|event| event.kind().as_str()).collect()
    }

    /// Applies the changes of one call, a second apart.
    fn changes(&mut self, changes: impl IntoIterator<Item = CallChange>) {
        for (step, change) in (1..).zip(changes) {
            let reply = self.call(1, step, u64::from(step) * 1_000, change);
            assert!(!matches!(reply, Reply::Rejected(_)), "step {step}: {reply:?}");
        }
    }
}

fn listening() -> Cluster {
    let mut cluster = Cluster::new();
    cluster.listen(None);
    cluster
}

fn early() -> CallChange {
    let response = Bytes::new();
    let ringing = Bytes::from_static(b"SIP/2.0 180 Ringing");
    CallChange::Early(Early { attempt: 0, status: 180, response, rseq: None, ringing })
}

fn order(id: u64, order: Order) -> CallChange {
    CallChange::Ordered(Box::new(Ordered { id, order }))
}

fn ack() -> CallChange {
    CallChange::AckSeen(Bytes::new())
}

#[test]
fn nothing_is_stored_without_a_listener() {
    let mut cluster = Cluster::new();
    cluster.changes([admit(), early(), answer(), end(HangupBy::Caller)]);
    assert_eq!((cluster.state.keyed.len(), cluster.actions.len()), (0, 0));
}

#[test]
fn each_step_of_a_call_is_one_event_in_its_own_tenants_ring() {
    let mut cluster = listening();
    cluster.listen(Some("acme"));
    cluster.listen(Some("rival"));
    let start = [CallChange::Admit(admission(1, PER_SECOND)), early(), early(), answer(), ack()];
    let rest = [order(1, Order::Hold), order(2, Order::Resume), end(HangupBy::Caller)];
    cluster.changes(start.into_iter().chain(rest));
    cluster.call(1, 8, 9_000, end(HangupBy::Caller));

    let expected = ["initiated", "ringing", "answered", "held", "resumed", "completed"];
    assert_eq!(cluster.event_types(None), expected.map(|kind| format!("call.{kind}")));
    let events = cluster.events(None);
    assert!(events.is_sorted_by(|one, next| one.id < next.id));
    assert_eq!(
        (cluster.events(Some("acme")), cluster.events(Some("rival"))),
        (events.clone(), vec![])
    );
    let last = events[5].call().unwrap();
    assert_eq!((last.status, &*last.from, &*last.to), (CallStatus::Completed, "alice", "+1415"));
    let end = last.end.as_ref().unwrap();
    assert_eq!((end.duration_s(), end.price, end.sip_status), (4, Some(cents(4)), 200));
}

#[test]
fn every_event_of_an_emergency_call_is_marked() {
    for is_emergency in [false, true] {
        let mut cluster = listening();
        let mut admit = admission(1, PER_SECOND);
        admit.demand.is_emergency = is_emergency;
        cluster.changes([CallChange::Admit(admit), answer(), end(HangupBy::Caller)]);
        let events = cluster.events(None);
        let marks: Vec<_> = events.iter().map(|event| event.call().unwrap().is_emergency).collect();
        assert!(marks.len() >= 3 && !marks.contains(&!is_emergency), "{marks:?}");
    }
}

#[test]
fn a_failed_call_reveals_neither_a_withheld_number_nor_the_carriers_text() {
    let mut cluster = listening();
    let mut admit = admission(1, PER_SECOND);
    let decision = RouteDecision { hides_caller: true, ..RouteDecision::default() };
    admit.terms = Some(Arc::new(CallTerms { decision, ..CallTerms::default() }));
    cluster.changes([CallChange::Admit(admit), attempt(1), fail(486, Disposition::Busy)]);
    assert_eq!(cluster.event_types(None), ["call.initiated", "call.completed"]);
    let last = cluster.events(None)[1].call().cloned().unwrap();
    assert_eq!((last.status, &*last.from), (CallStatus::Busy, "anonymous"));
    assert_eq!(last.end.map(|end| (end.sip_status, end.cause, end.price)), Some((486, None, None)));
}

#[test]
fn a_number_is_found_in_the_cause_of_an_event_and_erased() {
    let mut cluster = forwarded_by("acme");
    cluster.call(1, 4, 4_000, end(HangupBy::Caller));
    let mut event = cluster.events(None).pop().unwrap();
    let holdline_model::event::EventBody::Call(call) = &mut event.body else { unreachable!() };
    call.end.as_mut().unwrap().cause = Some("not dialed: +3312345678: no price".into());
    let number: holdline_model::privacy::PersonalNumber = "+3312345678".parse().unwrap();
    assert!(number.is_in_event(&event));
    holdline_model::privacy::erase_event(&mut event);
    assert!(!number.is_in_event(&event));
}

/// Returns a cluster whose call was answered by a party to which `payer` has forwarded it.
fn forwarded_by(payer: &str) -> Cluster {
    let mut cluster = listening();
    let admit = admission(1, PER_SECOND);
    let decision = admit.terms.as_ref().map(|terms| terms.decision.clone());
    let charge = Charge {
        kind: TransferKind::Forward,
        tenant: payer.into(),
        trunk: "out-1".into(),
        source: admit.flow.peer,
        call_id: String::new(),
        from: admit.to.clone(),
        to: "sip:+1416@h".to_owned(),
        demand: admit.demand.clone(),
        decision,
        max_duration: None,
        order: None,
        fallback: None,
        is_at_tenant: false,
    };
    let forward = Dial {
        side: Side::Callee,
        invite: Bytes::new(),
        targets: vec![target("out-2")],
        answer_by: Millis(60_000),
        transfer: Some(Transfer { leg: CALLEE, refer: None, charge: Some(charge) }.into()),
        recordings: Vec::new(),
    };
    let CallChange::Answer(mut answer) = answer() else { unreachable!() };
    answer.callee.attempt = 1;
    let changes = [CallChange::Admit(admit), CallChange::Dial(Box::new(forward))];
    cluster.changes(changes.into_iter().chain([CallChange::Answer(answer)]));
    cluster
}

#[test]
fn a_transfer_names_the_new_party_only_to_the_tenant_that_pays_for_it() {
    for (payer, party) in [("acme", Some("+1416")), ("rival", None)] {
        let mut cluster = forwarded_by(payer);
        let record = cluster.state.calls[&CALL].clone();
        let mut earlier = record.clone();
        earlier.ends[1] = Some(CALLEE);
        let Command::Call(command) = call_command(CALL, 1, 4, 0, ack()) else { unreachable!() };
        let before = Progress::before(&mut cluster.state, &earlier, &command).unwrap();
        let mut events = Events::new(LogPosition { index: 99, position: 0 }, &mut cluster.actions);
        events.changed(&mut cluster.state, before, &record, Millis(5_000)).unwrap();
        assert_eq!(cluster.events(None)[2].call().unwrap().party.as_deref(), party);
    }
}

#[test]
fn the_price_includes_the_parties_that_the_tenant_pays_for() {
    for (payer, total) in [("acme", 2), ("rival", 1)] {
        let mut cluster = forwarded_by(payer);
        cluster.call(1, 4, 4_000, end(HangupBy::Caller));
        assert_eq!(
            cluster.event_types(None),
            ["call.initiated", "call.answered", "call.completed"]
        );
        let price: Option<Money> =
            cluster.events(None)[2].call().and_then(|call| call.end.as_ref()?.price);
        assert_eq!(price, Some(cents(total)), "{payer}");
        assert_eq!(cluster.state.keyed::<PartyPrices>(&PartyPrices::key(CALL)).unwrap(), None);
    }
}

#[test]
fn a_new_party_at_one_end_is_a_transfer() {
    let mut cluster = listening();
    cluster.changes([admit(), answer(), ack()]);
    let mut record = cluster.state.calls[&CALL].clone();
    let Command::Call(command) = call_command(CALL, 1, 4, 0, ack()) else { unreachable!() };
    let before = Progress::before(&mut cluster.state, &record, &command).unwrap();
    record.ends[0] = Some(holdline_model::LegId::Outbound(1));
    let mut events = Events::new(LogPosition { index: 99, position: 0 }, &mut cluster.actions);
    events.changed(&mut cluster.state, before, &record, Millis(5_000)).unwrap();
    assert_eq!(cluster.event_types(None)[2..], ["call.transferred"]);
    assert_eq!(cluster.events(None)[2].call().unwrap().side, Some(Side::Caller));
}

#[test]
fn a_takeover_is_reported_once_per_epoch_and_only_for_an_active_call() {
    let mut cluster = listening();
    cluster.changes([admit()]);
    let report = |cluster: &mut Cluster, epoch| {
        let slot = CALL.slot;
        let epoch = Epoch(epoch);
        let calls = vec![CALL];
        cluster.stream(StreamCommand::TakenOver(TakenOver { slot, epoch, at: Millis(0), calls }))
    };
    report(&mut cluster, 1);
    super::fencing::take_over(&mut cluster, 1, 2);
    assert_matches!(report(&mut cluster, 1), Reply::Rejected(Rejection::StaleEpoch { .. }));
    report(&mut cluster, 2);
    report(&mut cluster, 2);
    cluster.call(2, 2, 2_000, fail(486, Disposition::Busy));
    super::fencing::take_over(&mut cluster, 2, 3);
    report(&mut cluster, 3);
    assert_eq!(cluster.event_types(None), ["call.initiated", "call.taken_over", "call.completed"]);
}

#[test]
fn a_binding_is_reported_when_it_is_added_and_removed_but_not_when_it_is_refreshed() {
    let mut cluster = with_users();
    cluster.listen(Some("acme"));
    cluster.stream(StreamCommand::Tick(ClockReading { now: Millis(0), offset: UtcOffset(7) }));
    for (cseq, contact, until) in [(1, "a", 5_000), (2, "a", 6_000), (3, "b", 90_000)] {
        let register = register(cseq.into(), cseq, vec![put(contact, cseq, until)]);
        cluster.run(&Command::Register(Box::new(register)));
    }
    cluster.run(&Command::SweepBindings(SweepBindings { up_to: Millis(6_000) }));
    cluster.run(&Command::RemoveUser(RemoveUser { aor: aor("alice"), at: Millis(7_000) }));
    let summary = |event: Event| {
        if let EventBody::RegistrationRemoved(registered, reason) = event.body {
            return (registered.contact, Some(reason), event.at.0);
        }
        let EventBody::RegistrationAdded(registered) = event.body else { unreachable!() };
        (registered.contact, None, event.at.0)
    };
    let expected = [
        ("a", None, 2_007),
        ("b", None, 2_007),
        ("a", Some(RemovalReason::Expired), 6_007),
        ("b", Some(RemovalReason::Admin), 7_007),
    ];
    let found: Vec<_> = cluster.events(Some("acme")).into_iter().map(summary).collect();
    assert_eq!(found, expected.map(|(contact, reason, at)| (contact.to_owned(), reason, at)));
}

#[test]
fn a_trunks_alarm_is_also_an_event_of_the_trunk_and_no_tenant_sees_either() {
    let mut cluster = listening();
    cluster.listen(Some("acme"));
    let key =
        AlarmKey { tenant: None, kind: "trunk_down".to_owned(), subject: "carrier".to_owned() };
    let cause = String::new();
    let next_step = String::new();
    let severity = Severity::Critical;
    let begin = vec![Finding { key: key.clone(), severity, cause, next_step }];
    let raise = AlarmReview { begin, ..AlarmReview::default() };
    let clear = AlarmReview { revision: 1, end: vec![key], ..AlarmReview::default() };
    for review in [raise.clone(), raise, clear] {
        cluster.run(&Command::Alarm(Box::new(AlarmCommand::Review(review))));
    }
    assert_eq!(
        cluster.event_types(None),
        ["alarm.raised", "trunk.down", "alarm.cleared", "trunk.up"]
    );
    assert_eq!(cluster.events(Some("acme")), []);
}

#[test]
fn a_full_ring_drops_only_its_own_oldest_events() {
    let mut cluster = listening();
    cluster.listen(Some("acme"));
    for tenant in 1..StreamInterests::MAX_TENANTS {
        cluster.listen(Some(&tenant.to_string()));
    }
    assert_matches!(cluster.listen(Some("one-more")), Reply::Rejected(_));
    for nonce in 0..101 {
        let change = CallChange::Admit(admission(nonce, PER_SECOND));
        cluster.run(&call_command(CallId { nonce, ..CALL }, 1, 1, 2_000, change));
    }
    let all = cluster.events(None);
    let own = cluster.events(Some("acme"));
    assert_eq!((all.len(), &own[..]), (101, &all[16..]));
    assert_eq!(cluster.ring(Some("acme")).unwrap().complete_after, all[15].id);
}

#[test]
fn an_interest_and_its_events_expire_and_leave_nothing_behind() {
    let mut cluster = listening();
    cluster.changes([admit(), answer()]);
    let tick = |cluster: &mut Cluster, ms| {
        let now = Millis(RETENTION_MS + ms);
        let offset = UtcOffset(0);
        cluster.stream(StreamCommand::Tick(ClockReading { now, offset }));
    };
    let first = cluster.events(None)[0].id;
    tick(&mut cluster, 1_000);
    cluster.call(1, 3, 3_000, end(HangupBy::Caller));
    assert_eq!(cluster.event_types(None), ["call.answered"]);
    assert_eq!(cluster.ring(None).unwrap().complete_after, first);

    // The end of the call was not recorded, so a new listener must not seem to have missed nothing.
    cluster.listen(None);
    assert_eq!(cluster.ring(None).unwrap().complete_after.index, cluster.index);
    tick(&mut cluster, 2_000);
    assert_eq!(cluster.ring(None), None);
    assert_eq!(cluster.state.scan_keyed::<Event>(&[], 9).unwrap(), []);
}
