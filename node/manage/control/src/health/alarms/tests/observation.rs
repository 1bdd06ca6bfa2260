//! Tests of how status becomes findings.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use holdline_model::NodeId;
use holdline_routing::{Reachability, TrunkHealth, TrunkState, TrunkTrials};

use super::*;
use crate::health::rules::{StallVitals, samples};
use crate::health::status::{ClusterStatus, LocalStatus, LostMessages, TrunkStatus};

type Fault = fn(&mut ClusterStatus, &mut LocalStatus, &mut NodeVitals);

fn observed(fault: Fault) -> Observation {
    let mut facts = samples::cluster_status();
    let mut local = samples::local_status();
    let mut vitals = NodeVitals::default();
    let table = AlarmTable::default();
    fault(&mut facts, &mut local, &mut vitals);
    let report = NodeReport::new(&facts, &local, &vitals, &[], &table);
    Observation::of_cluster(&facts, &[(NodeId(1), report)].into(), &table)
}

#[test]
fn each_condition_is_found_with_its_subject() {
    let cases: &[(Fault, &str)] = &[
        (|cluster, _, _| cluster.members[1].record.as_mut().unwrap().draining = true, ""),
        (
            |cluster, _, _| cluster.members[2].alive = false,
            "node_down node-3, quorum_at_risk cluster, takeover_stalled cluster",
        ),
        (|cluster, _, _| cluster.members[1].log_lag = Some(10_001), "replication_lag node-2"),
        (
            |cluster, _, _| {
                cluster.members[1].impairment = Some(holdline_raft::Impairment::DiskStalled)
            },
            "node_impaired node-2",
        ),
        (
            |cluster, _, _| cluster.members[1].lost = Some(LostMessages::Rpc),
            "rpc_unreachable node-2",
        ),
        (
            |cluster, _, _| cluster.members[1].lost = Some(LostMessages::Gossip),
            "gossip_unreachable node-2",
        ),
        (
            |cluster, _, _| cluster.members[1].record.as_mut().unwrap().version.push('1'),
            "version_mismatch cluster",
        ),
        (
            |cluster, _, _| cluster.rejected_moves = Some(String::new()),
            "slot_moves_rejected cluster",
        ),
        (|cluster, _, _| cluster.slots += 1, "slots_orphaned cluster"),
        (|_, local, _| local.disk_protected = true, "disk_full node-1"),
        (|_, _, vitals| vitals.push_failure = Some(String::new()), "push_failing node-1"),
        (|_, _, vitals| vitals.media_failure = Some(""), "media_relay_failing node-1"),
        (|_, _, vitals| vitals.audio_failure = Some(""), "audio_failing node-1"),
        (
            |_, _, vitals| vitals.recording_failure = Some(String::new()),
            "recording_store_failing node-1",
        ),
        (|_, _, vitals| vitals.is_media_overloaded = true, "media_overload node-1"),
        (|_, _, vitals| vitals.lacks_media_ports = true, "media_ports_exhausted node-1"),
        (|_, _, vitals| vitals.refused_connections.at_total = true, "connections_exhausted node-1"),
        (
            |_, _, vitals| vitals.refused_connections.of_source = Some([192, 0, 2, 1].into()),
            "source_connections_exhausted node-1",
        ),
        (
            |_, local, _| local.impairment = Some(holdline_raft::Impairment::ApplyStalled),
            "node_impaired node-1",
        ),
        (|_, local, _| local.addresses_missing = 1, ""),
        (
            |_, local, vitals| {
                (local.addresses_missing, vitals.addresses_missing_for) =
                    (1, Duration::from_secs(3))
            },
            "virtual_ip_unavailable node-1",
        ),
        (|_, local, _| local.addresses_elsewhere = 1, "virtual_ip_unavailable node-1"),
        (|_, _, vitals| vitals.is_disk_filling = true, "disk_space_low node-1"),
        (|_, _, vitals| vitals.snapshot_missing_bytes = 1, "snapshot_postponed node-1"),
        (|_, _, vitals| vitals.anomalies = Some(vec![("+33".into(), "ASR".into())]), "anomaly +33"),
        (|_, _, vitals| vitals.is_overloaded = true, "overload node-1"),
        (|_, _, vitals| vitals.is_config_behind = true, "config_mismatch node-1"),
        (|_, _, vitals| vitals.clock_ahead_ms = -1_001, "clock_skew node-1"),
        (|_, _, vitals| vitals.dropped_per_s = 100, "flood node-1"),
        (|_, _, vitals| vitals.certificates.push(("f".into(), Millis(1_209_600_000))), ""),
        (
            |_, _, vitals| vitals.certificates.push(("f".into(), Millis(1_209_599_999))),
            "certificate_expiring node-1",
        ),
        (
            |_, _, vitals| vitals.certificates.push(("f".into(), Millis(0))),
            "certificate_expired node-1",
        ),
    ];
    for (fault, expected) in cases {
        let keys = observed(*fault).found.into_iter().map(|finding| finding.key);
        let found: BTreeSet<_> = keys.map(|key| format!("{} {}", key.kind, key.subject)).collect();
        assert_eq!(Vec::from_iter(found).join(", "), *expected);
    }
}

#[test]
fn a_missing_report_or_a_value_near_its_threshold_is_unknown() {
    let seen = observed(|_, _, vitals| (vitals.clock_ahead_ms, vitals.dropped_per_s) = (900, 50));
    let is_unknown = |kind: &str, subject: &str| {
        seen.is_unknown(&AlarmKey { tenant: None, kind: kind.into(), subject: subject.into() })
    };
    assert!(
        seen.found.is_empty()
            && is_unknown("clock_skew", "node-1")
            && !is_unknown("flood", "node-1")
    );
    assert!(is_unknown("flood", "node-2") && is_unknown("from_a_newer_version", "cluster"));
    assert!(!is_unknown("flood", "node-9"), "node 9 is not a member");
}

