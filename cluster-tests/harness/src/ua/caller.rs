//! The caller side of a call: the INVITE client transaction (RFC 3261 section 17.1.1, RFC 6026),
//! CANCEL (section 9.1), the ACK for a 2xx (section 13.2.2.4) and the session.

use std::net::SocketAddr;

use bytes::Bytes;
use tokio::time::Instant;

use super::dialog::UaDialog;
use super::endpoint::{Cx, sdp};
use super::ledger::{Anomaly, Kind};
use super::message::{Draft, UaMessage, UaMethod, UaStartLine};
use super::plan::{CallerPlan, Trigger, When};
use super::resend::{Due, GIVE_UP, UaResend};
use super::session::Session;

/// The CSeq of the INVITE. The BYE uses the next one.
const INVITE_CSEQ: u32 = 1;

/// How the ledger records the requests of an [`InviteCopy`].
const COPY: Kind = Kind::Request(UaMethod::Other);

/// An outgoing call.
#[derive(Debug)]
pub(super) struct UaCaller {
    plan: CallerPlan,
    ids: InviteIds,
    invite: Invite,
    peer_tag: Option<String>,
    cancel: UaCancel,
    cancel_at: Option<Instant>,
    ack_at: Option<Instant>,
    hang_up_at: Option<Instant>,
    hang_up_wanted: bool,
    session: Session,
    copies: Vec<InviteCopy>,
}

/// A copy of the INVITE that was sent to another address.
#[derive(Debug)]
struct InviteCopy {
    ids: InviteIds,
    /// `None` once a response has arrived.
    resend: Option<UaResend>,
}

#[derive(Clone, Debug)]
struct InviteIds {
    branch: String,
    from: String,
    to: String,
    call_id: String,
    uri: String,
}

#[derive(Debug)]
enum Invite {
    /// No response yet. Timers A and B are running.
    Calling(UaResend),
    /// A provisional response was received.
    Proceeding,
    /// A 2xx was received. The ACK is stored once it is sent.
    Answered { response: Bytes, ack: Option<(SocketAddr, Bytes)> },
    /// A failure response was received and acknowledged.
    Failed { response: Bytes, ack: Bytes },
    /// The transaction timed out.
    GaveUp,
}

#[derive(Debug)]
enum UaCancel {
    No,
    /// To be sent when the first provisional response arrives.
    Wanted,
    /// Sent and awaiting a response.
    Sent(UaResend),
    /// A response was received. The INVITE's final response is due by this deadline.
    Answered(Instant),
}

impl UaCaller {
    /// Sends the INVITE and returns the call.
    pub(super) fn place(cx: &mut Cx<'_>, plan: CallerPlan, tag: &str, call_id: &str) -> Self {
        let ids = InviteIds {
            branch: cx.ids.branch(),
            from: format!("<sip:caller-{}@{}>;tag={tag}", plan.number, cx.local),
            to: format!("<sip:{}@{}>", plan.number, plan.to),
            call_id: call_id.to_owned(),
            uri: format!("sip:{}@{}", plan.number, plan.to),
        };
        let bytes = ids.invite(cx.local, &plan);
        cx.send(plan.to, &bytes, Kind::Request(UaMethod::Invite), false);
        let invite = Invite::Calling(UaResend::invite(cx.now, plan.to, bytes));
        Self {
            plan,
            ids,
            invite,
            peer_tag: None,
            cancel: UaCancel::No,
            cancel_at: None,
            ack_at: None,
            hang_up_at: None,
            hang_up_wanted: false,
            session: Session::default(),
            copies: Vec::new(),
        }
    }

    /// Handles a message that belongs to this call.
    pub(super) fn receive(
        &mut self,
        cx: &mut Cx<'_>,
        message: &UaMessage,
        raw: &Bytes,
        from: SocketAddr,
    ) {
        if let UaStartLine::Response { status } = message.start
            && let Some(copy) = self.copies.iter_mut().find(|it| it.ids.branch == message.branch())
        {
            let kind = Kind::Response(status, UaMethod::Other);
            cx.record_received(kind, copy.resend.take().is_none());
            if status != 482 {
                return cx.anomaly(Anomaly::Unexpected(kind));
            }
            let to = message.header("to").unwrap_or_default();
            let ack = copy.ids.draft(UaMethod::Ack, cx.local, to).end(None);
            return cx.send(from, &ack, COPY, true);
        }
        if let (UaStartLine::Response { .. }, UaMethod::Invite | UaMethod::Cancel) =
            (&message.start, message.cseq().1)
            && from != self.plan.to
        {
            cx.anomaly(Anomaly::WrongSource(Kind::of(message)));
        }
        match (&message.start, message.cseq().1) {
            (UaStartLine::Request { .. }, _) => self.session.request(cx, message, raw, from),
            (UaStartLine::Response { status }, UaMethod::Invite) => {
                self.on_invite_response(cx, message, raw, *status);
            }
            (UaStartLine::Response { status }, UaMethod::Cancel) => {
                self.on_cancel_response(cx, *status)
            }
            (UaStartLine::Response { .. }, UaMethod::Bye) => {
                self.session.response(cx, message, from)
            }
            (
                UaStartLine::Response { .. },
                UaMethod::Ack | UaMethod::Options | UaMethod::Register | UaMethod::Other,
            ) => {
                cx.record_received(Kind::of(message), false);
                cx.anomaly(Anomaly::Unexpected(Kind::of(message)));
            }
        }
    }

