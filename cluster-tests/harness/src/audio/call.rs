//! One end of a call: a minimal dialog (RFC 3261) whose offers and answers (RFC 3264) steer an
//! [`AudioStream`]. It accepts every in-dialog request.

use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;

use super::clock::{AudioClock, AudioError, Clocked, Tick, found};
use super::stream::{AudioStream, EVENTS};
use super::tone::{G711, Wideband};
use crate::ua::{Draft, UaMessage, UaMethod};

/// The retransmission interval, 500 ms.
const T1: Tick = 25;

/// How one end behaves. By default it offers PCMU and RTP events.
#[derive(Clone, Debug, Default)]
pub struct AudioOptions {
    /// The only codec that it sends and receives.
    pub codec: G711,
    /// Its INVITE carries no SDP; the ACK does.
    pub late_offer: bool,
    /// It sends no packets until [`AudioStream::mute`] is called with `false`.
    pub muted: bool,
    /// The address in its SDP, instead of the real one.
    pub advertised: Option<SocketAddr>,
    /// The body that it sends instead of its SDP.
    pub body: Option<&'static str>,
    /// Its SDP has no RTP events.
    pub lacks_events: bool,
    /// It keeps an [`AudioStream::recording`].
    pub records: bool,
    /// It has only this codec instead of `codec`, and returns each packet instead of sending the tone.
    pub echoes: Option<Wideband>,
}

/// One end of a call, which stops without a BYE when it is dropped.
#[derive(Debug)]
pub struct AudioCall {
    pub stream: AudioStream,
    pub(super) dialog: Arc<Mutex<Dialog>>,
}

#[derive(Debug)]
pub(super) struct Dialog {
    socket: Arc<UdpSocket>,
    local: SocketAddr,
    stream: AudioStream,
    options: AudioOptions,
    /// The destination of our requests, and their Request-URI.
    peer: SocketAddr,
    target: String,
    /// From, To and Call-ID of our requests.
    identity: [String; 3],
    cseq: u32,
    /// Our latest request until its final response, or our final response to an INVITE until its ACK.
    unconfirmed: Option<(u32, UaMethod, Bytes)>,
    retransmit_at: Tick,
    /// Our latest response to the initial INVITE.
    response: Option<Bytes>,
    /// The messages received, without retransmissions.
    received: Vec<UaMessage>,
    /// The direction in our SDP, and its version.
    direction: &'static str,
    version: u32,
}

impl AudioCall {
    pub(super) fn new(
        clock: &AudioClock,
        socket: &Arc<UdpSocket>,
        peer: SocketAddr,
        options: AudioOptions,
    ) -> Result<Self, AudioError> {
        let local = socket.local_addr()?;
        let stream = AudioStream::bind(clock, SocketAddr::new(local.ip(), 0), options.codec)?;
        stream.mute(options.muted);
        stream.configure(options.records, options.echoes.is_some());
        let dialog = clock.add(Dialog {
            socket: Arc::clone(socket),
            local,
            stream: stream.clone(),
            options,
            peer,
            target: String::new(),
            identity: Default::default(),
            cseq: 0,
            unconfirmed: None,
            retransmit_at: 0,
            response: None,
            received: Vec::new(),
            direction: "sendrecv",
            version: 1,
        });
        Ok(Self { stream, dialog })
    }

    /// Responds to the initial INVITE. 183 and 200 carry SDP and start the audio. The audio goes on
    /// after a failure, as that of a careless trunk does.
    pub fn respond(&self, status: u16) {
        let mut dialog = self.dialog.lock();
        let Some(invite) = dialog.received.first().cloned() else { return };
        let peer = dialog.peer;
        dialog.response = Some(dialog.respond(&invite, status, peer));
    }

    /// Waits until the caller has a 2xx, or the callee has the ACK.
    pub async fn established(&self) -> Result<(), AudioError> {
        let is_callee = self.dialog.lock().response.is_some();
        if is_callee {
            return self.request_received(UaMethod::Ack).await.map(drop);
        }
        self.accepted(1).await
    }

