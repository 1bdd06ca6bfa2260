//! One call of a peer, in either role: its dialog, its transactions and its scheduled steps.
//! `client` sends requests and handles their responses, and `server` handles received requests.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;

use super::UaDatagram;
use super::client::Client;
use super::server::Server;
use crate::dialog::{Path, UaDialog};
use crate::ids::Ids;
use crate::ledger::{Anomaly, Entry, Kind, LedgerEvent, Way};
use crate::message::{UaMessage, UaMethod};
use crate::plan::{CalleeScript, CallerPlan, InDialog, PlannedRequest, Trigger, When};
use crate::resend::Time;
use crate::syntax::{SUITE, audio_address, origin, sdes, streams};

/// How long the dialog must have been idle before a BYE, so that the BYE cannot overtake an ACK.
const QUIET: Duration = Duration::from_millis(500);

/// The initial INVITE is the first of the caller's `clients`, or of the callee's `servers`.
#[derive(Debug)]
pub(super) struct Call<T> {
    pub(super) role: Role,
    pub(super) tag: String,
    pub(super) dialog: Option<UaDialog>,
    /// Whether the initial INVITE has a 2xx.
    pub(super) is_confirmed: bool,
    pub(super) clients: Vec<Client<T>>,
    pub(super) servers: Vec<Server<T>>,
    pub(super) agenda: Vec<(T, Step)>,
    /// The first To tag in a response to the initial INVITE.
    pub(super) peer_tag: Option<String>,
    /// The last RSeq that was acknowledged.
    pub(super) rseq: u32,
    pub(super) is_forgotten: bool,
    pub(super) media: Media,
    sdp_version: u32,
    hang_up_wanted: bool,
    was_busy: bool,
}

#[derive(Debug)]
pub(super) enum Role {
    Caller(CallerPlan),
    Callee(CalleeScript),
}

/// A scheduled action. An index refers to a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Ring,
    Answer,
    Ack,
    HangUp,
    Send(PlannedRequest),
    Cancel(usize),
    /// Stop waiting for the final response to a canceled INVITE.
    GiveUp(usize),
    Respond(usize, u16),
}

/// A transaction of a call.
#[derive(Clone, Copy, Debug)]
pub struct Exchange<'a> {
    /// The direction of the request.
    pub way: Way,
    pub request: &'a UaMessage,
    /// The status of the final response.
    pub status: Option<u16>,
    /// Whether the final response to an INVITE was acknowledged.
    pub is_acked: bool,
}

/// The session descriptions of the offer/answer exchanges that succeeded (RFC 3264).
#[derive(Clone, Debug, Default)]
pub struct Media {
    /// The last one that the peer sent.
    pub local: Bytes,
    /// All that it received, in order.
    pub remote: Vec<Bytes>,
}

impl Media {
    /// Records the bodies of a request and its 2xx, or of an ACK. Either may be empty.
    pub(super) fn agree(&mut self, local: &[u8], remote: &Bytes) {
        if !local.is_empty() {
            self.local = Bytes::copy_from_slice(local);
        }
        self.remote.extend((!remote.is_empty()).then(|| remote.clone()));
    }

    /// Returns where this peer sends its audio.
    pub(super) fn remote_audio(&self) -> Option<SocketAddr> {
        audio_address(self.remote.last()?)
    }

    /// Returns whether this peer sends its audio to where `other` receives it.
    #[must_use]
    pub fn reaches(&self, other: &Self) -> bool {
        self.remote.last().is_some_and(|sdp| streams(sdp) == streams(&other.local))
    }

    /// Returns whether all received descriptions have one origin, and each its own version (section
    /// 8). The versions must increase unless offers may have crossed or overtaken each other.
    #[must_use]
    pub fn has_one_origin(&self, is_in_order: bool) -> bool {
        let follows = |old: &Bytes, new: &Bytes| match origin(old).zip(origin(new)) {
            Some((a, b)) => a.0 == b.0 && (a.1 < b.1 || (a.1 > b.1 && !is_in_order)),
            None => false,
        };
        (self.remote.iter().enumerate())
            .all(|(at, new)| self.remote[..at].iter().all(|old| old == new || follows(old, new)))
    }
}

/// The state that a call may modify while handling an input.
#[derive(Debug)]
pub(super) struct Cx<'a, T> {
    pub(super) now: T,
    /// The source of the message that is being handled.
    pub(super) from: SocketAddr,
    pub(super) path: &'a Path,
    pub(super) entry: &'a mut Entry<T>,
    pub(super) ids: &'a mut Ids,
    pub(super) out: &'a mut VecDeque<UaDatagram>,
}

