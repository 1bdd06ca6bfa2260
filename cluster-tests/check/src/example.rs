//! Writes dialogs and CDRs by hand, for the tests of checkers.

use std::net::{IpAddr, SocketAddr};

use holdline_model::{Disposition, EndReason, HangupBy, Relocation};
use holdline_peer::{Kind, UaRole, Way};

use crate::history::{Bill, Dialog};
use crate::incident::Event;

/// Returns the SIP address of a node.
#[must_use]
pub fn address(node: u8) -> IpAddr {
    IpAddr::from([10, 0, 0, node])
}

/// Returns a dialog that has ended. Its events are separated by `, `, and written as `TIME>SENT` or
/// `TIME<RECEIVED`. The other side is node 1, unless `@NODE` follows.
#[must_use]
pub fn dialog(number: &str, role: UaRole, events: &str) -> Dialog {
    let event = |text: &str| {
        let (text, node) = text.split_once('@').unwrap_or((text, "1"));
        let (at, kind) = text.split_once(['<', '>'])?;
        Some(Event {
            at: at.parse().ok()?,
            way: if text.contains('>') { Way::Sent } else { Way::Received },
            kind: Kind::try_from(kind.to_owned()).ok()?,
            peer: SocketAddr::new(address(node.parse().ok()?), 5060),
            repeat: false,
        })
    };
    let events = events.split(", ").map(|text| event(text).expect("the event is well-formed"));
    Dialog { events: events.collect(), over: true, ..Dialog::new(number, role, "") }
}

/// Returns the CDR of an answered call that its caller hung up.
#[must_use]
pub fn bill(number: &str, duration_ms: u64) -> Bill {
    Bill {
        number: number.to_owned(),
        call: "a".to_owned(),
        is_own: true,
        is_surplus: false,
        side_charge: None,
        callee_call_id: String::new(),
        disposition: Disposition::Answered,
        status: 200,
        end_reason: EndReason::CallerHangup,
        hangup_by: HangupBy::Caller,
        duration_ms,
        ends_with_increment: false,
        is_estimated: false,
        relocation: Relocation::None,
    }
}
