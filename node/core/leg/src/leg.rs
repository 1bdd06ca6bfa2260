//! The running state of a leg, and the operations that a controller performs on it.
//!
//! An operation with a `resend_at` argument is also how a leg is recovered. If it is set, a
//! previous owner may already have sent the message, so the first transmission waits until then.

use std::net::SocketAddr;

use bytes::Bytes;
use holdline_model::hash::fnv1a;
use holdline_model::{AckBody, Dialog, Flow, LegId, Millis, limits};
use holdline_routing::Routing;
use holdline_sip::message::{HeaderName, Message, Method, ReceivedRequest};
use holdline_sip::transaction::{
    InviteClient, InviteClientInput, NonInviteClientInput, ResponseClass, TimerConfig,
};
use serde::{Deserialize, Serialize};

use crate::compose::{
    CancelReason, Content, InviteResponse, METADATA_DISPOSITION, METADATA_TYPE, Request,
};
use crate::dialog::{address, tag_of};
use crate::header_policy::is_withheld;
use crate::reply::{self, label, status_in, status_of};
use crate::transaction::{Cancel, Client, ClientTransaction, Served, ServerTransaction};
use crate::udp_mtu::LargeRequests;
use crate::view::{LegView, RequestKind};

/// When an ACK is repeated for a 2xx that we cannot receive, in multiples of T1. A peer waits for the
/// ACK for 64 × T1, so these cover any 2xx that it sends before the last one.
const BLIND_ACK_T1S: [u64; 3] = [4, 16, 48];

/// The unreplicated state of a leg. `T` is the controller's note on a received request.
///
/// A transaction exists only while it has work, so the legs of an idle call have none. Only such a
/// leg can be encoded.
#[derive(Debug, Serialize, Deserialize)]
#[serde(bound = "")]
pub struct Leg<T> {
    pub id: LegId,
    pub peer: Peer,
    #[serde(with = "crate::absent")]
    clients: Vec<ClientTransaction>,
    #[serde(with = "crate::absent")]
    servers: Vec<ServerTransaction<T>>,
    /// ACKs that a previous owner may not have sent, each with the time to send it.
    #[serde(with = "crate::absent")]
    acks: Vec<(Millis, Flow, Bytes)>,
}

/// What this owner has seen of a leg's peer.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Peer {
    /// The peer has requested privacy (RFC 3323).
    pub is_withheld: bool,
    /// The connection on which its latest message arrived.
    pub connection: Option<Flow>,
    /// When that message reached the cluster.
    connection_at: Millis,
    /// Until when it has shown that it had not hung up.
    pub alive_at: Millis,
    /// The highest CSeq number received from it.
    pub seen_cseq: u32,
    /// The highest CSeq number sent to it.
    used_cseq: u32,
    /// A previous owner may have used higher CSeq numbers than are committed.
    is_recovered: bool,
}

/// A timeout on a leg.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LegEvent {
    /// A request of ours got no final response, or could not be sent.
    TimedOut {
        kind: RequestKind,
        method: Method,
        /// Whether a CANCEL was sent for it.
        is_canceled: bool,
    },
    /// Our final response to an INVITE was not acknowledged.
    AckMissing(Served),
}

/// Receives what a leg produces, in order.
pub trait LegOutput: std::fmt::Debug {
    fn request(&mut self, flow: Flow, bytes: Bytes);
    /// `method` is a metric label.
    fn response(&mut self, flow: Flow, method: &'static str, status: u16, bytes: Bytes);
    fn timeout(&mut self, leg: LegId, event: LegEvent);
}

/// The time and the configuration that a leg needs.
#[derive(Clone, Copy, Debug)]
pub struct LegEnv<'a> {
    pub now: Millis,
    pub timers: TimerConfig,
    /// Supplies our credentials for trunks.
    pub routing: &'a Routing,
    pub large: LargeRequests<'a>,
}

/// A leg while an input is being handled.
#[derive(Debug)]
pub struct ActiveLeg<'a, T> {
    pub leg: &'a mut Leg<T>,
    pub view: LegView<'a>,
    pub env: LegEnv<'a>,
    pub out: &'a mut dyn LegOutput,
}

