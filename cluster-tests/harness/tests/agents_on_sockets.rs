//! Tests the user agents on real sockets.

use std::assert_matches;
use std::time::Duration;

use holdline_cluster_tests::cluster::Site;
use holdline_cluster_tests::ua::{
    Agent, AgentError, CalleeScript, CallerPlan, Entry, Ledger, Order, Trigger,
};

const LIMIT: Duration = Duration::from_secs(30);

fn every(numbers: &[String], met: impl Fn(&Entry) -> bool) -> impl Fn(&Ledger) -> bool {
    move |ledger| numbers.iter().all(|number| ledger.call(number).is_some_and(&met))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_thousand_concurrent_calls() {
    let site = Site::claim(0).unwrap();
    let caller = Agent::start(site.caller(), 1).unwrap();
    let callee = Agent::start(site.callee(), 2).unwrap();
    callee
        .order(vec![Order::Script("1".into(), CalleeScript::answer_after_ms(100))])
        .await
        .unwrap();
    let numbers: Vec<String> = (0..2000).map(|n| format!("1{n:04}")).collect();
    for burst in numbers.chunks(100) {
        let place = |number: &String| Order::Place(CallerPlan::hold(number.clone(), site.callee()));
        caller.order(burst.iter().map(place).collect()).await.unwrap();
    }
    caller.wait(LIMIT, "all calls established", every(&numbers, Entry::up)).await.unwrap();
    callee.wait(LIMIT, "all calls established", every(&numbers, Entry::up)).await.unwrap();
    for burst in numbers.chunks(100) {
        let hang_up = |number: &String| Order::Trigger(number.clone(), Trigger::HangUp);
        caller.order(burst.iter().map(hang_up).collect()).await.unwrap();
    }
    caller.wait(LIMIT, "all calls ended", every(&numbers, |call| call.over)).await.unwrap();
    callee.wait(LIMIT, "all calls ended", every(&numbers, |call| call.over)).await.unwrap();
    for agent in [&caller, &callee] {
        let ledger = agent.ledger();
        assert!(ledger.anomalies().is_empty(), "{:?}", ledger.anomalies());
        assert!(ledger.strays().is_empty(), "{:?}", ledger.strays());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn timeout_names_the_awaited_condition() {
    let site = Site::claim(0).unwrap();
    let caller = Agent::start(site.caller(), 1).unwrap();
    let plan = CallerPlan::hold("1", site.callee());
    caller.order(vec![Order::Place(plan)]).await.unwrap();
    let limit = Duration::from_millis(50);
    let late = caller.wait(limit, "a response", |ledger| ledger.entries()[0].over).await;
    assert_matches!(late, Err(AgentError::Late { what, .. }) if what == "a response");
    assert!(Agent::start(site.caller(), 3).is_err(), "two agents must not share an address");
}
