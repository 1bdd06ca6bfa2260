//! The replicated state of one leg, and the identifiers that derive from it.

use holdline_model::{
    Admission, CallIdentifiers, CallRecord, CseqShift, Dialog, Flow, LegId, LegRecord, Name,
    Relocation, Side, Target,
};
use holdline_routing::{Addresses, Listeners, OurContact, Routing, TrunkRole, is_sips};
use holdline_sdp::MediaKeys;
use holdline_sip::message::{HeaderName, Message, Method};

use crate::dialog::{STAND_IN_TAG, request_flow, tag_of, with_tag};
use crate::reach::{PeerReach, TrunkHosts};

/// The part of a call's record that belongs to one leg.
#[derive(Clone, Copy, Debug)]
pub struct LegView<'a> {
    pub id: LegId,
    /// `None` for the inbound leg.
    pub target: Option<&'a Target>,
    /// `None` once the leg has been removed. Its peer may still send late responses.
    pub record: Option<&'a LegRecord>,
    pub(crate) identifiers: CallIdentifiers,
    pub(crate) admission: &'a Admission,
    /// What the SDP of a relayed call is written from. The leg uses it for nothing else.
    pub(crate) call: &'a CallRecord,
    pub(crate) media_keys: Option<&'a MediaKeys>,
    /// The node's current addresses. Without them, none counts as lost.
    local: Option<(&'a Addresses, &'a Listeners, &'a Routing)>,
}

/// Identifies a request of ours within its leg. It is encoded in the Via branch, which an INVITE
/// shares with its CANCEL and with the ACK of its failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestKind {
    /// The initial INVITE.
    Invite,
    /// An in-dialog request with another leg's content, and our CSeq number for it.
    Relayed(u32),
    /// A probe or re-INVITE of our own, with its CSeq number.
    Own(u32),
    /// An OPTIONS that tests another flow than the dialog's, with its CSeq number.
    Reach(u32),
    /// A BYE, with its CSeq number.
    Bye(u32),
    /// The BYE in a surplus dialog, with a hash of the peer's tag.
    Fork(u64),
}

impl RequestKind {
    /// Parses one of our branches. Returns `None` for the branch of an ACK, which has no response.
    #[must_use]
    pub fn from_branch(branch: &str) -> Option<(LegId, Self)> {
        let (kind, rest) = branch.split_once('.')?.1.split_at_checked(1)?;
        let outbound = |index: &str| index.parse().ok().map(LegId::Outbound);
        if let Some((target, hash)) = rest.split_once('.').filter(|_| kind == "y") {
            return Some((outbound(target)?, Self::Fork(u64::from_str_radix(hash, 16).ok()?)));
        }
        if kind == "i" {
            return Some((outbound(rest)?, Self::Invite));
        }
        let (leg, cseq) = rest.split_once('-')?;
        let leg = if leg == "a" { LegId::Inbound } else { outbound(leg.strip_prefix('b')?)? };
        let kind = match kind {
            "p" => Self::Relayed,
            "q" => Self::Own,
            "r" => Self::Reach,
            "y" => Self::Bye,
            _ => return None,
        };
        Some((leg, kind(cseq.parse().ok()?)))
    }

    /// Returns the CSeq number of an in-dialog request.
    #[must_use]
    pub const fn cseq(self) -> Option<u32> {
        match self {
            Self::Relayed(cseq) | Self::Own(cseq) | Self::Reach(cseq) | Self::Bye(cseq) => {
                Some(cseq)
            }
            Self::Invite | Self::Fork(_) => None,
        }
    }
}

impl<'a> LegView<'a> {
    /// Selects one leg of a call.
    #[must_use]
    pub fn of(call: &'a CallRecord, id: LegId) -> Self {
        let identifiers = call.identifiers();
        let admission = &call.admission;
        Self {
            id,
            target: call.target(id),
            record: call.leg(id),
            identifiers,
            admission,
            call,
            media_keys: None,
            local: None,
        }
    }

    /// Makes the leg's SDP describe the relay, if the call uses it.
    #[must_use]
    pub const fn with(self, media_keys: Option<&'a MediaKeys>) -> Self {
        Self { media_keys, ..self }
    }

