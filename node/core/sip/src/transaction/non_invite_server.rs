//! The non-INVITE server transaction (RFC 3261 section 17.2.2), used for BYE, CANCEL, OPTIONS and
//! other methods.
//!
//! It replies to a retransmitted request with the last response. It sends only what the transaction
//! user (TU) supplies. Retransmissions before the first response are absorbed, so the peer keeps
//! retransmitting until the request's effect is committed.

use bytes::Bytes;
use holdline_types::Millis;

use super::TimerConfig;
use super::pending::{EventKind, PendingOutput};

/// The transaction for an incoming request other than INVITE and ACK.
#[derive(Clone, Debug)]
pub struct NonInviteServer {
    state: NonInviteServerState,
    reliable: bool,
    pending: PendingOutput<NonInviteServerEvent>,
    timers: TimerConfig,
    /// The last response. Empty before the first one.
    message: Bytes,
    /// Timer J.
    deadline: Option<Millis>,
}

/// The state of a [`NonInviteServer`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum NonInviteServerState {
    /// No response has been sent.
    Trying,
    /// A provisional response was sent.
    Proceeding,
    /// The final response was sent.
    Completed,
    Terminated,
}

/// An input to a [`NonInviteServer`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NonInviteServerInput {
    /// A timer may be due.
    Timer,
    /// A retransmission of the request arrived.
    Request,
    /// The TU sends a provisional response.
    Provisional(Bytes),
    /// The TU sends the final response.
    Final(Bytes),
    /// The last message could not be sent.
    TransportError,
}

/// An output of a [`NonInviteServer`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NonInviteServerOutput {
    /// Send these bytes to the peer.
    Send(Bytes),
    /// An event for the TU.
    Event(NonInviteServerEvent),
}

/// An event that a [`NonInviteServer`] reports to the TU.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum NonInviteServerEvent {
    /// A response could not be sent, which terminates the transaction (17.2.4).
    TransportError,
    /// The transaction has ended and can be dropped.
    Terminated,
}

impl NonInviteServer {
    /// Starts a transaction for a received request. Nothing is sent until the TU supplies a
    /// response.
    #[must_use]
    pub const fn new(timers: TimerConfig, reliable: bool) -> Self {
        Self {
            state: NonInviteServerState::Trying,
            reliable,
            pending: PendingOutput::new(),
            timers,
            message: Bytes::new(),
            deadline: None,
        }
    }

    /// Recovers a transaction in Completed and restarts timer J. The response is sent only when the
    /// request is retransmitted, which a peer that missed the response will do.
    #[must_use]
    pub fn recover_completed(
        now: Millis,
        timers: TimerConfig,
        reliable: bool,
        response: Bytes,
    ) -> Self {
        let mut server = Self::new(timers, reliable);
        server.state = NonInviteServerState::Completed;
        server.message = response;
        server.deadline = Some(timers.timeout(now));
        server
    }

    /// Handles an input. Call [`Self::poll`] afterwards until it returns `None`.
    pub fn handle(&mut self, now: Millis, input: NonInviteServerInput) {
        match self.state {
            NonInviteServerState::Trying | NonInviteServerState::Proceeding => {
                self.before_final(now, input);
            }
            NonInviteServerState::Completed => self.in_completed(now, input),
            // 17.2.2: a terminated transaction is destroyed and matches no further messages.
            NonInviteServerState::Terminated => {}
        }
    }

    /// Returns the next pending output.
    pub fn poll(&mut self) -> Option<NonInviteServerOutput> {
        if self.pending.take_send() && !self.message.is_empty() {
            return Some(NonInviteServerOutput::Send(self.message.clone()));
        }
        self.pending.take_event().map(NonInviteServerOutput::Event)
    }

    /// Returns when [`NonInviteServerInput::Timer`] is next due.
    #[must_use]
    pub const fn next_timer(&self) -> Option<Millis> {
        self.deadline
    }

    #[must_use]
    pub const fn state(&self) -> NonInviteServerState {
        self.state
    }

    /// Handles an input in Trying or Proceeding, which differ only in whether a retransmission gets
    /// a response.
    fn before_final(&mut self, now: Millis, input: NonInviteServerInput) {
        match input {
            NonInviteServerInput::Request => {
                // 17.2.2: retransmissions are discarded in Trying, where the message is empty.
                if !self.message.is_empty() {
                    self.pending.send();
                }
            }
            NonInviteServerInput::Provisional(response) => {
                self.state = NonInviteServerState::Proceeding;
                self.message = response;
                self.pending.send();
            }
            NonInviteServerInput::Final(response) => {
                self.message = response;
                self.pending.send();
                if self.reliable {
                    // 17.2.2: timer J is 0 on reliable transports, which have no retransmissions.
                    self.finish();
                } else {
                    self.state = NonInviteServerState::Completed;
                    self.deadline = Some(self.timers.timeout(now));
                }
            }
            NonInviteServerInput::TransportError => self.fail(),
            // 17.2.2: no timer runs before the final response.
            NonInviteServerInput::Timer => {}
        }
    }

    fn in_completed(&mut self, now: Millis, input: NonInviteServerInput) {
        match input {
            NonInviteServerInput::Timer => {
                if self.deadline.is_some_and(|deadline| deadline <= now) {
                    self.terminate();
                }
            }
            NonInviteServerInput::Request => self.pending.send(),
            NonInviteServerInput::TransportError => self.fail(),
            // 17.2.2: responses after the final one are discarded.
            NonInviteServerInput::Provisional(_) | NonInviteServerInput::Final(_) => {}
        }
    }

    fn fail(&mut self) {
        self.pending.event(NonInviteServerEvent::TransportError);
        self.terminate();
    }

    fn terminate(&mut self) {
        self.message = Bytes::new();
        self.finish();
    }

    /// Terminates the transaction, but keeps the message for a send that has not been polled yet.
    fn finish(&mut self) {
        self.state = NonInviteServerState::Terminated;
        self.deadline = None;
        self.pending.event(NonInviteServerEvent::Terminated);
    }
}

impl EventKind for NonInviteServerEvent {
    const ALL: &'static [Self] = &[Self::TransportError, Self::Terminated];

    fn bit(self) -> u8 {
        1 << (self as u8)
    }
}
