//! Records that a node has failed, or is back. This decides whether the addresses that stayed with it
//! are lost.
//!
//! Moving a node's slots harms no call, so its silence for one lease suffices. Moving calls off its
//! address cancels those that are ringing and sends a re-INVITE for the others, so that needs proof
//! or a longer wait.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use holdline_cluster::ownership::{NodeState, Presence, has_quorum};
use holdline_model::{Command, Incarnation, NodeId, SetFailed};
use holdline_raft::Impairment;

use super::{LeaderLoop, UpSince};

/// What the leader knows about a node whose lease has ended.
#[derive(Clone, Copy, Debug, Default)]
struct Outage {
    /// Its host has reported its exit, or it has itself reported that it cannot receive SIP.
    is_proven: bool,
    /// For how long no member has reached it.
    unreachable_for: Duration,
    dead_for: Duration,
}

impl Outage {
    fn is_failure(self) -> bool {
        self.is_proven || self.unreachable_for >= UNREACHABLE_LIMIT || self.dead_for >= DEAD_LIMIT
    }
}

impl LeaderLoop {
    /// `dead_since` has the time at which this leader found the run of each dead node dead.
    pub(super) async fn record_failures(
        &self,
        up: &mut UpSince,
        dead_since: &mut BTreeMap<NodeId, (Incarnation, Instant)>,
    ) {
        // The command names the run that was read first, so a restart cannot inherit a verdict.
        let records = self.state.nodes();
        let nodes = self.nodes(up);
        if !has_quorum(&nodes) {
            return;
        }
        for &NodeState { node, verdict, .. } in &nodes {
            let Some(record) = records.iter().find(|record| record.node == node) else { continue };
            let now = self.clock.monotonic();
            dead_since.retain(|dead, (run, _)| *dead != node || *run == record.incarnation);
            let failed_for = match verdict {
                Presence::Alive => {
                    dead_since.remove(&node);
                    record.failed.then_some(Duration::ZERO)
                }
                Presence::Dead if !record.failed => {
                    let (_, since) = *dead_since.entry(node).or_insert((record.incarnation, now));
                    let outage = self.outage(node, now - since);
                    outage.is_failure().then_some(outage.unreachable_for.max(outage.dead_for))
                }
                Presence::Suspect | Presence::Dead => None,
            };
            if let Some(failed_for) = failed_for {
                let set = SetFailed {
                    at: self.clock.now(),
                    node,
                    incarnation: record.incarnation,
                    failed: !record.failed,
                    since: self.ago(failed_for),
                };
                self.propose(Command::SetFailed(set), "record whether a node has failed").await;
            }
        }
    }

    fn outage(&self, node: NodeId, dead_for: Duration) -> Outage {
        let is_down = self.raft.impairments().get(&node) == Some(&Impairment::InterfaceDown);
        let unreachable_for = self.raft.unreachable_for(node);
        Outage { is_proven: self.raft.has_exited(node) || is_down, unreachable_for, dead_for }
    }
}

/// Outlasts a cut of four seconds and the reconnection after it, and leaves time to move a site's calls
/// within eight.
const UNREACHABLE_LIMIT: Duration = Duration::from_millis(5_250);

/// The wait for a node that some member still reaches. It gives leadership time to leave a broken
/// path, and a stalled disk time to recover.
const DEAD_LIMIT: Duration = Duration::from_secs(5);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_leave_an_address_at_once_with_proof_and_otherwise_only_after_seconds() {
        let ms = Duration::from_millis;
        let after = |unreachable_for, dead_for| Outage {
            is_proven: false,
            unreachable_for: ms(unreachable_for),
            dead_for: ms(dead_for),
        };
        assert!(Outage { is_proven: true, ..Outage::default() }.is_failure());
        assert!(!after(5_000, 3_450).is_failure(), "a cut of four seconds");
        assert!(after(5_250, 3_700).is_failure());
        assert!(!after(0, 4_000).is_failure(), "a broken path to the leader");
        assert!(after(0, 5_000).is_failure());
    }
}
