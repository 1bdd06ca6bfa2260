//! `SetDraining`: sets or clears a node's drain flag. The leader moves the slots afterwards.

use holdline_model::{Rejection, Reply, SetDraining, State};

use crate::{Action, ApplyOutcome, LogPosition};

pub(crate) fn apply<S: State>(
    state: &mut S,
    position: LogPosition,
    set: SetDraining,
    actions: &mut Vec<Action>,
) -> Result<ApplyOutcome, S::Error> {
    let Some(mut node) = state.node(set.node)? else {
        return Ok(Err(Rejection::UnknownNode { node: set.node }));
    };
    if node.draining != set.draining {
        node.draining = set.draining;
        state.put_node(&node)?;
        actions.push(Action::NodeChanged(set.node));
    }
    Ok(Ok(Reply::At(position.index)))
}
