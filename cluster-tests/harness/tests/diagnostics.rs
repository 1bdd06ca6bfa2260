//! `selftest`, `doctor`, `support-bundle` and OTLP log export.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use holdline_api as api;
use holdline_api::{CdrsQuery, TestCallBody};
use holdline_cluster_tests::cluster::{ADMIN_PORT, Cluster, ClusterOptions, Joiner, RPC_PORT};
use holdline_cluster_tests::sipp::{Scenario, SippPlan};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpListener;

use crate::routing::wait_output;
use crate::until;

const TRACE: &str = "0af7651916cd43dd8448eb211c80319c";

/// Runs a command once, and returns its exit code and combined output.
fn run(cluster: &Cluster, command: &str) -> (i32, String) {
    let mut command = cluster.operator(&command.split(' ').collect::<Vec<_>>());
    let output =
        command.env("TRACEPARENT", format!("00-{TRACE}-b7ad6b7169203331-01")).output().unwrap();
    let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    eprintln!("{printed}");
    (output.status.code().unwrap(), printed)
}

/// Checks that repeating a request through another node places no second call, and that the trace
/// of the call shows both of its legs.
async fn check_repeated_test_call(cluster: &Cluster) {
    let body = TestCallBody { to: Some("+4930555123".to_owned()), ..TestCallBody::default() };
    let place = async |via| {
        cluster.admin(via).fetch(api::place_test_call(3, "twice", &body)).await.unwrap()
    };
    let ended = async {
        while place(1).await.passed.is_none() {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), ended).await.unwrap();
    let call = place(1).await.call.unwrap();
    assert_eq!(place(2).await.call.unwrap(), call);
    let wanted = ["selected a (configuration", "200 OK (BYE)", "the test call was hung up"];
    let trace = wait_output(cluster, &format!("call trace {call}"), &wanted).await;
    // A test call has one party, which is dialed once although the request was repeated.
    assert_eq!(trace.matches("admission committed").count(), 1, "{trace}");
    assert!(trace.contains("INVITE") && trace.contains("ACK"), "{trace}");
}

#[tokio::test]
async fn the_doctor_finds_what_would_keep_a_node_from_restarting_or_rejoining() {
    let options = ClusterOptions { nodes: 1, ..ClusterOptions::default() };
    let mut cluster = Cluster::start(&options).await.unwrap();
    let [seed, own, gone] = [1, 2, 9].map(|id| cluster.site().node(id, RPC_PORT));
    cluster.join(2, &Joiner::by(seed)).unwrap();
    let path = cluster.node(2).unwrap().config.clone();
    let key = cluster.node(2).unwrap().data_dir.join("cluster.key");
    let file = std::fs::read_to_string(&path).unwrap();
    let reports = async |text: &str, wanted: &str| {
        std::fs::write(&path, text).unwrap();
        wait_output(&cluster, "doctor", &["2 of 2 nodes", wanted]).await
    };
    let with_seed =
        |new: SocketAddr| file.replace(&format!("join = \"{seed}\""), &format!("join = \"{new}\""));
    let balancer = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let wrong_port = cluster.site().node(1, ADMIN_PORT);
    for (good, bad) in [(seed, gone), (balancer.local_addr().unwrap(), own), (seed, wrong_port)] {
        // Two voters tolerate no failure, so there is always some problem.
        let is_fine = async || !reports(&with_seed(good), "").await.contains("node_file");
        until("the doctor accepts the node file", is_fine).await;
        reports(&with_seed(bad), "(reported by node 2)\n  cluster.join names no other member")
            .await;
    }
    let printed = reports(&format!("sesame = 1\n{file}"), "a restart would fail").await;
    assert!(!printed.contains("sesame"), "{printed}");

    let old = file.lines().find(|line| line.starts_with("key = ")).unwrap();
    let with_key_file =
        |path: &Path| file.replacen(old, &format!("key_file = \"{}\"", path.display()), 1);
    let foreign = file.replacen(old, &format!("key = \"{}\"", "6f".repeat(32)), 1);
    reports(&foreign, "key is not this cluster's").await;
    let pipe = cluster.dir().join("pipe");
    assert!(Command::new("mkfifo").arg("-m600").arg(&pipe).status().unwrap().success());
    reports(&with_key_file(&pipe), "does not finish").await;
    std::fs::write(&pipe, "").unwrap();

    assert_eq!(run(&cluster, "key rotate --cluster").0, 0);
    reports(&file, "(reported by node 1, 2)\n  the configured cluster key is not").await;
    let only_node_1 = "(reported by node 1)\n  the configured cluster key is not";
    let printed = reports(&with_key_file(&key), only_node_1).await;
    assert!(
        printed.contains("(reported by node 2)\n  the old cluster key still opens"),
        "{printed}"
    );
    cluster.pass().unwrap();
}

