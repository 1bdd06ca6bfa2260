//! A carrier that answers every initial INVITE that reaches its port, from any source and despite a
//! CANCEL. It charges each 2xx until the first BYE, with arithmetic of its own.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use holdline_api::number_of;
use holdline_cluster_tests::ua::{Draft, UaMessage, UaMethod};
use parking_lot::Mutex;
use tokio::net::UdpSocket;

use super::sip::{self, T1, T2, TIMEOUT};
use crate::fact::{ChargeFact, Intrusion};
use crate::history::Recorder;

const CONNECT_CENTS: u64 = 27;
/// The price of each minute that has begun.
const MINUTE_CENTS: u64 = 800;
/// The carrier hangs up after this time, because both ends of a call may be its own.
const TALK: Duration = Duration::from_secs(10);
/// How long after a CANCEL a [`Conduct::Late`] number answers.
const AFTER_CANCEL: Duration = Duration::from_millis(200);
const TICK: Duration = Duration::from_millis(20);
/// No socket is bound to this port, so the carrier neither sends nor receives media.
const MEDIA_PORT: u16 = 30_000;
/// The headers that can present a caller ID.
const IDENTITIES: [&str; 4] =
    ["from", "p-asserted-identity", "p-preferred-identity", "remote-party-id"];

/// How a number answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Conduct {
    Prompt,
    /// It rings for seconds, or until just after a CANCEL.
    Late,
    /// Two forks answer at about the same time.
    Forked,
    /// The second fork answers seconds later, often after the call has ended.
    LateFork,
    /// Its responses have no To tag.
    Tagless,
}

impl Conduct {
    pub(super) const ALL: [Self; 5] =
        [Self::Prompt, Self::Late, Self::Forked, Self::LateFork, Self::Tagless];

    /// Returns the prefix of the numbers that answer in this way.
    pub(super) fn prefix(self) -> String {
        format!("+49900{}", self as u8)
    }

    fn of(number: &str) -> Self {
        let found = Self::ALL.into_iter().find(|conduct| number.starts_with(&conduct.prefix()));
        found.unwrap_or(Self::Prompt)
    }

    /// Returns the tag of each fork, and after how many milliseconds it answers.
    const fn forks(self) -> &'static [(Option<&'static str>, u64)] {
        match self {
            Self::Prompt => &[(Some("a"), 60)],
            Self::Late => &[(Some("a"), 2_000)],
            Self::Forked => &[(Some("a"), 60), (Some("b"), 80)],
            Self::LateFork => &[(Some("a"), 60), (Some("b"), 3_000)],
            Self::Tagless => &[(None, 60)],
        }
    }
}

/// The carrier's state. Its times count from the start of the run.
#[derive(Debug)]
pub(super) struct Carrier {
    address: SocketAddr,
    /// The forks of each Call-ID.
    calls: BTreeMap<String, Vec<Fork>>,
}

/// One answer to an INVITE.
#[derive(Debug)]
struct Fork {
    invite: UaMessage,
    source: SocketAddr,
    conduct: Conduct,
    tag: Option<&'static str>,
    /// When it is to answer.
    due: Duration,
    answered: Option<Duration>,
    /// When the first BYE was sent or received.
    ended: Option<Duration>,
    is_ended_by_carrier: bool,
    /// The 2xx until its ACK.
    answer: Option<Resend>,
    /// The carrier's BYE until its response.
    bye: Option<Resend>,
}

#[derive(Debug)]
struct Resend {
    message: Bytes,
    next: Duration,
    pause: Duration,
    until: Duration,
}

impl Resend {
    fn new(message: Bytes, now: Duration) -> Self {
        Self { message, next: now, pause: T1, until: now + TIMEOUT }
    }

    /// Returns the message if it is due.
    fn poll(&mut self, now: Duration) -> Option<Bytes> {
        if now < self.next {
            return None;
        }
        self.next = now + self.pause;
        self.pause = (self.pause * 2).min(T2);
        Some(self.message.clone())
    }
}

impl Carrier {
    pub(super) const fn new(address: SocketAddr) -> Self {
        Self { address, calls: BTreeMap::new() }
    }

    /// Handles a datagram, and returns the response. Fails if the datagram belongs to no call.
    fn receive(
        &mut self,
        now: Duration,
        source: SocketAddr,
        datagram: &Bytes,
    ) -> Result<Option<Bytes>, Intrusion> {
        let intrusion = || {
            let text = datagram.slice(..datagram.len().min(400)).escape_ascii().to_string();
            Intrusion { source: source.to_string(), text }
        };
        let message = UaMessage::parse(datagram).map_err(|_| intrusion())?;
        let (cseq, method) = message.cseq();
        let is_request = message.status().is_none();
        if is_request && method == UaMethod::Invite && message.tag("to").is_none() {
            return Ok(self.invite(now, source, &message));
        }
        let Some(forks) = self.calls.get_mut(message.call_id()) else {
            // A successor cancels an INVITE that its predecessor may not have sent.
            return match method {
                UaMethod::Cancel => Ok(Some(Draft::response(&message, 481, None).end(None))),
                _ => Err(intrusion()),
            };
        };
        for fork in forks {
            fork.receive(now, &message);
        }
        if !is_request || method == UaMethod::Ack {
            return Ok(None);
        }
        let sdp = (method == UaMethod::Invite || message.has_sdp())
            .then(|| sip::answer(media(self.address), cseq, &message.body));
        Ok(Some(response(self.address, &message, 200, None).end(sdp.as_deref())))
    }

