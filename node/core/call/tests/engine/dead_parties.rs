//! Parties that die during a call, and the rescue of calls to a trunk group.

use std::net::SocketAddr;
use std::num::NonZeroU16;
use std::sync::Arc;
use std::time::Duration;

use holdline_call::{CallEngine, CallOptions, Event, Input, MediaRelay};
use holdline_model::media::{MediaMode, Silence};
use holdline_model::{Cdr, EndReason, LegId, TransferKind};
use holdline_routing::{
    DialogKeepalive, Drained, GroupMember, InviteOutcome, Route, Routing, TrunkGroup, TrunkRole,
};
use holdline_sip::message::{Message, Method, quoted_branch};

use super::driver::*;
use super::media::sdp;

const STEP_MS: u64 = 100;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Is {
    Alive,
    /// It responds to nothing.
    Silent,
    /// Its host responds with ICMP errors.
    Killed,
    /// It has lost the dialogs that it had.
    Restarted,
    /// It is alive, but ignores OPTIONS.
    Deaf,
    /// It rejects new calls.
    Busy,
}

/// A caller and three servers, which respond according to their state.
struct Farm {
    world: World,
    routing: Arc<Routing>,
    caller: Is,
    servers: [Is; 3],
    /// What the switch has sent, with the time since the states last changed.
    log: Vec<(u64, Sent)>,
    elapsed_ms: u64,
}

fn routing_of(mode: MediaMode, role: TrunkRole, rescues: bool) -> Arc<Routing> {
    routing_with_drained(mode, role, rescues, &[])
}

fn routing_with_drained(
    mode: MediaMode,
    role: TrunkRole,
    rescues: bool,
    drained: &[u8],
) -> Arc<Routing> {
    let interval = Duration::from_mins(15);
    let alive = Some(DialogKeepalive { interval, failures: NonZeroU16::new(3).unwrap() });
    let mut trunks = vec![trunk("pbx", caller())];
    trunks.extend((0..3).map(|index| trunk(&format!("server-{index}"), target(index))));
    for (index, trunk) in trunks.iter_mut().enumerate() {
        trunk.policy.alive = alive;
        Arc::make_mut(&mut trunk.policy.media).mode = mode;
        if index > 0 && role == TrunkRole::Carrier {
            (trunk.role, trunk.tenant) = (role, "carriers".into());
        }
    }
    let members = trunks[1..].iter().map(|trunk| GroupMember {
        trunk: trunk.name.clone(),
        weight: NonZeroU16::MIN,
        priority: 1,
        cost: None,
    });
    let group = TrunkGroup {
        name: "farm".into(),
        members: members.collect(),
        rescues,
        drained: drained.iter().map(|index| Drained::Address(target(*index))).collect(),
        ..TrunkGroup::default()
    };
    let route = Route { group: Some("farm".into()), ..Route::default() };
    holdline_kit::money::priced(
        &Routing::with_groups(trunks, vec![group], vec![route]).unwrap(),
        &["acme"],
    )
}

fn configure(engine: &mut CallEngine, routing: &Arc<Routing>) {
    engine.set_routing(Arc::clone(routing));
    engine.set_media(MediaRelay { keys: Arc::default(), ports: 20_000..=20_099 });
}

impl Farm {
    /// Connects a call to the first server, and lets it run for five seconds.
    fn with(routing: Arc<Routing>, first: Is) -> Self {
        let interval = CallOptions::default().peer_probe_interval;
        let mut world = World::with(|options| options.peer_probe_interval = interval);
        configure(&mut world.engine, &routing);
        let servers = [first, Is::Alive, Is::Alive];
        let mut farm =
            Self { world, routing, caller: Is::Alive, servers, log: Vec::new(), elapsed_ms: 0 };
        farm.call("1");
        farm.pass(5_000);
        farm
    }

    fn direct() -> Self {
        Self::with(routing_of(MediaMode::Direct, TrunkRole::Carrier, false), Is::Alive)
    }

