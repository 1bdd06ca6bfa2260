//! Programmed calls. Alice's trunk is handed to an application. Bob (`+1555`) is at the first carrier,
//! Carol (`+2555`) at the second, and `+49` reaches both in turn.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use holdline_call::{Event, Input, MediaRelay, Output};
use holdline_model::limit::{Dimension, LimitConfig};
use holdline_model::media::{MediaMode, MediaPolicy};
use holdline_model::program::{
    Application, CallStatus, Destination, DialOutcome, DialVerb, Dialect, Endpoint, FETCH_TIMEOUT,
    Fetch, HttpMethod, Instructions, MAX_FETCHES, MAX_PARTIES, MAX_STEPS, MAX_VERBS, NewCall,
    Order, RequestKey, Verb,
};
use holdline_model::{Disposition, EndReason, HangupBy, LegId, Name, Phase, TransferKind, limits};
use holdline_routing::{ApplicationRoute, Route, Routing, TrunkCredentials, TrunkSecret};
use holdline_sip::message::Message;

use super::driver::*;
use super::limits::concurrent_limit;
use super::trunk_digest::{MD5, challenge};

const BOB: &str = "+1555";
const CAROL: &str = "+2555";
/// A number that the tenant owns.
const OURS: &str = "+4930555";
const NOWHERE: &str = "+9555";

pub(super) fn endpoint(path: &str) -> Endpoint {
    Endpoint { url: format!("https://app.example/{path}"), method: HttpMethod::Post }
}

pub(super) fn programmed(fallback_to: Option<&str>, mode: MediaMode) -> Arc<Routing> {
    let application = Application {
        name: Some("app".into()),
        endpoint: endpoint("voice"),
        fallback: None,
        fallback_to: fallback_to.map(|destination| destination.parse().unwrap()),
        timeout: FETCH_TIMEOUT,
    };
    let route = ApplicationRoute {
        tenant: "acme".into(),
        dialect: Dialect::Json,
        application,
        callback: None,
    };
    let mut trunks = routing().trunks().to_vec();
    trunks[0].policy.application = Some("app".into());
    trunks[0].policy.inbound.default_caller_id = Some(OURS.into());
    let secret = TrunkSecret::Password("secret".to_owned());
    trunks[1].policy.credentials = Some(TrunkCredentials::new("us", secret));
    trunks[2].policy.media = Arc::new(MediaPolicy { mode, ..MediaPolicy::default() });
    let carol = Route { prefix: "+2".into(), trunks: vec!["carrier-b".into()], ..Route::default() };
    let routing = Routing::new(trunks, [routes(), vec![carol]].concat()).unwrap();
    Arc::new(routing.with_applications([("app".into(), route)].into()))
}

fn world() -> World {
    let mut world = World::new();
    world.engine.set_routing(programmed(None, MediaMode::default()));
    world
}

fn take_over(world: &mut World) {
    world.take_over_with(programmed(None, MediaMode::default()));
}

fn sdp(user: &str, port: u16) -> String {
    format!(
        "v=0\r\no={user} 1 1 IN IP4 192.0.2.77\r\ns=-\r\nc=IN IP4 192.0.2.77\r\nt=0 0\r\n\
         m=audio {port} RTP/AVP 8\r\n"
    )
}

fn body(sent: &Sent) -> String {
    String::from_utf8(sent.message().body().to_vec()).unwrap()
}

fn dial(parties: &[&str]) -> DialVerb {
    let parties: Vec<Destination> = parties.iter().map(|party| party.parse().unwrap()).collect();
    let first = DialVerb::to(parties[0].clone());
    DialVerb { parties: parties.into_iter().map(Into::into).collect(), ..first }
}

fn with_action(parties: &[&str]) -> Verb {
    Verb::Dial(DialVerb { action: Some(endpoint("action")), ..dial(parties) })
}

fn in_turn(parties: &[&str]) -> Verb {
    Verb::Dial(DialVerb { is_sequential: true, ..dial(parties) })
}

/// Takes the only request that was sent to the application.
#[track_caller]
pub(super) fn fetch(world: &mut World) -> Fetch {
    let requests = std::mem::take(&mut world.requests);
    let [Output::Fetch(fetch)] = requests.as_slice() else { panic!("{requests:?}") };
    (**fetch).clone()
}

fn reply(world: &mut World, fetch: &Fetch, result: Result<Vec<Verb>, String>) {
    let result = result.map(Into::into);
    world.input(Input::Fetched { call: fetch.call, number: fetch.number, result });
}

/// Lets Alice call, and returns the request to the application.
fn call(world: &mut World) -> Fetch {
    world.receive(caller(), invite_to("1", "+1555", &sdp("alice", 4000)));
    world.expect(["100 INVITE > caller"]);
    fetch(world)
}

fn run(world: &mut World, verbs: &[Verb]) {
    let fetch = call(world);
    reply(world, &fetch, Ok(verbs.to_vec()));
}

/// Lets Bob answer. Returns his INVITE and the 200 to Alice.
fn bob_answers(world: &mut World) -> (Message, Message) {
    let [bob] = world.expect(["INVITE > target0"]);
    world.respond(&bob, 200, &sdp("bob", 5000));
    let [ok, _] = world.expect(["200 INVITE > caller", "ACK > target0"]);
    world.receive(caller(), request_from_caller("ACK", 1, &ok.message(), ""));
    (bob.message(), ok.message())
}

