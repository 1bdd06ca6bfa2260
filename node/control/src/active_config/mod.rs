//! Activates each version of the cluster configuration on this node.

mod loader;
pub(crate) mod requirements;
#[cfg(test)]
mod tests;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use holdline_config::{Config, PlanError, SecretCipher, SharedConfig};
use holdline_raft::{Action, RaftHandle};
use holdline_switch::Switch;
use holdline_switch::active_config::ActiveConfig;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};
use tokio_util::task::TaskTracker;
use tracing::info;

pub use self::loader::ConfigLoader;

/// How often certificate files are checked for changes.
pub const CERTIFICATE_POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Decrypts the secrets in a stored configuration and parses it.
fn parse(config: &Config, text: &str) -> Result<SharedConfig, PlanError> {
    let text = SecretCipher::new(&config.cluster.key).decrypt(text)?;
    Ok(SharedConfig::from_toml(&text, Path::new("configuration"))?.0)
}

/// Activates new versions, and checks the node's files periodically.
pub(crate) async fn run(
    tasks: TaskTracker,
    raft: RaftHandle,
    switch: Switch,
    mut loader: ConfigLoader,
    publish: watch::Sender<Arc<ActiveConfig>>,
) {
    let mut applied = raft.subscribe();
    let state = raft.state();
    let concerns = |action| matches!(action, Action::ConfigChanged(_) | Action::RatesPinned);
    // The first check finds a version that was applied before the subscription.
    let mut check_at = Instant::now();
    loop {
        let is_due = tokio::select! {
            biased;
            () = applied.changed(concerns) => false,
            () = sleep_until(check_at) => true,
        };
        let previous = Arc::clone(&publish.borrow());
        let seen = loader.seen;
        if !is_due && state.config().is_none_or(|newest| newest.version == seen) {
            let tracker = tasks.clone();
            let rates = Arc::clone(&previous.rates);
            // A preload error is ignored here. It is reported when a version uses the table.
            tasks.spawn(async move {
                holdline_raft::low_priority(&tracker, move || rates.preload(seen)).await
            });
            continue;
        }
        let known = Some(Arc::clone(&previous));
        let load = move || (loader.load(known), loader);
        // An error means that the node is stopping.
        let Ok((active, used)) = holdline_raft::offload(&tasks, load).await else {
            return;
        };
        loader = used;
        check_at = Instant::now() + CERTIFICATE_POLL_INTERVAL;
        // A version's limits must be in place before the shards resume with it.
        switch.protection.follow_limits(&state);
        if Arc::ptr_eq(&active, &previous) {
            continue;
        }
        switch.install(&active);
        if active.version != previous.version {
            let version = active.version;
            info!(event = "config.activated", version, "configuration version activated");
        }
        publish.send_replace(active);
    }
}
