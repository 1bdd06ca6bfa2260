//! Tests of [`Trunks`] on virtual time.

use std::assert_matches;

use holdline_sip::message::{Message, Method};

use super::*;

const ME: NodeId = NodeId(1);
const NEIGHBOUR: NodeId = NodeId(2);

struct Bench {
    trunks: Trunks,
    now: Millis,
    view: Arc<TrunksView>,
    reports: Vec<(Name, TrunkReport)>,
    sent: Vec<(SocketAddr, SocketAddr, Message)>,
    events: Vec<TrunkEvent>,
}

fn local() -> SocketAddr {
    ([10, 0, 0, 1], 5060).into()
}

fn carrier() -> SocketAddr {
    ([192, 0, 2, 7], 5060).into()
}

impl Bench {
    /// Creates a probed trunk `a` and an unprobed trunk `b`, with this node alone in its PoP.
    fn new() -> Self {
        let watched = |name: &str, is_probed| WatchedTrunk {
            local: crate::TrunkLocal::default(),
            name: name.into(),
            address: carrier().into(),
            transport: Transport::Udp,
            sources: vec!["192.0.2.64/28".parse().unwrap()],
            is_probed,
            unusable: None,
            tracking: Tracking::Gossiped,
        };
        let trunks = vec![watched("a", true), watched("b", false)];
        let mut bench = Self {
            trunks: Trunks::new(ME, TrunkOptions::default(), trunks, [5; 32]),
            now: Millis(100_000),
            view: Arc::default(),
            reports: Vec::new(),
            sent: Vec::new(),
            events: Vec::new(),
        };
        bench.feed(TrunkInput::Addresses(vec![([0, 0, 0, 0, 0, 0, 0, 1], 5060).into(), local()]));
        bench.feed(TrunkInput::Cluster(ClusterReports {
            probers: [ME].into(),
            ..ClusterReports::default()
        }));
        bench
    }

    fn feed(&mut self, input: TrunkInput) {
        self.trunks.handle(self.now, input);
        while let Some(output) = self.trunks.poll() {
            match output {
                TrunkOutput::Send { flow, bytes } => {
                    self.sent.push((flow.local, flow.peer, Message::parse(bytes).unwrap()));
                }
                TrunkOutput::View(view) => self.view = view,
                TrunkOutput::Report(trunk, report) => self.reports.push((trunk, report)),
                TrunkOutput::Event(event) => self.events.push(event),
            }
        }
    }

    /// Advances time, firing each timer in order.
    fn pass(&mut self, ms: u64) {
        let end = self.now.plus_ms(ms);
        while let Some(due) = self.trunks.next_timer().filter(|due| *due <= end) {
            self.now = due.max(self.now);
            self.feed(TrunkInput::Tick);
        }
        self.now = end;
        self.feed(TrunkInput::Tick);
    }

    fn outcome(&mut self, result: InviteOutcome) {
        let trunk = "b".into();
        let tried_at = self.now;
        self.feed(TrunkInput::Outcome(CallOutcome {
            trunk,
            tried_at,
            peer: carrier(),
            customer: None,
            result,
        }));
    }

    fn respond(&mut self, status: u16) {
        self.respond_from(carrier().ip(), status);
    }

    fn respond_from(&mut self, from: IpAddr, status: u16) {
        let (_, _, message) = self.sent.last().unwrap();
        let id = ProbeId::from_branch(message.top_via().branch.unwrap()).unwrap();
        self.feed(TrunkInput::ProbeResponse { number: id.number, status, from });
    }

    fn health(&self, trunk: &str) -> &TrunkHealth {
        &self.view.trunks[&Name::from(trunk)]
    }
}

fn report(reachability: Reachability, open_until: Option<Millis>) -> TrunkReport {
    TrunkReport { reachability, open_until, latency_ms: Some(33), calls: 4, is_unusable: false }
}

/// Returns an input in which a node of this PoP sends `report` for both trunks.
fn neighbour_reports(probers: &[NodeId], report: TrunkReport) -> TrunkInput {
    let reports = ["a", "b"].map(|trunk| (trunk.into(), report));
    TrunkInput::Cluster(ClusterReports {
        probers: probers.iter().copied().collect(),
        reports: [(NEIGHBOUR, reports.into())].into(),
        pop_nodes: [ME, NEIGHBOUR].into(),
    })
}

