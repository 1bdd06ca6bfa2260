//! Invariants after healing: all nodes are ready and hold their leases, there is one leader, every
//! node has the whole log and all CDRs, and every slot is on its preferred owner.

use crate::host::Host;

/// Describes the first unmet condition; `None` if the cluster has converged.
#[must_use]
pub fn missing(hosts: &[Host], applied: u64) -> Option<String> {
    let mut leaders = 0;
    for host in hosts {
        let Some(started) = host.started() else { return Some(format!("{} is not up", host.id)) };
        let status = started.raft.status();
        leaders += usize::from(started.raft.leadership().borrow().is_me);
        if status.applied.unwrap_or(0) < applied {
            let at = status.applied.unwrap_or(0);
            return Some(format!("{} has applied {at} of {applied} entries", host.id));
        }
        if let Some(gap) = started.raft.state().cdr_gaps().first() {
            return Some(format!("{} is missing CDRs {gap}", host.id));
        }
        if let Some(lost) = started.raft.state().cdr_retention().lost.first() {
            return Some(format!("CDRs {} are lost", lost.range));
        }
        if !started.raft.state().audit_spool().is_ok_and(|spool| spool.waiting().len() == 0) {
            return Some(format!("{} has uncommitted audit events", host.id));
        }
        let local = host.within(|started, _| started.control.node.status());
        let Some(local) = local else { return Some(format!("{} is not up", host.id)) };
        let is_serving = local.is_ready && local.lease_held;
        if !is_serving || local.slots_recovering > 0 || local.addresses_missing > 0 {
            return Some(format!("{} is not ready: {local:?}", host.id));
        }
        if let Some(missing) = crate::decks::missing(host)
            .or_else(|| crate::rows::missing(host))
            .or_else(|| crate::user_imports::partial(host))
        {
            return Some(missing);
        }
        let away = started
            .raft
            .state()
            .slots()
            .into_iter()
            .find(|slot| slot.owner != slot.preferred_owner);
        if let Some(slot) = away {
            return Some(format!("slot {} is not on its preferred owner", slot.slot));
        }
        if started.raft.state().slots().is_empty() {
            return Some("the cluster is not formed".to_owned());
        }
    }
    (leaders != 1).then(|| format!("there are {leaders} leaders"))
}
