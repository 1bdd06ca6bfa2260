//! Property test: once all trunks are healthy, each one is eventually usable on every node, whatever
//! its position, the policy, the probes and the traffic.

use std::num::NonZeroU16;

use holdline_sip::message::Message;
use rand::RngExt as _;

use super::*;
use crate::{
    CallOrigin, GroupMember, HashOver, NoNames, Policy, Route, Routing, Selector, Trunk,
    TrunkChoice, TrunkGroup, TrunkPolicy, TrunkRequest, WhenDown,
};

const POLICIES: [Policy; 8] = [
    Policy::InOrder,
    Policy::RoundRobin,
    Policy::Weighted,
    Policy::LeastCalls,
    Policy::LeastCost,
    Policy::BestQuality,
    Policy::LowestLatency,
    Policy::Hash(HashOver::CallId),
];

/// Nodes 0 and 1 share a PoP, and node 2 has its own.
const POPS: [&[u64]; 3] = [&[0, 1], &[0, 1], &[2]];

struct World {
    rng: SplitMix64,
    now: Millis,
    routing: Routing,
    nodes: Vec<(Trunks, Selector)>,
    reports: BTreeMap<NodeId, BTreeMap<Name, TrunkReport>>,
    /// The trunks that fail, and how.
    failing: BTreeMap<SocketAddr, InviteOutcome>,
}

fn local() -> SocketAddr {
    ([10, 0, 0, 1], 5060).into()
}

fn address(index: u8) -> SocketAddr {
    ([192, 0, 2, index + 1], 5060).into()
}

impl World {
    fn new(seed: u64) -> Self {
        let mut rng = SplitMix64::seed_from_u64(seed);
        let mut trunks = Vec::new();
        let mut members = Vec::new();
        let mut watched = Vec::new();
        for index in 0..rng.random_range(2..=5) {
            let name = Name::from(format!("t{index}"));
            let address = TrunkAddress::from(address(index));
            let transport = Transport::Udp;
            let is_probed = rng.random_ratio(1, 3);
            trunks.push(Trunk {
                name: name.clone(),
                tenant: "acme".into(),
                role: crate::TrunkRole::Carrier,
                address: address.clone(),
                transport,
                proxy: None,
                sources: Vec::new(),
                policy: TrunkPolicy::default(),
            });
            members.push(GroupMember {
                trunk: name.clone(),
                weight: NonZeroU16::new(rng.random_range(1..10)).unwrap(),
                priority: rng.random_range(1..3),
                cost: Some(rng.random_range(1..4)),
            });
            let sources = Vec::new();
            watched.push(WatchedTrunk {
                local: crate::TrunkLocal::default(),
                name,
                address,
                transport,
                sources,
                is_probed,
                unusable: None,
                tracking: Tracking::Gossiped,
            });
        }
        let policy = POLICIES[rng.random_range(0..POLICIES.len())];
        let when_down = if rng.random() { WhenDown::Try } else { WhenDown::Reject };
        let group =
            TrunkGroup { name: "g".into(), policy, members, when_down, ..TrunkGroup::default() };
        let route = Route { group: Some("g".into()), ..Route::default() };
        let nodes = (0..3).map(|id| {
            let health =
                Trunks::new(NodeId(id), TrunkOptions::default(), watched.clone(), rng.random());
            (health, Selector::new(rng.random()))
        });
        let nodes = nodes.collect();
        let routing = Routing::with_groups(trunks, vec![group], vec![route]).unwrap();
        let reports = BTreeMap::new();
        let failing = BTreeMap::new();
        Self { rng, now: Millis(1_000), routing, nodes, reports, failing }
    }

