//! The simulated caller.

use std::net::SocketAddr;

use super::dialog::{Path, PeerDialog};
use super::in_dialog::{InDialog, hang_up_now};
use super::retransmit::{MessageKind, PeerOutput, Retransmitter, SentDatagram};
use super::script::{CallerPlan, Flavor};
use super::text::{self, Text};

/// Which side ended an answered call, from a peer's point of view.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ended {
    Here,
    There,
}

pub(crate) const OFFER: &str = "v=0\r\no=caller 1 1 IN IP4 10.2.0.1\r\ns=-\r\n";
const CALL_ID: &str = "first-leg@10.2.0.1";
const WHO: &str = "caller";

/// A caller that places one call.
#[derive(Debug)]
pub(crate) struct ScriptedCaller {
    plan: CallerPlan,
    path: Path,
    switch: SocketAddr,
    invite: String,
    retransmit: Retransmitter,
    cancel_at: Option<u64>,
    hang_up_at: Option<u64>,
    was_busy: bool,
    canceled: bool,
    dialog: Option<PeerDialog>,
    early: Option<PeerDialog>,
    rseq: u32,
    pub(crate) pracked: bool,
    pub(crate) in_dialog: InDialog,
    /// This and the following fields record the caller's view of the call.
    pub(crate) provisional: bool,
    pub(crate) early_sdp: bool,
    pub(crate) status: Option<u16>,
    pub(crate) ended: Option<Ended>,
}

impl ScriptedCaller {
    pub(crate) fn new(plan: CallerPlan, flavor: Flavor, switch: SocketAddr) -> Self {
        Self {
            plan,
            path: Path::caller(flavor),
            switch,
            invite: String::new(),
            retransmit: Retransmitter::default(),
            cancel_at: None,
            hang_up_at: None,
            was_busy: false,
            canceled: false,
            dialog: None,
            early: None,
            rseq: 0,
            pracked: false,
            in_dialog: InDialog::new(WHO, "alice", plan.response_plan),
            provisional: false,
            early_sdp: false,
            status: None,
            ended: None,
        }
    }

    /// Returns whether `address` belongs to this peer.
    pub(crate) fn owns(&self, address: SocketAddr) -> bool {
        self.path.owns(address)
    }

    /// Sends the INVITE.
    pub(crate) fn call(&mut self, now: u64, out: &mut PeerOutput) {
        let mut headers = self.path.vias("z9hG4bKcaller-invite");
        headers.extend(self.path.record_route());
        headers.extend([
            ("From", "\"Alice, A.\" <sip:alice@10.2.0.1>;tag=alice".to_owned()),
            ("To", "<sip:+4930123@10.1.0.1>".to_owned()),
            ("Call-ID", CALL_ID.to_owned()),
            ("CSeq", "1 INVITE".to_owned()),
            ("Contact", format!("<{}>", self.path.contact_uri())),
            ("Max-Forwards", "70".to_owned()),
            ("Supported", "100rel".to_owned()),
            ("X-Passed-Through", "yes, and twice".to_owned()),
            ("User-Agent", "CallersPhone/1.0".to_owned()),
        ]);
        let uri = format!("sip:+4930123@{}", self.switch);
        let sdp = self.plan.offers.then_some(OFFER);
        self.invite = text::write(&format!("INVITE {uri} SIP/2.0"), &headers, sdp);
        let invite = self.datagram(self.switch, self.invite.clone());
        self.retransmit.start(now, MessageKind::Invite, invite, out);
    }

    pub(crate) fn receive(
        &mut self,
        now: u64,
        (from, at): (SocketAddr, SocketAddr),
        message: &Text,
        bytes: &str,
        out: &mut PeerOutput,
    ) {
        if message.call_id() != CALL_ID {
            out.flag(WHO, format!("wrong Call-ID: {}", message.brief()));
            return;
        }
        match (message.status(), message.method()) {
            (Some(status), _) if message.branch().contains("-req") => {
                let Some(dialog) = &mut self.dialog else { return };
                self.in_dialog.on_response(now, status, message, dialog, &self.path, out);
            }
            (None, method) if method != "BYE" => match &mut self.dialog {
                Some(dialog) => {
                    let ends = (dialog, &self.path);
                    self.in_dialog.on_request(now, (from, at), message, bytes, ends, out);
                }
                None => out.flag(WHO, format!("no dialog for {}", message.brief())),
            },
            (Some(status), "INVITE") => self.on_invite_response(now, status, message, out),
            (Some(200), "PRACK") => {
                self.pracked = true;
                self.retransmit.stop(MessageKind::Prack);
            }
            (Some(200), "CANCEL") => self.retransmit.stop(MessageKind::Cancel),
            (Some(200), "BYE") => {
                self.retransmit.stop(MessageKind::Bye);
                self.ended.get_or_insert(Ended::Here);
            }
            (None, "BYE") => self.on_bye(at, message, out),
            (Some(_) | None, _) => out.flag(WHO, format!("unexpected {}", message.brief())),
        }
    }

    pub(crate) fn tick(&mut self, now: u64, out: &mut PeerOutput) {
        for what in self.retransmit.tick(now, out) {
            out.flag(WHO, format!("{what:?} timed out"));
        }
        if let Some(dialog) = &mut self.dialog {
            self.in_dialog.tick(now, dialog, &self.path, out);
        }
        if self.cancel_at.is_some_and(|at| at <= now) {
            self.cancel_at = None;
            if self.status.is_none() {
                self.canceled = true;
                let cancel = self.datagram(self.switch, self.sibling_of_invite("CANCEL", None));
                self.retransmit.start(now, MessageKind::Cancel, cancel, out);
            }
        }
        if hang_up_now(&self.in_dialog, now, &mut self.hang_up_at, &mut self.was_busy)
            && let (Some(dialog), None) = (&mut self.dialog, self.ended)
        {
            let bye = dialog.request("BYE", "z9hG4bKcaller-bye", None, &self.path);
            self.retransmit.start(now, MessageKind::Bye, bye, out);
        }
    }

