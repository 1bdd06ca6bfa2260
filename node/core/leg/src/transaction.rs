//! The transactions of a leg. Each wraps a state machine of `holdline-sip`, so that the leg treats
//! INVITEs and other requests alike.

use bytes::Bytes;
use holdline_model::{Dialog, Flow, Millis};
use holdline_sip::message::{Method, ReceivedRequest};
use holdline_sip::transaction::{
    InviteClient, InviteClientEvent, InviteClientInput, InviteClientOutput, InviteClientState,
    InviteServer, InviteServerEvent, InviteServerInput, InviteServerOutput, NonInviteClient,
    NonInviteClientEvent, NonInviteClientInput, NonInviteClientOutput, NonInviteClientState,
    ResponseClass, TimerConfig,
};

use crate::compose::CancelReason;
use crate::reply::{reply_flow, status_in};
use crate::view::RequestKind;

/// A request that we sent.
#[derive(Debug)]
pub(crate) struct ClientTransaction {
    pub(crate) kind: RequestKind,
    pub(crate) method: Method,
    pub(crate) flow: Flow,
    pub(crate) machine: Client,
    pub(crate) cancel: Cancel,
    /// The request for the dialog's UDP flow, if it was moved to TCP for its size.
    pub(crate) over_udp: Option<Box<(Flow, Bytes)>>,
    /// The surplus dialog that this BYE ends.
    pub(crate) fork: Option<Box<Dialog>>,
}

#[derive(Debug)]
pub(crate) enum Client {
    Invite(InviteClient),
    Other(NonInviteClient),
}

/// The progress of canceling an INVITE.
#[derive(Debug)]
pub(crate) enum Cancel {
    No,
    /// A CANCEL must not be sent before a provisional response (RFC 3261 section 9.1).
    Wanted(CancelReason),
    Sent,
}

/// What draining a transaction has shown.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Drained {
    pub(crate) is_over: bool,
    /// A response or an ACK is missing, or the transport has failed.
    pub(crate) has_timed_out: bool,
}

impl Client {
    /// Starts a transaction: immediately, or at `resend_at` if a previous owner may have started it.
    pub(crate) fn start(
        now: Millis,
        timers: TimerConfig,
        method: &Method,
        flow: Flow,
        bytes: Bytes,
        resend_at: Option<Millis>,
    ) -> Self {
        let reliable = flow.transport.is_reliable();
        match (*method == Method::Invite, resend_at) {
            (true, None) => Self::Invite(InviteClient::new(now, timers, reliable, bytes)),
            (true, Some(at)) => {
                Self::Invite(InviteClient::recover_calling(now, timers, reliable, bytes, at))
            }
            (false, None) => Self::Other(NonInviteClient::new(now, timers, reliable, bytes)),
            (false, Some(at)) => {
                Self::Other(NonInviteClient::recover_trying(now, timers, reliable, bytes, at))
            }
        }
    }
}

impl ClientTransaction {
    pub(crate) const fn new(
        kind: RequestKind,
        method: Method,
        flow: Flow,
        machine: Client,
    ) -> Self {
        Self { kind, method, flow, machine, cancel: Cancel::No, over_udp: None, fork: None }
    }

    /// Returns whether a response with this branch and method belongs here (section 17.1.3).
    pub(crate) fn is(&self, kind: RequestKind, method: &Method) -> bool {
        self.kind == kind && self.method == *method
    }

    /// Returns whether the request has no final response yet.
    pub(crate) fn is_pending(&self) -> bool {
        use NonInviteClientState::{Proceeding, Trying};
        match &self.machine {
            Client::Invite(client) => {
                client.state() == InviteClientState::Calling || self.is_proceeding()
            }
            Client::Other(client) => matches!(client.state(), Trying | Proceeding),
        }
    }

    /// Returns whether this is an INVITE with only provisional responses.
    pub(crate) fn is_proceeding(&self) -> bool {
        matches!(&self.machine, Client::Invite(client) if client.state() == InviteClientState::Proceeding)
    }

    pub(crate) fn next_timer(&self) -> Option<Millis> {
        match &self.machine {
            Client::Invite(client) => client.next_timer(),
            Client::Other(client) => client.next_timer(),
        }
    }

    pub(crate) fn tick(&mut self, now: Millis) {
        match &mut self.machine {
            Client::Invite(client) => client.handle(now, InviteClientInput::Timer),
            Client::Other(client) => client.handle(now, NonInviteClientInput::Timer),
        }
    }

    pub(crate) fn on_response(&mut self, now: Millis, class: ResponseClass) {
        match &mut self.machine {
            Client::Invite(client) => client.handle(now, InviteClientInput::Response(class)),
            Client::Other(client) => client.handle(now, NonInviteClientInput::Response(class)),
        }
    }

    pub(crate) fn drain(&mut self, mut send: impl FnMut(Bytes)) -> Drained {
        use {InviteClientEvent as I, NonInviteClientEvent as N};
        let mut drained = Drained::default();
        // Responses are reported where they are received, together with the message.
        match &mut self.machine {
            Client::Invite(client) => {
                while let Some(output) = client.poll() {
                    match output {
                        InviteClientOutput::Send(bytes) => send(bytes),
                        InviteClientOutput::Event(event) => {
                            drained.is_over |= event == I::Terminated;
                            drained.has_timed_out |=
                                matches!(event, I::Timeout | I::TransportError);
                        }
                    }
                }
            }
            Client::Other(client) => {
                while let Some(output) = client.poll() {
                    match output {
                        NonInviteClientOutput::Send(bytes) => send(bytes),
                        NonInviteClientOutput::Event(event) => {
                            drained.is_over |= event == N::Terminated;
                            drained.has_timed_out |=
                                matches!(event, N::Timeout | N::TransportError);
                        }
                    }
                }
            }
        }
        drained
    }
}

