//! Calls through a cluster with no failures.

use std::time::Duration;

use holdline_api as api;
use holdline_api::CdrView;
use holdline_check::Harm;
use holdline_cluster_tests::cluster::{ClusterOptions, Site};
use holdline_cluster_tests::reconcile::{Batch, Expect};
use holdline_cluster_tests::stage::Stage;
use holdline_cluster_tests::ua::{
    Agent, CalleeScript, CallerPlan, Entry, Kind, Last, Order, UaMethod, When,
};

const LIMIT: Duration = Duration::from_secs(20);

async fn open() -> Stage {
    Stage::open(&ClusterOptions::default(), 1).await.unwrap()
}

async fn record(stage: &Stage, number: &str) -> CdrView {
    let cdrs = stage.cdrs_of(&[number.to_owned()]).await.unwrap();
    let mut found = cdrs.into_iter().filter(|cdr| cdr.number() == number);
    let first = found.next().unwrap();
    assert_eq!(found.next().map(|second| second.id), None, "duplicate CDR");
    first
}

fn assert_no_anomalies(stage: &Stage) {
    for agent in [&stage.caller, &stage.callee] {
        let ledger = agent.ledger();
        assert!(ledger.anomalies().is_empty(), "{:#?}", ledger.anomalies());
        assert!(ledger.strays().is_empty(), "{:#?}", ledger.strays());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_pass_through_every_node_and_either_party_can_hang_up() {
    let mut stage = open().await;
    for node in 1..=3 {
        let numbers = stage.bring_up(20, node).await.unwrap();
        stage.hang_up(&numbers).await.unwrap();
        let verdict = stage.verify_answered(numbers).await.unwrap();
        assert!(verdict.clean(), "node {node}: {verdict:#?}");
        assert!(verdict.duration_error < Duration::from_millis(500), "{verdict:#?}");
    }
    let script = CalleeScript { hang_up: When::ms(300), ..CalleeScript::answer_after_ms(20) };
    let numbers = stage.numbers(20, script).await.unwrap();
    let to = stage.cluster.sip(2);
    let plans = numbers.iter().map(|number| CallerPlan::hold(number.clone(), to)).collect();
    stage.place(plans).await.unwrap();
    stage.wait_over(&numbers).await.unwrap();
    assert_eq!(record(&stage, &numbers[0]).await.hangup_by.as_str(), "callee");
    stage.expect_unharmed(numbers).await.unwrap();
    assert_no_anomalies(&stage);
    stage.cluster.pass().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_that_the_switch_hangs_up_count_as_harmed_unless_the_test_ordered_that() {
    let options = ClusterOptions { max_call_duration_ms: Some(400), ..ClusterOptions::default() };
    let mut stage = Stage::open(&options, 1).await.unwrap();
    let numbers = stage.numbers(10, CalleeScript::answer_after_ms(20)).await.unwrap();
    let to = stage.cluster.sip(1);
    let plans = numbers.iter().map(|number| CallerPlan::hold(number.clone(), to)).collect();
    stage.place(plans).await.unwrap();
    stage.wait_over(&numbers).await.unwrap();
    let verdict = stage.verify_answered(numbers.clone()).await.unwrap();
    assert!(!verdict.clean());
    assert_eq!(verdict.report.by_harm().get(&Harm::Dropped), Some(&10), "{verdict:#?}");
    let ordered = stage.verify(&Batch::new(numbers, Expect::EndedBySwitch)).await.unwrap();
    assert!(ordered.clean(), "{ordered:#?}");
    stage.cluster.pass().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn early_media_and_late_offers_pass_through() {
    let mut stage = open().await;
    let script = CalleeScript { early_media: true, ..CalleeScript::answer_after_ms(200) };
    let numbers = stage.numbers(10, script).await.unwrap();
    let to = stage.cluster.sip(1);
    let plan = |number: &String| {
        let late_offer = number.ends_with(['1', '3', '5', '7', '9']);
        CallerPlan { late_offer, ..CallerPlan::hold(number.clone(), to).hang_up_after_ms(200) }
    };
    stage.place(numbers.iter().map(plan).collect()).await.unwrap();
    stage.wait_over(&numbers).await.unwrap();
    let early = Kind::Response(183, UaMethod::Invite);
    let received = |call: &Entry| call.received(early).is_some();
    Stage::all(&stage.caller, &numbers, LIMIT, "183", received).await.unwrap();
    stage.expect_unharmed(numbers).await.unwrap();
    assert_no_anomalies(&stage);
    stage.cluster.pass().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rejections_reach_the_caller_and_the_cdr() {
    let mut stage = open().await;
    for (status, disposition) in [(486, "BUSY"), (603, "BUSY"), (480, "NO ANSWER"), (404, "FAILED")]
    {
        let numbers = stage.numbers(3, CalleeScript::reject(status)).await.unwrap();
        let to = stage.cluster.sip(3);
        let plans = numbers.iter().map(|number| CallerPlan::hold(number.clone(), to)).collect();
        stage.place(plans).await.unwrap();
        stage.wait_over(&numbers).await.unwrap();
        for number in &numbers {
            let found = stage.caller.ledger().call(number).and_then(Entry::final_status);
            assert_eq!(found, Some(status));
            assert_eq!(record(&stage, number).await.disposition.as_str(), disposition);
        }
    }
    assert_no_anomalies(&stage);
    stage.cluster.pass().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn next_trunk_is_tried_after_a_503_or_a_timeout() {
    let options = ClusterOptions {
        target_timeout_ms: Some(1500),
        no_answer_timeout_ms: Some(20_000),
        ..ClusterOptions::default()
    };
    let stage = Stage::open(&options, 1).await.unwrap();
    let backup = Agent::start(stage.cluster.site().backup(), 77).unwrap();
    let scripts = [("21", CalleeScript::reject(503)), ("22", CalleeScript::silent())];
    for (prefix, script) in scripts {
        stage.callee.order(vec![Order::Script(prefix.into(), script)]).await.unwrap();
    }
    let numbers: Vec<String> = ["2101", "2102", "2201", "2202"].map(String::from).into();
    let to = stage.cluster.sip(1);
    let plan = |number: &String| CallerPlan::hold(number.clone(), to).hang_up_after_ms(200);
    stage.place(numbers.iter().map(plan).collect()).await.unwrap();
    for agent in [&stage.caller, &backup] {
        Stage::all(agent, &numbers, LIMIT, "all calls ended", |call| call.over).await.unwrap();
    }
    for number in &numbers {
        assert_eq!(stage.caller.ledger().call(number).and_then(Entry::final_status), Some(200));
        assert_eq!(record(&stage, number).await.disposition.as_str(), "ANSWERED");
    }
    stage.cluster.pass().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn next_trunk_is_tried_immediately_after_icmp_port_unreachable() {
    let site = Site::claim(3).unwrap();
    let more = format!(
        "[[trunk]]\nname = \"closed\"\naddress = \"{}\"\nsources = []\n\
         [[route]]\nprefix = \"7\"\ntrunks = [\"closed\", \"callee\"]\n",
        site.address(60, 5060)
    );
    let options = ClusterOptions { more, ..ClusterOptions::default() };
    let mut stage = Stage::open_at(site, &options, 1).unwrap();
    stage.cluster.start_all().await.unwrap();
    let numbers: Vec<String> = ["7001", "7002", "7003"].map(String::from).into();
    let to = stage.cluster.sip(1);
    let plan = |number: &String| CallerPlan::hold(number.clone(), to).hang_up_after_ms(200);
    stage.place(numbers.iter().map(plan).collect()).await.unwrap();
    stage.wait_over(&numbers).await.unwrap();
    for number in &numbers {
        let answered = stage.caller.ledger().call(number).map(|call| {
            let invite = call.sent(Kind::Request(UaMethod::Invite)).unwrap();
            call.received(Kind::Response(200, UaMethod::Invite)).unwrap() - invite
        });
        // A timeout would have taken 4 s.
        assert!(answered.unwrap() < Duration::from_secs(1), "{answered:?}");
    }
    stage.cluster.pass().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unanswered_call_times_out() {
    let options = ClusterOptions { no_answer_timeout_ms: Some(2000), ..ClusterOptions::default() };
    let mut stage = Stage::open(&options, 1).await.unwrap();
    let numbers = stage.numbers(5, CalleeScript::ring_only()).await.unwrap();
    let to = stage.cluster.sip(2);
    let plans = numbers.iter().map(|number| CallerPlan::hold(number.clone(), to)).collect();
    stage.place(plans).await.unwrap();
    stage.wait_over(&numbers).await.unwrap();
    for number in &numbers {
        let rang = stage.caller.ledger().call(number).map(|call| {
            let invite = call.sent(Kind::Request(UaMethod::Invite)).unwrap();
            call.received(Kind::Response(408, UaMethod::Invite)).unwrap() - invite
        });
        let rang = rang.unwrap();
        // The deadline is in cluster time, which a newly started node still adjusts by a few
        // milliseconds.
        assert!((1_950..4_000).contains(&rang.as_millis()), "{rang:?}");
        assert_eq!(record(&stage, number).await.disposition.as_str(), "NO ANSWER");
    }
    assert_no_anomalies(&stage);
    stage.cluster.pass().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn in_dialog_request_to_another_node_gets_its_response_from_that_node() {
    let mut stage = open().await;
    let script = CalleeScript::answer_after_ms(20);
    let numbers = stage.numbers(30, script).await.unwrap();
    let to = stage.cluster.sip(1);
    let other = stage.cluster.sip(2);
    let plan = |number: &String| CallerPlan {
        in_dialog_to: Some(other),
        ..CallerPlan::hold(number.clone(), to).hang_up_after_ms(500)
    };
    stage.place(numbers.iter().map(plan).collect()).await.unwrap();
    stage.wait_over(&numbers).await.unwrap();
    stage.expect_unharmed(numbers.clone()).await.unwrap();
    assert_no_anomalies(&stage);
    for number in &numbers {
        let owners = record(&stage, number).await.owners;
        assert!(owners.iter().all(|owner| owner.node == 1), "{owners:?}");
    }
    stage.cluster.pass().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_administrator_hangs_up_both_sides() {
    let mut stage = open().await;
    let numbers = stage.bring_up(4, 1).await.unwrap();
    // Use a node that does not own the calls.
    let admin = stage.cluster.admin(3);
    let calls = admin.calls().await.unwrap();
    assert_eq!(calls.len(), 4);
    for call in &calls {
        assert_eq!(call.owner, Some(1));
        admin.send(api::hang_up_call(&call.id)).await.unwrap();
    }
    stage.wait_over(&numbers).await.unwrap();
    for number in &numbers {
        assert_eq!(record(&stage, number).await.hangup_by.as_str(), "admin");
    }
    let unknown = admin.request("DELETE", "/v1/calls/00000000000000000000").await.unwrap();
    assert_eq!(unknown.status, 404);
    assert_eq!(unknown.headers["content-type"], "application/problem+json");
    assert_no_anomalies(&stage);
    stage.cluster.pass().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_late_busy_after_ringing_is_relayed() {
    let mut stage = open().await;
    let script =
        CalleeScript { last: Last::Reject(486, When::ms(300)), ..CalleeScript::ring_only() };
    let numbers = stage.numbers(5, script).await.unwrap();
    let to = stage.cluster.sip(1);
    let plans = numbers.iter().map(|number| CallerPlan::hold(number.clone(), to)).collect();
    stage.place(plans).await.unwrap();
    stage.wait_over(&numbers).await.unwrap();
    for number in &numbers {
        let ledger = stage.caller.ledger();
        let call = ledger.call(number).unwrap();
        assert!(call.rang());
        assert_eq!(call.final_status(), Some(486));
    }
    assert_no_anomalies(&stage);
    stage.cluster.pass().unwrap();
}
