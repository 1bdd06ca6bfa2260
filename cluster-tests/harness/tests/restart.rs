//! Kills all nodes while calls are active, and restarts them.

use std::time::Duration;

use holdline_cluster_tests::cluster::{Cluster, ClusterOptions};
use holdline_cluster_tests::reconcile::{Batch, Expect};
use holdline_cluster_tests::stage::Stage;
use holdline_cluster_tests::ua::{CalleeScript, CallerPlan, Entry, Kind, Trigger, UaMethod};

const MAX_CALL: Duration = Duration::from_secs(18);
const LIMIT: Duration = Duration::from_secs(30);

fn kill_all(cluster: &mut Cluster) {
    for id in 1..=3 {
        cluster.kill(id).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_deadlines_and_cdrs_survive_a_full_restart() {
    let max_call = u64::try_from(MAX_CALL.as_millis()).unwrap();
    let options =
        ClusterOptions { max_call_duration_ms: Some(max_call), ..ClusterOptions::default() };
    let mut stage = Stage::open(&options, 1).await.unwrap();
    let finished = stage.bring_up(10, 1).await.unwrap();
    stage.hang_up(&finished).await.unwrap();
    let billed = stage.cdrs_of(&finished).await.unwrap();
    assert_eq!(billed.len(), 10);
    let ended_by_bye = stage.bring_up(20, 2).await.unwrap();
    let ended_by_deadline = stage.bring_up(20, 3).await.unwrap();
    let ringing = stage.numbers(10, CalleeScript::ring_only()).await.unwrap();
    let to = stage.cluster.sip(1);
    let plans = ringing.iter().map(|number| CallerPlan::hold(number.clone(), to)).collect();
    stage.place(plans).await.unwrap();
    Stage::all(&stage.caller, &ringing, LIMIT, "ringing", Entry::rang).await.unwrap();

    kill_all(&mut stage.cluster);
    stage.cluster.start_all().await.unwrap();

    let after: Vec<_> =
        stage.cdrs_of(&finished).await.unwrap().into_iter().map(|cdr| cdr.id).collect();
    let before: Vec<_> = billed.into_iter().map(|cdr| cdr.id).collect();
    assert_eq!(after, before, "CDRs of calls that ended before the restart");
    let calls = stage.cluster.admin(2).calls().await.unwrap();
    assert_eq!(calls.len(), 50, "active calls");
    Stage::trigger_all(&stage.callee, &ringing, Trigger::Answer).await.unwrap();
    for agent in [&stage.caller, &stage.callee] {
        Stage::all(agent, &ringing, LIMIT, "all calls established", Entry::up).await.unwrap();
    }
    stage.hang_up(&ringing).await.unwrap();
    stage.hang_up(&ended_by_bye).await.unwrap();
    stage.wait_over(&ended_by_deadline).await.unwrap();
    check_deadlines(&stage, &ended_by_deadline).await;
    let verdict =
        stage.verify(&Batch::new(ended_by_deadline, Expect::EndedBySwitch)).await.unwrap();
    assert!(verdict.clean(), "{verdict:#?}");
    stage.expect_unharmed([finished, ended_by_bye, ringing].concat()).await.unwrap();
    stage.cluster.pass().unwrap();
}

/// Checks that the maximum call duration includes the downtime.
async fn check_deadlines(stage: &Stage, numbers: &[String]) {
    let cdrs = stage.cdrs_of(numbers).await.unwrap();
    for number in numbers {
        // The duration starts when the switch receives the 200. The caller gets it a commit later.
        let answer = Kind::Response(200, UaMethod::Invite);
        let answered = stage.callee.ledger().call(number).unwrap().sent(answer).unwrap();
        let bye = Kind::Request(UaMethod::Bye);
        let lasted = stage.caller.ledger().call(number).unwrap().received(bye).unwrap() - answered;
        let early = MAX_CALL.saturating_sub(Duration::from_millis(200));
        let late = MAX_CALL + Duration::from_secs(2);
        assert!(lasted >= early && lasted <= late, "{number} lasted {lasted:?}");
        let cdr = cdrs.iter().find(|cdr| cdr.number() == number).unwrap();
        assert_eq!(cdr.hangup_by.as_str(), "timer");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn byes_sent_while_all_nodes_are_down_are_answered_after_the_restart() {
    let mut stage = Stage::open(&ClusterOptions::default(), 1).await.unwrap();
    let numbers = stage.bring_up(30, 2).await.unwrap();
    kill_all(&mut stage.cluster);
    Stage::trigger_all(&stage.caller, &numbers, Trigger::HangUp).await.unwrap();
    stage.cluster.start_all().await.unwrap();
    stage.wait_over(&numbers).await.unwrap();
    stage.expect_unharmed(numbers).await.unwrap();
    assert!(stage.strays().is_empty(), "{:#?}", stage.strays());
    stage.cluster.pass().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_that_ended_during_a_full_restart_are_billed_to_its_start() {
    check_outage(true).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_that_ended_during_a_loss_of_quorum_are_billed_to_its_start() {
    check_outage(false).await;
}

/// Ends calls unnoticed while all nodes are killed, or while two are paused.
async fn check_outage(is_restart: bool) {
    const TALK: Duration = Duration::from_secs(5);
    let mut stage = Stage::open(&ClusterOptions::default(), 1).await.unwrap();
    let began = tokio::time::Instant::now();
    let by_caller = stage.bring_up(10, 1).await.unwrap();
    let by_callee = stage.bring_up(10, 2).await.unwrap();
    let survivors = stage.bring_up(10, 3).await.unwrap();
    tokio::time::sleep(TALK).await;
    if is_restart {
        kill_all(&mut stage.cluster);
    } else {
        for id in [2, 3] {
            stage.cluster.node(id).unwrap().pause().await.unwrap();
        }
    }
    let longest = began.elapsed() + Duration::from_secs(1);
    Stage::trigger_all(&stage.caller, &by_caller, Trigger::Forget).await.unwrap();
    Stage::trigger_all(&stage.callee, &by_callee, Trigger::Forget).await.unwrap();
    // The nodes probe their calls only after an outage of 5 s.
    tokio::time::sleep(Duration::from_secs(8)).await;
    if is_restart {
        stage.cluster.start_all().await.unwrap();
    } else {
        for id in [2, 3] {
            stage.cluster.node(id).unwrap().resume().unwrap();
        }
    }
    let ended = [by_caller, by_callee].concat();
    stage.wait_over(&ended).await.unwrap();
    let cdrs = stage.cdrs_of(&ended).await.unwrap();
    assert_eq!(cdrs.len(), ended.len(), "the other calls continue");
    for cdr in cdrs {
        let billed = Duration::from_millis(cdr.duration_ms);
        assert!((TALK / 2..longest).contains(&billed), "{cdr:?}");
    }
    stage.hang_up(&survivors).await.unwrap();
    stage.expect_unharmed(survivors).await.unwrap();
    stage.cluster.pass().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_bye_that_is_sent_during_a_short_restart_is_billed_to_its_start() {
    for nodes in [1, 3] {
        let options = ClusterOptions { nodes, ..ClusterOptions::default() };
        let mut stage = Stage::open(&options, 1).await.unwrap();
        let calls = stage.bring_up(4, 1).await.unwrap();
        stage.declare(holdline_check::Condition::NoQuorum);
        (1..=nodes.into()).for_each(|id| _ = stage.cluster.kill(id).unwrap());
        Stage::trigger_all(&stage.caller, &calls, Trigger::HangUp).await.unwrap();
        // This is the outage. It is too short to show as a gap between two `InService` entries.
        tokio::time::sleep(Duration::from_secs(2)).await;
        stage.cluster.start_all().await.unwrap();
        stage.wait_over(&calls).await.unwrap();
        assert!(stage.cdrs_of(&calls).await.unwrap().iter().all(|cdr| cdr.end_estimated));
        stage.expect_unharmed(calls).await.unwrap();
        stage.cluster.pass().unwrap();
    }
}
