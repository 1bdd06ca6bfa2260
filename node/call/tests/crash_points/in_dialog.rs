//! In-dialog requests that a peer sends, and its responses to those that it receives.
//!
//! Each request is processed once. A retransmission must be byte-identical and gets the same
//! response. A new request must have a higher CSeq than all earlier ones.

use std::net::SocketAddr;

use super::dialog::{Path, PeerDialog};
use super::retransmit::{MessageKind, PeerOutput, Retransmitter, SentDatagram};
use super::text::{self, Text};

/// A request that a peer is scripted to send.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PlannedRequest {
    /// Delay after the peer sees the call as answered.
    pub(crate) after_ms: u64,
    pub(crate) method: &'static str,
    pub(crate) body: Body,
    /// Delay from the re-INVITE to its CANCEL.
    pub(crate) cancel_after_ms: Option<u64>,
}

/// The body of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Body {
    /// No body. For a re-INVITE, the other side makes the offer.
    Bare,
    /// An SDP offer.
    Offer,
}

/// How a peer responds to in-dialog requests.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ResponsePlan {
    pub(crate) status: u16,
    /// Delay before the final response. A delayed re-INVITE gets 180 immediately.
    pub(crate) wait_ms: u64,
}

pub(crate) const ACCEPTS: ResponsePlan = ResponsePlan { status: 200, wait_ms: 0 };

/// The result of all in-dialog requests.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct InDialogOutcome {
    /// Method and final status of each request sent, in order.
    pub(crate) sent: Vec<(String, Option<u16>)>,
    /// Method and body of each request received and, for a re-INVITE, whether its response was
    /// acknowledged.
    pub(crate) received: Vec<(String, String, bool)>,
}

#[derive(Debug)]
struct SentRequest {
    planned: PlannedRequest,
    branch: String,
    cseq: u32,
    status: Option<u16>,
    /// The re-INVITE, once it has received a provisional response.
    proceeding: Option<SentDatagram>,
    cancel_at: Option<u64>,
}

#[derive(Debug)]
struct ReceivedRequest {
    request: Text,
    bytes: String,
    peer: SocketAddr,
    answer: Option<String>,
    answer_at: Option<u64>,
    acked: bool,
}

/// Returns whether the request is a keepalive or refresh, which only the switch sends.
fn is_keepalive(request: &Text) -> bool {
    match request.method() {
        "OPTIONS" => true,
        "UPDATE" => !request.has_sdp(),
        _ => false,
    }
}

/// Returns whether to send the BYE now. The BYE waits until the dialog has been idle for 500 ms, so
/// that it cannot overtake an ACK.
pub(crate) fn hang_up_now(
    in_dialog: &InDialog,
    now: u64,
    hang_up_at: &mut Option<u64>,
    was_busy: &mut bool,
) -> bool {
    if hang_up_at.is_none_or(|at| at > now) {
        return false;
    }
    let is_busy = !in_dialog.is_idle();
    *hang_up_at = (is_busy || *was_busy).then_some(now + 500);
    *was_busy = is_busy;
    hang_up_at.is_none()
}

/// The in-dialog transactions of one peer.
#[derive(Debug)]
pub(crate) struct InDialog {
    who: String,
    /// The peer's name in SDP bodies and branches.
    name: String,
    response_plan: ResponsePlan,
    due: Vec<(u64, PlannedRequest)>,
    sent: Vec<SentRequest>,
    received: Vec<ReceivedRequest>,
    retransmit: Retransmitter,
    highest: u32,
    bare_ack: bool,
    overtaken: bool,
}

impl InDialog {
    pub(crate) fn new(who: &str, name: &str, response_plan: ResponsePlan) -> Self {
        Self {
            who: who.to_owned(),
            name: name.to_owned(),
            response_plan,
            due: Vec::new(),
            sent: Vec::new(),
            received: Vec::new(),
            retransmit: Retransmitter::default(),
            highest: 0,
            bare_ack: false,
            overtaken: false,
        }
    }

    /// Schedules the requests in `plan`, relative to `now`.
    pub(crate) fn start(&mut self, now: u64, plan: &[PlannedRequest]) {
        self.due.extend(plan.iter().map(|planned| (now + planned.after_ms, *planned)));
    }

    /// Stops all in-dialog activity because the call has ended.
    pub(crate) fn stop(&mut self) {
        self.due.clear();
        // Pending requests no longer need a response.
        for sent in &mut self.sent {
            sent.status.get_or_insert(0);
        }
        for received in &mut self.received {
            received.answer_at = None;
        }
        self.retransmit = Retransmitter::default();
    }

