use holdline_model::Resolution::{self, Day, Hour, Minute};
use holdline_model::State as _;
use holdline_model::rejected::*;

use super::*;

fn group(tenant: &str, destination: &str) -> RejectedGroup {
    let tenant = tenant.into();
    let destination = destination.into();
    RejectedGroup { tenant, destination, status: 503, ..RejectedGroup::default() }
}

impl Cluster {
    fn reject(&mut self, node: u64, run: u64, batch: u64, at: u64, count: u64) {
        let counts = RejectedCounts([(group("acme", "+49"), count)].into());
        let node = NodeId(node);
        let incarnation = Incarnation(run);
        let at = Millis(at);
        let command = CountRejected { node, incarnation, batch, at, counts };
        assert_eq!(self.run(&Command::CountRejected(Box::new(command))), Reply::Done);
    }

    fn rejected(&self, resolution: Resolution, at: u64) -> u64 {
        let key = RejectedCounts::key(resolution, Millis(at));
        self.state.keyed::<RejectedCounts>(&key).unwrap().unwrap_or_default().0.values().sum()
    }
}

#[test]
fn each_batch_counts_once_in_its_minute_hour_and_day() {
    let mut cluster = Cluster::new();
    cluster.reject(1, 1, 1, 1_000, 1);
    cluster.reject(1, 1, 1, 1_000, 1);
    cluster.reject(1, 1, 2, 61_000, 10);
    cluster.reject(1, 1, 1, 1_000, 1);
    cluster.reject(2, 1, 1, 2_000, 100);
    // A node that has restarted numbers its batches from 1 again.
    cluster.reject(1, 2, 1, Hour.ms(), 1_000);
    assert_eq!(
        Resolution::ALL.map(|resolution| cluster.rejected(resolution, 0)),
        [101, 111, 1_111]
    );
}

#[test]
fn counts_expire_by_number_and_a_wrong_clock_deletes_nothing() {
    let mut cluster = Cluster::new();
    cluster.reject(1, 1, 1, 0, 1);
    cluster.reject(1, 1, 2, 1_000 * Day.ms(), 1);
    for minute in 1..Minute.retained() {
        cluster.reject(1, 1, 2 + minute, minute * Minute.ms(), 1);
    }
    assert_eq!(cluster.rejected(Minute, 0), 1);
    cluster.reject(2, 1, 1, Minute.retained() * Minute.ms(), 1);
    assert_eq!([cluster.rejected(Minute, 0), cluster.rejected(Minute, Minute.ms())], [0, 1]);
    assert_eq!(cluster.rejected(Hour, 0), 60);
}

#[test]
fn a_tenant_that_dials_every_destination_displaces_no_other_and_no_call_is_lost() {
    let mut counts = RejectedCounts::default();
    (0..10_000).for_each(|n| counts.add(group("acme", &format!("+{n}")), 1));
    counts.add(group("globex", "+33"), 1);
    assert_eq!(counts.0.get(&group("globex", OTHER)), Some(&1));
    for status in 0..10_000 {
        counts.add(RejectedGroup { status, ..group(&format!("t{status}"), "+1") }, 1);
    }
    assert!(counts.0.len() <= MAX_GROUPS);
    assert_eq!(counts.0.values().sum::<u64>(), 20_001);
}

#[test]
fn customers_cannot_displace_a_carrier() {
    let mut counts = RejectedCounts::default();
    let of_carrier = |tenant: &str, source| RejectedGroup {
        trunk: "carrier".into(),
        source,
        ..group(tenant, OTHER)
    };
    (0..10_000).for_each(|n| counts.add(group(&format!("t{n}"), "+1"), 1));
    counts.add(of_carrier("acme", RejectedSource::Carrier), 1);
    assert!(counts.0.keys().any(|group| group.trunk.as_str() == "carrier"));
    (0..10_000).for_each(|status| counts.add(RejectedGroup { status, ..group("t0", "+1") }, 1));
    counts.add(of_carrier("default", RejectedSource::Platform), 1);
    assert_eq!(counts.0.get(&of_carrier("default", RejectedSource::Platform)), Some(&1));
}
