//! Scripted phones that send and expect individual SIP messages.

#![allow(dead_code, reason = "each test uses only some of the helpers")]

use std::net::SocketAddr;
use std::time::Duration;

use tokio::net::UdpSocket;
use tokio::time::{Instant, sleep, timeout};

pub(crate) const LIMIT: Duration = Duration::from_secs(10);
const T1: Duration = Duration::from_millis(500);
pub(crate) const SDP: &str = "v=0\r\no=- 1 1 IN IP4 127.0.0.1\r\ns=-\r\n";

/// A UDP socket with helpers for hand-written messages. It has no transaction layer.
pub(crate) struct Phone {
    pub(crate) name: &'static str,
    pub(crate) local: SocketAddr,
    pub(crate) socket: UdpSocket,
}

/// A phone's dialog state: From, To and Call-ID for its own requests, and their destination.
#[derive(Clone, Debug)]
pub(crate) struct ManualDialog {
    pub(crate) from: String,
    pub(crate) to: String,
    pub(crate) call_id: String,
    pub(crate) peer: SocketAddr,
}

impl ManualDialog {
    /// Returns the caller's dialog from a response.
    pub(crate) fn from_response(response: &str, peer: SocketAddr) -> Self {
        let field = |name| field(response, name).to_owned();
        Self { from: field("From"), to: field("To"), call_id: field("Call-ID"), peer }
    }

    pub(crate) fn tag(value: &str) -> &str {
        value.rsplit_once("tag=").map_or("", |(_, tag)| tag)
    }
}

pub(crate) fn field<'a>(message: &'a str, name: &str) -> &'a str {
    let mut lines = message.split("\r\n").filter_map(|line| line.split_once(": "));
    lines.find(|(key, _)| key.eq_ignore_ascii_case(name)).map_or("", |(_, value)| value)
}

pub(crate) fn fields(message: &str, name: &str) -> String {
    let is = |line: &&str| line.split_once(": ").is_some_and(|(key, _)| key == name);
    message.split("\r\n").filter(is).map(|line| format!("{line}\r\n")).collect()
}

impl Phone {
    pub(crate) async fn new(name: &'static str, local: SocketAddr) -> Self {
        Self { name, local, socket: UdpSocket::bind(local).await.unwrap() }
    }

    pub(crate) async fn send(&self, to: SocketAddr, text: &str) {
        self.socket.send_to(text.as_bytes(), to).await.unwrap();
    }

    /// Returns the next message that begins with `start`, skipping others.
    pub(crate) async fn receive(&self, start: &str) -> (String, SocketAddr) {
        let end = Instant::now() + LIMIT;
        let mut skipped = Vec::new();
        loop {
            let mut buffer = vec![0; 65_535];
            let left = end.saturating_duration_since(Instant::now());
            let Ok(received) = timeout(left, self.socket.recv_from(&mut buffer)).await else {
                panic!("{} expected {start:?} but received {skipped:#?}", self.name);
            };
            let (length, from) = received.unwrap();
            let text = String::from_utf8(buffer[..length].to_vec()).unwrap();
            if text.starts_with(start) {
                return (text, from);
            }
            skipped.push(text.split("\r\n").next().unwrap_or_default().to_owned());
        }
    }

    /// Sends a request until `receiver` gets a message that begins with `start`, and returns that.
    pub(crate) async fn request(
        &self,
        to: SocketAddr,
        text: &str,
        receiver: &Self,
        start: &str,
    ) -> (String, SocketAddr) {
        let repeated = async {
            // Retransmit (RFC 3261 section 17.1.1.2): a node without a lease, as after an election,
            // drops requests.
            loop {
                self.send(to, text).await;
                sleep(T1).await;
            }
        };
        tokio::select! {
            message = receiver.receive(start) => message,
            never = repeated => never,
        }
    }

    pub(crate) async fn respond(
        &self,
        request: &str,
        to: SocketAddr,
        status: &str,
        sdp: &str,
    ) -> String {
        let mut to_field = field(request, "To").to_owned();
        if !to_field.contains("tag=") {
            to_field.push_str(&format!(";tag={}", self.name));
        }
        let kind = if sdp.is_empty() { "" } else { "Content-Type: application/sdp\r\n" };
        let text = format!(
            "SIP/2.0 {status}\r\n{}From: {}\r\nTo: {to_field}\r\nCall-ID: {}\r\nCSeq: {}\r\n\
             Contact: <sip:{}@{}>\r\n{kind}Content-Length: {}\r\n\r\n{sdp}",
            fields(request, "Via"),
            field(request, "From"),
            field(request, "Call-ID"),
            field(request, "CSeq"),
            self.name,
            self.local,
            sdp.len()
        );
        self.send(to, &text).await;
        to_field
    }

    /// Builds an INVITE with the additional headers in `more`.
    pub(crate) fn invite(&self, uri: &str, id: &str, more: &str) -> String {
        let Self { name, local, .. } = self;
        format!(
            "INVITE {uri} SIP/2.0\r\nVia: SIP/2.0/UDP {local};branch=z9hG4bK{name}{id}\r\n\
             From: <sip:{name}@{local}>;tag={name}{id}\r\nTo: <{uri}>\r\nCall-ID: {id}@{local}\r\n\
             CSeq: 1 INVITE\r\nContact: <sip:{name}@{local}>\r\nMax-Forwards: 70\r\n{more}\
             Content-Type: application/sdp\r\nContent-Length: {}\r\n\r\n{SDP}",
            SDP.len()
        )
    }

    /// Sends an in-dialog request.
    pub(crate) async fn send_in_dialog(
        &self,
        dialog: &ManualDialog,
        method: &str,
        cseq: u32,
        more: &str,
    ) {
        let Self { name, local, .. } = self;
        let ManualDialog { from, to, call_id, peer } = dialog;
        let text = format!(
            "{method} sip:{peer} SIP/2.0\r\n\
             Via: SIP/2.0/UDP {local};branch=z9hG4bK{name}{method}{cseq}{}\r\n\
             From: {from}\r\nTo: {to}\r\nCall-ID: {call_id}\r\nCSeq: {cseq} {method}\r\n\
             Contact: <sip:{name}@{local}>\r\nMax-Forwards: 70\r\n{more}Content-Length: 0\r\n\r\n",
            ManualDialog::tag(from)
        );
        self.send(*peer, &text).await;
    }
}

/// Establishes a call. Returns the caller's dialog, the callee's dialog and the INVITE that the
/// callee received.
pub(crate) async fn call(
    caller: &Phone,
    callee: &Phone,
    uri: &str,
    via: SocketAddr,
    id: &str,
    more: &str,
) -> (ManualDialog, ManualDialog, String) {
    let (invite, peer) =
        caller.request(via, &caller.invite(uri, id, more), callee, "INVITE ").await;
    let local = callee.respond(&invite, peer, "200 OK", SDP).await;
    let (ok, _) = caller.receive("SIP/2.0 200").await;
    let at_caller = ManualDialog::from_response(&ok, via);
    caller.send_in_dialog(&at_caller, "ACK", 1, "").await;
    callee.receive("ACK ").await;
    let at_callee = ManualDialog {
        from: local,
        to: field(&invite, "From").to_owned(),
        call_id: field(&invite, "Call-ID").to_owned(),
        peer,
    };
    (at_caller, at_callee, invite)
}