#[test]
fn a_long_stall_raises_an_alarm_that_clears_only_when_the_stalls_are_well_below_it() {
    fn stall(vitals: &mut NodeVitals, ms: u64) {
        let longest = Duration::from_millis(ms);
        vitals.stalls = Some(StallVitals {
            stalls: holdline_raft::Stalls { count: 1, longest, total: longest },
            throttled: Duration::ZERO,
            lease: Duration::from_millis(1_500),
        });
    }
    let mut leader = SteadyLeader::default();
    let mut active_after = |fault: Fault| {
        leader.observe_for(60, &observed(fault));
        let keys = leader.state.table().active.into_iter().map(|alarm| alarm.finding.key);
        keys.map(|key| format!("{} {}", key.kind, key.subject)).collect::<Vec<_>>().join(", ")
    };
    assert_eq!(active_after(|_, _, vitals| stall(vitals, 700)), "");
    assert_eq!(active_after(|_, _, vitals| stall(vitals, 1_000)), "node_stalling node-1");
    assert_eq!(active_after(|_, _, vitals| stall(vitals, 700)), "node_stalling node-1");
    assert_eq!(active_after(|_, _, vitals| stall(vitals, 500)), "");
}

#[test]
fn a_trunk_alarm_clears_only_after_the_trunk_has_responded() {
    let mut leader = SteadyLeader::default();
    let facts = samples::cluster_status();
    leader.observe_for(11, &failing(TrunkDown, "a"));
    let table = leader.state.table();
    let report = |state: &str| {
        let (word, pop) = state.split_once('@').unwrap_or((state, "fra"));
        let state = match word {
            "down" => TrunkState::Down { until: None },
            "recovering" => TrunkState::Recovering(TrunkTrials::new(1)),
            "disabled" => TrunkState::Disabled,
            _ => TrunkState::Up,
        };
        let reachability = Reachability::Reachable;
        let latency_ms = (word == "responded").then_some(5);
        let trunk = TrunkStatus {
            name: if word == "gone" { "b" } else { "a" }.into(),
            role: holdline_routing::TrunkRole::Carrier,
            tenant: "t".into(),
            address: String::new(),
            resolves_to: None,
            is_probed: false,
            registrations: Vec::new(),
            health: Some(TrunkHealth {
                state,
                reachability,
                prober: None,
                latency_ms,
                quality: None,
                calls: 0,
            }),
            disabled: None,
            disabled_since: None,
        };
        let mut facts = facts.clone();
        facts.members[0].pop = pop.into();
        NodeReport::new(&facts, &samples::local_status(), &NodeVitals::default(), &[trunk], &table)
    };
    for (nodes, is_cleared) in [
        ("responded responded down", false),
        ("started started started", false),
        ("responded responded", false),
        ("responded responded recovering@ams", false),
        ("responded started recovering", true),
        ("disabled disabled disabled", true),
        ("gone gone gone", true),
    ] {
        let reports: BTreeMap<_, _> = (1..).map(NodeId).zip(nodes.split(' ').map(report)).collect();
        let seen = Observation::of_cluster(&facts, &reports, &table);
        assert_eq!(
            seen.found.is_empty() && !seen.is_unknown(&table.active[0].finding.key),
            is_cleared,
            "{nodes}"
        );
    }
}

#[test]
fn a_host_name_whose_first_lookup_is_pending_raises_no_alarm() {
    let found = |error: &str| {
        let resolves_to = Some(Err(error.to_owned()));
        let health = Some(TrunkHealth {
            state: TrunkState::Up,
            reachability: Reachability::Reachable,
            prober: None,
            latency_ms: None,
            quality: None,
            calls: 0,
        });
        let trunk = TrunkStatus { resolves_to, health, ..samples::trunk("carrier-a") };
        let facts = samples::cluster_status();
        let table = AlarmTable::default();
        let local = samples::local_status();
        let vitals = NodeVitals::default();
        let report = NodeReport::new(&facts, &local, &vitals, &[trunk], &table);
        Observation::of_cluster(&facts, &[(NodeId(1), report)].into(), &table).found.len()
    };
    assert_eq!((found(crate::health::status::NOT_RESOLVED_YET), found("no such name")), (0, 1));
}

#[test]
fn a_failed_registration_raises_an_alarm_with_the_response_of_the_carrier() {
    let causes = |failure: Option<&str>| {
        let aor = "sip:acme@c".to_owned();
        let failure = failure.map(str::to_owned);
        let registrations =
            vec![holdline_api::TrunkRegistrationView { aor, failure, ..Default::default() }];
        let trunk = TrunkStatus { registrations, ..samples::trunk("carrier-a") };
        let facts = samples::cluster_status();
        let table = AlarmTable::default();
        let local = samples::local_status();
        let vitals = NodeVitals::default();
        let report = NodeReport::new(&facts, &local, &vitals, &[trunk], &table);
        let found = Observation::of_cluster(&facts, &[(NodeId(1), report)].into(), &table).found;
        found.into_iter().map(|finding| finding.cause).collect::<Vec<_>>()
    };
    assert_eq!(
        causes(Some("403 Barred")),
        ["trunk carrier-a cannot register sip:acme@c: 403 Barred"]
    );
    assert!(causes(None).is_empty());
}
