//! Unwanted traffic: unknown sources, random bytes and truncated messages.

use std::net::UdpSocket;
use std::time::Duration;

use holdline_cluster_tests::cluster::ClusterOptions;
use holdline_cluster_tests::stage::Stage;
use holdline_cluster_tests::ua::{Agent, CallerPlan, Entry};
use rand::{Rng as _, SeedableRng as _};
use rand_xoshiro::SplitMix64;

/// The largest payload of a UDP datagram over IPv4.
const LARGEST: usize = 65_507;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invite_from_an_unknown_source_is_rejected_and_counted_and_leaves_no_state() {
    let stage = Stage::open(&ClusterOptions::default(), 1).await.unwrap();
    let outsider = Agent::start(stage.cluster.site().unknown_source(), 5).unwrap();
    let numbers: Vec<String> = (0..20).map(|n| format!("1999{n:02}")).collect();
    let place = |number: &String| {
        holdline_cluster_tests::ua::Order::Place(CallerPlan::hold(
            number.clone(),
            stage.cluster.sip(1),
        ))
    };
    outsider.order(numbers.iter().map(place).collect()).await.unwrap();
    let limit = Duration::from_secs(10);
    Stage::all(&outsider, &numbers, limit, "a final response", |call| call.over).await.unwrap();
    for number in &numbers {
        assert_eq!(outsider.ledger().call(number).and_then(Entry::final_status), Some(403));
        assert!(stage.callee.ledger().call(number).is_none(), "the callee was called");
    }
    let admin = stage.cluster.admin(1);
    let any_state = admin.request("GET", "/v1/calls?state=any").await.unwrap();
    assert!(any_state.body.contains("\"items\":[]"), "{}", any_state.body);
    assert!(stage.cdrs().await.unwrap().is_empty());
    let metrics = admin.metrics().await.unwrap();
    let counted = metrics.sum("holdline_sip_requests_rejected_total", &[])
        + metrics.sum("holdline_call_proposals_rejected_total", &[]);
    assert!(counted >= 20.0, "{metrics:?}");
    stage.cluster.pass().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn garbage_datagrams_do_not_affect_calls() {
    let mut stage = Stage::open(&ClusterOptions::default(), 1).await.unwrap();
    let held = stage.bring_up(20, 1).await.unwrap();
    let before = malformed(&stage).await;
    let socket = UdpSocket::bind(stage.cluster.site().address(120, 0)).unwrap();
    let mut noise = vec![0_u8; LARGEST];
    let mut rng = SplitMix64::seed_from_u64(1);
    let mut during = Vec::new();
    for round in 0..10 {
        for _ in 0..100 {
            rng.fill_bytes(&mut noise);
            for node in 1..=3 {
                // It does not matter if a full socket buffer drops some of them.
                let _lost = socket.send_to(&noise, stage.cluster.sip(node));
            }
        }
        during.extend(stage.bring_up(3, 1 + round % 3).await.unwrap());
    }
    for broken in ["INVITE", "\r\n\r\n", "INVITE sip:1@h SIP/2.0\r\nVia: x\r\n\r\n", "SIP/2.0 200"]
    {
        socket.send_to(broken.as_bytes(), stage.cluster.sip(1)).unwrap();
    }
    for numbers in [held, during] {
        stage.hang_up(&numbers).await.unwrap();
        stage.expect_unharmed(numbers).await.unwrap();
    }
    let counted = malformed(&stage).await - before;
    assert!(counted >= 100.0, "only {counted} malformed datagrams were counted");
    stage.cluster.pass().unwrap();
}

async fn malformed(stage: &Stage) -> f64 {
    let metrics = stage.cluster.admin(1).metrics().await.unwrap();
    metrics.sum("holdline_sip_malformed_total", &[])
}
