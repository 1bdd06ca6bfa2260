//! The readiness checks of `/readyz`. They use only in-memory status.
//!
//! Invariant: if all checks pass, a call sent to the node's own SIP address is accepted.

use std::time::{Duration, Instant};

use holdline_model::counted;
use parking_lot::Mutex;

use crate::health::status::LocalStatus;

/// The checks that fail on a healthy node while it elects a leader and takes over slots.
const FAILOVER_CHECKS: [&str; 5] = ["leader", "lease", "failover", "slots", "sip"];
/// How long a node that was ready stays so while only those checks fail.
const FAILOVER_GRACE: Duration = Duration::from_secs(5);
/// How long the election of a leader counts as evidence of a quorum. Between distant sites, the old
/// lease can expire before the new leader grants one.
const FIRST_LEASE_WAIT: Duration = Duration::from_millis(1_500);

/// Keeps a node ready while it deals with another node's failure. Otherwise a load balancer would
/// drop all survivors at once, although they accept each call on its retransmission.
#[derive(Debug, Default)]
pub(crate) struct Readiness {
    /// When all checks last passed, unless the node has been unready since.
    passed_at: Mutex<Option<Instant>>,
    /// The latest term with a known leader, and when it was first seen.
    elected: Mutex<Option<(u64, Instant)>>,
}

impl Readiness {
    /// Returns whether the node is ready. `has_quorum` means that it has a lease, or that a quorum
    /// confirms that there is no leader to grant one.
    pub(crate) fn update(&self, now: Instant, status: &LocalStatus, has_quorum: bool) -> bool {
        let failed: Vec<_> =
            checks(status).into_iter().filter(|check| check.failure.is_some()).collect();
        let has_new_leader = self.observe_leader(now, status);
        let is_failover = (has_quorum || has_new_leader)
            && status.votes
            && status.impairment.is_none()
            && failed.iter().all(|check| FAILOVER_CHECKS.contains(&check.name));
        let mut passed_at = self.passed_at.lock();
        *passed_at = if failed.is_empty() {
            Some(now)
        } else {
            passed_at.filter(|at| is_failover && now < *at + FAILOVER_GRACE)
        };
        passed_at.is_some()
    }

    /// Records the leader's term, and returns whether it appeared within [`FIRST_LEASE_WAIT`].
    fn observe_leader(&self, now: Instant, status: &LocalStatus) -> bool {
        let mut elected = self.elected.lock();
        if status.leader.is_some() && elected.is_none_or(|(term, _)| term < status.term) {
            *elected = Some((status.term, now));
        }
        elected.is_some_and(|(_, at)| now < at + FIRST_LEASE_WAIT)
    }
}

/// The result of one check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReadinessCheck {
    pub name: &'static str,
    /// Why the check failed; `None` if it passed.
    pub failure: Option<String>,
}

/// Runs all checks, in the order in which an operator should look at them.
pub fn checks(status: &LocalStatus) -> Vec<ReadinessCheck> {
    let check = |name, bad: bool, failure: &dyn Fn() -> String| ReadinessCheck {
        name,
        failure: bad.then(failure),
    };
    let disk_low = status.disk_free_bytes.is_some_and(|free| free < status.disk_min_free_bytes);
    let is_failback_near = status.slots_away > 0 && !status.is_failback_deferred;
    vec![
        check("formed", !status.formed, &|| "the cluster has not been formed yet".to_owned()),
        check("leader", status.leader.is_none(), &|| {
            "no leader is known: an election is in progress, or there is no quorum".to_owned()
        }),
        check("admitted", !status.takes_part, &|| match status.founding_problems.first() {
            Some(problem) => format!("{problem}; {}", problem.next_step()),
            None => "the node is waiting for a quorum of members to respond".to_owned(),
        }),
        check("configuration", !status.configured, &|| {
            "there is no cluster configuration yet: run `holdline config apply FILE`, or set cluster.initial_config"
                .to_owned()
        }),
        check("lease", !status.lease_held || status.impairment.is_some(), &|| match status
            .impairment
        {
            Some(why) => format!("this node {why}: {}", why.next_step()),
            None => "no lease is held: this node must not act for its calls".to_owned(),
        }),
        check("applied", status.apply_lag > MAX_APPLY_LAG, &|| {
            format!("{} committed entries have not been applied yet", status.apply_lag)
        }),
        check("failover", !status.safe, &|| {
            match status.votes {
            true => "the leader has not yet confirmed that this node is caught up".to_owned(),
            false => {
                "the node is not a voter: it is catching up, or waiting to be promoted (holdline member list)"
                    .to_owned()
            }
        }
        }),
        check("disk", disk_low, &|| {
            let free = status.disk_free_bytes.unwrap_or_default();
            format!("{free} bytes are free, below the minimum of {}", status.disk_min_free_bytes)
        }),
        check("disk_full", status.disk_protected, &|| {
            "the disk is nearly full, so this node admits no new calls: free some space".to_owned()
        }),
        check("log", !status.log_writable, &|| "the last write to the Raft log failed".to_owned()),
        check("slots", status.slots_recovering > 0, &|| {
            format!("the calls of {} are being recovered", counted(status.slots_recovering, "slot"))
        }),
        check("sip", status.lease_held && !status.sip_open, &|| {
            "the node is not yet serving its slots and their SIP addresses".to_owned()
        }),
        // Until then another node serves the address, and moving it back can lose a datagram.
        check("failback", is_failback_near && !status.draining, &|| {
            format!("failback is pending for {} of this node's slots", status.slots_away)
        }),
        check("dns", status.configured && !status.names_looked_up, &|| {
            "the host names of the trunks have not been looked up yet".to_owned()
        }),
        check("virtual_ips", status.addresses_missing > 0, &|| {
            format!("{} could not be bound", counted(status.addresses_missing, "virtual IP"))
        }),
        check("virtual_ip_conflict", status.addresses_elsewhere > 0, &|| {
            format!(
                "another host also uses {} of this node (see the node's log): change that host",
                counted(status.addresses_elsewhere, "virtual IP")
            )
        }),
        check("draining", status.draining, &|| "the node is drained".to_owned()),
        check("stopping", status.stopping, &|| "the node is shutting down".to_owned()),
    ]
}

