//! The assignment of the relay's ports.

use std::assert_matches;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::sync::Arc;

use holdline_limit::{LimitRecord, LimitTable, TableChange};
use holdline_model::limit::LimitReason;
use holdline_model::media::{CallMedia, FormerRelay, UNASSIGNED_PORT};
use holdline_model::{
    CallChange, CallId, Command, EndReason, Fail, HangupBy, LegId, NodeId, Phase, Rejection, Reply,
    SlotId,
};

use super::{Cluster, admit, call_command, node_up};

/// A cluster whose calls are numbered, and are spread over the slots of all three nodes.
struct World {
    cluster: Cluster,
    range: RangeInclusive<u16>,
    disk: BTreeMap<LimitRecord, TableChange>,
    calls: u16,
}

fn id(number: u16) -> CallId {
    CallId { slot: SlotId(number % 6), nonce: number.into() }
}

/// Returns the media of a new audio call at the address of a node.
fn at(node: u8, tenant: &str) -> CallMedia {
    let mut media = super::media::media(&[LegId::Inbound, LegId::Outbound(0)]);
    media.anchor = SocketAddr::from(([127, 0, 0, 10 + node], 5060));
    media.tenant = tenant.into();
    for leg in &mut media.legs {
        leg.address = media.anchor.ip();
    }
    media
}

impl World {
    fn with_pairs(pairs: u16) -> Self {
        let range = 20_000..=19_999 + 2 * pairs;
        Self { cluster: Cluster::new(), range, disk: BTreeMap::new(), calls: 0 }
    }

    fn command(&self, number: u16, change: CallChange, media: CallMedia) -> Command {
        let step = self.cluster.state.calls.get(&id(number)).map_or(1, |call| call.step.0 + 1);
        let mut command = call_command(id(number), 1, step, 2_000, change);
        if let Command::Call(command) = &mut command {
            command.ports = media.lacks_ports().then(|| self.range.clone());
            command.media = Some(Arc::new(media));
        }
        command
    }

    fn admission(&mut self, media: CallMedia, is_emergency: bool) -> Command {
        let number = self.calls;
        self.calls += 1;
        let mut change = admit();
        if let CallChange::Admit(admit) = &mut change {
            admit.call_id = format!("call-{number}");
            admit.branch = format!("z9hG4bK{number}");
            admit.demand.is_emergency = is_emergency;
        }
        self.command(number, change, media)
    }

    /// Returns the number of a new call, if it is admitted with ports.
    fn dial(&mut self, media: CallMedia, is_emergency: bool) -> Option<u16> {
        let command = self.admission(media, is_emergency);
        matches!(self.cluster.run(&command), Reply::Granted(grant) if grant.media.is_some())
            .then_some(self.calls - 1)
    }

    /// Dials until a call gets no ports. Returns the numbers of the others.
    fn fill(&mut self, media: &CallMedia, is_emergency: bool) -> Vec<u16> {
        std::iter::from_fn(|| self.dial(media.clone(), is_emergency)).collect()
    }

    fn change(&mut self, number: u16, media: CallMedia) -> Reply {
        let command = self.command(number, CallChange::Media, media);
        self.cluster.run(&command)
    }

    fn end(&mut self, number: u16) {
        let fail = Fail::new(0, HangupBy::Switch, EndReason::NoRoute.cause(404));
        let step = self.cluster.state.calls[&id(number)].step.0 + 1;
        let command = call_command(id(number), 1, step, 3_000, CallChange::Fail(Box::new(fail)));
        assert_matches!(self.cluster.run(&command), Reply::Ended(_));
    }

    fn media(&self, number: u16) -> CallMedia {
        self.cluster.state.calls[&id(number)].media.as_deref().unwrap().clone()
    }

    fn ports(&self, number: u16) -> Vec<u16> {
        self.media(number).sockets().map(|socket| socket.port()).collect()
    }

    /// Returns the sockets of all active calls, after checking that none is used twice.
    fn sockets(&self) -> BTreeSet<SocketAddr> {
        let active = self.cluster.state.calls.values().filter(|call| call.phase != Phase::Finished);
        let mut all = BTreeSet::new();
        for socket in active.filter_map(|call| call.media.as_deref()).flat_map(CallMedia::sockets) {
            assert!(all.insert(socket), "{socket} is used twice");
        }
        all
    }

