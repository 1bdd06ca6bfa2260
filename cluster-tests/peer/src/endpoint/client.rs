//! The requests that a peer sends: client transactions (RFC 3261 section 17.1, RFC 6026), CANCEL
//! (section 9.1), the ACK for a 2xx (section 13.2.2.4) and PRACK (RFC 3262).

use std::net::SocketAddr;

use bytes::Bytes;

use super::call::{Call, Cx, Role, Step};
use crate::MARKER;
use crate::dialog::{Flavor, UaDialog};
use crate::ledger::{Anomaly, Kind};
use crate::message::{Draft, UaMessage, UaMethod};
use crate::plan::{CallerPlan, PlannedRequest, When};
use crate::resend::{Due, GIVE_UP, Time, UaResend};

/// The method under which the ledger records a copy of the INVITE, to keep it apart from the call.
const COPY: UaMethod = UaMethod::Other;
const ACK: Kind = Kind::Request(UaMethod::Ack);

/// A client transaction.
#[derive(Debug)]
pub(super) struct Client<T> {
    pub(super) request: UaMessage,
    /// The request's method, or [`COPY`].
    pub(super) method: UaMethod,
    pub(super) to: SocketAddr,
    pub(super) resend: Option<UaResend<T>>,
    /// The ACK and its destination, once it is sent.
    pub(super) ack: Option<(SocketAddr, Bytes)>,
    pub(super) planned: Option<PlannedRequest>,
    state: State,
    /// Whether a CANCEL was sent, or waits for a provisional response.
    is_canceled: bool,
}

#[derive(Debug, PartialEq, Eq)]
enum State {
    Calling,
    Proceeding,
    Completed(u16, Bytes),
    /// The transaction timed out.
    Abandoned,
}

impl<T> Client<T> {
    pub(super) const fn is_pending(&self) -> bool {
        matches!(self.state, State::Calling | State::Proceeding)
    }

    pub(super) const fn status(&self) -> Option<u16> {
        if let State::Completed(status, _) = self.state { Some(status) } else { None }
    }

    pub(super) fn abandon(&mut self) {
        self.resend = None;
        if self.is_pending() {
            self.state = State::Abandoned;
        }
    }

    /// Builds a request in the INVITE's transaction: its CANCEL, or the ACK for a failure. `to` is
    /// the message that provides the To header.
    fn sibling(&self, method: UaMethod, to: &UaMessage) -> Bytes {
        let invite = &self.request;
        let draft = Draft::request(method, invite.uri()).line("Via", invite.get("via"));
        let draft = invite.all("route").fold(draft, |draft, route| draft.line("Route", route));
        let cseq = invite.cseq().0;
        draft.identify(invite.get("from"), to.get("to"), invite.call_id(), cseq, method).end(None)
    }
}

impl<T: Time> Call<T> {
    /// Sends the initial INVITE, or a copy of it.
    pub(super) fn invite(&mut self, cx: &mut Cx<'_, T>, plan: &CallerPlan, to: SocketAddr) {
        let path = cx.path;
        let user = self.user();
        let uri = format!("sip:{}@{}", plan.number, plan.to);
        let name = if path.flavor == Flavor::Plain { "" } else { "\"Alice, A.\" " };
        let from = format!("{name}<sip:{user}@{}>;tag={}", path.host, self.tag);
        let draft = path.request(UaMethod::Invite, &uri, &cx.ids.branch());
        let draft = path
            .record_route(draft)
            .identify(&from, &format!("<{uri}>"), &cx.entry.call_id, 1, UaMethod::Invite)
            .line("Contact", &format!("<{}>", path.contact(&user)));
        let draft = match path.flavor {
            Flavor::Plain => draft.line("Allow", "INVITE, ACK, BYE, CANCEL, OPTIONS"),
            Flavor::Rfc | Flavor::Proxied | Flavor::Sipp => draft.line("Supported", "100rel"),
        };
        let offer = (!plan.late_offer).then(|| self.sdp(path, true, &[]));
        let method = if self.clients.is_empty() { UaMethod::Invite } else { COPY };
        self.start(cx, method, to, &draft.line(MARKER, &plan.number).end(offer.as_deref()));
    }

    /// Sends the INVITE of a ringing or active call to another address, with a new branch.
    pub(super) fn duplicate(&mut self, cx: &mut Cx<'_, T>, to: SocketAddr) {
        let Role::Caller(plan) = &self.role else { return };
        let is_admitted = self.clients[0].state == State::Proceeding || self.is_confirmed;
        if to != plan.to && is_admitted && !cx.entry.over {
            self.invite(cx, &plan.clone(), to);
        }
    }