    pub(super) fn trigger(&mut self, cx: &mut Cx<'_>, trigger: Trigger) {
        match trigger {
            Trigger::Ack => self.send_ack(cx),
            Trigger::Cancel => self.want_cancel(cx),
            Trigger::HangUp => self.want_hang_up(cx),
            Trigger::Duplicate(to) => self.duplicate(cx, to),
            Trigger::Forget => self.session.forget(cx),
            Trigger::Ring | Trigger::Answer => {}
        }
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        let invite = match &self.invite {
            Invite::Calling(resend) => Some(resend.deadline()),
            Invite::Proceeding
            | Invite::Answered { .. }
            | Invite::Failed { .. }
            | Invite::GaveUp => None,
        };
        let cancel = match &self.cancel {
            UaCancel::Sent(resend) => Some(resend.deadline()),
            UaCancel::Answered(end) => Some(*end),
            UaCancel::No | UaCancel::Wanted => None,
        };
        let session = self.session.deadline();
        let all = [invite, cancel, session, self.cancel_at, self.ack_at, self.hang_up_at];
        let copies = self.copies.iter().map(|copy| copy.resend.as_ref().map(UaResend::deadline));
        all.into_iter().chain(copies).flatten().min()
    }

    pub(super) fn tick(&mut self, cx: &mut Cx<'_>) {
        self.tick_invite(cx);
        self.tick_cancel(cx);
        self.tick_copies(cx);
        self.session.tick(cx);
        if due(&mut self.cancel_at, cx.now) {
            self.want_cancel(cx);
        }
        if due(&mut self.ack_at, cx.now) {
            self.send_ack(cx);
        }
        if due(&mut self.hang_up_at, cx.now) {
            self.want_hang_up(cx);
        }
    }

    fn duplicate(&mut self, cx: &mut Cx<'_>, to: SocketAddr) {
        let is_admitted = matches!(self.invite, Invite::Proceeding | Invite::Answered { .. });
        if to == self.plan.to || !is_admitted || cx.entry.over {
            return;
        }
        let ids = InviteIds { branch: cx.ids.branch(), ..self.ids.clone() };
        let bytes = ids.invite(cx.local, &self.plan);
        cx.send(to, &bytes, COPY, false);
        self.copies.push(InviteCopy { ids, resend: Some(UaResend::invite(cx.now, to, bytes)) });
    }

    fn tick_copies(&mut self, cx: &mut Cx<'_>) {
        for copy in &mut self.copies {
            let Some(resend) = &mut copy.resend else { continue };
            match resend.due(cx.now) {
                Due::Nothing => {}
                // The switch forgets a call some time after its end.
                Due::Again | Due::GaveUp if self.session.ended() => copy.resend = None,
                Due::Again => cx.send(resend.to, &resend.bytes, COPY, true),
                Due::GaveUp => {
                    copy.resend = None;
                    cx.anomaly(Anomaly::Unanswered(UaMethod::Other));
                }
            }
        }
    }

    fn on_invite_response(
        &mut self,
        cx: &mut Cx<'_>,
        message: &UaMessage,
        raw: &Bytes,
        status: u16,
    ) {
        let kind = Kind::of(message);
        if message.branch() != self.ids.branch {
            cx.record_received(kind, false);
            return cx.anomaly(Anomaly::Unexpected(kind));
        }
        if status > 100 {
            self.check_tag(cx, message, status);
        }
        match status {
            100..=199 => self.provisional(cx, message, kind, status),
            200..=299 => self.answered(cx, message, raw, kind),
            _ => self.failed(cx, message, raw, kind, status),
        }
    }

    fn provisional(&mut self, cx: &mut Cx<'_>, message: &UaMessage, kind: Kind, status: u16) {
        let before = cx.entry.received(kind).is_some();
        cx.record_received(kind, before);
        if status == 183 && !message.has_sdp() {
            cx.anomaly(Anomaly::NoSdp(kind));
        }
        if !matches!(self.invite, Invite::Calling(_) | Invite::Proceeding) {
            return;
        }
        self.invite = Invite::Proceeding;
        if status > 100
            && !before
            && let When::After(delay) = self.plan.cancel
        {
            self.cancel_at = Some(cx.now + delay);
        }
        if matches!(self.cancel, UaCancel::Wanted) {
            self.send_cancel(cx);
        }
    }

