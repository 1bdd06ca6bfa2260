//! Engine tests on virtual time, which assert the exact outputs for given inputs. The driver
//! commits proposals with the real `apply`, or withholds them to show that nothing is sent before a
//! commit.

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

/// Returns whether a request was rejected for the given reason.
fn was_refused(events: &[crate::Event], wanted: crate::RejectReason) -> bool {
    events.iter().any(|it| matches!(it, crate::Event::RequestRejected { reason, .. } if *reason == wanted))
}

/// The Allow header value that the switch sends.
const ALLOW: &str =
    "INVITE, ACK, CANCEL, BYE, OPTIONS, PRACK, UPDATE, INFO, REFER, NOTIFY, SUBSCRIBE, MESSAGE";
