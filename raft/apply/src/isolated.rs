//! Stores the CDR of an emergency call that a node has connected without a quorum.

use holdline_limit::LimitState;
use holdline_model::isolated::IsolatedCdrs;
use holdline_model::{Cdr, CdrId, NodeId, Reply};

use crate::{ApplyOutcome, LogPosition, cdr};

pub(crate) fn apply<S: LimitState>(
    state: &mut S,
    position: LogPosition,
    node: NodeId,
    spooled: &Cdr,
) -> Result<ApplyOutcome, S::Error> {
    let key = node.0.to_be_bytes();
    let mut known: IsolatedCdrs = state.keyed(&key)?.unwrap_or_default();
    if known.insert(spooled.call, spooled.id) {
        state.put_keyed(&key, &known)?;
        let id = CdrId { index: position.index, position: position.position };
        cdr::put(state, Cdr { id, ..spooled.clone() }, None)?;
    }
    Ok(Ok(Reply::At(position.index)))
}