    fn feed(&mut self, node: usize, input: TrunkInput) {
        let (health, selector) = &mut self.nodes[node];
        health.handle(self.now, input);
        while let Some(output) = health.poll() {
            match output {
                TrunkOutput::Send { flow, bytes } if !self.failing.contains_key(&flow.peer) => {
                    let probe = Message::parse(bytes).unwrap();
                    let number =
                        ProbeId::from_branch(probe.top_via().branch.unwrap()).unwrap().number;
                    let from = flow.peer.ip();
                    health
                        .handle(self.now, TrunkInput::ProbeResponse { number, status: 200, from });
                }
                TrunkOutput::View(view) => selector.set_view(view),
                TrunkOutput::Report(trunk, report) => {
                    self.reports.entry(health.me).or_default().insert(trunk, report);
                }
                TrunkOutput::Send { .. } | TrunkOutput::Event(_) => {}
            }
        }
    }

    fn targets(&mut self, node: usize) -> Vec<holdline_model::Target> {
        let request = TrunkRequest {
            invite: None,
            uri: "sip:1@h",
            call_id: &self.rng.next_u64().to_string(),
            source: local().ip(),
            local: local(),
            is_emergency: false,
            origin: CallOrigin::default(),
        };
        let choice = self.nodes[node].1.choose(&self.routing, &NoNames, &request);
        if let TrunkChoice::Targets(targets) = choice { targets } else { Vec::new() }
    }

    /// Tries the targets until one works. Some calls are canceled before their outcome is known.
    fn call(&mut self, node: usize) {
        for target in self.targets(node) {
            self.nodes[node].0.view().attempted(&target.trunk);
            if self.rng.random_ratio(1, 10) {
                return;
            }
            let trunk = target.trunk;
            let peer = target.flow.peer;
            let tried_at = self.now;
            let result = self.failing.get(&peer).copied().unwrap_or(InviteOutcome::Progress);
            self.feed(
                node,
                TrunkInput::Outcome(CallOutcome { trunk, tried_at, peer, customer: None, result }),
            );
            if result == InviteOutcome::Progress {
                return;
            }
        }
    }

    fn run(&mut self, steps: u32, calls_per_step: u32) {
        for _ in 0..steps {
            self.now = self.now.plus_ms(5_000);
            for (node, pop) in POPS.into_iter().enumerate() {
                let pop_nodes: BTreeSet<_> = pop.iter().copied().map(NodeId).collect();
                let mut reports = self.reports.clone();
                reports.remove(&self.nodes[node].0.me);
                self.feed(node, TrunkInput::Addresses(vec![local()]));
                let probers = pop_nodes.clone();
                self.feed(
                    node,
                    TrunkInput::Cluster(ClusterReports { probers, reports, pop_nodes }),
                );
            }
            for _ in 0..calls_per_step {
                let node = self.rng.random_range(0..POPS.len());
                self.call(node);
            }
        }
    }
}

#[test]
fn once_all_trunks_are_healthy_each_one_is_eventually_usable() {
    let failures = [
        InviteOutcome::TimedOut,
        InviteOutcome::Failed { status: 503, retry_after_s: None },
        InviteOutcome::Failed { status: 503, retry_after_s: Some(3_600) },
    ];
    let mut outages = 0;
    for seed in 0..100 {
        let mut world = World::new(seed);
        let count = world.routing.trunks().len();
        for _ in 0..3 {
            world.failing.clear();
            for index in (0..).take(count) {
                if world.rng.random_ratio(3, 4) {
                    world.failing.insert(address(index), failures[world.rng.random_range(0..3)]);
                }
            }
            let steps = world.rng.random_range(1..20);
            world.run(steps, 10);
        }
        let is_up = |health: &Trunks| {
            health.view.trunks.values().all(|trunk| trunk.state == TrunkState::Up)
        };
        outages += u32::from(!is_up(&world.nodes[0].0));
        world.failing.clear();
        // Longer than the longest open period with its jitter, plus the half-open timeout.
        world.run(90, [0, 1, 3][usize::try_from(seed % 3).unwrap()]);
        for node in 0..POPS.len() {
            assert!(is_up(&world.nodes[node].0), "seed {seed}: {:?}", world.nodes[node].0.view);
            assert_eq!(world.targets(node).len(), count, "seed {seed}, node {node}");
        }
    }
    assert!(outages > 50, "only {outages} runs took a trunk down");
}
