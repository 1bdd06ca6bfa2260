//! Tests with real processes. They are one program, so that the harness is compiled and linked once.

#![allow(clippy::unwrap_used, clippy::panic, reason = "a test fails by panicking")]

mod access;
mod agents;
mod agents_on_sockets;
mod alarms;
mod attacks;
mod backup;
mod bit_rot;
mod calls;
mod calls_over_connections;
mod carriers;
mod clocks;
mod configuration;
mod connections_at_scale;
mod console;
mod decks;
mod diagnostics;
mod disk;
mod edges;
mod encryption;
mod stats;
mod format;
mod interop;
mod ipv6;
mod keys;
mod kills;
mod kills_over_connections;
mod leases;
mod limits;
mod manual;
mod membership;
mod names;
mod node_tls;
mod ownership;
mod pops;
mod power;
mod protection;
mod reads;
mod records;
mod refusals;
mod registrations;
mod restart;
mod retention;
mod routing;
mod sessions;
mod sipp_calls;
mod strangers;
mod traces;
mod transfers;
mod trunks;
mod trust;
mod undecodable_entry;
mod unwanted;
mod web_sockets;

/// Waits until something holds; fails after 30 s.
async fn until(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    use tokio::time::{Duration, Instant, sleep};
    let deadline = Instant::now() + Duration::from_secs(30);
    while !holds().await {
        assert!(Instant::now() < deadline, "not in time: {what}");
        sleep(Duration::from_millis(50)).await;
    }
}