    fn relayed() -> Self {
        Self::with(routing_of(MediaMode::Relay, TrunkRole::Carrier, false), Is::Alive)
    }

    fn rescuing() -> Self {
        Self::with(routing_of(MediaMode::Relay, TrunkRole::Carrier, true), Is::Alive)
    }

    fn call(&mut self, id: &str) {
        let forged = "X-Holdline-Rescue: 1\r\nx-holdline-rescue-call-id: another\r\nX-Custom";
        let invite = invite_to(id, "+1555", &sdp("192.0.2.10")).replace("X-Custom", forged);
        self.world.receive(caller(), invite);
        self.respond();
    }

    fn set(&mut self, server: usize, state: Is) {
        self.servers[server] = state;
        self.log.clear();
        self.elapsed_ms = 0;
    }

    fn falls_silent(&mut self, leg: LegId) {
        let silence = Silence { leg, idle_ms: 600, packets: 200 };
        self.world.input(Input::Silence { call: self.world.call(), silence });
    }

    fn take_over(&mut self) {
        self.world.replace_engine(|engine| configure(engine, &self.routing));
    }

    fn pass(&mut self, ms: u64) {
        for _ in 0..ms / STEP_MS {
            self.world.pass(STEP_MS);
            self.elapsed_ms += STEP_MS;
            self.respond();
        }
    }

    fn respond(&mut self) {
        while let sent @ [_, ..] = self.world.sent().as_slice() {
            for sent in sent {
                self.respond_to(sent);
                self.log.push((self.elapsed_ms, sent.clone()));
            }
        }
    }

    fn respond_to(&mut self, sent: &Sent) {
        let message = sent.message();
        let server = (0..3).find(|index| target(*index) == sent.to);
        let state = server.map_or(self.caller, |index| self.servers[usize::from(index)]);
        let is_in_dialog = message.to().tag.is_some();
        let status = match (state, message.method()) {
            (Is::Alive, Method::Invite) if message.status() == Some(200) => {
                return self.world.receive(caller(), request_from_caller("ACK", 1, &message, ""));
            }
            _ if !message.is_request() => return,
            (Is::Killed, Method::Options | Method::Invite) => {
                let branch = quoted_branch(&sent.bytes).unwrap().to_owned();
                return self.world.input(Input::Unreachable { branch });
            }
            (Is::Silent | Is::Killed, _) | (_, Method::Ack) | (Is::Deaf, Method::Options) => return,
            (Is::Busy, Method::Invite) => 486,
            (Is::Restarted, _) if is_in_dialog => 481,
            _ => 200,
        };
        let is_answer = *message.method() == Method::Invite && status == 200;
        let body = if is_answer { sdp(&sent.to.ip().to_string()) } else { String::new() };
        let bytes = response(&message, status, &body);
        // The fixture knows only two servers.
        let text = String::from_utf8_lossy(&bytes)
            .replace("<sip:bob@198.51.100.1:5060>", &format!("<sip:bob@{}>", sent.to));
        self.world.receive(sent.to, text);
    }

    /// Returns the requests with this method to a peer, without retransmissions.
    fn requests(&self, method: Method, to: SocketAddr) -> Vec<(u64, Message)> {
        let all = self.log.iter().filter(|(_, sent)| sent.to == to);
        let mut found: Vec<(u64, Message)> = Vec::new();
        for (at, message) in all.map(|(at, sent)| (*at, sent.message())) {
            let is_new = found.iter().all(|(_, known)| known.bytes() != message.bytes());
            if message.is_request() && *message.method() == method && is_new {
                found.push((at, message));
            }
        }
        found
    }

    fn first(&self, method: Method, to: SocketAddr) -> Option<u64> {
        self.requests(method, to).first().map(|(at, _)| *at)
    }

    fn assert_untouched(&self) {
        let is_harmless = |(_, sent): &(u64, Sent)| *sent.message().method() == Method::Options;
        let others: Vec<_> = self.log.iter().filter(|entry| !is_harmless(entry)).collect();
        assert!(others.is_empty() && self.world.state.cdrs.is_empty(), "{others:?}");
    }