#[tokio::test]
async fn diagnostics_find_a_broken_group_a_dns_failure_and_a_dead_node_and_the_bundle_is_redacted()
{
    let more_per_node =
        "[dns]\nservers = ['127.0.0.1:9']\ntimeout_ms = 300\nretries = 0\n".to_owned();
    let mut cluster =
        Cluster::start(&ClusterOptions { more_per_node, ..ClusterOptions::default() })
            .await
            .unwrap();
    wait_output(&cluster, "doctor", &["3 of 3 nodes", "no problems found"]).await;
    let a = cluster.site().address(61, 5060);
    let b = cluster.site().address(62, 5060);
    let _callee = SippPlan::callee(Scenario::Ours("uas.xml"), a).start(cluster.dir(), "a").unwrap();
    let text = format!(
        "[[trunk]]\nname = 'a'\naddress = '{a}'\ncredentials = {{ username = 'ursula', password = 'sesame-sesame' }}\n\
         [[trunk]]\nname = 'b'\naddress = '{b}'\n\
         [[trunk_group]]\nname = 'good'\npolicy = 'in_order'\nmembers = [{{ trunk = 'a' }}]\n\
         [[trunk_group]]\nname = 'bad'\npolicy = 'in_order'\nmembers = [{{ trunk = 'b' }}]\n\
         [[route]]\nprefix = '+4930555'\ngroup = 'good'\n[[route]]\nprefix = '+33'\ngroup = 'bad'\n"
    );
    let file = cluster.dir().join("cluster.toml");
    std::fs::write(&file, text).unwrap();
    wait_output(&cluster, &format!("config apply {}", file.display()), &["is active"]).await;
    assert_eq!(run(&cluster, "trunk disable b").0, 0);

    // No route matches this number.
    let (code, printed) = run(&cluster, "selftest --callee +44777123");
    let count = |parts: [&str; 2]| {
        printed.lines().filter(|line| parts.iter().all(|part| line.contains(part))).count()
    };
    let lines = [
        ["ok ", "loopback"],
        ["ok ", "group good → a"],
        ["as routed", "404"],
        ["group bad", "503"],
    ];
    assert_eq!((code, lines.map(count)), (5, [3; 4]));
    // A call that cannot be routed is never placed, so it has no CDR.
    let cdrs = CdrsQuery { tenant: Some("selftest".into()), ..Default::default() };
    let cdrs = cluster.admin(1).fetch(api::list_cdrs(&cdrs)).await.unwrap().items;
    assert_eq!(cdrs.len(), 6);
    assert!(run(&cluster, "selftest --callee 9999").1.contains("may be an emergency number"));
    check_repeated_test_call(&cluster).await;

    assert_eq!(run(&cluster, "trunk add c address=sip.ursula.invalid").0, 0);
    cluster.kill(3).unwrap();
    let found = [
        "trunk c (sip.ursula.invalid) is down",
        "its host name does not resolve",
        "node 3 is down",
        "2 of 3 nodes",
    ];
    println!("{}", wait_output(&cluster, "doctor", &found).await);
    wait_output(&cluster, "selftest", &["FAILED  node 3", "2 of 3 calls passed"]).await;

    cluster.kill(2).unwrap();
    let file = cluster.dir().join("bundle.json");
    assert_eq!(run(&cluster, &format!("support-bundle {}", file.display())).0, 0);
    let bundle = std::fs::read_to_string(file).unwrap();
    for wanted in
        ["selftest.ended", "holdline_commit_duration_seconds", "in_order", "nodes/3/report"]
    {
        assert!(bundle.contains(wanted), "{wanted} is missing");
    }
    let missing = &serde_json::from_str::<Value>(&bundle).unwrap()["missing"];
    assert_eq!(missing.as_array().unwrap().len(), 2, "{missing}");
    let token = cluster.admin(1).token().unwrap();
    for private in ["44777123", "4930555", "ursula", "sesame", &a.ip().to_string(), &token] {
        assert_eq!(bundle.lines().find(|line| line.contains(private)), None);
    }
    cluster.pass().unwrap();
}

#[tokio::test]
async fn test_call_log_reaches_a_collector_that_first_hung_and_then_returned_503() {
    let collector = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut cluster = Cluster::prepare(&ClusterOptions::default()).unwrap();
    let file = cluster.node(1).unwrap().config.clone();
    let log = format!("[log]\notlp = 'http://{}'", collector.local_addr().unwrap());
    std::fs::write(&file, std::fs::read_to_string(&file).unwrap().replace("[log]", &log)).unwrap();
    cluster.start_all().await.unwrap();
    assert_eq!(run(&cluster, "selftest").0, 0);
    let collect = async {
        let rejected = take(&collector, 503).await;
        assert_eq!(take(&collector, 200).await, rejected);
        loop {
            let mut records = take(&collector, 200).await.into_iter();
            if let Some(record) = records.find(|record| record["eventName"] == "selftest.ended") {
                return record;
            }
        }
    };
    let record = tokio::time::timeout(Duration::from_secs(60), collect).await.unwrap();
    assert_eq!(record["traceId"], TRACE);
    let status = json!({ "key": "status", "value": { "intValue": "200" } });
    assert!(record["attributes"].as_array().unwrap().contains(&status), "{record}");
    cluster.pass().unwrap();
}

/// Accepts one export request, responds with `status` and returns its log records.
async fn take(collector: &TcpListener, status: u16) -> Vec<Value> {
    let mut stream = BufReader::new(collector.accept().await.unwrap().0);
    let mut head = String::new();
    while stream.read_line(&mut head).await.unwrap() > 2 {}
    assert!(head.starts_with("POST /v1/logs "), "{head}");
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")).unwrap();
    let mut body = vec![0; length.parse().unwrap()];
    stream.read_exact(&mut body).await.unwrap();
    let response = format!("HTTP/1.1 {status} \r\nconnection: close\r\ncontent-length: 0\r\n\r\n");
    let _gone = stream.write_all(response.as_bytes()).await;
    let body: Value = serde_json::from_slice(&body).unwrap();
    body["resourceLogs"][0]["scopeLogs"][0]["logRecords"].as_array().unwrap().clone()
}
