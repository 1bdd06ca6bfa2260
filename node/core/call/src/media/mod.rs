//! Decides whether a call is relayed, at which addresses, and how many ports it needs
//! (docs/concepts/internals/media.md). Apply chooses the ports.
//!
//! The submodules plan the rest of a call's media: its offers and answers (`negotiate`), its
//! `announcements`, and its `recording`.

pub(crate) mod announcements;
pub(crate) mod negotiate;
pub(crate) mod recording;

use std::cell::OnceCell;
use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use bytes::Bytes;
use holdline_leg::reply::ErrorResponse;
use holdline_leg::{LegView, dialog};
use holdline_model::announcements::CallSounds;
use holdline_model::media::{
    CallMedia, DtmfMode, FormerRelay, Latching, LegMedia, MediaMode, MediaPolicy, SrtpMode,
    UNASSIGNED_PORT,
};
use holdline_model::program::Program;
use holdline_model::tenant::DEFAULT_TENANT;
use holdline_model::{
    CallIdentifier, CallRecord, CallTerms, Cidr, Controller, Flow, LegId, LegState, Name, Phase,
    Sdp, Target, Transport, is_private,
};
use holdline_registrar::Directory;
use holdline_sdp::{
    Content, MediaKeys, Offered, SdpError, Summary, check_offer, check_recipient,
    gains_by_transcoding, inspect, may_reoffer, peer_sdp,
};
use holdline_sip::message::{Message, Rport, Uri};
use negotiate::Negotiations;

use crate::RejectReason;
use crate::environment::Environment;
use crate::rejection::Rejection;
use crate::transfer::link;

/// Returns the response to an offer that cannot be relayed.
pub(crate) const fn bad_media(error: SdpError) -> Rejection {
    RejectReason::BadMedia.with(ErrorResponse::NotAcceptable(reason_phrase(error)))
}

/// Returns the response to a call that must be recorded and cannot be.
pub(crate) fn not_recorded(env: &Environment) -> Rejection {
    RejectReason::NotRecorded.with(ErrorResponse::Unavailable(env.options.retry_after))
}

/// Checks that a peer's offer, if there is one, has audio that the switch can decode or no stream at all.
pub(crate) fn check_recordable(
    record: &CallRecord,
    media: &CallMedia,
    leg: LegId,
    offer: &[u8],
) -> Result<(), SdpError> {
    let offered = Content::offered(record, media, leg.into(), offer);
    let is_recordable = offered.is_none_or(|own| !own.has_stream() || own.own_answer().is_some());
    is_recordable.ok_or(SdpError::NoCodec)
}

pub(crate) const fn reason_phrase(error: SdpError) -> &'static str {
    match error {
        SdpError::Malformed => "Malformed SDP",
        SdpError::Unencrypted => "SRTP Required",
        SdpError::Encrypted => "SRTP Not Allowed",
        SdpError::NoCryptoSuite => "No Supported Crypto Suite",
        SdpError::NoCodec => "No Allowed Codec",
        SdpError::HostName => "Host Name in SDP",
        SdpError::NoStream => "No Accepted Stream",
    }
}

/// The SDP of a peer, and its summary if it can be parsed.
type ParsedOffer = OnceCell<(Bytes, Option<Summary>)>;

/// Plans the media of a call. `record` includes the change that is about to be proposed.
#[derive(Debug)]
pub(crate) struct Planner<'a> {
    pub(crate) env: &'a Environment,
    pub(crate) directory: &'a dyn Directory,
    pub(crate) record: &'a CallRecord,
}

