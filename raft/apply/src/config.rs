//! `SetConfig` and `ConfirmConfig`: versions of the configuration that all nodes share.
//!
//! What the text says is not looked at: programs of several versions apply the same entry, and must come to the same
//! state. Who proposes it has checked it (ADR 9), and names its limits and retention beside it.
//!
//! Invariant: while the cluster has a configuration, limits and retention change only with its versions.

use holdline_limit::LimitState;
use holdline_model::{
    ConfigVersion, ConfirmConfig, Rejection, Reply, RetainCdrs, SetConfig, State, limits,
};

use crate::{Action, ApplyOutcome, LogPosition, cdrs};

pub(crate) fn set<S: LimitState>(
    state: &mut S,
    position: LogPosition,
    set: &SetConfig,
    actions: &mut Vec<Action>,
) -> Result<ApplyOutcome, S::Error> {
    let (new, newest) = (&set.config, state.config()?);
    let current = newest.as_ref().map_or(0, |config| config.version);
    let is_confirmed = newest.is_none_or(|config| config.confirm_by.is_none());
    let named = new.version;
    if current.checked_add(1) != Some(named) || (set.if_unconfirmed && is_confirmed) {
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
    if let Err(rejection) = set_limits_and_retention(state, set, actions)? {
        return Ok(Err(rejection));
    }
    state.put_config(new)?;
    crate::access::audit_config(state, new)?;
    if let Some(old) = named.checked_sub(limits::MAX_CONFIG_VERSIONS).filter(|old| *old > 0) {
        state.delete_config(old)?;
    }
    actions.push(Action::ConfigChanged(named));
    Ok(Ok(Reply::At(position.index)))
}

/// Both, or neither. What stays as it is keeps its version, and buckets are not touched.
fn set_limits_and_retention<S: LimitState>(
    state: &mut S,
    set: &SetConfig,
    actions: &mut Vec<Action>,
) -> Result<Result<(), Rejection>, S::Error> {
    let (at, keep_ms) = (set.config.at, set.cdr_keep_ms);
    let mut keeping = state.cdr_keeping()?;
    let retains = keeping.keep_ms != keep_ms;
    let retain = RetainCdrs { expected: Some(set.retention_seen), keep_ms, at };
    if retains && let Err(rejection) = cdrs::set_retention(&mut keeping, retain) {
        return Ok(Err(rejection));
    }
    if state.limits(|table| table.settings().config != set.limits)? {
        if let Err(rejection) = state.limits(|table| table.set(set.limits_seen, &set.limits, at))? {
            return Ok(Err(rejection));
        }
        actions.push(Action::LimitsChanged(set.limits_seen + 1));
    }
    if retains {
        state.put_cdr_keeping(&keeping)?;
    }
    Ok(Ok(()))
}

/// What a command is told that would change limits or retention beside the configuration, if there is one.
pub(crate) fn bypassed<S: State>(state: &S) -> Result<Option<Rejection>, S::Error> {
    let newest = state.config()?.filter(|config| !config.text.is_empty());
    Ok(newest.map(|config| Rejection::ConfigVersion { named: 0, current: config.version }))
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
