//! A sample of the command that counts rejected calls, which contains their record.

use holdline_model::rejected::*;
use holdline_model::{Command, Incarnation, Millis, NodeId};

pub(super) fn commands() -> [(&'static str, Command); 1] {
    let [tenant, trunk, pop, destination, reason] =
        ["acme", "pbx", "fra", "+49", "limited"].map(Into::into);
    let group = RejectedGroup {
        tenant,
        trunk,
        pop,
        destination,
        reason,
        status: 503,
        has_cdr: true,
        source: RejectedSource::Carrier,
    };
    let node = NodeId(2);
    let incarnation = Incarnation(7);
    let at = Millis(5);
    let counts = RejectedCounts([(group, 39)].into());
    let command = CountRejected { node, incarnation, batch: 3, at, counts };
    [("count_rejected", Command::CountRejected(Box::new(command)))]
}