impl Planner<'_> {
    /// Returns the media of a new call, or `None` if it is not relayed.
    ///
    /// # Errors
    /// The offer is unacceptable, or the relay is overloaded. An emergency call goes on instead:
    /// without the relay in the first case, and with it in the second.
    pub(crate) fn admit(&self) -> Result<Option<CallMedia>, Rejection> {
        let record = self.record;
        if self.lacks_required_recording() {
            return Err(not_recorded(self.env));
        }
        let Some(mut media) = self.start() else { return Ok(None) };
        self.check_initial_offer().map_err(bad_media)?;
        if self.is_shed(&media) || (self.lacks_audio(&media) && !self.suits_a_target(false)) {
            let unavailable = ErrorResponse::Unavailable(self.env.options.retry_after);
            return Err(RejectReason::MediaOverload.with(unavailable));
        }
        self.assign(&mut media, 0);
        if record.must_be_recorded() && !record.is_placed() {
            let offer = offer_of(record, LegId::Inbound);
            check_recordable(record, &media, LegId::Inbound, &offer).map_err(bad_media)?;
        }
        Negotiations { record, media: &mut media }.invite();
        Ok(Some(media))
    }

    /// Returns whether a recording that a new call requires is known to be impossible.
    fn lacks_required_recording(&self) -> bool {
        let overloads = &self.env.overloads;
        let anchor = self.record.admission.flow.local;
        let mut required = self.record.planned_recordings().iter().filter(|own| own.is_required);
        required.any(|own| {
            let lacks_store = overloads.stores.contains(&anchor)
                || self.directory.is_over_recording_quota(&own.recording.tenant);
            overloads.lacks_audio(anchor, &self.tenant()) || (lacks_store && own.recorder.is_none())
        })
    }

    /// Returns the media of an established direct call that is now recorded, with the ports that it asks for.
    ///
    /// # Errors
    /// Returns why the call is better left as it is.
    pub(crate) fn start_for_recording(&self) -> Result<CallMedia, &'static str> {
        let is_optional = !self.record.must_be_recorded();
        let mut media = CallMedia { is_optional, ..self.start_for_audio() };
        self.leave_lost_anchor(&mut media);
        if self.env.overloads.relays.contains(&media.anchor) || self.lacks_audio(&media) {
            return Err("the node is overloaded, or the tenant is over its share");
        }
        if !connected(self.record).into_iter().all(|leg| self.can_carry(leg)) {
            return Err("the relay cannot carry the media that the parties have agreed on");
        }
        self.assign(&mut media, 0);
        Ok(media)
    }

    /// Returns whether the relay can take over the latest SDP of a peer without harm to the call.
    fn can_carry(&self, leg: LegId) -> bool {
        let sdp = offer_of(self.record, leg);
        let is_carried = |summary: Summary| {
            let is_end_to_end =
                summary.security == Offered::Dtls && !is_browser(flow_of(self.record, leg));
            summary.streams > 0 && !summary.is_unusable && !is_end_to_end
        };
        sdp.is_empty()
            || (inspect(&sdp).is_ok_and(is_carried) && check_offer(&sdp, &self.policy(leg)).is_ok())
    }

    /// Returns whether a recording that is not required should start the relay for a party that is dialed.
    fn may_relay_for_recording(&self) -> bool {
        let record = self.record;
        let anchor = record.admission.flow.local;
        record.is_recorded()
            && !self.env.overloads.relays.contains(&anchor)
            && !self.env.overloads.lacks_audio(anchor, &self.tenant())
            && self.waiting().is_none_or(|waiting| self.can_carry(waiting))
            && (record.phase != Phase::Inviting || self.suits_a_target(false))
    }

    /// Returns whether a call gets no ports because the relay is overloaded. That applies until it has
    /// got its first or has been answered.
    pub(crate) fn is_shed(&self, media: &CallMedia) -> bool {
        self.env.overloads.relays.contains(&media.anchor)
            && self.record.phase == Phase::Inviting
            && !self.record.admission.demand.is_emergency
            && media.moves == 0
            && media.legs.iter().all(|leg| leg.ports.is_empty())
    }

    /// Checks that the caller's offer suits its own settings, and the codecs of some target.
    pub(crate) fn check_initial_offer(&self) -> Result<(), SdpError> {
        let offer = offer_of(self.record, LegId::Inbound);
        if offer.is_empty() {
            return Ok(());
        }
        check_offer(&offer, &self.policy(LegId::Inbound))?;
        if inspect(&offer)?.is_unusable {
            return Err(SdpError::NoStream);
        }
        let may_transcode = !self.policy(LegId::Inbound).never_transcodes;
        self.suits_a_target(may_transcode).ok_or(SdpError::NoCodec)
    }

    /// Returns whether some target allows a codec of the caller's offer, or one that it can be transcoded to.
    fn suits_a_target(&self, may_transcode: bool) -> bool {
        let offer = offer_of(self.record, LegId::Inbound);
        let suits = |(index, _): (u16, &Target)| {
            let policy = self.policy(LegId::Outbound(index));
            check_recipient(&offer, &policy, may_transcode && !policy.never_transcodes).is_ok()
        };
        let targets = &self.record.targets;
        offer.is_empty() || targets.is_empty() || (0..).zip(targets).any(suits)
    }

    /// Returns whether the audio workers have no room for transcoding that is not yet in use.
    pub(crate) fn lacks_audio(&self, media: &CallMedia) -> bool {
        self.env.overloads.lacks_audio(media.anchor, &media.tenant)
            && !self.record.admission.demand.is_emergency
    }

    /// Returns whether a target that has rejected our INVITE for its SDP can be sent a better one. A direct
    /// call starts the relay for that, unless other targets ring with the caller's own SDP.
    pub(crate) fn may_reoffer(&self, attempt: u16) -> bool {
        let record = self.record;
        let leg = LegId::Outbound(attempt);
        let waiting = self.waiting();
        let is_allowed = waiting.is_some_and(|waiting| {
            [waiting, leg].iter().all(|id| !self.policy(*id).never_transcodes)
        });
        if let Some(media) = record.media.as_deref() {
            return may_reoffer(record, leg, is_allowed && !self.lacks_audio(media));
        }
        let is_first = record.target(leg).is_some_and(|target| !target.is_reoffered);
        let is_alone = record.round().len() == 1;
        let gains = |waiting| gains_by_transcoding(&offer_of(record, waiting));
        if !(is_allowed && is_first && is_alone && waiting.is_some_and(gains)) {
            return false;
        }
        let mut next = record.clone();
        if let Some(target) = next.targets.get_mut(usize::from(attempt)) {
            target.is_reoffered = true;
        }
        let planner = Planner { record: &next, ..*self };
        planner.start().is_some_and(|media| !planner.is_shed(&media) && !self.lacks_audio(&media))
    }

    /// Returns the party for which others are dialed.
    fn waiting(&self) -> Option<LegId> {
        match self.record.controller {
            Controller::Bridge => Some(LegId::Inbound),
            Controller::Join(side) => self.record.end_leg(side.other()),
        }
    }

    /// Returns media without ports if the parties that are being dialed need the relay. An emergency call
    /// stays direct if the relay cannot carry its offer.
    pub(crate) fn start(&self) -> Option<CallMedia> {
        let record = self.record;
        let joining = record.joining().map(|leg| leg.id);
        let dialed = record.pending().map(LegId::Outbound).chain(joining);
        let has_party = joining.is_some() || record.pending().next().is_some();
        // The offer of a caller that always needs the relay is checked before its script runs.
        let is_scripted = record.targets.is_empty() && record.program.is_some();
        let is_needed = (is_scripted && is_always_relayed(&self.policy(LegId::Inbound)))
            || self.is_needed_by_any(dialed)
            || (has_party && record.must_be_recorded());
        if !is_needed && has_party && self.may_relay_for_recording() {
            return Some(CallMedia { is_optional: true, ..self.start_for_audio() });
        }
        let stays_direct = || {
            record.admission.demand.is_emergency
                && record.phase == Phase::Inviting
                && self.check_initial_offer().is_err()
        };
        (is_needed && !stays_direct()).then(|| self.start_for_audio())
    }

    /// Returns media without ports, whatever the settings of the parties are.
    pub(crate) fn start_for_audio(&self) -> CallMedia {
        let outdated = connected(self.record);
        CallMedia {
            anchor: self.record.admission.flow.local,
            tenant: self.tenant(),
            moves: u32::from(!outdated.is_empty()),
            legs: Vec::new(),
            negotiations: Vec::new(),
            began_direct: !outdated.is_empty(),
            outdated,
            watched: Vec::new(),
            former: None,
            is_pinned: false,
            is_optional: false,
            timeout: self.env.options.media_timeout,
            digits: Vec::new(),
            own: None,
        }
    }

    fn tenant(&self) -> Name {
        let CallRecord { admission, program, targets, .. } = self.record;
        match self.record.terms().and_then(CallTerms::receiver) {
            Some(receiver) => receiver.clone(),
            None => customer_of(
                self.env,
                self.directory,
                &admission.tenant,
                program.as_deref(),
                targets,
            ),
        }
    }

    /// Returns whether any of these parties needs the relay if it is dialed.
    pub(crate) fn is_needed_by_any(&self, mut dialed: impl Iterator<Item = LegId>) -> bool {
        let waiting = self.waiting();
        let offer = OnceCell::new();
        dialed.any(|leg| match waiting {
            Some(waiting) => self.is_needed(waiting, &offer, leg),
            None => self.is_needed(leg, &OnceCell::new(), leg),
        })
    }

    /// Moves the media to this node if its anchor is lost. [`Self::assign`] then asks for ports.
    pub(crate) fn leave_lost_anchor(&self, media: &mut CallMedia) {
        if let Some(home) = successor(self.env, self.record, media) {
            let former =
                FormerRelay { anchor: media.anchor, legs: std::mem::take(&mut media.legs) };
            let has_audio = !self.env.addresses.is_dead(former.anchor)
                && !former.legs.is_empty()
                && self.record.needs_audio();
            media.moves = media.moves.saturating_add(u32::from(!former.legs.is_empty()));
            media.former = has_audio.then(|| Box::new(former));
            media.is_pinned = false;
            media.anchor = home;
            media.outdated = connected(self.record);
        }
    }

    /// Frees the ports of the legs that have left, and asks for one pair for each stream of the others,
    /// but at least `streams`. The new ports are [`UNASSIGNED_PORT`] until they are committed.
    pub(crate) fn assign(&self, media: &mut CallMedia, streams: u8) {
        let record = self.record;
        let is_shed = self.is_shed(media);
        let is_open = |id| record.leg(id).is_some_and(|leg| leg.state != LegState::Closed);
        media.legs.retain(|leg| is_open(leg.leg));
        media.outdated.retain(|id| record.leg(*id).is_some_and(|leg| !leg.is_leaving()));
        let active = || record.legs.iter().filter(|leg| !leg.is_leaving()).map(|leg| leg.id);
        let described = active().map(|leg| peer_sdp(record, leg));
        let described = described.chain([Sdp::in_message(&record.invite)]);
        let counts = described.filter_map(|sdp| inspect(&sdp).ok()).map(|summary| summary.streams);
        let streams = if is_shed { 0 } else { usize::from(counts.fold(streams.max(1), u8::max)) };
        for id in active() {
            if media.leg(id).is_none() {
                let mut leg = self.leg(media.anchor, id);
                if record.dialog(id).is_none() && id != LegId::Inbound && self.lacks_audio(media) {
                    Arc::make_mut(&mut leg.policy).never_transcodes = true;
                }
                media.legs.push(leg);
            }
            let Some(leg) = media.legs.iter_mut().find(|leg| leg.leg == id) else { continue };
            leg.ports.resize(streams.max(leg.ports.len()), UNASSIGNED_PORT);
        }
    }

    /// Chooses the address of a leg among those that fail over with the anchor.
    pub(crate) fn leg(&self, anchor: SocketAddr, id: LegId) -> LegMedia {
        let Environment { listeners, routing, .. } = self.env;
        let view = LegView::of(self.record, id);
        let flow = flow_of(self.record, id);
        let transports = [flow.transport].into_iter().chain(Transport::ALL);
        let lists = [routing.local_addresses(view.trunk()), &[]];
        let mut choices =
            lists.into_iter().flat_map(|list| transports.clone().map(move |t| (t, list)));
        let found = choices.find_map(|(transport, allowed)| {
            let local = listeners.address_for(anchor, transport, flow.peer, allowed)?;
            Some(Flow { transport, local, ..flow })
        });
        let flow = found.unwrap_or(Flow { local: anchor, ..flow });
        let host =
            routing.trunk(view.trunk()).and_then(|trunk| trunk.policy.local.advertise.as_ref());
        let of_trunk = host.and_then(|host| Uri::parse(&format!("sip:{host}")).ok()?.host_ip());
        let advertised = of_trunk.unwrap_or_else(|| listeners.contact(flow, None).flow.local.ip());
        let mut policy = self.policy(id);
        if policy.latching == Latching::Auto {
            if view.trunk().as_str() == Target::USERS {
                Arc::make_mut(&mut policy).latching = Latching::Roaming;
            } else if is_behind_nat(self.record, id, None)
                || (view.target.is_none() && has_translated_via(self.record))
            {
                Arc::make_mut(&mut policy).latching = Latching::Nat;
            }
        }
        if view.target.is_some_and(link::is_link) {
            // The other call may be relayed by any node.
            let networks =
                BTreeSet::from_iter(listeners.ips()).into_iter().map(Cidr::host).collect();
            policy = Arc::new(MediaPolicy {
                networks,
                latching: Latching::Nat,
                ..MediaPolicy::default()
            });
        }
        LegMedia { leg: id, address: flow.local.ip(), advertised, ports: Vec::new(), policy }
    }

    fn policy(&self, leg: LegId) -> Arc<MediaPolicy> {
        let trunk = LegView::of(self.record, leg).trunk();
        let user = self.record.user_of(leg);
        let mut policy =
            self.env.routing.media_policy(trunk, user.as_ref().map(|user| user.domain()));
        // A browser cannot do without SRTP.
        if policy.srtp == SrtpMode::Off && is_browser(flow_of(self.record, leg)) {
            Arc::make_mut(&mut policy).srtp = SrtpMode::Optional;
        }
        policy
    }

    /// Returns whether a party needs the relay to exchange media with one that is being dialed.
    /// `offer` keeps that party's SDP, so that it is parsed once for all targets.
    fn is_needed(&self, waiting: LegId, offer: &ParsedOffer, dialed: LegId) -> bool {
        let record = self.record;
        if let Some(target) = record.target(dialed).filter(|target| link::is_link(target)) {
            return self.is_linked_to_relay(dialed, target);
        }
        let policies = [waiting, dialed].map(|leg| self.policy(leg));
        let any = |is: fn(&MediaPolicy) -> bool| policies.iter().any(|policy| is(policy));
        if any(is_always_relayed) {
            return true;
        }
        if any(|policy| policy.mode == MediaMode::Direct) {
            return false;
        }
        let (sdp, summary) = offer.get_or_init(|| {
            let sdp = offer_of(record, waiting);
            let summary = inspect(&sdp).ok();
            (sdp, summary)
        });
        let named = summary.and_then(|summary| summary.address);
        let flows = [waiting, dialed].map(|leg| flow_of(record, leg));
        let hosts = [named.unwrap_or(flows[0].peer.ip()), flows[1].peer.ip()];
        let [one, other] = hosts.map(|ip| ip.to_canonical());
        let is_useful = any(|policy| policy.srtp == SrtpMode::Off || policy.dtmf == DtmfMode::Info)
            || any(|policy| !policy.codecs.is_empty())
            || record.sounds().is_some_and(CallSounds::needs_relay)
            || (policies[1].needs_offer && Sdp::in_message(&record.invite).is_empty())
            || record.target(dialed).is_some_and(|target| {
                // The relay notices the death of a server sooner, and plays to the caller meanwhile.
                target.is_reoffered || self.env.routing.rescues(&target.trunk)
            })
            || flows.into_iter().any(is_browser)
            || one.is_ipv4() != other.is_ipv4()
            || (is_private(one) != is_private(other) && !one.is_loopback() && !other.is_loopback())
            || is_behind_nat(record, waiting, named)
            || is_behind_nat(record, dialed, None)
            || wakes_among_others(record, dialed);
        // The peers may agree on a session that the relay cannot carry, or would carry unencrypted.
        let is_end_to_end =
            |summary: Summary| summary.security == Offered::Dtls && !is_browser(flows[0]);
        let can_carry = || {
            summary.is_some_and(|summary| summary.streams > 0 && !is_end_to_end(summary))
                && !matches!(
                    check_offer(sdp, &policies[0]),
                    Err(SdpError::NoCryptoSuite | SdpError::HostName)
                )
        };
        is_useful && (sdp.is_empty() || can_carry())
    }

    /// Returns whether the call at the other end of a link is relayed. Its relay would not accept the
    /// packets of our peer, whose address it does not know.
    fn is_linked_to_relay(&self, leg: LegId, target: &Target) -> bool {
        let tag = target.to.as_deref().and_then(dialog::tag_of);
        match tag.and_then(|tag| CallIdentifier::from_tag(tag.as_bytes())) {
            Some(other) => self
                .directory
                .call(other.call)
                .ok()
                .flatten()
                .is_some_and(|call| call.media.is_some()),
            None => {
                let offer = inspect(&peer_sdp(self.record, leg)).ok();
                offer.and_then(|offer| offer.address).is_some_and(|ip| self.env.listeners.is_at(ip))
            }
        }
    }
}