/// Lets Carol answer, and returns the re-INVITE with which she joins the peer `stays`.
fn carol_joins(world: &mut World, carol: &Sent, stays: &str) -> Sent {
    assert_eq!(body(carol), "");
    world.respond(carol, 200, &sdp("carol", 6000));
    let [offer] = world.expect([&format!("INVITE > {stays}")]);
    world.respond(&offer, 200, &sdp("alice", 4000));
    world.expect([&format!("ACK > {stays}"), "ACK > target1"]);
    offer
}

/// Returns the trunk, disposition, status and duration of the CDRs of dialed parties.
fn parties(world: &World) -> Vec<(&str, Disposition, u16, u64)> {
    let cdrs = world.state.cdrs.iter().filter(|cdr| cdr.details.kind == Some(TransferKind::Dial));
    let cdrs = cdrs.map(|cdr| {
        (cdr.trunk_out.as_deref().unwrap(), cdr.disposition, cdr.cause.status, cdr.duration_ms)
    });
    cdrs.collect()
}

fn own_cdr(world: &World) -> &holdline_model::Cdr {
    world.state.cdrs.iter().find(|cdr| cdr.details.kind.is_none()).unwrap()
}

#[test]
fn nothing_is_fetched_or_dialed_before_its_commit() {
    let mut world = world();
    world.decide = Decide::Withhold;
    world.receive(caller(), invite("1"));
    assert!(world.requests.is_empty());
    world.commit_held();
    world.expect(["100 INVITE > caller"]);
    let fetch = fetch(&mut world);
    assert_eq!((fetch.number, fetch.status), (1, CallStatus::Ringing));
    reply(&mut world, &fetch, Ok(vec![Verb::Dial(dial(&[BOB]))]));
    for change in ["script step", "new party"] {
        world.expect([]);
        assert_eq!(world.held[0].change.name(), change);
        world.commit_held();
    }
    world.expect(["INVITE > target0"]);
}

#[test]
fn a_dial_bridges_the_caller_and_fails_over_between_trunks() {
    let mut world = world();
    run(&mut world, &[Verb::Dial(dial(&["+4930"]))]);
    let [first] = world.expect(["INVITE > target0"]);
    assert_eq!(body(&first), sdp("alice", 4000));
    world.respond(&first, 503, "");
    let [_, second] = world.expect(["ACK > target0", "INVITE > target1"]);
    world.respond(&second, 183, &sdp("carol", 6000));
    world.respond(&second, 200, &sdp("carol", 6000));
    let [_, ok, _] = world.expect(["183 INVITE > caller", "200 INVITE > caller", "ACK > target1"]);
    world.receive(caller(), request_from_caller("ACK", 1, &ok.message(), ""));
    world.pass(3_000);
    world.receive(caller(), request_from_caller("BYE", 2, &ok.message(), ""));
    world.expect(["200 BYE > caller", "BYE > target1"]);
    assert_eq!(parties(&world), [("carrier-b", Disposition::Answered, 200, 3_000)]);
    assert_eq!((&own_cdr(&world).trunk_out, own_cdr(&world).duration_ms), (&None, 3_000));
}

#[test]
fn an_unanswered_call_ends_as_its_script_says() {
    let failure = Err("status 500".to_owned());
    for (result, status, text) in [
        (Ok(vec![Verb::Reject { is_busy: true }]), 486, "rejected by the application"),
        (Ok(vec![Verb::Reject { is_busy: false }]), 603, "rejected by the application"),
        (Ok(vec![Verb::Hangup, Verb::Dial(dial(&[BOB]))]), 480, "ended by the application"),
        (Ok(Vec::new()), 480, "ended by the application"),
        (Ok(vec![Verb::Dial(dial(&[NOWHERE]))]), 404, "not dialed: +9555: no route"),
        (Ok(vec![Verb::Hangup; 33]), 502, "application failed: the limit of 32 verbs"),
        (failure, 502, "application failed: status 500"),
    ] {
        let mut world = world();
        let fetch = call(&mut world);
        reply(&mut world, &fetch, result);
        world.expect([&format!("{status} INVITE > caller")]);
        assert!(world.cdr().cause.text.starts_with(text), "{:?}", world.cdr().cause);
        let is_reported =
            world.events.iter().any(|event| matches!(event, Event::ScriptFailed { .. }));
        assert_eq!(is_reported, matches!(status, 404 | 502));
    }
}

#[test]
fn a_lost_result_leads_to_the_fallback_and_a_late_one_is_ignored() {
    let mut world = world();
    world.engine.set_routing(programmed(Some(CAROL), MediaMode::default()));
    let fetch = call(&mut world);
    world.pass(11_999);
    world.expect([]);
    world.pass(1);
    world.expect(["INVITE > target1"]);
    reply(&mut world, &fetch, Ok(vec![Verb::Reject { is_busy: true }]));
    world.expect([]);
}

#[test]
fn a_result_that_arrives_without_a_lease_takes_effect_with_it() {
    let mut world = world();
    let fetch = call(&mut world);
    world.input(Input::Suspended(true));
    reply(&mut world, &fetch, Ok(vec![Verb::Dial(dial(&[BOB]))]));
    world.expect([]);
    world.input(Input::Suspended(false));
    world.expect(["INVITE > target0"]);
}

