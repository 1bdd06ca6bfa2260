//! Applies configurations while things go wrong: through any node, some of them never confirmed.
//!
//! Invariant: a version that was answered is there in the end, with its text, on every node; and the limits and the
//! retention in force are those that the newest text says.

use std::sync::Arc;
use std::time::Duration;

use holdline_admin::cluster_api::{ConfigChange, NewConfig};
use holdline_storage::StateReader;
use parking_lot::Mutex;

use crate::host::Host;
use crate::invariants::alarms::Pager;

/// Remembers what it was answered: versions with their marks.
#[derive(Debug, Default)]
pub struct Administrator(Arc<Mutex<Vec<(u64, u64)>>>);

impl Administrator {
    /// Asks two nodes at once for a change each, if that is due.
    pub fn work(&self, now_ms: u64, hosts: &[Host]) {
        if !now_ms.is_multiple_of(EVERY_MS) {
            return;
        }
        let turn = usize::try_from(now_ms / EVERY_MS).unwrap_or(0);
        for (host, mark) in hosts.iter().cycle().skip(turn).zip(now_ms..now_ms + 2) {
            let Some(started) = host.started() else { continue };
            let answered = Arc::clone(&self.0);
            host.spawn(async move {
                let Ok(newest) = started.api.config().await else { return };
                let base = newest.config.text.split(MARKED).next().unwrap_or_default();
                let mut change =
                    ConfigChange::new(NewConfig::Text(format!("{base}{}", marked(mark))));
                let is_on_trial = turn.is_multiple_of(3);
                change.confirm_within = is_on_trial.then_some(Duration::from_millis(100));
                if let Ok(outcome) = started.api.change_config(change).await {
                    answered
                        .lock()
                        .push((outcome.version, mark));
                }
            });
        }
    }

    /// What is wrong with a node's state in the end. `is_quiet`: nothing went wrong, so changes were made.
    ///
    /// # Errors
    /// The state cannot be read.
    pub fn faults(&self, state: &StateReader, is_quiet: bool) -> anyhow::Result<Vec<String>> {
        let (kept, answered) =
            (state.configs(), self.0.lock());
        let oldest = kept.first().map_or(0, |config| config.version);
        let lost = answered.iter().filter(|(version, mark)| {
            *version >= oldest
                && !kept.iter().any(|it| it.version == *version && it.text.contains(&marked(*mark)))
        });
        let mut faults: Vec<_> =
            lost.map(|it| format!("configuration: version {} is lost", it.0)).collect();
        let cap = state
            .limits(|table| table.settings().config.concurrent.first().map(|it| u64::from(it.calls)))?;
        let hours = state.cdr_retention().keep_ms / 3_600_000;
        if !kept
            .last()
            .filter(|it| it.text.contains(MARKED))
            .map_or(cap.is_none(), |it| cap == Some(hours) && it.text.contains(&marked(hours)))
        {
            faults.push(format!("configuration: half in force: a cap of {cap:?}, {hours} hours"));
        }
        if is_quiet && answered.is_empty() {
            faults.push("configuration: no change was answered".to_owned());
        }
        Ok(faults)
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