/// Checks that the node has fetched the old CDRs. Calls do not need them, so this is not one of
/// [`checks`]. It is for automation that is about to destroy another node's disk.
#[must_use]
pub fn cdr_check(status: &LocalStatus) -> ReadinessCheck {
    let failure = status.cdrs_to_fetch.map(|range| {
        format!(
            "the node is still fetching CDRs {range}: do not rebuild or remove another node yet"
        )
    });
    ReadinessCheck { name: "cdrs", failure }
}

/// Apply lag beyond this is more than a busy node has in flight.
const MAX_APPLY_LAG: u64 = 10_000;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::health::rules::samples;

    fn failures(change: fn(&mut LocalStatus)) -> Vec<&'static str> {
        let mut status = samples::local_status();
        change(&mut status);
        let checks = checks(&status);
        checks.into_iter().filter(|check| check.failure.is_some()).map(|check| check.name).collect()
    }

    #[test]
    fn a_ready_node_stays_ready_through_a_short_election_but_not_without_a_quorum() {
        let start = tokio::time::Instant::now().into_std();
        let well = samples::local_status();
        let electing = LocalStatus { leader: None, lease_held: false, ..well.clone() };
        let draining = LocalStatus { draining: true, ..electing.clone() };
        let readiness = Readiness::default();
        for (second, status, has_quorum, expected) in [
            (0, &electing, true, false),
            (1, &well, true, true),
            (5, &electing, true, true),
            (6, &electing, true, false),
            (7, &well, true, true),
            (8, &electing, false, false),
            (9, &electing, true, false),
            (10, &well, true, true),
            (11, &draining, true, false),
        ] {
            let now = start + Duration::from_secs(second);
            assert_eq!(readiness.update(now, status, has_quorum), expected, "second {second}");
        }
    }

    #[test]
    fn a_ready_node_stays_ready_briefly_while_it_waits_for_a_lease_from_a_new_leader() {
        let start = tokio::time::Instant::now().into_std();
        let well = samples::local_status();
        let readiness = Readiness::default();
        for (second, term, lease_held, expected) in [
            (0, 3, false, false),
            (3, 3, true, true),
            (4, 4, true, true),
            (5, 4, false, true),
            (6, 4, false, false),
            (7, 4, true, true),
            (8, 4, false, false),
        ] {
            let now = start + Duration::from_secs(second);
            let status = LocalStatus { term, lease_held, ..well.clone() };
            assert_eq!(readiness.update(now, &status, lease_held), expected, "second {second}");
        }
    }

    #[test]
    fn each_condition_fails_its_own_check() {
        assert_eq!(failures(|_| {}), Vec::<&str>::new());
        assert_eq!(failures(|status| status.formed = false), ["formed"]);
        assert_eq!(failures(|status| status.takes_part = false), ["admitted"]);
        assert_eq!(failures(|status| status.configured = false), ["configuration"]);
        assert_eq!(failures(|status| status.safe = false), ["failover"]);
        assert_eq!(failures(|status| status.leader = None), ["leader"]);
        assert_eq!(failures(|status| status.lease_held = false), ["lease"]);
        assert_eq!(failures(|status| status.apply_lag = 10_001), ["applied"]);
        let all = failures(|status| status.cdrs_to_fetch = Some(holdline_model::CdrRange::ALL));
        assert!(all.is_empty(), "a node that is fetching CDRs serves calls: {all:?}");
        assert_eq!(failures(|status| status.disk_free_bytes = Some(1)), ["disk"]);
        assert_eq!(failures(|status| status.disk_protected = true), ["disk_full"]);
        assert_eq!(failures(|status| status.log_writable = false), ["log"]);
        assert_eq!(failures(|status| status.slots_recovering = 1), ["slots"]);
        assert_eq!(failures(|status| status.addresses_missing = 1), ["virtual_ips"]);
        assert_eq!(failures(|status| status.sip_open = false), ["sip"]);
        assert_eq!(failures(|status| status.slots_away = 1), ["failback"]);
        let deferred = failures(|it| (it.slots_away, it.is_failback_deferred) = (1, true));
        assert!(deferred.is_empty(), "{deferred:?}");
        assert_eq!(failures(|status| status.names_looked_up = false), ["dns"]);
        let elsewhere = failures(|status| status.addresses_elsewhere = 1);
        assert_eq!(elsewhere, ["virtual_ip_conflict"]);
        assert_eq!(failures(|status| status.draining = true), ["draining"]);
        assert_eq!(failures(|status| status.stopping = true), ["stopping"]);
    }
}
