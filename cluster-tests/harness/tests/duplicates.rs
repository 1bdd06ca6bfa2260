//! One INVITE that is sent to two nodes, as in DNS SRV failover.

use std::time::Duration;

use holdline_cluster_tests::cluster::ClusterOptions;
use holdline_cluster_tests::stage::Stage;
use holdline_cluster_tests::ua::{CalleeScript, CallerPlan, Entry, Kind, Trigger, UaMethod};

const LIMIT: Duration = Duration::from_secs(15);

/// Places calls through node 1 and waits until they ring.
async fn ringing(stage: &mut Stage) -> Vec<String> {
    let numbers = stage.numbers(10, CalleeScript::ring_only()).await.unwrap();
    let to = stage.cluster.sip(1);
    let plans = numbers.iter().map(|number| CallerPlan::hold(number.clone(), to)).collect();
    stage.place(plans).await.unwrap();
    Stage::all(&stage.caller, &numbers, LIMIT, "ringing", Entry::rang).await.unwrap();
    numbers
}

/// Sends the INVITEs to node 2 too, and waits until each copy gets this response.
async fn duplicate(stage: &Stage, numbers: &[String], status: u16) {
    let copy = Trigger::Duplicate(stage.cluster.sip(2));
    Stage::trigger_all(&stage.caller, numbers, copy).await.unwrap();
    let got =
        move |entry: &Entry| entry.received(Kind::Response(status, UaMethod::Other)).is_some();
    Stage::all(&stage.caller, numbers, LIMIT, "the responses to the copies", got).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_gets_482_while_the_first_address_is_served_even_by_a_successor() {
    let mut stage = Stage::open(&ClusterOptions::default(), 1).await.unwrap();
    let before = ringing(&mut stage).await;
    duplicate(&stage, &before, 482).await;
    let during = ringing(&mut stage).await;
    // A successor knows that the caller has a response only once the ringing is committed.
    let admin = stage.cluster.admin(1);
    let is_committed =
        async || admin.calls().await.unwrap().iter().all(|call| call.status.as_str() == "ringing");
    crate::until("the ringing is committed", is_committed).await;
    stage.cluster.kill(1).unwrap();
    duplicate(&stage, &during, 482).await;
    let numbers = [before, during].concat();
    Stage::trigger_all(&stage.callee, &numbers, Trigger::Answer).await.unwrap();
    for agent in [&stage.caller, &stage.callee] {
        Stage::all(agent, &numbers, LIMIT, "all calls established", Entry::up).await.unwrap();
    }
    stage.hang_up(&numbers).await.unwrap();
    stage.expect_unharmed(numbers).await.unwrap();
    stage.cluster.pass().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_retry_replaces_a_ringing_call_whose_pop_is_lost() {
    let pops = ["fra", "ams", "lon"].map(str::to_owned).to_vec();
    let options = ClusterOptions { pops, ..ClusterOptions::default() };
    let mut stage = Stage::open(&options, 1).await.unwrap();
    let numbers = ringing(&mut stage).await;
    stage.cluster.kill(1).unwrap();
    duplicate(&stage, &numbers, 180).await;
    let cdrs = stage.cdrs_of(&numbers).await.unwrap();
    assert_eq!(cdrs.len(), numbers.len(), "the first attempts have ended");
    assert!(cdrs.iter().all(|cdr| cdr.disposition.as_str() == "CANCELED" && cdr.hangup_by.as_str() == "switch"));
    assert_eq!(stage.cluster.admin(2).calls().await.unwrap().len(), numbers.len());
    stage.cluster.pass().unwrap();
}