    /// Makes the leg's messages name a working address in place of a dead one.
    #[must_use]
    pub const fn at(
        self,
        addresses: &'a Addresses,
        listeners: &'a Listeners,
        routing: &'a Routing,
    ) -> Self {
        Self { local: Some((addresses, listeners, routing)), ..self }
    }

    /// Returns the flow to the same peer from this node's own address for the leg's trunk.
    #[must_use]
    pub fn moved(&self, flow: Flow) -> Option<Flow> {
        let (addresses, listeners, routing) = self.local?;
        addresses.moved_within(listeners, flow, routing.local_addresses(self.trunk()))
    }

    /// Returns the flow itself, or its replacement if its address is dead.
    fn usable(&self, flow: Flow) -> Flow {
        let is_dead = self.local.is_some_and(|(addresses, ..)| addresses.is_dead(flow.local));
        is_dead.then(|| self.moved(flow)).flatten().unwrap_or(flow)
    }

    /// Returns the flow on which a request leaves: from a working address, as the leg's trunk.
    pub(crate) fn request_on(&self, flow: Flow) -> Flow {
        self.usable(flow).of_trunk(self.trunk())
    }

    /// Returns the flow on which a response leaves. It stays on its request's connection, even if that
    /// was opened for another trunk at the same address.
    pub(crate) fn response_on(&self, flow: Flow) -> Flow {
        if flow.trunk.is_some() { self.usable(flow) } else { self.request_on(flow) }
    }

    /// Returns our Contact for a flow: the advertised form or the name of a working address.
    pub(crate) fn contact_on(&self, flow: Flow, secure: bool) -> OurContact {
        let usable = self.usable(flow);
        let has_moved = self.record.is_some_and(|leg| leg.relocation != Relocation::None)
            || self.dialog().is_some_and(|dialog| dialog.flow.local.ip() != flow.local.ip());
        OurContact { secure, ..self.advertised(usable, has_moved || usable != flow) }
    }

    /// Returns our advertised address and name on a flow. The record has those of the call's first
    /// address and trunks only, so the current configuration decides for a leg that is elsewhere.
    pub(crate) fn advertised(&self, flow: Flow, has_moved: bool) -> OurContact {
        let mut terms = self.admission.terms.iter().flat_map(|terms| &terms.trunks);
        let host = match terms.find(|trunk| trunk.name == *self.trunk()) {
            Some(recorded) => recorded.advertise.as_ref(),
            None => self.local.and_then(|(.., routing)| {
                routing.trunk(self.trunk())?.policy.local.advertise.as_ref()
            }),
        };
        let recorded = &self.admission.advertised;
        // A user's device may have registered at any node.
        let is_elsewhere = has_moved
            || self
                .target
                .is_some_and(|target| target.party > Target::CALLEE || target.user.is_some());
        match self.local {
            Some((_, listeners, _))
                if is_elsewhere && recorded.iter().all(|listener| listener.addr != flow.local) =>
            {
                listeners.contact(flow, host)
            }
            Some(_) | None => OurContact::new(recorded, flow, false).advertised_as(host),
        }
    }

