//! The `pops` scenario: call set-up at each site of three nodes that are far apart.
//!
//! A TCP relay adds the delay, so packet loss and congestion control are not modelled. Callers and
//! callees are next to the ingress node. Leader affinity is off, or the leader would follow the calls.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use holdline_cluster_tests::cluster::{Cluster, ClusterOptions, RPC_PORT, SipTransport, Site};
use holdline_cluster_tests::relay::Relay;
use serde_json::json;

use super::Recorder;
use crate::args::Args;
use crate::probe::Probe;
use crate::report::Target;
use crate::stats::{ms, percentile_ms};
use crate::system::{Ingress, System};
use crate::traffic::Traffic;

/// Where the calls arrive.
struct Case {
    name: &'static str,
    ingress: Ingress,
    /// The round trip to the remaining follower, relative to that between the leader and the follower
    /// that takes calls. The nearer of the two completes the leader's quorum.
    other_distance: f64,
}

const CASES: [Case; 3] = [
    Case { name: "leader", ingress: Ingress::Leader, other_distance: 1.0 },
    Case { name: "nearer follower", ingress: Ingress::Follower, other_distance: 1.5 },
    Case { name: "farther follower", ingress: Ingress::Follower, other_distance: 0.5 },
];

/// The goal allows this much processing time on top of two round trips.
const ALLOWANCE_MS: f64 = 10.0;

pub(super) async fn run(args: &Args, recorder: &mut Recorder<'_>) -> Result<()> {
    for rtt_ms in args.list(&args.round_trips, &[60], &[60]) {
        let one_way = Duration::from_millis(rtt_ms.into()) / 2;
        let echo = Site::claim(0)?;
        let measured_ms = ms(Relay::round_trip(echo.address(49, RPC_PORT), one_way).await?);
        let distance = Distance { rtt_ms, one_way, measured_ms };
        for run in 0..args.value(args.runs, 1, 1) {
            let traffic = args.traffic(args.rate.unwrap_or(50), 3, 5, run);
            Box::pin(measure(args, distance, traffic, recorder)).await?;
        }
    }
    Ok(())
}

/// The distance between the leader and the follower that takes calls.
#[derive(Clone, Copy)]
struct Distance {
    rtt_ms: u32,
    one_way: Duration,
    /// The actual round trip, which is longer, because timers fire late.
    measured_ms: f64,
}

/// Measures all cases on a new cluster.
async fn measure(
    args: &Args,
    distance: Distance,
    traffic: Traffic,
    recorder: &mut Recorder<'_>,
) -> Result<()> {
    let Distance { rtt_ms, one_way, measured_ms } = distance;
    let site = Site::claim(3)?;
    let mut relays = BTreeMap::new();
    for id in 1..=3_u64 {
        let link = (site.front(id), site.node(id, RPC_PORT));
        relays.insert(id, Relay::start(&[link], one_way).await?);
    }
    let options = ClusterOptions {
        fronts: true,
        // Auto-tuning would take effect only after a restart.
        round_trip_ms: Some(u64::from(rtt_ms) * 3 / 2),
        raft: Vec::new(),
        more_per_node: "[cluster.raft]\nleader_affinity = false".to_owned(),
        ..args.cluster()
    };
    let cluster = Cluster::prepare_at(site, &options)?;
    let mut system = System::holdline(cluster, Ingress::Follower).await?;
    let leader = system.cluster()?.leader().await?;
    let follower = system.ingress_node()?;
    let other = relays.iter().find(|(id, _)| ![leader, follower].contains(*id));
    let (_, other) = other.context("there is no third node")?;

    for (case, seed) in CASES.iter().zip(0_u64..) {
        other.set_one_way(one_way.mul_f64(case.other_distance));
        system.set_ingress(case.ingress).await?;
        let probe = Probe::over(system.cluster()?, SipTransport::Udp, seed).await?;
        let result = traffic.run(&system, &probe).await?;
        ensure!(system.cluster()?.leader().await? == leader, "the leader has changed");

        let round_trips = percentile_ms(&result.delays, 50).map(|delay| delay / measured_ms);
        let mut sample = result.summary();
        sample.add("measured_rtt", "ms", measured_ms);
        sample.add("round_trips_p50", "RTT", round_trips);
        let parameters = traffic.parameters(json!({ "rtt_ms": rtt_ms, "owner": case.name }));
        recorder.record(&parameters, &sample);
        recorder.expect_none(&parameters, result.failed, "calls failed");
        let name = format!("INVITE to 200 at the {}, in round trips of {rtt_ms} ms", case.name);
        recorder.goal(&name, Target::AtMost(2.0 + ALLOWANCE_MS / measured_ms), round_trips);
    }
    system.stop()
}
