//! Changes the configuration during faults, through any node. Some changes require a confirmation
//! that never comes.
//!
//! Invariant: at the end, every acknowledged version is on every node with its text, and the active
//! limits and retention match the newest version.

use std::sync::Arc;
use std::time::Duration;

use holdline_config::{NewConfig, PlanError};
use holdline_control::{ClusterApiError, ConfigChange};
use holdline_storage::StateReader;
use parking_lot::Mutex;

use crate::host::Host;
use crate::invariants::alarms::Pager;

/// Records the acknowledged versions, each with its mark.
#[derive(Debug, Default)]
pub struct Administrator(Arc<Mutex<Vec<(u64, u64)>>>);

impl Administrator {
    /// Sends concurrent changes to two nodes, if a change is due.
    pub fn work(&self, now_ms: u64, hosts: &[Host]) {
        if !now_ms.is_multiple_of(EVERY_MS) {
            return;
        }
        let turn = usize::try_from(now_ms / EVERY_MS).unwrap_or(0);
        for (host, mark) in hosts.iter().cycle().skip(turn).zip(now_ms..now_ms + 2) {
            let Some(started) = host.started() else { continue };
            let acknowledged = Arc::clone(&self.0);
            host.spawn(async move {
                let Ok(newest) = started.control.configuration.active().await else { return };
                let base = newest.text.split(MARKED).next().unwrap_or_default();
                let mut change =
                    ConfigChange::new(NewConfig::Text(format!("{base}{}", marked(mark))));
                // Each document removes the route of the previous one.
                change.yes = true;
                let needs_confirmation = turn.is_multiple_of(3);
                change.confirm_within = needs_confirmation.then_some(Duration::from_millis(100));
                match started.control.configuration.change(change).await {
                    Ok(outcome) => acknowledged.lock().push((outcome.version, mark)),
                    // Faults can fail a change in many ways, but cannot make a valid one unusable.
                    Err(error) => assert!(
                        !matches!(error, ClusterApiError::Config(PlanError::Unusable(_))),
                        "the workload's change is rejected: {error}"
                    ),
                }
            });
        }
    }

    /// Returns the violations in a node's final state. `is_quiet` means that the run had no faults,
    /// so at least one change must have succeeded.
    ///
    /// # Errors
    /// Fails if the state cannot be read.
    pub fn violations(&self, state: &StateReader, is_quiet: bool) -> anyhow::Result<Vec<String>> {
        let kept = state.configs();
        let acknowledged = self.0.lock();
        let oldest = kept.first().map_or(0, |config| config.version);
        let lost = acknowledged.iter().filter(|(version, mark)| {
            *version >= oldest
                && !kept.iter().any(|config| {
                    config.version == *version && config.text.contains(&marked(*mark))
                })
        });
        let mut violations: Vec<_> =
            lost.map(|write| format!("configuration: version {} was lost", write.0)).collect();
        let call_limit = state.limits(|table| {
            table.settings().config.concurrent.first().map(|limit| u64::from(limit.calls))
        })?;
        let hours = state.cdr_retention().configured_ms() / 3_600_000;
        if !kept
            .last()
            .filter(|config| config.text.contains(MARKED))
            .map_or(call_limit.is_none(), |config| {
                call_limit == Some(hours) && config.text.contains(&marked(hours))
            })
        {
            violations.push(format!("configuration: partially applied: call limit {call_limit:?}, retention {hours} hours"));
        }
        if is_quiet && acknowledged.is_empty() {
            violations.push("configuration: no change was acknowledged".to_owned());
        }
        Ok(violations)
    }
}

fn marked(mark: u64) -> String {
    format!(
        "{MARKED}[[route]]\nprefix = \"77{mark}\"\ntrunks = [\"backup\"]\n\
         [[limits.concurrent]]\nname = \"all\"\ncalls = {mark}\n[retention]\ncdrs = \"{mark}h\"\n{}",
        Pager::config(mark)
    )
}

const MARKED: &str = "\n# marked\n";
const EVERY_MS: u64 = 1_500;
