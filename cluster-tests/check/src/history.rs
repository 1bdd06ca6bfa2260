//! The record of a run: what each party saw of each call, and what was billed for it.

use std::collections::BTreeMap;
use std::fmt;

use holdline_model::{Disposition, EndReason, HangupBy, Relocation, TransferKind};
use holdline_peer::{Entry, Kind, UaMethod, UaRole, Way};

use crate::incident::{Event, Incidents};

pub const INVITE: Kind = Kind::Request(UaMethod::Invite);
pub const ANSWER: Kind = Kind::Response(200, UaMethod::Invite);
pub const ACK: Kind = Kind::Request(UaMethod::Ack);
pub const BYE: Kind = Kind::Request(UaMethod::Bye);
pub const CANCEL: Kind = Kind::Request(UaMethod::Cancel);

/// One dialog as its party saw it. Its first event is the initial INVITE.
pub type Dialog = Entry<u64>;

#[derive(Clone, Debug, Default)]
pub struct History {
    /// Keyed by the called number, which is unique in a run.
    pub calls: BTreeMap<String, Call>,
    pub incidents: Incidents,
    pub gaps: Vec<AudioGap>,
}

/// Everything that is known about the call to one number.
#[derive(Clone, Debug, Default)]
pub struct Call {
    pub number: String,
    pub plan: Plan,
    /// A call that the API placed has no caller.
    pub caller: Option<Dialog>,
    /// In the order in which they were dialed.
    pub callees: Vec<Dialog>,
    pub bills: Vec<Bill>,
    /// The CDRs of answers that were not connected. They are not among `bills`.
    pub surplus: Vec<Bill>,
    /// The CDRs of further payers for the whole call. They are not among `bills` either.
    pub side_charges: Vec<Bill>,
}

/// What the scenario ordered for a call, and what its parties can do.
#[derive(Clone, Debug, Default)]
pub struct Plan {
    /// The final response that the caller must get. With `None`, any is accepted.
    pub status: Option<u16>,
    /// Whether the scenario makes the switch end the call, as an administrator or a limit does.
    pub is_ended_by_switch: bool,
    /// Whether it was placed after the cluster had recovered, so that no fault excuses any harm.
    pub is_fresh: bool,
    /// Whether the system under test writes no CDRs.
    pub is_unbilled: bool,
    /// Whether the caller uses TCP or TLS, so that a ringing call cannot outlive its address.
    pub is_over_connection: bool,
    /// The party that rejects or ignores a re-INVITE.
    pub unmovable: Option<UaRole>,
    /// The ring timeout, if it is so short that a takeover can use it up.
    pub ring_timeout_ms: Option<u64>,
    /// The number of the caller's first attempt, if this is a retry at another site.
    pub first_attempt: Option<String>,
}

/// The fields of a CDR that are checked.
#[derive(Clone, Debug)]
pub struct Bill {
    pub number: String,
    /// Holdline's ID of the call.
    pub call: String,
    /// Whether it is the call's own CDR, and not that of a party that was dialed later.
    pub is_own: bool,
    /// Whether it has only the charge for an answer that was not connected.
    pub is_surplus: bool,
    /// Its kind, if it is a side charge.
    pub side_charge: Option<TransferKind>,
    pub callee_call_id: String,
    pub disposition: Disposition,
    pub status: u16,
    pub end_reason: EndReason,
    pub hangup_by: HangupBy,
    pub duration_ms: u64,
    /// Whether the duration ends exactly with a billing increment, as when the money has run out.
    pub ends_with_increment: bool,
    /// Whether the CDR says that its end is estimated.
    pub is_estimated: bool,
    pub relocation: Relocation,
}

/// A period in which one party of a call received no audio.
#[derive(Clone, Debug)]
pub struct AudioGap {
    pub number: String,
    pub from: u64,
    pub until: u64,
}

impl History {
    /// Arranges dialogs and CDRs by call. Every call starts with the default plan.
    #[must_use]
    pub fn new(
        dialogs: impl IntoIterator<Item = Dialog>,
        bills: impl IntoIterator<Item = Bill>,
    ) -> Self {
        let mut history = Self::default();
        let mut dialogs: Vec<Dialog> = dialogs.into_iter().collect();
        dialogs.sort_by_key(|dialog| dialog.events.first().map(|event| event.at));
        for dialog in dialogs {
            let call = history.call(&dialog.number);
            match dialog.role {
                UaRole::Caller => _ = call.caller.get_or_insert(dialog),
                UaRole::Callee => call.callees.push(dialog),
            }
        }
        for bill in bills {
            let call = history.call(&bill.number);
            match bill.is_surplus {
                true => call.surplus.push(bill),
                false if bill.side_charge.is_some() => call.side_charges.push(bill),
                false => call.bills.push(bill),
            }
        }
        history
    }

    /// Returns the call to a number, which is added if necessary.
    pub fn call(&mut self, number: &str) -> &mut Call {
        let new = || Call { number: number.to_owned(), ..Call::default() };
        self.calls.entry(number.to_owned()).or_insert_with(new)
    }
}

