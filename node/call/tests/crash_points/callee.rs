//! The simulated callee.

use std::net::SocketAddr;

use super::caller::{Ended, OFFER};
use super::dialog::{Path, PeerDialog};
use super::in_dialog::{InDialog, hang_up_now};
use super::retransmit::{MessageKind, PeerOutput, Retransmitter, SentDatagram};
use super::script::{CalleePlan, Flavor, Ring};
use super::text::{self, Text};

pub(crate) const ANSWER: &str = "v=0\r\no=callee 1 1 IN IP4 10.3.0.1\r\ns=-\r\n";
pub(crate) const EARLY: &str = "v=0\r\no=early 1 1 IN IP4 10.3.0.1\r\ns=-\r\n";
const RING_AFTER_MS: u64 = 50;

/// A callee that handles at most one call.
#[derive(Debug)]
pub(crate) struct ScriptedCallee {
    who: String,
    plan: CalleePlan,
    path: Path,
    tag: String,
    call: Option<CalleeCall>,
    challenged: Option<Challenged>,
    pub(crate) in_dialog: InDialog,
    prack: Option<(String, String)>,
    /// Whether the first INVITE carried SDP, in which case the ACK needs none.
    offered: bool,
    pub(crate) status: Option<u16>,
    pub(crate) acked: bool,
    pub(crate) ended: Option<Ended>,
    /// Whether the callee made the offer and received an ACK without an SDP answer.
    pub(crate) bare_ack: bool,
    /// Whether the current owner has received a response from this callee.
    pub(crate) reached_owner: bool,
}

/// An INVITE that the callee has challenged.
#[derive(Debug)]
struct Challenged {
    branch: String,
    bytes: String,
    answer: SentDatagram,
    retransmit: Retransmitter,
}

#[derive(Debug)]
struct CalleeCall {
    from: SocketAddr,
    bytes: String,
    invite: Text,
    dialog: PeerDialog,
    last: Option<String>,
    retransmit: Retransmitter,
    ring_at: Option<u64>,
    answer_at: Option<(u16, u64)>,
    hang_up_at: Option<u64>,
    was_busy: bool,
}

impl ScriptedCallee {
    pub(crate) fn new(plan: CalleePlan, flavor: Flavor, index: usize) -> Self {
        Self {
            who: format!("callee {index}"),
            plan,
            path: Path::callee(flavor, index),
            tag: format!("callee{index}"),
            call: None,
            challenged: None,
            prack: None,
            in_dialog: InDialog::new(
                &format!("callee {index}"),
                &format!("callee{index}"),
                plan.response_plan,
            ),
            offered: true,
            status: None,
            acked: false,
            ended: None,
            bare_ack: false,
            reached_owner: false,
        }
    }

    /// Returns the address that calls to this callee are sent to.
    pub(crate) fn address(&self) -> SocketAddr {
        self.path.source()
    }

    pub(crate) fn owns(&self, address: SocketAddr) -> bool {
        self.path.owns(address)
    }

    pub(crate) fn invited(&self) -> bool {
        self.call.is_some()
    }

    pub(crate) fn its_invite(&self) -> Option<&Text> {
        self.call.as_ref().map(|call| &call.invite)
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.in_dialog.is_idle()
            && self.call.as_ref().is_none_or(|call| call.retransmit.is_empty())
            && self.challenged.as_ref().is_none_or(|challenged| challenged.retransmit.is_empty())
    }

    pub(crate) fn receive(
        &mut self,
        now: u64,
        from: SocketAddr,
        at: SocketAddr,
        message: &Text,
        bytes: &str,
        out: &mut PeerOutput,
    ) {
        if self.plan.ring == Ring::Dead {
            return;
        }
        let mut challenged = self.challenged.iter_mut().filter(|_| message.method() == "ACK");
        if let Some(known) = challenged.find(|known| known.branch == message.branch()) {
            known.retransmit.stop(MessageKind::Failure);
            return;
        }
        if self.is_in_dialog(message) {
            self.on_in_dialog(now, (from, at), message, bytes, out);
            return;
        }
        match (message.status(), message.method()) {
            (None, "INVITE") => self.on_invite(now, from, message, bytes, out),
            (None, "ACK") => self.on_ack(now, at, message, out),
            (None, "PRACK") => self.on_prack(from, at, message, bytes, out),
            (None, "CANCEL") => self.on_cancel(now, from, message, out),
            (None, "BYE") => self.on_bye(from, at, message, out),
            (Some(200), "BYE") => {
                self.ended.get_or_insert(Ended::Here);
                if let Some(call) = &mut self.call {
                    call.retransmit.stop(MessageKind::Bye);
                }
            }
            (Some(_) | None, _) => {
                out.flag(&self.who, format!("unexpected {}", message.brief()));
            }
        }
    }