    /// Sends a request in the dialog and returns its transaction. `extend` adds headers.
    pub(super) fn request(
        &mut self,
        cx: &mut Cx<'_, T>,
        method: UaMethod,
        sdp: Option<&str>,
        extend: impl FnOnce(Draft) -> Draft,
    ) -> Option<usize> {
        let dialog = self.dialog.as_mut()?;
        dialog.local_cseq += 1;
        let request = dialog.request(method, dialog.local_cseq, &cx.ids.branch(), cx.path);
        let Some((to, draft)) = request else {
            cx.anomaly(Anomaly::Unanswered(method));
            return None;
        };
        Some(self.start(cx, method, to, &extend(draft).end(sdp)))
    }

    pub(super) fn send_planned(&mut self, cx: &mut Cx<'_, T>, planned: PlannedRequest) {
        let offer = planned.has_offer.then(|| self.sdp(cx.path, false, &[]));
        let body = offer.or_else(|| Some(format!("Signal={}\r\n", planned.digit?)));
        let marker =
            format!("{}-{}", cx.path.host.ip().to_string().replace('.', "-"), self.clients.len());
        let contact = format!("<{}>", cx.path.contact(&self.user()));
        let extend = |draft: Draft| match planned.method {
            UaMethod::Invite | UaMethod::Update | UaMethod::Refer => {
                draft.line("Contact", &contact).line(MARKER, &marker)
            }
            _ => draft.line(MARKER, &marker),
        };
        let extend = |draft: Draft| {
            planned
                .headers
                .iter()
                .fold(extend(draft), |draft, (name, value)| draft.line(name, value))
        };
        if let Some(index) = self.request(cx, planned.method, body.as_deref(), extend) {
            self.clients[index].planned = Some(planned);
            self.schedule(cx.now, planned.cancel, Step::Cancel(index));
        }
    }

    fn start(
        &mut self,
        cx: &mut Cx<'_, T>,
        method: UaMethod,
        to: SocketAddr,
        bytes: &Bytes,
    ) -> usize {
        let request = UaMessage::parse(bytes).expect("we build valid requests");
        cx.send(to, bytes, Kind::Request(method), false);
        let resend = match request.cseq().1 {
            UaMethod::Invite => UaResend::invite(cx.now),
            _ => UaResend::other(cx.now),
        };
        self.clients.push(Client {
            request,
            method,
            to,
            resend: Some(resend),
            ack: None,
            planned: None,
            state: State::Calling,
            is_canceled: false,
        });
        self.clients.len() - 1
    }

    /// Cancels an INVITE, or hangs up if the call has been answered.
    pub(super) fn cancel(&mut self, cx: &mut Cx<'_, T>, index: usize) {
        let client = &mut self.clients[index];
        if std::mem::replace(&mut client.is_canceled, true) {
            return;
        }
        if client.state == State::Proceeding {
            self.send_cancel(cx, index);
        } else if self.is_initial(index) && self.is_confirmed {
            self.hang_up(cx);
        }
    }

    fn send_cancel(&mut self, cx: &mut Cx<'_, T>, index: usize) {
        let invite = &self.clients[index];
        let to = invite.to;
        let cancel = invite.sibling(UaMethod::Cancel, &invite.request);
        self.start(cx, UaMethod::Cancel, to, &cancel);
    }

    /// Sends the ACK for a 2xx, unless it was sent before. It answers an offer in the 2xx.
    pub(super) fn acknowledge(&mut self, cx: &mut Cx<'_, T>, index: usize) {
        let client = &self.clients[index];
        let is_initial = self.is_initial(index);
        let (Some(200..=299), None, Some(dialog)) = (client.status(), &client.ack, &self.dialog)
        else {
            return;
        };
        let ack = dialog.request(UaMethod::Ack, client.request.cseq().0, &cx.ids.branch(), cx.path);
        let Some((to, draft)) = ack else { return cx.anomaly(Anomaly::Unanswered(UaMethod::Ack)) };
        let offer = self.media.remote.last().cloned().unwrap_or_default();
        let answer = (!client.request.has_sdp()).then(|| self.sdp(cx.path, is_initial, &offer));
        let ack = draft.end(answer.as_deref());
        self.media.agree(answer.unwrap_or_default().as_bytes(), &Bytes::new());
        cx.send(to, &ack, ACK, false);
        self.clients[index].ack = Some((to, ack));
        if is_initial {
            self.established(cx);
        }
    }

