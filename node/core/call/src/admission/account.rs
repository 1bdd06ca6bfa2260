//! Calls to a trunk with which the cluster is registered. The carrier expects them on the flow of the
//! REGISTER, and may expect the account in a header.

use std::net::SocketAddr;

use holdline_leg::header_policy::{is_named, is_removed};
use holdline_model::{Admit, Flow, Target, limits};
use holdline_registrar::Registrar;
use holdline_routing::{AccountHeader, TrunkAccount};
use holdline_sip::message::{Address, Message};

use crate::environment::Environment;

const ASSERTED: &str = "P-Asserted-Identity";
const PREFERRED: &str = "P-Preferred-Identity";

/// Adapts the targets of a call to their trunks' accounts. It runs after the rules.
pub(super) fn adapt_call(
    env: &Environment,
    registrar: &Registrar,
    admit: &mut Admit,
    invite: &Message,
) {
    for targets in admit.targets.chunk_by_mut(|one, next| one.trunk == next.trunk) {
        let Some(local) = adapt(env, registrar, targets, &admit.caller_id, invite) else {
            continue;
        };
        // The address may belong to another node, whose aliases the record does not have yet.
        for listener in env.listeners.advertised(local) {
            let has_space = admit.advertised.len() < limits::MAX_ADVERTISED;
            if has_space && !admit.advertised.contains(&listener) {
                admit.advertised.push(listener);
            }
        }
    }
}

/// Adapts the targets of one trunk, and returns the registered address if it has one.
pub(super) fn adapt(
    env: &Environment,
    registrar: &Registrar,
    targets: &mut [Target],
    caller_id: &str,
    invite: &Message,
) -> Option<SocketAddr> {
    let trunk = env.routing.trunk(&targets.first()?.trunk)?;
    let account = trunk.policy.account.as_ref()?;
    targets.iter_mut().for_each(|target| name_account(account, target, caller_id, invite));
    let flow =
        registrar.directory.trunk_registration(&account.registration(&env.options.pop))?.flow;
    if env.addresses.lost.contains(&flow.local) {
        return None;
    }
    // Of several servers, only the one that got the REGISTER may know the binding.
    targets.sort_by_key(|target| {
        (target.flow.transport, target.flow.peer) != (flow.transport, flow.peer)
    });
    for target in targets {
        let Flow { transport, peer, .. } = target.flow;
        target.flow =
            trunk.flow(&env.listeners, flow.local, transport, peer).unwrap_or(target.flow);
    }
    Some(flow.local)
}

/// Puts the account into the header in which the carrier expects it.
fn name_account(account: &TrunkAccount, target: &mut Target, caller_id: &str, invite: &Message) {
    let ours = format!("<{}>", account.aor());
    let name = match account.header {
        None => return,
        Some(AccountHeader::AssertedIdentity) => ASSERTED,
        Some(AccountHeader::PreferredIdentity) => PREFERRED,
        Some(AccountHeader::From) => {
            // The caller's number moves to the asserted identity, unless there already is one.
            let shown = target.from.replace(ours).unwrap_or_else(|| caller_id.to_owned());
            let is_asserted = target.fields.iter().any(|field| is_field(field, ASSERTED))
                || (invite.header_named(ASSERTED).is_some() && !is_removed(target, ASSERTED));
            if let Some(caller) = Address::parse(shown.as_bytes()).ok().filter(|_| !is_asserted) {
                let display = String::from_utf8_lossy(caller.display);
                let value = format!("{} <{}>", display.trim(), caller.uri);
                target.fields.push(format!("{ASSERTED}: {}", value.trim_start()));
            }
            return;
        }
    };
    target.fields.retain(|field| !is_field(field, name));
    target.removed_fields.push(name.to_owned());
    target.fields.push(format!("{name}: {ours}"));
}

fn is_field(field: &str, name: &str) -> bool {
    field.split_once(": ").is_some_and(|(other, _)| is_named(other, name))
}
