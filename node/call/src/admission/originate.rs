//! Plans the parties that the switch dials by itself (RFC 3725).
//!
//! Each is routed as if an INVITE for it had arrived, so number rules, barrings and header rules
//! apply as they do to any call.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use holdline_model::{
    Admit, CallId, CallRecord, CallTerms, Cause, Dial, Epoch, Flow, Millis, Name, Side, SlotId,
    Step, Target,
};
use holdline_routing::{Routing, ScreenedCall};
use holdline_sip::message::{Address, Builder, HeaderName, Message, Method, ReceivedRequest};

use super::{CallNumbers, Caller, Destinations, IdentifiedCall, NamedDialogs, Router};
use crate::controller::rejection_of;
use crate::loopback;

/// A call without an inbound INVITE. The switch dials `caller`, then `callee`, and connects them.
#[derive(Clone, Debug)]
pub struct Originate {
    /// The slot of the call, which the engine must own.
    pub slot: SlotId,
    /// A SIP address of this node. Both legs use it, or others of its group.
    pub local: SocketAddr,
    /// The tenant whose routes and limits apply.
    pub tenant: Name,
    /// The URI that both parties are shown as the caller's identity.
    pub from: String,
    pub caller: Party,
    pub callee: Party,
    /// How long each party may ring.
    pub answer_timeout: Duration,
    /// Shortens the configured maximum duration. Zero makes it a test call, which is hung up as soon
    /// as the parties are connected.
    pub max_duration: Option<Duration>,
    /// The routing to use instead of the active configuration.
    pub routing: Option<Arc<Routing>>,
}

/// A party that the switch dials.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Party {
    /// A number or user, as in a Request-URI.
    Uri(String),
    /// The node's own test destination, which answers at once and has no audio.
    Loopback,
}