#[test]
fn a_probe_is_an_options_request_from_a_local_address_of_the_same_family() {
    let mut bench = Bench::new();
    bench.pass(2_000);
    let (from, to, message) = bench.sent.first().unwrap();
    assert_eq!((*from, *to), (local(), carrier()));
    assert_eq!(message.method(), &Method::Options);
    assert_eq!(message.request_uri(), Some("sip:192.0.2.7:5060"));
    assert_eq!(message.max_forwards(), Some(70));
    assert!(message.to().tag.is_none() && message.from().tag.is_some());
}

#[test]
fn only_probed_trunks_are_probed_and_their_latency_is_measured() {
    let mut bench = Bench::new();
    bench.pass(2_000);
    let sent = bench.sent.len();
    bench.respond(200);
    bench.pass(1_000);
    assert_eq!(bench.sent.len(), sent, "no retransmission, and no probe of the other trunk");
    assert!(bench.health("a").latency_ms.is_some());
    assert_eq!(bench.health("b").prober, None);
    assert_eq!(bench.health("b").latency_ms, None);
}

#[test]
fn a_silent_trunk_goes_down_and_is_reported_at_once() {
    let mut bench = Bench::new();
    bench.pass(60_000);
    assert_eq!(bench.health("a").state, TrunkState::Down { until: None });
    assert_eq!(bench.health("a").reachability, Reachability::Unreachable);
    let reports = bench.reports.iter().filter(|(trunk, _)| trunk.as_str() == "a");
    let reported: Vec<_> = reports.map(|(_, report)| report.reachability).collect();
    assert_eq!(
        reported,
        [Reachability::Reachable, Reachability::Suspect, Reachability::Unreachable]
    );
    let gated =
        TrunkEvent::StateChanged { trunk: "a".into(), state: TrunkState::Down { until: None } };
    assert!(bench.events.contains(&gated));
}

#[test]
fn without_a_local_address_nothing_is_sent_and_no_probe_is_missed() {
    let mut bench = Bench::new();
    bench.feed(TrunkInput::Addresses(Vec::new()));
    bench.pass(600_000);
    assert!(bench.sent.is_empty());
    assert_eq!(bench.health("a").reachability, Reachability::Reachable);
    bench.feed(TrunkInput::Addresses(vec![local()]));
    bench.pass(2_000);
    assert!(!bench.sent.is_empty(), "probing resumes");
}

#[test]
fn one_node_per_pop_probes_and_the_others_adopt_its_result() {
    let mut bench = Bench::new();
    let grey = report(Reachability::Unreachable, None);
    bench.feed(neighbour_reports(&[NEIGHBOUR], grey));
    bench.pass(60_000);
    assert!(bench.sent.is_empty());
    let health = bench.health("a");
    assert_eq!(health.prober, Some(NEIGHBOUR));
    assert_eq!(health.reachability, Reachability::Unreachable);
    assert_eq!(health.latency_ms, Some(33));
    assert_eq!(bench.health("b").reachability, Reachability::Reachable, "trunk b is not probed");
    // The prober dies. This node takes over and keeps the last result until it has its own.
    bench.feed(TrunkInput::Cluster(ClusterReports {
        probers: [ME].into(),
        ..ClusterReports::default()
    }));
    bench.pass(2_000);
    assert!(!bench.sent.is_empty());
    assert_eq!(bench.health("a").reachability, Reachability::Unreachable);
    bench.respond(200);
    bench.pass(3_000);
    bench.respond(200);
    bench.pass(250);
    assert_eq!(bench.health("a").reachability, Reachability::Reachable);
}