#[test]
fn redirects_are_bounded() {
    let mut world = world();
    let mut request = call(&mut world);
    for number in 2..=MAX_FETCHES {
        reply(&mut world, &request, Ok(vec![Verb::Redirect(endpoint("next"))]));
        request = fetch(&mut world);
        assert_eq!((request.number, &request.application.endpoint), (number, &endpoint("next")));
    }
    reply(&mut world, &request, Ok(vec![Verb::Redirect(endpoint("next"))]));
    world.expect(["502 INVITE > caller"]);
    let is_it =
        |event: &Event| matches!(event, Event::ScriptFailed { reason: "too_many_requests", .. });
    assert!(world.events.iter().any(is_it));
}

/// Returns a document that skips 320 parties, each with a commit.
fn endless() -> Vec<Verb> {
    vec![in_turn(&[NOWHERE; MAX_PARTIES]); MAX_VERBS]
}

#[test]
fn the_steps_of_a_script_are_bounded() {
    let mut world = world();
    run(&mut world, &endless());
    world.expect(["502 INVITE > caller"]);
    assert_eq!(world.proposed, usize::from(MAX_STEPS) + 2);
    assert!(own_cdr(&world).cause.text.contains("more than 100"));
}

#[test]
fn the_script_of_a_tenant_over_its_quota_is_paced() {
    let mut world = world();
    super::quota::meter(&mut world);
    // A larger record would count as several commits.
    run(&mut world, &endless()[..11]);
    assert_eq!(world.proposed, 16);
    world.pass(20_000);
    assert!((30..=37).contains(&world.proposed), "{}", world.proposed);
    world.pass(100_000);
    assert_eq!(own_cdr(&world).cause.status, 502);
}

#[test]
fn parties_in_turn_have_their_own_cdrs_and_the_caller_gets_the_last_failure() {
    let mut world = world();
    run(&mut world, &[in_turn(&[BOB, NOWHERE, CAROL])]);
    let [bob] = world.expect(["INVITE > target0"]);
    world.respond(&bob, 180, "");
    world.pass(30_000);
    world.respond(&bob, 487, "");
    let [.., carol] = world.expect([
        "180 INVITE > caller",
        "CANCEL > target0",
        "ACK > target0",
        "INVITE > target1",
    ]);
    assert_ne!(bob.message().call_id(), carol.message().call_id());
    world.respond(&carol, 486, "");
    world.expect(["ACK > target1", "486 INVITE > caller"]);
    assert_eq!(
        parties(&world),
        [("carrier-a", Disposition::NoAnswer, 408, 0), ("carrier-b", Disposition::Busy, 486, 0)]
    );
    assert_eq!(own_cdr(&world).disposition, Disposition::Busy);
}

#[test]
fn of_parties_that_ring_at_once_only_the_winner_is_billed() {
    let mut world = world();
    run(&mut world, &[Verb::Dial(dial(&[BOB, CAROL, NOWHERE]))]);
    let [bob, carol] = world.expect(["INVITE > target0", "INVITE > target1"]);
    world.respond(&carol, 180, "");
    world.respond(&bob, 200, &sdp("bob", 5000));
    let [_, ok, _, cancel] = world.expect([
        "180 INVITE > caller",
        "200 INVITE > caller",
        "ACK > target0",
        "CANCEL > target1",
    ]);
    assert!(values(&cancel.message(), "Reason")[0].contains("cause=200"));
    world.receive(caller(), request_from_caller("ACK", 1, &ok.message(), ""));
    world.skip(2_000);
    world.receive(target(0), request_from_callee("BYE", 1, &bob.message()));
    world.expect(["200 BYE > target0", "BYE > caller"]);
    assert_eq!(
        parties(&world),
        [
            ("carrier-b", Disposition::Canceled, 487, 0),
            ("carrier-a", Disposition::Answered, 200, 2_000)
        ]
    );
}

#[test]
fn a_party_that_declines_does_not_stop_the_others() {
    let mut world = world();
    run(&mut world, &[Verb::Dial(dial(&[BOB, CAROL]))]);
    let [bob, carol] = world.expect(["INVITE > target0", "INVITE > target1"]);
    world.respond(&bob, 180, "");
    world.respond(&carol, 603, "");
    world.expect(["180 INVITE > caller", "ACK > target1"]);
    world.respond(&bob, 404, "");
    world.expect(["ACK > target0", "404 INVITE > caller"]);
    assert_eq!(
        parties(&world),
        [("carrier-b", Disposition::Busy, 603, 0), ("carrier-a", Disposition::Failed, 404, 0)]
    );
}

/// Rings Bob and Carol, and lets Bob's carrier challenge. Returns his second INVITE and hers.
fn challenged(world: &mut World) -> (Sent, Sent) {
    run(world, &[with_action(&[BOB, CAROL])]);
    let [first, carol] = world.expect(["INVITE > target0", "INVITE > target1"]);
    world.receive(target(0), challenge(&first.message(), 407, &[MD5]));
    let [_, second] = world.expect(["ACK > target0", "INVITE > target0"]);
    assert_eq!(second.message().call_id(), first.message().call_id());
    assert_eq!(values(&second.message(), "Proxy-Authorization").len(), 1);
    assert_eq!(parties(world), []);
    (second, carol)
}

