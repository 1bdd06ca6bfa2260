//! Turns the SDP in a change into the offers and answers of a relayed call's legs
//! (docs/concepts/internals/media.md).
//!
//! The result is part of the media that is proposed with the change, so every description is committed
//! before it is sent.

use bytes::Bytes;
use holdline_leg::dialog::tag_of;
use holdline_model::announcements::CallSounds;
use holdline_model::audio::AudioNeed;
use holdline_model::media::{CallMedia, Direction};
use holdline_model::negotiation::{Carrier, DialogId, Fork, Negotiation, RequestId};
use holdline_model::{
    Accepted, CallChange, CallRecord, Controller, Dialog, Early, Exchange, LegId, LegRecord,
    LegState, Offer, Phase, Pracked, Reinvite, Reinvited, Script, Sdp, Target,
};
use holdline_sdp::{Content, Negotiator, SdpError, check_offer};
use holdline_sip::message::{Message, Method};

/// The maximum number of early dialogs with the caller whose state is kept. The oldest is dropped.
const MAX_FORKS: usize = 8;

/// The size of all states above which only the latest early dialog is kept, in bytes.
const MAX_BYTES: usize = 128 << 10;

const CALLER: LegId = LegId::Inbound;

/// The codecs that nearly every peer has, and between which the relay converts.
const G711: [&str; 2] = ["PCMA", "PCMU"];

/// The media that is about to be proposed. `record` includes the change.
#[derive(Debug)]
pub(crate) struct Negotiations<'a> {
    pub(crate) record: &'a CallRecord,
    pub(crate) media: &'a mut CallMedia,
}

