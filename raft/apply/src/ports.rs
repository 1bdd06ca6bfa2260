//! Assigns the relay's ports (docs/concepts/internals/media.md). The owners of all slots use the same
//! addresses, so only the order of the log can decide which call gets a pair.
//!
//! Invariant: a lack of ports rejects no command but an admission, whose rejection is remembered. A
//! late copy of a command therefore cannot take effect after its proposer has given it up.

use std::borrow::Cow;
use std::net::SocketAddr;
use std::sync::Arc;

use holdline_limit::{LimitState, PortRequest};
use holdline_model::limit::{LimitReason, LimitRejection};
use holdline_model::media::{CallMedia, PORT_RANGE_LIMIT, PORT_SHARE_LIMIT, UNASSIGNED_PORT};
use holdline_model::tenant::DEFAULT_TENANT;
use holdline_model::{CallChange, CallCommand, CallRecord, Phase};

/// How long a caller should avoid an address that has no free ports.
const RETRY_AFTER_MS: u64 = 5_000;

/// Gives a new call its media and all its ports, or returns its rejection. An emergency call goes on
/// without the relay instead, as does one that can do without it.
pub(crate) fn admit<S: LimitState>(
    state: &mut S,
    record: &mut CallRecord,
    command: &CallCommand,
) -> Result<Option<LimitRejection>, S::Error> {
    let Some(mut media) = assigned(state, record, command, true, false)? else {
        record.media.clone_from(&command.media);
        return Ok(None);
    };
    if !media.lacks_ports() {
        media.describe_ports();
        record.media = Some(Arc::new(media));
        return Ok(None);
    }
    let unlimited = assigned(state, record, command, true, true)?;
    let is_exhausted = unlimited.is_some_and(|media| media.lacks_ports());
    Ok((!record.admission.demand.is_emergency && !media.is_optional).then(|| LimitRejection {
        class: if is_exhausted { PORT_RANGE_LIMIT.into() } else { PORT_SHARE_LIMIT.into() },
        shortage: LimitReason::MediaPorts,
        status: 503,
        retry_after_ms: RETRY_AFTER_MS,
    }))
}

/// Returns a command for an existing call with the media that the call gets. If there are too few
/// ports, a planned move is given up, further streams get none, and other changes get those there are.
/// A call with direct media keeps that instead if it is an emergency call, or if only its audio has asked.
pub(crate) fn complete<'a, S: LimitState>(
    state: &mut S,
    record: &CallRecord,
    command: &'a CallCommand,
) -> Result<Cow<'a, CallCommand>, S::Error> {
    let Some(proposed) = command.media.as_deref() else { return Ok(Cow::Borrowed(command)) };
    let left = record.media.as_deref().filter(|before| before.anchor != proposed.anchor);
    let adds_streams = matches!(command.change, CallChange::Media) && left.is_none();
    let Some(mut media) = assigned(state, record, command, adds_streams, false)? else {
        return Ok(Cow::Borrowed(command));
    };
    if media.lacks_ports() {
        let is_optional = adds_streams || proposed.is_optional;
        if record.media.is_none() && (is_optional || record.admission.demand.is_emergency) {
            return Ok(Cow::Owned(CallCommand { media: None, ..command.clone() }));
        }
        match left.filter(|_| proposed.former.is_some() && !proposed.is_pinned) {
            Some(before) => media = CallMedia { is_pinned: true, ..before.clone() },
            None if adds_streams => media.clone_from(proposed),
            None => {}
        }
        for leg in &mut media.legs {
            leg.ports.retain(|port| *port != UNASSIGNED_PORT);
        }
    }
    media.describe_ports();
    Ok(Cow::Owned(CallCommand { media: Some(Arc::new(media)), ..command.clone() }))
}

/// Returns the media of a command that asks for ports, with as many as the call may have. `is_new` is
/// set for a new call or stream, which leaves the reserve to the further legs of existing calls.
fn assigned<S: LimitState>(
    state: &mut S,
    record: &CallRecord,
    command: &CallCommand,
    is_new: bool,
    ignores_quota: bool,
) -> Result<Option<CallMedia>, S::Error> {
    let wanted = command.media.as_deref().zip(command.ports.as_ref());
    let Some((proposed, range)) = wanted.filter(|_| record.phase != Phase::Finished) else {
        return Ok(None);
    };
    let is_emergency = record.admission.demand.is_emergency;
    // The calls of a lost anchor were within their quota, and must keep their audio.
    let has_moved = proposed.moves > u32::from(proposed.began_direct);
    let is_nobodys = proposed.tenant.is_empty()
        || (proposed.tenant.as_str() == DEFAULT_TENANT
            && state.format()? < holdline_model::Format::V2);
    let request = PortRequest {
        range,
        may_use_reserve: is_emergency || !is_new,
        // Announcements are free, so even those of no tenant leave ports to calls.
        has_quota: (!is_nobodys || record.is_unroutable())
            && !ignores_quota
            && !is_emergency
            && (is_new || !has_moved),
    };
    let mut media = proposed.clone();
    state.limits(|table| table.assign_ports(record.call, &mut media, request))?;
    Ok(Some(media))
}

/// Returns whether a command names a port that apply has not assigned to its call, which has `held`.
pub(crate) fn is_foreign(held: Option<&CallMedia>, command: &CallCommand) -> bool {
    let is_own = |socket: SocketAddr| {
        (socket.port() == UNASSIGNED_PORT && command.ports.is_some())
            || held.is_some_and(|held| held.sockets().any(|own| own == socket))
    };
    command.media.as_deref().is_some_and(|media| !media.sockets().all(is_own))
}