#[test]
fn a_party_that_rings_with_others_is_retried_with_credentials_by_any_owner() {
    let mut world = world();
    let (bob, _) = challenged(&mut world);
    take_over(&mut world);
    world.pass(400);
    assert_eq!(world.expect_sent("INVITE > target0"), bob);
    world.respond(&bob, 200, &sdp("bob", 5000));
    let ok = world.expect_sent("200 INVITE > caller").message();
    world.receive(caller(), request_from_caller("ACK", 1, &ok, ""));
    world.skip(2_000);
    world.receive(target(0), request_from_callee("BYE", 1, &bob.message()));
    assert_eq!(fetch(&mut world).dialed.unwrap().party, BOB.parse().ok());
    assert_eq!(
        parties(&world),
        [
            ("carrier-b", Disposition::Canceled, 487, 0),
            ("carrier-a", Disposition::Answered, 200, 2_000)
        ]
    );
}

#[test]
fn a_challenge_is_not_the_outcome_of_a_party_that_was_retried() {
    let mut world = world();
    let (bob, carol) = challenged(&mut world);
    world.respond(&bob, 404, "");
    world.respond(&carol, 486, "");
    assert_eq!(
        parties(&world),
        [("carrier-a", Disposition::Failed, 404, 0), ("carrier-b", Disposition::Busy, 486, 0)]
    );
}

/// Rings `+4930` and Bob, both at the first carrier. Returns their INVITEs.
fn ring_with_spare(world: &mut World) -> [Sent; 2] {
    run(world, &[with_action(&["+4930", BOB])]);
    let [first, bob] = world.expect(["INVITE > target0", "INVITE > target0"]);
    world.respond(&bob, 180, "");
    world.sent();
    [first, bob]
}

#[test]
fn a_party_that_rings_with_others_fails_over_at_any_owner() {
    for (status, is_taken_over) in [(Some(503), false), (Some(503), true), (None, false)] {
        let mut world = world();
        let [first, _] = ring_with_spare(&mut world);
        if is_taken_over {
            take_over(&mut world);
            world.pass(400);
        }
        match status {
            Some(status) => world.respond(&first, status, ""),
            None => world.pass(10_000),
        }
        let mut sent = world.sent().into_iter();
        let second = sent.find(|sent| sent.summary() == "INVITE > target1").unwrap();
        assert_eq!(second.message().call_id(), first.message().call_id());
        assert_eq!(parties(&world), []);
        world.respond(&second, 200, &sdp("carol", 6000));
        let ok = world.expect_sent("200 INVITE > caller").message();
        world.receive(caller(), request_from_caller("ACK", 1, &ok, ""));
        assert!(world.record().charged().iter().all(|party| party.spare.is_empty()));
        world.skip(2_000);
        world.receive(caller(), request_from_caller("BYE", 2, &ok, ""));
        assert_eq!(fetch(&mut world).dialed.unwrap().child, Some(1));
        assert_eq!(
            parties(&world),
            [
                ("carrier-a", Disposition::Canceled, 487, 0),
                ("carrier-b", Disposition::Answered, 200, 2_000)
            ]
        );
    }
}

#[test]
fn a_party_that_rings_with_others_does_not_fail_over_if_busy_or_to_a_full_trunk() {
    for (status, disposition) in [(486, Disposition::Busy), (503, Disposition::Failed)] {
        let mut world = world();
        let [first, _] = ring_with_spare(&mut world);
        if status == 503 {
            let concurrent = vec![concurrent_limit(Dimension::TrunkOut, 0)];
            let limits = LimitConfig { concurrent, ..LimitConfig::default() };
            world.state.limits.set(&limits, world.now).unwrap();
        }
        world.respond(&first, status, "");
        world.expect(["ACK > target0"]);
        assert_eq!(parties(&world), [("carrier-a", disposition, status, 0)]);
    }
}

#[test]
fn each_child_call_reports_its_own_events_once() {
    use holdline_model::State as _;
    use holdline_model::delivery::Delivery;
    use holdline_model::program::{CallEventKind, StatusCallback};

    let mut world = world();
    let mut verb = DialVerb { action: Some(endpoint("action")), ..dial(&[BOB, CAROL]) };
    let callback =
        StatusCallback { endpoint: endpoint("child"), events: CallEventKind::ALL.into() };
    verb.parties.iter_mut().for_each(|party| party.callback = Some(callback.clone()));
    run(&mut world, &[Verb::Dial(verb)]);
    let [bob, carol] = world.expect(["INVITE > target0", "INVITE > target1"]);
    world.respond(&bob, 486, "");
    world.respond(&carol, 180, "");
    world.pass(2_000);
    take_over(&mut world);
    world.respond(&carol, 200, &sdp("carol", 6000));
    let ok = world.expect_sent("200 INVITE > caller").message();
    world.receive(caller(), request_from_caller("ACK", 1, &ok, ""));
    world.skip(2_000);
    world.receive(caller(), request_from_caller("BYE", 2, &ok, ""));

    let queued = world.state.scan_keyed::<Delivery>(&[], usize::MAX).unwrap();
    let events = queued.iter().map(|(_, delivery)| delivery.event.call().unwrap());
    let events = events.map(|event| (event.child.unwrap(), &*event.to, event.status));
    assert_eq!(
        events.collect::<Vec<_>>(),
        [
            (1, BOB, CallStatus::Queued),
            (2, CAROL, CallStatus::Queued),
            (1, BOB, CallStatus::Busy),
            (2, CAROL, CallStatus::Ringing),
            (2, CAROL, CallStatus::InProgress),
            (2, CAROL, CallStatus::Completed),
        ]
    );
    assert!(queued.is_sorted_by(|one, next| one.1.event.id < next.1.event.id));
    let programs = world.state.cdrs.iter().filter_map(|cdr| cdr.details.program.as_ref());
    assert_eq!(programs.filter_map(|program| program.child).collect::<Vec<_>>(), [1, 2]);
    // A carrier's Call-ID and headers are not shown.
    let child = fetch(&mut world).child.unwrap();
    assert_eq!((child.number, child.sip_call_id, child.headers), (2, None, Vec::new()));
}

