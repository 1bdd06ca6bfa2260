//! Clusters that span PoPs: a witness that votes but owns no slots, leader placement, the
//! round-trip matrix, and timer auto-tuning for distant PoPs.

use std::fs;
use std::net::{SocketAddr, UdpSocket};
use std::time::Duration;

use holdline_api as api;
use holdline_cluster_tests::cluster::{Cluster, ClusterOptions, RPC_PORT, Site};
use holdline_cluster_tests::relay::Relay;
use holdline_cluster_tests::stage::Stage;
use holdline_cluster_tests::ua::InDialog;
use tokio::time::Instant;

const LIMIT: Duration = Duration::from_secs(30);

async fn wait_leader(cluster: &mut Cluster, wanted: u64) {
    let what = format!("node {wanted} leads");
    let led =
        cluster.wait(LIMIT, &what, |all| all.iter().all(|health| health.leader == Some(wanted)));
    led.await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn witness_keeps_the_quorum_and_the_leader_is_in_the_best_live_pop() {
    let options = ClusterOptions {
        pops: ["fra", "ams", "lon"].map(str::to_owned).into(),
        witness: Some(3),
        address_scope: Some("cluster"),
        leader_pops: vec!["ams".to_owned()],
        ..ClusterOptions::default()
    };
    let mut stage = Stage::open(&options, 1).await.unwrap();
    wait_leader(&mut stage.cluster, 2).await;
    let slots = stage.cluster.admin(3).slots().await.unwrap();
    assert!(slots.iter().all(|slot| slot.owner != 3 && slot.preferred_owner != 3), "{slots:?}");
    // The leader's PoP fails. The witness votes but does not become leader.
    let held = stage.bring_up(20, 2).await.unwrap();
    let more = stage.bring_up(20, 1).await.unwrap();
    stage.cluster.kill(2).unwrap();
    wait_leader(&mut stage.cluster, 1).await;
    stage.hang_up(&more).await.unwrap();
    let during = stage.bring_up(10, 2).await.unwrap();
    stage.cluster.restart(2).unwrap();
    stage.cluster.wait_healthy(LIMIT).await.unwrap();
    wait_leader(&mut stage.cluster, 2).await;
    // Then the other PoP fails.
    stage.cluster.kill(1).unwrap();
    stage.hang_up(&held).await.unwrap();
    stage.hang_up(&during).await.unwrap();
    let last = stage.bring_up(10, 1).await.unwrap();
    stage.cluster.restart(1).unwrap();
    stage.cluster.wait_healthy(LIMIT).await.unwrap();
    stage.hang_up(&last).await.unwrap();
    stage.expect_unharmed([held, more, during, last].concat()).await.unwrap();
    wait_matrix(&stage.cluster).await;
    stage.cluster.pass().unwrap();
}

/// Three PoPs with one node each, so that no address can move.
fn fixed_addresses() -> ClusterOptions {
    let pops = ["fra", "ams", "lon"].map(str::to_owned).into();
    ClusterOptions { pops, ..ClusterOptions::default() }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_address_is_left_alone_and_serves_calls_again_before_failback() {
    let options = ClusterOptions { failback_delay_ms: 600_000, ..fixed_addresses() };
    let mut stage = Stage::open(&options, 1).await.unwrap();
    stage.cluster.kill(1).unwrap();
    let is_taken_over = |health: &api::ClusterHealthView| health.members[0].slots_owned == 0;
    let cluster = &mut stage.cluster;
    cluster.wait(LIMIT, "the slots have moved", |all| all.iter().all(is_taken_over)).await.unwrap();
    let mut numbers = Vec::new();
    for id in [2, 3] {
        numbers.extend(stage.bring_up(10, id).await.unwrap());
        assert!(stage.cluster.admin(id).ready().await, "node {id} is not ready");
    }
    drop(UdpSocket::bind(stage.cluster.sip(1)).expect("no survivor holds the address"));
    stage.cluster.restart(1).unwrap();
    let deadline = Instant::now() + LIMIT;
    let survivor = stage.cluster.admin(2);
    while survivor.fetch(api::list_listeners()).await.unwrap().items[0].owner != Some(1) {
        assert!(Instant::now() < deadline, "the address is still lost");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    numbers.extend(stage.bring_up(10, 1).await.unwrap());
    assert!(is_taken_over(&survivor.health().await.unwrap()), "node 1 only forwards");
    stage.hang_up(&numbers).await.unwrap();
    stage.expect_unharmed(numbers).await.unwrap();
    stage.cluster.pass().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rolling_restart_of_one_node_pops_loses_no_established_call() {
    let mut stage = Stage::open(&fixed_addresses(), 1).await.unwrap();
    let numbers = stage.bring_up_with(20, 1, Some(InDialog::ACCEPTS)).await.unwrap();
    for id in 1..=3 {
        let node = stage.cluster.node(id).unwrap();
        assert!(node.terminate(LIMIT).await.unwrap().success());
        assert!(!node.log_tail(200).contains("drain timed out"), "calls stayed at node {id}");
        stage.cluster.restart(id).unwrap();
        stage.cluster.wait_healthy(LIMIT).await.unwrap();
    }
    stage.hang_up(&numbers).await.unwrap();
    stage.expect_unharmed(numbers).await.unwrap();
    stage.cluster.pass().unwrap();
}

/// Waits until every node has the full round-trip matrix.
async fn wait_matrix(cluster: &Cluster) {
    let deadline = Instant::now() + LIMIT;
    for id in 1..=3 {
        loop {
            let view = cluster.admin(id).fetch(api::list_pops()).await.unwrap();
            let known: Vec<_> = view.round_trips.iter().map(|trip| (trip.from, trip.to)).collect();
            if known == [(1, 2), (1, 3), (2, 1), (2, 3), (3, 1), (3, 2)] {
                let lon = &view.pops[2];
                assert_eq!((&*lon.pop, lon.witnesses), ("lon", 1));
                assert!(lon.round_trips_us["ams"] < 1_000_000, "{view:?}");
                break;
            }
            assert!(Instant::now() < deadline, "node {id}: {view:?}");
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    }
}

/// Returns the round-trip time that a node's timers are tuned for, and whether it warns that they
/// are too short.
async fn times(cluster: &Cluster, id: u64) -> (u64, bool) {
    let view = cluster.admin(id).fetch(api::list_pops()).await.unwrap();
    (
        view.max_round_trip_ms,
        view.warnings.iter().any(|warning| warning.contains("tuned for round trips")),
    )
}

fn kept(cluster: &mut Cluster, id: u64, name: &str) -> Option<u64> {
    let dir = cluster.node(id).unwrap().data_dir.clone();
    fs::read_to_string(dir.join(name)).ok().map(|text| text.trim().parse().unwrap())
}

async fn until(what: &str, mut is: impl FnMut() -> bool) {
    let deadline = Instant::now() + LIMIT;
    while !is() {
        assert!(Instant::now() < deadline, "timed out waiting for: {what}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes almost a minute; run with make chaos"]
async fn timers_are_auto_tuned_by_a_rolling_restart_without_losing_calls() {
    let one_way = Duration::from_millis(14);
    let site = Site::claim(3).unwrap();
    let way = |id| (site.front(id), site.node(id, RPC_PORT));
    let ways: Vec<(SocketAddr, SocketAddr)> = (1..=3).map(way).collect();
    let _relay = Relay::start(&ways, one_way).await.unwrap();
    let options = ClusterOptions { fronts: true, ..ClusterOptions::default() };
    let mut stage = Stage::open_at(site, &options, 1).unwrap();
    stage.cluster.start_all().await.unwrap();
    let mut calls = vec![stage.bring_up(20, 1).await.unwrap()];
    for id in 1..=3 {
        until("the round-trip time is stored", || {
            kept(&mut stage.cluster, id, "ROUND_TRIP").is_some()
        })
        .await;
        let needed = kept(&mut stage.cluster, id, "ROUND_TRIP").unwrap();
        assert!((30..=60).contains(&needed), "{needed}");
        assert_eq!(times(&stage.cluster, id).await, (25, true));
    }
    // During the rolling restart, the nodes' lease durations differ.
    for id in 1..=3 {
        stage.cluster.node(id).unwrap().terminate(LIMIT).await.unwrap();
        stage.cluster.restart(id).unwrap();
        stage.cluster.wait_healthy(LIMIT).await.unwrap();
        assert!(times(&stage.cluster, id).await.0 >= 30);
        // The first round trips that a node measures are inflated by its startup.
        let deadline = Instant::now() + LIMIT;
        while times(&stage.cluster, id).await.1 {
            assert!(Instant::now() < deadline, "node {id} still warns about its timers");
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
        if id == 1 {
            // Make it the leader while its leases are longer than those that the others would
            // grant, then kill it.
            let to = stage.cluster.operator(&["leader", "transfer", "1"]).output().unwrap();
            assert!(to.status.success(), "{to:?}");
            wait_leader(&mut stage.cluster, 1).await;
            for other in [2, 3] {
                let lease = || kept(&mut stage.cluster, other, "LEASE") > Some(1_500);
                until("the leader's lease duration is stored", lease).await;
            }
            calls.push(stage.bring_up(20, 1).await.unwrap());
            calls.push(stage.bring_up(20, 2).await.unwrap());
            stage.cluster.kill(1).unwrap();
            stage.hang_up(calls.last().unwrap()).await.unwrap();
            calls.push(stage.bring_up(20, 1).await.unwrap());
            stage.cluster.restart(1).unwrap();
            stage.cluster.wait_healthy(LIMIT).await.unwrap();
        }
    }
    for (place, numbers) in calls.into_iter().enumerate() {
        if place != 2 {
            stage.hang_up(&numbers).await.unwrap();
        }
        stage.expect_unharmed(numbers).await.unwrap();
    }
    stage.cluster.pass().unwrap();
}
