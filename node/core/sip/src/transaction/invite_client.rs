//! The INVITE client transaction (RFC 3261 section 17.1.1, RFC 6026 section 7.2).
//!
//! It retransmits the INVITE until a response arrives, reports responses to the transaction user
//! (TU), and acknowledges each retransmission of a failure response. Every 2xx, including
//! retransmissions and those from other forks, is passed to the TU, which sends the ACK (13.2.2.4).
//!
//! Unlike in the RFC, the transaction does not generate the ACK for a failure response. The ACK
//! stops the peer's retransmissions, so the TU supplies it only after the consequences of the
//! failure are committed.

use bytes::Bytes;
use holdline_types::Millis;

use super::pending::{EventKind, PendingOutput};
use super::retransmit::RetransmitTimer;
use super::{ResponseClass, TimerConfig};

/// The transaction for an outgoing INVITE.
#[derive(Clone, Debug)]
pub struct InviteClient {
    state: InviteClientState,
    reliable: bool,
    pending: PendingOutput<InviteClientEvent>,
    timers: TimerConfig,
    /// The INVITE in Calling, the ACK in Completed once the TU supplies it, and otherwise empty.
    message: Bytes,
    /// Timer A. After recovery it also schedules the first ACK.
    retransmit: RetransmitTimer,
    /// Timer B, D or M, or the timeout for a final response after a CANCEL.
    deadline: Option<Millis>,
}

/// The state of an [`InviteClient`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum InviteClientState {
    /// No response has arrived, and the INVITE is being retransmitted.
    Calling,
    /// A provisional response has arrived.
    Proceeding,
    /// A failure response has arrived. Its retransmissions are acknowledged.
    Completed,
    /// A 2xx has arrived. Further 2xx responses are passed to the TU.
    Accepted,
    Terminated,
}

/// An input to an [`InviteClient`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum InviteClientInput {
    /// A timer may be due.
    Timer,
    /// A response arrived.
    Response(ResponseClass),
    /// The TU supplies the ACK for the failure response.
    Ack(Bytes),
    /// The TU sent a CANCEL, so a final response is due within 64×T1 (9.1).
    CancelSent,
    /// The last message could not be sent.
    TransportError,
}

/// An output of an [`InviteClient`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum InviteClientOutput {
    /// Send these bytes to the peer.
    Send(Bytes),
    /// An event for the TU.
    Event(InviteClientEvent),
}

/// An event that an [`InviteClient`] reports to the TU.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum InviteClientEvent {
    /// A provisional response arrived.
    Provisional,
    /// A 2xx arrived. The TU must acknowledge each one.
    Success,
    /// The first failure response arrived. The TU must supply the ACK.
    Failure,
    /// No response arrived within 64×T1, or no final response within 64×T1 of the CANCEL. Treat it
    /// as a 408.
    Timeout,
    /// The INVITE or the ACK could not be sent. Treat it as a 503 (8.1.3.1).
    TransportError,
    /// The transaction has ended and can be dropped.
    Terminated,
}

impl InviteClient {
    /// Starts a transaction and sends the INVITE.
    #[must_use]
    pub fn new(now: Millis, timers: TimerConfig, reliable: bool, invite: Bytes) -> Self {
        let mut client = Self::in_state(InviteClientState::Calling, timers, reliable, invite);
        client.pending.send();
        if !reliable {
            client.retransmit = RetransmitTimer::after_sending(now, timers.t1_ms());
        }
        client.deadline = Some(timers.timeout(now));
        client
    }

    /// Recovers a transaction in Calling, whose INVITE the previous owner may or may not have sent.
    /// The INVITE is sent at `retransmit_at`, or immediately if that has passed, and is then
    /// retransmitted as usual.
    #[must_use]
    pub fn recover_calling(
        now: Millis,
        timers: TimerConfig,
        reliable: bool,
        invite: Bytes,
        retransmit_at: Millis,
    ) -> Self {
        let mut client = Self::in_state(InviteClientState::Calling, timers, reliable, invite);
        let first = retransmit_at.max(now);
        client.retransmit = if reliable {
            RetransmitTimer::once(first)
        } else {
            RetransmitTimer::sending_at(first, timers.t1_ms())
        };
        client.deadline = Some(timers.timeout(first));
        client.in_calling(now, InviteClientInput::Timer);
        client
    }

