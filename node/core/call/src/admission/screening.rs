//! Screens the numbers with which a transfer, a forward or a `Dial` leaves its tenant.
//!
//! A tenant names its own users, and can dial any number at its own trunks. Such an identity proves
//! nothing, but is harmless while the call stays inside the tenant.
//!
//! Invariant: a party is presented outside only as it could present itself in a call of its own.

use holdline_leg::header_policy::is_named;
use holdline_model::{CallRecord, Flow, LegId, Millis};
use holdline_routing::{Routing, is_extension};
use holdline_sip::header::diversion::{DIVERSION, HISTORY_INFO, Hop};
use holdline_sip::message::{Address, HeaderName, Message};

use super::Caller;
use super::parties::Parties;
use super::stir::Presented;
use super::transfer::uri_of;
use crate::USERS;
use crate::identity::caller_id;

/// A call that leaves the tenant of the party that pays for it.
#[derive(Debug)]
pub(super) struct Departure<'a> {
    pub(super) parties: Parties<'a>,
    pub(super) now: Millis,
    pub(super) record: &'a CallRecord,
    pub(super) payer: &'a Caller,
    /// The From URI of a call that the payer would place itself.
    pub(super) calling: &'a str,
    pub(super) flow: Flow,
}

impl Departure<'_> {
    /// Returns the From that replaces `from`, or `None` if that may be presented. The payer stands
    /// in for a party that has no caller ID.
    pub(super) fn substitute_from(&self, from: &str, presented: &Presented) -> Option<String> {
        let (leg, party) = presented.party(&self.payer.tenant)?;
        let shown = Address::parse(from.as_bytes()).map_or(from, |address| address.uri);
        let forwarded = self.record.admission.presentation.forwarded_caller.as_deref();
        if caller_id::is_anonymous_number(&Routing::number(shown))
            || self.presentable(self.payer, shown).as_deref() == Some(shown)
            || (leg == LegId::Inbound && forwarded.is_some_and(|caller| !is_extension(caller)))
        {
            return None;
        }
        let uri = uri_of(self.record, leg);
        let own = match self.presentable(&party, uri) {
            // The caller's rules have been applied to From already.
            Some(own) if leg == LegId::Inbound || own == uri => return None,
            own => own.or_else(|| self.presentable(self.payer, self.calling)),
        };
        Some(own.map_or_else(|| caller_id::ANONYMOUS.to_owned(), |uri| format!("<{uri}>")))
    }

    /// Returns a header field that is added to `invite`, or `None` if it is left out. An entry of the
    /// history must have arrived with the call, or name a party that has passed the call on.
    pub(super) fn screen_field(&self, field: &str, invite: &Message) -> Option<String> {
        let (name, value) = field.split_once(": ")?;
        if ![DIVERSION, HISTORY_INFO].iter().any(|header| is_named(name, header)) {
            return Some(field.to_owned());
        }
        let uri = Address::parse(value.as_bytes()).ok()?.uri;
        let own = self.parties.diverting(self.now, self.payer, self.flow, uri);
        if own.as_deref() == Some(uri) || has_history_of(invite, uri) || self.is_earlier_payer(uri)
        {
            return Some(field.to_owned());
        }
        let hop = Hop::parse(value).filter(|_| is_named(name, DIVERSION))?;
        Some(format!("{DIVERSION}: {}", Hop { uri: own?, ..hop }.value()))
    }

    /// Returns whether a customer that pays for an earlier part of the call may present a URI.
    fn is_earlier_payer(&self, uri: &str) -> bool {
        let first = Caller::new(self.record.admission.tenant.clone(), USERS.into());
        let charges = self.record.charged().iter().map(|party| &party.charge);
        let later = charges
            .filter(|charge| !self.parties.env.routing.is_carrier(&charge.trunk))
            .map(|charge| Caller::new(charge.tenant.clone(), charge.trunk.clone()));
        later.chain([first]).any(|payer| self.presentable(&payer, uri).as_deref() == Some(uri))
    }

    fn presentable(&self, party: &Caller, uri: &str) -> Option<String> {
        self.parties.presentable(self.now, party, self.flow, uri)
    }
}

/// Returns whether the Diversion or History-Info of an INVITE has the number in a URI.
fn has_history_of(invite: &Message, uri: &str) -> bool {
    let number = Routing::number(uri);
    let values = [HeaderName::Diversion, HeaderName::HistoryInfo].map(|name| invite.list(name));
    values.iter().flatten().any(|value| {
        Address::parse(value.as_bytes()).is_ok_and(|entry| Routing::number(entry.uri) == number)
    })
}
