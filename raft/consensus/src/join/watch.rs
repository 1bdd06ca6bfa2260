//! Greets the members that this node has lost contact with, to find out why: they may be empty or
//! belong to another cluster, or this node may have been removed. The leader does not notify a
//! removed node, because it is no longer a member.

use std::time::Duration;

use futures::future::join_all;

use crate::clock;
use crate::join::Bootstrap;
use crate::wire::{Holding, JoinRejection};

/// Polls the silent members, and logs the problems that it finds. Returns if this node was removed.
pub(crate) async fn watch(bootstrap: &Bootstrap) {
    let mut logged = Vec::new();
    let mut logged_at = clock::now();
    loop {
        tokio::time::sleep(INTERVAL).await;
        // A node without a cluster ID greets the others in `enter`.
        if matches!(bootstrap.founding().holding(), Holding::Cluster(_))
            && let Some(removed) = bootstrap.greet_silent_members().await
        {
            return bootstrap.reject(removed.to_string());
        }
        let problems = bootstrap.handle.founding_problems();
        if problems != logged || clock::now() - logged_at >= LOG_INTERVAL {
            for problem in &problems {
                let code = problem.code();
                let next_step = problem.next_step();
                tracing::warn!(event = "bootstrap.waiting", code, "{problem}; {next_step}");
            }
            logged = problems;
            logged_at = clock::now();
        }
    }
}

impl Bootstrap {
    /// Records what the silent members hold. Returns a rejection if this node was removed.
    async fn greet_silent_members(&self) -> Option<JoinRejection> {
        let now = clock::now();
        let founding = self.founding();
        let has_lease = self.handle.lease().is_valid(now);
        let responded = self.handle.last_response();
        let is_silent = |node| {
            responded.get(node).is_none_or(|at| now.saturating_duration_since(*at) > SILENT_AFTER)
        };
        let members = self.observer.leadership().members;
        let others = members.iter().filter(|(node, _)| **node != self.me);
        let silent = others.filter(|(node, _)| !has_lease || is_silent(*node));
        let mut addresses: Vec<_> = silent.map(|(_, address)| address.clone()).collect();
        addresses.extend(self.seeds.iter().filter(|_| !has_lease).cloned());
        addresses.sort_unstable();
        addresses.dedup();
        let responses = join_all(addresses.iter().map(|address| founding.greet(address))).await;
        let mut responses: Vec<_> = responses.into_iter().flatten().collect();
        let ours = responses.iter().filter(|response| response.holding == founding.holding());
        let removed_at = ours.filter_map(|response| response.removed_at).next();
        responses.retain(|response| members.contains_key(&response.node));
        founding.observe(&responses);
        let at = removed_at.filter(|_| !has_lease && self.participation.is_open())?;
        Some(JoinRejection::Removed { node: self.me, at })
    }
}

/// Longer than an election takes.
const INTERVAL: Duration = Duration::from_secs(1);
/// Longer than the interval between round-trip probes.
const SILENT_AFTER: Duration = Duration::from_secs(3);
/// How often an unchanged problem is logged again.
const LOG_INTERVAL: Duration = Duration::from_secs(60);