    /// Rebuilds the limits from what is stored, as a restart or a snapshot does.
    fn restart(&mut self) {
        let state = &mut self.cluster.state;
        for (record, change) in state.limits.take_changes() {
            match change {
                Some(change) => self.disk.insert(record, change),
                None => self.disk.remove(&record),
            };
        }
        state.limits = LimitTable::restore(self.disk.values().cloned()).unwrap();
        for record in state.calls.values() {
            state.limits.restore_call(record);
        }
    }
}

/// Returns the media with which a call leaves its anchor for that of `node`.
fn moved(media: &CallMedia, node: u8, is_planned: bool) -> CallMedia {
    let former = FormerRelay { anchor: media.anchor, legs: media.legs.clone() };
    CallMedia { moves: 1, former: is_planned.then(|| Box::new(former)), ..at(node, &media.tenant) }
}

#[test]
fn each_of_three_addresses_uses_its_whole_range_whichever_node_owns_the_calls() {
    let mut world = World::with_pairs(64);
    for node in 1..=3 {
        assert_eq!(world.fill(&at(node, "default"), false).len(), 28, "an eighth is the reserve");
        world.restart();
        assert_eq!(world.fill(&at(node, "default"), true).len(), 4);
    }
    let range_of = |node: u8| {
        let ports = (20_000_u16..20_128).step_by(2);
        ports.map(move |port| SocketAddr::from(([127, 0, 0, 10 + node], port)))
    };
    assert_eq!(world.sockets(), (1..=3).flat_map(range_of).collect::<BTreeSet<_>>());
}

#[test]
fn a_tenant_gets_two_thirds_of_each_address_and_gets_back_what_it_frees() {
    let mut world = World::with_pairs(64);
    let calls = world.fill(&at(1, "acme"), false);
    assert_eq!(calls.len(), 19);
    assert_eq!(world.fill(&at(2, "acme"), false).len(), 19);
    world.restart();
    world.end(calls[0]);
    assert_eq!(world.fill(&at(1, "acme"), false).len(), 1);
    assert_eq!(world.fill(&at(1, "other"), false).len(), 6);
}

#[test]
fn the_pair_that_has_been_idle_for_longest_is_assigned_even_after_a_restart() {
    for restarts in [false, true] {
        let mut world = World::with_pairs(8);
        let calls = [(); 3].map(|()| world.dial(at(1, "default"), true).unwrap());
        [calls[2], calls[0]].into_iter().for_each(|call| world.end(call));
        if restarts {
            world.restart();
        }
        let next = world.fill(&at(1, "default"), true);
        let ports: Vec<u16> = next.into_iter().flat_map(|call| world.ports(call)).collect();
        assert_eq!(ports, [20_012, 20_014, 20_008, 20_010, 20_000, 20_002]);
    }
}

#[test]
fn a_copy_of_an_admission_gets_the_same_ports_or_the_same_rejection() {
    let mut world = World::with_pairs(2);
    let [first, second] = [(); 2].map(|()| world.admission(at(1, "acme"), false));
    let granted = world.cluster.run(&first);
    assert_matches!(&granted, Reply::Granted(grant) if grant.media.is_some());
    assert_eq!(world.cluster.run(&first), granted);
    let rejected = world.cluster.run(&second);
    assert_matches!(&rejected, Reply::Limited(why) if why.shortage == LimitReason::MediaPorts);
    world.end(0);
    assert_eq!(world.cluster.run(&second), rejected, "its proposer has forgotten the call");
    assert_eq!(world.sockets(), BTreeSet::new());
}

#[test]
fn the_calls_of_a_lost_address_all_move_to_one_regardless_of_reserve_and_quota() {
    let mut world = World::with_pairs(2_048);
    let mut calls = world.fill(&at(1, "acme"), false);
    calls.extend(world.fill(&at(2, "acme"), false));
    for call in &calls[..1_024] {
        let media = moved(&world.media(*call), 3, false);
        world.change(*call, media);
        assert_eq!(world.ports(*call).len(), 2);
    }
    assert_eq!(world.sockets().len(), 2 * calls.len());
    assert!(!world.fill(&at(1, "acme"), false).is_empty(), "the old ports are free");
}