/// Returns the tenant of the caller, or that of the callee if the call comes from a carrier.
pub(crate) fn customer_of(
    env: &Environment,
    directory: &dyn Directory,
    tenant: &Name,
    program: Option<&Program>,
    targets: &[Target],
) -> Name {
    let of_targets = targets.iter().filter_map(|target| match &target.user {
        Some(user) => Some(directory.user(user).ok()??.tenant),
        None => Some(env.routing.trunk(&target.trunk)?.tenant.clone()),
    });
    let named = [tenant].into_iter().chain(program.map(|program| &program.tenant));
    let customer = named.cloned().chain(of_targets).find(|name| name.as_str() != DEFAULT_TENANT);
    customer.unwrap_or_else(|| tenant.clone())
}

/// Returns the anchor to which a call's media must move, if its own is lost. An offer of ours has to
/// be completed first, because its answer shows which address the peer has.
pub(crate) fn successor(
    env: &Environment,
    record: &CallRecord,
    media: &CallMedia,
) -> Option<SocketAddr> {
    let is_lost = env.addresses.lost.contains(&media.anchor);
    env.addresses.home.filter(|_| is_lost && record.legs.iter().all(|leg| leg.offer().is_none()))
}

/// Returns the media of a call that goes back to its former anchor, and stays there. The ends that have
/// accepted the newer one are now the outdated ones, and the relays exchange their roles.
pub(crate) fn return_to_former(record: &CallRecord, media: &CallMedia) -> CallMedia {
    let mut next = media.clone();
    if let Some(former) = next.former.take() {
        next.former =
            Some(Box::new(FormerRelay { anchor: media.anchor, legs: media.legs.clone() }));
        next.anchor = former.anchor;
        next.legs = former.legs;
        next.moves = media.moves.saturating_add(1);
        next.outdated = connected(record);
        next.outdated.retain(|leg| !media.outdated.contains(leg));
        next.is_pinned = true;
    }
    next
}

