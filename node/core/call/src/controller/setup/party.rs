//! Proposes dialing a further party: for a forward, a transfer, a rescue or a script.

use holdline_model::{CallChange, Dial, Fail, HangupBy};

use super::outcome::{fail, too_many_targets};
use crate::Event;
use crate::controller::scope::{DialReason, Scope, Then, Trigger};

/// Proposes dialing a party, under the next party number and within the limit of targets.
pub(crate) fn dial(cx: &mut Scope<'_>, mut party: Dial, reason: DialReason) {
    let record = cx.record;
    let number = record.next_party();
    party.targets.truncate(record.spare_targets());
    let env = cx.env;
    for target in &mut party.targets {
        target.party = number;
        // The party may have been routed before its address was lost.
        if target.asleep.is_none() && env.addresses.is_dead(target.flow.local) {
            let allowed = env.routing.local_addresses(&target.trunk);
            let moved = env.addresses.moved_within(&env.listeners, target.flow, allowed);
            target.flow = moved.unwrap_or(target.flow);
        }
    }
    party.recordings =
        crate::media::recording::of_party(&env.routing, &*cx.users.directory, record, &party);
    let then = Then::Dial(reason);
    if !party.targets.is_empty() {
        return cx.propose(CallChange::Dial(Box::new(party)), then);
    }
    let cause = too_many_targets();
    if record.is_dialing() {
        let trigger = then.trigger().map(Trigger::to_event);
        fail(cx, Fail::new(record.attempt, HangupBy::Switch, cause), trigger);
    } else {
        cx.out.event(Event::NotReplaced { call: record.call, cause });
    }
}