    /// Puts the call on hold with `a=sendonly`, or resumes it.
    pub async fn hold(&self, is_held: bool) -> Result<(), AudioError> {
        self.offer(if is_held { "sendonly" } else { "sendrecv" }).await
    }

    /// Sends a re-INVITE with a direction.
    pub async fn offer(&self, direction: &'static str) -> Result<(), AudioError> {
        let cseq = {
            let mut dialog = self.dialog.lock();
            dialog.set_direction(direction);
            let sdp = dialog.sdp();
            dialog.request(UaMethod::Invite, |draft| draft.end(Some(&sdp)))
        };
        self.accepted(cseq).await
    }

    /// Sends a digit by INFO.
    pub async fn send_info(&self, digit: char) -> Result<(), AudioError> {
        let body = format!("Signal={digit}\r\nDuration=160\r\n");
        let cseq = self.dialog.lock().request(UaMethod::Info, |draft| {
            let text = String::from_utf8_lossy(&draft.end(Some(&body))).into_owned();
            text.replace("application/sdp", "application/dtmf-relay").into()
        });
        self.accepted(cseq).await
    }

    /// Sends a REFER.
    pub async fn refer(&self, uri: &str) -> Result<(), AudioError> {
        let finish = |draft: Draft| draft.line("Refer-To", &format!("<{uri}>")).end(None);
        let cseq = self.dialog.lock().request(UaMethod::Refer, finish);
        self.accepted(cseq).await
    }

    pub async fn hang_up(&self) -> Result<(), AudioError> {
        self.stream.send_to(None);
        let cseq = self.dialog.lock().request(UaMethod::Bye, |draft| draft.end(None));
        self.accepted(cseq).await
    }

    /// Waits for a request with this method, and returns the first.
    pub async fn request_received(&self, method: UaMethod) -> Result<UaMessage, AudioError> {
        let is_it = |message: &UaMessage| message.status().is_none() && message.cseq().1 == method;
        found(&format!("{method}"), || self.received().into_iter().find(is_it)).await
    }

    /// Returns the messages received so far, without retransmissions.
    #[must_use]
    pub fn received(&self) -> Vec<UaMessage> {
        self.dialog.lock().received.clone()
    }

    /// Returns the SDP that this end sends.
    #[must_use]
    pub fn local_sdp(&self) -> String {
        self.dialog.lock().sdp()
    }

    /// Returns the latest SDP received, or an empty string.
    #[must_use]
    pub fn remote_sdp(&self) -> String {
        let latest = self.received().into_iter().rfind(UaMessage::has_sdp);
        latest
            .map(|message| String::from_utf8_lossy(&message.body).into_owned())
            .unwrap_or_default()
    }

    /// Returns the audio address in the latest SDP received.
    #[must_use]
    pub fn remote(&self) -> Option<SocketAddr> {
        audio_address(&self.remote_sdp())
    }

    /// Waits for the final response to a request, and fails unless it is a 2xx.
    async fn accepted(&self, cseq: u32) -> Result<(), AudioError> {
        let status = || {
            let dialog = self.dialog.lock();
            let responses = dialog.received.iter().filter(|message| message.cseq().0 == cseq);
            responses.filter_map(UaMessage::status).find(|status| *status >= 200)
        };
        match found(&format!("the response to CSeq {cseq}"), status).await? {
            200..300 => Ok(()),
            status => Err(AudioError::Rejected(status)),
        }
    }
}

impl Clocked for Dialog {
    fn tick(&mut self, now: Tick) {
        if let Some((_, _, message)) =
            self.unconfirmed.as_ref().filter(|_| now >= self.retransmit_at)
        {
            self.send(message, self.peer);
            self.retransmit_at = now + T1;
        }
    }
}

impl Dialog {
    /// Sends the initial INVITE, and returns its Call-ID.
    pub(super) fn dial(&mut self, number: &str) -> String {
        let tag = self.tag();
        let call_id = format!("audio-{tag}");
        self.target = format!("sip:{number}@{}", self.peer);
        let from = format!("<sip:5550100@{}>;tag={tag}", self.local);
        self.identity = [from, format!("<{}>", self.target), call_id.clone()];
        let offer = (!self.options.late_offer).then(|| self.sdp());
        self.request(UaMethod::Invite, |draft| draft.end(offer.as_deref()));
        call_id
    }