/// Returns whether both legs have ports for this many streams.
pub(crate) fn has_ports(media: &CallMedia, legs: [LegId; 2], streams: u8) -> bool {
    legs.iter().all(|id| media.leg(*id).is_some_and(|leg| leg.ports.len() >= streams.into()))
}

/// Returns whether this end still sends to an anchor that its call has left.
pub(crate) fn lacks_relay(record: &CallRecord, leg: LegId) -> bool {
    record.media.as_deref().is_some_and(|media| {
        media.outdated.contains(&leg)
            && media.moves > u32::from(media.began_direct)
            && record.needs_audio()
    })
}

/// Returns the keys with which our SDP is written, if this node has a relay.
pub(crate) fn keys(env: &Environment) -> Option<&MediaKeys> {
    env.media.as_ref().map(|relay| &*relay.keys)
}

/// Returns whether a target is a sleeping app that rings in parallel with others. It may wake behind a NAT,
/// and they cannot be sent another offer then.
fn wakes_among_others(record: &CallRecord, leg: LegId) -> bool {
    let LegId::Outbound(attempt) = leg else { return false };
    record.asleep(attempt).is_some() && record.is_branch(attempt)
}

fn is_always_relayed(policy: &MediaPolicy) -> bool {
    policy.mode == MediaMode::Relay || policy.srtp == SrtpMode::Required
}

