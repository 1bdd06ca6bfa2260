//! Self-protection: cluster-wide bans, the per-source rate limiter and overload control.

use std::fs;
use std::net::UdpSocket;
use std::path::Path;
use std::time::Duration;

use holdline_api as api;
use holdline_api::{BanView, PageView};
use holdline_cluster_tests::cluster::{Admin, Cluster, ClusterOptions, Site, faulty_sync};
use holdline_cluster_tests::stage::Stage;
use holdline_cluster_tests::ua::{CalleeScript, CallerPlan, Entry};
use tokio::time::Instant;

const LIMIT: Duration = Duration::from_secs(20);

async fn banned(admin: &Admin) -> Vec<String> {
    let Ok(list) = admin.fetch(api::list_bans()).await else { return Vec::new() };
    list.items.into_iter().map(|ban| ban.cidr.to_string()).collect()
}

async fn wait_banned(admin: &Admin, blocks: &[&str]) {
    let started = Instant::now();
    while banned(admin).await != blocks {
        let bans = banned(admin).await;
        assert!(started.elapsed() < LIMIT, "{}: {bans:?}, not {blocks:?}", admin.url());
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Waits until `source` is the top talker. Nodes exchange their top talkers every five seconds.
async fn wait_top(admin: &Admin, source: &str) {
    let started = Instant::now();
    loop {
        let top = admin.fetch(api::top("sources", &Default::default())).await.unwrap();
        if top.items.first().is_some_and(|row| row.key == source) && top.nodes > 1 {
            return;
        }
        assert!(
            started.elapsed() < LIMIT,
            "{source} is not the top talker on another node: {top:?}"
        );
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ban_reaches_all_nodes_and_survives_a_restart_of_its_origin() {
    let mut cluster = Cluster::start(&ClusterOptions::default()).await.unwrap();
    let post = |path: &'static str| {
        let admin = cluster.admin(1);
        async move { admin.request("POST", path).await.unwrap() }
    };
    assert_eq!(post("/v1/bans/203.0.113.0%2F24?duration_s=600").await.status, 201);
    assert_eq!(post("/v1/bans/198.51.100.7?duration_s=600").await.status, 201);
    let trunk = cluster.site().caller().ip();
    let path = format!("/v1/bans/{trunk}");
    let rejected = cluster.admin(2).request("POST", &path).await.unwrap();
    assert_eq!(rejected.status, 409, "a trunk must not be banned: {}", rejected.body);
    for id in 1..=3 {
        wait_banned(&cluster.admin(id), &["198.51.100.7/32", "203.0.113.0/24"]).await;
    }
    let until = |list: PageView<BanView>| list.items[0].until.clone();
    let before = until(cluster.admin(1).fetch(api::list_bans()).await.unwrap());
    cluster.kill(1).unwrap();
    cluster.restart(1).unwrap();
    wait_banned(&cluster.admin(1), &["198.51.100.7/32", "203.0.113.0/24"]).await;
    let after = until(cluster.admin(1).fetch(api::list_bans()).await.unwrap());
    assert_eq!(before, after, "the expiry time must not change");
    let lifted = cluster.admin(3).request("DELETE", "/v1/bans/203.0.113.0%2F24").await.unwrap();
    assert_eq!(lifted.status, 204);
    for id in 1..=3 {
        wait_banned(&cluster.admin(id), &["198.51.100.7/32"]).await;
    }
    cluster.pass().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn manual_bans_survive_the_restart_of_the_only_node() {
    let options = ClusterOptions { nodes: 1, ..ClusterOptions::default() };
    let mut cluster = Cluster::start(&options).await.unwrap();
    for (method, path, status) in [
        ("POST", "/v1/bans/198.51.100.7?duration_s=600", 201),
        ("POST", "/v1/bans/198.51.100.8?duration_s=600", 201),
        ("DELETE", "/v1/bans/198.51.100.8", 204),
    ] {
        assert_eq!(cluster.admin(1).request(method, path).await.unwrap().status, status);
    }
    cluster.kill(1).unwrap();
    cluster.restart(1).unwrap();
    wait_banned(&cluster.admin(1), &["198.51.100.7/32"]).await;
    cluster.pass().unwrap();
}

/// An OPTIONS flood from an unknown source is dropped without affecting active or new calls. The
/// source is not banned, because its address could be spoofed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn flood_is_dropped_without_affecting_calls() {
    let mut stage = Stage::open(&ClusterOptions::default(), 1).await.unwrap();
    let held = stage.bring_up(20, 1).await.unwrap();
    let outsider = stage.cluster.site().unknown_source();
    let node = stage.cluster.sip(1);
    let flood = tokio::task::spawn_blocking(move || {
        let socket = UdpSocket::bind(outsider).unwrap();
        for n in 0..8_000_u32 {
            let request = format!(
                "OPTIONS sip:{node} SIP/2.0\r\nVia: SIP/2.0/UDP {outsider};branch=z9hG4bK{n}\r\n\
                 From: <sip:f@{outsider}>;tag=f\r\nTo: <sip:{node}>\r\nCall-ID: {n}@flood\r\n\
                 CSeq: 1 OPTIONS\r\nMax-Forwards: 70\r\nContent-Length: 0\r\n\r\n"
            );
            socket.send_to(request.as_bytes(), node).unwrap();
        }
    });
    let during = stage.bring_up(20, 1).await.unwrap();
    flood.await.unwrap();
    let metrics = stage.cluster.admin(1).metrics().await.unwrap();
    let dropped = metrics.sum("holdline_source_limit_dropped_total", &[]);
    assert!(dropped > 1_000.0, "{dropped} of 8000 were dropped");
    wait_top(&stage.cluster.admin(2), &outsider.ip().to_string()).await;
    assert_eq!(banned(&stage.cluster.admin(1)).await, Vec::<String>::new());
    for numbers in [held, during] {
        stage.hang_up(&numbers).await.unwrap();
        stage.expect_unharmed(numbers).await.unwrap();
    }
    stage.cluster.pass().unwrap();
}

/// Slow disks raise commit latency, so new calls are rejected while active calls continue. Once the
/// node finds that the load is not the cause, it admits calls again.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_overloaded_node_rejects_new_calls_first() {
    let protection = vec![("overload_commit_ms".to_owned(), "10".to_owned())];
    let options = ClusterOptions { protection, ..ClusterOptions::default() };
    let mut stage = Stage::open_at(Site::claim(3).unwrap(), &options, 1).unwrap();
    let dir = stage.cluster.dir().to_owned();
    let library = faulty_sync(&dir).unwrap();
    let slow = dir.join("slow-sync");
    for id in 1..=3 {
        let text = |path: &Path| path.to_str().unwrap().to_owned();
        stage.cluster.node(id).unwrap().env =
            vec![("LD_PRELOAD".to_owned(), text(&library)), ("SLOW_SYNC".to_owned(), text(&slow))];
    }
    stage.cluster.start_all().await.unwrap();
    let held = stage.bring_up(5, 1).await.unwrap();
    fs::write(&slow, "40").unwrap();
    let script = CalleeScript::answer_after_ms(20);
    let numbers = stage.numbers(650, script).await.unwrap();
    let plan =
        |number: &String| CallerPlan::hold(number, stage.cluster.sip(1)).hang_up_after_ms(200);
    // The CPS limit starts near the highest rate seen, which on a busy host is above the steady
    // load, and a light load passes anyway. Only a large burst is sure to exceed both.
    let mut burst = Some(numbers[..200].iter().map(plan).collect());
    let admin = stage.cluster.admin(1);
    let is_limited = async || admin.fetch(api::show_protection()).await.unwrap().overload.limited;
    for (place, number) in numbers[200..].iter().enumerate() {
        stage.place(vec![plan(number)]).await.unwrap();
        tokio::time::sleep(Duration::from_millis(20)).await;
        if burst.is_some() && place % 10 == 9 && is_limited().await {
            stage.place(burst.take().unwrap()).await.unwrap();
        }
    }
    assert!(burst.is_none(), "new calls were never rate-limited");
    let is_over = |entry: &Entry| entry.final_status().is_some();
    Stage::all(&stage.caller, &numbers, LIMIT, "every call has a final response", is_over)
        .await
        .unwrap();
    let status =
        |number: &String| stage.caller.ledger().call(number).and_then(Entry::final_status).unwrap();
    let late = numbers.iter().skip(600).filter(|number| status(number) == 503).count();
    assert!(late < 10, "{late} of the last 50 calls were still rejected");
    let (rejected, admitted): (Vec<String>, Vec<String>) =
        numbers.into_iter().partition(|number| status(number) == 503);
    assert!(
        rejected.len() > 2 && admitted.len() > 100,
        "{} and {}",
        rejected.len(),
        admitted.len()
    );
    let protection = stage.cluster.admin(1).fetch(api::show_protection()).await.unwrap();
    assert!(protection.calls_rejected >= rejected.len() as u64, "{protection:?}");
    stage.wait_over(&admitted).await.unwrap();
    stage.hang_up(&held).await.unwrap();
    stage.expect_unharmed([held, admitted].concat()).await.unwrap();
    stage.cluster.pass().unwrap();
}
