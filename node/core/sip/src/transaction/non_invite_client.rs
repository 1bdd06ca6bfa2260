//! The non-INVITE client transaction (RFC 3261 section 17.1.2), used for BYE, CANCEL, OPTIONS and
//! other methods.
//!
//! It retransmits the request until a final response arrives, reports responses to the transaction
//! user (TU), and absorbs retransmitted final responses.

use bytes::Bytes;
use holdline_types::Millis;

use super::pending::{EventKind, PendingOutput};
use super::retransmit::RetransmitTimer;
use super::{ResponseClass, TimerConfig};

/// The transaction for an outgoing request other than INVITE and ACK.
#[derive(Clone, Debug)]
pub struct NonInviteClient {
    state: NonInviteClientState,
    reliable: bool,
    pending: PendingOutput<NonInviteClientEvent>,
    timers: TimerConfig,
    /// The request. Empty once it will not be sent again.
    message: Bytes,
    /// Timer E. After recovery it also schedules the first transmission.
    retransmit: RetransmitTimer,
    /// Timer F or K.
    deadline: Option<Millis>,
}

/// The state of a [`NonInviteClient`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum NonInviteClientState {
    /// No response has arrived.
    Trying,
    /// A provisional response has arrived. The request is now retransmitted every T2.
    Proceeding,
    /// A final response has arrived. Its retransmissions are absorbed.
    Completed,
    Terminated,
}

/// An input to a [`NonInviteClient`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NonInviteClientInput {
    /// A timer may be due.
    Timer,
    /// A response arrived.
    Response(ResponseClass),
    /// The last message could not be sent.
    TransportError,
    /// The request could not be sent, but must still be delivered. Retransmit it as over UDP until
    /// timer F fires.
    Retransmit,
}

/// An output of a [`NonInviteClient`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NonInviteClientOutput {
    /// Send these bytes to the peer.
    Send(Bytes),
    /// An event for the TU.
    Event(NonInviteClientEvent),
}

/// An event that a [`NonInviteClient`] reports to the TU.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum NonInviteClientEvent {
    /// A provisional response arrived.
    Provisional,
    /// The final response arrived.
    Final,
    /// No final response arrived within 64×T1. Treat it as a 408.
    Timeout,
    /// The request could not be sent. Treat it as a 503 (8.1.3.1).
    TransportError,
    /// The transaction has ended and can be dropped.
    Terminated,
}

impl NonInviteClient {
    /// Starts a transaction and sends the request.
    #[must_use]
    pub fn new(now: Millis, timers: TimerConfig, reliable: bool, request: Bytes) -> Self {
        let mut client = Self::trying(now, timers, reliable, request);
        client.pending.send();
        if !reliable {
            client.retransmit = RetransmitTimer::after_sending(now, timers.t1_ms());
        }
        client
    }

    /// Recovers a transaction in Trying, whose request the previous owner may or may not have sent.
    /// The request is sent at `retransmit_at`, or immediately if that has passed, and is then
    /// retransmitted as usual.
    #[must_use]
    pub fn recover_trying(
        now: Millis,
        timers: TimerConfig,
        reliable: bool,
        request: Bytes,
        retransmit_at: Millis,
    ) -> Self {
        let first = retransmit_at.max(now);
        let mut client = Self::trying(first, timers, reliable, request);
        client.retransmit = if reliable {
            RetransmitTimer::once(first)
        } else {
            RetransmitTimer::sending_at(first, timers.t1_ms())
        };
        client.before_final(now, NonInviteClientInput::Timer);
        client
    }

    /// Handles an input. Call [`Self::poll`] afterwards until it returns `None`.
    pub fn handle(&mut self, now: Millis, input: NonInviteClientInput) {
        match self.state {
            NonInviteClientState::Trying | NonInviteClientState::Proceeding => {
                self.before_final(now, input);
            }
            NonInviteClientState::Completed => self.in_completed(now, input),
            // 17.1.2.2: a terminated transaction is destroyed and matches no further messages.
            NonInviteClientState::Terminated => {}
        }
    }

