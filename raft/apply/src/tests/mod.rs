//! Tests of `apply` on in-memory tables.

mod access;
mod balance;
mod bounded;
mod call_keys;
mod calls;
mod cdrs;
mod conferences;
mod config;
mod customers;
mod deck;
mod deliveries;
mod events;
mod fencing;
mod growth;
mod joining;
mod media;
mod members;
mod number;
mod outages;
mod ports;
mod properties;
mod proposals;
mod recordings;
mod registrar;
mod rejected;
mod replica_checks;
mod session;
mod slots;
mod tenants;
mod trunks;
mod user_imports;

use bytes::Bytes;
use holdline_model::{
    Admit, CallChange, CallCommand, CallId, ClusterId, Command, Epoch, Flow, FormCluster,
    Incarnation, Millis, Name, NodeId, NodeUp, Reply, SlotId, Step, Target,
};

use crate::memory::MapState;
use crate::{Action, LogPosition, apply, expire_tombstones};

const CALL: CallId = CallId { slot: SlotId(0), nonce: 0xabc };

/// A cluster of three nodes and six slots, formed at time 1,000.
struct Cluster {
    state: MapState,
    index: u64,
    actions: Vec<Action>,
}

impl Cluster {
    fn new() -> Self {
        let mut cluster = Self { state: MapState::default(), index: 0, actions: Vec::new() };
        let members = vec![NodeId(1), NodeId(2), NodeId(3)];
        for node in &members {
            cluster.run(&node_up(*node, 1));
        }
        let form = FormCluster {
            identifier_key: holdline_model::IdentifierKey::new([7; 16]),
            cluster: ClusterId(7),
            slots: 6,
            members,
            at: Millis(1_000),
        };
        assert_eq!(cluster.run(&Command::FormCluster(form)), Reply::Done);
        cluster.actions.clear();
        cluster
    }

    fn run(&mut self, command: &Command) -> Reply {
        self.index += 1;
        let position = LogPosition { index: self.index, position: 0 };
        apply(&mut self.state, position, command, &mut self.actions).expect("maps do not fail")
    }

    /// Removes the tombstones that have expired by `now`, and returns their number.
    fn expire(&mut self, now: u64) -> usize {
        expire_tombstones(&mut self.state, Millis(now)).expect("maps do not fail")
    }

    fn call(&mut self, epoch: u64, step: u32, at: u64, change: CallChange) -> Reply {
        self.run(&call_command(CALL, epoch, step, at, change))
    }
}

fn call_command(call: CallId, epoch: u64, step: u32, at: u64, change: CallChange) -> Command {
    Command::Call(CallCommand {
        call,
        epoch: Epoch(epoch),
        step: Step(step),
        at: Millis(at),
        waited_ms: 0,
        change,
        attempts: None,
        media: None,
        ports: None,
        closing: holdline_model::Closing::default(),
    })
}

fn node_up(node: NodeId, incarnation: u64) -> Command {
    Command::NodeUp(Box::new(NodeUp {
        node,
        incarnation: Incarnation(incarnation),
        pop: Name::from("pop-a"),
        sip: vec![format!("127.0.0.1{}:5060", node.0).parse().expect("an address")],
        rpc: "127.0.0.1:7060".parse().expect("an address"),
        admin: "127.0.0.1:8060".parse().expect("an address"),
        version: "0.1.0".to_owned(),
        at: Millis(900),
        listeners: Vec::new(),
        address_scope: holdline_model::AddressScope::Pop,
        gossip: "127.0.0.1:7060".parse().expect("an address"),
        role: holdline_model::NodeRole::Full,
    }))
}

pub(super) fn flow(peer: &str) -> Flow {
    let address = |text: &str| text.parse().expect("an address");
    Flow::udp(address("127.0.0.11:5060"), address(peer))
}

fn admit() -> CallChange {
    CallChange::Admit(Box::new(Admit {
        tenant: Name::from("acme"),
        trunk: Name::from("in"),
        from: "sip:alice@127.0.0.31".to_owned(),
        to: "sip:+1415@127.0.0.11".to_owned(),
        call_id: "caller-call-id".to_owned(),
        from_tag: "a1".to_owned(),
        branch: "z9hG4bKx".to_owned(),
        invite: Bytes::from_static(b"INVITE ..."),
        targets: vec![target("out-1"), target("out-2")],
        answer_by: Millis(60_000),
        ..Admit::blank(flow("127.0.0.31:5060"))
    }))
}

fn target(trunk: &str) -> Target {
    Target::new(trunk.into(), flow("127.0.0.21:5080"), "sip:+1415@127.0.0.21:5080".to_owned())
}