    fn cdr(&self) -> &Cdr {
        self.world.state.cdrs.iter().find(|cdr| cdr.details.kind.is_none()).unwrap()
    }
}

#[test]
fn a_dead_carrier_with_direct_media_ends_its_call_and_is_priced_until_its_last_sign() {
    let mut farm = Farm::direct();
    farm.set(0, Is::Silent);
    farm.pass(120_000);
    assert!(farm.first(Method::Bye, caller()).is_some_and(|at| at > 28_000));
    let cdr = farm.cdr();
    assert_eq!(cdr.cause.reason, EndReason::CalleeGone);
    assert!(cdr.duration_ms <= 5_000, "{cdr:?}");
    let cost = cdr.rating.cost_period.clone().unwrap();
    assert!(cost.end.since(cost.start) > 30_000, "the cost is not dated back");
}

#[test]
fn a_payer_that_plays_dead_is_billed_until_the_bye() {
    let mut farm = Farm::direct();
    farm.caller = Is::Silent;
    farm.set(0, Is::Alive);
    farm.pass(120_000);
    let ended_at = farm.first(Method::Bye, target(0)).unwrap();
    assert_eq!(farm.cdr().cause.reason, EndReason::CallerGone);
    assert!(farm.cdr().duration_ms.abs_diff(5_000 + ended_at) <= STEP_MS, "{:?}", farm.cdr());
}

#[test]
fn a_relayed_call_ends_within_45_s_of_its_partys_death() {
    for state in [Is::Silent, Is::Killed, Is::Restarted] {
        let mut farm = Farm::relayed();
        farm.set(0, state);
        farm.pass(600);
        farm.falls_silent(LegId::Outbound(0));
        farm.pass(44_000);
        assert!(farm.first(Method::Bye, caller()).is_some(), "{state:?}");
        assert_eq!(farm.cdr().cause.reason, EndReason::CalleeGone);
        assert!(farm.cdr().duration_ms <= 5_100, "{state:?}: {:?}", farm.cdr());
    }
}

#[test]
fn a_trunk_that_has_restarted_between_two_probes_loses_its_calls_within_two_minutes() {
    let mut farm = Farm::direct();
    for id in 2..=9 {
        farm.call(&id.to_string());
    }
    farm.set(0, Is::Restarted);
    farm.pass(120_000);
    assert_eq!(farm.requests(Method::Bye, caller()).len(), 9);
}

#[test]
fn a_party_that_is_away_for_20_s_keeps_its_call() {
    for offset_ms in [0, 3_000, 6_000, 9_000] {
        let mut farm = Farm::relayed();
        farm.pass(offset_ms);
        farm.caller = Is::Silent;
        farm.set(0, Is::Alive);
        farm.falls_silent(LegId::Inbound);
        farm.pass(20_000);
        farm.caller = Is::Alive;
        farm.pass(120_000);
        farm.assert_untouched();
    }
}

#[test]
fn silence_and_ignored_options_alone_end_no_call() {
    for (state, rescues) in [(Is::Alive, true), (Is::Deaf, true), (Is::Deaf, false)] {
        let mut farm = Farm::with(routing_of(MediaMode::Relay, TrunkRole::Carrier, rescues), state);
        farm.set(0, state);
        farm.falls_silent(LegId::Outbound(0));
        farm.pass(180_000);
        farm.assert_untouched();
    }
}

#[test]
fn one_probe_serves_all_calls_of_a_peer_and_none_follows_the_last_call() {
    let mut farm = Farm::direct();
    farm.call("2");
    farm.call("3");
    farm.set(0, Is::Alive);
    farm.pass(20_000);
    assert_eq!(farm.requests(Method::Options, target(0)).len(), 2);
    for call in farm.world.state.calls.keys().copied().collect::<Vec<_>>() {
        farm.world.input(Input::HangUp { call });
    }
    farm.respond();
    farm.set(0, Is::Alive);
    farm.pass(60_000);
    assert_eq!(farm.log, []);
}