    /// Returns whether the message belongs to an in-dialog transaction other than BYE or PRACK.
    fn is_in_dialog(&self, message: &Text) -> bool {
        let Some(call) = &self.call else { return false };
        if message.status().is_some() {
            return message.branch().contains("-req");
        }
        let tagged = !message.tag("To").is_empty();
        match message.method() {
            "BYE" | "PRACK" => false,
            "ACK" => tagged && self.status == Some(200) && !call.dialog.is_first_ack(message),
            "CANCEL" => tagged,
            _ => tagged,
        }
    }

    fn on_in_dialog(
        &mut self,
        now: u64,
        from_at: (SocketAddr, SocketAddr),
        message: &Text,
        bytes: &str,
        out: &mut PeerOutput,
    ) {
        let Some(call) = &mut self.call else { return };
        match message.status() {
            Some(status) => {
                let dialog = &mut call.dialog;
                self.in_dialog.on_response(now, status, message, dialog, &self.path, out);
            }
            None => {
                let ends = (&mut call.dialog, &self.path);
                self.in_dialog.on_request(now, from_at, message, bytes, ends, out);
            }
        }
    }

    pub(crate) fn tick(&mut self, now: u64, out: &mut PeerOutput) {
        if let Some(challenged) = &mut self.challenged {
            for what in challenged.retransmit.tick(now, out) {
                out.flag(&self.who, format!("challenge was never acknowledged: {what:?}"));
            }
        }
        let Some(call) = &mut self.call else { return };
        for what in call.retransmit.tick(now, out) {
            out.flag(&self.who, format!("{what:?} timed out"));
        }
        if call.ring_at.is_some_and(|at| at <= now) {
            call.ring_at = None;
            if self.status.is_none() {
                self.ring(now, out);
            }
        }
        let due = self.call.as_ref().and_then(|call| call.answer_at).filter(|(_, at)| *at <= now);
        let waits = self.plan.ring == Ring::Reliable && self.prack.is_none();
        if let (Some(_), true, Some(call)) = (due, waits, &mut self.call) {
            call.answer_at = call.answer_at.map(|(status, _)| (status, now + 100));
        } else if let (Some((status, _)), None) = (due, self.status) {
            self.answer(now, status, out);
        }
        let Some(call) = &mut self.call else { return };
        self.in_dialog.tick(now, &mut call.dialog, &self.path, out);
        if hang_up_now(&self.in_dialog, now, &mut call.hang_up_at, &mut call.was_busy)
            && self.ended.is_none()
        {
            let branch = format!("z9hG4bK{}-bye", self.tag);
            let bye = call.dialog.request("BYE", &branch, None, &self.path);
            call.retransmit.start(now, MessageKind::Bye, bye, out);
        }
    }

    pub(crate) fn next(&self) -> Option<u64> {
        let challenge =
            self.challenged.as_ref().and_then(|challenged| challenged.retransmit.next());
        let Some(call) = self.call.as_ref() else { return challenge };
        let answer_at = call.answer_at.map(|(_, at)| at);
        let in_dialog = self.in_dialog.next();
        let times = [
            call.retransmit.next(),
            call.ring_at,
            answer_at,
            call.hang_up_at,
            in_dialog,
            challenge,
        ];
        times.into_iter().flatten().min()
    }

    fn on_invite(
        &mut self,
        now: u64,
        from: SocketAddr,
        invite: &Text,
        bytes: &str,
        out: &mut PeerOutput,
    ) {
        if self.plan.challenges && invite.get("Authorization").is_empty() {
            self.challenge(now, from, invite, bytes, out);
            return;
        }
        if let Some(call) = &self.call {
            if invite.branch() != call.invite.branch() {
                out.flag(&self.who, format!("a second INVITE: {}", invite.brief()));
            } else if bytes != call.bytes {
                out.flag(&self.who, "the INVITE was not retransmitted byte for byte");
            } else if let Some(last) = &call.last {
                out.sends.push(self.datagram(from, last.clone()));
            }
            return;
        }
        if invite.get("X-Passed-Through") != "yes, and twice" {
            out.flag(&self.who, "an unknown header was not relayed");
        }
        self.offered = invite.has_sdp();
        if self.offered && invite.body != OFFER {
            out.flag(&self.who, "the offer was changed");
        }
        self.call = Some(CalleeCall {
            from,
            bytes: bytes.to_owned(),
            invite: invite.clone(),
            dialog: PeerDialog::of_invite(invite, from, &self.tag, &self.path),
            last: None,
            retransmit: Retransmitter::default(),
            ring_at: (self.plan.ring != Ring::Not).then_some(now + RING_AFTER_MS),
            answer_at: self.plan.answer.map(|(status, wait_ms)| (status, now + wait_ms)),
            hang_up_at: None,
            was_busy: false,
        });
    }

