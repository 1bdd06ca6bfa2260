//! In-dialog behavior shared by caller and callee: sending and receiving BYE, and other requests.

use std::net::SocketAddr;

use bytes::Bytes;
use tokio::time::Instant;

use super::dialog::UaDialog;
use super::endpoint::Cx;
use super::ledger::{Anomaly, Kind};
use super::message::{Draft, UaMessage, UaMethod, UaStartLine};
use super::resend::{Due, UaResend};
use super::syntax;

/// The dialog part of a call.
#[derive(Debug, Default)]
pub(super) struct Session {
    /// Set once the 2xx was received or sent.
    pub(super) dialog: Option<UaDialog>,
    bye: Option<UaResend>,
    bye_branch: Option<(String, SocketAddr)>,
    served_bye: Option<Served>,
    is_forgotten: bool,
}

/// A completed server transaction, kept to respond to retransmissions.
#[derive(Debug)]
pub(super) struct Served {
    branch: String,
    request: Bytes,
    response: Bytes,
    kind: Kind,
}

impl Served {
    pub(super) fn new(request: &UaMessage, raw: &Bytes, response: Bytes, status: u16) -> Self {
        let kind = Kind::Response(status, request.cseq().1);
        Self { branch: request.branch().to_owned(), request: raw.clone(), response, kind }
    }

    /// Returns whether `message` belongs to this transaction.
    pub(super) fn is(&self, message: &UaMessage) -> bool {
        self.branch == message.branch()
    }

    /// Responds to a retransmission, and records an anomaly if it differs from the original.
    pub(super) fn repeat(&self, cx: &mut Cx<'_>, raw: &Bytes, to: SocketAddr) {
        if *raw != self.request {
            cx.anomaly(Anomaly::Altered(Kind::Request(match self.kind {
                Kind::Response(_, method) | Kind::Request(method) => method,
            })));
        }
        cx.send(to, &self.response, self.kind, true);
    }
}

impl Session {
    /// Sends BYE, unless one was sent or received.
    pub(super) fn hang_up(&mut self, cx: &mut Cx<'_>) {
        let Some(dialog) = &mut self.dialog else { return };
        if self.bye_branch.is_some() || self.served_bye.is_some() {
            return;
        }
        dialog.local_cseq += 1;
        let branch = cx.ids.branch();
        let request = dialog.request(UaMethod::Bye, dialog.local_cseq, &branch, cx.local, None);
        let Some((to, bytes)) = request else {
            cx.anomaly(Anomaly::Unanswered(UaMethod::Bye));
            return;
        };
        cx.send(to, &bytes, Kind::Request(UaMethod::Bye), false);
        self.bye_branch = Some((branch, to));
        self.bye = Some(UaResend::other(cx.now, to, bytes));
    }

    /// Handles an in-dialog request other than ACK.
    pub(super) fn request(
        &mut self,
        cx: &mut Cx<'_>,
        message: &UaMessage,
        raw: &Bytes,
        from: SocketAddr,
    ) {
        let kind = Kind::of(message);
        let to = reply_address(message, from);
        if let Some(served) = &self.served_bye
            && served.is(message)
        {
            cx.record_received(kind, true);
            return served.repeat(cx, raw, to);
        }
        cx.record_received(kind, false);
        let method = message.cseq().1;
        let status = match method {
            UaMethod::Bye if self.served_bye.is_some() => {
                cx.anomaly(Anomaly::SecondBye);
                481
            }
            UaMethod::Bye => self.take_bye(cx, message),
            UaMethod::Options if self.is_forgotten => 481,
            UaMethod::Options => 200,
            UaMethod::Invite => {
                cx.anomaly(Anomaly::Unexpected(kind));
                488
            }
            UaMethod::Ack | UaMethod::Cancel | UaMethod::Register | UaMethod::Other => {
                cx.anomaly(Anomaly::Unexpected(kind));
                501
            }
        };
        let response = Draft::response(message, status, None).end(None);
        cx.send(to, &response, Kind::Response(status, method), false);
        if method == UaMethod::Bye && status == 200 {
            self.served_bye = Some(Served::new(message, raw, response, status));
        }
    }

    /// Handles a response to our BYE.
    pub(super) fn response(&mut self, cx: &mut Cx<'_>, message: &UaMessage, from: SocketAddr) {
        let kind = Kind::of(message);
        let UaStartLine::Response { status } = message.start else { return };
        let sent = self.bye_branch.as_ref().filter(|(branch, _)| branch == message.branch());
        let (ours, to) = (sent.is_some(), sent.map_or(from, |(_, to)| *to));
        let pending = self.bye.is_some();
        cx.record_received(kind, ours && !pending);
        if !ours {
            return cx.anomaly(Anomaly::Unexpected(kind));
        }
        if from != to {
            cx.anomaly(Anomaly::WrongSource(kind));
        }
        match (&mut self.bye, status) {
            (Some(resend), 100..=199) => resend.slow_down(cx.now),
            (Some(_), _) => {
                self.bye = None;
                cx.entry.over = true;
                match status {
                    200..=299 => {}
                    481 => cx.anomaly(Anomaly::DoesNotExist(UaMethod::Bye)),
                    _ => cx.anomaly(Anomaly::Unexpected(kind)),
                }
            }
            (None, _) => {}
        }
    }

    /// Ends the call without the peer's knowledge, as when a BYE times out.
    pub(super) fn forget(&mut self, cx: &mut Cx<'_>) {
        (self.bye, self.is_forgotten, cx.entry.over) = (None, true, true);
    }

    /// Whether a BYE was sent or received.
    pub(super) fn ended(&self) -> bool {
        self.bye_branch.is_some() || self.served_bye.is_some()
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.bye.as_ref().map(UaResend::deadline)
    }

    /// Retransmits the BYE when due.
    pub(super) fn tick(&mut self, cx: &mut Cx<'_>) {
        let Some(resend) = &mut self.bye else { return };
        match resend.due(cx.now) {
            Due::Nothing => {}
            Due::Again => {
                let (to, bytes) = (resend.to, resend.bytes.clone());
                cx.send(to, &bytes, Kind::Request(UaMethod::Bye), true);
            }
            Due::GaveUp => {
                self.forget(cx);
                cx.anomaly(Anomaly::Unanswered(UaMethod::Bye));
            }
        }
    }

    fn take_bye(&mut self, cx: &mut Cx<'_>, message: &UaMessage) -> u16 {
        let Some(dialog) = &mut self.dialog else {
            cx.anomaly(Anomaly::Unexpected(Kind::of(message)));
            return 481;
        };
        if message.cseq().0 <= dialog.remote_cseq {
            cx.anomaly(Anomaly::CSeqBackwards);
            return 500;
        }
        dialog.remote_cseq = message.cseq().0;
        cx.entry.over = true;
        200
    }
}

/// Returns the destination of the response to `request` (RFC 3261 section 18.2.2, RFC 3581).
pub(super) fn reply_address(request: &UaMessage, from: SocketAddr) -> SocketAddr {
    let vias = request.list("via");
    let Some(top) = vias.first() else { return from };
    if syntax::param(top, "rport").is_some() {
        return from;
    }
    let port = syntax::sent_by(top).map_or(from.port(), |address| address.port());
    SocketAddr::new(from.ip(), port)
}