    /// Returns whether no request is scheduled or pending.
    pub(crate) fn is_idle(&self) -> bool {
        self.due.is_empty()
            && self.retransmit.is_empty()
            && self.sent.iter().all(|sent| sent.status.is_some())
            && self.received.iter().all(|received| received.answer_at.is_none())
    }

    pub(crate) fn next(&self) -> Option<u64> {
        let due = self.next_planned().map(|index| self.due[index].0).into_iter();
        let answers = self.received.iter().filter_map(|received| received.answer_at);
        let cancels = self.sent.iter().filter_map(|sent| sent.cancel_at);
        due.chain(answers).chain(cancels).chain(self.retransmit.next()).min()
    }

    pub(crate) fn outcome(&self) -> InDialogOutcome {
        let sent = self.sent.iter().filter(|sent| sent.status != Some(491));
        let received = self.received.iter().filter(|received| {
            // The number of keepalives depends on takeovers, so they are not compared.
            !is_keepalive(&received.request)
                && !received.answer.as_deref().is_some_and(|answer| answer.contains("491 Text"))
        });
        InDialogOutcome {
            sent: sent.map(|sent| (sent.planned.method.to_owned(), sent.status)).collect(),
            received: received
                .map(|received| {
                    let acked = received.acked || received.request.method() != "INVITE";
                    (received.request.method().to_owned(), received.request.body.clone(), acked)
                })
                .collect(),
        }
    }

    /// Returns whether the ACK for a re-INVITE with a late offer arrived without SDP.
    pub(crate) fn bare_ack(&self) -> bool {
        self.bare_ack
    }

    /// Returns whether a request originated by the switch arrived after one with a higher CSeq.
    pub(crate) fn overtaken(&self) -> bool {
        self.overtaken
    }

    pub(crate) fn tick(
        &mut self,
        now: u64,
        dialog: &mut PeerDialog,
        path: &Path,
        out: &mut PeerOutput,
    ) {
        for what in self.retransmit.tick(now, out) {
            out.flag(&self.who, format!("{what:?} timed out"));
        }
        // Send one request at a time, as user agents do.
        while let Some(index) = self.next_planned().filter(|index| self.due[*index].0 <= now) {
            let (_, planned) = self.due.remove(index);
            self.send(now, planned, dialog, path, out);
        }
        for index in 0..self.sent.len() {
            self.cancel(now, index, out);
        }
        for index in 0..self.received.len() {
            if self.received[index].answer_at.is_some_and(|at| at <= now) {
                self.received[index].answer_at = None;
                self.answer(now, index, path, out);
            }
        }
    }

    /// Returns the index of the next request to send, or `None` while one is pending.
    fn next_planned(&self) -> Option<usize> {
        if self.sent.iter().any(|sent| sent.status.is_none()) {
            return None;
        }
        (0..self.due.len()).min_by_key(|index| self.due[*index].0)
    }

    fn send(
        &mut self,
        now: u64,
        planned: PlannedRequest,
        dialog: &mut PeerDialog,
        path: &Path,
        out: &mut PeerOutput,
    ) {
        let number = self.sent.len();
        let branch = format!("z9hG4bK{}-req{number}", self.name);
        let offer = self.sdp(planned.method, "offer");
        let sdp = (planned.body == Body::Offer).then_some(offer.as_str());
        let request = dialog.request(planned.method, &branch, sdp, path);
        let cseq = dialog.local_cseq();
        let cancel_at = planned.cancel_after_ms.map(|wait_ms| now + wait_ms);
        self.sent.push(SentRequest {
            planned,
            branch,
            cseq,
            status: None,
            proceeding: None,
            cancel_at,
        });
        let what = match planned.method {
            "INVITE" => MessageKind::Reinvite(number),
            _ => MessageKind::PlannedRequest(number),
        };
        self.retransmit.start(now, what, request, out);
    }

    fn sdp(&self, method: &str, what: &str) -> String {
        format!("v=0\r\no={} {method} {what} IN IP4 10.9.0.1\r\ns=-\r\n", self.name)
    }