#[test]
fn a_trunk_that_is_found_dead_is_reported_for_new_calls() {
    let mut farm = Farm::direct();
    farm.set(0, Is::Silent);
    farm.pass(20_000);
    let is_dead =
        |event: &&Event| matches!(event, Event::Trunk(it) if it.result == InviteOutcome::Dead);
    assert_eq!(farm.world.events.iter().filter(is_dead).count(), 1);
}

#[test]
fn a_call_to_a_dead_member_is_connected_to_another_and_has_one_price() {
    for (state, limit_ms) in [(Is::Killed, 1_000), (Is::Silent, 5_000), (Is::Restarted, 2_000)] {
        let mut farm = Farm::rescuing();
        let former = farm.requests(Method::Invite, target(0)).remove(0).1;
        farm.set(0, state);
        farm.pass(600);
        farm.falls_silent(LegId::Outbound(0));
        farm.pass(60_000);
        let [(at, invite)] = farm.requests(Method::Invite, target(1)).try_into().unwrap();
        assert!(at <= limit_ms, "{state:?}: after {at} ms");
        assert_eq!(values(&invite, "X-Holdline-Rescue"), ["1"]);
        assert_eq!(values(&invite, "X-Holdline-Rescue-Call-ID"), [former.call_id()]);
        for message in [&former, &invite] {
            assert_eq!(values(message, "X-Custom"), ["kept, as \"it is\""]);
        }
        assert_eq!((invite.from().uri, invite.to().uri), (former.from().uri, former.to().uri));
        assert!(farm.first(Method::Bye, target(0)).is_some(), "it may only have been paused");
        assert_eq!(farm.first(Method::Bye, caller()), None);

        farm.world.input(Input::HangUp { call: farm.world.call() });
        farm.pass(1_000);
        assert!(farm.first(Method::Bye, target(1)).is_some());
        let cdrs = &farm.world.state.cdrs;
        let rescue =
            cdrs.iter().find(|cdr| cdr.details.kind == Some(TransferKind::Rescue)).unwrap();
        assert_eq!((cdrs.len(), farm.cdr().duration_ms), (2, 65_600));
        assert!(farm.cdr().rating.price.is_some_and(|price| price.0 > 0));
        assert!(rescue.rating.price.is_none_or(|price| price.0 == 0), "{rescue:?}");
        assert!(cdrs.iter().all(|cdr| cdr.rating.cost_period.is_some()), "each leg has its cost");
    }
}

#[test]
fn a_member_that_is_paused_for_3_s_keeps_its_call() {
    for offset_ms in (0..1_000).step_by(200) {
        let mut farm = Farm::rescuing();
        farm.pass(offset_ms);
        farm.set(0, Is::Silent);
        farm.pass(600);
        farm.falls_silent(LegId::Outbound(0));
        farm.pass(2_400);
        farm.servers[0] = Is::Alive;
        // It then reads what has waited in its socket.
        for (_, sent) in farm.log.clone() {
            farm.respond_to(&sent);
        }
        farm.pass(60_000);
        farm.assert_untouched();
    }
}

#[test]
fn a_call_is_rescued_at_most_twice_whichever_node_owns_it() {
    let mut farm = Farm::rescuing();
    for server in 0..2 {
        farm.set(server, Is::Killed);
        farm.pass(10_000);
        let next = target(server as u8 + 1);
        let [(_, invite)] = farm.requests(Method::Invite, next).try_into().unwrap();
        assert_eq!(values(&invite, "X-Holdline-Rescue"), [(server + 1).to_string()]);
        farm.take_over();
        farm.pass(5_000);
    }
    let [replaced] = &farm.world.state.cdrs[..] else { panic!("{:?}", farm.world.state.cdrs) };
    assert_eq!(replaced.cause.reason, EndReason::CalleeGone);
    farm.servers = [Is::Alive; 3];
    farm.set(2, Is::Killed);
    farm.pass(45_000);
    assert!((0..3).all(|index| farm.first(Method::Invite, target(index)).is_none()));
    assert_eq!(farm.cdr().cause.reason, EndReason::CalleeGone);
}

