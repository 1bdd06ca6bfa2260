//! When a node is taken over: at once after a crash, after its lease without proof of its death,
//! and never for a stall.

use std::fs;
use std::time::Duration;

use holdline_cluster_tests::cluster::{Cluster, ClusterOptions, SipTransport};
use holdline_cluster_tests::stage::{Scene, Stage, Victim};
use holdline_cluster_tests::ua::{Entry, InDialog, Kind, Trigger, UaMethod, Way};
use rustix::process::{Pid, Signal, kill_process};
use tokio::time::sleep;

use crate::until;

const LIMIT: Duration = Duration::from_secs(30);
/// Without proof, the others wait for the lease of 1.5 s, counted from its last renewal.
const SILENCE: Duration = Duration::from_millis(1_200);
/// The interval between the BYEs that find out when the successor serves the calls.
const APART: Duration = Duration::from_millis(50);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Death {
    Crash,
    PowerLoss,
}

/// Ends the owner of some calls, and hangs them up one by one. Returns the time until the first BYE
/// reaches its callee.
async fn signaling_gap(stage: &mut Stage, victim: Victim, death: Death) -> Duration {
    let node = stage.choose(victim).await.unwrap();
    let numbers = stage.bring_up(if death == Death::Crash { 20 } else { 50 }, node).await.unwrap();
    let children = stage.cluster.node(node).unwrap().children();
    assert!(!children.is_empty(), "the node has no exit monitor");
    let died = match death {
        Death::Crash => stage.cluster.kill(node).unwrap(),
        Death::PowerLoss => stage.cluster.power_off(node).unwrap(),
    };
    Stage::trigger_each(&stage.caller, &numbers, Trigger::HangUp, APART).await.unwrap();
    stage.wait_over(&numbers).await.unwrap();
    let bye = |number: &String| {
        stage.callee.ledger().call(number)?.received(Kind::Request(UaMethod::Bye))
    };
    let resumed = numbers.iter().filter_map(bye).min().unwrap();
    // A zombie has no command line.
    let has_ended =
        |pid: &u32| fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default().is_empty();
    until("the node's children have exited", async || children.iter().all(has_ended)).await;
    Scene::bring_back(stage, node).await.unwrap();
    let verdict = stage.verify_answered(numbers).await.unwrap();
    assert!(verdict.clean(), "{victim:?}, {death:?}: {verdict:#?}");
    resumed - died
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_crash_is_taken_over_at_once_and_a_power_loss_after_the_lease() {
    let mut stage = Stage::open(&ClusterOptions::default(), 1).await.unwrap();
    let crash = signaling_gap(&mut stage, Victim::Follower, Death::Crash).await;
    assert!(crash < SILENCE, "{crash:?}");
    let power_loss = signaling_gap(&mut stage, Victim::Follower, Death::PowerLoss).await;
    // On a busy machine, the last renewal may have been late.
    assert!(power_loss > SILENCE * 2 / 3, "{power_loss:?}");
    stage.cluster.pass().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_exit_monitor_that_dies_is_replaced_by_one_that_reports_a_crash() {
    let mut cluster = Cluster::start(&ClusterOptions::default()).await.unwrap();
    let node = &*cluster.node(3).unwrap();
    let is_monitor = |pid: &u32| {
        fs::read_to_string(format!("/proc/{pid}/comm"))
            .is_ok_and(|name| name.trim() == "holdline-exit")
    };
    let monitor = || node.children().into_iter().find(is_monitor);
    until("the first monitor runs", async || monitor().is_some()).await;
    let first = monitor().unwrap();
    kill_process(Pid::from_raw(first.try_into().unwrap()).unwrap(), Signal::KILL).unwrap();
    until("another monitor runs", async || monitor().is_some_and(|pid| pid != first)).await;
    assert!(node.log_tail(usize::MAX).contains("node.exit_monitor_failed"));
    // The node has passed the notice to that monitor by the time it responds.
    cluster.settle().await.unwrap();
    let other = cluster.node(1).unwrap().log.clone();
    let is_reported = || fs::read_to_string(&other).unwrap().contains("peer.exited");
    assert!(!is_reported(), "the death of a monitor is no proof");
    cluster.kill(3).unwrap();
    until("the exit notice", async || is_reported()).await;
    cluster.pass().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs an idle machine; run by make chaos"]
async fn signaling_resumes_within_the_promised_time() {
    let mut exceeded = Vec::new();
    for (victim, death, limit_ms) in [
        (Victim::Follower, Death::Crash, 500),
        (Victim::Leader, Death::Crash, 1_000),
        (Victim::Follower, Death::PowerLoss, 2_500),
        (Victim::Leader, Death::PowerLoss, 2_500),
    ] {
        // A node that fails repeatedly is given more time, so each case has a new cluster.
        let mut stage = Stage::open(&ClusterOptions::default(), 1).await.unwrap();
        let gap_ms = signaling_gap(&mut stage, victim, death).await.as_millis();
        eprintln!("gap: signaling, {victim:?}, {death:?}: {gap_ms} ms (limit {limit_ms})");
        exceeded.extend((gap_ms > limit_ms).then_some((victim, death)));
        stage.cluster.pass().unwrap();
    }
    assert!(exceeded.is_empty(), "the limit is exceeded for {exceeded:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs an idle machine; run by make chaos"]
async fn calls_leave_the_fixed_address_of_a_crashed_node_within_two_seconds() {
    let options = ClusterOptions { address_scope: Some("node"), ..ClusterOptions::default() };
    let mut stage = Stage::open(&options, 1).await.unwrap();
    for victim in [Victim::Follower, Victim::Leader] {
        let node = stage.choose(victim).await.unwrap();
        let numbers = stage.bring_up_with(50, node, Some(InDialog::ACCEPTS)).await.unwrap();
        // The ACKs are committed lazily. Without them, the successor would retransmit each 200.
        let admin = stage.cluster.admin(node);
        until("the calls are confirmed", async || {
            admin.calls().await.unwrap().iter().all(|call| call.state.as_str() == "confirmed")
        })
        .await;
        let died = stage.cluster.kill(node).unwrap();
        let has_moved = |entry: &Entry| {
            let mut received = entry.events.iter().filter(|event| event.way == Way::Received);
            received.any(|event| event.at > died && event.kind == Kind::Request(UaMethod::Invite))
                && received.any(|event| event.kind == Kind::Request(UaMethod::Ack))
        };
        for agent in [&stage.caller, &stage.callee] {
            Stage::all(agent, &numbers, LIMIT, "all legs have moved", has_moved).await.unwrap();
        }
        let took = died.elapsed();
        eprintln!("gap: moving 50 calls, {victim:?}, Crash: {} ms (limit 2000)", took.as_millis());
        assert!(took < Duration::from_secs(2), "{victim:?}: {took:?}");
        stage.hang_up(&numbers).await.unwrap();
        Scene::bring_back(&mut stage, node).await.unwrap();
        let verdict = stage.verify_answered(numbers).await.unwrap();
        assert!(verdict.clean(), "{victim:?}: {verdict:#?}");
    }
    stage.cluster.pass().unwrap();
}

/// Returns the Raft term and the epochs of the slots.
async fn epochs(stage: &Stage) -> (u64, Vec<u64>) {
    let admin = stage.cluster.admin(1);
    let slots = admin.slots().await.unwrap();
    (admin.health().await.unwrap().term, slots.iter().map(|slot| slot.epoch).collect())
}

/// The stalls are shorter than the promised second, because other tests add their own.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stalls_move_nothing_and_close_no_connection() {
    const STALL: Duration = Duration::from_millis(700);
    let options = ClusterOptions {
        caller_over: SipTransport::Tcp,
        callee_over: SipTransport::Tcp,
        ..ClusterOptions::default()
    };
    let mut stage = Stage::open(&options, 1).await.unwrap();
    let leader = stage.choose(Victim::Leader).await.unwrap();
    let follower = stage.choose(Victim::Follower).await.unwrap();
    let before = epochs(&stage).await;
    for stalled in [vec![follower], vec![leader], vec![1, 2, 3]] {
        let numbers = stage.bring_up(10, stalled[0]).await.unwrap();
        for id in &stalled {
            stage.cluster.node(*id).unwrap().stall().await.unwrap();
        }
        Stage::trigger_all(&stage.caller, &numbers[..5], Trigger::HangUp).await.unwrap();
        sleep(STALL).await;
        for id in &stalled {
            stage.cluster.node(*id).unwrap().resume().unwrap();
        }
        stage.hang_up(&numbers).await.unwrap();
        let verdict = stage.verify_answered(numbers).await.unwrap();
        assert!(verdict.clean(), "nodes {stalled:?}: {verdict:#?}");
        assert_eq!(epochs(&stage).await, before, "nodes {stalled:?}");
    }
    assert_eq!(stage.caller.closed_connections() + stage.callee.closed_connections(), 0);
    stage.cluster.pass().unwrap();
}
