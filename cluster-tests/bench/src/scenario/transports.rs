//! The `transports` scenario: both legs of every call use UDP, TCP or TLS.
//!
//! Debian's SIPp has no TLS support, so the probe places all calls. Like a trunk, it uses one
//! connection for all of them.

use std::time::Duration;

use anyhow::Result;
use holdline_cluster_tests::cluster::{ClusterOptions, SipTransport};
use serde_json::json;

use super::Recorder;
use crate::args::Args;
use crate::probe::Probe;
use crate::report::Sample;
use crate::rig::WARM_UP_SECONDS;
use crate::system::{System, SystemKind};

pub(super) async fn run(args: &Args, recorder: &mut Recorder<'_>) -> Result<()> {
    let load = args.load(6, 4);
    for _ in 0..args.value(args.runs, 3, 1) {
        for transport in [SipTransport::Udp, SipTransport::Tcp, SipTransport::Tls] {
            let options =
                ClusterOptions { caller_over: transport, callee_over: transport, ..args.cluster() };
            let mut system = System::start(SystemKind::Holdline3, &options).await?;
            let warm_up = Probe::over(system.cluster()?, transport, 0).await?;
            let span = Duration::from_secs(WARM_UP_SECONDS.into());
            warm_up.run(&system.ingress, load.cps, span).await?;

            let before = system.usage();
            let probe = Probe::over(system.cluster()?, transport, 1).await?;
            let result = probe.run(&system.ingress, load.cps, load.span()).await?;
            let usage = system.usage() - before;
            system.stop()?;

            let calls = result.calls as f64;
            let mut sample = Sample::default();
            sample.add("placed", "calls", calls);
            sample.add("failed", "calls", result.failed as f64);
            sample.add("cpu", "ms/call", usage.cpu_s() * 1e3 / calls);
            sample.add("cpu_user", "ms/call", usage.user_s * 1e3 / calls);
            sample.add("cpu_system", "ms/call", usage.system_s * 1e3 / calls);
            result.add_latencies_to(&mut sample);
            let parameters =
                json!({ "transport": transport.param(), "cps": load.cps, "seconds": load.seconds });
            recorder.record(&parameters, &sample);
            recorder.expect_none(&parameters, result.failed, "calls failed");
        }
    }
    Ok(())
}