impl<T> Leg<T> {
    /// Creates the state for a leg. `is_recovered` means that it has had a previous owner.
    #[must_use]
    pub fn new(view: LegView<'_>, is_recovered: bool) -> Self {
        let initial = if view.id == LegId::Inbound { view.invite_cseq() } else { 0 };
        let seen_cseq = view.dialog().map_or(initial, |dialog| dialog.remote_cseq);
        let peer = Peer { seen_cseq, is_recovered, ..Peer::default() };
        Self { id: view.id, peer, clients: Vec::new(), servers: Vec::new(), acks: Vec::new() }
    }

    /// Records the flow and the privacy request of a message from the peer.
    pub fn observe(&mut self, flow: Flow, message: &Message) {
        self.peer.is_withheld |= is_withheld(message);
        if flow.transport.is_reliable() && self.peer.is_latest(message) {
            self.peer.connection = Some(flow);
            self.peer.connection_at = message.arrived().unwrap_or(self.peer.connection_at);
        }
    }

    /// Returns the earliest timer.
    pub fn next_timer(&self) -> Option<Millis> {
        let clients = self.clients.iter().filter_map(ClientTransaction::next_timer);
        let servers = self.servers.iter().filter_map(ServerTransaction::next_timer);
        clients.chain(servers).chain(self.acks.iter().map(|(at, ..)| *at)).min()
    }

    /// Returns whether no transaction is running.
    pub const fn is_idle(&self) -> bool {
        self.clients.is_empty() && self.servers.is_empty() && self.acks.is_empty()
    }

    /// Returns the size of the messages kept for retransmissions of non-INVITE requests, in bytes.
    pub fn stored_bytes(&self) -> usize {
        self.servers.iter().map(ServerTransaction::stored_bytes).sum()
    }

    /// Returns the kinds and methods of our requests whose transaction is running.
    pub fn sent(&self) -> impl Iterator<Item = (RequestKind, &Method)> {
        self.clients.iter().map(|client| (client.kind, &client.method))
    }

    /// Returns whether a request of ours with this method has no final response yet.
    pub fn awaits_response(&self, method: &Method) -> bool {
        self.clients.iter().any(|client| client.method == *method && client.is_pending())
    }

    /// Returns whether our INVITE has a provisional response (`true`) or none at all (`false`).
    /// Returns `None` if it has a final response or no transaction.
    pub fn is_proceeding(&self, kind: RequestKind) -> Option<bool> {
        let invite = self
            .clients
            .iter()
            .find(|client| client.is(kind, &Method::Invite) && client.is_pending());
        invite.map(ClientTransaction::is_proceeding)
    }

    /// Returns whether our INVITE is running and its CANCEL has been sent.
    pub fn is_canceled(&self, kind: RequestKind) -> bool {
        self.clients
            .iter()
            .any(|client| client.kind == kind && matches!(client.cancel, Cancel::Sent))
    }

    /// Returns the surplus dialog whose BYE has this kind.
    pub fn fork(&self, kind: RequestKind) -> Option<&Dialog> {
        self.clients.iter().find(|client| client.kind == kind)?.fork.as_deref()
    }

    /// Stops retransmitting a request and its CANCEL.
    pub fn finish(&mut self, kind: RequestKind) {
        self.clients.retain(|client| client.kind != kind);
        release_if_empty(&mut self.clients);
    }

    /// Stops testing other flows.
    pub fn finish_reaching(&mut self) {
        self.clients.retain(|client| !matches!(client.kind, RequestKind::Reach(_)));
        release_if_empty(&mut self.clients);
    }

    /// Returns the received requests, oldest first.
    pub fn all_served(&self) -> &[ServerTransaction<T>] {
        &self.servers
    }

    pub fn served(&self, key: Served) -> Option<&ServerTransaction<T>> {
        self.servers.iter().find(|server| server.key == key)
    }

    pub fn served_mut(&mut self, key: Served) -> Option<&mut ServerTransaction<T>> {
        self.servers.iter_mut().find(|server| server.key == key)
    }