#[test]
fn a_party_over_a_limit_is_not_dialed() {
    let mut world = world();
    // The call itself counts as one.
    let concurrent = vec![concurrent_limit(Dimension::Tenant, 2)];
    world.state.limits.set(&LimitConfig { concurrent, ..LimitConfig::default() }, START).unwrap();
    run(&mut world, &[Verb::Dial(dial(&[BOB, CAROL]))]);
    bob_answers(&mut world);
    assert_eq!(world.record().charged().len(), 1);
}

#[test]
fn a_call_dials_no_more_targets_than_its_record_holds() {
    let mut world = world();
    run(&mut world, &[in_turn(&[BOB; 10]), in_turn(&[BOB; 10])]);
    for _ in 0..limits::MAX_TARGETS {
        let bob = world.expect_sent("INVITE > target0");
        world.respond(&bob, 486, "");
    }
    world.expect(["ACK > target0", "503 INVITE > caller"]);
    assert!(own_cdr(&world).cause.text.ends_with("too many targets"));
}

#[test]
fn the_caller_can_cancel_in_every_state() {
    let pause = Verb::Pause(Duration::from_secs(60));
    let ring = Verb::Dial(DialVerb { timeout: Duration::from_secs(1), ..dial(&[BOB]) });
    // In the last case, the party is already being canceled for its timeout.
    for (verb, wait_ms) in [(None, 0), (Some(&pause), 0), (Some(&ring), 0), (Some(&ring), 1_000)] {
        let mut world = world();
        let fetch = call(&mut world);
        if let Some(verb) = verb {
            reply(&mut world, &fetch, Ok(vec![verb.clone(), Verb::Dial(dial(&[CAROL]))]));
        }
        world.sent().iter().for_each(|bob| world.respond(bob, 180, ""));
        world.pass(wait_ms);
        world.receive(caller(), cancel("1"));
        world.pass(1_000);
        reply(&mut world, &fetch, Ok(vec![Verb::Dial(dial(&[CAROL]))]));
        let sent = world.summaries();
        assert!(sent.iter().any(|summary| summary == "487 INVITE > caller"), "{sent:?}");
        assert!(sent.iter().all(|summary| summary != "INVITE > target1"), "{sent:?}");
        assert_eq!(own_cdr(&world).hangup_by, HangupBy::Caller);
    }
}

#[test]
fn the_answer_timeout_ends_a_script_that_takes_too_long() {
    let mut world = World::with(|options| options.answer_timeout = Duration::from_secs(40));
    world.engine.set_routing(programmed(None, MediaMode::default()));
    run(&mut world, &[Verb::Pause(Duration::from_secs(35)), in_turn(&[BOB, CAROL])]);
    world.pass(35_000);
    let [bob] = world.expect(["INVITE > target0"]);
    world.respond(&bob, 100, "");
    world.pass(5_000);
    world.respond(&bob, 487, "");
    world.expect(["CANCEL > target0", "ACK > target0", "408 INVITE > caller"]);
}

#[test]
fn the_action_gets_the_outcome_and_its_party_joins_by_reinvite() {
    let mut world = world();
    run(&mut world, &[with_action(&[BOB])]);
    let (bob, ok) = bob_answers(&mut world);
    world.pass(4_000);
    world.receive(target(0), request_from_callee("BYE", 1, &bob));
    world.expect(["200 BYE > target0"]);
    let action = fetch(&mut world);
    let status = CallStatus::Completed;
    let duration = Duration::from_secs(4);
    let outcome = DialOutcome {
        status,
        sip_status: 200,
        party: BOB.parse().ok(),
        child: Some(1),
        duration,
        call_status: None,
        conference: None,
    };
    assert_eq!((&action.dialed, action.status), (&Some(outcome), CallStatus::InProgress));
    world.input(Input::MediaTimedOut { call: action.call });
    world.pass(1_000);

    reply(&mut world, &action, Ok(vec![Verb::Dial(dial(&[CAROL]))]));
    let [carol] = world.expect(["INVITE > target1"]);
    assert!(body(&carol_joins(&mut world, &carol, "caller")).contains("m=audio 6000"));
    world.pass(2_000);
    world.receive(caller(), request_from_caller("BYE", 2, &ok, ""));
    world.expect(["200 BYE > caller", "BYE > target1"]);
    assert_eq!(
        parties(&world),
        [
            ("carrier-a", Disposition::Answered, 200, 4_000),
            ("carrier-b", Disposition::Answered, 200, 2_000)
        ]
    );
    assert_eq!(own_cdr(&world).duration_ms, 7_000);
}