impl<T: Time> Cx<'_, T> {
    /// Sends a message and records it.
    pub(super) fn send(&mut self, to: SocketAddr, bytes: &Bytes, kind: Kind, repeat: bool) {
        self.entry.record(LedgerEvent { at: self.now, way: Way::Sent, kind, peer: to, repeat });
        self.out.push_back(UaDatagram { to, bytes: bytes.clone() });
    }

    pub(super) fn record_received(&mut self, kind: Kind, repeat: bool) {
        let peer = self.from;
        self.entry.record(LedgerEvent { at: self.now, way: Way::Received, kind, peer, repeat });
    }

    pub(super) fn anomaly(&mut self, anomaly: Anomaly) {
        self.entry.anomalies.push(anomaly);
    }
}

impl<T: Time> Call<T> {
    pub(super) fn new(role: Role, tag: String) -> Self {
        Self {
            role,
            tag,
            dialog: None,
            is_confirmed: false,
            clients: Vec::new(),
            servers: Vec::new(),
            agenda: Vec::new(),
            peer_tag: None,
            rseq: 0,
            is_forgotten: false,
            media: Media::default(),
            sdp_version: 0,
            hang_up_wanted: false,
            was_busy: false,
        }
    }

    pub(super) fn trigger(&mut self, cx: &mut Cx<'_, T>, trigger: Trigger) {
        match (trigger, self.is_caller()) {
            (Trigger::Ring, false) => self.ring(cx),
            (Trigger::Answer, false) => self.answer(cx),
            (Trigger::Ack, true) => self.acknowledge(cx, 0),
            (Trigger::Cancel, true) => self.cancel(cx, 0),
            (Trigger::Abandon, true) => {
                self.clients[0].resend = None;
                self.cancel(cx, 0);
            }
            (Trigger::Duplicate(to), true) => self.duplicate(cx, to),
            (Trigger::HangUp, _) => self.hang_up(cx),
            (Trigger::Forget, _) => self.forget(cx),
            (Trigger::Ring | Trigger::Answer, true)
            | (Trigger::Ack | Trigger::Cancel | Trigger::Abandon | Trigger::Duplicate(_), false) => {
            }
        }
    }

    pub(super) fn deadline(&self) -> Option<T> {
        let clients = self.clients.iter().filter_map(|client| client.resend.as_ref());
        let servers = self.servers.iter().filter_map(|server| server.resend.as_ref());
        let step = self.next_step().map(|(_, at)| at);
        clients.chain(servers).map(|resend| resend.deadline()).chain(step).min()
    }

    pub(super) fn tick(&mut self, cx: &mut Cx<'_, T>) {
        (0..self.clients.len()).for_each(|index| self.tick_client(cx, index));
        (0..self.servers.len()).for_each(|index| self.tick_server(cx, index));
        while let Some((position, _)) = self.next_step().filter(|(_, at)| *at <= cx.now) {
            match self.agenda.remove(position).1 {
                Step::Ring => self.ring(cx),
                Step::Answer => self.answer(cx),
                Step::Ack => self.acknowledge(cx, 0),
                Step::HangUp => self.hang_up(cx),
                Step::Send(planned) => self.send_planned(cx, planned),
                Step::Cancel(index) => self.cancel(cx, index),
                Step::GiveUp(index) => self.give_up(cx, index),
                Step::Respond(index, status) => self.respond(cx, index, status),
            }
        }
    }

    /// Returns the position and time of the next step. Planned requests are sent one at a time, as
    /// user agents do.
    fn next_step(&self) -> Option<(usize, T)> {
        let can_run = |step: &Step| !matches!(step, Step::Send(_)) || !self.awaits_response();
        let steps = self.agenda.iter().enumerate().filter(|(_, (_, step))| can_run(step));
        steps.map(|(position, (at, _))| (position, *at)).min_by_key(|(_, at)| *at)
    }

    pub(super) fn schedule(&mut self, now: T, when: When, step: Step) {
        if let When::After(delay) = when {
            self.agenda.push((now + delay, step));
        }
    }

    /// Starts the scripted in-dialog requests and the hang-up timer, once the 2xx is acknowledged.
    pub(super) fn established(&mut self, cx: &mut Cx<'_, T>) {
        if self.has_ended() {
            return;
        }
        for planned in self.in_dialog().map_or(&[][..], |script| script.requests) {
            self.schedule(cx.now, When::ms(planned.after_ms), Step::Send(*planned));
        }
        let (Role::Caller(CallerPlan { hang_up, .. }) | Role::Callee(CalleeScript { hang_up, .. })) =
            self.role;
        if self.hang_up_wanted {
            self.hang_up(cx);
        } else {
            self.schedule(cx.now, hang_up, Step::HangUp);
        }
    }

    /// Sends BYE as soon as the 2xx is acknowledged and the dialog is idle.
    pub(super) fn hang_up(&mut self, cx: &mut Cx<'_, T>) {
        self.hang_up_wanted = true;
        let is_acked = match self.role {
            Role::Caller(_) => self.clients[0].ack.is_some(),
            Role::Callee(_) => self.servers[0].resend.is_none(),
        };
        if !self.is_confirmed || !is_acked || self.has_ended() {
            return;
        }
        let is_busy = self.is_busy();
        if std::mem::replace(&mut self.was_busy, is_busy) || is_busy {
            self.agenda.push((cx.now + QUIET, Step::HangUp));
        } else {
            self.request(cx, UaMethod::Bye, None, |draft| draft);
        }
    }