    /// Recovers a transaction in Proceeding. Nothing is sent: the peer has the INVITE and
    /// retransmits its final response until it is acknowledged.
    #[must_use]
    pub fn recover_proceeding(timers: TimerConfig, reliable: bool) -> Self {
        Self::in_state(InviteClientState::Proceeding, timers, reliable, Bytes::new())
    }

    /// Recovers a transaction in Completed and restarts timer D. The ACK is sent at
    /// `retransmit_at`, or immediately if that has passed, and again for each retransmission of the
    /// failure response.
    #[must_use]
    pub fn recover_completed(
        now: Millis,
        timers: TimerConfig,
        reliable: bool,
        ack: Bytes,
        retransmit_at: Millis,
    ) -> Self {
        let mut client = Self::in_state(InviteClientState::Completed, timers, reliable, ack);
        client.retransmit = RetransmitTimer::once(retransmit_at.max(now));
        client.deadline = Some(timers.timer_d(now));
        client.in_completed(now, InviteClientInput::Timer);
        client
    }

    /// Recovers a transaction in Accepted and restarts timer M.
    #[must_use]
    pub fn recover_accepted(now: Millis, timers: TimerConfig, reliable: bool) -> Self {
        let mut client =
            Self::in_state(InviteClientState::Accepted, timers, reliable, Bytes::new());
        client.deadline = Some(timers.timeout(now));
        client
    }

    /// Handles an input. Call [`Self::poll`] afterwards until it returns `None`.
    pub fn handle(&mut self, now: Millis, input: InviteClientInput) {
        match self.state {
            InviteClientState::Calling => self.in_calling(now, input),
            InviteClientState::Proceeding => self.in_proceeding(now, input),
            InviteClientState::Completed => self.in_completed(now, input),
            InviteClientState::Accepted => self.in_accepted(now, input),
            // 17.1.1.2: a terminated transaction is destroyed and matches no further messages.
            InviteClientState::Terminated => {}
        }
    }

    /// Returns the next pending output.
    pub fn poll(&mut self) -> Option<InviteClientOutput> {
        if self.pending.take_send() && !self.message.is_empty() {
            return Some(InviteClientOutput::Send(self.message.clone()));
        }
        self.pending.take_event().map(InviteClientOutput::Event)
    }

    /// Returns when [`InviteClientInput::Timer`] is next due.
    #[must_use]
    pub fn next_timer(&self) -> Option<Millis> {
        self.retransmit.at().into_iter().chain(self.deadline).min()
    }

    #[must_use]
    pub const fn state(&self) -> InviteClientState {
        self.state
    }

    fn in_calling(&mut self, now: Millis, input: InviteClientInput) {
        match input {
            InviteClientInput::Timer if self.is_past_deadline(now) => {
                self.pending.event(InviteClientEvent::Timeout);
                self.terminate();
            }
            InviteClientInput::Timer => {
                if self.retransmit.fire(now, u32::MAX) {
                    self.pending.send();
                }
            }
            InviteClientInput::Response(class) => self.on_response(now, class),
            InviteClientInput::TransportError => {
                self.pending.event(InviteClientEvent::TransportError);
                self.terminate();
            }
            // 17.1.1.3: there is no failure response to acknowledge yet.
            InviteClientInput::Ack(_) => {}
            // 9.1: a CANCEL must wait for a provisional response. Timer B bounds this state anyway.
            InviteClientInput::CancelSent => {}
        }
    }

    fn in_proceeding(&mut self, now: Millis, input: InviteClientInput) {
        match input {
            InviteClientInput::Timer => {
                if self.is_past_deadline(now) {
                    self.pending.event(InviteClientEvent::Timeout);
                    self.terminate();
                }
            }
            InviteClientInput::Response(class) => self.on_response(now, class),
            InviteClientInput::CancelSent => self.deadline = Some(self.timers.timeout(now)),
            // 17.1.1.3: there is no failure response to acknowledge yet.
            InviteClientInput::Ack(_) => {}
            // 17.1.1.2: nothing is sent in this state, and the peer has the INVITE.
            InviteClientInput::TransportError => {}
        }
    }

