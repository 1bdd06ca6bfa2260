//! Invariant: no replica check finds a difference, whatever faults it overlaps with. After healing,
//! a check compares every node.

use holdline_model::Command;
use holdline_model::replica_check::{ReplicaCheckCommand, ReplicaChecks};

use crate::host::Host;
use crate::invariants::checker::Checker;

/// The interval at which a check is requested.
pub(crate) const EVERY_MS: u64 = 2_000;

/// Reports the differences that the last check has found, and has a node request the next one.
/// Returns the index of the last check in which all nodes agreed.
pub(crate) fn check(now_ms: u64, hosts: &[Host], checker: &Checker) -> anyhow::Result<Option<u64>> {
    let checks: ReplicaChecks = checker.state().keyed(&[])?.unwrap_or_default();
    if !checks.differences.is_empty() {
        checker.report(format!("replicas: the digests differ: {:?}", checks.differences));
    }
    let turn = usize::try_from(now_ms / EVERY_MS)? % hosts.len().max(1);
    if let Some(host) = hosts.get(turn)
        && let Some(started) = host.started()
    {
        host.spawn(async move {
            let replica = &started.control.replica;
            let start = ReplicaCheckCommand::Start { at: replica.clock.utc() };
            let _lost_in_a_fault = replica.commit(&Command::ReplicaCheck(Box::new(start))).await;
        });
    }
    Ok(checks.agreed.map(|check| check.index))
}