#[test]
fn the_action_is_requested_when_the_caller_hangs_up_until_a_response_is_committed() {
    let mut world = world();
    world.engine.set_routing(programmed(Some(CAROL), MediaMode::default()));
    run(&mut world, &[with_action(&[BOB])]);
    let (_, ok) = bob_answers(&mut world);
    world.pass(4_000);
    world.decide = Decide::Withhold;
    world.receive(caller(), request_from_caller("BYE", 2, &ok, ""));
    assert!(world.requests.is_empty());
    world.commit_held();
    let action = fetch(&mut world);
    let outcome = action.dialed.as_ref().unwrap();
    assert_eq!((outcome.status, outcome.duration), (CallStatus::Completed, Duration::from_secs(4)));
    assert_eq!((action.status, &action.application.fallback_to), (CallStatus::Completed, &None));

    take_over(&mut world);
    assert_eq!(fetch(&mut world), action);
    reply(&mut world, &action, Ok(vec![Verb::Dial(dial(&[CAROL]))]));
    assert!(!world.summaries().contains(&"INVITE > target1".to_owned()));
    take_over(&mut world);
    assert!(world.requests.is_empty());
    assert_eq!(world.state.cdrs.len(), 2);
}

#[test]
fn the_action_is_requested_when_the_caller_cancels() {
    let mut world = world();
    run(&mut world, &[with_action(&[BOB])]);
    let [bob] = world.expect(["INVITE > target0"]);
    world.respond(&bob, 180, "");
    world.receive(caller(), cancel("1"));
    world.respond(&bob, 487, "");
    let action = fetch(&mut world);
    let outcome = action.dialed.unwrap();
    assert_eq!((action.status, outcome.status), (CallStatus::Canceled, CallStatus::Canceled));
    assert_eq!((outcome.sip_status, outcome.party), (487, BOB.parse().ok()));
}

#[test]
fn an_action_that_is_unanswered_when_the_call_ends_is_repeated_unchanged() {
    let mut world = world();
    let (ok, action) = left_alone(&mut world);
    world.receive(caller(), request_from_caller("BYE", 2, &ok, ""));
    assert_eq!(world.record().phase, Phase::Finished);
    assert!(world.requests.is_empty());
    take_over(&mut world);
    assert_eq!(fetch(&mut world), action);
}

/// Connects Bob, who hangs up. Returns the 200 to Alice and the request for the `action`.
fn left_alone(world: &mut World) -> (Message, Fetch) {
    run(world, &[with_action(&[BOB])]);
    let (bob, ok) = bob_answers(world);
    world.receive(target(0), request_from_callee("BYE", 1, &bob));
    world.expect(["200 BYE > target0"]);
    (ok, fetch(world))
}

#[test]
fn the_switch_answers_the_reinvite_of_an_anchor_that_is_alone() {
    let mut world = world();
    let (ok, action) = left_alone(&mut world);
    world.decide = Decide::Withhold;
    let hold = sdp("alice", 4000) + "a=sendonly\r\n";
    world.receive(caller(), request_from_caller("INVITE", 2, &ok, &hold));
    world.expect([]);
    world.commit_held();
    let [held] = world.expect(["200 INVITE > caller"]);
    assert_eq!(body(&held), sdp("bob", 5000).replace("bob 1 1", "bob 1 2") + "a=inactive\r\n");
    assert_eq!(held.message().contact_uri(), ok.contact_uri());

    take_over(&mut world);
    world.pass(400);
    assert_eq!(world.expect_sent("200 INVITE > caller"), held);
    world.receive(caller(), request_from_caller("ACK", 2, &ok, ""));
    reply(&mut world, &action, Ok(vec![Verb::Dial(dial(&[CAROL]))]));
    let [carol] = world.expect(["INVITE > target1"]);
    assert!(body(&carol_joins(&mut world, &carol, "caller")).starts_with("v=0\r\no=bob 1 3 "));
}

#[test]
fn the_switch_responds_to_the_other_requests_of_an_anchor_that_is_alone() {
    let mut world = world();
    let (ok, _) = left_alone(&mut world);
    let same = sdp("alice", 4000);
    let other_codec = sdp("alice", 4000).replace("AVP 8", "AVP 9");
    for (method, cseq, offer, status, answer) in [
        ("INFO", 2, "", 200, String::new()),
        ("UPDATE", 3, "", 200, String::new()),
        ("UPDATE", 4, &same, 200, sdp("bob", 5000)),
        ("UPDATE", 4, &same, 200, sdp("bob", 5000)),
        ("UPDATE", 5, &other_codec, 488, String::new()),
        ("INVITE", 6, "", 200, sdp("bob", 5000)),
    ] {
        world.receive(caller(), request_from_caller(method, cseq, &ok, offer));
        let [response] = world.expect([&format!("{status} {method} > caller")]);
        assert_eq!(body(&response), answer, "{cseq}");
    }
    world.receive(caller(), request_from_caller("ACK", 6, &ok, &sdp("alice", 4002)));
    world.expect([]);
    let record = world.record();
    let agreed = &record.leg(LegId::Inbound).unwrap().sdp;
    assert_eq!(agreed.local, sdp("bob", 5000));
    assert_eq!(agreed.remote, sdp("alice", 4002));
}