#[test]
fn each_trunk_has_one_prober_and_only_a_lost_nodes_trunks_move() {
    let cluster = |probers: &[u64]| ClusterReports {
        probers: probers.iter().copied().map(NodeId).collect(),
        ..ClusterReports::default()
    };
    let prober_of = |trunk: &str, cluster: &ClusterReports| {
        let of = |me| {
            let name = trunk.into();
            let address = carrier().into();
            let transport = Transport::Udp;
            let watched = WatchedTrunk {
                local: crate::TrunkLocal::default(),
                name,
                address,
                transport,
                sources: Vec::new(),
                is_probed: true,
                unusable: None,
                tracking: Tracking::Gossiped,
            };
            let mut trunks =
                Trunks::new(NodeId(me), TrunkOptions::default(), vec![watched], [7; 32]);
            trunks.handle(Millis(0), TrunkInput::Cluster(cluster.clone()));
            trunks.view().trunks[&Name::from(trunk)].prober.unwrap()
        };
        let found: BTreeSet<NodeId> = (1..=3).map(of).collect();
        assert_eq!(found.len(), 1, "all nodes agree");
        found.into_iter().next().unwrap()
    };
    let all = cluster(&[1, 2, 3]);
    let fewer = cluster(&[1, 3]);
    let mut of: BTreeMap<NodeId, u32> = BTreeMap::new();
    for name in (0..300).map(|n| format!("trunk-{n}")) {
        let before = prober_of(&name, &all);
        let after = prober_of(&name, &fewer);
        *of.entry(before).or_default() += 1;
        assert!(before == NodeId(2) || before == after, "{name} moved from {before} to {after}");
    }
    assert!(of.values().all(|count| (60..140).contains(count)), "{of:?}");
}

#[test]
fn failing_calls_take_a_trunk_down_and_trial_calls_bring_it_back() {
    let mut bench = Bench::new();
    for _ in 0..5 {
        bench.outcome(InviteOutcome::Failed { status: 503, retry_after_s: None });
    }
    assert_matches!(bench.health("b").state, TrunkState::Down { until: Some(_) });
    let (trunk, reports) = bench.reports.last().unwrap();
    assert_eq!(trunk.as_str(), "b");
    assert!(reports.open_until.is_some());
    bench.pass(13_000);
    assert_matches!(bench.health("b").state, TrunkState::Recovering(_));
    bench.outcome(InviteOutcome::Progress);
    assert_eq!(bench.health("b").state, TrunkState::Up);
    let failures = bench.events.iter().filter(|e| matches!(e, TrunkEvent::Failed { .. }));
    assert_eq!(failures.count(), 5);
}

#[test]
fn an_open_breaker_in_the_same_pop_opens_ours() {
    let mut bench = Bench::new();
    let until = bench.now.plus_ms(9_000);
    bench.feed(neighbour_reports(&[ME], report(Reachability::Reachable, Some(until))));
    assert_eq!(bench.health("b").state, TrunkState::Down { until: Some(until) });
    bench.pass(9_000);
    assert_matches!(bench.health("b").state, TrunkState::Recovering(_));
}

#[test]
fn a_report_from_another_pop_does_not_take_the_trunk_down() {
    let mut bench = Bench::new();
    let far = report(Reachability::Unreachable, Some(bench.now.plus_ms(9_000)));
    bench.feed(TrunkInput::Cluster(ClusterReports {
        probers: [ME].into(),
        reports: [(NodeId(9), [("a".into(), far), ("b".into(), far)].into())].into(),
        pop_nodes: [ME].into(),
    }));
    bench.pass(250);
    assert_eq!(bench.health("b").state, TrunkState::Up);
    assert_eq!(bench.health("b").calls, 4, "but its calls count");
}

#[test]
fn active_calls_are_summed_over_all_nodes() {
    let mut bench = Bench::new();
    bench.feed(neighbour_reports(&[ME], report(Reachability::Reachable, None)));
    bench.feed(TrunkInput::Calls([("b".into(), 7)].into()));
    bench.pass(1_000);
    assert_eq!(bench.health("b").calls, 11);
    assert_eq!(
        bench.reports.last().map(|(_, report)| report.calls),
        Some(7),
        "each node reports only its own calls"
    );
}

#[test]
fn a_disabled_trunk_stays_disabled_whatever_its_calls_report() {
    let mut bench = Bench::new();
    bench.feed(TrunkInput::Disabled(["b".into()].into()));
    assert_eq!(bench.health("b").state, TrunkState::Disabled);
    bench.outcome(InviteOutcome::Progress);
    assert_eq!(bench.health("b").state, TrunkState::Disabled);
    bench.feed(TrunkInput::Disabled(BTreeSet::new()));
    assert_eq!(bench.health("b").state, TrunkState::Up);
}

#[test]
fn latency_changes_are_published_at_a_limited_rate() {
    let mut bench = Bench::new();
    bench.pass(1_000);
    let reports = bench.reports.len();
    let mut views = 0;
    for ms in 0..100 {
        let before = Arc::clone(&bench.view);
        bench.outcome(InviteOutcome::First { after_ms: ms });
        views += usize::from(!Arc::ptr_eq(&before, &bench.view));
    }
    assert!(views <= 1, "{views} views published for 100 simultaneous samples");
    assert!(bench.reports.len() <= reports + 1);
    bench.pass(1_000);
    assert!(bench.health("b").latency_ms.is_some());
}

