//! The engine on virtual time: inputs in, exact outputs out. The driver decides proposals with the
//! real `apply`, or withholds decisions to show that nothing is said before a commit.

mod advertised;
mod alive;
mod allowance;
mod answer;
mod behind;
mod bounds;
mod cancel;
mod driver;
mod early_dialogs;
mod elsewhere;
mod failover;
mod forking;
mod habits;
mod hangup;
mod large;
mod limits;
mod messages;
mod names;
mod notes;
mod random;
mod recovery;
mod redirects;
mod refusals;
mod registrar;
mod registrar_world;
mod rule_one;
mod rules;
mod session;
mod session_timer;
mod setup;
mod shedding;
mod strangers;
mod streams;
mod test_call;
#[path = "../../tests/crash_points/topology.rs"]
mod topology;
mod transfer;
mod transports;
mod trunk_digest;
mod trunks;
mod trust;

/// Whether a request was refused for this.
fn was_refused(events: &[crate::Event], wanted: crate::Refusal) -> bool {
    events.iter().any(|it| matches!(it, crate::Event::Refused { reason, .. } if *reason == wanted))
}

/// What the switch takes.
const ALLOW: &str =
    "INVITE, ACK, CANCEL, BYE, OPTIONS, PRACK, UPDATE, INFO, REFER, NOTIFY, SUBSCRIBE, MESSAGE";