    fn in_completed(&mut self, now: Millis, input: InviteClientInput) {
        match input {
            InviteClientInput::Timer if self.is_past_deadline(now) => self.terminate(),
            InviteClientInput::Timer => {
                if self.retransmit.fire(now, 0) {
                    self.send_ack();
                }
            }
            InviteClientInput::Response(ResponseClass::Failure) => {
                // Commit before you speak: there is no ACK to send until the TU has committed the
                // failure.
                if !self.message.is_empty() {
                    self.retransmit = RetransmitTimer::OFF;
                    self.send_ack();
                }
            }
            InviteClientInput::Ack(ack) => {
                self.message = ack;
                self.send_ack();
            }
            InviteClientInput::TransportError => {
                self.pending.event(InviteClientEvent::TransportError);
                self.terminate();
            }
            // 17.1.1.2: late provisional responses are ignored.
            InviteClientInput::Response(ResponseClass::Provisional) => {}
            // RFC 6026 section 7.2: a 2xx is valid only in Calling, Proceeding and Accepted. After
            // a failure on the same branch it is a protocol violation.
            InviteClientInput::Response(ResponseClass::Success) => {}
            // 9.1: a CANCEL has no effect after a final response.
            InviteClientInput::CancelSent => {}
        }
    }

    fn in_accepted(&mut self, now: Millis, input: InviteClientInput) {
        match input {
            InviteClientInput::Timer => {
                if self.is_past_deadline(now) {
                    self.terminate();
                }
            }
            InviteClientInput::Response(ResponseClass::Success) => {
                self.pending.event(InviteClientEvent::Success);
            }
            // RFC 6026 section 7.2: only 2xx responses are passed to the TU in this state.
            InviteClientInput::Response(ResponseClass::Provisional | ResponseClass::Failure) => {}
            // 13.2.2.4: the UA core sends the ACK for a 2xx, outside this transaction.
            InviteClientInput::Ack(_) => {}
            // 9.1: a CANCEL has no effect after a final response.
            InviteClientInput::CancelSent => {}
            // RFC 6026 section 7.2: nothing is sent in this state.
            InviteClientInput::TransportError => {}
        }
    }

    /// Handles a response in Calling or Proceeding.
    fn on_response(&mut self, now: Millis, class: ResponseClass) {
        match class {
            ResponseClass::Provisional => {
                self.pending.event(InviteClientEvent::Provisional);
                if self.state == InviteClientState::Calling {
                    self.enter(InviteClientState::Proceeding, None);
                }
            }
            ResponseClass::Success => {
                self.pending.event(InviteClientEvent::Success);
                self.enter(InviteClientState::Accepted, Some(self.timers.timeout(now)));
            }
            ResponseClass::Failure => {
                self.pending.event(InviteClientEvent::Failure);
                self.enter(InviteClientState::Completed, Some(self.timers.timer_d(now)));
            }
        }
    }

    fn send_ack(&mut self) {
        self.pending.send();
        if self.reliable {
            // 17.1.1.2: timer D is 0 on reliable transports, which have no retransmissions.
            self.finish();
        }
    }

    fn enter(&mut self, state: InviteClientState, deadline: Option<Millis>) {
        self.state = state;
        self.message = Bytes::new();
        self.retransmit = RetransmitTimer::OFF;
        self.deadline = deadline;
    }

    fn terminate(&mut self) {
        self.message = Bytes::new();
        self.finish();
    }

    /// Terminates the transaction, but keeps the message for a send that has not been polled yet.
    fn finish(&mut self) {
        self.state = InviteClientState::Terminated;
        self.retransmit = RetransmitTimer::OFF;
        self.deadline = None;
        self.pending.event(InviteClientEvent::Terminated);
    }

    fn is_past_deadline(&self, now: Millis) -> bool {
        self.deadline.is_some_and(|deadline| deadline <= now)
    }

    fn in_state(
        state: InviteClientState,
        timers: TimerConfig,
        reliable: bool,
        message: Bytes,
    ) -> Self {
        Self {
            state,
            reliable,
            pending: PendingOutput::new(),
            timers,
            message,
            retransmit: RetransmitTimer::OFF,
            deadline: None,
        }
    }
}

impl EventKind for InviteClientEvent {
    const ALL: &'static [Self] = &[
        Self::Provisional,
        Self::Success,
        Self::Failure,
        Self::Timeout,
        Self::TransportError,
        Self::Terminated,
    ];

    fn bit(self) -> u8 {
        1 << (self as u8)
    }
}