    /// Makes this the callee's end of the dialog of `invite`.
    pub(super) fn accept(&mut self, invite: UaMessage) {
        let from = format!("{};tag={}", invite.get("to"), self.tag());
        self.identity = [from, invite.get("from").into(), invite.call_id().into()];
        self.refresh_target(&invite, self.peer);
        self.received.push(invite);
    }

    pub(super) fn receive(&mut self, message: UaMessage, from: SocketAddr) {
        let is_new = !self.received.iter().any(|earlier| earlier.raw == message.raw);
        let (cseq, method) = message.cseq();
        match (message.status(), method) {
            (Some(status), _) => self.on_response(&message, status, is_new),
            (None, UaMethod::Ack) => {
                self.unconfirmed.take_if(|pending| (pending.0, pending.1) == (cseq, method));
                self.follow(&message);
            }
            (None, UaMethod::Invite) if message.tag("to").is_none() => {
                self.response.iter().for_each(|response| self.send(response, from));
            }
            (None, _) => {
                match method {
                    UaMethod::Invite | UaMethod::Update => self.refresh_target(&message, from),
                    UaMethod::Bye => self.stream.send_to(None),
                    _ => {}
                }
                self.respond(&message, if method == UaMethod::Refer { 202 } else { 200 }, from);
            }
        }
        if is_new {
            self.received.push(message);
        }
    }

    fn on_response(&mut self, response: &UaMessage, status: u16, is_new: bool) {
        let (cseq, method) = response.cseq();
        if status >= 200 {
            self.unconfirmed.take_if(|pending| (pending.0, pending.1) == (cseq, method));
        }
        if method != UaMethod::Invite {
            return;
        }
        if is_new && status < 300 {
            self.follow(response);
        }
        if status < 200 {
            return;
        }
        response.get("to").clone_into(&mut self.identity[1]);
        let is_accepted = status < 300;
        if is_new && is_accepted {
            self.refresh_target(response, self.peer);
        }
        // The ACK of a failure belongs to the INVITE's transaction (RFC 3261 section 17.1.1.3).
        let transaction = if is_accepted { UaMethod::Ack } else { UaMethod::Invite };
        let answer = (is_accepted && cseq == 1 && self.options.late_offer).then(|| self.sdp());
        self.send(&self.draft(UaMethod::Ack, cseq, transaction).end(answer.as_deref()), self.peer);
    }

    /// Sends a request, and returns its CSeq number.
    fn request(&mut self, method: UaMethod, finish: impl FnOnce(Draft) -> Bytes) -> u32 {
        self.cseq += 1;
        let request = finish(self.draft(method, self.cseq, method));
        self.send(&request, self.peer);
        self.retransmit(self.cseq, method, request);
        self.cseq
    }

    fn draft(&self, method: UaMethod, cseq: u32, transaction: UaMethod) -> Draft {
        let branch = format!("z9hG4bK{}-{cseq}-{transaction}", self.tag());
        let [from, to, call_id] = &self.identity;
        Draft::request(method, &self.target)
            .line("Via", &format!("SIP/2.0/UDP {};branch={branch};rport", self.local))
            .identify(from, to, call_id, cseq, method)
            .line("Contact", &format!("<sip:phone@{}>", self.local))
    }

    fn respond(&mut self, request: &UaMessage, status: u16, to: SocketAddr) -> Bytes {
        let (cseq, method) = request.cseq();
        let is_invite = method == UaMethod::Invite;
        let has_sdp = matches!(status, 183 | 200) && (is_invite || request.has_sdp());
        if has_sdp {
            self.follow(request);
            // An offer that repeats its predecessor must not end our own hold.
            if !matches!(self.direction, "sendonly" | "inactive") {
                let is_held = String::from_utf8_lossy(&request.body).contains("a=sendonly");
                self.set_direction(if is_held { "recvonly" } else { "sendrecv" });
            }
        }
        let response = Draft::response(request, status, Some(&self.tag()))
            .line("Contact", &format!("<sip:phone@{}>", self.local))
            .end(has_sdp.then(|| self.sdp()).as_deref());
        self.send(&response, to);
        if is_invite && status >= 200 {
            self.retransmit(cseq, UaMethod::Ack, response.clone());
        }
        response
    }

