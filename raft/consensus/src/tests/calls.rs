//! Commands for the tests: forming the cluster, admitting and failing calls.

use std::net::SocketAddr;

use bytes::Bytes;
use holdline_model::{
    AddressScope, Admit, CallChange, CallCommand, CallId, ClusterId, Command, Disposition,
    EndReason, Epoch, Fail, Flow, FormCluster, HangupBy, Incarnation, Millis, NodeId, NodeRole,
    NodeUp, SlotId, Step,
};

pub(super) const CLUSTER: ClusterId = ClusterId(77);
pub(super) const SLOTS: u16 = 8;

pub(super) fn form(members: impl IntoIterator<Item = NodeId>) -> Command {
    let members = members.into_iter().collect();
    Command::FormCluster(FormCluster {
        identifier_key: holdline_model::IdentifierKey::new([7; 16]),
        cluster: CLUSTER,
        slots: SLOTS,
        members,
        at: Millis(1),
    })
}

pub(super) fn node_up(node: NodeId, incarnation: Incarnation) -> Command {
    let address = SocketAddr::from(([127, 0, 0, 1], 7060));
    Command::NodeUp(Box::new(NodeUp {
        node,
        incarnation,
        pop: "test".into(),
        sip: Vec::new(),
        address_scope: AddressScope::Pop,
        rpc: address.into(),
        admin: address,
        version: "0.1.0".to_owned(),
        at: Millis(1),
        listeners: Vec::new(),
        gossip: address,
        role: NodeRole::Full,
    }))
}

/// Returns the ID of call `number`. Calls are assigned to slots round-robin.
pub(super) fn call(number: u64) -> CallId {
    CallId { slot: SlotId(u16::try_from(number % u64::from(SLOTS)).unwrap()), nonce: number }
}

pub(super) fn admit(number: u64) -> Command {
    let address = SocketAddr::from(([127, 0, 0, 1], 5060));
    let admit = Admit {
        call_id: format!("c{number}"),
        invite: Bytes::from_static(&[b'i'; 600]),
        ..Admit::blank(Flow::udp(address, address))
    };
    change(number, 1, CallChange::Admit(Box::new(admit)))
}

pub(super) fn fail(number: u64) -> Command {
    let fail = Fail {
        attempt: 0,
        by: HangupBy::Callee,
        cause: EndReason::Busy.cause_with(486, "Busy Here"),
        disposition: Disposition::Busy,
        response: Bytes::new(),
        late_answer: None,
        late_fork: None,
        q850: None,
    };
    change(number, 2, CallChange::Fail(Box::new(fail)))
}

fn change(number: u64, step: u32, change: CallChange) -> Command {
    // The first owner of a slot has epoch 1.
    let call = call(number);
    let epoch = Epoch(1);
    let step = Step(step);
    Command::Call(CallCommand {
        call,
        epoch,
        step,
        // The nodes' clocks stand at 1,000,000, so no tombstone expires.
        at: Millis(1_000_000 + number),
        waited_ms: 0,
        change,
        attempts: None,
        media: None,
        ports: None,
        closing: holdline_model::Closing::default(),
    })
}