    /// Handles an initial INVITE. With a new branch it is a new call, whatever its Call-ID.
    fn invite(&mut self, now: Duration, source: SocketAddr, invite: &UaMessage) -> Option<Bytes> {
        let forks = self.calls.entry(invite.call_id().to_owned()).or_default();
        let is_its = |fork: &Fork| fork.invite.branch() == invite.branch();
        if !forks.iter().any(is_its) {
            let conduct = Conduct::of(number_of(invite.uri()));
            forks.extend(conduct.forks().iter().map(|&(tag, after_ms)| Fork {
                invite: invite.clone(),
                source,
                conduct,
                tag,
                due: now + Duration::from_millis(after_ms),
                answered: None,
                ended: None,
                is_ended_by_carrier: false,
                answer: None,
                bye: None,
            }));
        }
        let first = forks.iter().find(|fork| is_its(fork))?;
        first.answered.is_none().then(|| response(self.address, invite, 180, first.tag).end(None))
    }

    /// Returns the datagrams that are due, each with its destination.
    fn poll(&mut self, now: Duration) -> Vec<(SocketAddr, Bytes)> {
        let mut due = Vec::new();
        for fork in self.calls.values_mut().flatten() {
            fork.advance(now, self.address);
            let source = fork.source;
            for resend in [&mut fork.answer, &mut fork.bye] {
                resend.take_if(|resend| now >= resend.until);
                let message = resend.as_mut().and_then(|resend| resend.poll(now));
                due.extend(message.map(|message| (source, message)));
            }
        }
        due
    }

    /// Returns whether every call has been answered and has ended.
    pub(super) fn is_idle(&self) -> bool {
        self.calls.values().flatten().all(|fork| fork.ended.is_some() && fork.bye.is_none())
    }

    /// Returns the ledger.
    pub(super) fn charges(&self) -> Vec<ChargeFact> {
        self.calls.values().flatten().filter_map(Fork::charge).collect()
    }
}

impl Fork {
    /// Handles a message with this fork's Call-ID, other than an initial INVITE.
    fn receive(&mut self, now: Duration, message: &UaMessage) {
        let is_response = message.status().is_some();
        let tag = message.tag(if is_response { "from" } else { "to" });
        let is_in_dialog = self.answered.is_some() && (self.tag.is_none() || self.tag == tag);
        let (cseq, method) = message.cseq();
        match method {
            UaMethod::Cancel if self.conduct == Conduct::Late => {
                self.due = self.due.min(now + AFTER_CANCEL);
            }
            UaMethod::Ack if is_in_dialog && cseq == self.invite.cseq().0 => self.answer = None,
            UaMethod::Bye if is_in_dialog && message.status() >= Some(200) => self.bye = None,
            UaMethod::Bye if is_in_dialog && !is_response => self.ended = self.ended.or(Some(now)),
            _ => {}
        }
    }

    /// Answers or hangs up, if that is due.
    fn advance(&mut self, now: Duration, address: SocketAddr) {
        match self.answered {
            None if now >= self.due => {
                let sdp = sip::answer(media(address), 0, &self.invite.body);
                let answer = response(address, &self.invite, 200, self.tag).end(Some(&sdp));
                self.answered = Some(now);
                self.answer = Some(Resend::new(answer, now));
            }
            // The BYE waits for the ACK, or for its timeout (RFC 3261 section 15).
            Some(at) if self.ended.is_none() && self.answer.is_none() && now >= at + TALK => {
                self.ended = Some(now);
                self.is_ended_by_carrier = true;
                self.bye = Some(Resend::new(self.own_bye(address), now));
            }
            None | Some(_) => {}
        }
    }

    fn own_bye(&self, address: SocketAddr) -> Bytes {
        let invite = &self.invite;
        let tag = self.tag.map(|tag| format!(";tag={tag}")).unwrap_or_default();
        let branch = format!("z9hG4bKbye{}.{}", self.tag.unwrap_or_default(), invite.branch());
        let from = format!("{}{tag}", invite.get("to"));
        Draft::request(UaMethod::Bye, sip::uri_of(invite.get("contact")))
            .line("Via", &format!("SIP/2.0/UDP {address};branch={branch};rport"))
            .identify(&from, invite.get("from"), invite.call_id(), 1, UaMethod::Bye)
            .end(None)
    }

    fn charge(&self) -> Option<ChargeFact> {
        let answered_ms = self.answered?.as_millis() as u64;
        let ended_ms = self.ended.map(|at| at.as_millis() as u64);
        let minutes = (ended_ms.unwrap_or(answered_ms) - answered_ms).div_ceil(60_000).max(1);
        let identities = IDENTITIES.iter().flat_map(|name| self.invite.all(name));
        Some(ChargeFact {
            call_id: self.invite.call_id().to_owned(),
            number: number_of(self.invite.uri()).to_owned(),
            identities: identities.map(str::to_owned).collect(),
            source: self.source.to_string(),
            answered_ms,
            ended_ms,
            is_ended_by_carrier: self.is_ended_by_carrier,
            cents: CONNECT_CENTS + minutes * MINUTE_CENTS,
        })
    }
}