    /// Returns the confirmed dialog.
    #[must_use]
    pub fn dialog(&self) -> Option<&'a Dialog> {
        self.record?.dialog.as_deref()
    }

    /// Returns the peer's trunk.
    #[must_use]
    pub fn trunk(&self) -> &'a Name {
        self.target.map_or(&self.admission.trunk, |target| &target.trunk)
    }

    /// Returns whether the peer is known to be a carrier.
    pub(crate) fn is_carrier(&self) -> bool {
        let trunk = self.local.and_then(|(.., routing)| routing.trunk(self.trunk()));
        trunk.is_some_and(|trunk| trunk.role == TrunkRole::Carrier)
    }

    /// Returns whether the peer may ask for a transfer: neither its trunk nor the one at the other end
    /// of the call, as it was set up, rejects REFER.
    pub(crate) fn allows_transfer(&self) -> bool {
        let other = match self.id {
            LegId::Inbound => self.call.trunk(Side::Callee),
            LegId::Outbound(_) => Some(&self.admission.trunk),
        };
        let mut trunks = self.admission.terms.iter().flat_map(|terms| &terms.trunks);
        !trunks.any(|trunk| {
            trunk.rejects_refer && (trunk.name == *self.trunk() || Some(&trunk.name) == other)
        })
    }

    /// Returns the flow of the initial INVITE.
    #[must_use]
    pub fn invite_flow(&self) -> Flow {
        self.target.map_or(self.admission.flow, |target| target.flow)
    }

    /// Returns whether the responses to the initial INVITE go to a dead address. A sleeping target
    /// has no INVITE yet.
    #[must_use]
    pub fn is_cut(&self) -> bool {
        self.target.is_none_or(|target| target.asleep.is_none())
            && self.local.is_some_and(|(addresses, ..)| addresses.is_dead(self.invite_flow().local))
    }

    /// Returns the CSeq number of the initial INVITE. It increases from target to target, so that a
    /// retry with credentials is in order.
    #[must_use]
    pub fn invite_cseq(&self) -> u32 {
        match self.id {
            LegId::Inbound => self.admission.cseq,
            LegId::Outbound(index) => u32::from(index) + 1,
        }
    }

    /// Returns the policy that restricts the peer's next hop.
    #[must_use]
    pub fn reach(&self, hosts: TrunkHosts<'a>) -> PeerReach<'a> {
        PeerReach { party: self.trunk(), hosts }
    }

    /// Returns our address as the peer of a dialog knows it.
    #[must_use]
    pub fn contact(&self, dialog: &Dialog) -> OurContact {
        let announced = self.record.and_then(|leg| leg.contact.as_deref().copied());
        let local = announced.unwrap_or(dialog.flow.local);
        self.contact_on(Flow { local, ..dialog.flow }, is_sips(&self.admission.to))
    }

    /// Builds the dialog in which we are the UAS (RFC 3261 section 12.1.1).
    #[must_use]
    pub fn inbound_dialog(&self, invite: &Message, tag: &str, hosts: TrunkHosts<'a>) -> Dialog {
        let route_set: Vec<String> =
            invite.record_routes().into_iter().map(str::to_owned).collect();
        let remote_target = invite.contact_uri().unwrap_or(invite.from().uri).to_owned();
        self.retargeted(Dialog {
            call_id: self.admission.call_id.clone(),
            local: with_tag(&invite.to(), tag),
            remote: invite.from().text().into_owned(),
            local_cseq: 0,
            own_cseq: 0,
            shift: CseqShift::of(0),
            remote_cseq: invite.cseq().number,
            lacks_refer: lacks_refer(invite),
            flow: request_flow(&route_set, &remote_target, self.admission.flow, self.reach(hosts)),
            remote_target,
            route_set,
        })
    }

    /// Builds the dialog that a response to our INVITE creates (section 12.1.2). Returns `None` for
    /// a leg without a target.
    #[must_use]
    pub fn outbound_dialog(&self, response: &Message, hosts: TrunkHosts<'a>) -> Option<Dialog> {
        let target = self.target?;
        let route_set: Vec<String> =
            response.record_routes().into_iter().rev().map(str::to_owned).collect();
        let remote_target = response.contact_uri().unwrap_or(&target.uri).to_owned();
        let cseq = self.invite_cseq();
        Some(Dialog {
            call_id: self.identifiers.call_id(target.party),
            local: self.our_from(target),
            remote: response.to().text().into_owned(),
            local_cseq: cseq,
            own_cseq: 0,
            shift: CseqShift::of(i64::from(cseq) - i64::from(self.admission.cseq)),
            remote_cseq: 0,
            lacks_refer: lacks_refer(response),
            flow: request_flow(&route_set, &remote_target, target.flow, self.reach(hosts)),
            remote_target,
            route_set,
        })
    }

    /// Applies the remote target that an UPDATE has set in the early dialog, if any.
    #[must_use]
    pub fn retargeted(&self, mut dialog: Dialog) -> Dialog {
        let session = self.record.and_then(|leg| leg.session.as_ref());
        if let Some(target) = session.and_then(|session| session.early_target.as_ref()) {
            dialog.retarget(target);
        }
        dialog
    }

    /// Returns whether a request has this leg's Call-ID and tags. Until the dialog is confirmed,
    /// there may be several early ones. The Request-URI is not checked, because some peers ignore
    /// our Contact.
    #[must_use]
    pub fn is_dialog_of(&self, request: &Message) -> bool {
        let ours = request.to().tag;
        let theirs = request.from().tag.unwrap_or_default();
        match (self.dialog(), self.target) {
            (Some(dialog), _) => is_named(dialog, request.call_id(), ours, theirs),
            (None, Some(target)) => self.is_of_party(target, request.call_id(), ours),
            (None, None) => {
                request.call_id() == self.admission.call_id && theirs == self.admission.from_tag
            }
        }
    }

    /// Returns whether a response has the Call-ID, tags and CSeq number of our request (sections
    /// 8.1.3 and 12.2.1). `dialog` is the one in which an in-dialog request was sent.
    #[must_use]
    pub fn is_response_to(
        &self,
        kind: RequestKind,
        dialog: Option<&Dialog>,
        response: &Message,
    ) -> bool {
        let call_id = response.call_id();
        let ours = response.from().tag;
        let number = response.cseq().number;
        let is_of_party =
            || self.target.is_some_and(|target| self.is_of_party(target, call_id, ours));
        match (kind, dialog) {
            (RequestKind::Invite, _) => is_of_party() && number == self.invite_cseq(),
            (_, None) => false,
            // A PRACK goes to the fork that sent the provisional response, which may be another
            // dialog.
            _ if *response.method() == Method::Prack => is_of_party(),
            (_, Some(dialog)) => {
                is_named(dialog, call_id, ours, response.to().tag.unwrap_or_default())
                    && kind.cseq().is_none_or(|cseq| cseq == number)
            }
        }
    }

    fn is_of_party(&self, target: &Target, call_id: &str, ours: Option<&str>) -> bool {
        call_id == self.identifiers.call_id(target.party)
            && ours == Some(self.identifiers.outbound_tag(target.party).as_str())
    }

    /// Returns our From on an outbound leg, with the tag.
    pub(crate) fn our_from(&self, target: &Target) -> String {
        let from = target.from.as_ref().unwrap_or(&self.admission.caller_id);
        [from, ";tag=", &self.identifiers.outbound_tag(target.party)].concat()
    }

    pub(crate) fn branch(&self, kind: RequestKind) -> String {
        let leg = self.id;
        let index = self.invite_cseq().saturating_sub(1);
        self.identifiers.branch(&match kind {
            RequestKind::Invite => format!("i{index}"),
            RequestKind::Relayed(cseq) => format!("p{leg}-{cseq}"),
            RequestKind::Own(cseq) => format!("q{leg}-{cseq}"),
            RequestKind::Reach(cseq) => format!("r{leg}-{cseq}"),
            RequestKind::Bye(cseq) => format!("y{leg}-{cseq}"),
            RequestKind::Fork(hash) => format!("y{index}.{hash:016x}"),
        })
    }

    /// Returns the branch for the ACK of a 2xx, which is a transaction of its own.
    pub(crate) fn ack_branch(&self, kind: RequestKind) -> String {
        let leg = self.id;
        let index = self.invite_cseq().saturating_sub(1);
        self.identifiers.branch(&match kind {
            RequestKind::Invite => format!("a{index}"),
            RequestKind::Fork(hash) => format!("a{index}.{hash:016x}"),
            RequestKind::Relayed(cseq)
            | RequestKind::Own(cseq)
            | RequestKind::Reach(cseq)
            | RequestKind::Bye(cseq) => {
                format!("k{leg}-{cseq}")
            }
        })
    }
}

/// Returns whether a message lists its sender's methods, and REFER is not among them.
fn lacks_refer(message: &Message) -> bool {
    let methods = message.list(HeaderName::Allow);
    !methods.is_empty() && !methods.contains(&"REFER")
}

fn is_named(dialog: &Dialog, call_id: &str, ours: Option<&str>, theirs: &str) -> bool {
    let is_theirs = match tag_of(&dialog.remote) {
        Some(tag) => theirs == tag,
        None => theirs.is_empty() || theirs == STAND_IN_TAG,
    };
    call_id == dialog.call_id && ours == tag_of(&dialog.local) && is_theirs
}
