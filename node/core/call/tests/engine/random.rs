//! Property test with random scripts. For any behavior of peers, log and clock:
//!
//! - the engine's record matches the replicated record;
//! - no call has two different proposals in flight;
//! - no timer causes a busy loop;
//! - every admitted call eventually has exactly one CDR of its own and is removed.

use holdline_model::Phase;
use holdline_sip::message::{Message, Method};
use proptest::prelude::*;

use super::driver::*;
use holdline_call::Input;

#[derive(Clone, Copy, Debug)]
enum ScriptStep {
    /// The caller sends or retransmits the INVITE of the call with this index.
    Invite(u8),
    Cancel(u8),
    /// A peer responds to one of our requests with this status.
    Answer(u8, u16, bool),
    /// The caller sends an in-dialog request.
    Caller(u8, u8),
    /// The callee sends an in-dialog request.
    Callee(u8, u8),
    HangUp(u8),
    Pass(u16),
    Withhold,
    Commit,
    Undecided,
    Suspend(bool),
    TakeOver,
    DieAfterCommit,
}

fn script_step() -> impl Strategy<Value = ScriptStep> {
    let status = prop::sample::select(vec![100, 180, 183, 200, 200, 302, 404, 486, 487, 503, 603]);
    prop_oneof![
        3 => (0..3_u8).prop_map(ScriptStep::Invite),
        2 => (0..3_u8).prop_map(ScriptStep::Cancel),
        8 => (any::<u8>(), status, any::<bool>()).prop_map(|(i, s, sdp)| ScriptStep::Answer(i, s, sdp)),
        5 => (any::<u8>(), 0..5_u8).prop_map(|(i, m)| ScriptStep::Caller(i, m)),
        3 => (any::<u8>(), 0..5_u8).prop_map(|(i, m)| ScriptStep::Callee(i, m)),
        1 => any::<u8>().prop_map(ScriptStep::HangUp),
        4 => (0..40_000_u16).prop_map(ScriptStep::Pass),
        2 => Just(ScriptStep::Withhold),
        2 => Just(ScriptStep::Commit),
        1 => Just(ScriptStep::Undecided),
        1 => any::<bool>().prop_map(ScriptStep::Suspend),
        1 => Just(ScriptStep::TakeOver),
        1 => Just(ScriptStep::DieAfterCommit),
    ]
}

/// Messages that peers have received from the engine and can refer to.
#[derive(Default)]
struct Received {
    requests: Vec<Message>,
    responses: Vec<Message>,
}

impl Received {
    fn listen(&mut self, world: &mut World) {
        for message in world.sent().iter().map(Sent::message) {
            if message.is_request() {
                if *message.method() != Method::Ack {
                    self.requests.push(message);
                }
            } else if *message.method() == Method::Invite && message.to().tag.is_some() {
                self.responses.push(message);
            }
        }
    }
}

fn pick(list: &[Message], index: u8) -> Option<&Message> {
    list.get(usize::from(index).checked_rem(list.len())?)
}

const METHODS: [&str; 5] = ["ACK", "BYE", "INVITE", "OPTIONS", "INFO"];

fn execute(world: &mut World, received: &mut Received, script_step: ScriptStep) {
    match script_step {
        ScriptStep::Invite(id) => {
            let number = if id == 0 { "+1555" } else { "+49" };
            let sdp = if id == 2 { "" } else { SDP };
            world.receive(caller(), invite_to(&id.to_string(), number, sdp));
        }
        ScriptStep::Cancel(id) => world.receive(caller(), cancel(&id.to_string())),
        ScriptStep::Answer(index, status, sdp) => {
            if let Some(request) = pick(&received.requests, index) {
                let sdp = if sdp || status == 200 { SDP } else { "" };
                let tag = if index > 200 { "other" } else { "callee" };
                let answer = response_tagged(request, status, sdp, tag);
                // Requests to a callee carry a Call-ID that we generated.
                if request.call_id().starts_with("hl") {
                    world.receive(target(0), answer);
                } else {
                    let answer = String::from_utf8_lossy(&answer).into_owned();
                    let bob = target(0).to_string();
                    let alice = caller().to_string();
                    world.receive(caller(), answer.replace(&bob, &alice));
                }
            }
        }
        ScriptStep::Caller(index, method) => {
            if let Some(answer) = pick(&received.responses, index) {
                let method = METHODS[usize::from(method)];
                let cseq = if method == "ACK" { 1 } else { 2 };
                world.receive(caller(), request_from_caller(method, cseq, answer, ""));
            }
        }
        ScriptStep::Callee(index, method) => {
            let invites: Vec<Message> = received
                .requests
                .iter()
                .filter(|request| *request.method() == Method::Invite && request.to().tag.is_none())
                .cloned()
                .collect();
            if let Some(invite) = pick(&invites, index) {
                let method = METHODS[usize::from(method)];
                world.receive(target(0), request_from_callee(method, 5, invite));
            }
        }
        ScriptStep::HangUp(index) => {
            let calls: Vec<_> = world.state.calls.keys().copied().collect();
            if let Some(place) = usize::from(index).checked_rem(calls.len()) {
                world.input(Input::HangUp { call: calls[place] });
            }
        }
        ScriptStep::Pass(ms) => world.pass(u64::from(ms)),
        ScriptStep::Withhold => world.decide = Decide::Withhold,
        ScriptStep::Commit => {
            world.decide = Decide::Commit;
            world.commit_held();
        }
        ScriptStep::Undecided => world.leave_held_undecided(),
        ScriptStep::Suspend(suspended) => world.input(Input::Suspended(suspended)),
        ScriptStep::TakeOver => drop(world.take_over()),
        ScriptStep::DieAfterCommit => {
            world.commit_held_unnotified();
            world.take_over();
        }
    }
    for (index, command) in world.held.iter().enumerate() {
        let mut others = world.held.iter().take(index);
        let other = others.find(|other| other.call == command.call && *other != command);
        assert_eq!(other, None, "a call has two different proposals in flight");
    }
    received.listen(world);
}

fn check(script: Vec<ScriptStep>) {
    let mut world = World::with(|options| {
        options.answer_timeout = std::time::Duration::from_secs(60);
        options.max_call_duration = Some(std::time::Duration::from_secs(90));
    });
    let mut received = Received::default();
    for step in script {
        execute(&mut world, &mut received, step);
    }
    execute(&mut world, &mut received, ScriptStep::Suspend(false));
    execute(&mut world, &mut received, ScriptStep::Commit);
    world.pass(600_000);
    assert_eq!(world.engine.live_calls(), 0);
    assert_eq!(world.engine.tombstones(), 0);
    assert_eq!(world.engine.next_timer(), None);
    assert!(world.state.calls.values().all(|call| call.phase == Phase::Finished));
    let own = world.state.cdrs.iter().filter(|cdr| cdr.details.kind.is_none());
    assert_eq!(own.count(), world.state.calls.len());
}

#[test]
fn a_request_that_reuses_the_cseq_of_a_pending_reinvite_is_not_taken_for_it() {
    use ScriptStep::{Answer, Callee, Caller, Invite, Pass};
    check(vec![
        Invite(0),
        Pass(7500),
        Answer(0, 200, false),
        Caller(0, 2),
        Caller(0, 4),
        Answer(48, 200, false),
        Callee(0, 1),
        Pass(31500),
        Invite(1),
        Answer(61, 200, false),
    ]);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 300, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn every_call_ends_once_and_is_removed(script in prop::collection::vec(script_step(), 1..60)) {
        check(script);
    }
}
