//! Connects a call to another member of its trunk group when the one that has answered it is dead.
//!
//! `doubts` decides when, and the engine finds the servers. From the commit of their `Dial` on, a rescue is a
//! transfer like any other: `join` connects the new server, and sends the former one a BYE.
//!
//! Invariant: at most [`MAX_RESCUES`] parties are connected to one call, whichever owners dial them.

use holdline_model::{
    CallRecord, Cause, Dial, Format, LegId, Millis, ScriptStep, Side, TransferKind,
};
use serde::{Deserialize, Serialize};

use crate::TransferOutcome;
use crate::controller::dialog::transfer;
use crate::controller::scope::{DialReason, Scope};
use crate::controller::setup::party;

/// A call may be what crashes the servers.
const MAX_RESCUES: usize = 2;

/// The time after which a rescue that has found no server, or has met a limit, is tried again.
const RETRY_AFTER_MS: u64 = 2_000;

/// When the servers for a rescue are next looked for.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Schedule {
    /// The call's turn among those of its trunk.
    turn: Option<Millis>,
    tried_at: Option<Millis>,
}

impl Schedule {
    /// Has the engine look for servers if that is due. Returns `false` once that has been tried, and the
    /// call `is_late` for another try.
    pub(crate) fn request(&mut self, cx: &mut Scope<'_>, leg: LegId, is_late: bool) -> bool {
        let now = cx.now;
        if is_late && self.tried_at.is_some() {
            return false;
        }
        if now < self.next_at() {
            return true;
        }
        let turn =
            *self.turn.get_or_insert_with(|| cx.env.reserve_rescue(now, cx.view(leg).trunk()));
        if turn <= now {
            cx.out.rescued = Some((cx.record.call, leg, self.tried_at.is_none()));
            *self = Self { turn: None, tried_at: Some(now) };
        }
        true
    }

    pub(crate) fn next_at(&self) -> Millis {
        self.turn.or(self.tried_at.map(|at| at.plus_ms(RETRY_AFTER_MS))).unwrap_or_default()
    }
}

/// Returns whether another server may take the place of a leg's peer now.
pub(crate) fn is_possible(cx: &Scope<'_>, leg: LegId) -> bool {
    let record = cx.record;
    // The price of a party ends with that party, and a second one would cost its minimum again.
    let has_own_price =
        record.paying_party(leg).is_some_and(|party| party.charge.sell_rate().is_some());
    let is_bridged = record.script().is_none_or(|script| {
        record.scripted_side() == Some(Side::Callee)
            && matches!(script.step, ScriptStep::Connected { .. })
    });
    cx.env.format >= Format::V2
        && record.end_leg(Side::Callee) == Some(leg)
        && record.target(leg).is_some_and(|target| cx.env.routing.rescues(&target.trunk))
        && record.may_replace()
        && record.spare_targets() > 0
        && record.rescues() < MAX_RESCUES
        && is_bridged
        && !has_own_price
}

/// Returns the callee, and when it was taken for dead, if it has not been replaced since.
pub(crate) fn abandoned_callee(record: &CallRecord) -> Option<(LegId, Millis)> {
    let party = record.last_rescue()?;
    let leg = record.connected_end(Side::Callee)?.id;
    let is_earlier = matches!(leg, LegId::Outbound(index) if index < party.tried.start);
    is_earlier.then_some((leg, party.started_at))
}

/// Proposes dialing the servers that the engine has found.
pub(crate) fn on_routed(cx: &mut Scope<'_>, leg: LegId, party: Result<Dial, Cause>) {
    match party {
        Ok(party) if is_possible(cx, leg) => party::dial(cx, party, DialReason::Rescue),
        Ok(_) => {}
        Err(cause) => transfer::report(cx, TransferKind::Rescue, TransferOutcome::Rejected(cause)),
    }
}