impl Negotiations<'_> {
    /// Records what a change has received, and what is sent once it is committed. `before` is the record
    /// without the change.
    pub(crate) fn follow(&mut self, before: &CallRecord, change: &CallChange) {
        let record = self.record;
        if before.media.is_none() {
            for leg in record.legs.iter().filter(|leg| leg.state == LegState::Connected) {
                if let Some(mut dialog) = self.dialog(leg.id) {
                    dialog.adopt();
                }
            }
        }
        self.exchange(before, change);
        self.media.negotiations.retain(|state| match state.dialog.fork {
            Some(fork) if fork.attempt == Target::SWITCH => {
                record.phase == Phase::Inviting && fork == record.own_fork()
            }
            Some(fork) => record.is_pending(fork.attempt),
            None if state.dialog.leg.is_recorder() => true,
            None => record.leg(state.dialog.leg).is_some_and(|leg| match leg.state {
                // These have been sent nothing yet, and the relay may have moved.
                LegState::Inviting => !before.is_gathering(),
                LegState::Canceling => false,
                LegState::Joining
                | LegState::Connected
                | LegState::Releasing
                | LegState::Closed => true,
            }),
        });
        for leg in record.legs.iter().filter(|leg| leg.state == LegState::Connected) {
            self.answer_in_ack(leg);
            let has_joined = before.joining().is_some_and(|joining| joining.id == leg.id);
            let version = |media: &CallMedia| Some(media.negotiation(leg.id)?.in_effect()?.version);
            let has_agreed = version(self.media) != before.media.as_deref().and_then(version);
            if !self.has_earlier_address(leg.id) {
                // A relayed offer or answer tells a peer the new address as well as our own does.
                self.media.outdated.retain(|id| *id != leg.id || !has_agreed);
            } else if has_joined && !self.media.outdated.contains(&leg.id) {
                self.media.outdated.push(leg.id);
            }
        }
        self.invite();
    }

    /// Plans the INVITE of each target that has none yet.
    pub(crate) fn invite(&mut self) {
        let record = self.record;
        for attempt in record.pending() {
            let leg = LegId::Outbound(attempt);
            if lacks_invite(record, self.media, attempt) {
                let content = self.first_content(leg);
                // This creates the state even for an INVITE without SDP.
                if let Some((mut dialog, content)) = self.dialog(leg).zip(content) {
                    dialog.offer(Carrier::Invite, &content);
                }
            }
        }
    }

    /// Records the SDP of a request that is about to be relayed in `dialog`. Doing so again changes
    /// nothing.
    pub(crate) fn relay(
        &mut self,
        exchange: Exchange,
        dialog: &Dialog,
        request: &Message,
        id: RequestId,
    ) {
        let record = self.record;
        // A PRACK may go to a fork that has lost.
        if record
            .dialog(exchange.to)
            .is_some_and(|confirmed| tag_of(&confirmed.remote) != tag_of(&dialog.remote))
        {
            return;
        }
        let fork = match (exchange.from, exchange.to) {
            _ if record.dialog(exchange.from).is_some() => None,
            (LegId::Outbound(attempt), _) => {
                Some(record.fork(attempt, request.from().tag.unwrap_or_default()))
            }
            (_, LegId::Outbound(attempt)) => {
                Some(record.fork(attempt, tag_of(&dialog.remote).unwrap_or_default()))
            }
            (LegId::Inbound, LegId::Inbound) => return,
        };
        let from = DialogId { leg: exchange.from, fork };
        let to = DialogId { leg: exchange.to, fork };
        let carrier = Carrier::Request(id, exchange.sent_cseq);
        let sdp = Sdp::in_message(request.bytes());
        let mut sent = self.media.negotiation(to).into_iter().flat_map(|state| &state.sent);
        if sent.any(|known| known.carriers.contains(&carrier)) {
            return;
        }
        // A PRACK answers the offer of a reliable provisional response (RFC 3262 section 5).
        if *request.method() == Method::Prack && Sdp::in_message(&record.invite).is_empty() {
            let rseq = request.rack().map(|rack| rack.rseq);
            let acked = record
                .leg(CALLER)
                .and_then(|leg| leg.reliable().find(|(ours, _)| Some(*ours) == rseq));
            let offer =
                acked.map(|(_, acked)| Sdp::in_message(&acked.response)).unwrap_or_default();
            self.accept_first(from, Carrier::Provisional, &sdp);
            self.answer_first(to, carrier, &offer, from);
        } else {
            self.pass_offer(from, to, carrier, &sdp);
        }
    }

    fn dialog(&mut self, id: impl Into<DialogId>) -> Option<Negotiator<'_>> {
        Negotiator::new(self.record, self.media, id.into())
    }

    /// Disables both directions while the switch holds the call.
    fn unless_held(&self, content: Content) -> Content {
        self.with_music(match self.record.is_held_by_order() {
            true => content.with_direction(Direction::INACTIVE),
            false => content,
        })
    }

    /// Lets a party that is put on hold receive the switch's own audio, if it may be played any.
    fn with_music(&self, content: Content) -> Content {
        let record = self.record;
        match record.answer.is_some() && record.sounds().is_some_and(CallSounds::plays_on_hold) {
            true => content.sending_on_hold(),
            false => content,
        }
    }

    /// Returns what a target is offered. Without that, its INVITE has no SDP.
    fn first_content(&self, leg: LegId) -> Option<Content> {
        let record = self.record;
        if let Controller::Join(side) = record.controller {
            let stays = record.end_leg(side.other());
            let mut content = stays.and_then(|stays| Content::supported(self.media, stays));
            // The switch plays to a party that is screened.
            let dial = record.script().and_then(Script::dial);
            if dial.is_some_and(|dial| dial.parties.iter().any(|party| party.url.is_some())) {
                content = content.map(Content::playable);
            }
            let content = content.map(|content| content.for_recording(record));
            return Some(self.unless_held(content.unwrap_or_else(|| self.own_audio(leg))));
        }
        let offer = Sdp::in_message(&record.invite);
        if !offer.is_empty()
            || Message::parse(record.invite.clone()).is_ok_and(|invite| invite.has_sdp())
        {
            // A call that began direct may have a malformed offer. Without a codec, the target is skipped.
            let content = Content::offered(record, self.media, CALLER.into(), &offer);
            return Some(content.unwrap_or_else(|| Content::audio(&G711[..0])));
        }
        let needs_offer =
            self.media.leg(leg)?.policy.needs_offer || record.target(leg)?.is_reoffered;
        needs_offer.then(|| self.own_audio(leg))
    }

    /// Returns audio for a target, while no party has shown its codecs.
    fn own_audio(&self, leg: LegId) -> Content {
        let codecs = |leg| self.media.leg(leg).map_or(&[][..], |media| &media.policy.codecs[..]);
        let has_g711 =
            |codecs: &[String]| codecs.iter().any(|codec| G711.contains(&codec.as_str()));
        let mut lists = [CALLER, leg].map(codecs).into_iter();
        let without_g711 = lists.find(|codecs| !codecs.is_empty() && !has_g711(codecs));
        let content = without_g711.map_or_else(|| Content::audio(&G711), Content::audio);
        match self.media.leg(CALLER) {
            Some(caller) => content.on_behalf_of(&caller.policy),
            None => content,
        }
    }

    /// Records the offer or the answer that a change has, if any.
    fn exchange(&mut self, before: &CallRecord, change: &CallChange) -> Option<()> {
        if let CallChange::Early(early) = change {
            self.early(early)
        } else if let CallChange::Answer(answer) = change {
            self.answered(&answer.callee)
        } else if let CallChange::Accepted(accepted) = change {
            let leg = LegId::Outbound(accepted.attempt);
            self.accept(leg.into(), Carrier::Invite, &Sdp::in_message(&accepted.response))
        } else if let CallChange::AckSeen(ack) = change {
            self.accept_first(CALLER.into(), Carrier::Success, &Sdp::in_message(ack))
        } else if let CallChange::Pracked(pracked) = change {
            self.pracked(pracked)
        } else if let CallChange::Updated(updated) = change {
            let Exchange { from, cseq, to, .. } = updated.exchange;
            let [offer, _] = &updated.sdp;
            let id = RequestId::update(cseq, offer);
            let has_offer = |state: &&Negotiation| {
                state.dialog.leg == to && state.carried_by(Carrier::Request(id, 0)).is_some()
            };
            let state = self.media.negotiations.iter().rfind(has_offer);
            let fork = state.and_then(|state| state.dialog.fork);
            self.pass_answer(from, DialogId { leg: to, fork }, id, &updated.sdp)
        } else if let CallChange::Reinvited(reinvited) = change {
            (reinvited.status < 300).then(|| self.reinvited(reinvited))?
        } else if let CallChange::ReinviteAcked { from, ack } = change {
            self.reinvite_acked(before.leg(*from)?.reinvite()?, &Sdp::in_message(ack))
        } else if let CallChange::Offer(offer) = change {
            self.own_offer(offer)
        } else if let CallChange::OfferAnswered(answered) = change {
            let offer = before.leg(answered.leg)?.offer().filter(|_| answered.status < 300)?;
            self.accept(answered.leg.into(), Carrier::Offer(offer.request.cseq), &answered.sdp)
        } else {
            None
        }
    }

    /// Records an answer, if there is one.
    pub(crate) fn accept(&mut self, id: DialogId, carrier: Carrier, answer: &[u8]) -> Option<()> {
        if answer.is_empty() {
            return None;
        }
        self.dialog(id)?.accept(carrier, answer);
        Some(())
    }

    /// Records an answer, unless it only repeats the first of its dialog (RFC 6337 section 3.1).
    fn accept_first(&mut self, id: DialogId, carrier: Carrier, answer: &[u8]) -> Option<()> {
        self.media.negotiation(id).filter(|state| state.agreed.is_none())?;
        self.accept(id, carrier, answer)
    }

    /// Answers an offer with what the peer of `source` has agreed on.
    fn answer(
        &mut self,
        id: DialogId,
        carrier: Carrier,
        offer: &[u8],
        source: DialogId,
    ) -> Option<()> {
        let content = self.unless_held(Content::agreed(self.media, source)?);
        self.dialog(id)?.answer(carrier, offer, &content);
        Some(())
    }

    /// Like [`Self::answer`], unless the peer has already been sent a description.
    fn answer_first(
        &mut self,
        id: DialogId,
        carrier: Carrier,
        offer: &[u8],
        source: DialogId,
    ) -> Option<()> {
        let is_owed = self.media.negotiation(id).is_none_or(|state| state.sent.is_empty());
        is_owed.then(|| self.answer(id, carrier, offer, source))?
    }

    /// Answers the offer in a peer's 2xx, once its ACK is due.
    fn answer_in_ack(&mut self, leg: &LegRecord) -> Option<()> {
        let other = self.record.opposite(leg.id).filter(|_| leg.ack.is_some())?;
        self.answer_first(leg.id.into(), Carrier::Ack, &leg.sdp.remote, other.into())
    }

    /// Makes an offer from that of another peer.
    fn pass_offer(
        &mut self,
        from: DialogId,
        to: DialogId,
        carrier: Carrier,
        sdp: &[u8],
    ) -> Option<()> {
        let content = self.unless_held(Content::offered(self.record, self.media, from, sdp)?);
        self.dialog(from)?.note_keys(sdp);
        self.dialog(to)?.offer(carrier, &content);
        Some(())
    }

    /// Records the 2xx to a request with an offer. If the two legs are the same, the switch answers by
    /// itself: with its own audio if it plays any, and otherwise with all that it can relay.
    fn pass_answer(
        &mut self,
        from: LegId,
        to: DialogId,
        id: RequestId,
        sdp: &[Bytes; 2],
    ) -> Option<()> {
        let [offer, answer] = sdp;
        let from = DialogId { leg: from, ..to };
        let carrier = Carrier::Response(id);
        // A successor relays an UPDATE again if its response was lost.
        let is_repeated =
            self.media.negotiation(from).is_some_and(|state| state.carried_by(carrier).is_some());
        if offer.is_empty()
            || is_repeated
            || (from.fork.is_none() && self.record.dialog(from.leg).is_none())
        {
            return None;
        }
        if from == to {
            let mut own = Content::offered(self.record, self.media, from, offer)?;
            if self.media.own.is_some() {
                own = own.own_answer().unwrap_or_else(Content::own);
            }
            let own = self.unless_held(own.with_direction(Direction::BOTH));
            self.dialog(from)?.answer(carrier, offer, &own);
            return Some(());
        }
        // Some peers omit an answer that would not differ from their last.
        self.accept(to, Carrier::Request(id, 0), answer);
        self.answer(from, carrier, offer, to)
    }

    /// Records the 2xx to a PRACK. A caller may make the same offer in each of its early dialogs.
    fn pracked(&mut self, change: &Pracked) -> Option<()> {
        let record = self.record;
        let (_, acked) = record.leg(CALLER)?.reliable().find(|(ours, _)| *ours == change.rseq)?;
        let response = Message::parse(acked.response.clone()).ok()?;
        let fork = record.fork(acked.attempt, response.to().tag.unwrap_or_default());
        let fork = record.dialog(CALLER).is_none().then_some(fork);
        let to = DialogId { leg: LegId::Outbound(acked.attempt), fork };
        let [offer, answer] = &change.sdp;
        let id = RequestId::prack(offer);
        if acked.attempt == Target::SWITCH {
            let own = DialogId { leg: CALLER, fork };
            return match self.media.negotiation(own)?.agreed.is_some() {
                true => self.pass_answer(CALLER, own, id, &change.sdp),
                false => self.accept(own, Carrier::Provisional, offer),
            };
        }
        let request = Carrier::Request(id, 0);
        let state = self.media.negotiation(to)?;
        let was_answer = state.agreed.as_ref().is_some_and(|agreed| agreed.carrier.is(request));
        state.carried_by(request).filter(|_| !was_answer && !answer.is_empty())?;
        self.pass_answer(CALLER, to, id, &change.sdp)
    }

    fn reinvited(&mut self, change: &Reinvited) -> Option<()> {
        let exchange = change.reinvite.exchange;
        let Exchange { from, cseq, to, .. } = exchange;
        let sdp =
            [&change.reinvite.request, &change.response].map(|message| Sdp::in_message(message));
        let [in_request, in_response] = &sdp;
        let id = RequestId::invite(cseq, in_request);
        if !in_request.is_empty() {
            return self.pass_answer(from, to.into(), id, &sdp);
        }
        if !exchange.is_local() {
            return self.pass_offer(to.into(), from.into(), Carrier::Response(id), in_response);
        }
        let own = self.own_content(from).or_else(|| Content::supported(self.media, from))?;
        let own = self.unless_held(own.with_direction(Direction::BOTH));
        self.dialog(from)?.offer(Carrier::Response(id), &own);
        Some(())
    }

    /// Records the answer in the ACK of a re-INVITE that had no offer. An offer in a 2xx cannot get a 488,
    /// so an unacceptable one is answered and ends the call (RFC 3261 section 13.2.2.4).
    fn reinvite_acked(&mut self, reinvite: &Reinvite, answer: &[u8]) -> Option<()> {
        let Exchange { from, cseq, to, sent_cseq } = reinvite.exchange;
        let carrier = Carrier::Response(RequestId::invite(cseq, &[]));
        let ours = self.media.negotiation(from).and_then(|state| state.carried_by(carrier));
        let is_silent = ours.is_some_and(|ours| ours.body.is_disabled());
        let is_answered = self.accept(from.into(), carrier, answer).is_some();
        if to == from || !(is_answered || is_silent) {
            return None;
        }
        let offer = Sdp::in_message(&reinvite.response);
        let ack = Carrier::ReinviteAck(sent_cseq);
        if is_silent {
            self.dialog(to)?.reject(ack, &offer);
            return Some(());
        }
        self.answer(to.into(), ack, &offer, from.into())
    }

    /// Returns what an anchor is offered while the switch is its other party.
    fn own_content(&self, anchor: LegId) -> Option<Content> {
        let record = self.record;
        let is_kept = record.phase == Phase::Answered || record.has_audio(AudioNeed::Answered);
        let kept = || Content::agreed(self.media, anchor.into()).filter(|_| is_kept);
        record.is_served().then(|| kept().unwrap_or_else(Content::own))
    }

    /// Plans a re-INVITE of our own. Its SDP in the change decides only the direction, unless it is the
    /// offer in the 2xx of a party that has agreed on nothing yet.
    fn own_offer(&mut self, offer: &Offer) -> Option<()> {
        let to = offer.request.to;
        let is_join = self.record.joining().is_some_and(|leg| leg.id == offer.of);
        let content = (self.own_content(to).filter(|_| !is_join))
            .or_else(|| Content::agreed(self.media, offer.of.into()))
            .or_else(|| Content::offered(self.record, self.media, offer.of.into(), &offer.sdp))
            .or_else(|| Content::agreed(self.media, to.into()))?;
        let content = self.with_music(content.with_directions_of(&offer.sdp));
        self.dialog(to)?.offer(Carrier::Offer(offer.request.cseq), &content);
        Some(())
    }

    /// Records a provisional response.
    fn early(&mut self, early: &Early) -> Option<()> {
        let sdp = Sdp::in_message(&early.response);
        if sdp.is_empty() && early.rseq.is_none() {
            return None;
        }
        let message = Message::parse(early.response.clone()).ok()?;
        let fork = self.record.fork(early.attempt, message.to().tag.unwrap_or_default());
        if sdp.is_empty() {
            self.offer_reliably(fork)?;
        } else {
            self.responded(fork, Carrier::Provisional, &sdp);
        }
        let all = &mut self.media.negotiations;
        while all.iter().filter(|state| state.dialog.leg == CALLER).count() > MAX_FORKS
            || all.iter().map(Negotiation::stored_bytes).sum::<usize>() > MAX_BYTES
        {
            let oldest =
                all.iter().filter_map(|state| state.dialog.fork).find(|other| *other != fork)?;
            all.retain(|state| state.dialog.fork != Some(oldest));
        }
        Some(())
    }

    /// Plans the offer that a caller without one is owed in the first reliable response (RFC 3262
    /// section 5). A target that has had the relay's own offer need not supply it.
    fn offer_reliably(&mut self, fork: Fork) -> Option<()> {
        let target = LegId::Outbound(fork.attempt);
        let id = DialogId { leg: CALLER, fork: Some(fork) };
        self.media.negotiation(target)?.carried_by(Carrier::Invite)?;
        let has_sent = self.media.negotiation(id).is_some_and(|state| !state.sent.is_empty());
        if has_sent || !Sdp::in_message(&self.record.invite).is_empty() {
            return None;
        }
        let content = self.own_audio(target);
        self.dialog(id)?.offer(Carrier::Provisional, &content);
        Some(())
    }

    /// Plans the ACKs of the re-INVITEs whose offers stay open as the call ends.
    pub(crate) fn reject_open_offers(&mut self) {
        for reinvite in self.record.open_reinvite_offers() {
            let Exchange { to, sent_cseq, .. } = reinvite.exchange;
            if let Some(mut dialog) = self.dialog(to) {
                let offer = Sdp::in_message(&reinvite.response);
                dialog.reject(Carrier::ReinviteAck(sent_cseq), &offer);
            }
        }
    }

    /// Records the 2xx that answers the caller. Its early dialogs become the confirmed ones.
    fn answered(&mut self, callee: &Accepted) -> Option<()> {
        let fork =
            self.record.fork(callee.attempt, tag_of(&callee.dialog.remote).unwrap_or_default());
        self.responded(fork, Carrier::Success, &Sdp::in_message(&callee.response));
        let invite = DialogId::from(LegId::Outbound(callee.attempt));
        self.media.negotiations.retain(|state| state.dialog != invite);
        for state in &mut self.media.negotiations {
            state.dialog.fork.take_if(|other| *other == fork);
        }
        Some(())
    }

    /// Plans the SDP of the switch's own 183 or 200. A 200 has none if a PRACK has answered our offer.
    fn respond_alone(&mut self, fork: Fork, carrier: Carrier) -> Option<()> {
        let id = DialogId { leg: CALLER, fork: Some(fork) };
        let offer = Sdp::in_message(&self.record.invite);
        let offered = Content::offered(self.record, self.media, id, &offer);
        let own = offered.and_then(|offered| offered.own_answer()).unwrap_or_else(Content::own);
        let mut caller = self.dialog(id)?;
        match (caller.state().agreed.is_some(), offer.is_empty()) {
            (false, false) => caller.answer(carrier, &offer, &own),
            (false, true) => caller.offer(carrier, &own),
            (true, false) => caller.repeat(carrier),
            (true, true) => {}
        }
        Some(())
    }

    /// Records the SDP in a response to our INVITE, which may be empty, and plans the caller's copy. The
    /// caller then hears that dialog, if its answer is new.
    fn responded(&mut self, fork: Fork, carrier: Carrier, sdp: &[u8]) -> Option<()> {
        let record = self.record;
        if fork.attempt == Target::SWITCH {
            return self.respond_alone(fork, carrier);
        }
        let callee = DialogId { leg: LegId::Outbound(fork.attempt), fork: Some(fork) };
        let target = self.dialog(callee)?;
        let has_invited_with_offer = target.state().carried_by(Carrier::Invite).is_some();
        let before = target.state().agreed.clone();
        // A later exchange is not undone by the repetition of the first (RFC 6337 section 3.1.1).
        let is_superseded = before.as_ref().is_some_and(|agreed| agreed.carrier != Carrier::Invite);
        let content = if is_superseded {
            None
        } else if has_invited_with_offer {
            self.accept(callee, Carrier::Invite, sdp);
            Content::agreed(self.media, callee)
        } else {
            Content::offered(record, self.media, callee, sdp)
        };
        let has_changed = self.media.negotiation(callee)?.agreed != before;
        let offer = Sdp::in_message(&record.invite);
        let mut reliable = record.leg(CALLER).into_iter().flat_map(LegRecord::reliable);
        let awaits_prack = reliable.any(|(_, known)| {
            known.attempt == fork.attempt && Sdp::in_message(&known.response).is_empty()
        });
        let mut caller = self.dialog(DialogId { leg: CALLER, fork: Some(fork) })?;
        let has_agreed = caller.state().agreed.is_some();
        match content.filter(|_| !(offer.is_empty() && has_agreed)) {
            // The final response may still have a usable stream.
            Some(content) if carrier == Carrier::Provisional && !content.has_stream() => {}
            // The offer of a reliable response stands until its PRACK has the answer.
            Some(_) if offer.is_empty() && awaits_prack && !caller.state().sent.is_empty() => {
                caller.repeat(carrier);
            }
            Some(content) if offer.is_empty() => caller.offer(carrier, &content),
            // A new version would void the offer of an UPDATE that is still pending.
            Some(_) if has_agreed && !has_changed => caller.repeat(carrier),
            Some(content) => caller.answer(carrier, &offer, &content),
            None if has_agreed && sdp.is_empty() => {}
            None => caller.repeat(carrier),
        }
        if has_changed {
            self.media.negotiations.sort_by_key(|state| state.dialog.fork == Some(fork));
        }
        Some(())
    }

    /// Returns whether the relay has moved since a peer agreed on its address and ports.
    fn has_earlier_address(&self, leg: LegId) -> bool {
        let told = self.media.negotiation(leg).and_then(Negotiation::in_effect);
        told.zip(self.media.leg(leg)).is_some_and(|(told, media)| {
            let mut streams = told.body.streams.iter().zip(&media.ports);
            told.body.address != media.advertised.to_canonical()
                || streams.any(|((port, stream), own)| stream.kind.is_some() && port != own)
        })
    }
}

