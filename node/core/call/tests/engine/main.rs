//! Engine tests on virtual time, which assert the exact outputs for given inputs. The driver
//! commits proposals with the real `apply`, or withholds them to show that nothing is sent before a
//! commit.

#![allow(clippy::unwrap_used, clippy::panic, reason = "a test fails by panicking")]

mod advertised;
mod allowance;
mod announcements;
mod answer;
mod api_calls;
mod applications;
mod balance;
mod bounds;
mod cancel;
mod carrier_registration;
mod clusters;
mod commit_before_send;
mod connections;
mod dead_parties;
mod drain;
mod early_dialogs;
mod emergency;
mod failover;
mod fallback;
mod floods;
mod forking;
mod forwarding;
mod gaps;
mod guessing;
mod hangup;
mod identify;
mod idle;
mod keepalive;
mod large;
mod lazy_commit;
mod limits;
mod local_transfer;
mod media;
mod menus;
mod merged;
mod messages;
mod multihomed;
mod names;
mod negotiation;
mod numbers;
mod orders;
mod outage;
mod own_answer;
mod pbx_forwarding;
mod portability;
mod post_dial_delay;
mod preserved;
mod push;
mod quirks;
mod quota;
mod random;
mod rating;
mod reach;
mod read_barrier;
mod recording;
mod recovery;
mod redirects;
mod registrar;
mod registrar_world;
mod rejections;
mod relocation;
mod retargeting;
mod roles;
mod rows;
mod rules;
mod screening;
mod session;
mod session_timer;
mod setup;
mod shedding;
mod siprec;
mod spellings;
mod spoofing;
mod standalone;
mod standalone_world;
mod stir;
mod transcoding;
mod transfer;
mod transports;
mod trunk_digest;
mod trunks;
mod trust;

use holdline_kit::driver;

/// Returns whether a request was rejected for the given reason.
fn was_rejected(events: &[holdline_call::Event], wanted: holdline_call::RejectReason) -> bool {
    events
        .iter()
        .any(|event| matches!(event, holdline_call::Event::RequestRejected { reason, .. } if *reason == wanted))
}

/// Returns the trunk, reason and status of each rejected call, and whether it also has a CDR.
/// Retransmissions are left out, as the switch does.
fn rejected_calls(events: &[holdline_call::Event]) -> Vec<String> {
    let mut attempts = std::collections::BTreeSet::new();
    let calls = events.iter().filter_map(|event| {
        let holdline_call::Event::CallRejected(call) = event else { return None };
        let cdr = if call.has_cdr { " with a CDR" } else { "" };
        let text = format!("{} {} {}{cdr}", call.trunk, call.reason, call.status);
        attempts.insert(call.attempt).then_some(text)
    });
    calls.collect()
}

/// The Allow header value that the switch sends.
const ALLOW: &str =
    "INVITE, ACK, CANCEL, BYE, OPTIONS, PRACK, UPDATE, INFO, REFER, NOTIFY, SUBSCRIBE, MESSAGE";