    /// Drops a received request, and stops retransmitting its response.
    pub fn forget(&mut self, key: Served) {
        self.servers.retain(|server| server.key != key);
        release_if_empty(&mut self.servers);
    }

    /// Returns the CSeq number for a request of our own. After a takeover it skips
    /// [`limits::CSEQ_AHEAD`] numbers, which previous owners may have used without a commit.
    pub fn next_cseq(&self, dialog: &Dialog) -> u32 {
        let ahead = if self.peer.is_recovered { limits::CSEQ_AHEAD } else { 0 };
        let used = dialog.local_cseq.saturating_add(ahead).max(self.peer.used_cseq);
        used.saturating_add(1).min(Dialog::MAX_CSEQ)
    }

    /// Records that a number from [`Leg::next_cseq`] is committed.
    pub const fn cseq_committed(&mut self) {
        self.peer.is_recovered = false;
    }

    fn client(&mut self, kind: RequestKind, method: &Method) -> Option<&mut ClientTransaction> {
        self.clients.iter_mut().find(|client| client.is(kind, method))
    }
}

impl Peer {
    /// Returns whether no later message has arrived over a connection. A message that was queued or
    /// redelivered may name a connection that the peer has since replaced.
    #[must_use]
    pub fn is_latest(&self, message: &Message) -> bool {
        message.arrived().is_none_or(|at| at >= self.connection_at)
    }

    /// Returns the flow for an in-dialog request: the peer's latest connection if that has the same
    /// transport and host as `recorded`.
    fn flow_for(&self, recorded: Flow) -> Flow {
        let is_same_peer = |flow: &Flow| {
            flow.transport == recorded.transport && flow.peer.ip() == recorded.peer.ip()
        };
        self.connection.filter(is_same_peer).unwrap_or(recorded)
    }
}