    pub(super) fn on_response(
        &mut self,
        cx: &mut Cx<'_, T>,
        response: &UaMessage,
        status: u16,
        from: SocketAddr,
    ) {
        let kind = Kind::of(response);
        let is_its = |client: &Client<T>| {
            client.request.branch() == response.branch() && client.request.cseq() == response.cseq()
        };
        let Some(index) = self.clients.iter().position(is_its) else {
            cx.record_received(kind, false);
            return cx.anomaly(Anomaly::Unexpected(kind));
        };
        let client = &mut self.clients[index];
        if client.method == COPY {
            let kind = Kind::Response(status, COPY);
            cx.record_received(kind, client.resend.take().is_none());
            if status != 482 {
                return cx.anomaly(Anomaly::Unexpected(kind));
            }
            let ack = client.sibling(UaMethod::Ack, response);
            return cx.send(from, &ack, Kind::Request(COPY), true);
        }
        if from != client.to {
            cx.anomaly(Anomaly::WrongSource(kind));
        }
        if self.is_initial(index) && status > 100 {
            let tag = response.tag("to").unwrap_or_default();
            // A node that does not know the call may generate a failure response with its own tag.
            if self.peer_tag.get_or_insert_with(|| tag.to_owned()) != tag && status < 300 {
                cx.anomaly(Anomaly::TagChanged);
            }
        }
        if status < 200 {
            self.on_provisional(cx, index, response, status);
        } else if self.clients[index].is_pending() {
            self.on_final(cx, index, response, status);
        } else {
            self.on_final_again(cx, index, response, status);
        }
    }

    fn on_provisional(
        &mut self,
        cx: &mut Cx<'_, T>,
        index: usize,
        response: &UaMessage,
        status: u16,
    ) {
        let kind = Kind::of(response);
        let is_repeat = cx.entry.received(kind).is_some();
        cx.record_received(kind, is_repeat);
        if status == 183 && !response.has_sdp() {
            cx.anomaly(Anomaly::NoSdp(kind));
        }
        let client = &mut self.clients[index];
        if client.method != UaMethod::Invite {
            return client.resend.iter_mut().for_each(|resend| resend.slow_down(cx.now));
        }
        if !client.is_pending() {
            return;
        }
        client.resend = None;
        let before = std::mem::replace(&mut client.state, State::Proceeding);
        if before == State::Calling && client.is_canceled {
            self.send_cancel(cx, index);
        }
        let (Role::Caller(plan), 0) = (&self.role, index) else { return };
        if status >= plan.cancel_from {
            self.schedule(cx.now, plan.cancel, Step::Cancel(0));
        }
        let Ok(rseq) = response.get("rseq").parse::<u32>() else { return };
        if response.get("require") != "100rel" {
            cx.anomaly(Anomaly::Unexpected(kind));
        }
        if rseq == self.rseq + 1 {
            self.rseq = rseq;
            self.open_dialog(cx, response);
            let rack = format!("{rseq} {}", response.get("cseq"));
            self.request(cx, UaMethod::Prack, None, |draft| draft.line("RAck", &rack));
        }
    }

    fn on_final(&mut self, cx: &mut Cx<'_, T>, index: usize, response: &UaMessage, status: u16) {
        let kind = Kind::of(response);
        let is_initial = self.is_initial(index);
        cx.record_received(kind, false);
        self.agenda.retain(|(_, step)| ![Step::Cancel(index), Step::GiveUp(index)].contains(step));
        let client = &mut self.clients[index];
        client.resend = None;
        client.state = State::Completed(status, response.raw.clone());
        let method = client.method;
        let planned = client.planned;
        if status < 300 && matches!(method, UaMethod::Invite | UaMethod::Update) {
            self.media.agree(&client.request.body, &response.body);
            cx.entry.remote_audio = self.media.remote_audio();
        }
        if status == 481 {
            cx.anomaly(Anomaly::DoesNotExist(method));
        } else if status >= 300 && !is_initial && planned.is_none() {
            cx.anomaly(Anomaly::Unexpected(kind));
        }
        match (method, status) {
            (UaMethod::Invite, 200..=299) => self.on_accepted(cx, index, response),
            (UaMethod::Invite, _) => {
                let ack = client.sibling(UaMethod::Ack, response);
                cx.send(client.to, &ack, ACK, false);
                client.ack = Some((client.to, ack));
                cx.entry.over |= is_initial;
            }
            (UaMethod::Bye, _) => cx.entry.over = true,
            (UaMethod::Cancel, _) => {
                if let Some(invite) = self.pending_invite(response.branch()) {
                    self.agenda.push((cx.now + GIVE_UP, Step::GiveUp(invite)));
                }
            }
            _ => {}
        }
        if let Some(planned) = planned.filter(|_| status == 491 && !self.has_ended()) {
            // The owner of the Call-ID waits longer (RFC 3261 section 14.1).
            let wait = When::ms(if self.is_caller() { 2_500 } else { 700 });
            self.schedule(cx.now, wait, Step::Send(planned));
        }
    }