    fn cancel(&mut self, now: u64, index: usize, out: &mut PeerOutput) {
        let Some(sent) = self.sent.get_mut(index) else { return };
        if sent.cancel_at.is_none_or(|at| at > now) {
            return;
        }
        sent.cancel_at = None;
        if sent.status.is_some() {
            return;
        }
        let Some(invite) = sent.proceeding.clone() else {
            // A CANCEL must wait for a provisional response (RFC 3261 section 9.1).
            sent.cancel_at = Some(now + 200);
            return;
        };
        let text =
            invite.text.replacen("INVITE ", "CANCEL ", 1).replace(" INVITE\r\n", " CANCEL\r\n");
        let (head, _) = text.split_once("\r\n\r\n").unwrap_or((&text, ""));
        let lines = head.split("\r\n").filter(|line| !line.starts_with("Content-"));
        let text =
            format!("{}\r\nContent-Length: 0\r\n\r\n", lines.collect::<Vec<_>>().join("\r\n"));
        self.retransmit.start(
            now,
            MessageKind::CancelReinvite(index),
            SentDatagram { text, ..invite },
            out,
        );
    }

    /// Handles a response to an in-dialog request.
    pub(crate) fn on_response(
        &mut self,
        now: u64,
        status: u16,
        answer: &Text,
        dialog: &mut PeerDialog,
        path: &Path,
        out: &mut PeerOutput,
    ) {
        let who = self.who.clone();
        let found = self.sent.iter().position(|sent| sent.branch == answer.branch());
        let Some(index) = found else {
            out.flag(&who, format!("unmatched response: {}", answer.brief()));
            return;
        };
        if answer.method() == "CANCEL" {
            self.retransmit.stop(MessageKind::CancelReinvite(index));
            return;
        }
        let Some(sent) = self.sent.get_mut(index) else { return };
        if answer.cseq() != (sent.cseq, sent.planned.method) {
            out.flag(&who, format!("a response with the wrong CSeq: {}", answer.brief()));
        }
        if status < 200 {
            if let Some(invite) = self.retransmit.of(MessageKind::Reinvite(index)) {
                // Keep the request in order to build its CANCEL.
                sent.proceeding = Some(invite);
            }
            self.retransmit.stop(MessageKind::Reinvite(index));
            return;
        }
        self.retransmit.stop(MessageKind::Reinvite(index));
        self.retransmit.stop(MessageKind::PlannedRequest(index));
        if sent.status.is_some_and(|before| before != status) {
            out.flag(&who, format!("a second final response: {}", answer.brief()));
        }
        let first = sent.status.replace(status).is_none();
        if sent.planned.method == "INVITE" {
            let branch =
                if status < 300 { format!("{}-ack", sent.branch) } else { sent.branch.clone() };
            let (bare, cseq) = (sent.planned.body == Body::Bare, sent.cseq);
            if status < 300 && !answer.has_sdp() {
                out.flag(&who, "a 2xx to a re-INVITE without SDP");
            }
            let sdp = self.sdp("ACK", "answer");
            let sdp = (bare && status < 300).then_some(sdp.as_str());
            out.sends.push(dialog.ack_of(cseq, &branch, sdp, path));
        }
        if first && status == 491 {
            // The owner of the Call-ID waits longer (RFC 3261 section 14.1).
            let wait_ms = if self.name == "alice" { 2_500 } else { 700 };
            let planned = self.sent[index].planned;
            self.due.push((now + wait_ms, planned));
        }
    }

    /// Handles an in-dialog request other than BYE.
    pub(crate) fn on_request(
        &mut self,
        now: u64,
        (from, at): (SocketAddr, SocketAddr),
        request: &Text,
        bytes: &str,
        (dialog, path): (&mut PeerDialog, &Path),
        out: &mut PeerOutput,
    ) {
        let who = self.who.clone();
        if request.method() == "ACK" {
            self.on_ack(request, out);
            return;
        }
        if request.method() == "CANCEL" {
            self.on_cancel(now, from, request, path, out);
            return;
        }
        let mut received = self.received.iter();
        if let Some(index) =
            received.position(|received| received.request.branch() == request.branch())
        {
            if self.received[index].bytes != bytes {
                out.flag(&who, format!("not retransmitted byte for byte: {}", request.brief()));
            }
            if let Some(answer) = &self.received[index].answer {
                out.sends.push(SentDatagram {
                    from: path.source(),
                    to: from,
                    text: answer.clone(),
                });
            }
            return;
        }
        if self.is_overtaken(request, dialog) {
            self.overtaken = true;
            let text = text::respond(request, 500, "", &[], None);
            out.sends.push(SentDatagram { from: path.source(), to: from, text: text.clone() });
            self.received.push(ReceivedRequest {
                request: request.clone(),
                bytes: bytes.to_owned(),
                peer: from,
                answer: Some(text),
                answer_at: None,
                acked: false,
            });
            return;
        }
        if request.cseq().0 <= self.highest {
            out.flag(&who, format!("reused CSeq: {}", request.brief()));
        }
        self.highest = self.highest.max(request.cseq().0);
        if let Some(violation) = dialog.check_request(at, request, path) {
            out.flag(&who, violation);
        }
        self.received.push(ReceivedRequest {
            request: request.clone(),
            bytes: bytes.to_owned(),
            peer: from,
            answer: None,
            answer_at: Some(now + self.response_plan.wait_ms),
            acked: false,
        });
        let index = self.received.len() - 1;
        if request.method() == "INVITE" && self.pending_invite() {
            self.received[index].answer_at = None;
            self.respond_with(now, index, 491, path, out);
        } else if self.response_plan.wait_ms == 0 {
            self.received[index].answer_at = None;
            self.answer(now, index, path, out);
        } else if request.method() == "INVITE" {
            let text = text::respond(request, 180, "", &[], None);
            self.received[index].answer = Some(text.clone());
            out.sends.push(SentDatagram { from: path.source(), to: from, text });
        }
    }

