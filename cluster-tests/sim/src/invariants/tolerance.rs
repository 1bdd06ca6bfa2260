//! Invariant: whenever the status is green, the failure tolerance that it claims is real.
//!
//! A green verdict rests on a fresh report from every member, so no time is allowed for detection. A
//! node counts if it ran and had all CDRs at any moment between the request and the response.

use std::collections::BTreeMap;
use std::sync::Arc;

use holdline_api::HealthStatus;
use holdline_check::cluster::may_claim;
use parking_lot::Mutex;

use crate::host::Host;
use crate::net::HostId;

/// Requests the verdict from each node in turn, and compares it with the state of the hosts.
#[derive(Debug, Default)]
pub struct Tolerance {
    /// When each node last ran and had all CDRs.
    healthy_at: BTreeMap<HostId, u64>,
    /// The green verdicts since the last step: the time of the request, and the failure tolerance.
    claims: Arc<Mutex<Vec<(u64, usize)>>>,
    /// The number of green verdicts checked.
    pub checked: usize,
}

impl Tolerance {
    /// Observes the hosts after a step. Returns the violation, if any.
    pub fn step(&mut self, now_ms: u64, hosts: &[Host]) -> Option<String> {
        let running = hosts.iter().filter(|host| !host.is_paused());
        let running: Vec<_> = running.filter_map(|host| Some((host, host.started()?))).collect();
        for (host, started) in &running {
            if started.raft.state().cdr_gaps().is_empty() {
                self.healthy_at.insert(host.id, now_ms);
            }
        }
        let turn = usize::try_from(now_ms / EVERY_MS).unwrap_or(0) % running.len().max(1);
        let due = running.into_iter().nth(turn).filter(|_| now_ms.is_multiple_of(EVERY_MS));
        if let Some((host, started)) = due {
            let claims = Arc::clone(&self.claims);
            host.spawn(async move {
                let green = started.control.health.verdict().await.ok();
                let green = green.filter(|verdict| verdict.status == HealthStatus::Green);
                claims.lock().extend(green.map(|verdict| (now_ms, verdict.failure_tolerance)));
            });
        }
        let claims = std::mem::take(&mut *self.claims.lock());
        self.checked += claims.len();
        claims.into_iter().find_map(|(at, claimed)| self.violation(at, claimed, hosts.len()))
    }

    fn violation(&self, requested_ms: u64, claimed: usize, nodes: usize) -> Option<String> {
        let healthy = self.healthy_at.values().filter(|at| **at >= requested_ms).count();
        (!may_claim(claimed as u64, healthy as u64, nodes as u64)).then(|| {
            format!(
                "tolerance: the verdict requested at {requested_ms} ms is green with failure \
                 tolerance {claimed}, and {healthy} of {nodes} nodes were healthy"
            )
        })
    }
}

/// The interval between requests.
const EVERY_MS: u64 = 250;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_claim_needs_enough_nodes_that_were_healthy_since_its_request() {
        let healthy_at = [(HostId(0), 20), (HostId(1), 20), (HostId(2), 10)].into();
        let tolerance = Tolerance { healthy_at, ..Tolerance::default() };
        let claims = [(10, 1), (11, 1), (10, 2), (10, 0)];
        assert_eq!(
            claims.map(|claim| tolerance.violation(claim.0, claim.1, 3).is_none()),
            [true, false, false, false]
        );
    }
}
