//! Suspension, fraud rules and the limit on wrong passwords hold across nodes and through failures.

use std::time::Duration;

use holdline_api as api;
use holdline_api::SuspendBody;
use holdline_cluster_tests::cluster::{Cluster, ClusterOptions};
use holdline_cluster_tests::phone::Phone;
use holdline_cluster_tests::stage::Stage;
use holdline_cluster_tests::ua::{CalleeScript, CallerPlan, Entry, Order};
use holdline_model::EndReason;
use serde_json::json;

use crate::configuration::cli;
use crate::until;

const LIMIT: Duration = Duration::from_secs(20);
const PASSWORD: &str = "correct horse battery";

/// Places a call through a node, and returns its final status. An answered call stays up.
pub(crate) async fn call(stage: &mut Stage, node: u64, number: Option<&str>) -> u16 {
    let script = CalleeScript::answer_after_ms(20);
    let number = match number {
        Some(number) => {
            stage.callee.order(vec![Order::Script(number.into(), script)]).await.unwrap();
            number.to_owned()
        }
        None => stage.numbers(1, script).await.unwrap().remove(0),
    };
    stage.place(vec![CallerPlan::hold(number.clone(), stage.cluster.sip(node))]).await.unwrap();
    let is_final = |call: &Entry| call.final_status().is_some();
    let numbers = std::slice::from_ref(&number);
    Stage::all(&stage.caller, numbers, LIMIT, "a final response", is_final).await.unwrap();
    stage.caller.ledger().call(&number).unwrap().final_status().unwrap()
}

async fn wait_alert(cluster: &Cluster, kind: &str) {
    until(kind, async || cli(cluster, "alert list").contains(kind)).await;
}

fn options() -> ClusterOptions {
    let more = "[alarms]\nraise_after_ms = 500\n".to_owned();
    ClusterOptions { more, registrar: true, ..ClusterOptions::default() }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_suspension_ends_the_calls_although_the_node_that_took_it_dies() {
    let mut stage = Stage::open(&options(), 1).await.unwrap();
    cli(&stage.cluster, "tenant set caller channels=12");
    let calls = stage.bring_up(12, 2).await.unwrap();
    assert_eq!(call(&mut stage, 3, None).await, 503);
    assert_eq!(call(&mut stage, 3, Some("112")).await, 200);
    assert!(cli(&stage.cluster, "tenant show caller").contains("13 of 12 channels"));

    let body = SuspendBody { hang_up: true, ..SuspendBody::default() };
    stage.cluster.admin(1).fetch(api::suspend_tenant("caller", &body)).await.unwrap();
    stage.cluster.kill(1).unwrap();
    stage.wait_over(&calls).await.unwrap();
    let cdrs = stage.cdrs_of(&calls).await.unwrap();
    assert!(cdrs.iter().all(|cdr| cdr.end_reason == EndReason::Suspended), "{cdrs:?}");
    cli(&stage.cluster, "config rollback");
    for node in [2, 3] {
        assert_eq!(call(&mut stage, node, None).await, 403);
    }
    assert_eq!(stage.cluster.admin(2).calls().await.unwrap().len(), 1, "the emergency call");

    cli(&stage.cluster, "tenant resume caller");
    cli(&stage.cluster, "fraud add any max_concurrent=1 action=suspend");
    assert_eq!(call(&mut stage, 2, None).await, 200);
    assert_eq!(call(&mut stage, 3, None).await, 403);
    assert!(cli(&stage.cluster, "fraud status").contains("fraud rule any: 2 concurrent calls"));
    wait_alert(&stage.cluster, "fraud_suspected").await;

    cli(&stage.cluster, "fraud remove any");
    cli(&stage.cluster, "tenant resume caller");
    cli(&stage.cluster, "trunk disable caller");
    assert_eq!(call(&mut stage, 3, None).await, 503);
    cli(&stage.cluster, "trunk disable caller --direction outbound");
    assert_eq!(call(&mut stage, 3, None).await, 200);
    stage.cluster.pass().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn guesses_from_many_addresses_share_one_limit_that_survives_a_takeover() {
    // Each attacker guesses three times, so the limit is reached only if every guess is counted.
    let protection = vec![("account_auth_failures_burst".to_owned(), "60".to_owned())];
    let mut cluster = Cluster::start(&ClusterOptions { protection, ..options() }).await.unwrap();
    let domain = cluster.sip(1).ip().to_string();
    let path = format!("/v1/users/alice@{domain}");
    let added = cluster.admin(1).put(&path, &json!({"password": PASSWORD})).await.unwrap();
    assert_eq!(added.status, 200);
    let phone = async |cluster: &Cluster, host: u8, password: &str| {
        let address = cluster.site().address(host, 5060);
        Phone::new(address, "alice", &domain, password, address).await.unwrap()
    };
    let mut registered = phone(&cluster, 100, PASSWORD).await;
    assert_eq!(registered.register(cluster.sip(2), 600).await.unwrap().status, 200);
    for host in 101..=120 {
        let mut attacker = phone(&cluster, host, "wrong").await;
        let node = cluster.sip(u64::from(host % 3) + 1);
        assert_eq!(attacker.register(node, 600).await.unwrap().status, 401);
    }
    wait_alert(&cluster, "password_guessing").await;

    // The owner of the user's slot has seen all the guesses, and its successor none.
    let mut counts = Vec::new();
    for node in 1..=3 {
        let metrics = cluster.admin(node).metrics().await.unwrap();
        let failures = metrics.sum("holdline_sip_authentications_total", &["outcome=\"failed\""]);
        counts.push((failures > 0.0, node));
    }
    let (_, owner) = counts.into_iter().max().unwrap();
    cluster.kill(owner).unwrap();
    let other = cluster.sip(owner % 3 + 1);
    until("the phone is served again", async || {
        registered.register(other, 900).await.is_ok_and(|response| response.status == 200)
    })
    .await;
    let mut lucky = phone(&cluster, 121, PASSWORD).await;
    assert_eq!(lucky.register(other, 600).await.unwrap().status, 401);
    cli(&cluster, "limit reset account.auth_failures");
    until("a new phone registers", async || {
        lucky.register(other, 600).await.unwrap().status == 200
    })
    .await;
    cluster.pass().unwrap();
}
