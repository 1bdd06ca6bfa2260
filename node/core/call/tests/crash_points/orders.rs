//! The API's orders, and the check of their effect on the peers.

use holdline_call::Input;
use holdline_kit::consensus::Consensus;
use holdline_model::Side;
use holdline_model::program::{Destination, Dialect, Order};
use holdline_model::recording::RecordingOrder;
use holdline_peer::UaMethod;

use super::node::Stimulus;
use super::script::Injection;
use super::world::World;

/// What the peers must have seen of a script's orders.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Effect {
    /// Both were put on hold, and stayed there.
    Held,
    /// Both were put on hold, and then resumed.
    Resumed,
    /// The callee received the digits in order and none twice. Only a fault may lose one.
    Dialed,
}

pub(crate) const HOLD: Injection =
    Injection { after_ms: 2_000, input: |state| order(state, 1, Order::Hold) };

/// It waits for the hold to complete, so that every run has the same re-INVITEs.
pub(crate) const RESUME: Injection = Injection {
    after_ms: 6_000,
    input: |state| {
        let mut orders = state.calls.values().filter_map(|call| call.orders.as_deref());
        let is_held = orders.any(|orders| orders.is_held && orders.outdated.is_empty());
        order(state, 2, Order::Resume)
            .map(|stimulus| if is_held { stimulus } else { Input::Tick.into() })
    },
};

pub(crate) const DIGITS: Injection = Injection {
    after_ms: 2_000,
    input: |state| order(state, 1, Order::Digits { side: Side::Callee, digits: "1w23".into() }),
};

pub(crate) const RECORD: Injection = Injection {
    after_ms: 2_000,
    input: |state| {
        let mut all = state.calls.values().filter_map(|call| call.recordings.as_deref());
        assert!(all.all(|all| all.running.started <= 1), "one order has started two recordings");
        let start = RecordingOrder::Start { dialect: Dialect::default(), settings: Box::default() };
        order(state, 1, Order::Recording { tenant: "acme".into(), order: start })
    },
};

/// Transfers one end to the second callee.
pub(crate) fn transfer(side: Side) -> Injection {
    fn to_second(state: &Consensus, side: Side) -> Option<Stimulus> {
        let to = Destination::Number("+11".into());
        order(state, 1, Order::Transfer { tenant: "acme".into(), side, to })
    }
    let input: fn(&Consensus) -> _ = match side {
        Side::Caller => |state| to_second(state, Side::Caller),
        Side::Callee => |state| to_second(state, Side::Callee),
    };
    Injection { after_ms: 2_000, input }
}

/// Returns an order until it is committed or the call has ended.
fn order(state: &Consensus, id: u64, order: Order) -> Option<Stimulus> {
    let call = state.calls.values().next();
    let is_due = state.cdrs.is_empty() && call.is_none_or(|record| !record.has_order(id));
    // Until the call exists, there is nothing to do but to try again.
    is_due
        .then(|| call.map_or(Input::Tick.into(), |record| Stimulus::Order(record.call, id, order)))
}

/// Checks the effect of the orders, if the call was answered.
pub(crate) fn violation(world: &World) -> Option<String> {
    let is_answered = world.consensus.cdrs.iter().any(|cdr| cdr.answered_at.is_some());
    let effect = world.script().effect.filter(|_| is_answered)?;
    if effect == Effect::Dialed {
        return digits_violation(world);
    }
    let expected: &[bool] =
        if effect == Effect::Held { &[false, true] } else { &[false, true, false] };
    world.parties.iter().find_map(|party| {
        let is_held = |sdp: &bytes::Bytes| String::from_utf8_lossy(sdp).contains("a=inactive");
        let mut states: Vec<bool> = party.media()?.remote.iter().map(is_held).collect();
        states.dedup();
        (states != expected).then(|| format!("{} was on hold {states:?}", party.name))
    })
}

fn digits_violation(world: &World) -> Option<String> {
    let infos = world
        .parties
        .last()?
        .exchanges()
        .filter(|exchange| exchange.request.cseq().1 == UaMethod::Info);
    let digits: Vec<u8> = infos
        .filter_map(|info| info.request.body.strip_prefix(b"Signal=")?.first().copied())
        .collect();
    let may_lose = usize::try_from(world.takeovers).unwrap_or(usize::MAX);
    let is_right = digits.is_sorted_by(|one, next| one < next)
        && (digits.len() + may_lose >= 3 || world.is_lossy());
    (!is_right).then(|| format!("the callee received {:?}", String::from_utf8_lossy(&digits)))
}