    /// Returns the next pending output.
    pub fn poll(&mut self) -> Option<NonInviteClientOutput> {
        if self.pending.take_send() && !self.message.is_empty() {
            return Some(NonInviteClientOutput::Send(self.message.clone()));
        }
        self.pending.take_event().map(NonInviteClientOutput::Event)
    }

    /// Returns when [`NonInviteClientInput::Timer`] is next due.
    #[must_use]
    pub fn next_timer(&self) -> Option<Millis> {
        self.retransmit.at().into_iter().chain(self.deadline).min()
    }

    #[must_use]
    pub const fn state(&self) -> NonInviteClientState {
        self.state
    }

    /// Handles an input in Trying or Proceeding, which differ only in the interval of timer E.
    fn before_final(&mut self, now: Millis, input: NonInviteClientInput) {
        match input {
            NonInviteClientInput::Timer if self.is_past_deadline(now) => {
                self.pending.event(NonInviteClientEvent::Timeout);
                self.terminate();
            }
            NonInviteClientInput::Timer => {
                if self.retransmit.fire(now, self.timers.t2_ms()) {
                    self.pending.send();
                    if self.state == NonInviteClientState::Proceeding && !self.reliable {
                        // 17.1.2.2: once timer E fires in Proceeding, it is reset to T2.
                        self.retransmit = RetransmitTimer::after_sending(now, self.timers.t2_ms());
                    }
                }
            }
            NonInviteClientInput::Response(ResponseClass::Provisional) => {
                self.state = NonInviteClientState::Proceeding;
                self.pending.event(NonInviteClientEvent::Provisional);
            }
            NonInviteClientInput::Response(ResponseClass::Success | ResponseClass::Failure) => {
                self.pending.event(NonInviteClientEvent::Final);
                self.message = Bytes::new();
                self.retransmit = RetransmitTimer::OFF;
                if self.reliable {
                    self.terminate();
                } else {
                    self.state = NonInviteClientState::Completed;
                    self.deadline = Some(self.timers.linger(now));
                }
            }
            NonInviteClientInput::TransportError => {
                self.pending.event(NonInviteClientEvent::TransportError);
                self.terminate();
            }
            NonInviteClientInput::Retransmit => {
                if self.retransmit.at().is_none() {
                    self.retransmit = RetransmitTimer::after_sending(now, self.timers.t1_ms());
                }
            }
        }
    }

    fn in_completed(&mut self, now: Millis, input: NonInviteClientInput) {
        match input {
            NonInviteClientInput::Timer => {
                if self.is_past_deadline(now) {
                    self.terminate();
                }
            }
            // 17.1.2.2: this state absorbs retransmitted responses.
            NonInviteClientInput::Response(
                ResponseClass::Provisional | ResponseClass::Success | ResponseClass::Failure,
            ) => {}
            // 17.1.2.2: nothing is sent in this state.
            NonInviteClientInput::TransportError | NonInviteClientInput::Retransmit => {}
        }
    }

    fn terminate(&mut self) {
        self.state = NonInviteClientState::Terminated;
        self.message = Bytes::new();
        self.retransmit = RetransmitTimer::OFF;
        self.deadline = None;
        self.pending.event(NonInviteClientEvent::Terminated);
    }

    fn is_past_deadline(&self, now: Millis) -> bool {
        self.deadline.is_some_and(|deadline| deadline <= now)
    }

    fn trying(first: Millis, timers: TimerConfig, reliable: bool, message: Bytes) -> Self {
        Self {
            state: NonInviteClientState::Trying,
            reliable,
            pending: PendingOutput::new(),
            timers,
            message,
            retransmit: RetransmitTimer::OFF,
            deadline: Some(timers.timeout(first)),
        }
    }
}

impl EventKind for NonInviteClientEvent {
    const ALL: &'static [Self] =
        &[Self::Provisional, Self::Final, Self::Timeout, Self::TransportError, Self::Terminated];

    fn bit(self) -> u8 {
        1 << (self as u8)
    }
}
