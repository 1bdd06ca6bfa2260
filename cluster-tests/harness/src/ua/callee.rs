//! The callee side of a call: the INVITE server transaction (RFC 3261 section 17.2.1, RFC 6026),
//! 2xx retransmission (section 13.3.1.4), CANCEL (section 9.2) and the session.

use std::net::SocketAddr;

use bytes::Bytes;
use tokio::time::Instant;

use super::caller::due;
use super::dialog::UaDialog;
use super::endpoint::{Cx, sdp};
use super::ledger::{Anomaly, Kind};
use super::message::{Draft, UaMessage, UaMethod, UaStartLine};
use super::plan::{CalleeScript, Last, Trigger, When};
use super::resend::{Due, UaResend};
use super::session::{Served, Session, reply_address};

/// An incoming call.
#[derive(Debug)]
pub(super) struct UaCallee {
    script: CalleeScript,
    invite: UaMessage,
    raw: Bytes,
    reply_to: SocketAddr,
    tag: String,
    state: CalleeState,
    last_response: Option<(Bytes, Kind)>,
    ring_at: Option<Instant>,
    last_at: Option<Instant>,
    hang_up_at: Option<Instant>,
    hang_up_wanted: bool,
    served_cancel: Option<Served>,
    session: Session,
}

#[derive(Debug)]
enum CalleeState {
    /// No final response has been sent.
    Open,
    /// A 2xx was sent. `None` once it is acknowledged.
    Answered(Option<UaResend>),
    /// A failure response was sent. `None` once it is acknowledged.
    Rejected(Option<UaResend>),
}

impl UaCallee {
    /// Creates a call from an INVITE.
    pub(super) fn take(
        cx: &mut Cx<'_>,
        script: CalleeScript,
        invite: UaMessage,
        raw: Bytes,
        from: SocketAddr,
        tag: String,
    ) -> Self {
        cx.record_received(Kind::Request(UaMethod::Invite), false);
        let reply_to = reply_address(&invite, from);
        let mut call = Self {
            script,
            invite,
            raw,
            reply_to,
            tag,
            state: CalleeState::Open,
            last_response: None,
            ring_at: None,
            last_at: None,
            hang_up_at: None,
            hang_up_wanted: false,
            served_cancel: None,
            session: Session::default(),
        };
        if script.trying {
            call.respond(cx, 100);
        }
        match script.ring {
            None => call.arm_last(cx.now),
            Some(When::After(delay)) => call.ring_at = Some(cx.now + delay),
            Some(When::OnTrigger) => {}
        }
        call.tick(cx);
        call
    }

    /// Handles a message that belongs to this call.
    pub(super) fn receive(
        &mut self,
        cx: &mut Cx<'_>,
        message: &UaMessage,
        raw: &Bytes,
        from: SocketAddr,
    ) {
        match (&message.start, message.cseq().1) {
            (UaStartLine::Request { .. }, UaMethod::Invite) if message.tag("to").is_none() => {
                self.on_invite_retransmission(cx, raw);
            }
            (UaStartLine::Request { .. }, UaMethod::Ack) => self.ack(cx, message),
            (UaStartLine::Request { .. }, UaMethod::Cancel) => self.cancel(cx, message, raw, from),
            (UaStartLine::Request { .. }, _) => self.session.request(cx, message, raw, from),
            (UaStartLine::Response { .. }, UaMethod::Bye) => {
                self.session.response(cx, message, from)
            }
            (UaStartLine::Response { .. }, _) => {
                cx.record_received(Kind::of(message), false);
                cx.anomaly(Anomaly::Unexpected(Kind::of(message)));
            }
        }
    }

    /// Rejects a merged request with 482 and records the anomaly (section 8.2.2.2).
    pub(super) fn second_invite(cx: &mut Cx<'_>, message: &UaMessage, from: SocketAddr, tag: &str) {
        cx.record_received(Kind::of(message), true);
        cx.anomaly(Anomaly::SecondInvite);
        let response = Draft::response(message, 482, Some(tag)).end(None);
        let kind = Kind::Response(482, UaMethod::Invite);
        cx.send(reply_address(message, from), &response, kind, false);
    }

    pub(super) fn trigger(&mut self, cx: &mut Cx<'_>, trigger: Trigger) {
        match trigger {
            Trigger::Ring => self.ring(cx),
            Trigger::Answer => self.last(cx),
            Trigger::HangUp => self.want_hang_up(cx),
            Trigger::Forget => self.session.forget(cx),
            Trigger::Ack | Trigger::Cancel | Trigger::Duplicate(_) => {}
        }
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        let final_response = match &self.state {
            CalleeState::Answered(Some(resend)) | CalleeState::Rejected(Some(resend)) => {
                Some(resend.deadline())
            }
            CalleeState::Open | CalleeState::Answered(None) | CalleeState::Rejected(None) => None,
        };
        let session = self.session.deadline();
        [final_response, session, self.ring_at, self.last_at, self.hang_up_at]
            .into_iter()
            .flatten()
            .min()
    }

    pub(super) fn tick(&mut self, cx: &mut Cx<'_>) {
        if due(&mut self.ring_at, cx.now) {
            self.ring(cx);
        }
        if due(&mut self.last_at, cx.now) {
            self.last(cx);
        }
        if due(&mut self.hang_up_at, cx.now) {
            self.want_hang_up(cx);
        }
        self.tick_final(cx);
        self.session.tick(cx);
    }

