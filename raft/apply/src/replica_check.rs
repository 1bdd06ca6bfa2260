//! Starts and finishes replica checks. The digests themselves are computed outside apply.
//!
//! Invariant: at most one check is running.

use holdline_model::replica_check::{ReplicaCheck, ReplicaCheckCommand, ReplicaChecks};
use holdline_model::{Reply, State, limits};

use crate::outcome::out_of_bounds;
use crate::{Action, ApplyOutcome, LogPosition};

pub(crate) fn apply<S: State>(
    state: &mut S,
    position: LogPosition,
    command: &ReplicaCheckCommand,
    actions: &mut Vec<Action>,
) -> Result<ApplyOutcome, S::Error> {
    let mut checks: ReplicaChecks = state.keyed(&[])?.unwrap_or_default();
    let index = position.index;
    match command {
        ReplicaCheckCommand::Start { at } => {
            if let Some(running) = checks.running {
                return Ok(Ok(Reply::At(running.index)));
            }
            // CDRs that differed are compared until they agree. Newer ones would hide them.
            let open = checks.differences.iter();
            let open = open.filter(|difference| difference.table == ReplicaChecks::HISTORY);
            let history_end = open.map(|difference| difference.index).min().unwrap_or(index);
            checks.running = Some(ReplicaCheck { index, at: *at, history_end: Some(history_end) });
            actions.push(Action::DigestRequested { history_end });
        }
        ReplicaCheckCommand::Finish { check, not_compared, differences } => {
            if not_compared.len() > limits::MAX_MEMBERS
                || differences.len() > ReplicaChecks::MAX_DIFFERENCES
            {
                return Ok(Err(out_of_bounds("size of the result")));
            }
            if checks.running.take() != Some(*check) {
                return Ok(Ok(Reply::At(index)));
            }
            checks.last = Some(*check);
            if not_compared.is_empty() && differences.is_empty() {
                checks.agreed = Some(*check);
            }
            checks.not_compared.clone_from(not_compared);
            checks.differences.clone_from(differences);
        }
    }
    state.put_keyed(&[], &checks)?;
    Ok(Ok(Reply::At(index)))
}

/// Excludes the CDRs from the running check. Every command that rewrites stored CDRs calls this: a
/// node that is behind may fetch them from one that has applied it, before it computes its digest.
pub(crate) fn history_changed<S: State>(state: &mut S) -> Result<(), S::Error> {
    let mut checks: ReplicaChecks = state.keyed(&[])?.unwrap_or_default();
    let Some(running) = &mut checks.running else { return Ok(()) };
    running.history_end = None;
    state.put_keyed(&[], &checks)
}