const fn is_browser(flow: Flow) -> bool {
    matches!(flow.transport, Transport::Ws | Transport::Wss)
}

/// Returns the SDP of a peer. For the caller, that may be a body that only claims to be SDP.
fn offer_of(record: &CallRecord, leg: LegId) -> Bytes {
    let sdp = peer_sdp(record, leg);
    if !sdp.is_empty() || leg != LegId::Inbound || record.phase != Phase::Inviting {
        return sdp;
    }
    let invite = Message::parse(record.invite.clone()).ok().filter(Message::has_sdp);
    invite.map_or(sdp, |invite| Bytes::copy_from_slice(invite.body()))
}

fn connected(record: &CallRecord) -> Vec<LegId> {
    record.legs.iter().filter(|leg| leg.state == LegState::Connected).map(|leg| leg.id).collect()
}

fn flow_of(record: &CallRecord, leg: LegId) -> Flow {
    record.dialog(leg).map_or_else(|| LegView::of(record, leg).invite_flow(), |dialog| dialog.flow)
}

/// Returns whether a peer names a private address that its packets do not come from. `in_sdp` is the
/// address in its SDP; without one, its Contact is used. A trunk within a private network may
/// have media servers of its own there, so its Via must show the NAT too.
fn is_behind_nat(record: &CallRecord, leg: LegId, in_sdp: Option<IpAddr>) -> bool {
    let view = LegView::of(record, leg);
    let source = flow_of(record, leg).peer.ip().to_canonical();
    let host = |uri: &str| Uri::parse(uri).ok()?.host_ip();
    let invite = || Message::parse(record.invite.clone()).ok().filter(|_| leg == LegId::Inbound);
    let sent_by = || host(&format!("sip:{}", invite()?.top_via().host));
    let named = in_sdp.or_else(|| match view.target {
        Some(target) => host(&target.uri).filter(|_| target.routes.is_empty()),
        None => host(invite()?.contact_uri()?),
    });
    named.is_some_and(|named| is_private(named) && named != source)
        && (!is_private(source)
            || view.trunk().as_str() == Target::USERS
            || sent_by().is_some_and(|host| host != source))
}

/// Returns whether the caller's Via shows a NAT that its Contact and SDP may hide: it names a private
/// address, or with `rport` a UDP port, that the INVITE has not come from (RFC 3581).
fn has_translated_via(record: &CallRecord) -> bool {
    let Flow { transport, peer, .. } = record.admission.flow;
    let Ok(invite) = Message::parse(record.invite.clone()) else { return false };
    let via = invite.top_via();
    let is_symmetric = transport == Transport::Udp && via.rport != Rport::Absent;
    via.host_ip().is_some_and(|host| is_private(host) && host != peer.ip().to_canonical())
        || (is_symmetric && via.port.is_some_and(|port| port != peer.port()))
}