#[test]
fn a_caller_cannot_pose_as_a_rescue() {
    let (_, invite) = Farm::rescuing().requests(Method::Invite, target(0)).remove(0);
    assert!(!String::from_utf8_lossy(invite.bytes()).to_lowercase().contains("x-holdline"));
}

#[test]
fn attempts_that_fail_do_not_count_as_rescues() {
    let mut farm = Farm::rescuing();
    farm.servers = [Is::Killed; 3];
    farm.pass(10_000);
    farm.set(2, Is::Alive);
    farm.pass(45_000);
    let (_, invite) = farm.requests(Method::Invite, target(2)).remove(0);
    assert_eq!(values(&invite, "X-Holdline-Rescue"), ["1"]);
    assert_eq!(farm.first(Method::Bye, caller()), None);
}

#[test]
fn a_member_that_has_rejected_a_rescue_is_tried_last() {
    let mut farm = Farm::rescuing();
    farm.servers[1] = Is::Busy;
    farm.set(0, Is::Killed);
    farm.pass(45_000);
    assert_eq!([1, 2].map(|index| farm.requests(Method::Invite, target(index)).len()), [1, 1]);
    assert_eq!(farm.first(Method::Bye, caller()), None);
}

#[test]
fn a_silent_caller_is_dead_if_only_another_agent_at_its_address_responds() {
    let mut farm = Farm::relayed();
    farm.set(0, Is::Alive);
    farm.falls_silent(LegId::Inbound);
    let question = farm.world.expect_sent("OPTIONS > caller").message();
    let neighbor = SocketAddr::new(caller().ip(), 40_000);
    farm.world.receive(neighbor, response(&question, 481, ""));
    farm.pass(45_000);
    assert_eq!(farm.cdr().cause.reason, EndReason::CallerGone);
}

#[test]
fn a_drained_member_gets_no_rescue() {
    let routing = routing_with_drained(MediaMode::Relay, TrunkRole::Carrier, true, &[1, 2]);
    let mut farm = Farm::with(routing, Is::Alive);
    farm.set(0, Is::Killed);
    farm.pass(45_000);
    assert!((0..3).all(|index| farm.first(Method::Invite, target(index)).is_none()));
    assert_eq!(farm.cdr().cause.reason, EndReason::CalleeGone);
}

#[test]
fn a_call_ends_if_no_member_is_left() {
    let mut farm = Farm::rescuing();
    farm.servers = [Is::Killed; 3];
    farm.set(0, Is::Killed);
    farm.pass(45_000);
    assert!(farm.first(Method::Bye, caller()).is_some());
    assert_eq!(farm.cdr().cause.reason, EndReason::CalleeGone);
}

#[test]
fn a_rescue_is_not_sent_before_its_commit() {
    let mut farm = Farm::rescuing();
    farm.set(0, Is::Silent);
    farm.falls_silent(LegId::Outbound(0));
    farm.pass(1_000);
    farm.world.decide = Decide::Withhold;
    farm.pass(5_000);
    assert_eq!(farm.first(Method::Invite, target(1)), None);
    farm.world.decide = Decide::Commit;
    farm.world.commit_held();
    farm.pass(1_000);
    assert_eq!(farm.requests(Method::Invite, target(1)).len(), 1);
}

#[test]
fn a_dead_caller_is_not_rescued() {
    let mut farm = Farm::rescuing();
    farm.caller = Is::Killed;
    farm.set(0, Is::Alive);
    farm.falls_silent(LegId::Inbound);
    farm.pass(45_000);
    assert_eq!(farm.first(Method::Invite, target(1)), None);
    assert_eq!(farm.cdr().cause.reason, EndReason::CallerGone);
}
