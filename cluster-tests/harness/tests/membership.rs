//! Membership changes during calls, and rejection of nodes whose settings conflict with the
//! cluster's.

use std::time::Duration;

use holdline_api as api;
use holdline_api::enums::SipTransport;
use holdline_api::{
    ClientError, ExpectQuery, MemberKind, MembersView, ReplaceQuery, TransferQuery,
};
use holdline_cluster_tests::cluster::{Cluster, ClusterError, ClusterOptions, Joiner, RPC_PORT};
use holdline_cluster_tests::stage::Stage;
use tokio::time::Instant;

use crate::until;

const LIMIT: Duration = Duration::from_secs(30);

/// Places `count` two-second calls at intervals of `apart`.
async fn traffic(stage: &mut Stage, node: u64, count: usize, apart: Duration) -> Vec<String> {
    // An ACK may be lost while its address moves. The callee retransmits the 200 after T1
    // and 3 × T1.
    crate::short_calls(stage, &[node], count, 2000, apart).await
}

/// Waits until the member list on node `id` satisfies `met`.
async fn wait_members(
    cluster: &mut Cluster,
    id: u64,
    what: &str,
    met: impl Fn(&MembersView) -> bool,
) -> MembersView {
    let deadline = Instant::now() + LIMIT;
    loop {
        let seen = cluster.admin(id).members().await;
        match seen {
            Ok(members) if met(&members) => return members,
            seen => assert!(
                Instant::now() < deadline,
                "timed out after {LIMIT:?} waiting for: {what}; last seen: {seen:?}"
            ),
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

fn is_full_member(members: &MembersView, id: u64) -> bool {
    members.get(id).is_some_and(|member| {
        member.state == MemberKind::Voter
            && member.failover_ready
            && member.slots_owned > 0
            && member.slots_owned == member.slots_preferred
    })
}

/// Returns the commit latency histogram as upper bounds and cumulative counts.
async fn commits(admin: &holdline_cluster_tests::cluster::Admin) -> Vec<(f64, f64)> {
    let metrics = admin.metrics().await.unwrap();
    metrics.buckets("holdline_commit_duration_seconds").collect()
}

fn by(cluster: &Cluster, seed: u64) -> Joiner {
    Joiner::by(cluster.site().node(seed, RPC_PORT))
}

/// Returns the status and text of a rejected request.
fn rejection(error: ClientError) -> (u16, String) {
    match error {
        ClientError::Rejected(problem) => (problem.status, problem.to_string()),
        other => panic!("{other}"),
    }
}

/// Adds node 4 under load, and prints how long that takes and its effect on commit latency.
async fn join_with_traffic(stage: &mut Stage, joiner: &Joiner) -> Vec<String> {
    let admin = stage.cluster.admin(1);
    let before = commits(&admin).await;
    let began = Instant::now();
    stage.cluster.join(4, joiner).unwrap();
    let voted = async {
        while admin.members().await.is_ok_and(|members| members.state(4) != Some(MemberKind::Voter))
        {
            assert!(began.elapsed() < LIMIT, "node 4 did not become a voter");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        began.elapsed()
    };
    let (busy, voted) = tokio::join!(traffic(stage, 2, 100, Duration::from_millis(15)), voted);
    let during = commits(&admin).await;
    let p99 = |from: &[(f64, f64)], to: &[(f64, f64)]| {
        let counts: Vec<_> = to.iter().zip(from).map(|(to, from)| (to.0, to.1 - from.1)).collect();
        let all = counts.last().map_or(0.0, |last| last.1);
        counts.iter().find(|(_, count)| *count >= all * 0.99).map_or(f64::NAN, |(le, _)| *le)
    };
    let nothing: Vec<_> = before.iter().map(|(le, _)| (*le, 0.0)).collect();
    eprintln!(
        "node 4 became a voter after {voted:?}; commit p99 on node 1: {} s before, {} s during",
        p99(&nothing, &before),
        p99(&before, &during)
    );
    busy
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_joins_takes_its_share_and_leaves_during_calls() {
    let mut stage = Stage::open(&ClusterOptions::default(), 1).await.unwrap();
    let apart = Duration::from_millis(15);
    let held = stage.bring_up(60, 2).await.unwrap();
    let mut all = traffic(&mut stage, 1, 40, apart).await;
    let joiner = by(&stage.cluster, 2);
    all.extend(join_with_traffic(&mut stage, &joiner).await);
    // All nodes agree that the slots are evenly spread.
    for id in 1..=4 {
        let seen = wait_members(&mut stage.cluster, id, "node 4 has its share", |members| {
            (1..=4).all(|id| is_full_member(members, id))
        })
        .await;
        assert_eq!((seen.votes.voters, seen.votes.quorum, seen.votes.failure_tolerance), (4, 3, 1));
        assert_eq!(seen.members.iter().map(|member| member.slots_preferred).max(), Some(16));
        assert!(
            seen.warnings[0].contains("tolerate no more failures than 3"),
            "{:?}",
            seen.warnings
        );
    }
    until("the new node is ready", async || stage.cluster.admin(4).ready().await).await;
    // The new node's own address accepts calls too.
    all.extend(traffic(&mut stage, 4, 40, apart).await);
    all.extend(traffic(&mut stage, 3, 40, apart).await);
    // Remove the node permanently.
    let done = stage.cluster.admin(2).remove_member(4).await.unwrap();
    assert_eq!((done.before.voters, done.after.voters, done.after.failure_tolerance), (4, 3, 1));
    all.extend(traffic(&mut stage, 1, 40, apart).await);
    let node = stage.cluster.node(4).unwrap();
    let status = node.wait_exit(LIMIT).await.unwrap();
    assert!(!status.success(), "a removed node must exit with an error");
    let log_text = node.log_tail(10);
    assert!(log_text.contains("node 4 was removed from the cluster"), "{log_text}");
    let seen = wait_members(&mut stage.cluster, 1, "node 4 is removed", |members| {
        members.state(4) == Some(MemberKind::Removed)
            && (1..=3).all(|id| is_full_member(members, id))
    })
    .await;
    assert_eq!(seen.highest_id, 4);
    // Its successor has taken over its address, so calls to that address still work.
    all.extend(traffic(&mut stage, 4, 20, apart).await);
    stage.wait_over(&all).await.unwrap();
    stage.hang_up(&held).await.unwrap();
    stage.expect_unharmed([all, held].concat()).await.unwrap();
    assert!(stage.strays().is_empty(), "{:#?}", stage.strays());
    // If restarted, it exits immediately. Its ID is never reused.
    stage.cluster.restart(4).unwrap();
    let node = stage.cluster.node(4).unwrap();
    assert!(!node.wait_exit(LIMIT).await.unwrap().success());
    assert!(node.log_tail(10).contains("node 4 was removed"), "{}", node.log_tail(10));
    let joiner = by(&stage.cluster, 1);
    stage.cluster.join(5, &joiner).unwrap();
    wait_members(&mut stage.cluster, 5, "the next node gets ID 5", |members| {
        is_full_member(members, 5)
    })
    .await;
    stage.cluster.pass().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_node_replaces_the_leader() {
    let mut stage = Stage::open(&ClusterOptions::default(), 1).await.unwrap();
    let old = stage.cluster.leader().await.unwrap();
    let held = stage.bring_up(30, old).await.unwrap();
    let joiner = by(&stage.cluster, old);
    stage.cluster.join(4, &joiner).unwrap();
    wait_members(&mut stage.cluster, 1, "node 4 votes", |members| is_full_member(members, 4)).await;
    let request =
        api::replace_member(old, &ReplaceQuery { with: "4".into(), force: false, yes: true });
    let done = stage.cluster.admin(old).change_members(request).await.unwrap();
    assert_eq!((done.node, done.before.voters, done.after.voters), (4, 4, 3));
    let status = stage.cluster.node(old).unwrap().wait_exit(LIMIT).await.unwrap();
    assert!(!status.success());
    let other = (1..=3).find(|id| *id != old).unwrap();
    wait_members(&mut stage.cluster, other, "three nodes, with node 4", |members| {
        members.votes.voters == 3
            && members.state(old) == Some(MemberKind::Removed)
            && is_full_member(members, 4)
    })
    .await;
    // The replaced node's address and calls are still served.
    let again = traffic(&mut stage, old, 20, Duration::from_millis(15)).await;
    stage.wait_over(&again).await.unwrap();
    stage.hang_up(&held).await.unwrap();
    stage.expect_unharmed([again, held].concat()).await.unwrap();
    // A node that announces the replaced node's address is its only listed owner.
    let cluster = &mut stage.cluster;
    cluster.prepare_join(5, &by(cluster, other)).unwrap();
    let file = cluster.node(5).unwrap().config.clone();
    let address = cluster.sip(old);
    let text = std::fs::read_to_string(&file).unwrap();
    std::fs::write(file, text.replace(&cluster.sip(5).to_string(), &address.to_string())).unwrap();
    cluster.restart(5).unwrap();
    until("the address is listed once", async || {
        let all = cluster.admin(other).fetch(api::list_listeners()).await.unwrap().items;
        let rows = all.iter().filter(|listener| {
            listener.address == address && listener.transport == SipTransport::Udp
        });
        rows.map(|listener| listener.preferred_owner).eq([5])
    })
    .await;
    stage.cluster.pass().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn demotion_promotion_and_removal_never_lose_the_quorum() {
    let mut cluster = Cluster::start(&ClusterOptions::default()).await.unwrap();
    let leader = cluster.leader().await.unwrap();
    // The leader demotes itself, and stays a learner until it is promoted manually.

    let done = cluster.admin(leader).change_members(api::demote_member(leader)).await.unwrap();
    assert_eq!(
        (done.before.failure_tolerance, done.after.failure_tolerance, done.after.voters),
        (1, 0, 2)
    );
    let other = (1..=3).find(|id| *id != leader).unwrap();
    let seen = wait_members(&mut cluster, other, "the leader is a learner", |members| {
        members.get(leader).is_some_and(|member| member.manual_promotion && member.slots_owned == 0)
    })
    .await;
    assert_eq!(seen.state(leader), Some(MemberKind::Learner));
    // The node's own view is updated slightly later than another node's.
    until("/readyz reports that the node is not a voter", async || {
        let response = cluster.admin(leader).request("GET", "/readyz?verbose").await.unwrap();
        response.body.contains("[-] failover: the node is not a voter")
    })
    .await;
    // With two voters, the quorum needs both.
    let third = (1..=3).find(|id| *id != leader && *id != other).unwrap();
    cluster.kill(third).unwrap();
    let rejected = cluster.admin(other).remove_member(third).await;
    let (status, body) = rejection(rejected.unwrap_err());
    assert!([409, 503, 504].contains(&status), "{status} {body}");
    cluster.restart(third).unwrap();
    cluster.leader().await.unwrap();

    let done = loop {
        // This may fail at first: the killed node was the leader, or its lease is not renewed yet.
        match cluster.admin(other).change_members(api::promote_member(leader)).await {
            Ok(done) => break done,
            Err(error) => assert!(rejection(error).0 != 404),
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    };
    assert_eq!((done.after.voters, done.after.failure_tolerance), (3, 1));
    wait_members(&mut cluster, other, "all three nodes are voters with their slots", |members| {
        (1..=3).all(|id| is_full_member(members, id))
    })
    .await;
    // With one of three voters dead, removing a second is rejected.
    cluster.kill(third).unwrap();
    wait_members(&mut cluster, other, "the killed node is reported as dead", |members| {
        members.votes.alive == 2
    })
    .await;
    cluster.leader().await.unwrap();
    let rejected = cluster.admin(other).remove_member(leader).await;
    let (status, body) = rejection(rejected.unwrap_err());
    assert_eq!(status, 409, "{body}");
    assert!(
        body.contains("the change would lose the quorum: it leaves 2 voters, 1 alive"),
        "{body}"
    );
    cluster.restart(third).unwrap();
    cluster.wait_healthy(LIMIT).await.unwrap();
    // Leadership can be transferred, and an unknown node ID gives 404.
    let now = cluster.leader().await.unwrap();
    let next = (1..=3).find(|id| *id != now).unwrap();
    let to = api::transfer_leader(&TransferQuery { to: Some(next.to_string()) });
    assert_eq!(cluster.admin(now).change_members(to).await.unwrap().node, next);
    cluster
        .wait(LIMIT, "the new leader is elected", |all| {
            all.iter().all(|health| health.leader == Some(next))
        })
        .await
        .unwrap();
    let unknown = cluster.admin(1).change_members(api::promote_member(9)).await;
    assert_eq!(rejection(unknown.unwrap_err()).0, 404);
    cluster.pass().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_that_lost_its_data_rejoins_as_a_learner_and_is_promoted() {
    let mut stage = Stage::open(&ClusterOptions::default(), 1).await.unwrap();
    let held = stage.bring_up(30, 3).await.unwrap();
    stage.cluster.kill(3).unwrap();
    let dir = stage.cluster.node(3).unwrap().data_dir.clone();
    std::fs::remove_dir_all(dir).unwrap();
    stage.cluster.restart(3).unwrap();
    stage.cluster.wait_healthy(LIMIT).await.unwrap();
    let log = stage.cluster.node(3).unwrap().log_tail(400);
    assert!(log.contains("requesting to rejoin as a learner"), "{log}");
    let members = stage.cluster.admin(3).members().await.unwrap();
    assert_eq!((members.votes.voters, members.highest_id), (3, 3));
    // It has all state, so it can form a quorum with one other node and take over.
    stage.cluster.kill(1).unwrap();
    let more = traffic(&mut stage, 3, 20, Duration::from_millis(15)).await;
    stage.wait_over(&more).await.unwrap();
    stage.hang_up(&held).await.unwrap();
    stage.expect_unharmed([more, held].concat()).await.unwrap();
    stage.cluster.pass().unwrap();
}

/// Starts a node whose join must be rejected, and returns the end of its log.
async fn join_fails(cluster: &mut Cluster, joiner: &Joiner, env: &[(&str, &str)]) -> String {
    cluster.prepare_join(4, joiner).unwrap();
    let env = env.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
    cluster.node(4).unwrap().env = env;
    cluster.restart(4).unwrap();
    let node = cluster.node(4).unwrap();
    let status = node.wait_exit(LIMIT).await.unwrap();
    assert!(!status.success(), "the node must exit with an error");
    let log_text = node.log_tail(20);
    cluster.forget(4);
    log_text
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn conflicting_node_is_rejected_with_the_reason_and_changes_nothing() {
    let mut cluster = Cluster::start(&ClusterOptions::default()).await.unwrap();
    let before = cluster.admin(1).members().await.unwrap();
    let leader = cluster.leader().await.unwrap();
    let right = by(&cluster, leader);
    let other_key = Joiner { key: Some("6f".repeat(32)), ..right.clone() };
    let log_text = join_fails(&mut cluster, &other_key, &[]).await;
    assert!(log_text.contains("the cluster key does not match"), "{log_text}");
    let other_name = Joiner { name: Some("elsewhere".into()), ..right.clone() };
    let log_text = join_fails(&mut cluster, &other_name, &[]).await;
    assert!(
        log_text.contains("the cluster is named \"test\", which does not match cluster.name"),
        "{log_text}"
    );
    let taken = Joiner { id: Some(2), ..right.clone() };
    let log_text = join_fails(&mut cluster, &taken, &[]).await;
    assert!(log_text.contains("node ID 2 was used before"), "{log_text}");
    let library = faketime().expect("libfaketime is not installed: run .ci/setup test");
    let env =
        [("LD_PRELOAD", library), ("FAKETIME", "+20s"), ("FAKETIME_DONT_FAKE_MONOTONIC", "1")];
    let log_text = join_fails(&mut cluster, &right, &env).await;
    assert!(log_text.contains("ms ahead of the cluster's, and the limit is 5000 ms"), "{log_text}");
    let after = cluster.admin(1).members().await.unwrap();
    assert_eq!(before.members.len(), after.members.len());
    assert_eq!((before.highest_id, after.highest_id), (3, 3));
    let metrics = cluster.admin(leader).metrics().await.unwrap();
    for outcome in ["cluster", "node_taken"] {
        let counted =
            metrics.sum("holdline_join_requests_total", &[&format!("outcome=\"{outcome}\"")]);
        assert!(counted >= 1.0, "{outcome} is not counted");
    }
    let rejected =
        metrics.sum("holdline_peer_connections_rejected_total", &["reason=\"certificate\""]);
    assert!(rejected >= 1.0, "a wrong key is not counted");
    cluster.pass().unwrap();
}

fn faketime() -> Option<&'static str> {
    const PLACES: [&str; 2] = [
        "/usr/lib/x86_64-linux-gnu/faketime/libfaketimeMT.so.1",
        "/usr/lib/aarch64-linux-gnu/faketime/libfaketimeMT.so.1",
    ];
    PLACES.into_iter().find(|path| std::path::Path::new(path).exists())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn expected_node_gets_its_reserved_id() {
    let mut cluster = Cluster::start(&ClusterOptions::default()).await.unwrap();
    let rpc = cluster.site().node(4, RPC_PORT);
    let rpc = rpc.to_string();
    let pop = Some("fra".into());
    let request = api::add_member(&ExpectQuery { rpc, pop, ..Default::default() });
    let done = cluster.admin(2).change_members(request).await.unwrap();
    assert_eq!(done.node, 4);
    wait_members(&mut cluster, 1, "node 4 is expected", |members| {
        members.state(4) == Some(MemberKind::Expected)
    })
    .await;
    // A node that joins in the meantime does not get the reserved ID.
    let joiner = by(&cluster, 1);
    cluster.join(5, &joiner).unwrap();
    wait_members(&mut cluster, 5, "the other node gets ID 5", |members| is_full_member(members, 5))
        .await;
    cluster.join(4, &joiner).unwrap();
    wait_members(&mut cluster, 4, "the expected node gets ID 4", |members| {
        is_full_member(members, 4)
    })
    .await;
    cluster.pass().map_err(|error: ClusterError| error.to_string()).unwrap();
}
