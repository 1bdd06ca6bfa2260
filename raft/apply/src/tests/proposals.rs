//! Late and duplicate proposals.

use holdline_model::{
    CallChange, CallId, Command, Disposition, Keyspace, Millis, NodeId, Reply, SetDraining, limits,
};

use super::calls::fail;
use super::{CALL, Cluster, admit, call_command};
use crate::{Proposal, apply_proposal};

impl Cluster {
    /// Returns a proposal that is first sent now.
    fn proposal(&self, id: u64, command: Command) -> Proposal {
        Proposal { seen: self.index, horizon: 0, now: Millis(0), commands: vec![(id, command)] }
    }

    fn deliver(&mut self, proposal: &Proposal) -> Option<Vec<Reply>> {
        self.index += 1;
        apply_proposal(&mut self.state, self.index, proposal, &mut self.actions).unwrap()
    }

    fn remembered(&self) -> usize {
        self.state.keyed.keys().filter(|(keyspace, _)| *keyspace == Keyspace::Replies).count()
    }
}

fn drain(draining: bool) -> Command {
    Command::SetDraining(SetDraining { node: NodeId(1), draining, at: Millis(2_000) })
}

/// The leader never advances the horizon here, as when the clock steps forward.
#[test]
fn a_late_admission_revives_no_call_before_or_after_its_tombstone_expires() {
    let mut cluster = Cluster::new();
    let admission = cluster.proposal(1, call_command(CALL, 1, 1, 2_000, admit()));
    assert_eq!(cluster.deliver(&admission), Some(vec![Reply::Done]));
    cluster.call(1, 2, 3_000, fail(486, Disposition::Busy));
    assert_eq!(cluster.deliver(&admission), Some(vec![Reply::Done]));
    assert!(cluster.state.calls[&CALL].end.is_some());
    let now = Millis(3_000 + limits::TOMBSTONE_MS);
    let late = Proposal { now, ..admission.clone() };
    let noop = Proposal { seen: admission.seen, now, ..cluster.proposal(2, Command::Noop) };
    assert_eq!(cluster.deliver(&noop), Some(vec![Reply::Done]));
    assert_eq!(cluster.deliver(&late), None);
    assert!(cluster.state.calls.is_empty());
    assert_eq!(cluster.remembered(), 0, "the entry has made itself expire");
}

#[test]
fn tombstones_expire_as_fast_as_full_entries_create_them() {
    const ENTRIES: u64 = 5;
    const CALLS: u64 = limits::MAX_BATCH_COMMANDS as u64;
    let mut cluster = Cluster::new();
    // Two seconds with 5,120 calls each. Those of the first expire during the second.
    for second in [2_000, 2_000 + limits::TOMBSTONE_MS] {
        for at in (0..ENTRIES).map(|entry| second + entry * 200) {
            let calls = (0..CALLS).map(|number| CallId { nonce: at * CALLS + number, ..CALL });
            let admissions = calls.clone().map(|call| {
                let CallChange::Admit(mut admission) = admit() else { panic!("not an admission") };
                admission.call_id = call.nonce.to_string();
                (call.nonce, call_command(call, 1, 1, at, CallChange::Admit(admission)))
            });
            let failures = calls.map(|call| {
                (call.nonce, call_command(call, 1, 2, at, fail(486, Disposition::Busy)))
            });
            for commands in [admissions.collect::<Vec<_>>(), failures.collect()] {
                let seen = cluster.index;
                cluster.deliver(&Proposal { seen, horizon: 0, now: Millis(at), commands });
            }
        }
        assert_eq!(cluster.state.calls.len() as u64, ENTRIES * CALLS);
    }
    assert_eq!(cluster.state.cdrs.len() as u64, 2 * ENTRIES * CALLS);
}

#[test]
fn a_late_copy_gets_the_first_reply_or_expires_and_undoes_nothing() {
    let mut cluster = Cluster::new();
    let first = cluster.proposal(1, drain(true));
    let reply = cluster.deliver(&first);
    cluster.deliver(&cluster.proposal(2, drain(false)));
    assert_eq!(cluster.deliver(&first), reply);
    assert_eq!(cluster.deliver(&Proposal { horizon: first.seen + 1, ..first.clone() }), None);
    assert_eq!(cluster.deliver(&first), None, "the horizon never moves back");
    assert!(!cluster.state.nodes[&NodeId(1)].draining);
}

#[test]
fn replies_are_kept_exactly_until_their_proposals_expire() {
    let mut cluster = Cluster::new();
    let start = cluster.index;
    for id in 0..200 {
        cluster.deliver(&cluster.proposal(id, drain(true)));
    }
    assert_eq!(cluster.remembered(), 200);
    let horizon = start + 150;
    let advance = Proposal { seen: cluster.index, horizon, now: Millis(0), commands: Vec::new() };
    assert_eq!(cluster.deliver(&advance), Some(Vec::new()));
    assert_eq!(cluster.remembered(), 50);
}