impl Call {
    pub fn dialogs(&self) -> impl Iterator<Item = &Dialog> {
        self.caller.iter().chain(&self.callees)
    }

    /// Returns the caller's first INVITE.
    #[must_use]
    pub fn invite(&self) -> Option<Event> {
        self.caller.as_ref()?.first(Way::Sent, INVITE)
    }

    #[must_use]
    pub fn placed(&self) -> Option<u64> {
        self.invite().map(|invite| invite.at)
    }

    /// Returns the responses to the caller's INVITE, each with the time of its arrival.
    pub fn responses(&self) -> impl Iterator<Item = (u16, u64)> {
        let events = self.caller.iter().flat_map(|caller| &caller.events);
        events.filter_map(|event| match (event.way, event.kind) {
            (Way::Received, Kind::Response(status, UaMethod::Invite)) => Some((status, event.at)),
            _ => None,
        })
    }

    /// Returns the final response that the caller got, and when.
    #[must_use]
    pub fn response(&self) -> Option<(u16, u64)> {
        self.responses().find(|(status, _)| *status >= 200)
    }

    /// Returns when the caller received 200.
    #[must_use]
    pub fn connected(&self) -> Option<u64> {
        self.response().filter(|(status, _)| *status == 200).map(|(_, at)| at)
    }

    /// Returns the callee's dialog that was connected to the caller.
    #[must_use]
    pub fn callee(&self) -> Option<&Dialog> {
        self.connected()?;
        let answered = || self.callees.iter().filter(|leg| leg.final_status() == Some(200));
        let is_billed =
            |leg: &&Dialog| self.bills.iter().any(|bill| bill.callee_call_id == leg.call_id);
        answered().rfind(is_billed).or_else(|| answered().next_back())
    }

    /// Returns the caller and the callee of a connected call.
    #[must_use]
    pub fn ends(&self) -> Option<[&Dialog; 2]> {
        Some([self.caller.as_ref()?, self.callee()?])
    }

    /// Returns the first BYE that either end sent or received, and that end.
    #[must_use]
    pub fn first_bye(&self) -> Option<(Event, UaRole)> {
        let byes = self.ends()?.into_iter().filter_map(|end| Some((bye_of(end)?, end.role)));
        byes.min_by_key(|(bye, _)| (bye.at, bye.way == Way::Received))
    }

    /// Returns when the first party hung up, unless the switch ended the call before.
    #[must_use]
    pub fn hung_up(&self) -> Option<u64> {
        self.first_bye().filter(|(bye, _)| bye.way == Way::Sent).map(|(bye, _)| bye.at)
    }

    /// Returns whether the switch ended the call before either party hung up.
    #[must_use]
    pub fn is_dropped(&self) -> bool {
        self.first_bye().is_some_and(|(bye, _)| bye.way == Way::Received)
    }

    /// Returns how long after the first BYE both ends knew that the call was over.
    #[must_use]
    pub fn bye_delay(&self) -> Option<u64> {
        let [caller, callee] = self.ends()?.map(bye_of);
        Some(caller?.at.abs_diff(callee?.at))
    }

    #[must_use]
    pub fn billed_ms(&self) -> u64 {
        self.bills.iter().map(|bill| bill.duration_ms).sum()
    }

    /// Returns the billed duration minus the talk time, from the caller's 200 to the first BYE.
    #[must_use]
    pub fn overbilled_ms(&self) -> Option<i64> {
        let talk = self.first_bye()?.0.at.saturating_sub(self.connected()?);
        Some(self.bills.first()?.duration_ms.cast_signed() - talk.cast_signed())
    }
}

/// Lists the call's messages without retransmissions, and its CDRs.
impl fmt::Display for Call {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for dialog in self.dialogs() {
            write!(f, "\n      {:?}:", dialog.role)?;
            let mut events = dialog.events.clone();
            events.dedup_by_key(|event| (event.way, event.kind, event.peer));
            for Event { at, way, kind, peer, .. } in events {
                let direction = if way == Way::Sent { "to" } else { "from" };
                write!(f, " {at} {kind} {direction} {},", peer.ip())?;
            }
        }
        self.bills
            .iter()
            .chain(&self.side_charges)
            .try_for_each(|bill| write!(f, "\n      {bill:?}"))
    }
}

/// Returns the first BYE that a party sent or received.
pub(crate) fn bye_of(dialog: &Dialog) -> Option<Event> {
    dialog.events.iter().find(|event| event.kind == BYE).copied()
}

/// Returns when a callee's leg ended for it.
#[must_use]
pub fn released(callee: &Dialog) -> Option<u64> {
    // A CANCEL has no effect on a call that was answered.
    match callee.final_status()? {
        200 => bye_of(callee).map(|bye| bye.at),
        status => callee.sent(Kind::Response(status, UaMethod::Invite)),
    }
}