#[test]
fn a_planned_move_keeps_the_old_ports_and_is_given_up_without_new_ones() {
    let mut world = World::with_pairs(3);
    let [first, second] = [1, 2].map(|node| world.dial(at(node, "acme"), false).unwrap());
    let media = moved(&world.media(first), 3, true);
    world.change(first, media);
    assert_eq!(world.ports(first).len(), 4);
    assert_eq!(world.dial(at(1, "acme"), false), None);

    let before = world.media(second);
    world.change(second, moved(&before, 3, true));
    assert_eq!(world.media(second), CallMedia { is_pinned: true, ..before });
}

#[test]
fn a_further_stream_gets_ports_on_both_legs_or_on_none() {
    for (pairs, expected) in [(3, 2), (4, 4)] {
        let mut world = World::with_pairs(pairs);
        let call = world.dial(at(1, "acme"), false).unwrap();
        let mut media = world.media(call);
        media.legs.iter_mut().for_each(|leg| leg.ports.push(UNASSIGNED_PORT));
        let Reply::Granted(grant) = world.change(call, media) else { panic!("it was not granted") };
        assert_eq!(grant.media.as_deref(), Some(&world.media(call)));
        assert_eq!(world.sockets().len(), expected);
    }
}

#[test]
fn an_emergency_call_keeps_its_direct_media_while_there_are_too_few_ports() {
    let mut world = World::with_pairs(3);
    let other = world.dial(at(1, "acme"), false).unwrap();
    assert_eq!(world.dial(at(1, "acme"), true), None);
    let emergency = other + 1;
    assert_eq!(world.change(emergency, at(1, "acme")), Reply::Done);
    assert_eq!(world.cluster.state.calls[&id(emergency)].media, None);
    world.end(other);
    world.change(emergency, at(1, "acme"));
    assert_eq!(world.ports(emergency).len(), 2);
}

#[test]
fn a_command_cannot_choose_a_port() {
    let mut world = World::with_pairs(8);
    let [first, second] = [(); 2].map(|()| world.dial(at(1, "acme"), false).unwrap());
    let taken = world.media(first);
    let rejected = Reply::Rejected(Rejection::OutOfBounds { what: "media port".to_owned() });
    assert_eq!(world.change(second, taken.clone()), rejected);
    let admission = world.admission(taken, false);
    assert_eq!(world.cluster.run(&admission), rejected);
}

#[test]
fn calls_keep_their_ports_when_the_range_changes() {
    let mut world = World::with_pairs(4);
    let old = world.fill(&at(1, "default"), true);
    world.range = 20_003..=20_012;
    assert_eq!(world.fill(&at(1, "default"), true).len(), 1);
    old.into_iter().for_each(|call| world.end(call));
    assert_eq!(world.fill(&at(1, "default"), true).len(), 1);
    let ports: Vec<u16> = world.sockets().iter().map(SocketAddr::port).collect();
    assert_eq!(ports, [20_004, 20_006, 20_008, 20_010]);
}

#[test]
fn an_address_without_calls_is_forgotten_when_a_node_starts() {
    let mut world = World::with_pairs(8);
    let calls = [1, 2, 2].map(|node| world.dial(at(node, "acme"), false).unwrap());
    calls[..2].iter().for_each(|call| world.end(*call));
    let stored = |world: &mut World| {
        world.restart();
        world.disk.keys().filter(|record| matches!(record, LimitRecord::Port(_))).count()
    };
    assert_eq!(stored(&mut world), 4);
    world.cluster.run(&node_up(NodeId(1), 2));
    assert_eq!(stored(&mut world), 2);
}

#[test]
fn a_rejection_tells_the_share_of_a_tenant_from_an_exhausted_range() {
    use holdline_model::media::{PORT_RANGE_LIMIT, PORT_SHARE_LIMIT};
    let mut world = World::with_pairs(64);
    for (tenant, limit) in [("acme", PORT_SHARE_LIMIT), ("default", PORT_RANGE_LIMIT)] {
        world.fill(&at(1, tenant), false);
        let command = world.admission(at(1, "acme"), false);
        let reply = world.cluster.run(&command);
        assert_matches!(&reply, Reply::Limited(why) if why.class.as_str() == limit);
    }
}
