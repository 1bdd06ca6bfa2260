//! Status records and an alarm table for the tests of health and alarms.

use std::cell::RefCell;
use std::time::Duration;

use holdline_apply::memory::MapState;
use holdline_apply::{LogPosition, apply};
use holdline_model::alarm::{Alarm, AlarmCommand, AlarmEvent, AlarmScope, AlarmTable};
use holdline_model::{
    ClusterId, Command, Format, Incarnation, Listener, Millis, Name, NodeId, NodeRecord, NodeRole,
    Reply, Roster, State as _, Transport,
};

use crate::health::rules::alerts::OpenAlerts;
use crate::health::status::{ClusterStatus, LocalStatus, MemberStatus, TrunkStatus};
use crate::raft_timing::{RoundTrip, TimerTuning};

/// 2026-11-23T00:00:00Z.
pub(crate) const START: Millis = Millis(1_795_392_000_000);

/// The replicated state of alarms, on the real state machine.
#[derive(Debug, Default)]
pub(crate) struct AlarmState(RefCell<MapState>);

impl AlarmState {
    pub(crate) fn apply(&self, command: AlarmCommand) -> Reply {
        let at = LogPosition { index: 1, position: 0 };
        let command = Command::Alarm(command.into());
        apply(&mut *self.0.borrow_mut(), at, &command, &mut Vec::new()).unwrap()
    }

    pub(crate) fn table(&self) -> AlarmTable {
        self.0.borrow_mut().keyed(&[]).unwrap().unwrap_or_default()
    }

    pub(crate) fn alerts(&self) -> OpenAlerts {
        let all = self.0.borrow_mut().scan_keyed::<Alarm>(&[], usize::MAX).unwrap();
        all.into_iter().map(|(_, alert)| (alert.finding.key.clone(), alert)).collect()
    }

    /// Returns the platform's events after sequence number `after`.
    pub(crate) fn events(&self, after: u64) -> Vec<AlarmEvent> {
        self.events_of(AlarmScope::Platform, after)
    }

    pub(crate) fn events_of(&self, scope: AlarmScope, after: u64) -> Vec<AlarmEvent> {
        let from = scope.event_key(after + 1);
        let all = self.0.borrow_mut().scan_keyed::<AlarmEvent>(&from, usize::MAX).unwrap();
        all.into_iter().map(|(_, event)| event).filter(|event| event.scope() == scope).collect()
    }
}

/// Returns the status of a healthy node.
pub(crate) fn local_status() -> LocalStatus {
    LocalStatus {
        node: NodeId(1),
        leader: Some(NodeId(1)),
        term: 3,
        formed: true,
        configured: true,
        founding_problems: Vec::new(),
        first_index: 0,
        takes_part: true,
        votes: true,
        safe: true,
        lease_held: true,
        is_ready: true,
        impairment: None,
        apply_lag: 0,
        applied_index: 4711,
        disk_free_bytes: Some(10 << 30),
        disk_min_free_bytes: 1 << 30,
        disk_protected: false,
        log_writable: true,
        cdrs_to_fetch: None,
        slots_owned: 2,
        slots_recovering: 0,
        slots_away: 0,
        is_failback_deferred: false,
        sip_open: true,
        names_looked_up: true,
        addresses_missing: 0,
        addresses_elsewhere: 0,
        draining: false,
        stopping: false,
    }
}

/// Returns the status of a healthy three-node cluster.
pub(crate) fn cluster_status() -> ClusterStatus {
    ClusterStatus {
        cluster: Name::from("test"),
        cluster_id: Some(ClusterId(77)),
        founding_problems: Vec::new(),
        format: Format::newest(),
        served_by: NodeId(1),
        leader: Some(NodeId(1)),
        term: 3,
        committed_index: 4711,
        applied_index: 4711,
        formed: true,
        configured: true,
        slots: 6,
        members: (1..=3).map(member).collect(),
        cdr_copies: holdline_raft::CdrCopies {
            ranges: vec![holdline_raft::RangeCopies {
                range: holdline_model::CdrRange::ALL,
                holders: (1..=3).map(NodeId).collect(),
                missing: [].into(),
                unknown: [].into(),
            }],
            awaited: Vec::new(),
        },
        lost_cdrs: Vec::new(),
        rejected_moves: None,
        roster: Roster::default(),
        round_trips: vec![RoundTrip { from: NodeId(1), to: NodeId(2), micros: 350 }],
        times: TimerTuning {
            fit: Duration::from_millis(25),
            adapt: true,
            configured_lease: Duration::from_millis(1_500),
        },
        changes: Vec::new(),
    }
}

/// Returns the status of a healthy cluster that was founded with one member.
pub(crate) fn single_node() -> ClusterStatus {
    let members = vec![member(1)];
    let cdr_copies = holdline_raft::CdrCopies {
        ranges: vec![holdline_raft::RangeCopies {
            range: holdline_model::CdrRange::ALL,
            holders: [NodeId(1)].into(),
            missing: [].into(),
            unknown: [].into(),
        }],
        awaited: Vec::new(),
    };
    ClusterStatus { slots: 2, members, cdr_copies, round_trips: Vec::new(), ..cluster_status() }
}

/// Returns a healthy cluster with one voter per letter, in the PoP of that name. A capital letter is
/// a witness.
pub(crate) fn in_pops(pops: &str) -> ClusterStatus {
    let members = pops.chars().zip(1..).map(|(letter, id)| {
        let member = member(id);
        let pop = Name::from(letter.to_ascii_lowercase().to_string());
        let mut record = NodeRecord { pop: pop.clone(), ..member.record.clone().unwrap() };
        if letter.is_uppercase() {
            record.role = NodeRole::Witness;
            record.sip = Vec::new();
        }
        MemberStatus { pop, role: record.role, record: Some(record), ..member }
    });
    ClusterStatus { members: members.collect(), ..cluster_status() }
}

fn member(id: u8) -> MemberStatus {
    let address = |port: u16| std::net::SocketAddr::from(([127, 0, 0, 10 + id], port));
    let record = NodeRecord {
        node: NodeId(id.into()),
        incarnation: Incarnation(7),
        pop: Name::from("fra"),
        sip: vec![address(5060)],
        former_sip: Vec::new(),
        rpc: address(7060).into(),
        admin: address(8060),
        version: "0.1.0".to_owned(),
        up_at: START,
        draining: false,
        listeners: vec![Listener::new(Transport::Udp, address(5060))],
        address_scope: holdline_model::AddressScope::Pop,
        failed: false,
        gossip: address(7060),
        role: NodeRole::Full,
        removed: None,
    };
    MemberStatus {
        node: record.node,
        pop: record.pop.clone(),
        voter: true,
        role: record.role,
        rpc: record.rpc.clone(),
        safe: true,
        alive: true,
        record: Some(record),
        reads: Some(Format::newest()),
        log_lag: Some(0),
        slots_owned: 2,
        slots_preferred: 2,
        calls: if id == 3 { 1 } else { 2 },
        calls_at_address: crate::CallsAtAddress::default(),
        ringing: 0,
        lost: None,
        impairment: None,
    }
}

/// Returns the status of a trunk that has not been checked yet.
pub(crate) fn trunk(name: &str) -> TrunkStatus {
    TrunkStatus {
        name: Name::from(name),
        tenant: Name::from("default"),
        role: holdline_routing::TrunkRole::Carrier,
        address: "127.0.0.1:5070".to_owned(),
        resolves_to: None,
        is_probed: true,
        health: None,
        disabled: None,
        disabled_since: None,
        registrations: Vec::new(),
    }
}