    /// Responds with a 401 challenge.
    fn challenge(
        &mut self,
        now: u64,
        from: SocketAddr,
        invite: &Text,
        bytes: &str,
        out: &mut PeerOutput,
    ) {
        if let Some(known) = &self.challenged {
            if bytes != known.bytes {
                out.flag(&self.who, "the first INVITE was not retransmitted byte for byte");
            }
            out.sends.push(known.answer.clone());
            return;
        }
        let digest = r#"Digest realm="carrier", nonce="n1", algorithm=MD5, qop="auth""#;
        let more = [("WWW-Authenticate", digest.to_owned())];
        let text = text::respond(invite, 401, &self.tag, &more, None);
        let answer = self.datagram(from, text);
        let mut retransmit = Retransmitter::default();
        retransmit.start(now, MessageKind::Failure, answer.clone(), out);
        let (branch, bytes) = (invite.branch().to_owned(), bytes.to_owned());
        self.challenged = Some(Challenged { branch, bytes, answer, retransmit });
    }

    fn on_prack(
        &mut self,
        from: SocketAddr,
        at: SocketAddr,
        prack: &Text,
        bytes: &str,
        out: &mut PeerOutput,
    ) {
        let who = self.who.clone();
        let Some(call) = &mut self.call else {
            out.flag(&who, "a PRACK without a call");
            return;
        };
        call.retransmit.stop(MessageKind::Reliable);
        if prack.get("RAck") != "7 1 INVITE" {
            out.flag(&who, format!("RAck is {:?}", prack.get("RAck")));
        }
        let answer = text::respond(prack, 200, "", &[], None);
        match &self.prack {
            Some((first, _)) if first != bytes => {
                out.flag(&who, "the PRACK was not retransmitted byte for byte");
            }
            Some(_) => {}
            None => {
                if let Some(violation) = call.dialog.check_request(at, prack, &self.path) {
                    out.flag(&who, violation);
                }
                self.prack = Some((bytes.to_owned(), answer.clone()));
            }
        }
        out.sends.push(self.datagram(from, answer));
    }

    fn ring(&mut self, now: u64, out: &mut PeerOutput) {
        match self.plan.ring {
            Ring::Reliable => {
                let reliable = [("Require", "100rel".to_owned()), ("RSeq", "7".to_owned())];
                let text = self.response_with(183, Some(EARLY), &reliable);
                let Some(call) = &mut self.call else { return };
                call.last = Some(text.clone());
                let datagram = SentDatagram { from: self.path.source(), to: call.from, text };
                call.retransmit.start(now, MessageKind::Reliable, datagram, out);
            }
            Ring::WithSdp => self.send_provisional(183, Some(EARLY), out),
            Ring::Plain | Ring::Not | Ring::Dead => self.send_provisional(180, None, out),
        }
    }

    /// Sends the final response and retransmits it until acknowledged.
    fn answer(&mut self, now: u64, status: u16, out: &mut PeerOutput) {
        self.status = Some(status);
        if let Some(call) = &mut self.call {
            call.retransmit.stop(MessageKind::Reliable);
        }
        let (what, sdp) = if status < 300 {
            (MessageKind::Success, Some(ANSWER))
        } else {
            (MessageKind::Failure, None)
        };
        let text = self.response(status, sdp);
        let Some(call) = &mut self.call else { return };
        (call.ring_at, call.answer_at) = (None, None);
        call.last = Some(text.clone());
        let datagram = SentDatagram { from: self.path.source(), to: call.from, text };
        call.retransmit.start(now, what, datagram, out);
    }

    fn send_provisional(&mut self, status: u16, sdp: Option<&str>, out: &mut PeerOutput) {
        let text = self.response(status, sdp);
        let Some(call) = &mut self.call else { return };
        call.last = Some(text.clone());
        out.sends.push(SentDatagram { from: self.path.source(), to: call.from, text });
    }