    /// Returns whether a later request overtook this keepalive or refresh. It is then rejected (RFC
    /// 3261 section 12.2.2), which still shows the switch that the dialog exists.
    fn is_overtaken(&self, request: &Text, dialog: &PeerDialog) -> bool {
        let number = request.cseq().0;
        let is_new = self.received.iter().all(|received| received.request.cseq().0 != number);
        let is_late = number < self.highest.max(dialog.remote_cseq());
        is_keepalive(request) && is_new && is_late
    }

    fn pending_invite(&self) -> bool {
        self.sent.iter().any(|sent| sent.planned.method == "INVITE" && sent.status.is_none())
    }

    fn answer(&mut self, now: u64, index: usize, path: &Path, out: &mut PeerOutput) {
        let changes_session = self.received[index].request.method() == "INVITE"
            || self.received[index].request.method() == "UPDATE";
        let status = if changes_session { self.response_plan.status } else { 200 };
        self.respond_with(now, index, status, path, out);
    }

    fn respond_with(
        &mut self,
        now: u64,
        index: usize,
        status: u16,
        path: &Path,
        out: &mut PeerOutput,
    ) {
        let request = self.received[index].request.clone();
        let sdp = self.sdp("200", "answer");
        let takes_sdp = request.method() == "INVITE" || request.has_sdp();
        let sdp = (status < 300 && takes_sdp).then_some(sdp.as_str());
        let contact = vec![("Contact", format!("<{}>", path.contact_uri()))];
        let text = text::respond(&request, status, "", &contact, sdp);
        self.received[index].answer = Some(text.clone());
        let answer = SentDatagram { from: path.source(), to: self.received[index].peer, text };
        if request.method() == "INVITE" {
            self.retransmit.start(now, MessageKind::ReinviteResponse(index), answer, out);
        } else {
            out.sends.push(answer);
        }
    }

    fn on_ack(&mut self, ack: &Text, out: &mut PeerOutput) {
        let who = self.who.clone();
        let number = ack.cseq().0;
        let mut received = self.received.iter();
        let found = received.position(|received| {
            received.request.method() == "INVITE" && received.request.cseq().0 == number
        });
        let Some(index) = found else {
            out.flag(&who, format!("unmatched ACK: {}", ack.brief()));
            return;
        };
        let received = &mut self.received[index];
        let Some(answer) = &received.answer else {
            out.flag(&who, format!("an ACK before the response: {}", ack.brief()));
            return;
        };
        let failed = !answer.starts_with("SIP/2.0 2");
        if failed != (received.request.branch() == ack.branch()) {
            out.flag(&who, format!("the ACK's branch is wrong: {}", ack.brief()));
        }
        if !failed && !received.request.has_sdp() && !ack.has_sdp() {
            self.bare_ack = true;
        }
        received.acked = true;
        self.retransmit.stop(MessageKind::ReinviteResponse(index));
    }

    fn on_cancel(
        &mut self,
        now: u64,
        from: SocketAddr,
        cancel: &Text,
        path: &Path,
        out: &mut PeerOutput,
    ) {
        let text = text::respond(cancel, 200, "", &[], None);
        out.sends.push(SentDatagram { from: path.source(), to: from, text });
        let mut received = self.received.iter();
        let found = received.position(|received| received.request.branch() == cancel.branch());
        let Some(index) = found else {
            out.flag(&self.who.clone(), format!("unmatched CANCEL: {}", cancel.brief()));
            return;
        };
        if self.received[index].answer_at.take().is_some() {
            self.respond_with(now, index, 487, path, out);
        }
    }
}
