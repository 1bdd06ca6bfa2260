//! The limits workload: offers a rate-limited class four times its limit, spread over all nodes.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use holdline_cluster_tests::cluster::Cluster;
use holdline_cluster_tests::ua::{AgentError, CalleeScript, CallerPlan, Order};
use rand::RngExt as _;
use rand::seq::IndexedRandom as _;
use rand_xoshiro::SplitMix64;

use super::Ingress;
use crate::fact::Limit;
use crate::history::Recorder;
use crate::world::Agents;

/// The class's number prefix, which no other scenario uses.
const PREFIX: &str = "102";
/// The limit in CPS.
const RATE: u64 = 3;
/// The token bucket's capacity. Refilling it takes longer than any takeover, so a refill caused by
/// a takeover is detectable.
const BURST: u64 = 24;
/// The offered load as a multiple of the limit.
const TIMES: u64 = 4;

/// Sets the limit and records it.
///
/// # Errors
/// Fails if the cluster rejects the limit.
pub fn limit(cluster: &Cluster, recorder: &Recorder) -> anyhow::Result<()> {
    let text = format!(
        "[[class]]\nname = \"limited\"\nmatch = {{ callee = [\"{PREFIX}\"] }}\n\
         assured = \"{RATE}/s\"\nburst = {BURST}\n"
    );
    let file = cluster.dir().join("limits.toml");
    std::fs::write(&file, text).with_context(|| file.display().to_string())?;
    let set = cluster.operator(&["limit", "set", &file.display().to_string()]).output()?;
    anyhow::ensure!(set.status.success(), "{}", String::from_utf8_lossy(&set.stderr));
    let limit = Limit { prefix: PREFIX.into(), rate: RATE, burst: BURST };
    recorder.fact("run", "limit", &limit);
    Ok(())
}

/// Places calls of the limited class until dropped.
///
/// # Errors
/// Fails if a user agent has stopped.
pub async fn storm(
    agents: Arc<Agents>,
    to: Vec<Ingress>,
    mut rng: SplitMix64,
) -> Result<(), AgentError> {
    let script = CalleeScript::answer_after_ms(20);
    agents.callee.order(vec![Order::Script(PREFIX.into(), script)]).await?;
    let apart_us = 1_000_000 / (RATE * TIMES);
    for sequence in 0_u64.. {
        let Some(via) = to.choose(&mut rng).copied() else { break };
        let plan =
            CallerPlan::hold(format!("{PREFIX}{sequence:06}"), via.address).hang_up_after_ms(200);
        agents.caller.order(vec![Order::Place(plan)]).await?;
        tokio::time::sleep(Duration::from_micros(
            rng.random_range(apart_us / 2..=apart_us * 3 / 2),
        ))
        .await;
    }
    Ok(())
}
