//! A prepaid tenant, configured, topped up and watched as an operator does.

use holdline_api::{self as api, PagingQuery, TopUpBody};
use holdline_cluster_tests::cluster::{Cluster, ClusterOptions};
use holdline_cluster_tests::stage::Stage;
use holdline_model::{EndReason, Money};

use crate::configuration::{assert_rejected, cli};
use crate::tenants::call;
use crate::until;

/// Makes the caller's tenant prepaid, at one cent per second.
pub(crate) fn make_prepaid(cluster: &Cluster) {
    std::fs::write(cluster.dir().join("deck.csv"), "prefix,rate,increment\n1,0.60,1/1\n").unwrap();
    cli(cluster, "deck apply retail deck.csv --currency=EUR");
    cli(cluster, "tenant set caller sell_deck=retail prepaid=true low_balance=0.05");
}

/// Checks that the balance is `paid` minus the prices of all CDRs, and returns it.
pub(crate) async fn assert_reconciles(cluster: &Cluster, paid: &str) -> Money {
    let admin = cluster.any_admin().unwrap();
    let money = |text: &str| text.parse::<Money>().unwrap();
    let cdrs = admin.cdrs().await.unwrap();
    let charged: Money = cdrs.iter().filter_map(|cdr| cdr.price).sum();
    let account = admin.fetch(api::get_balance("caller")).await.unwrap();
    assert!(charged > Money::ZERO);
    assert_eq!(account.balance, money(paid) - charged, "{account:?}");
    assert_eq!(account.reserved, Money::ZERO);
    account.balance
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_through_all_nodes_end_when_the_money_does() {
    let more = "[alarms]\nraise_after_ms = 500\n".to_owned();
    let mut stage =
        Stage::open(&ClusterOptions { more, ..ClusterOptions::default() }, 1).await.unwrap();
    make_prepaid(&stage.cluster);
    assert_eq!(call(&mut stage, 1, Some("1999000")).await, 402);
    let route = stage.cluster.operator(&["route", "test", "1999000", "--trunk", "caller"]).output();
    let route = format!("{:?}", route.unwrap());
    assert!(route.contains("does not cover the call"), "{route}");
    let is_explained = async || {
        let trace = stage.cluster.operator(&["call", "trace", "1999000"]).output().unwrap();
        String::from_utf8_lossy(&trace.stdout).contains("minimum charge")
    };
    until("the reason in the trace", is_explained).await;

    cli(&stage.cluster, "tenant top-up caller 0.42 --key a");
    let mut calls = Vec::new();
    for node in 1..=3 {
        calls.extend(stage.bring_up(2, node).await.unwrap());
    }
    stage.cluster.kill(2).unwrap();
    stage.wait_over(&calls).await.unwrap();
    let cdrs = stage.cdrs_of(&calls).await.unwrap();
    assert!(cdrs.iter().all(|cdr| cdr.end_reason == EndReason::BalanceExhausted), "{cdrs:?}");
    assert_eq!(assert_reconciles(&stage.cluster, "0.42").await, Money::ZERO);
    assert_eq!(call(&mut stage, 3, Some("112")).await, 200);
    until("the alert", async || cli(&stage.cluster, "alert list").contains("balance_low")).await;
    assert!(!cli(&stage.cluster, "alarm list").contains("balance"));
    until("the metric", async || {
        let metrics = stage.cluster.admin(3).metrics().await.unwrap();
        metrics.sum("holdline_alerts_open", &["kind=\"balance_low\""]) > 0.0
    })
    .await;

    cli(&stage.cluster, "tenant set caller prepaid= credit_limit=1000");
    let calls = stage.bring_up(1, 3).await.unwrap();
    cli(&stage.cluster, "tenant set caller credit_limit=0");
    stage.wait_over(&calls).await.unwrap();
    stage.cluster.pass().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_operator_tops_up_and_only_once_per_key() {
    let cluster = Cluster::start(&ClusterOptions::default()).await.unwrap();
    make_prepaid(&cluster);
    let body = |amount: &str| TopUpBody {
        amount: amount.parse().unwrap(),
        key: Some("invoice-1".to_owned()),
        note: "private".to_owned(),
    };
    let send = async |node| {
        let response = cluster.admin(node).send(api::top_up("caller", &body("12.50"))).await;
        response.unwrap().status.as_u16()
    };
    let mut statuses: [u16; 3] = tokio::join!(send(1), send(2), send(3)).into();
    statuses.sort_unstable();
    assert_eq!(statuses, [200, 200, 201]);
    assert_rejected(&cluster, "tenant top-up caller 13 --key invoice-1", "already been used");
    assert_rejected(&cluster, "tenant top-up calller 13", "has no account");
    cli(&cluster, "tenant top-up caller -2.5");
    assert!(cli(&cluster, "tenant balance caller").contains("10.0000 EUR (prepaid)"));

    let token = cli(&cluster, "token create own --role admin --tenant caller");
    let own = cluster.admin(2).with_token(token.trim());
    let rejected = own.fetch(api::top_up("caller", &body("1000"))).await.unwrap_err();
    assert_eq!(rejected.status(), Some(403));
    let account = own.fetch(api::get_balance("caller")).await.unwrap();
    assert_eq!(account.balance.to_string(), "10.0000");
    let seen = own.fetch(api::list_top_ups("caller", &PagingQuery::default())).await.unwrap().items;
    let amounts: Vec<_> = seen.iter().map(|top_up| top_up.amount.to_string()).collect();
    assert_eq!(amounts, ["-2.5000", "12.5000"]);
    assert!(seen.iter().all(|top_up| top_up.note.is_empty()), "{seen:?}");
    cli(&cluster, "tenant set callee description=carrier");
    assert!(own.fetch(api::get_balance("callee")).await.unwrap_err().is_not_found());
    let audited = async || cli(&cluster, "audit list -o json").contains("top-up 1 of 12.5000");
    until("the audit entry", audited).await;
    cluster.pass().unwrap();
}