    fn retransmit(&mut self, cseq: u32, method: UaMethod, message: Bytes) {
        self.unconfirmed = Some((cseq, method, message));
        self.retransmit_at = self.stream.now() + T1;
    }

    fn send(&self, message: &[u8], to: SocketAddr) {
        // A send error counts as packet loss, which retransmission covers.
        let _lost = self.socket.send_to(message, to);
    }

    fn refresh_target(&mut self, message: &UaMessage, from: SocketAddr) {
        self.peer = from;
        if let Some(uri) = message.get("contact").split(['<', '>']).nth(1) {
            uri.clone_into(&mut self.target);
        }
    }

    /// Sends the audio to where the message's SDP asks, if that accepts our codec.
    fn follow(&self, message: &UaMessage) {
        if !message.has_sdp() {
            return;
        }
        let sdp = String::from_utf8_lossy(&message.body);
        let codec = self.options.codec.payload_type().to_string();
        let has_codec = words(&sdp, "m=audio ").skip(2).any(|payload_type| payload_type == codec);
        let has_codec = has_codec || self.options.echoes.is_some();
        let receives = !sdp.contains("a=sendonly") && !sdp.contains("a=inactive");
        self.stream.send_to(audio_address(&sdp).filter(|_| has_codec && receives));
    }

    fn set_direction(&mut self, direction: &'static str) {
        self.version += u32::from(std::mem::replace(&mut self.direction, direction) != direction);
    }

    /// Returns a value that differs between calls, and does not contain an address.
    fn tag(&self) -> String {
        format!("{}-{}", std::process::id(), self.stream.local().port())
    }

    fn sdp(&self) -> String {
        let Self { options, direction, version, .. } = self;
        let address = options.advertised.unwrap_or_else(|| self.stream.local());
        let host = format!("IN IP{} {}", if address.is_ipv4() { 4 } else { 6 }, address.ip());
        let port = address.port();
        let g711 = format!("{}/8000", options.codec.name());
        let (mut codec, name) =
            options.echoes.map_or((options.codec.payload_type(), &*g711), |codec| codec.rtpmap());
        if options.echoes.is_some() {
            // An answer keeps the offer's dynamic payload type.
            let offer = self.received.first().map(|invite| String::from_utf8_lossy(&invite.body));
            let offered = offer.iter().flat_map(|sdp| sdp.lines()).find_map(|line| {
                let (number, format) = line.strip_prefix("a=rtpmap:")?.split_once(' ')?;
                number.parse().ok().filter(|_| format.eq_ignore_ascii_case(name))
            });
            codec = offered.unwrap_or(codec);
        }
        let mut formats = format!("{codec}");
        let mut attributes = format!("a=rtpmap:{codec} {name}\r\n");
        if !options.lacks_events && options.echoes.is_none() {
            formats += &format!(" {EVENTS}");
            attributes +=
                &format!("a=rtpmap:{EVENTS} telephone-event/8000\r\na=fmtp:{EVENTS} 0-15\r\n");
        }
        let sdp = format!(
            "v=0\r\no=phone {port} {version} {host}\r\ns=-\r\nc={host}\r\nt=0 0\r\n\
             m=audio {port} RTP/AVP {formats}\r\n{attributes}a=ptime:20\r\na={direction}\r\n"
        );
        options.body.map_or(sdp, str::to_owned)
    }
}

/// Returns the words after `start` in the last line that begins with it.
fn words<'a>(sdp: &'a str, start: &str) -> std::str::SplitWhitespace<'a> {
    sdp.lines().rev().find_map(|line| line.strip_prefix(start)).unwrap_or("").split_whitespace()
}

fn audio_address(sdp: &str) -> Option<SocketAddr> {
    let ip = words(sdp, "c=").nth(2)?.parse().ok()?;
    Some(SocketAddr::new(ip, words(sdp, "m=audio ").next()?.parse().ok()?))
}
