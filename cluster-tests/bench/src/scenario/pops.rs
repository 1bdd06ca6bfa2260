//! The `pops` scenario: three nodes with the same long round-trip time between every pair.
//!
//! A TCP relay adds the delay, so packet loss and congestion control are not modelled. Callers and
//! callees are next to the ingress node.

use std::time::Duration;

use anyhow::Result;
use holdline_cluster_tests::cluster::{Cluster, ClusterOptions, RPC_PORT, Site};
use holdline_cluster_tests::relay::Relay;
use serde_json::json;

use super::Recorder;
use super::load::Ramp;
use crate::args::Args;
use crate::rig::{Load, Rig};
use crate::stats::{ms, percentile_ms};
use crate::system::{Ingress, System};

pub(super) async fn run(args: &Args, recorder: &mut Recorder<'_>) -> Result<()> {
    let rates = args.list(&args.rates, &[50, 150, 450, 700, 1000], &[50, 150]);
    let lowest = Load { cps: rates[0], ..args.load(6, 4) };
    for rtt_ms in args.list(&args.round_trips, &[20, 60, 110], &[60]) {
        let one_way = Duration::from_millis(rtt_ms.into()) / 2;
        let site = Site::claim(3)?;
        let measured_ms = ms(Relay::round_trip(site.address(49, RPC_PORT), one_way).await?);
        let links: Vec<_> = (1..=3).map(|id| (site.front(id), site.node(id, RPC_PORT))).collect();
        let _relay = Relay::start(&links, one_way).await?;
        // Auto-tuning would take effect only after a restart.
        let round_trip_ms = Some(rtt_ms.into());
        let options = ClusterOptions { fronts: true, round_trip_ms, ..args.cluster() };
        let system =
            System::holdline(Cluster::prepare_at(site, &options)?, Ingress::Leader).await?;
        let mut rig = Rig::around(system, lowest).await?;

        let mut measure = async |ingress: Ingress, load: Load| {
            rig.system.set_ingress(ingress).await?;
            let mut run = rig.run(load).await?;
            for (name, times) in [("ringing", &run.probe.ringing), ("answer", &run.probe.answer)] {
                let round_trips = percentile_ms(times, 50).map(|ms| ms / measured_ms);
                run.summary.add(&format!("{name}_p50"), "RTT", round_trips);
            }
            let parameters = load.parameters(json!({ "rtt_ms": rtt_ms, "ingress": ingress }));
            recorder.record(&parameters, &run.summary);
            anyhow::Ok(run.sustained)
        };
        // The leader comes first, because a backlog from the highest rate would distort its result.
        measure(Ingress::Leader, lowest).await?;
        let mut ramp = Ramp::default();
        for &cps in &rates {
            let sustained = measure(Ingress::Follower, Load { cps, ..lowest }).await?;
            ramp.update(cps, sustained);
            if !sustained {
                break;
            }
        }
        rig.system.stop()?;
        let mut sample = ramp.to_sample();
        sample.add("measured_rtt", "ms", measured_ms);
        recorder.record(&json!({ "rtt_ms": rtt_ms }), &sample);
    }
    Ok(())
}