    pub(crate) fn next(&self) -> Option<u64> {
        let own = [self.retransmit.next(), self.cancel_at, self.hang_up_at, self.in_dialog.next()];
        own.into_iter().flatten().min()
    }

    /// Returns whether the INVITE has completed and no transaction is pending.
    pub(crate) fn is_idle(&self) -> bool {
        self.retransmit.is_empty() && self.status.is_some() && self.in_dialog.is_idle()
    }

    fn on_invite_response(&mut self, now: u64, status: u16, answer: &Text, out: &mut PeerOutput) {
        if answer.branch() != "z9hG4bKcaller-invite" {
            out.flag(WHO, format!("a response to another INVITE: {}", answer.brief()));
        }
        self.retransmit.stop(MessageKind::Invite);
        match status {
            100..=199 => {
                self.early_sdp |= answer.has_sdp();
                self.acknowledge(now, answer, out);
                if !self.provisional {
                    self.provisional = true;
                    self.cancel_at = self.plan.cancel_after_ms.map(|wait_ms| now + wait_ms);
                }
            }
            200..=299 => self.on_success(now, status, answer, out),
            _ => {
                if self.status.is_some_and(|before| before != status) {
                    out.flag(WHO, format!("a second final response: {}", answer.brief()));
                }
                self.status.get_or_insert(status);
                let to = answer.get("To").to_owned();
                let ack = self.datagram(self.switch, self.sibling_of_invite("ACK", Some(to)));
                out.sends.push(ack);
            }
        }
    }

    /// Sends a PRACK if the response is the next reliable provisional response (RFC 3262 section
    /// 4).
    fn acknowledge(&mut self, now: u64, answer: &Text, out: &mut PeerOutput) {
        let Ok(rseq) = answer.get("RSeq").parse::<u32>() else { return };
        if answer.get("Require") != "100rel" {
            out.flag(WHO, "RSeq without Require");
        }
        if rseq != self.rseq + 1 {
            return;
        }
        self.rseq = rseq;
        let (switch, path) = (self.switch, &self.path);
        let dialog = self.early.get_or_insert_with(|| PeerDialog::of_answer(answer, switch, path));
        let mut prack = dialog.request("PRACK", "z9hG4bKcaller-prack", None, path);
        let rack = format!("RAck: {rseq} 1 INVITE\r\nMax-Forwards: 70\r\n");
        prack.text = prack.text.replacen("Max-Forwards: 70\r\n", &rack, 1);
        self.retransmit.start(now, MessageKind::Prack, prack, out);
    }

    fn on_success(&mut self, now: u64, status: u16, answer: &Text, out: &mut PeerOutput) {
        if self.status.is_some_and(|before| before != status) {
            out.flag(WHO, format!("a 2xx after a failure: {}", answer.brief()));
            return;
        }
        if !answer.has_sdp() {
            out.flag(WHO, "a 2xx without SDP");
        }
        let first = self.status.replace(status).is_none();
        if first {
            let mut dialog = PeerDialog::of_answer(answer, self.switch, &self.path);
            if let Some(early) = &self.early {
                dialog.continue_from(early);
            }
            self.dialog = Some(dialog);
            let wait_ms = if self.canceled { Some(20) } else { self.plan.hang_up_after_ms };
            self.hang_up_at = wait_ms.map(|wait_ms| now + wait_ms);
            self.in_dialog.start(now, self.plan.requests);
        }
        let Some(dialog) = &self.dialog else { return };
        if dialog.remote_tag() != answer.tag("To") {
            out.flag(WHO, format!("a second dialog: {}", answer.brief()));
        }
        if !self.plan.acks {
            return;
        }
        let sdp = (!self.plan.offers).then_some(OFFER);
        out.sends.push(dialog.ack("z9hG4bKcaller-ack", sdp, &self.path));
    }

    fn on_bye(&mut self, at: SocketAddr, bye: &Text, out: &mut PeerOutput) {
        let Some(dialog) = &mut self.dialog else {
            out.flag(WHO, "a BYE without a dialog");
            return;
        };
        if let Some(violation) = dialog.check_request(at, bye, &self.path) {
            out.flag(WHO, violation);
        }
        self.hang_up_at = None;
        self.in_dialog.stop();
        self.ended.get_or_insert(Ended::There);
        let to = self.switch;
        out.sends.push(self.datagram(to, text::respond(bye, 200, "", &[], None)));
    }

    /// Builds the INVITE's CANCEL, or the ACK for its failure response. Both reuse the INVITE's top
    /// Via.
    fn sibling_of_invite(&self, method: &str, to: Option<String>) -> String {
        let invite = Text::parse(self.invite.as_bytes()).expect("the test's INVITE is valid");
        let headers = [
            ("Via", invite.get("Via").to_owned()),
            ("From", invite.get("From").to_owned()),
            ("To", to.unwrap_or_else(|| invite.get("To").to_owned())),
            ("Call-ID", CALL_ID.to_owned()),
            ("CSeq", format!("1 {method}")),
            ("Max-Forwards", "70".to_owned()),
        ];
        text::write(&format!("{method} {} SIP/2.0", invite.uri()), &headers, None)
    }

    fn datagram(&self, to: SocketAddr, text: String) -> SentDatagram {
        SentDatagram { from: self.path.source(), to, text }
    }
}