    /// Ends the call without the peer's knowledge, as when a BYE times out.
    pub(super) fn forget(&mut self, cx: &mut Cx<'_, T>) {
        let byes = self.clients.iter_mut().filter(|client| client.method == UaMethod::Bye);
        byes.for_each(Client::abandon);
        self.is_forgotten = true;
        cx.entry.over = true;
    }

    /// Returns whether a BYE was sent or accepted.
    pub(super) fn has_ended(&self) -> bool {
        self.clients.iter().any(|client| client.method == UaMethod::Bye)
            || self.servers.iter().any(Server::is_accepted_bye)
    }

    fn awaits_response(&self) -> bool {
        self.clients.iter().any(|client| client.planned.is_some() && client.is_pending())
    }

    /// Returns whether an in-dialog transaction is scheduled or in progress.
    fn is_busy(&self) -> bool {
        let mut in_dialog = self.servers.iter().skip(usize::from(!self.is_caller()));
        self.agenda.iter().any(|(_, step)| matches!(step, Step::Send(_) | Step::Respond(..)))
            || in_dialog.any(|transaction| transaction.resend.is_some())
            || (self.awaits_response() && !self.has_ended())
    }

    /// Returns whether the call is neither retransmitting nor waiting for a response.
    pub(super) fn is_idle(&self) -> bool {
        let is_calling = self.is_caller() && self.clients[0].is_pending();
        !is_calling && !self.is_busy() && self.retransmissions().next().is_none()
    }

    /// Returns the messages whose retransmission timer is running.
    pub(super) fn retransmissions(&self) -> impl Iterator<Item = UaDatagram> {
        let requests = self.clients.iter().filter(|client| client.resend.is_some());
        let responses = self.servers.iter().filter(|server| server.resend.is_some());
        let requests = requests.map(|client| (client.to, &client.request.raw));
        let responses =
            responses.filter_map(|server| Some((server.reply_to, &server.response.as_ref()?.1)));
        requests.chain(responses).map(|(to, bytes)| UaDatagram { to, bytes: bytes.clone() })
    }

    pub(super) fn exchanges(&self) -> impl Iterator<Item = Exchange<'_>> {
        let sent = self.clients.iter().map(|client| Exchange {
            way: Way::Sent,
            request: &client.request,
            status: client.status(),
            is_acked: client.ack.is_some(),
        });
        sent.chain(self.servers.iter().map(|server| Exchange {
            way: Way::Received,
            request: &server.request,
            status: server.status(),
            is_acked: server.is_acked,
        }))
    }

    pub(super) const fn is_caller(&self) -> bool {
        matches!(self.role, Role::Caller(_))
    }

    pub(super) const fn in_dialog(&self) -> Option<InDialog> {
        match &self.role {
            Role::Caller(plan) => plan.in_dialog,
            Role::Callee(script) => script.in_dialog,
        }
    }

    /// Returns the user part of our Contact.
    pub(super) fn user(&self) -> String {
        match &self.role {
            Role::Caller(plan) => {
                plan.caller_id.clone().unwrap_or_else(|| format!("caller-{}", plan.number))
            }
            Role::Callee(_) => "callee".to_owned(),
        }
    }

    /// Returns the answer to `offer`, or an offer if that is empty. Each description after the initial
    /// INVITE's has a new version (RFC 3264 section 8).
    pub(super) fn sdp(&mut self, path: &Path, is_initial: bool, offer: &[u8]) -> String {
        self.sdp_version += u32::from(!is_initial);
        let version = if is_initial { 1 } else { 1 + self.sdp_version };
        let who = if self.is_caller() { "caller" } else { "callee" };
        let ip = path.host.ip();
        let family = if ip.is_ipv4() { "IP4" } else { "IP6" };
        let has_moved = !is_initial && self.in_dialog().is_some_and(|script| script.changes_port);
        let (Role::Caller(CallerPlan { audio_port, sdes_key, .. })
        | Role::Callee(CalleeScript { audio_port, sdes_key, .. })) = self.role;
        let port = if has_moved { audio_port + 2 } else { audio_port };
        let tag = if offer.is_empty() { Some("1") } else { sdes(offer).map(|(tag, _)| tag) };
        let (profile, crypto) = match tag.zip(sdes_key) {
            Some((tag, key)) => ("SAVP", format!("a=crypto:{tag} {SUITE} inline:{key}\r\n")),
            None => ("AVP", String::new()),
        };
        format!(
            "v=0\r\no={who} 1 {version} IN {family} {ip}\r\ns=-\r\nc=IN {family} {ip}\r\nt=0 0\r\n\
             m=audio {port} RTP/{profile} 0\r\na=rtpmap:0 PCMU/8000\r\n{crypto}"
        )
    }
}