#[test]
fn a_lost_party_ends_only_its_dial() {
    let mut world = world();
    run(&mut world, &[with_action(&[BOB])]);
    let (_, ok) = bob_answers(&mut world);
    world.receive(caller(), request_from_caller("UPDATE", 2, &ok, ""));
    let [update] = world.expect(["UPDATE > target0"]);
    world.respond(&update, 481, "");
    world.expect(["500 UPDATE > caller", "BYE > target0"]);
    assert_eq!(fetch(&mut world).dialed.unwrap().status, CallStatus::Completed);
    assert_eq!(parties(&world), [("carrier-a", Disposition::Answered, 481, 0)]);
    assert_eq!(world.record().phase, Phase::Confirmed);
}

#[test]
fn a_successor_continues_at_every_step() {
    let mut world = world();
    let first = call(&mut world);
    take_over(&mut world);
    assert_eq!(fetch(&mut world), first);
    let limited = DialVerb { time_limit: Some(Duration::from_secs(10)), ..dial(&[BOB]) };
    let pause = Verb::Pause(Duration::from_secs(2));
    reply(&mut world, &first, Ok(vec![pause.clone(), Verb::Dial(limited), pause]));

    world.pass(1_000);
    take_over(&mut world);
    world.pass(1_000);
    let [bob] = world.expect(["INVITE > target0"]);

    take_over(&mut world);
    world.pass(400);
    assert_eq!(world.expect_sent("INVITE > target0"), bob);
    world.respond(&bob, 200, &sdp("bob", 5000));
    let ok = world.expect_sent("200 INVITE > caller").message();
    world.receive(caller(), request_from_caller("ACK", 1, &ok, ""));

    take_over(&mut world);
    world.pass(10_000);
    let bye = world.expect_sent("BYE > target0");

    take_over(&mut world);
    world.pass(400);
    assert_eq!(world.expect_sent("BYE > target0"), bye);
    world.respond(&bye, 200, "");
    world.pass(1_600);
    world.expect(["BYE > caller"]);
    assert!(world.requests.is_empty());
    assert_eq!(parties(&world), [("carrier-a", Disposition::Answered, 200, 10_000)]);
    assert_eq!(own_cdr(&world).cause, EndReason::ScriptEnded.cause(200));
}

#[test]
fn a_successor_completes_a_round_before_any_party_rings() {
    let mut world = world();
    let fetch = call(&mut world);
    world.decide = Decide::Withhold;
    reply(&mut world, &fetch, Ok(vec![Verb::Dial(dial(&[BOB, CAROL]))]));
    world.commit_held();
    world.commit_held();
    world.expect([]);
    assert!(world.record().is_gathering());
    take_over(&mut world);
    world.expect(["INVITE > target0", "INVITE > target1"]);
}

#[test]
fn a_redirect_displaces_a_ringing_or_a_connected_party() {
    for is_answered in [false, true] {
        let mut world = world();
        run(&mut world, &[with_action(&[BOB])]);
        if is_answered {
            bob_answers(&mut world);
        } else {
            let [bob] = world.expect(["INVITE > target0"]);
            world.respond(&bob, 100, "");
        }
        let instructions = Instructions::Verbs(vec![Verb::Dial(dial(&[CAROL]))]);
        let order = Order::Redirect { tenant: "acme".into(), dialect: Dialect::Json, instructions };
        world.engine.order(world.now, world.call(), 1, order);
        world.pump();
        world.pass(1_000);
        let sent = world.summaries();
        assert_eq!(sent[0], if is_answered { "BYE > target0" } else { "CANCEL > target0" });
        assert!(sent.iter().any(|summary| summary == "INVITE > target1"), "{sent:?}");
        assert!(world.requests.is_empty(), "the action of the old script is not requested");
        assert_eq!(world.cdr().cause.reason, EndReason::Displaced);
    }
}

#[test]
fn the_relay_is_chosen_when_a_party_that_needs_it_is_dialed() {
    let mut world = world();
    world.engine.set_routing(programmed(None, MediaMode::Relay));
    world.engine.set_media(MediaRelay { keys: Arc::default(), ports: 20_000..=20_099 });
    let fetch = call(&mut world);
    assert_eq!(world.record().media, None);
    reply(&mut world, &fetch, Ok(vec![Verb::Dial(dial(&[CAROL]))]));
    let [carol] = world.expect(["INVITE > target1"]);
    world.respond(&carol, 200, &sdp("carol", 6000));
    let ok = world.expect_sent("200 INVITE > caller");
    assert!(
        [&carol, &ok].iter().all(|message| body(message).contains("m=audio 200")),
        "{carol:?} {ok:?}"
    );
}