impl Router<'_> {
    /// Builds the admission of an originated call, and the INVITE for its caller. The callee is what
    /// limits match and what the CDR shows as the called number.
    pub(crate) fn originate(
        &mut self,
        now: Millis,
        id: CallId,
        order: &Originate,
    ) -> Result<(Admit, Message), Cause> {
        let flow = Flow::udp(order.local, order.local);
        let caller = || Caller { tenant: order.tenant.clone(), trunk: Target::USERS.into() };
        // The first offer is a placeholder without audio, since many peers reject one without
        // streams. The callee makes its own offer, unless the caller has no other SDP to give.
        let offer = loopback::sdp(order.local.ip());
        let callee_offer = (order.caller == Party::Loopback).then_some(offer.as_str());
        let (first, invite) =
            self.party(now, (id, flow), (caller(), &order.from), &order.caller, Some(&offer))?;
        let (mut admit, _) =
            self.party(now, (id, flow), (caller(), &order.from), &order.callee, callee_offer)?;
        admit.answer_by = now + order.answer_timeout;
        let caller_timeout =
            if order.caller == Party::Loopback { Duration::ZERO } else { order.answer_timeout };
        admit.callee = Some(Box::new(Dial {
            side: Side::Callee,
            invite: std::mem::replace(&mut admit.invite, first.invite),
            targets: std::mem::replace(&mut admit.targets, first.targets),
            answer_by: admit.answer_by + caller_timeout,
            transfer: None,
        }));
        admit.targets.iter_mut().for_each(|target| target.party = Target::CALLEE - 1);
        let identifiers = CallRecord::admitted(id, Step(0), Epoch(0), now, &admit).identifiers();
        admit.call_id = identifiers.call_id(Target::CALLEE - 1);
        let configured = || CallTerms {
            max_duration: self.env.options.max_call_duration,
            ..CallTerms::default()
        };
        let terms = Arc::make_mut(admit.terms.get_or_insert_with(|| Arc::new(configured())));
        terms.max_duration = terms.max_duration.into_iter().chain(order.max_duration).min();
        Ok((admit, invite))
    }

    /// Plans the party that is to replace one end of a call. It is shown the identity of the end
    /// that stays, and is routed like the call itself.
    pub(crate) fn replacement(
        &mut self,
        now: Millis,
        record: &CallRecord,
        side: Side,
        uri: &str,
    ) -> Result<Dial, Cause> {
        let admission = &record.admission;
        let caller = Caller { tenant: admission.tenant.clone(), trunk: admission.trunk.clone() };
        // The callee has been shown this identity, which is anonymous if the caller withheld its own.
        let shown = record.end_leg(Side::Callee).and_then(|leg| record.target(leg)?.from.as_ref());
        let shown = Address::parse(shown.unwrap_or(&admission.caller_id).as_bytes());
        let from = match side {
            Side::Caller => &admission.to,
            Side::Callee => shown.map_or(admission.from.as_str(), |it| it.uri),
        };
        let party = Party::Uri(uri.to_owned());
        // The call may have had to leave its first address.
        let (addresses, first) = (&self.env.addresses, admission.flow);
        let moved = addresses.moved(&self.env.listeners, first);
        let flow = moved.filter(|_| addresses.lost.contains(&first.local)).unwrap_or(first);
        let (admit, _) = self.party(now, (record.call, flow), (caller, from), &party, None)?;
        let Admit { invite, targets, answer_by, .. } = admit;
        Ok(Dial { side, invite, targets, answer_by, transfer: None })
    }

    /// Routes one party. Its targets carry their own From and To.
    fn party(
        &mut self,
        now: Millis,
        (id, flow): (CallId, Flow),
        (caller, from): (Caller, &str),
        party: &Party,
        offer: Option<&str>,
    ) -> Result<(Admit, Message), Cause> {
        let to = match party {
            Party::Uri(uri) => uri.clone(),
            Party::Loopback => loopback::target(flow.local).uri,
        };
        let request = synthetic_invite(flow, (from, &to), &[], offer)?;
        let call =
            IdentifiedCall { request, slot: id.slot, caller, named: NamedDialogs::default() };
        let destinations = match party {
            Party::Uri(_) => self.route(now, &call).map_err(|it| it.cause())?,
            // It is not a number, so no barring or number rule applies.
            Party::Loopback => Destinations {
                caller: call.caller,
                reached: None,
                targets: vec![loopback::target(flow.local)],
                otherwise: None,
                is_on_behalf: false,
                numbers: CallNumbers {
                    caller: Routing::number(from),
                    screened: ScreenedCall::default(),
                },
            },
        };
        self.dialable(now, id, call.request, destinations)
    }

    /// Builds the admission of a party that the switch dials, or returns why it may not.
    pub(super) fn dialable(
        &mut self,
        now: Millis,
        id: CallId,
        request: ReceivedRequest,
        destinations: Destinations,
    ) -> Result<(Admit, Message), Cause> {
        let (mut admit, invite) =
            self.admission(now, id, request, destinations).map_err(|it| it.cause())?;
        if admit.demand.is_emergency {
            return Err(Cause {
                status: 403,
                text: "the switch does not dial emergency numbers by itself".into(),
            });
        }
        if admit.targets.is_empty() {
            return Err(rejection_of(&CallRecord::admitted(id, Step(0), Epoch(0), now, &admit)).0);
        }
        for target in &mut admit.targets {
            target.from.get_or_insert_with(|| admit.caller_id.clone());
            target.to.get_or_insert_with(|| format!("<{}>", admit.to));
        }
        Ok((admit, invite))
    }
}

/// Composes an INVITE as if it had arrived on `flow`.
pub(crate) fn synthetic_invite(
    flow: Flow,
    (from, to): (&str, &str),
    headers: &[(String, String)],
    offer: Option<&str>,
) -> Result<ReceivedRequest, Cause> {
    let builder = Builder::request(&Method::Invite, to)
        .header(HeaderName::Via, format!("SIP/2.0/UDP {};branch=z9hG4bKsynthetic", flow.peer))
        .header(HeaderName::From, format!("<{from}>;tag=synthetic"))
        .header(HeaderName::To, format!("<{to}>"))
        .header(HeaderName::CallId, "synthetic")
        .header(HeaderName::CSeq, "1 INVITE")
        .header(HeaderName::Contact, format!("<sip:{}>", flow.peer));
    let builder = headers.iter().fold(builder, |all, (name, value)| all.header_named(name, value));
    let bytes = match offer {
        Some(sdp) => {
            builder.header(HeaderName::ContentType, "application/sdp").body(sdp.as_bytes())
        }
        None => builder.finish(),
    };
    // A control character or bracket in a URI could add a header.
    let is_plain =
        |uri: &str| !uri.contains(|it: char| it.is_control() || matches!(it, '<' | '>' | ' '));
    let message = Message::parse(bytes).ok().filter(|_| is_plain(from) && is_plain(to));
    let message =
        message.ok_or(Cause { status: 400, text: "the INVITE cannot be parsed".into() })?;
    Ok(ReceivedRequest { flow, message })
}