    fn response(&self, status: u16, sdp: Option<&str>) -> String {
        self.response_with(status, sdp, &[])
    }

    fn response_with(&self, status: u16, sdp: Option<&str>, with: &[(&str, String)]) -> String {
        let Some(call) = &self.call else { return String::new() };
        let contact = match status {
            302 => self.other_contacts(),
            _ => format!("<{}>", self.path.contact_uri()),
        };
        let mut more = vec![("Contact", contact)];
        if let Some(seconds) = self.plan.expires_s.filter(|_| status == 200) {
            more.push(("Session-Expires", format!("{seconds};refresher=uac")));
        }
        more.push(("Server", format!("{}Phone/1.0", self.tag)));
        more.extend(self.path.record_route());
        more.extend(with.iter().cloned());
        text::respond(&call.invite, status, &self.tag, &more, sdp)
    }

    /// Returns the Contact value of a 302: a different number at each redirect target.
    fn other_contacts(&self) -> String {
        let source = |index: &usize| Path::callee(self.path.flavor(), *index).source();
        let contact = |index: &usize| format!("<sip:+4977{index}@{}>", source(index));
        self.plan.redirects_to.iter().map(contact).collect::<Vec<_>>().join(", ")
    }

    fn on_ack(&mut self, now: u64, at: SocketAddr, ack: &Text, out: &mut PeerOutput) {
        let who = self.who.clone();
        let (Some(call), Some(status)) = (&mut self.call, self.status) else {
            out.flag(&who, format!("unmatched ACK: {}", ack.brief()));
            return;
        };
        if status >= 300 {
            if ack.branch() != call.invite.branch() {
                out.flag(&who, "the ACK for a failure does not use the branch of its INVITE");
            }
            call.retransmit.stop(MessageKind::Failure);
            self.acked = true;
            return;
        }
        if let Some(violation) = call.dialog.check_request(at, ack, &self.path) {
            out.flag(&who, violation);
        }
        if ack.has_sdp() && (self.offered || ack.body != OFFER) {
            out.flag(&who, "the ACK's SDP is not the caller's");
        }
        self.bare_ack |= !ack.has_sdp() && !self.offered && self.ended.is_none();
        call.retransmit.stop(MessageKind::Success);
        if !self.acked {
            self.acked = true;
            call.hang_up_at = self.plan.hang_up_after_ms.map(|wait_ms| now + wait_ms);
            self.in_dialog.start(now, self.plan.requests);
        }
    }

    fn on_cancel(&mut self, now: u64, from: SocketAddr, cancel: &Text, out: &mut PeerOutput) {
        let matches = |call: &CalleeCall| match self.path.flavor() {
            Flavor::Sipp => call.invite.call_id() == cancel.call_id(),
            Flavor::Rfc | Flavor::Proxied => call.invite.branch() == cancel.branch(),
        };
        if self.call.is_none() {
            // The INVITE was lost. A new owner cannot know whether a losing branch received it.
            let text = text::respond(cancel, 481, &self.tag, &[], None);
            out.sends.push(self.datagram(from, text));
            return;
        }
        if !self.call.as_ref().is_some_and(matches) {
            out.flag(&self.who, format!("unmatched CANCEL: {}", cancel.brief()));
            return;
        }
        out.sends.push(self.datagram(from, text::respond(cancel, 200, &self.tag, &[], None)));
        if self.status.is_none() && !self.plan.ignores_cancel {
            self.answer(now, 487, out);
        }
    }

    fn on_bye(&mut self, from: SocketAddr, at: SocketAddr, bye: &Text, out: &mut PeerOutput) {
        let who = self.who.clone();
        let (Some(call), Some(200)) = (&mut self.call, self.status) else {
            out.flag(&who, format!("a BYE without a dialog: {}", bye.brief()));
            return;
        };
        if let Some(violation) = call.dialog.check_request(at, bye, &self.path) {
            out.flag(&who, violation);
        }
        call.hang_up_at = None;
        self.in_dialog.stop();
        if self.path.flavor() == Flavor::Sipp {
            // SIPp's scenario ends here. Other stacks retransmit the 2xx until its ACK, even after
            // a BYE (RFC 3261 section 13.3.1.4).
            call.retransmit.stop(MessageKind::Success);
        }
        self.ended.get_or_insert(Ended::There);
        out.sends.push(self.datagram(from, text::respond(bye, 200, "", &[], None)));
    }

    fn datagram(&self, to: SocketAddr, text: String) -> SentDatagram {
        SentDatagram { from: self.path.source(), to, text }
    }
}