#[test]
fn outcomes_for_unknown_trunks_are_ignored() {
    let mut bench = Bench::new();
    let tried_at = bench.now;
    let outcome = CallOutcome {
        trunk: "gone".into(),
        tried_at,
        peer: carrier(),
        customer: None,
        result: InviteOutcome::TimedOut,
    };
    bench.feed(TrunkInput::Outcome(outcome));
    assert!(bench.events.is_empty());
}

#[test]
fn probe_responses_are_accepted_only_from_the_trunk() {
    let mut bench = Bench::new();
    bench.pass(2_000);
    bench.respond_from([203, 0, 113, 66].into(), 200);
    bench.pass(3_000);
    assert_eq!(bench.health("a").reachability, Reachability::Suspect, "the probe counts as missed");
    bench.pass(2_000);
    // This address is in the trunk's `sources`.
    bench.respond_from([192, 0, 2, 70].into(), 200);
    bench.pass(250);
    assert_eq!(bench.health("a").reachability, Reachability::Reachable);
}

#[test]
fn a_node_that_cannot_use_a_trunk_does_not_probe_it() {
    let mut bench = Bench::new();
    let unusable = TrunkReport { is_unusable: true, ..TrunkReport::default() };
    bench.feed(neighbour_reports(&[NEIGHBOUR], unusable));
    assert_eq!(bench.health("a").prober, None);
    bench.feed(neighbour_reports(&[ME], TrunkReport::default()));
    let mut watched = bench.trunks.entries[&Name::from("a")].watched.clone();
    watched.unusable = Some("no certificate".into());
    bench.feed(TrunkInput::Watch(TrunkOptions::default(), vec![watched]));
    bench.pass(60_000);
    assert_eq!((bench.health("a").state.as_str(), bench.sent.len()), ("unusable", 0));
}

#[test]
fn a_disabled_trunk_stays_disabled_when_its_settings_change() {
    let mut bench = Bench::new();
    bench.feed(TrunkInput::Disabled(["b".into()].into()));
    let mut watched = bench.trunks.entries[&Name::from("b")].watched.clone();
    watched.is_probed = true;
    bench.feed(TrunkInput::Watch(TrunkOptions::default(), vec![watched]));
    assert_eq!(bench.health("b").state, TrunkState::Disabled);
}

#[test]
fn a_probe_leaves_from_the_listener_for_its_transport_and_trunk() {
    use holdline_model::Listener;
    let addr = |text: &str| text.parse::<SocketAddr>().unwrap();
    let inside = addr("10.0.0.1:5061");
    let outside = addr("10.1.0.1:5061");
    let advertised = Some(addr("203.0.113.1:5061"));
    let listeners = Listeners::new(vec![vec![
        Listener::new(Transport::Udp, local()),
        Listener::new(Transport::Tls, inside),
        Listener { advertised, ..Listener::new(Transport::Tls, outside) },
    ]]);
    for (advertise, shown) in [(None, "203.0.113.1:5061"), (Some("sbc.test"), "sbc.test:5061")] {
        let addresses = vec![crate::LocalAddress { network: Cidr::host(outside.ip()), port: None }];
        let watched = WatchedTrunk {
            name: "a".into(),
            address: carrier().into(),
            transport: Transport::Tls,
            sources: Vec::new(),
            local: TrunkLocal { addresses, advertise: advertise.map(Into::into) },
            is_probed: true,
            unusable: None,
            tracking: Tracking::Gossiped,
        };
        let mut bench = Bench::new();
        bench.feed(TrunkInput::Listeners(listeners.clone()));
        bench.feed(TrunkInput::Addresses(vec![local(), inside, outside]));
        bench.feed(TrunkInput::Watch(TrunkOptions::default(), vec![watched]));
        bench.sent.clear();
        bench.pass(10_000);
        let (from, _, probe) = &bench.sent[0];
        let text = String::from_utf8_lossy(probe.bytes());
        assert_eq!(*from, outside);
        assert!(text.contains(&format!("Via: SIP/2.0/TLS {shown};")), "{text}");
        assert!(text.contains(&format!("Contact: <sip:{shown};transport=tls>")), "{text}");
    }
}