/// Places a call to Bob, who answers. Returns his INVITE.
fn place(world: &mut World, verbs: Vec<Verb>) -> Message {
    let tenant = Name::from("acme");
    let call = NewCall {
        key: RequestKey::new(&tenant, None, [1; 16], b""),
        tenant,
        from: OURS.parse().unwrap(),
        to: BOB.parse().unwrap(),
        send_digits: String::new(),
        recording: None,
        instructions: Instructions::Verbs(verbs),
        dialect: Dialect::Json,
        callback: None,
        timeout: Duration::from_secs(30),
        max_duration: None,
        headers: Vec::new(),
        metadata: BTreeMap::new(),
    };
    world.engine.place(world.now, SLOT, switch(), &call).unwrap();
    world.pump();
    let [bob] = world.expect(["INVITE > target0"]);
    world.respond(&bob, 200, &sdp("bob", 5000));
    assert_eq!(world.record().answer.as_ref().map(|answer| answer.at), Some(world.now));
    bob.message()
}

#[test]
fn an_api_call_is_answered_by_its_callee_and_then_runs_its_script() {
    let (mut world, bob, carol) = connecting();
    world.skip(1_000);
    carol_joins(&mut world, &carol, "target0");
    world.pass(2_000);
    world.receive(target(0), request_from_callee("BYE", 1, &bob));
    world.expect(["200 BYE > target0", "BYE > target1"]);
    assert_eq!(parties(&world), [("carrier-b", Disposition::Answered, 200, 2_000)]);
    let own = own_cdr(&world);
    assert_eq!((own.trunk_out.as_deref(), own.duration_ms), (Some("carrier-a"), 3_000));
}

#[test]
fn an_api_call_is_billed_and_hung_up_if_its_party_is_busy() {
    let (mut world, _, carol) = connecting();
    world.respond(&carol, 486, "");
    world.expect(["ACK > target1", "BYE > target0"]);
    assert_eq!(world.record().phase, Phase::Finished);
    assert_eq!(parties(&world), [("carrier-b", Disposition::Busy, 486, 0)]);
    assert_eq!(own_cdr(&world).disposition, Disposition::Answered);
    assert_eq!(own_cdr(&world).cause.reason, EndReason::NotConnected);
}

/// Places a call to Bob that is to be connected to Carol. Returns the INVITEs to both.
fn connecting() -> (World, Message, Sent) {
    let mut world = world();
    let bob = place(&mut world, vec![Verb::Dial(dial(&[CAROL]))]);
    let [_, carol] = world.expect(["ACK > target0", "INVITE > target1"]);
    (world, bob, carol)
}

#[test]
fn the_callee_of_an_api_call_can_refresh_before_a_party_joins() {
    let (mut world, bob, carol) = connecting();
    world.receive(target(0), request_from_callee("UPDATE", 1, &bob));
    world.expect(["200 UPDATE > target0"]);
    carol_joins(&mut world, &carol, "target0");
}

#[test]
fn the_callee_of_an_api_call_sees_one_sdp_origin() {
    let (mut world, bob, carol) = connecting();
    assert!(bob.body().starts_with(b"v=0\r\no=- 1 1 IN IP4 192.0.2.1\r\n"));
    assert!(body(&carol_joins(&mut world, &carol, "target0")).starts_with("v=0\r\no=- 1 2 "));
    world.receive(target(0), request_from_callee("INVITE", 1, &bob));
    let [relayed, _] = world.expect(["INVITE > target1", "100 INVITE > target0"]);
    world.respond(&relayed, 200, &sdp("carol", 6002));
    let [ok] = world.expect(["200 INVITE > target0"]);
    assert!(body(&ok).starts_with("v=0\r\no=- 1 3 ") && body(&ok).contains("m=audio 6002"));
}

#[test]
fn both_parties_are_released_if_the_callee_rejects_the_offer() {
    let (mut world, _, carol) = connecting();
    world.respond(&carol, 200, &sdp("carol", 6000));
    let [offer] = world.expect(["INVITE > target0"]);
    world.respond(&offer, 488, "");
    let [_, ack, ..] =
        world.expect(["ACK > target0", "ACK > target1", "BYE > target1", "BYE > target0"]);
    assert!(body(&ack).ends_with("m=audio 0 RTP/AVP 8\r\n"), "the offer still gets an answer");
    assert_eq!(parties(&world), [("carrier-b", Disposition::Answered, 488, 0)]);
}

#[test]
fn a_ringing_party_is_canceled_if_the_anchor_hangs_up() {
    let (mut world, bob, carol) = connecting();
    world.respond(&carol, 180, "");
    world.receive(target(0), request_from_callee("BYE", 1, &bob));
    world.expect(["200 BYE > target0", "CANCEL > target1"]);
    assert_eq!(parties(&world), [("carrier-b", Disposition::Canceled, 487, 0)]);
}

#[test]
fn a_party_that_does_not_answer_is_canceled_by_any_owner() {
    let (mut world, _, carol) = connecting();
    world.respond(&carol, 180, "");
    take_over(&mut world);
    world.pass(29_999);
    world.expect(["ACK > target0"]);
    world.pass(1);
    world.expect(["CANCEL > target1"]);
    world.respond(&carol, 487, "");
    world.expect(["ACK > target1", "BYE > target0"]);
    assert_eq!(parties(&world), [("carrier-b", Disposition::NoAnswer, 408, 0)]);
}
