//! Late and duplicate proposals.

use holdline_model::{
    Command, Disposition, Keyspace, Millis, NodeId, Reply, SetDraining, Sweep, limits,
};

use super::calls::fail;
use super::{CALL, Cluster, admit, call_command};
use crate::{Proposal, apply_proposal};

impl Cluster {
    /// Returns a proposal that is first sent now.
    fn proposal(&self, id: u64, command: Command) -> Proposal {
        Proposal { seen: self.index, horizon: 0, commands: vec![(id, command)] }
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
fn a_late_admission_revives_no_call_before_or_after_its_tombstone_is_swept() {
    let mut cluster = Cluster::new();
    let admission = cluster.proposal(1, call_command(CALL, 1, 1, 2_000, admit()));
    assert_eq!(cluster.deliver(&admission), Some(vec![Reply::Done]));
    cluster.call(1, 2, 3_000, fail(486, Disposition::Busy));
    assert_eq!(cluster.deliver(&admission), Some(vec![Reply::Done]));
    assert!(cluster.state.calls[&CALL].end.is_some());
    let sweep = Command::Sweep(Sweep { up_to: Millis(3_000 + limits::TOMBSTONE_MS) });
    let sweep = Proposal { seen: admission.seen, ..cluster.proposal(2, sweep) };
    assert_eq!(cluster.deliver(&sweep), Some(vec![Reply::Count(1)]));
    assert_eq!(cluster.deliver(&admission), None);
    assert!(cluster.state.calls.is_empty());
    assert_eq!(cluster.remembered(), 0, "the sweep has made itself expire");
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
    let advance = Proposal { seen: cluster.index, horizon: start + 150, commands: Vec::new() };
    assert_eq!(cluster.deliver(&advance), Some(Vec::new()));
    assert_eq!(cluster.remembered(), 50);
}