impl Bench {
    /// Feeds the outcome of a call to a trunk that is not watched, as the trunk monitor does.
    fn customer_outcome(&mut self, trunk: &str, result: InviteOutcome) {
        let tried_at = self.now;
        let outcome =
            CallOutcome { trunk: trunk.into(), tried_at, peer: carrier(), customer: None, result };
        self.feed(if self.trunks.is_first_failure(&outcome) {
            TrunkInput::FirstFailure(Box::new(customer(trunk)), outcome)
        } else {
            TrunkInput::Outcome(outcome)
        });
    }
}

fn customer(name: &str) -> WatchedTrunk {
    WatchedTrunk {
        local: crate::TrunkLocal::default(),
        name: name.into(),
        address: carrier().into(),
        transport: Transport::Udp,
        sources: Vec::new(),
        is_probed: false,
        unusable: None,
        tracking: Tracking::WhileFailing,
    }
}

#[test]
fn a_customer_has_state_only_from_a_failure_until_a_success_and_is_never_gossiped() {
    let mut bench = Bench::new();
    bench.customer_outcome("pbx", InviteOutcome::Progress);
    bench.customer_outcome("pbx", InviteOutcome::Failed { status: 486, retry_after_s: None });
    assert!(!bench.trunks.tracks("pbx"));
    bench.customer_outcome("pbx", InviteOutcome::TimedOut);
    assert_eq!(bench.health("pbx").state, TrunkState::Up);
    bench.customer_outcome("pbx", InviteOutcome::TimedOut);
    assert_eq!(bench.health("pbx").state.as_str(), "down");
    bench.pass(12_000);
    assert_eq!(bench.health("pbx").state.as_str(), "recovering");
    bench.customer_outcome("pbx", InviteOutcome::Progress);
    assert!(!bench.trunks.tracks("pbx") && !bench.view.trunks.contains_key("pbx"));
    let recovered = TrunkEvent::StateChanged { trunk: "pbx".into(), state: TrunkState::Up };
    assert_eq!(bench.events.last(), Some(&recovered));
    assert!(bench.reports.iter().all(|(trunk, _)| trunk.as_str() != "pbx"));
}

#[test]
fn a_failing_customer_is_forgotten_when_it_is_idle_changed_or_removed() {
    let mut bench = Bench::new();
    for trunk in ["idle", "changed", "removed"] {
        bench.customer_outcome(trunk, InviteOutcome::TimedOut);
        bench.customer_outcome(trunk, InviteOutcome::TimedOut);
    }
    let changed = WatchedTrunk { transport: Transport::Tcp, ..customer("changed") };
    bench.feed(TrunkInput::Watch(TrunkOptions::default(), vec![customer("idle"), changed]));
    assert_eq!(Vec::from_iter(bench.view.trunks.keys()), [&Name::from("idle")]);
    assert_eq!(bench.health("idle").state.as_str(), "down");
    bench.pass(MEMORY_MS);
    assert!(bench.view.trunks.is_empty());
    assert_eq!(bench.trunks.next_timer(), None);
}

#[test]
fn the_least_recent_of_too_many_failing_customers_is_forgotten() {
    let mut trunks = Trunks::new(ME, TrunkOptions::default(), Vec::new(), [5; 32]);
    for number in 0..=Trunks::MAX_FAILING as u64 {
        let trunk = customer(&number.to_string());
        let outcome = CallOutcome {
            trunk: trunk.name.clone(),
            tried_at: Millis(0),
            peer: carrier(),
            customer: None,
            result: InviteOutcome::TimedOut,
        };
        trunks.handle(Millis(number), TrunkInput::FirstFailure(Box::new(trunk), outcome));
        while trunks.poll().is_some() {}
    }
    assert_eq!(trunks.view().trunks.len(), Trunks::MAX_FAILING);
    assert!(!trunks.tracks("0") && trunks.tracks("1"));
}

#[test]
fn a_trunk_without_state_can_be_disabled() {
    let mut bench = Bench::new();
    bench.feed(TrunkInput::Disabled(["pbx".into()].into()));
    assert_eq!(bench.view.health("pbx").state, TrunkState::Disabled);
    bench.feed(TrunkInput::Disabled(BTreeSet::new()));
    assert_eq!(bench.view.health("pbx").state, TrunkState::Up);
}
