//! `SetManualPromotion`: sets whether a node stays a learner until an administrator promotes it.

use holdline_model::{MemberState, Rejection, Reply, RosterEntry, SetManualPromotion, State};

use crate::{ApplyOutcome, LogPosition};

pub(crate) fn apply<S: State>(
    state: &mut S,
    position: LogPosition,
    hold: SetManualPromotion,
) -> Result<ApplyOutcome, S::Error> {
    let Some(mut cluster) = state.cluster()? else { return Ok(Err(Rejection::NotFormed)) };
    let SetManualPromotion { node, manual_promotion, at } = hold;
    let entry = match (cluster.roster.entry(node), state.node(node)?) {
        (Some(known), _) if known.state == MemberState::Removed => {
            return Ok(Err(Rejection::NodeRemoved { node }));
        }
        (Some(known), _) => RosterEntry { manual_promotion, at, ..known.clone() },
        (None, Some(record)) => RosterEntry {
            node,
            state: MemberState::Admitted,
            rpc: record.rpc,
            pop: record.pop,
            role: record.role,
            manual_promotion,
            at,
        },
        (None, None) => return Ok(Err(Rejection::UnknownNode { node })),
    };
    if !cluster.roster.put(entry) {
        return Ok(Err(Rejection::OutOfBounds { what: "number of nodes".to_owned() }));
    }
    state.put_cluster(&cluster)?;
    Ok(Ok(Reply::At(position.index)))
}
