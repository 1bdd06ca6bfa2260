//! The requests that a peer receives: server transactions (RFC 3261 section 17.2, RFC 6026), 2xx
//! retransmission (section 13.3.1.4), CANCEL (section 9.2) and reliable provisional responses.

use std::net::SocketAddr;

use bytes::Bytes;

use super::call::{Call, Cx, Role, Step};
use crate::MARKER;
use crate::dialog::{Flavor, UaDialog};
use crate::ledger::{Anomaly, Kind};
use crate::message::{Draft, UaMessage, UaMethod};
use crate::plan::{CalleeScript, Last, When};
use crate::resend::{Due, Time, UaResend};

/// The RSeq of a reliable provisional response.
const RSEQ: &str = "7";
const CHALLENGE: &[(&str, &str)] =
    &[("WWW-Authenticate", r#"Digest realm="carrier", nonce="n1", algorithm=MD5, qop="auth""#)];

/// A server transaction.
#[derive(Debug)]
pub(super) struct Server<T> {
    pub(super) request: UaMessage,
    pub(super) reply_to: SocketAddr,
    /// The last response and its status.
    pub(super) response: Option<(u16, Bytes)>,
    pub(super) resend: Option<UaResend<T>>,
    pub(super) is_acked: bool,
}

impl<T: Time> Server<T> {
    fn new(request: UaMessage, from: SocketAddr) -> Self {
        let reply_to = request.reply_address(from);
        Self { request, reply_to, response: None, resend: None, is_acked: false }
    }

    /// Returns the status of the final response.
    pub(super) fn status(&self) -> Option<u16> {
        self.response.as_ref().map(|(status, _)| *status).filter(|status| *status >= 200)
    }

    pub(super) fn is_accepted_bye(&self) -> bool {
        self.request.cseq().1 == UaMethod::Bye && self.status() == Some(200)
    }

    fn is(&self, method: UaMethod, branch: &str) -> bool {
        self.request.cseq().1 == method && self.request.branch() == branch
    }

    fn send(&self, cx: &mut Cx<'_, T>, repeat: bool) {
        if let Some((status, bytes)) = &self.response {
            cx.send(self.reply_to, bytes, Kind::Response(*status, self.request.cseq().1), repeat);
        }
    }
}

impl<T: Time> Call<T> {
    /// Handles the INVITE that creates the call.
    pub(super) fn on_invite(&mut self, cx: &mut Cx<'_, T>, invite: UaMessage, from: SocketAddr) {
        let Role::Callee(script) = &mut self.role else { return };
        cx.record_received(Kind::of(&invite), false);
        if script.challenges && invite.header("authorization").is_none() {
            *script =
                CalleeScript { trying: false, headers: CHALLENGE, ..CalleeScript::reject(401) };
        }
        let script = *script;
        let mut dialog = UaDialog::of_callee(&invite, &self.tag);
        if cx.path.flavor == Flavor::Sipp {
            dialog.pin(&format!("sip:service@{from}"), from);
        }
        self.dialog = Some(dialog);
        self.servers.push(Server::new(invite, from));
        if script.trying {
            self.respond(cx, 0, 100);
        }
        match script.ring {
            Some(when) => self.schedule(cx.now, when, Step::Ring),
            None => self.schedule(cx.now, script.last.when(), Step::Answer),
        }
        self.tick(cx);
    }

    pub(super) fn ring(&mut self, cx: &mut Cx<'_, T>) {
        let Role::Callee(script) = self.role else { return };
        if self.servers[0].status().is_none() && !cx.entry.rang() {
            self.respond(cx, 0, if script.early_media { 183 } else { 180 });
            self.schedule(cx.now, script.last.when(), Step::Answer);
        }
    }

    /// Sends the scripted final response, but not before a pending PRACK (RFC 3262 section 3).
    pub(super) fn answer(&mut self, cx: &mut Cx<'_, T>) {
        let Role::Callee(script) = self.role else { return };
        match (self.servers[0].status(), &self.servers[0].resend, script.last) {
            (Some(_), _, _) => {}
            (None, Some(_), _) => self.schedule(cx.now, When::ms(100), Step::Answer),
            (None, None, Last::Answer(_)) => self.respond(cx, 0, 200),
            (None, None, Last::Reject(status, _)) => self.respond(cx, 0, status),
        }
    }

    /// Sends a response, unless the transaction has its final one.
    pub(super) fn respond(&mut self, cx: &mut Cx<'_, T>, index: usize, status: u16) {
        if self.servers[index].status().is_some() {
            return;
        }
        let request = &self.servers[index].request;
        let path = cx.path;
        let is_invite = request.cseq().1 == UaMethod::Invite;
        let tag = (status > 100).then_some(self.tag.as_str());
        let mut draft = path.product(Draft::response(request, status, tag), "Server");
        // Some stacks put their Contact in failures, too. The switch must not relay it.
        let has_contact =
            (101..300).contains(&status) || (status >= 400 && path.flavor != Flavor::Plain);
        if has_contact && (is_invite || request.cseq().1 == UaMethod::Update) {
            draft = draft.line("Contact", &format!("<{}>", path.contact(&self.user())));
        }
        let mut has_sdp = (200..300).contains(&status) && (is_invite || request.has_sdp());
        let mut is_retransmitted = is_invite && status >= 200;
        let is_initial = !self.is_caller() && index == 0;
        if let (Role::Callee(script), true) = (&self.role, is_initial) {
            if (101..300).contains(&status) {
                let routes = request.all("record-route");
                draft = routes.fold(path.record_route(draft), |draft, route| {
                    draft.line("Record-Route", route)
                });
            }
            if status >= 200 && status != 487 {
                draft = script
                    .headers
                    .iter()
                    .fold(draft, |draft, (name, value)| draft.line(name, value));
            } else if status == 183 && script.is_reliable {
                draft = draft.line("Require", "100rel").line("RSeq", RSEQ);
                is_retransmitted = true;
            }
            has_sdp |= status == 183;
            self.is_confirmed = (200..300).contains(&status);
        }
        let offer = self.servers[index].request.body.clone();
        let sdp = has_sdp.then(|| self.sdp(path, is_initial, &offer));
        let server = &mut self.servers[index];
        if (200..300).contains(&status)
            && (is_invite || server.request.cseq().1 == UaMethod::Update)
        {
            self.media.agree(sdp.as_deref().unwrap_or_default().as_bytes(), &server.request.body);
            cx.entry.remote_audio = self.media.remote_audio();
        }
        server.response = Some((status, draft.end(sdp.as_deref())));
        server.resend = is_retransmitted.then(|| UaResend::other(cx.now));
        server.send(cx, false);
    }

    /// Handles any request but the INVITE that creates the call. It arrived at `at`.
    pub(super) fn on_request(
        &mut self,
        cx: &mut Cx<'_, T>,
        request: UaMessage,
        from: SocketAddr,
        at: SocketAddr,
    ) {
        let kind = Kind::of(&request);
        let method = request.cseq().1;
        if method == UaMethod::Ack {
            return self.on_ack(cx, &request, at);
        }
        if let Some(server) = self.servers.iter().find(|server| server.is(method, request.branch()))
        {
            cx.record_received(kind, true);
            if server.request.raw != request.raw {
                cx.anomaly(Anomaly::Altered(kind));
            }
            // RFC 6026 section 7.1 absorbs an INVITE after the 2xx. Older stacks resend the 2xx.
            let is_accepted =
                method == UaMethod::Invite && server.status().is_some_and(|status| status < 300);
            if !is_accepted || cx.path.flavor != Flavor::Plain {
                server.send(cx, true);
            }
            return;
        }
        cx.record_received(kind, false);
        let rejection = self.validate(cx, &request, at);
        self.servers.push(Server::new(request, from));
        let index = self.servers.len() - 1;
        match (rejection, method) {
            (Some(status), _) => self.respond(cx, index, status),
            (None, UaMethod::Cancel) => self.on_cancel(cx, index),
            (None, _) => self.on_in_dialog(cx, index),
        }
    }

    /// Validates a new request (RFC 3261 section 12.2.2). Returns a status if it gets no further.
    fn validate(&mut self, cx: &mut Cx<'_, T>, request: &UaMessage, at: SocketAddr) -> Option<u16> {
        let kind = Kind::of(request);
        let (number, method) = request.cseq();
        let dialog =
            self.dialog.as_mut().filter(|_| self.is_confirmed || method == UaMethod::Prack);
        let dialog = match (method, dialog) {
            (UaMethod::Cancel, _) => return None,
            (UaMethod::Options, _) if self.is_forgotten => return Some(481),
            (UaMethod::Options, None) => return Some(200),
            (UaMethod::Bye, _) if self.servers.iter().any(Server::is_accepted_bye) => {
                cx.anomaly(Anomaly::SecondBye);
                return Some(481);
            }
            (_, None) => {
                cx.anomaly(Anomaly::Unexpected(kind));
                return Some(481);
            }
            (_, Some(dialog)) => dialog,
        };
        if number <= dialog.remote_cseq {
            // The network may reorder a keepalive and a relayed request. The 500 still shows the
            // switch that the dialog exists.
            let is_reused = self.servers.iter().any(|server| server.request.cseq().0 == number);
            if is_reused || !request.is_keepalive() {
                cx.anomaly(Anomaly::CSeqBackwards);
            }
            return Some(500);
        }
        dialog.remote_cseq = number;
        if !dialog.is_addressed_by(request, at, cx.path) {
            cx.anomaly(Anomaly::Misaddressed(kind));
        }
        None
    }

    fn on_in_dialog(&mut self, cx: &mut Cx<'_, T>, index: usize) {
        let request = &self.servers[index].request;
        let kind = Kind::of(request);
        let method = request.cseq().1;
        let is_relayed = request.header(MARKER).is_some();
        let is_glare =
            self.clients.iter().any(|client| client.method == method && client.is_pending());
        let (status, wait_ms) = match (method, self.in_dialog()) {
            (UaMethod::Bye, _) => {
                self.agenda.retain(|(_, step)| matches!(step, Step::Ack));
                cx.entry.over = true;
                (200, 0)
            }
            (UaMethod::Prack, _) if !self.is_caller() => {
                if request.get("rack") != format!("{RSEQ} {}", self.servers[0].request.get("cseq"))
                {
                    cx.anomaly(Anomaly::Unexpected(kind));
                }
                if self.servers[0].status().is_none() {
                    self.servers[0].resend = None;
                }
                (200, 0)
            }
            (UaMethod::Options, None) => (200, 0),
            (_, None) => {
                cx.anomaly(Anomaly::Unexpected(kind));
                (if method == UaMethod::Invite { 488 } else { 501 }, 0)
            }
            // A dialog cannot be modified after its BYE (RFC 5407 section 3.2.2).
            (UaMethod::Invite, Some(_))
                if self.has_ended() && (cx.path.flavor == Flavor::Plain || !is_relayed) =>
            {
                (481, 0)
            }
            (UaMethod::Invite, Some(_)) if is_glare => (491, 0),
            (UaMethod::Invite | UaMethod::Update, Some(plan)) => {
                let dialog = self.dialog.iter_mut().filter(|_| plan.status < 300);
                dialog.for_each(|dialog| dialog.refresh_target(request, cx.path));
                (plan.status, plan.wait_ms)
            }
            (_, Some(plan)) => (200, plan.wait_ms),
        };
        if wait_ms == 0 {
            return self.respond(cx, index, status);
        }
        self.schedule(cx.now, When::ms(wait_ms), Step::Respond(index, status));
        if method == UaMethod::Invite {
            self.respond(cx, index, 180);
        }
    }

    fn on_cancel(&mut self, cx: &mut Cx<'_, T>, index: usize) {
        let branch = self.servers[index].request.branch();
        let Some(invite) =
            self.servers.iter().position(|server| server.is(UaMethod::Invite, branch))
        else {
            cx.anomaly(Anomaly::Unexpected(Kind::Request(UaMethod::Cancel)));
            return self.respond(cx, index, 481);
        };
        self.respond(cx, index, 200);
        if !matches!((&self.role, invite), (Role::Callee(script), 0) if script.ignores_cancel) {
            self.agenda.retain(
                |(_, step)| !matches!(step, Step::Respond(request, _) if *request == invite),
            );
            self.respond(cx, invite, 487);
        }
    }

    fn on_ack(&mut self, cx: &mut Cx<'_, T>, ack: &UaMessage, at: SocketAddr) {
        let kind = Kind::of(ack);
        let has_ended = self.has_ended();
        let is_its = |server: &Server<T>| server.request.cseq() == (ack.cseq().0, UaMethod::Invite);
        let index = self.servers.iter().position(is_its);
        let Some((index, status)) =
            index.and_then(|index| Some((index, self.servers[index].status()?)))
        else {
            cx.record_received(kind, false);
            return cx.anomaly(Anomaly::Unexpected(kind));
        };
        let is_initial = !self.is_caller() && index == 0;
        let server = &mut self.servers[index];
        let is_repeat = std::mem::replace(&mut server.is_acked, true);
        server.resend = None;
        cx.record_received(kind, is_repeat);
        // Only the ACK for a failure belongs to the INVITE's transaction.
        let is_addressed =
            self.dialog.as_ref().is_some_and(|dialog| dialog.is_addressed_by(ack, at, cx.path));
        let is_in_transaction = ack.branch() == server.request.branch();
        if is_in_transaction != (status >= 300) || (status < 300 && !is_addressed) {
            cx.anomaly(Anomaly::Misaddressed(kind));
        }
        if is_repeat {
            return;
        }
        self.media.agree(&[], &ack.body);
        cx.entry.remote_audio = self.media.remote_audio();
        // The ACK carries SDP exactly if the offer was in the 2xx, unless the call is over anyway.
        match (status < 300 && !server.request.has_sdp(), ack.has_sdp()) {
            (true, false) if !has_ended => cx.anomaly(Anomaly::NoSdp(kind)),
            (false, true) => cx.anomaly(Anomaly::Unexpected(kind)),
            _ => {}
        }
        if is_initial && status < 300 {
            self.established(cx);
        }
        cx.entry.over |= is_initial && status >= 300;
    }

    pub(super) fn tick_server(&mut self, cx: &mut Cx<'_, T>, index: usize) {
        let Some(resend) = &mut self.servers[index].resend else { return };
        let due = resend.due(cx.now);
        let has_ended = self.has_ended();
        let is_initial = !self.is_caller() && index == 0;
        let server = &mut self.servers[index];
        let is_accepted = server.status().is_some_and(|status| status < 300);
        // A BYE stops neither Timer G nor the retransmission of a 2xx (RFC 3261 sections 17.2.1 and
        // 13.3.1.4), but not every stack observes that.
        let outlives_dialog =
            cx.path.flavor.is_strict() || (cx.path.flavor == Flavor::Sipp && !is_accepted);
        match due {
            Due::Nothing => {}
            _ if has_ended && !outlives_dialog => server.resend = None,
            Due::Again => server.send(cx, true),
            Due::GaveUp => {
                server.resend = None;
                if is_accepted {
                    cx.anomaly(Anomaly::NoAck);
                    self.hang_up(cx);
                } else if server.status().is_some() {
                    cx.anomaly(Anomaly::FailureNotAcked);
                    cx.entry.over |= is_initial;
                } else {
                    cx.anomaly(Anomaly::Unanswered(UaMethod::Prack));
                }
            }
        }
    }
}
