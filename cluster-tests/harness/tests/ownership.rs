//! Slot ownership: drain, failback, takeover from a paused node, and loss of quorum.

use std::time::Duration;

use holdline_api as api;
use holdline_api::ClusterHealthView;
use holdline_cluster_tests::cluster::{Cluster, ClusterOptions, SipTransport};
use holdline_cluster_tests::stage::{Stage, Victim};
use holdline_cluster_tests::ua::{Agent, CallerPlan, Entry, Trigger, Way};

use crate::until;

const LIMIT: Duration = Duration::from_secs(20);

/// Places `count` one-second calls at intervals of `apart`.
async fn traffic(stage: &mut Stage, node: u64, count: usize, apart: Duration) -> Vec<String> {
    crate::short_calls(stage, &[node], count, 1000, apart).await
}

fn owned(all: &[ClusterHealthView], node: u64) -> Option<usize> {
    let members = &all.first()?.members;
    members.iter().find(|member| member.id == node).map(|member| member.slots_owned)
}

async fn wait_slots(cluster: &mut Cluster, node: u64, what: &str, met: fn(usize) -> bool) {
    cluster.wait(LIMIT, what, |all| owned(all, node).is_some_and(met)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn drain_and_undrain_under_load_fail_no_call() {
    let mut stage = Stage::open(&ClusterOptions::default(), 1).await.unwrap();
    let apart = Duration::from_millis(10);
    let held = stage.bring_up(50, 2).await.unwrap();
    let mut all = traffic(&mut stage, 2, 40, apart).await;
    stage.declare(holdline_check::Condition::Restarting);
    stage.cluster.admin(1).send(api::drain_node(2)).await.unwrap();
    all.extend(traffic(&mut stage, 2, 80, apart).await);
    wait_slots(&mut stage.cluster, 2, "a drained node owns nothing", |slots| slots == 0).await;
    all.extend(traffic(&mut stage, 2, 40, apart).await);
    stage.cluster.admin(3).send(api::undrain_node(2)).await.unwrap();
    all.extend(traffic(&mut stage, 2, 80, apart).await);
    stage.cluster.wait_healthy(LIMIT).await.unwrap();
    all.extend(traffic(&mut stage, 2, 40, apart).await);
    stage.wait_over(&all).await.unwrap();
    stage.hang_up(&held).await.unwrap();
    stage.expect_unharmed([all, held].concat()).await.unwrap();
    assert!(stage.strays().is_empty(), "{:#?}", stage.strays());
    let cdrs = stage.cdrs().await.unwrap();
    let reasons = |reason: &str| {
        cdrs.iter()
            .filter(|cdr| cdr.owners.iter().any(|owner| owner.reason.as_str() == reason))
            .count()
    };
    assert!(
        reasons("drain") >= 50 && reasons("failback") >= 50,
        "the held calls must have moved twice"
    );
    stage.cluster.pass().unwrap();
}

/// A BYE over a connection is not retransmitted, so it must be processed even if its call is moving
/// at that moment.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn byes_over_connections_are_processed_while_their_calls_move() {
    let caller_over = SipTransport::Tcp;
    let callee_over = SipTransport::Tcp;
    // The calls are placed at 2,500 CPS.
    let options =
        ClusterOptions { caller_over, callee_over, overload: false, ..ClusterOptions::default() };
    let mut stage = Stage::open(&options, 1).await.unwrap();
    let numbers = stage.bring_up(400, 2).await.unwrap();
    stage.caller.never_retransmit();
    stage.callee.never_retransmit();
    let admin = stage.cluster.admin(1);
    let drain = async {
        tokio::time::sleep(Duration::from_millis(300)).await;
        admin.send(api::drain_node(2)).await.unwrap();
    };
    let (result, ()) = tokio::join!(stage.hang_up_callers(&numbers), drain);
    result.unwrap();
    let billed = stage.cdrs_of(&numbers).await.unwrap().len();
    assert_eq!(billed, numbers.len(), "a call is still active after its BYE");
    stage.cluster.pass().unwrap();
}

/// Many phones abandon a ringing call if its connection breaks.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_drain_waits_until_calls_that_ring_over_connections_are_answered() {
    let options = ClusterOptions { caller_over: SipTransport::Tcp, ..ClusterOptions::default() };
    let mut stage = Stage::open(&options, 1).await.unwrap();
    let script = holdline_cluster_tests::ua::CalleeScript::answer_after_ms(3_000);
    let numbers = stage.numbers(10, script).await.unwrap();
    let to = stage.cluster.sip(2);
    let plans = numbers.iter().map(|number| CallerPlan::hold(number.clone(), to)).collect();
    stage.place(plans).await.unwrap();
    Stage::all(&stage.callee, &numbers, LIMIT, "every call rings", |entry| {
        !entry.events.is_empty()
    })
    .await
    .unwrap();
    stage.cluster.admin(1).send(api::drain_node(2)).await.unwrap();
    tokio::time::sleep(Duration::from_secs(1)).await;
    let health = stage.cluster.admin(1).health().await.unwrap();
    assert!(
        owned(&[health], 2).is_some_and(|slots| slots > 0),
        "slots moved while calls were ringing"
    );
    Stage::all(&stage.caller, &numbers, LIMIT, "all calls established", Entry::up).await.unwrap();
    wait_slots(&mut stage.cluster, 2, "the slots have moved", |slots| slots == 0).await;
    stage.hang_up(&numbers).await.unwrap();
    stage.expect_unharmed(numbers).await.unwrap();
    stage.cluster.pass().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restarted_node_gets_its_slots_and_address_back_during_calls() {
    let mut stage = Stage::open(&ClusterOptions::default(), 1).await.unwrap();
    let victim = stage.choose(Victim::Follower).await.unwrap();
    let apart = Duration::from_millis(20);
    let held = stage.bring_up(50, victim).await.unwrap();
    let mut all = traffic(&mut stage, victim, 30, apart).await;
    stage.cluster.kill(victim).unwrap();
    all.extend(traffic(&mut stage, victim, 60, apart).await);
    wait_slots(&mut stage.cluster, victim, "the dead node's slots moved", |slots| slots == 0).await;
    stage.cluster.restart(victim).unwrap();
    all.extend(traffic(&mut stage, victim, 100, apart).await);
    stage.cluster.wait_healthy(LIMIT).await.unwrap();
    all.extend(traffic(&mut stage, victim, 30, apart).await);
    stage.wait_over(&all).await.unwrap();
    stage.hang_up(&held).await.unwrap();
    let last = all.last().cloned().unwrap();
    stage.expect_unharmed([all, held].concat()).await.unwrap();
    let cdrs = stage.cdrs().await.unwrap();
    let newest = cdrs.iter().find(|cdr| cdr.number() == last).unwrap();
    assert!(newest.owners.iter().all(|owner| owner.node == victim), "{:?}", newest.owners);
    stage.cluster.pass().unwrap();
}

/// Pauses a node until its slots have moved. When it resumes, it must not send anything for its
/// former calls.
async fn sleeper(victim: Victim) {
    let mut stage = Stage::open(&ClusterOptions::default(), 1).await.unwrap();
    let node = stage.choose(victim).await.unwrap();
    let during = stage.bring_up(20, node).await.unwrap();
    let after = stage.bring_up(20, node).await.unwrap();
    stage.cluster.node(node).unwrap().pause().await.unwrap();
    Stage::trigger_all(&stage.caller, &during, Trigger::HangUp).await.unwrap();
    let other = stage.cluster.admin(node % 3 + 1);
    let moved =
        async || other.slots().await.is_ok_and(|all| all.iter().all(|slot| slot.owner != node));
    until("its slots move", moved).await;
    let earlier = stage.cluster.node(node).unwrap().log_tail(usize::MAX).len();
    stage.cluster.node(node).unwrap().resume().unwrap();
    stage.hang_up(&after).await.unwrap();
    stage.wait_over(&during).await.unwrap();
    stage.expect_unharmed([during, after].concat()).await.unwrap();
    assert!(stage.strays().is_empty(), "{:#?}", stage.strays());
    let cdrs = stage.cdrs().await.unwrap();
    assert!(cdrs.iter().all(|cdr| cdr.takeovers >= 1), "{cdrs:#?}");
    stage.cluster.wait_healthy(LIMIT).await.unwrap();
    let process = stage.cluster.node(node).unwrap();
    until("it logs why it lost its lease, and that it regained it", async || {
        let log = process.log_tail(usize::MAX);
        let log = log.get(earlier..).unwrap_or_default();
        let mut lines = log.lines();
        lines.any(|line| line.contains("lease.lost") && line.contains("the renewal ran late"))
            && lines.any(|line| line.contains("lease.regained") && line.contains("after_ms"))
    })
    .await;
    let again = stage.bring_up(10, node).await.unwrap();
    stage.hang_up(&again).await.unwrap();
    stage.expect_unharmed(again).await.unwrap();
    stage.cluster.pass().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn paused_follower_gives_up_its_calls() {
    sleeper(Victim::Follower).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn paused_leader_gives_up_its_calls() {
    sleeper(Victim::Leader).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn minority_sends_nothing_and_recovers_when_the_quorum_returns() {
    let mut stage = Stage::open(&ClusterOptions::default(), 1).await.unwrap();
    let held = stage.bring_up(10, 1).await.unwrap();
    for id in [2, 3] {
        stage.cluster.kill(id).unwrap();
    }
    let admin = stage.cluster.admin(1);
    until("/readyz reports that the lease has expired", async || {
        let verbose = admin.request("GET", "/readyz?verbose").await.unwrap();
        verbose.status == 503 && verbose.body.contains("[-] lease")
    })
    .await;
    let script = holdline_cluster_tests::ua::CalleeScript::answer_after_ms(20);
    let numbers = stage.numbers(10, script).await.unwrap();
    let to = stage.cluster.sip(1);
    let plans = numbers.iter().map(|number| CallerPlan::hold(number.clone(), to)).collect();
    stage.place(plans).await.unwrap();
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert_unanswered(&stage.caller, &numbers);
    assert!(numbers.iter().all(|number| stage.callee.ledger().call(number).is_none()));
    for id in [2, 3] {
        stage.cluster.restart(id).unwrap();
    }
    stage.cluster.wait_healthy(LIMIT).await.unwrap();
    for agent in [&stage.caller, &stage.callee] {
        Stage::all(agent, &numbers, LIMIT, "all calls established", Entry::up).await.unwrap();
    }
    stage.hang_up(&numbers).await.unwrap();
    stage.hang_up(&held).await.unwrap();
    stage.expect_unharmed([numbers, held].concat()).await.unwrap();
    stage.cluster.pass().unwrap();
}

fn assert_unanswered(caller: &Agent, numbers: &[String]) {
    let ledger = caller.ledger();
    for number in numbers {
        let call = ledger.call(number).unwrap();
        let received: Vec<_> =
            call.events.iter().filter(|event| event.way == Way::Received).collect();
        assert!(received.is_empty(), "{number} received {received:?} without a quorum");
    }
}