/// The leg as a UAC.
impl<T> ActiveLeg<'_, T> {
    /// Sends the initial INVITE. See [`LegView::invite`].
    pub fn invite(&mut self, content: &Message, is_parallel: bool, resend_at: Option<Millis>) {
        let Some(bytes) = self.view.invite(content, is_parallel) else { return };
        self.start(
            RequestKind::Invite,
            content.method().clone(),
            self.view.invite_flow(),
            bytes,
            resend_at,
        );
        self.drain_clients();
    }

    /// Sends the initial INVITE to a SIPREC recorder.
    pub fn invite_recorder(&mut self, metadata: &str, resend_at: Option<Millis>) {
        let Some(bytes) = self.view.recorder_invite(metadata) else { return };
        self.start(RequestKind::Invite, Method::Invite, self.view.invite_flow(), bytes, resend_at);
        self.drain_clients();
    }

    /// Sends a SIPREC recorder new metadata in an UPDATE.
    pub fn update_recorder(&mut self, cseq: u32, metadata: &str, resend_at: Option<Millis>) {
        let Some(dialog) = self.view.dialog() else { return };
        let content = Content::Body(metadata.as_bytes());
        let update = Request::new(RequestKind::Own(cseq), Method::Update, content);
        let fields = vec![
            (HeaderName::ContentType, METADATA_TYPE.into()),
            (HeaderName::ContentDisposition, METADATA_DISPOSITION.into()),
        ];
        self.send(dialog, Request { fields, ..update }, resend_at);
    }

    /// Continues an initial INVITE to which a previous owner has received a provisional response.
    pub fn resume_proceeding(&mut self) {
        let flow = self.view.invite_flow();
        let client =
            InviteClient::recover_proceeding(self.env.timers, flow.transport.is_reliable());
        let machine = Client::Invite(client);
        self.leg.clients.push(ClientTransaction::new(
            RequestKind::Invite,
            Method::Invite,
            flow,
            machine,
        ));
    }

    /// Sends a request in `dialog`, which may be an early one. A relayed request that is too large
    /// for UDP is tried over TCP first.
    pub fn send(&mut self, dialog: &Dialog, mut request: Request<'_>, resend_at: Option<Millis>) {
        let cseq = request.kind.cseq().unwrap_or_else(|| dialog.local_cseq.saturating_add(1));
        if request.authorization.is_none() {
            let method = request.method.as_str();
            let uri = address(dialog).uri;
            request.authorization = self.view.preemptive(self.env.routing, method, uri, cseq);
        }
        let mut flow = dialog.flow;
        let mut bytes = self.view.request(dialog, dialog.flow, &request);
        let mut over_udp = None;
        if matches!(request.kind, RequestKind::Relayed(_))
            && let Some(tcp) = self.env.large.instead(self.env.now, flow, bytes.len())
        {
            over_udp = Some(Box::new((flow, bytes)));
            flow = tcp;
            bytes = self.view.request(dialog, tcp, &request);
        }
        if request.kind.cseq().is_some() {
            self.leg.peer.used_cseq = self.leg.peer.used_cseq.max(cseq);
        }
        self.start(request.kind, request.method, flow, bytes, resend_at);
        if let Some(client) = self.leg.clients.last_mut() {
            client.over_udp = over_udp;
        }
        self.drain_clients();
    }

    /// Ends the confirmed dialog. `content` is a BYE whose Reason and body are relayed.
    pub fn bye(&mut self, content: Content<'_>, resend_at: Option<Millis>) {
        let Some(dialog) = self.view.dialog() else { return };
        let kind = RequestKind::Bye(dialog.local_cseq.saturating_add(1));
        self.send(dialog, Request::new(kind, Method::Bye, content), resend_at);
    }

    /// Retries our BYE once, without content, if `response` challenges its first try or that had
    /// relayed content. Returns whether it did.
    pub fn retry_bye(&mut self, response: &Message, had_content: bool) -> bool {
        let cseq = response.cseq().number;
        let first = self.view.dialog().filter(|dialog| dialog.local_cseq.saturating_add(1) == cseq);
        let Some(dialog) = first else { return false };
        let authorization =
            self.view.authorize(self.env.routing, response, address(dialog).uri, None);
        if authorization.is_none() && (!had_content || matches!(response.status(), Some(401 | 407)))
        {
            return false;
        }
        self.leg.finish(RequestKind::Bye(cseq));
        let request =
            Request::new(RequestKind::Bye(cseq.saturating_add(1)), Method::Bye, Content::Empty);
        self.send(dialog, Request { authorization, ..request }, None);
        true
    }

    /// Ends a surplus dialog, which another fork or an abandoned target has created with a 2xx
    /// (RFC 3261 section 13.2.2.4). Returns `false` if a new BYE is needed and `may_start` is not
    /// set.
    ///
    /// Such a dialog is not replicated, so the BYE comes first (section 15 allows that) and the ACK
    /// only after its response. Until then the peer retransmits its 2xx, which is the only way that
    /// a successor could learn of the dialog.
    pub fn hang_up_fork(
        &mut self,
        dialog: Dialog,
        may_start: bool,
        resend_at: Option<Millis>,
    ) -> bool {
        let tag = tag_of(&dialog.remote).unwrap_or_default();
        let kind = RequestKind::Fork(fnv1a(tag.as_bytes()));
        match self.leg.client(kind, &Method::Bye) {
            Some(bye) if bye.is_pending() => {}
            Some(_) => self.out.request(
                self.view.request_on(dialog.flow),
                self.view.success_ack(kind, &dialog, None),
            ),
            None if !may_start => return false,
            None => {
                self.send(&dialog, Request::new(kind, Method::Bye, Content::Empty), resend_at);
                if let Some(bye) = self.leg.client(kind, &Method::Bye) {
                    bye.fork = Some(Box::new(dialog));
                }
            }
        }
        true
    }

    /// Cancels an INVITE as soon as it has a provisional response. Until then, it is retransmitted.
    pub fn cancel(&mut self, kind: RequestKind, reason: CancelReason, resend_at: Option<Millis>) {
        let invite = self.leg.client(kind, &Method::Invite);
        let Some(invite) = invite.filter(|invite| !matches!(invite.cancel, Cancel::Sent)) else {
            return;
        };
        let flow = invite.flow;
        let is_proceeding = invite.is_proceeding();
        let (true, Client::Invite(machine)) = (is_proceeding, &mut invite.machine) else {
            invite.cancel = Cancel::Wanted(reason);
            return;
        };
        let Some(bytes) = self.view.cancel(kind, flow, &reason) else { return };
        machine
            .handle(resend_at.unwrap_or_default().max(self.env.now), InviteClientInput::CancelSent);
        invite.cancel = Cancel::Sent;
        self.start(kind, Method::Cancel, flow, bytes, resend_at);
        self.drain_clients();
    }

    /// Sends one CANCEL for an initial INVITE whose transaction was abandoned.
    pub fn cancel_once(&mut self, reason: &CancelReason) {
        let flow = self.view.invite_flow();
        if let Some(bytes) = self.view.cancel(RequestKind::Invite, flow, reason) {
            self.out.request(self.view.request_on(flow), bytes);
        }
    }

    /// Acknowledges the 2xx to an INVITE.
    pub fn ack(&mut self, kind: RequestKind, body: Option<&AckBody>, resend_at: Option<Millis>) {
        let Some(dialog) = self.view.dialog() else { return };
        let bytes = self.view.success_ack(kind, dialog, body);
        self.send_ack(self.leg.peer.flow_for(dialog.flow), bytes, resend_at);
    }

    /// Acknowledges a 2xx that cannot reach us, now and again later in case the peer is slow to send it.
    pub fn ack_blindly(&mut self, kind: RequestKind) {
        let Some(dialog) = self.view.dialog() else { return };
        let bytes = self.view.success_ack(kind, dialog, None);
        self.send_ack(dialog.flow, bytes.clone(), None);
        let t1_ms = u64::from(self.env.timers.t1_ms());
        let later = BLIND_ACK_T1S.map(|t1s| self.env.now.plus_ms(t1s * t1_ms));
        self.leg.acks.extend(later.map(|at| (at, dialog.flow, bytes.clone())));
    }

    /// Stops what [`Self::ack_blindly`] began, since responses reach us after all. The real ACK may need SDP.
    fn stop_blind_acks(&mut self, kind: RequestKind) {
        if let Some(dialog) = self.view.dialog().filter(|_| !self.leg.acks.is_empty()) {
            let blind = self.view.success_ack(kind, dialog, None);
            self.leg.acks.retain(|(.., bytes)| *bytes != blind);
        }
    }

    /// Acknowledges a failure from the address and over the transport that the INVITE used (section
    /// 17.1.1.3).
    pub fn ack_failure(&mut self, kind: RequestKind, failure: &Message, resend_at: Option<Millis>) {
        let mut flow = self.view.invite_flow();
        if let Some(dialog) = self.view.dialog().filter(|_| kind != RequestKind::Invite) {
            self.stop_blind_acks(kind);
            // A leg whose move has failed is back at its former address, but the re-INVITE left from
            // this node's own.
            let mut flows = std::iter::once(dialog.flow).chain(self.view.moved(dialog.flow));
            let sent_on = flows.find(|flow| self.view.is_in_via(*flow, failure));
            let sent_on = sent_on.unwrap_or(dialog.flow);
            let is_tcp = failure.top_via().transport.eq_ignore_ascii_case("TCP");
            let over_tcp = self.env.large.known_over_tcp(sent_on).filter(|_| is_tcp);
            flow = self.leg.peer.flow_for(over_tcp.unwrap_or(sent_on));
        }
        if let Some(bytes) = self.view.failure_ack(kind, flow, failure) {
            self.send_ack(flow, bytes, resend_at);
        }
    }

    /// Passes a response to its transaction. Returns whether the request was still pending, or
    /// `None` if it has no transaction.
    pub fn on_response(&mut self, kind: RequestKind, response: &Message) -> Option<bool> {
        let client = self.leg.client(kind, response.method())?;
        let was_pending = client.is_pending();
        client.on_response(self.env.now, ResponseClass::of(status_of(response)));
        if let Some(dialog) = client.fork.as_deref().filter(|_| !client.is_pending()) {
            // A callee whose responses cannot reach us has sent 487 if it has no dialog.
            let ack = if status_of(response) == 481 && self.view.is_cut() {
                self.view.failure_ack(RequestKind::Invite, dialog.flow, response)
            } else {
                Some(self.view.success_ack(kind, dialog, None))
            };
            if let Some(ack) = ack {
                self.out.request(self.view.request_on(dialog.flow), ack);
            }
        }
        if let Cancel::Wanted(reason) = &client.cancel {
            let reason = reason.clone();
            self.cancel(kind, reason, None);
        }
        if was_pending && matches!(kind, RequestKind::Relayed(_)) {
            self.stop_blind_acks(kind);
        }
        self.drain_clients();
        Some(was_pending)
    }

    /// Handles a request that the transport could not send, without waiting for a timeout (section
    /// 8.1.3.1). Returns the peer's address if the request falls back from TCP to UDP.
    pub fn on_unsent(&mut self, kind: RequestKind, method: &Method) -> Option<SocketAddr> {
        let now = self.env.now;
        let timers = self.env.timers;
        let client = self.leg.client(kind, method).filter(|client| client.is_pending())?;
        let fallback = client.over_udp.take().map(|over_udp| *over_udp);
        let without_tcp = fallback.as_ref().map(|(flow, _)| flow.peer);
        match (fallback, &mut client.machine) {
            (Some((flow, bytes)), machine) => {
                *machine = Client::start(now, timers, method, flow, bytes, None);
                client.flow = flow;
            }
            (None, Client::Invite(client)) if kind == RequestKind::Invite => {
                client.handle(now, InviteClientInput::TransportError);
            }
            // Keep retrying: a lost BYE leaves the peer in the call, and a lost probe makes it look
            // dead.
            (None, Client::Other(client)) if !matches!(kind, RequestKind::Relayed(_)) => {
                client.handle(now, NonInviteClientInput::Retransmit);
            }
            (None, _) => {}
        }
        self.drain_clients();
        without_tcp
    }

    /// Sends the ACKs that are due. They precede all other timers, because a BYE must not overtake
    /// its dialog's ACK (section 15).
    pub fn send_due_acks(&mut self) {
        for (_, flow, bytes) in self.leg.acks.extract_if(.., |(at, ..)| *at <= self.env.now) {
            self.out.request(self.view.request_on(flow), bytes);
        }
        release_if_empty(&mut self.leg.acks);
    }

    /// Runs the timers of the transactions.
    pub fn tick(&mut self) {
        let now = self.env.now;
        self.drain_servers();
        let is_due =
            |client: &&mut ClientTransaction| client.next_timer().is_some_and(|at| at <= now);
        self.leg.clients.iter_mut().filter(is_due).for_each(|client| client.tick(now));
        self.drain_clients();
    }

    fn send_ack(&mut self, flow: Flow, bytes: Bytes, resend_at: Option<Millis>) {
        self.leg.acks.retain(|(.., other)| *other != bytes);
        match resend_at {
            Some(at) => self.leg.acks.push((at, flow, bytes)),
            None => self.out.request(self.view.request_on(flow), bytes),
        }
    }

    fn start(
        &mut self,
        kind: RequestKind,
        method: Method,
        flow: Flow,
        bytes: Bytes,
        resend_at: Option<Millis>,
    ) {
        let machine = Client::start(self.env.now, self.env.timers, &method, flow, bytes, resend_at);
        self.leg.clients.retain(|client| !client.is(kind, &method));
        // Most legs have one transaction at a time, and tombstones are numerous.
        self.leg.clients.reserve_exact(1);
        self.leg.clients.push(ClientTransaction::new(kind, method, flow, machine));
    }

    /// Sends what the client transactions have produced, and drops those that have terminated.
    fn drain_clients(&mut self) {
        let Leg { id, peer, clients, .. } = &mut *self.leg;
        let mut invites_over = Vec::new();
        clients.retain_mut(|client| {
            let kind = client.kind;
            let follows_peer = kind.cseq().is_some() && !matches!(kind, RequestKind::Reach(_));
            let flow = if follows_peer { peer.flow_for(client.flow) } else { client.flow };
            // A target whose address is dead is about to be dialed again or given up. A retransmission
            // of its INVITE would leave from another address, and ring it in vain.
            let is_cut = kind == RequestKind::Invite && self.view.is_cut();
            let drained = client.drain(|bytes| {
                if !(is_cut && bytes.starts_with(b"INVITE ")) {
                    self.out.request(self.view.request_on(flow), bytes);
                }
            });
            if drained.has_timed_out {
                let is_canceled = matches!(client.cancel, Cancel::Sent);
                let method = client.method.clone();
                self.out.timeout(*id, LegEvent::TimedOut { kind, method, is_canceled });
            }
            invites_over
                .extend((drained.is_over && client.method == Method::Invite).then_some(kind));
            !drained.is_over
        });
        // A CANCEL ends with its INVITE.
        clients.retain(|client| !invites_over.contains(&client.kind));
        release_if_empty(clients);
    }
}

