use holdline_model::access::AccessCommand;
use holdline_model::privacy::CdrErasure;
use holdline_model::replica_check::{Difference, ReplicaCheck, ReplicaCheckCommand, ReplicaChecks};
use holdline_model::{CdrId, State as _};

use super::*;

fn checks(cluster: &Cluster) -> ReplicaChecks {
    cluster.state.keyed(&[]).unwrap().unwrap()
}

fn start(cluster: &mut Cluster) -> ReplicaCheck {
    let start = ReplicaCheckCommand::Start { at: Millis(1) };
    let reply = cluster.run(&Command::ReplicaCheck(Box::new(start)));
    let running = checks(cluster).running.unwrap();
    assert_eq!(reply, Reply::At(running.index));
    running
}

fn finish(cluster: &mut Cluster, check: ReplicaCheck, differences: Vec<Difference>) {
    let finish = ReplicaCheckCommand::Finish { check, not_compared: Vec::new(), differences };
    cluster.run(&Command::ReplicaCheck(Box::new(finish)));
}

#[test]
fn one_check_runs_at_a_time_and_cdrs_that_differed_are_compared_again() {
    let mut cluster = Cluster::new();
    let first = start(&mut cluster);
    assert_eq!(start(&mut cluster), first);
    let table = ReplicaChecks::HISTORY.to_owned();
    let difference = Difference { node: NodeId(2), table, index: first.index, is_minority: true };
    finish(&mut cluster, first, vec![difference]);
    assert_eq!(checks(&cluster).agreed, None);
    let second = start(&mut cluster);
    assert!(second.index > first.index && second.history_end == Some(first.index));
    finish(&mut cluster, second, Vec::new());
    assert_eq!(checks(&cluster).agreed, Some(second));
}

#[test]
fn an_erasure_invalidates_a_result_that_compared_cdrs() {
    let mut cluster = Cluster::new();
    let check = start(&mut cluster);
    let cdrs = vec![CdrErasure { id: CdrId { index: 1, position: 0 }, fields: 1 }];
    cluster.run(&Command::Access(Box::new(AccessCommand::Erase { cdrs, copies: Vec::new() })));
    finish(&mut cluster, check, Vec::new());
    let after = checks(&cluster);
    assert_eq!(after.running, Some(ReplicaCheck { history_end: None, ..check }));
    assert_eq!(after.last, None);
}