    fn ring(&mut self, cx: &mut Cx<'_>) {
        if matches!(self.state, CalleeState::Open) && !cx.entry.rang() {
            self.ring_at = None;
            self.respond(cx, if self.script.early_media { 183 } else { 180 });
            self.arm_last(cx.now);
        }
    }

    fn arm_last(&mut self, now: Instant) {
        let (Last::Answer(when) | Last::Reject(_, when)) = self.script.last;
        if let When::After(delay) = when {
            self.last_at = Some(now + delay);
        }
    }

    fn last(&mut self, cx: &mut Cx<'_>) {
        match self.script.last {
            Last::Answer(_) => self.finish(cx, 200),
            Last::Reject(status, _) => self.finish(cx, status),
        }
    }

    /// Sends the final response unless one was already sent.
    fn finish(&mut self, cx: &mut Cx<'_>, status: u16) {
        if !matches!(self.state, CalleeState::Open) {
            return;
        }
        (self.ring_at, self.last_at) = (None, None);
        let bytes = self.respond(cx, status);
        let resend = Some(UaResend::other(cx.now, self.reply_to, bytes));
        if status < 300 {
            self.session.dialog = Some(UaDialog::of_callee(&self.invite, &self.tag));
            self.state = CalleeState::Answered(resend);
        } else {
            self.state = CalleeState::Rejected(resend);
        }
    }

    fn respond(&mut self, cx: &mut Cx<'_>, status: u16) -> Bytes {
        let tag = (status > 100).then_some(self.tag.as_str());
        let mut draft = Draft::response(&self.invite, status, tag);
        if (101..300).contains(&status) {
            for route in self.invite.all("record-route") {
                draft = draft.line("Record-Route", route);
            }
            draft = draft.line("Contact", &format!("<sip:callee@{}>", cx.local));
        }
        let description = sdp(cx.local, "callee");
        let bytes = draft.end(matches!(status, 183 | 200).then_some(description.as_str()));
        let kind = Kind::Response(status, UaMethod::Invite);
        cx.send(self.reply_to, &bytes, kind, false);
        self.last_response = Some((bytes.clone(), kind));
        bytes
    }

    fn on_invite_retransmission(&mut self, cx: &mut Cx<'_>, raw: &Bytes) {
        let kind = Kind::Request(UaMethod::Invite);
        cx.record_received(kind, true);
        if *raw != self.raw {
            cx.anomaly(Anomaly::Altered(kind));
        }
        // After a 2xx, retransmissions of the INVITE are absorbed (RFC 6026 section 7.1).
        if !matches!(self.state, CalleeState::Answered(_))
            && let Some((bytes, kind)) = &self.last_response
        {
            cx.send(self.reply_to, bytes, *kind, true);
        }
    }

    fn ack(&mut self, cx: &mut Cx<'_>, message: &UaMessage) {
        let kind = Kind::Request(UaMethod::Ack);
        let before = cx.entry.received(kind).is_some();
        cx.record_received(kind, before);
        match &mut self.state {
            CalleeState::Answered(resend) => {
                if message.cseq().0 != self.invite.cseq().0 {
                    return cx.anomaly(Anomaly::Unexpected(kind));
                }
                if resend.take().is_none() {
                    return;
                }
                if !self.invite.has_sdp() && !message.has_sdp() {
                    cx.anomaly(Anomaly::NoSdp(kind));
                }
                if self.hang_up_wanted {
                    self.session.hang_up(cx);
                } else if let When::After(delay) = self.script.hang_up {
                    self.hang_up_at = Some(cx.now + delay);
                }
            }
            CalleeState::Rejected(resend) => {
                *resend = None;
                cx.entry.over = true;
            }
            CalleeState::Open => cx.anomaly(Anomaly::Unexpected(kind)),
        }
    }

    fn cancel(&mut self, cx: &mut Cx<'_>, message: &UaMessage, raw: &Bytes, from: SocketAddr) {
        let to = reply_address(message, from);
        cx.record_received(Kind::Request(UaMethod::Cancel), self.served_cancel.is_some());
        if let Some(served) = &self.served_cancel {
            return served.repeat(cx, raw, to);
        }
        let response = Draft::response(message, 200, Some(&self.tag)).end(None);
        cx.send(to, &response, Kind::Response(200, UaMethod::Cancel), false);
        self.served_cancel = Some(Served::new(message, raw, response, 200));
        self.finish(cx, 487);
    }

    fn want_hang_up(&mut self, cx: &mut Cx<'_>) {
        self.hang_up_wanted = true;
        if matches!(self.state, CalleeState::Answered(None)) {
            self.session.hang_up(cx);
        }
    }

    fn tick_final(&mut self, cx: &mut Cx<'_>) {
        let (CalleeState::Answered(pending) | CalleeState::Rejected(pending)) = &mut self.state
        else {
            return;
        };
        let Some(resend) = pending else { return };
        match resend.due(cx.now) {
            Due::Nothing => {}
            // A BYE that overtakes the ACK ends the wait for it.
            Due::Again if self.session.ended() => *pending = None,
            Due::Again => {
                let bytes = resend.bytes.clone();
                let kind = self.last_response.as_ref().map(|(_, kind)| *kind);
                let kind = kind.unwrap_or(Kind::Response(200, UaMethod::Invite));
                cx.send(self.reply_to, &bytes, kind, true);
            }
            Due::GaveUp => {
                *pending = None;
                if matches!(self.state, CalleeState::Answered(_)) {
                    cx.anomaly(Anomaly::NoAck);
                    self.session.hang_up(cx);
                } else {
                    cx.anomaly(Anomaly::FailureNotAcked);
                    cx.entry.over = true;
                }
            }
        }
    }
}