    /// Handles the first 2xx to an INVITE.
    fn on_accepted(&mut self, cx: &mut Cx<'_, T>, index: usize, response: &UaMessage) {
        if !response.has_sdp() {
            cx.anomaly(Anomaly::NoSdp(Kind::of(response)));
        }
        let (Role::Caller(plan), 0) = (&self.role, index) else {
            self.dialog.iter_mut().for_each(|dialog| dialog.refresh_target(response, cx.path));
            return self.acknowledge(cx, index);
        };
        let ack = plan.ack;
        let duplicate_to = plan.duplicate_to;
        self.is_confirmed = true;
        self.open_dialog(cx, response);
        if let Some(to) = duplicate_to {
            self.duplicate(cx, to);
        }
        let crossed_cancel = self.clients[0].is_canceled;
        if crossed_cancel || ack == When::AT_ONCE {
            self.acknowledge(cx, 0);
        } else {
            self.schedule(cx.now, ack, Step::Ack);
        }
        if crossed_cancel {
            self.hang_up(cx);
        }
    }

    /// Creates the caller's dialog, continuing the CSeq numbers of an early one.
    fn open_dialog(&mut self, cx: &Cx<'_, T>, response: &UaMessage) {
        let Role::Caller(plan) = &self.role else { return };
        let mut dialog = UaDialog::of_caller(response, cx.path, plan.in_dialog_to);
        if cx.path.flavor == Flavor::Sipp {
            dialog.pin(self.clients[0].request.uri(), plan.to);
        }
        if let Some(early) = &self.dialog {
            dialog.local_cseq = early.local_cseq;
        }
        self.dialog = Some(dialog);
    }

    /// Handles a final response in a transaction that has completed or timed out.
    fn on_final_again(&self, cx: &mut Cx<'_, T>, index: usize, response: &UaMessage, status: u16) {
        let kind = Kind::of(response);
        let client = &self.clients[index];
        if matches!(client.method, UaMethod::Bye | UaMethod::Cancel) {
            return cx.record_received(kind, true);
        }
        match &client.state {
            State::Completed(first, bytes) if (*first < 300) == (status < 300) => {
                cx.record_received(kind, true);
                // A 491 may be generated by one owner and relayed by the next.
                if *bytes != response.raw && (*first, status) != (491, 491) {
                    cx.anomaly(Anomaly::Altered(kind));
                }
                client.ack.iter().for_each(|(to, ack)| cx.send(*to, ack, ACK, true));
            }
            _ => {
                cx.record_received(kind, false);
                cx.anomaly(Anomaly::Unexpected(kind));
            }
        }
    }

    pub(super) fn tick_client(&mut self, cx: &mut Cx<'_, T>, index: usize) {
        let Some(resend) = &mut self.clients[index].resend else { return };
        let due = resend.due(cx.now);
        let has_ended = self.has_ended();
        let client = &mut self.clients[index];
        match due {
            Due::Nothing => {}
            // The switch forgets a call some time after its end.
            _ if has_ended && (client.method == COPY || client.planned.is_some()) => {
                client.resend = None;
            }
            Due::Again => {
                cx.send(client.to, &client.request.raw, Kind::Request(client.method), true)
            }
            Due::GaveUp => self.give_up(cx, index),
        }
    }

    pub(super) fn give_up(&mut self, cx: &mut Cx<'_, T>, index: usize) {
        let client = &self.clients[index];
        cx.anomaly(Anomaly::Unanswered(client.method));
        // An INVITE times out together with its CANCEL.
        let method = client.method;
        let invite = self.pending_invite(client.request.branch());
        cx.entry.over |= invite.is_some_and(|invite| self.is_initial(invite));
        invite.into_iter().chain([index]).for_each(|index| self.clients[index].abandon());
        if method == UaMethod::Bye {
            self.forget(cx);
        }
    }

    fn pending_invite(&self, branch: &str) -> Option<usize> {
        let is_invite =
            |client: &Client<T>| client.method == UaMethod::Invite && client.is_pending();
        self.clients
            .iter()
            .position(|client| is_invite(client) && client.request.branch() == branch)
    }

    const fn is_initial(&self, index: usize) -> bool {
        self.is_caller() && index == 0
    }
}
