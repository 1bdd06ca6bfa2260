//! The alarms workload: alarms are continually raised, acknowledged and cleared, and the webhook
//! sometimes rejects a delivery.
//!
//! One trunk never responds to OPTIONS; its alarm clears whenever the trunk is disabled. The faults
//! raise further alarms.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::Context as _;
use holdline_api as api;
use holdline_api::{Raw, Request};
use holdline_cluster_tests::cluster::Admin;
use holdline_cluster_tests::webhook::WebhookSink;
use rand::RngExt as _;
use rand::seq::IndexedRandom as _;
use rand_xoshiro::SplitMix64;
use tokio::sync::watch;

use crate::history::Recorder;

/// Runs until `last` is true, then waits for all pending deliveries and records the ledger.
///
/// # Errors
/// Fails if the webhook cannot listen on `at` or the configuration is rejected.
pub async fn run_alarms(
    at: SocketAddr,
    admins: Vec<(u64, Admin)>,
    recorder: Recorder,
    mut rng: SplitMix64,
    last: watch::Receiver<bool>,
) -> anyhow::Result<()> {
    let sink = WebhookSink::start(at, None).await?;
    configure(&admins.first().context("no node")?.1, at).await?;
    loop {
        tokio::time::sleep(Duration::from_millis(rng.random_range(100..=900))).await;
        let (_, admin) = admins.choose(&mut rng).context("no node")?;
        let is_over = *last.borrow();
        sink.reject(!is_over && rng.random_range(0..=4) == 0);
        if !is_over {
            // Errors are ignored: the ledger records what was committed.
            let _outcome = operate(admin).await;
        } else if let Some(ledger) = sink.ledger(admin).await {
            recorder.fact("pager", "alarm-ledger", &ledger);
            return Ok(());
        }
    }
}

async fn configure(admin: &Admin, at: SocketAddr) -> anyhow::Result<()> {
    let config = admin.fetch(api::get_config()).await?;
    let text = format!(
        "{}\n[[trunk]]\nname = \"unreachable\"\naddress = \"127.0.0.1:9\"\nsources = []\nprobe = true\n\
         [probe]\ninterval_ms = 1000\nsuspect_interval_ms = 200\ntimeout_ms = 500\n\
         [alarms]\nraise_after_ms = 400\nclear_after_ms = 400\n\
         [[alarms.receiver]]\nname = \"pager\"\nurl = \"http://{at}/\"\n",
        config.text
    );
    admin.set_config(&text, None).await?;
    Ok(())
}

/// Advances the trunk's alarm by one step: raise, acknowledge or clear.
async fn operate(admin: &Admin) -> anyhow::Result<()> {
    let all = admin.fetch(api::list_alarms()).await?;
    let request: Request<Raw> = match all.items.iter().find(|alarm| alarm.subject == "unreachable")
    {
        None => api::enable_trunk("unreachable").reading(),
        Some(alarm) if alarm.acknowledged.is_none() => {
            let id = alarm.id.context("the alarm is not committed")?;
            api::acknowledge_alarm(id, &Default::default()).reading()
        }
        Some(_) => api::disable_trunk("unreachable", &Default::default()).reading(),
    };
    admin.send(request).await?;
    Ok(())
}