/// Identifies a request that a leg has received.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Served {
    /// The initial INVITE.
    Invite,
    /// The latest re-INVITE.
    Reinvite,
    /// Any other request, by its CSeq number.
    Other(u32),
}

/// A request that a leg has received, kept while it or its ACK can still arrive.
#[derive(Debug)]
pub struct ServerTransaction<T> {
    pub key: Served,
    pub request: ReceivedRequest,
    /// What the controller needs to remember about the request.
    pub note: Option<T>,
    pub(crate) reply_to: Flow,
    /// The status code of our last response, or 0.
    status: u16,
    machine: Server,
}

#[derive(Debug)]
enum Server {
    Invite(InviteServer),
    Other {
        response: Bytes,
        is_due: bool,
        /// When the peer stops retransmitting.
        over_at: Millis,
    },
}

impl<T> ServerTransaction<T> {
    pub(crate) fn new(
        now: Millis,
        timers: TimerConfig,
        key: Served,
        request: ReceivedRequest,
        note: Option<T>,
    ) -> Self {
        let machine = match key {
            Served::Invite | Served::Reinvite => {
                Server::Invite(InviteServer::new(timers, request.flow.transport.is_reliable()))
            }
            Served::Other(_) => {
                let over_at = now.plus_ms(timers.transaction_timeout_ms());
                Server::Other { response: Bytes::new(), is_due: false, over_at }
            }
        };
        let reply_to = reply_flow(&request.message, request.flow);
        Self { key, request, note, reply_to, status: 0, machine }
    }

    /// Returns the CSeq number of the request.
    pub fn cseq(&self) -> u32 {
        self.request.message.cseq().number
    }

    /// Returns whether we have sent any response.
    pub const fn has_responded(&self) -> bool {
        self.status != 0
    }

    /// Returns whether we have not yet sent a final response.
    pub const fn is_pending(&self) -> bool {
        self.status < 200
    }

    /// Returns whether our 2xx is still unacknowledged.
    pub const fn awaits_ack(&self) -> bool {
        matches!(&self.machine, Server::Invite(server) if server.awaits_ack())
    }

    pub(crate) fn stored_bytes(&self) -> usize {
        match &self.machine {
            // An INVITE is counted with the call's record.
            Server::Invite(_) => 0,
            Server::Other { response, .. } => self.request.message.bytes().len() + response.len(),
        }
    }

    pub(crate) fn respond(&mut self, now: Millis, timers: TimerConfig, response: Bytes) {
        if self.is_pending() {
            self.status = status_in(&response);
        }
        match &mut self.machine {
            Server::Invite(server) => server.handle(
                now,
                match ResponseClass::of(status_in(&response)) {
                    ResponseClass::Provisional => InviteServerInput::Provisional(response),
                    ResponseClass::Success => {
                        InviteServerInput::Success { response, until_ack: true }
                    }
                    ResponseClass::Failure => InviteServerInput::Failure(response),
                },
            ),
            Server::Other { .. } => {
                let over_at = now.plus_ms(timers.transaction_timeout_ms());
                self.machine = Server::Other { response, is_due: true, over_at };
            }
        }
    }

    /// Continues with the final response to an INVITE that a previous owner committed at
    /// `committed_at`.
    pub(crate) fn resume(
        &mut self,
        now: Millis,
        timers: TimerConfig,
        response: Bytes,
        committed_at: Millis,
        resend_at: Millis,
    ) {
        let reliable = self.request.flow.transport.is_reliable();
        self.status = status_in(&response);
        self.machine = Server::Invite(if self.status < 300 {
            InviteServer::recover_accepted(now, timers, reliable, response, committed_at, resend_at)
        } else {
            InviteServer::recover_completed(now, timers, reliable, response, resend_at)
        });
    }

    pub(crate) fn on_retransmission(&mut self, now: Millis) {
        match &mut self.machine {
            Server::Invite(server) => server.handle(now, InviteServerInput::Invite),
            Server::Other { response, is_due, .. } => *is_due = !response.is_empty(),
        }
    }

    pub(crate) fn on_ack(&mut self, now: Millis) {
        if let Server::Invite(server) = &mut self.machine {
            server.handle(now, InviteServerInput::Ack);
        }
    }

    pub(crate) fn next_timer(&self) -> Option<Millis> {
        match &self.machine {
            Server::Invite(server) => server.next_timer(),
            Server::Other { over_at, .. } => Some(*over_at),
        }
    }

    /// Runs the timers and sends what is due.
    pub(crate) fn drain(&mut self, now: Millis, mut send: impl FnMut(Bytes)) -> Drained {
        let mut drained = Drained::default();
        match &mut self.machine {
            Server::Invite(server) => {
                if server.next_timer().is_some_and(|at| at <= now) {
                    server.handle(now, InviteServerInput::Timer);
                }
                while let Some(output) = server.poll() {
                    match output {
                        InviteServerOutput::Send(bytes) => send(bytes),
                        InviteServerOutput::Event(event) => {
                            drained.is_over |= event == InviteServerEvent::Terminated;
                            drained.has_timed_out |= event == InviteServerEvent::AckMissing;
                        }
                    }
                }
            }
            // A request without a response expires silently, because its sender has timed out too
            // (RFC 4320 section 4.2).
            Server::Other { response, is_due, over_at } => {
                if std::mem::take(is_due) {
                    send(response.clone());
                }
                drained.is_over = *over_at <= now;
            }
        }
        drained
    }
}