/// Returns whether the INVITE to a pending target has yet to be planned. That of a sleeping one depends
/// on the flow over which it registers.
pub(crate) fn lacks_invite(record: &CallRecord, media: &CallMedia, attempt: u16) -> bool {
    record.asleep(attempt).is_none() && media.negotiation(LegId::Outbound(attempt)).is_none()
}

/// Returns whether our latest description for a leg disables all streams.
pub(crate) fn is_disabled(media: &CallMedia, leg: LegId) -> bool {
    media
        .negotiation(leg)
        .and_then(|state| state.sent.last())
        .is_some_and(|sdp| sdp.body.is_disabled())
}

/// Returns why a 2xx would connect a call without any stream. `media` includes that 2xx.
pub(crate) fn fault_of(
    record: &CallRecord,
    media: &CallMedia,
    accepted: &Accepted,
) -> Option<SdpError> {
    let leg = LegId::Outbound(accepted.attempt);
    let sdp = Sdp::in_message(&accepted.response);
    let error = match media.negotiation(leg).filter(|state| !state.sent.is_empty()) {
        Some(state) => holdline_sdp::fault(state),
        None if sdp.is_empty() => None,
        None => check_offer(&sdp, &media.leg(leg)?.policy).err(),
    };
    let suits_no_caller = record.controller == Controller::Bridge && is_disabled(media, CALLER);
    error.or(suits_no_caller.then_some(SdpError::NoCodec))
}
