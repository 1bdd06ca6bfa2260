//! Tests with real processes. They form one binary, so that the harness is linked only once.

#![allow(clippy::unwrap_used, clippy::panic, reason = "a test fails by panicking")]

mod access;
mod agents_on_sockets;
mod alarms;
mod api_calls;
mod attacks;
mod audio;
mod backup;
mod balance;
mod bit_rot;
mod calls;
mod calls_over_connections;
mod carriers;
mod cdr_copies;
mod clocks;
mod configuration;
mod connections_at_scale;
mod console;
mod containers;
mod crash_loop;
mod cut_off;
mod decks;
mod derived;
mod diagnostics;
mod disk;
mod duplicates;
mod edges;
mod encryption;
mod format;
mod founding;
mod golden;
mod golden_log;
mod health;
mod init;
mod interop;
mod ipv6;
mod keys;
mod kills;
mod kills_over_connections;
mod lapses;
mod leases;
mod limits;
mod manual;
mod media;
mod membership;
mod names;
mod node_requirements;
mod node_tls;
mod numbers;
mod ownership;
mod peering;
mod pops;
mod power;
mod prices;
mod protection;
mod rating;
mod reads;
mod records;
mod registrations;
mod restart;
mod retention;
mod routing;
mod rows;
mod safe_defaults;
mod sessions;
mod sinks;
mod sipp_calls;
mod startup_errors;
mod stats;
mod takeover;
mod tenants;
mod traces;
mod transfers;
mod trunks;
mod trust;
mod tutorial;
mod twilio_sdk;
mod undecodable_entry;
mod unknown_sources;
mod unwanted;
mod upgrade;
mod web_sockets;

use holdline_cluster_tests::stage::Stage;
use holdline_cluster_tests::ua::{CalleeScript, CallerPlan};
use tokio::time::{Duration, Instant, sleep};

/// Waits up to 30 s for a condition.
async fn until(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(30);
    while !holds().await {
        assert!(Instant::now() < deadline, "timed out waiting for: {what}");
        sleep(Duration::from_millis(50)).await;
    }
}

/// Places `count` calls at `nodes` in turn, each of which lasts `hold_ms`, and returns their numbers.
async fn short_calls(
    stage: &mut Stage,
    nodes: &[u64],
    count: usize,
    hold_ms: u64,
    apart: Duration,
) -> Vec<String> {
    let numbers = stage.numbers(count, CalleeScript::answer_after_ms(50)).await.unwrap();
    for (number, node) in numbers.iter().zip(nodes.iter().cycle()) {
        let plan = CallerPlan::hold(number.clone(), stage.cluster.sip(*node));
        stage.place(vec![plan.hang_up_after_ms(hold_ms)]).await.unwrap();
        sleep(apart).await;
    }
    numbers
}
