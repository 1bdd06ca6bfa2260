//! Whether this node can do its work now, check by check. For probes: from memory alone.

use super::cluster_api::LocalFacts;

/// One check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ReadinessCheck {
    pub(super) name: &'static str,
    /// What is wrong, or `None`.
    pub(super) fault: Option<String>,
}

/// All checks, in the order of what to look at first.
pub(super) fn checks(facts: &LocalFacts) -> Vec<ReadinessCheck> {
    let check = |name, bad: bool, fault: &dyn Fn() -> String| ReadinessCheck {
        name,
        fault: bad.then(fault),
    };
    let disk_low = facts.disk_free_bytes.is_some_and(|free| free < facts.disk_min_free_bytes);
    vec![
        check("formed", !facts.formed, &|| "the cluster was not formed yet".to_owned()),
        check("leader", facts.leader.is_none(), &|| {
            "no leader is known: a majority of the members is not reachable".to_owned()
        }),
        check("admitted", !facts.takes_part, &|| {
            "its log is empty: it waits for a majority of the first members, or to be let in"
                .to_owned()
        }),
        check("configuration", !facts.configured, &|| {
            "there is no cluster configuration yet: run `holdline config apply FILE`, or set cluster.initial_config"
                .to_owned()
        }),
        check("lease", !facts.lease_held, &|| {
            "no lease is held: this node must not act for its calls".to_owned()
        }),
        check("applied", facts.apply_lag > MAX_APPLY_LAG, &|| {
            format!("{} committed entries are not applied yet", facts.apply_lag)
        }),
        check("failover", !facts.safe, &|| match facts.votes {
            true => "the leader has not said yet that this node has nearly everything".to_owned(),
            false => {
                "it has no vote: it is catching up, or waits to be promoted (holdline member list)"
                    .to_owned()
            }
        }),
        check("disk", disk_low, &|| {
            let free = facts.disk_free_bytes.unwrap_or_default();
            format!("{free} bytes are free, fewer than {}", facts.disk_min_free_bytes)
        }),
        check("disk_full", facts.disk_protected, &|| {
            "the disk is nearly full: other nodes take this one's calls; make room".to_owned()
        }),
        check("log", !facts.log_writable, &|| "the log could not be written".to_owned()),
        check("slots", facts.slots_recovering > 0, &|| {
            format!("the calls of {} slots are being rebuilt", facts.slots_recovering)
        }),
        check("virtual_ips", facts.addresses_missing > 0, &|| {
            format!("{} floating addresses could not be bound", facts.addresses_missing)
        }),
        check("virtual_ip_conflict", facts.addresses_elsewhere > 0, &|| {
            format!(
                "{} floating addresses are on another host, too (its log says which): remove them there",
                facts.addresses_elsewhere
            )
        }),
        check("draining", facts.draining, &|| "the node is drained".to_owned()),
        check("stopping", facts.stopping, &|| "the node is stopping".to_owned()),
    ]
}

/// More entries than a busy node has in flight.
const MAX_APPLY_LAG: u64 = 10_000;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake;

    fn faults(change: fn(&mut LocalFacts)) -> Vec<&'static str> {
        let mut facts = fake::local_facts();
        change(&mut facts);
        let checks = checks(&facts);
        checks.into_iter().filter(|check| check.fault.is_some()).map(|check| check.name).collect()
    }

    #[test]
    fn each_fact_has_its_check() {
        assert_eq!(faults(|_| {}), Vec::<&str>::new());
        assert_eq!(faults(|facts| facts.formed = false), ["formed"]);
        assert_eq!(faults(|facts| facts.takes_part = false), ["admitted"]);
        assert_eq!(faults(|facts| facts.configured = false), ["configuration"]);
        assert_eq!(faults(|facts| facts.safe = false), ["failover"]);
        assert_eq!(faults(|facts| facts.leader = None), ["leader"]);
        assert_eq!(faults(|facts| facts.lease_held = false), ["lease"]);
        assert_eq!(faults(|facts| facts.apply_lag = 10_001), ["applied"]);
        assert_eq!(faults(|facts| facts.disk_free_bytes = Some(1)), ["disk"]);
        assert_eq!(faults(|facts| facts.disk_protected = true), ["disk_full"]);
        assert_eq!(faults(|facts| facts.log_writable = false), ["log"]);
        assert_eq!(faults(|facts| facts.slots_recovering = 1), ["slots"]);
        assert_eq!(faults(|facts| facts.addresses_missing = 1), ["virtual_ips"]);
        let elsewhere = faults(|facts| facts.addresses_elsewhere = 1);
        assert_eq!(elsewhere, ["virtual_ip_conflict"]);
        assert_eq!(faults(|facts| facts.draining = true), ["draining"]);
        assert_eq!(faults(|facts| facts.stopping = true), ["stopping"]);
    }
}
