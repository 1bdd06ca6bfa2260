//! The commands that act on buckets. Calls are checked against the limits in `admit` and `attempt`.

use holdline_limit::LimitState;
use holdline_model::limit::LeaseTokens;
use holdline_model::{LimitTick, Rejection, Reply, ResetLimits};

use crate::{ApplyOutcome, LogPosition};

pub(crate) fn reset<S: LimitState>(
    state: &mut S,
    position: LogPosition,
    reset: &ResetLimits,
) -> Result<ApplyOutcome, S::Error> {
    let outcome = state.limits(|table| table.reset(reset.class.as_ref()))?;
    Ok(outcome.map(|()| Reply::At(position.index)))
}

pub(crate) fn lease<S: LimitState>(
    state: &mut S,
    command: &LeaseTokens,
) -> Result<ApplyOutcome, S::Error> {
    let Some(node) = state.node(command.node)? else {
        return Ok(Err(Rejection::UnknownNode { node: command.node }));
    };
    if node.incarnation != command.incarnation {
        return Ok(Err(Rejection::StaleIncarnation { node: command.node }));
    }
    let outcome = state.limits(|table| table.lease(command))?;
    Ok(outcome.map(Reply::Leased))
}

pub(crate) fn tick<S: LimitState>(
    state: &mut S,
    tick: LimitTick,
) -> Result<ApplyOutcome, S::Error> {
    state.limits(|table| table.tick(tick.node, tick.at))?;
    Ok(Ok(Reply::Done))
}
