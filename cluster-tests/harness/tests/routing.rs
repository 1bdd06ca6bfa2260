//! Routing rules and call barring, and the CLI's explanation of them before and after a call.

use std::time::Duration;

use holdline_cluster_tests::cluster::{Cluster, ClusterOptions};
use holdline_cluster_tests::sipp::{Scenario, SippPlan};
use serde_json::Value;
use tokio::time::Instant;

const LIMIT: Duration = Duration::from_secs(20);

/// Repeats a command until its output contains all of `parts`.
pub(crate) async fn wait_output(cluster: &Cluster, command: &str, parts: &[&str]) -> String {
    let until = Instant::now() + LIMIT;
    loop {
        let output = cluster.operator(&command.split(' ').collect::<Vec<_>>()).output().unwrap();
        let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        if parts.iter().all(|part| printed.contains(part)) {
            return printed;
        }
        assert!(Instant::now() < until, "{command} lacks one of {parts:?}:\n{printed}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

async fn call(cluster: &Cluster, number: &str) -> bool {
    let from = cluster.site().sipp_caller();
    let mut plan = SippPlan::caller(Scenario::Ours("uac.xml"), from, cluster.sip(1), 1, 1);
    plan.number = number.to_owned();
    plan.start(cluster.dir(), number).unwrap().wait(LIMIT).await.unwrap().successful == 1
}

#[tokio::test]
async fn call_follows_its_route_test_and_can_be_replayed_from_its_cdr() {
    let cluster = Cluster::start(&ClusterOptions::default()).await.unwrap();
    let site = cluster.site();
    let office = site.sipp_caller();
    let a = site.address(61, 5060);
    let b = site.address(62, 5060);
    let _callee = SippPlan::callee(Scenario::Ours("uas.xml"), a).start(cluster.dir(), "a").unwrap();
    let text = format!(
        "[[trunk]]\nname = 'office'\naddress = '{office}'\n\
         inbound.callee = [{{ prefix = '9', strip = 1 }}, {{ format = 'e164', country = 49 }}]\n\
         [[trunk]]\nname = 'a'\naddress = '{a}'\n\
         outbound = {{ host = 'sbc.example', callee = [{{ strip = 1, prepend = '77' }}] }}\n\
         [[trunk]]\nname = 'b'\naddress = '{b}'\n\
         [[route]]\nprefix = '+33'\ntrunks = ['b']\n\
         [[route]]\nname = 'ours'\nprefix = '+33'\nfrom_trunks = ['office']\ntrunks = ['a']\n\
         [[barring]]\nname = 'premium'\nprefixes = ['+33899']\nstatus = 603\nreason = 'fraud'\n\
         [[limits.concurrent]]\nname = 'to-a'\ncalls = 9\nmatch = {{ trunk_out = ['a'] }}\n"
    );
    let file = cluster.dir().join("cluster.toml");
    std::fs::write(&file, &text).unwrap();
    wait_output(&cluster, &format!("config apply {}", file.display()), &["is active"]).await;
    let test = "route test 90033123 --caller +4930555 --trunk office";
    let steps = [
        "callee 90033123 → +33123",
        "route \"ours\"",
        "1. sip:7733123@",
        "apply: concurrent call limit \"to-a\" (9 calls)",
        "From: <sip:+4930555@sbc.example>",
    ];
    wait_output(&cluster, test, &steps).await;
    wait_output(
        &cluster,
        "route test +33123",
        &["applies to other source trunks", "apply: none", ", trunk b\n"],
    )
    .await;

    assert!(call(&cluster, "90033123").await);
    assert!(!call(&cluster, "90033899").await);
    let cdrs = wait_output(&cluster, "cdr list --output json", &["barred by premium: fraud"]).await;
    let cdrs: Value = serde_json::from_str(&cdrs).unwrap();
    let of = |index: usize, key: &str| cdrs["items"][index][key].as_str().unwrap();
    let version = format!("version {}", cdrs["items"][0]["config_version"].as_u64().unwrap());
    wait_output(
        &cluster,
        &format!("call show {}", of(0, "call")),
        &[&version, "ours", "sip:+33123@"],
    )
    .await;

    std::fs::write(&file, text.replace("['a']", "['b']")).unwrap();
    let moved = "1 of 2 calls in the last hour would have been routed differently\n  a → b: 1\n";
    wait_output(&cluster, &format!("config plan {}", file.display()), &[moved]).await;
    wait_output(&cluster, "barring add france prefixes=+33 --dry-run", &["a → rejected (403): 1"])
        .await;
    wait_output(&cluster, &format!("config apply {}", file.display()), &["is active"]).await;
    let today = [
        &format!("went to a with configuration {version}"),
        "callee 90033123 → +33123",
        ", trunk b\n",
    ];
    wait_output(&cluster, &format!("route test --cdr {}", of(0, "id")), &today).await;
    wait_output(&cluster, &format!("route test --cdr {}", of(1, "call")), &["rejected with 603"])
        .await;
    wait_output(&cluster, "route test --cdr 99999999.0", &["does not exist"]).await;
    cluster.pass().unwrap();
}