const fn media(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip(), MEDIA_PORT)
}

fn response(address: SocketAddr, request: &UaMessage, status: u16, tag: Option<&str>) -> Draft {
    Draft::response(request, status, tag).line("Contact", &format!("<sip:{address}>"))
}

/// Runs the carrier on its socket until dropped.
pub(super) async fn serve(carrier: Arc<Mutex<Carrier>>, socket: UdpSocket, recorder: Recorder) {
    let mut buffer = vec![0; 65_535];
    let mut ticks = tokio::time::interval(TICK);
    loop {
        let received = tokio::select! {
            received = socket.recv_from(&mut buffer) => received.ok(),
            _ = ticks.tick() => None,
        };
        let now = recorder.start().elapsed();
        let outgoing = match received {
            None => carrier.lock().poll(now),
            Some((length, source)) => {
                let datagram = Bytes::copy_from_slice(&buffer[..length]);
                let outcome = carrier.lock().receive(now, source, &datagram);
                let reply = outcome.unwrap_or_else(|intrusion| {
                    recorder.fact("carrier", "intrusion", &intrusion);
                    None
                });
                reply.into_iter().map(|reply| (source, reply)).collect()
            }
        };
        for (to, datagram) in outgoing {
            // An error is like a lost datagram.
            let _sent = socket.send_to(&datagram, to).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(host: u8) -> SocketAddr {
        ([10, 0, 0, host], 5060).into()
    }

    /// Sends a request of one call to a number, with this branch and To tag.
    fn send(
        carrier: &mut Carrier,
        now_ms: u64,
        conduct: Conduct,
        method: UaMethod,
        branch: &str,
        tag: &str,
    ) -> Result<Option<Bytes>, Intrusion> {
        let uri = format!("sip:{}000001@h", conduct.prefix());
        let request = Draft::request(method, &uri)
            .line("Via", &format!("SIP/2.0/UDP 10.0.0.1;branch={branch}"))
            .identify("<sip:1@h>;tag=1", &format!("<{uri}>{tag}"), "call", 1, method)
            .line("Contact", "<sip:10.0.0.1>");
        carrier.receive(Duration::from_millis(now_ms), at(1), &request.end(None))
    }

    fn due(carrier: &mut Carrier, now_ms: u64) -> Vec<UaMessage> {
        let due = carrier.poll(Duration::from_millis(now_ms));
        due.iter().map(|(_, datagram)| UaMessage::parse(datagram).unwrap()).collect()
    }

    #[test]
    fn each_fork_is_retransmitted_until_its_ack_and_charged_until_its_bye() {
        let carrier = &mut Carrier::new(at(2));
        for _ in 0..2 {
            send(carrier, 0, Conduct::Forked, UaMethod::Invite, "x", "").unwrap();
        }
        assert_eq!(due(carrier, 100).len(), 2);
        send(carrier, 110, Conduct::Forked, UaMethod::Ack, "y", ";tag=a").unwrap();
        send(carrier, 120, Conduct::Forked, UaMethod::Bye, "z", ";tag=b").unwrap();
        let repeated = due(carrier, 600);
        assert_eq!((repeated.len(), repeated[0].tag("to")), (1, Some("b")));
        assert!(!carrier.is_idle());
        assert_eq!(due(carrier, 60_101)[0].cseq().1, UaMethod::Bye);
        let charges = carrier.charges();
        let ledger: Vec<_> = charges.iter().map(|charge| (charge.ended_ms, charge.cents)).collect();
        assert_eq!(ledger, [(Some(60_101), 1_627), (Some(120), 827)]);
    }

    #[test]
    fn a_canceled_call_is_answered_and_a_second_invite_without_a_tag_is_a_new_call() {
        let carrier = &mut Carrier::new(at(2));
        send(carrier, 0, Conduct::Late, UaMethod::Invite, "x", "").unwrap();
        send(carrier, 100, Conduct::Late, UaMethod::Cancel, "x", "").unwrap();
        assert_eq!([due(carrier, 299).len(), due(carrier, 300).len()], [0, 1]);
        send(carrier, 400, Conduct::Prompt, UaMethod::Invite, "y", "").unwrap();
        due(carrier, 500);
        assert_eq!(carrier.charges().len(), 2);
    }

    #[test]
    fn anything_outside_a_call_but_a_cancel_is_an_intrusion() {
        let carrier = &mut Carrier::new(at(2));
        assert!(send(carrier, 0, Conduct::Prompt, UaMethod::Cancel, "x", "").is_ok());
        assert!(send(carrier, 0, Conduct::Prompt, UaMethod::Invite, "x", ";tag=none").is_err());
        assert!(carrier.receive(Duration::ZERO, at(1), &Bytes::from_static(b"\x80rtp")).is_err());
    }
}