    fn answered(&mut self, cx: &mut Cx<'_>, message: &UaMessage, raw: &Bytes, kind: Kind) {
        match &self.invite {
            Invite::Calling(_) | Invite::Proceeding => {}
            Invite::Answered { response, ack } => {
                cx.record_received(kind, true);
                if response != raw {
                    cx.anomaly(Anomaly::Altered(kind));
                }
                if let Some((to, ack)) = ack {
                    cx.send(*to, ack, Kind::Request(UaMethod::Ack), true);
                }
                return;
            }
            Invite::Failed { .. } | Invite::GaveUp => {
                cx.record_received(kind, false);
                return cx.anomaly(Anomaly::Unexpected(kind));
            }
        }
        cx.record_received(kind, false);
        if !message.has_sdp() {
            cx.anomaly(Anomaly::NoSdp(kind));
        }
        self.invite = Invite::Answered { response: raw.clone(), ack: None };
        let dialog = UaDialog::of_caller(message, INVITE_CSEQ, self.plan.in_dialog_to);
        self.session.dialog = Some(dialog);
        if let Some(to) = self.plan.duplicate_to {
            self.duplicate(cx, to);
        }
        self.cancel_at = None;
        let crossed = !matches!(self.cancel, UaCancel::No);
        if matches!(self.cancel, UaCancel::Wanted | UaCancel::Answered(_)) {
            self.cancel = UaCancel::No;
        }
        match self.plan.ack {
            When::After(delay) if delay.is_zero() || crossed => self.send_ack(cx),
            When::After(delay) => self.ack_at = Some(cx.now + delay),
            When::OnTrigger if crossed => self.send_ack(cx),
            When::OnTrigger => {}
        }
        if crossed {
            self.want_hang_up(cx);
        }
    }

    fn failed(
        &mut self,
        cx: &mut Cx<'_>,
        message: &UaMessage,
        raw: &Bytes,
        kind: Kind,
        status: u16,
    ) {
        match &self.invite {
            Invite::Calling(_) | Invite::Proceeding => {}
            Invite::Failed { response, ack } => {
                cx.record_received(kind, true);
                if response != raw {
                    cx.anomaly(Anomaly::Altered(kind));
                }
                return cx.send(self.plan.to, ack, Kind::Request(UaMethod::Ack), true);
            }
            Invite::Answered { .. } | Invite::GaveUp => {
                cx.record_received(kind, false);
                return cx.anomaly(Anomaly::Unexpected(kind));
            }
        }
        cx.record_received(kind, false);
        if status == 481 {
            cx.anomaly(Anomaly::DoesNotExist(UaMethod::Invite));
        }
        // The ACK for a failure belongs to the INVITE transaction, so it has the same branch and
        // destination.
        let to = message.header("to").unwrap_or_default();
        let ack = self.ids.draft(UaMethod::Ack, cx.local, to).end(None);
        cx.send(self.plan.to, &ack, Kind::Request(UaMethod::Ack), false);
        self.invite = Invite::Failed { response: raw.clone(), ack };
        self.cancel_at = None;
        if matches!(self.cancel, UaCancel::Wanted | UaCancel::Answered(_)) {
            self.cancel = UaCancel::No;
        }
        cx.entry.over = true;
    }

    fn check_tag(&mut self, cx: &mut Cx<'_>, message: &UaMessage, status: u16) {
        let tag = message.tag("to").map(str::to_owned);
        // A node that does not know the call may generate a failure response with its own tag.
        if status < 300 && self.peer_tag.is_some() && self.peer_tag != tag {
            cx.anomaly(Anomaly::TagChanged);
        }
        if self.peer_tag.is_none() {
            self.peer_tag = tag;
        }
    }

    fn send_ack(&mut self, cx: &mut Cx<'_>) {
        let Invite::Answered { ack, .. } = &mut self.invite else { return };
        let Some(dialog) = &self.session.dialog else { return };
        if ack.is_some() {
            return;
        }
        let late = sdp(cx.local, "caller");
        let body = self.plan.late_offer.then_some(late.as_str());
        let branch = cx.ids.branch();
        let Some((to, bytes)) = dialog.request(UaMethod::Ack, INVITE_CSEQ, &branch, cx.local, body)
        else {
            return cx.anomaly(Anomaly::Unanswered(UaMethod::Ack));
        };
        cx.send(to, &bytes, Kind::Request(UaMethod::Ack), false);
        *ack = Some((to, bytes));
        self.ack_at = None;
        if self.hang_up_wanted {
            self.session.hang_up(cx);
        } else if let When::After(delay) = self.plan.hang_up {
            self.hang_up_at = Some(cx.now + delay);
        }
    }

