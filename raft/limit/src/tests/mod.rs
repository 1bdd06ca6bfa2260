//! Exact input and output tests on virtual time, and property tests with random trees, traffic and
//! takeovers.

mod concurrent;
mod leases;
mod properties;
mod replay;
mod settings;
mod trees;

use std::net::IpAddr;

use holdline_model::limit::{
    Borrow, ClassConfig, ConcurrentConfig, Demand, LimitAction, LimitConfig, LimitRejection,
    LimitRequest, LimitVerdict, Match, Operation, PerKeyConfig, Rate, Tokens,
};
use holdline_model::{
    Admit, CallId, CallRecord, Epoch, Flow, Millis, NodeId, SlotId, Step, Target,
};

use crate::LimitTable;

/// The initial timestamp on the nodes' clocks.
const START: u64 = 1_700_000_000_000;

/// Returns a class with only a rate and a burst.
fn class(name: &str, parent: Option<&str>, assured: u64, burst: u64) -> ClassConfig {
    ClassConfig {
        name: name.into(),
        parent: parent.map(Into::into),
        matches: Match::default(),
        assured: Rate::per_second(assured),
        burst: Tokens::whole(burst),
        ceiling: None,
        ceiling_burst: None,
        debt: Tokens(0),
        borrow: Borrow::Parent,
        priority: 0,
        weight: 1,
        action: LimitAction::Reject,
        status: None,
        max_wait_ms: 0,
        mark: None,
    }
}

/// Returns a class that matches the tenant of the same name.
fn tenant(name: &str, parent: &str, assured: u64, burst: u64) -> ClassConfig {
    let matches = Match { tenant: vec![name.into()], ..Match::default() };
    ClassConfig { matches, ..class(name, Some(parent), assured, burst) }
}

fn config(classes: Vec<ClassConfig>) -> LimitConfig {
    LimitConfig { class: classes, ..LimitConfig::default() }
}

/// A limit table with a virtual clock.
struct World {
    table: LimitTable,
    now: u64,
    node: NodeId,
    calls: u64,
}

impl World {
    fn new(config: &LimitConfig) -> Self {
        let mut world =
            Self { table: LimitTable::default(), now: START, node: NodeId(1), calls: 0 };
        world.table.set(config, Millis(START)).expect("the configuration is valid");
        world.table.tick(world.node, Millis(START));
        world
    }

    fn pass(&mut self, ms: u64) {
        self.now += ms;
        self.table.tick(self.node, Millis(self.now));
    }

    fn send(&mut self, tenant: &str) -> LimitVerdict {
        self.request_from(tenant, "192.0.2.1", "100")
    }

    fn request_from(&mut self, tenant: &str, source: &str, called: &str) -> LimitVerdict {
        let source: IpAddr = source.parse().expect("an address");
        let request = LimitRequest {
            operation: Operation::Invite,
            pop: "fra",
            tenant,
            trunk: "pbx",
            source,
            caller: "200",
            called,
        };
        self.table.admit_request(self.node, Millis(self.now), &request)
    }

    /// Returns how many of `count` requests are admitted.
    fn admitted(&mut self, tenant: &str, count: usize) -> usize {
        (0..count).filter(|_| is_admitted(&self.send(tenant))).count()
    }

    /// Sends a request that must be rejected, and returns the rejection.
    fn rejection(&mut self, tenant: &str) -> LimitRejection {
        match self.send(tenant) {
            LimitVerdict::Rejected(rejection) => rejection,
            LimitVerdict::Admitted(permit) => panic!("admitted: {permit:?}"),
        }
    }

    fn invite(&mut self, targets: &[&str]) -> (CallId, Admit) {
        self.calls += 1;
        (CallId { slot: SlotId(0), nonce: self.calls }, invite(self.calls, targets))
    }

    fn admit(&mut self, call: CallId, admit: &Admit) -> LimitVerdict {
        let verdict = self.table.admit(self.node, Millis(self.now), call, admit);
        if let LimitVerdict::Admitted(permit) = &verdict {
            let mut record = CallRecord::admitted(call, Step(1), Epoch(1), Millis(self.now), admit);
            record.set_permit(permit);
            self.table.track_call(&record);
        }
        verdict
    }
}

fn is_admitted(verdict: &LimitVerdict) -> bool {
    matches!(verdict, LimitVerdict::Admitted(_))
}

fn invite(number: u64, targets: &[&str]) -> Admit {
    let address = "192.0.2.1:5060".parse().expect("an address");
    let flow = Flow::udp(address, address);
    let target = |trunk: &&str| Target::new((*trunk).into(), flow, String::new());
    Admit {
        tenant: "acme".into(),
        trunk: "pbx".into(),
        call_id: format!("call-{number}"),
        branch: format!("z9hG4bK{number}"),
        targets: targets.iter().map(target).collect(),
        demand: Demand {
            pop: "fra".into(),
            caller: "200".to_owned(),
            called: "100".to_owned(),
            ..Demand::default()
        },
        ..Admit::blank(flow)
    }
}

fn per_key(
    name: &str,
    by: holdline_model::limit::Dimension,
    rate: u64,
    burst: u64,
) -> PerKeyConfig {
    PerKeyConfig {
        name: name.into(),
        matches: Match::default(),
        by,
        rate: Rate::per_second(rate),
        burst: Tokens::whole(burst),
        debt: Tokens(0),
        action: LimitAction::Reject,
        status: None,
        mark: None,
    }
}

fn concurrent(
    name: &str,
    by: Option<holdline_model::limit::Dimension>,
    calls: u32,
) -> ConcurrentConfig {
    ConcurrentConfig { name: name.into(), matches: Match::default(), by, calls, status: None }
}
