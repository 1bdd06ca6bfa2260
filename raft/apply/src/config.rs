//! `SetConfig` and `ConfirmConfig`: versions of the configuration that all nodes share.
//!
//! What the text says is not looked at: programs of several versions apply the same entry, and must come to the same
//! state. Who proposes it has checked it (ADR 9).

use holdline_model::{ConfigVersion, ConfirmConfig, Rejection, Reply, State, limits};

use crate::{Action, ApplyOutcome, LogPosition};

pub(crate) fn set<S: State>(
    state: &mut S,
    position: LogPosition,
    new: &ConfigVersion,
    actions: &mut Vec<Action>,
) -> Result<ApplyOutcome, S::Error> {
    let current = state.config()?.map_or(0, |config| config.version);
    let named = new.version;
    if current.checked_add(1) != Some(named) {
        return Ok(Err(Rejection::ConfigVersion { named, current }));
    }
    let notes = [&new.author, &new.comment];
    for (what, is_too_long) in [
        ("length of the configuration", new.text.len() > limits::MAX_CONFIG_BYTES),
        (
            "length of author or comment",
            notes.iter().any(|note| note.len() > limits::MAX_CONFIG_NOTE_BYTES),
        ),
    ] {
        if is_too_long {
            return Ok(Err(Rejection::OutOfBounds { what: what.to_owned() }));
        }
    }
    state.put_config(new)?;
    crate::access::audit_config(state, new)?;
    if let Some(old) = named.checked_sub(limits::MAX_CONFIG_VERSIONS).filter(|old| *old > 0) {
        state.delete_config(old)?;
    }
    actions.push(Action::ConfigChanged(named));
    Ok(Ok(Reply::At(position.index)))
}

pub(crate) fn confirm<S: State>(
    state: &mut S,
    position: LogPosition,
    confirm: ConfirmConfig,
) -> Result<ApplyOutcome, S::Error> {
    let named = confirm.version;
    let newest = state.config()?;
    match newest.as_deref() {
        Some(config) if config.version == named => {
            state.put_config(&ConfigVersion { confirm_by: None, ..config.clone() })?;
            Ok(Ok(Reply::At(position.index)))
        }
        other => {
            let current = other.map_or(0, |config| config.version);
            Ok(Err(Rejection::ConfigVersion { named, current }))
        }
    }
}