    fn want_hang_up(&mut self, cx: &mut Cx<'_>) {
        self.hang_up_wanted = true;
        if matches!(self.invite, Invite::Answered { ack: Some(_), .. }) {
            self.session.hang_up(cx);
        }
    }

    fn want_cancel(&mut self, cx: &mut Cx<'_>) {
        if !matches!(self.cancel, UaCancel::No) {
            return;
        }
        match self.invite {
            Invite::Calling(_) => self.cancel = UaCancel::Wanted,
            Invite::Proceeding => self.send_cancel(cx),
            Invite::Answered { .. } => self.want_hang_up(cx),
            Invite::Failed { .. } | Invite::GaveUp => {}
        }
    }

    fn send_cancel(&mut self, cx: &mut Cx<'_>) {
        let bytes = self.ids.draft(UaMethod::Cancel, cx.local, &self.ids.to).end(None);
        cx.send(self.plan.to, &bytes, Kind::Request(UaMethod::Cancel), false);
        self.cancel = UaCancel::Sent(UaResend::other(cx.now, self.plan.to, bytes));
    }

    fn on_cancel_response(&mut self, cx: &mut Cx<'_>, status: u16) {
        let kind = Kind::Response(status, UaMethod::Cancel);
        let pending = matches!(self.cancel, UaCancel::Sent(_));
        cx.record_received(kind, !pending);
        if !pending || status < 200 {
            return;
        }
        let done = matches!(self.invite, Invite::Answered { .. } | Invite::Failed { .. });
        self.cancel = if done { UaCancel::No } else { UaCancel::Answered(cx.now + GIVE_UP) };
        match status {
            200..=299 => {}
            481 => cx.anomaly(Anomaly::DoesNotExist(UaMethod::Cancel)),
            _ => cx.anomaly(Anomaly::Unexpected(kind)),
        }
    }

    fn tick_invite(&mut self, cx: &mut Cx<'_>) {
        let Invite::Calling(resend) = &mut self.invite else { return };
        match resend.due(cx.now) {
            Due::Nothing => {}
            Due::Again => {
                let (to, bytes) = (resend.to, resend.bytes.clone());
                cx.send(to, &bytes, Kind::Request(UaMethod::Invite), true);
            }
            Due::GaveUp => self.give_up(cx, UaMethod::Invite),
        }
    }

    fn tick_cancel(&mut self, cx: &mut Cx<'_>) {
        match &mut self.cancel {
            UaCancel::Sent(resend) => match resend.due(cx.now) {
                Due::Nothing => {}
                Due::Again => {
                    let (to, bytes) = (resend.to, resend.bytes.clone());
                    cx.send(to, &bytes, Kind::Request(UaMethod::Cancel), true);
                }
                Due::GaveUp => {
                    self.cancel = UaCancel::No;
                    self.give_up(cx, UaMethod::Cancel);
                }
            },
            UaCancel::Answered(end) if cx.now >= *end => {
                self.cancel = UaCancel::No;
                self.give_up(cx, UaMethod::Invite);
            }
            UaCancel::Answered(_) | UaCancel::No | UaCancel::Wanted => {}
        }
    }

    fn give_up(&mut self, cx: &mut Cx<'_>, method: UaMethod) {
        cx.anomaly(Anomaly::Unanswered(method));
        if matches!(self.invite, Invite::Calling(_) | Invite::Proceeding) {
            self.invite = Invite::GaveUp;
            cx.entry.over = true;
        }
    }
}

impl InviteIds {
    fn invite(&self, local: SocketAddr, plan: &CallerPlan) -> Bytes {
        let offer = sdp(local, "caller");
        self.draft(UaMethod::Invite, local, &self.to)
            .line("Contact", &format!("<sip:caller-{}@{local}>", plan.number))
            .line("Allow", "INVITE, ACK, BYE, CANCEL, OPTIONS")
            .line("X-Holdline-Test", &plan.number)
            .end((!plan.late_offer).then_some(offer.as_str()))
    }

    /// Starts a request with the INVITE's branch: the INVITE, a CANCEL or the ACK for a failure.
    fn draft(&self, method: UaMethod, local: SocketAddr, to: &str) -> Draft {
        Draft::request(method, &self.uri)
            .line("Via", &format!("SIP/2.0/UDP {local};branch={}", self.branch))
            .line("Max-Forwards", "70")
            .line("From", &self.from)
            .line("To", to)
            .line("Call-ID", &self.call_id)
            .line("CSeq", &format!("{INVITE_CSEQ} {method}"))
    }
}

/// Clears the deadline and returns true if it has passed.
pub(super) fn due(at: &mut Option<Instant>, now: Instant) -> bool {
    at.take_if(|at| now >= *at).is_some()
}
