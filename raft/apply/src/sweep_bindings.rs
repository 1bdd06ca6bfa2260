//! `SweepBindings`: removes expired bindings. Routing does not depend on this, because readers
//! check the expiry time themselves.

use holdline_model::{Reply, State, SweepBindings, limits};

use crate::{ApplyOutcome, location};

pub(crate) fn apply<S: State>(
    state: &mut S,
    sweep: SweepBindings,
) -> Result<ApplyOutcome, S::Error> {
    let mut swept = 0_u32;
    for (at, aor) in state.ended_bindings(sweep.up_to, limits::SWEEP_LIMIT)? {
        let Some(before) = state.location(&aor)? else {
            state.delete_binding_end(at, &aor)?;
            continue;
        };
        let mut after = before.clone();
        after.bindings.retain(|binding| binding.until > sweep.up_to);
        let gone = before.bindings.len() - after.bindings.len();
        swept = swept.saturating_add(u32::try_from(gone).unwrap_or(u32::MAX));
        location::replace(state, Some(&before), after)?;
    }
    Ok(Ok(Reply::Count(swept)))
}
