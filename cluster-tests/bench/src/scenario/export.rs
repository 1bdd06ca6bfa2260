//! The `export` scenario: one client repeatedly downloads all CDRs from the ingress node, at a
//! fixed data rate, while calls are placed. A rate of 0 is the baseline without a download.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use holdline_cluster_tests::cluster::Admin;
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep_until};

use super::Recorder;
use crate::args::Args;
use crate::rig::Rig;
use crate::system::SystemKind;

pub(super) async fn run(args: &Args, recorder: &mut Recorder<'_>) -> Result<()> {
    let load = args.load(6, 4);
    for mib_per_s in args.list(&args.export_rates, &[0, 1, 2, 4, 8], &[0, 4]) {
        let mut rig = Rig::start(SystemKind::Holdline3, &args.cluster(), load).await?;
        let node = rig.system.ingress_node()?;
        let admin = rig.system.cluster()?.admin(node);
        let start = Instant::now();
        let mut mib = 0.0;
        let mut run = tokio::select! {
            run = rig.run(load) => run?,
            Err(error) = download(&admin, mib_per_s, &mut mib), if mib_per_s > 0 => return Err(error),
        };
        run.summary.add("exported", "MiB/s", mib / start.elapsed().as_secs_f64());
        rig.system.stop()?;
        let parameters = load.parameters(json!({ "export_mib_per_s": mib_per_s }));
        recorder.record(&parameters, &run.summary);
        recorder.expect_none(&parameters, run.failed, "calls failed");
    }
    Ok(())
}

/// Downloads until it is cancelled, and counts the received data in `mib`.
async fn download(admin: &Admin, mib_per_s: u32, mib: &mut f64) -> Result<!> {
    let url = admin.url();
    let host = url.trim_start_matches("http://");
    let token = admin.token().context("the node has no API token")?;
    let path = holdline_api::export_cdrs::PATH;
    let request = format!(
        "GET {path} HTTP/1.1\r\nhost: {host}\r\nauthorization: Bearer {token}\r\n\
         connection: close\r\n\r\n"
    );
    let start = Instant::now();
    let mut buffer = vec![0; 64 << 10];
    loop {
        let mut stream = TcpStream::connect(host).await.context("cannot connect to the API")?;
        stream.write_all(request.as_bytes()).await?;
        let mut read = stream.read(&mut buffer).await?;
        let head = String::from_utf8_lossy(&buffer[..read]);
        ensure!(head.starts_with("HTTP/1.1 200"), "the export was rejected: {head}");
        while read > 0 {
            *mib += read as f64 / f64::from(1_u32 << 20);
            sleep_until(start + Duration::from_secs_f64(*mib / f64::from(mib_per_s))).await;
            read = stream.read(&mut buffer).await.context("the export was interrupted")?;
        }
    }
}