/// The leg as a UAS.
impl<T> ActiveLeg<'_, T> {
    /// Starts the transaction of a received request, in place of any with the same key. Nothing is
    /// sent, so the peer keeps retransmitting until the controller responds.
    pub fn serve(&mut self, key: Served, request: ReceivedRequest, note: Option<T>) {
        self.leg.forget(key);
        self.leg.servers.reserve_exact(1);
        self.leg.servers.push(ServerTransaction::new(
            self.env.now,
            self.env.timers,
            key,
            request,
            note,
        ));
    }

    /// Sends a response, and retransmits a final one to an INVITE until its ACK arrives.
    pub fn respond(&mut self, key: Served, response: Bytes) {
        if let Some(server) = self.leg.served_mut(key) {
            server.respond(self.env.now, self.env.timers, response);
            self.drain_servers();
        }
    }

    /// Sends a response of our own without content.
    pub fn respond_with(&mut self, key: Served, status: u16) {
        if let Some(server) = self.leg.served(key) {
            self.respond(key, reply::plain(&server.request, status));
        }
    }

    /// Composes a response to the initial INVITE. Returns `None` once that transaction is over.
    #[must_use]
    pub fn invite_response(&self, response: InviteResponse<'_>) -> Option<Bytes> {
        Some(self.view.invite_response(&self.leg.served(Served::Invite)?.request.message, response))
    }

    /// Retransmits the final response to an INVITE that a previous owner committed at
    /// `committed_at`.
    pub fn resume_response(
        &mut self,
        key: Served,
        response: Bytes,
        committed_at: Millis,
        resend_at: Millis,
    ) {
        if let Some(server) = self.leg.served_mut(key) {
            server.resume(self.env.now, self.env.timers, response, committed_at, resend_at);
            self.drain_servers();
        }
    }

    /// Handles a retransmission of a received request. One that arrives over a connection means
    /// that the previous connection broke, so responses follow it.
    pub fn on_retransmission(&mut self, key: Served, request: &ReceivedRequest) {
        let is_latest = self.leg.peer.is_latest(&request.message);
        let Some(server) = self.leg.served_mut(key) else { return };
        if request.flow.transport.is_reliable() && is_latest {
            server.reply_to = request.flow;
        }
        server.on_retransmission(self.env.now);
        self.drain_servers();
    }

    /// Handles the ACK of our final response to an INVITE.
    pub fn on_ack(&mut self, key: Served) {
        if let Some(server) = self.leg.served_mut(key) {
            server.on_ack(self.env.now);
            self.drain_servers();
        }
    }

    fn drain_servers(&mut self) {
        let id = self.leg.id;
        self.leg.servers.retain_mut(|server| {
            let to = server.reply_to;
            let method = label(server.request.message.method());
            let drained = server.drain(self.env.now, |bytes| {
                self.out.response(self.view.response_on(to), method, status_in(&bytes), bytes);
            });
            if drained.has_timed_out {
                self.out.timeout(id, LegEvent::AckMissing(server.key));
            }
            !drained.is_over
        });
        release_if_empty(&mut self.leg.servers);
    }
}

/// Frees the buffer of an empty list, since most legs are idle most of the time.
fn release_if_empty<T>(list: &mut Vec<T>) {
    if list.is_empty() {
        *list = Vec::new();
    }
}
