//! The INVITE server transaction (RFC 3261 section 17.2.1, RFC 6026 section 7.1). In the Accepted
//! state it can also retransmit the 2xx on behalf of the UA core (13.3.1.4).
//!
//! It replies to a retransmitted INVITE with the last response, and retransmits a failure response
//! until the ACK arrives. It sends only what the transaction user (TU) supplies: there is no
//! automatic `100 Trying`, and retransmissions before the first response are absorbed. Until the
//! call's admission is committed, the peer's retransmissions are the only record of it that would
//! survive a crash.

use bytes::Bytes;
use holdline_types::Millis;

use super::TimerConfig;
use super::pending::{EventKind, PendingOutput};
use super::retransmit::RetransmitTimer;

/// The transaction for an incoming INVITE.
#[derive(Clone, Debug)]
pub struct InviteServer {
    state: InviteServerState,
    reliable: bool,
    /// The 2xx is being retransmitted on behalf of the UA core, and no ACK has arrived.
    awaits_ack: bool,
    pending: PendingOutput<InviteServerEvent>,
    timers: TimerConfig,
    /// The last response. Empty before the first one, and once it will not be sent again.
    message: Bytes,
    /// Timer G, or the UA core's 2xx timer. After recovery it also schedules the first
    /// transmission.
    retransmit: RetransmitTimer,
    /// Timer H, I or L.
    deadline: Option<Millis>,
}

/// The state of an [`InviteServer`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum InviteServerState {
    /// No final response has been sent.
    Proceeding,
    /// A failure response was sent and its ACK has not arrived.
    Completed,
    /// The ACK for the failure response has arrived. Retransmissions are absorbed.
    Confirmed,
    /// A 2xx was sent.
    Accepted,
    Terminated,
}

/// An input to an [`InviteServer`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum InviteServerInput {
    /// A timer may be due.
    Timer,
    /// A retransmission of the INVITE arrived.
    Invite,
    /// An ACK arrived: on the INVITE's branch for a failure response, or within the dialog for a
    /// 2xx.
    Ack,
    /// The TU sends a provisional response.
    Provisional(Bytes),
    /// The TU sends a 2xx.
    Success {
        response: Bytes,
        /// Whether to retransmit the 2xx until an ACK arrives, even on a reliable transport
        /// (13.3.1.4). The interval doubles from T1 to T2, for at most 64×T1. A user agent needs
        /// this, and a proxy does not.
        until_ack: bool,
    },
    /// The TU sends a response from 300 to 699.
    Failure(Bytes),
    /// The last message could not be sent.
    TransportError,
}

/// An output of an [`InviteServer`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum InviteServerOutput {
    /// Send these bytes to the peer.
    Send(Bytes),
    /// An event for the TU.
    Event(InviteServerEvent),
}

/// An event that an [`InviteServer`] reports to the TU.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum InviteServerEvent {
    /// An ACK for the 2xx arrived. Retransmitted ACKs are reported too.
    Ack,
    /// No ACK arrived within 64×T1. After a 2xx, the TU must end the dialog with a BYE (13.3.1.4).
    AckMissing,
    /// A response could not be sent. The transaction continues, because the peer may retransmit the
    /// INVITE.
    TransportError,
    /// The transaction has ended and can be dropped.
    Terminated,
}

impl InviteServer {
    /// Starts a transaction for a received INVITE. Nothing is sent until the TU supplies a
    /// response.
    #[must_use]
    pub const fn new(timers: TimerConfig, reliable: bool) -> Self {
        Self::in_state(InviteServerState::Proceeding, timers, reliable, Bytes::new())
    }

    /// Recovers a transaction in Proceeding. The last provisional response is sent at
    /// `retransmit_at`, or immediately if that has passed, and again for each retransmission of the
    /// INVITE.
    #[must_use]
    pub fn recover_proceeding(
        now: Millis,
        timers: TimerConfig,
        reliable: bool,
        provisional: Bytes,
        retransmit_at: Millis,
    ) -> Self {
        let mut server =
            Self::in_state(InviteServerState::Proceeding, timers, reliable, provisional);
        server.retransmit = RetransmitTimer::once(retransmit_at.max(now));
        server.in_proceeding(now, InviteServerInput::Timer);
        server
    }

    /// Recovers a transaction in Completed. The failure response is sent at `retransmit_at`, or
    /// immediately if that has passed, and is then retransmitted as usual.
    #[must_use]
    pub fn recover_completed(
        now: Millis,
        timers: TimerConfig,
        reliable: bool,
        failure: Bytes,
        retransmit_at: Millis,
    ) -> Self {
        let mut server = Self::in_state(InviteServerState::Completed, timers, reliable, failure);
        let first = retransmit_at.max(now);
        server.retransmit = if reliable {
            RetransmitTimer::once(first)
        } else {
            RetransmitTimer::sending_at(first, timers.t1_ms())
        };
        server.deadline = Some(timers.timeout(first));
        server.in_completed(now, InviteServerInput::Timer);
        server
    }

    /// Recovers a transaction in Accepted that has not seen an ACK. The 2xx is sent at
    /// `retransmit_at`, or immediately if that has passed, and is retransmitted until an ACK
    /// arrives.
    ///
    /// `answered_at` is when the 2xx was first sent. A takeover does not restart the 64×T1 ACK
    /// timeout, but the peer always gets at least T2 after the first retransmission.
    #[must_use]
    pub fn recover_accepted(
        now: Millis,
        timers: TimerConfig,
        reliable: bool,
        success: Bytes,
        answered_at: Millis,
        retransmit_at: Millis,
    ) -> Self {
        let mut server = Self::in_state(InviteServerState::Accepted, timers, reliable, success);
        let first = retransmit_at.max(now);
        server.awaits_ack = true;
        server.retransmit = RetransmitTimer::sending_at(first, timers.t1_ms());
        let at_least = first.plus_ms(u64::from(timers.t2_ms()));
        server.deadline = Some(timers.timeout(answered_at).max(at_least));
        server.in_accepted(now, InviteServerInput::Timer);
        server
    }

    /// Handles an input. Call [`Self::poll`] afterwards until it returns `None`.
    pub fn handle(&mut self, now: Millis, input: InviteServerInput) {
        match self.state {
            InviteServerState::Proceeding => self.in_proceeding(now, input),
            InviteServerState::Completed => self.in_completed(now, input),
            InviteServerState::Confirmed => self.in_confirmed(now, input),
            InviteServerState::Accepted => self.in_accepted(now, input),
            // 17.2.1: a terminated transaction is destroyed and matches no further messages.
            InviteServerState::Terminated => {}
        }
    }

    /// Returns the next pending output.
    pub fn poll(&mut self) -> Option<InviteServerOutput> {
        if self.pending.take_send() && !self.message.is_empty() {
            return Some(InviteServerOutput::Send(self.message.clone()));
        }
        self.pending.take_event().map(InviteServerOutput::Event)
    }

    /// Returns when [`InviteServerInput::Timer`] is next due.
    #[must_use]
    pub fn next_timer(&self) -> Option<Millis> {
        self.retransmit.at().into_iter().chain(self.deadline).min()
    }

    #[must_use]
    pub const fn state(&self) -> InviteServerState {
        self.state
    }

    /// Returns whether a 2xx is being retransmitted because no ACK has arrived.
    #[must_use]
    pub const fn awaits_ack(&self) -> bool {
        self.awaits_ack
    }

    fn in_proceeding(&mut self, now: Millis, input: InviteServerInput) {
        match input {
            InviteServerInput::Timer => {
                if self.retransmit.fire(now, 0) {
                    self.pending.send();
                }
            }
            InviteServerInput::Invite => {
                // Commit before you speak: until the admission is committed, send nothing, so that
                // the peer keeps retransmitting.
                if !self.message.is_empty() {
                    self.retransmit = RetransmitTimer::OFF;
                    self.pending.send();
                }
            }
            InviteServerInput::Provisional(response) => {
                self.retransmit = RetransmitTimer::OFF;
                self.message = response;
                self.pending.send();
            }
            InviteServerInput::Success { response, until_ack } => {
                self.state = InviteServerState::Accepted;
                self.awaits_ack = until_ack;
                self.message = response;
                self.pending.send();
                self.retransmit = if until_ack {
                    RetransmitTimer::after_sending(now, self.timers.t1_ms())
                } else {
                    RetransmitTimer::OFF
                };
                self.deadline = Some(self.timers.timeout(now));
            }
            InviteServerInput::Failure(response) => {
                self.state = InviteServerState::Completed;
                self.message = response;
                self.pending.send();
                self.retransmit = if self.reliable {
                    RetransmitTimer::OFF
                } else {
                    RetransmitTimer::after_sending(now, self.timers.t1_ms())
                };
                self.deadline = Some(self.timers.timeout(now));
            }
            // RFC 6026 section 7.1: report the error to the TU and stay in this state.
            InviteServerInput::TransportError => {
                self.pending.event(InviteServerEvent::TransportError);
            }
            // 17.2.1: there is no final response to acknowledge yet.
            InviteServerInput::Ack => {}
        }
    }

    fn in_completed(&mut self, now: Millis, input: InviteServerInput) {
        match input {
            InviteServerInput::Timer if self.is_past_deadline(now) => {
                self.pending.event(InviteServerEvent::AckMissing);
                self.terminate();
            }
            InviteServerInput::Timer => {
                if self.retransmit.fire(now, self.timers.t2_ms()) {
                    self.pending.send();
                }
            }
            InviteServerInput::Invite => self.pending.send(),
            InviteServerInput::Ack if self.reliable => self.terminate(),
            InviteServerInput::Ack => {
                self.state = InviteServerState::Confirmed;
                self.message = Bytes::new();
                self.retransmit = RetransmitTimer::OFF;
                self.deadline = Some(self.timers.linger(now));
            }
            // RFC 6026 section 7.1: report the error to the TU. Timers G and H keep running.
            InviteServerInput::TransportError => {
                self.pending.event(InviteServerEvent::TransportError);
            }
            // 17.2.1: responses after the final one are discarded.
            InviteServerInput::Provisional(_)
            | InviteServerInput::Success { .. }
            | InviteServerInput::Failure(_) => {}
        }
    }

    fn in_confirmed(&mut self, now: Millis, input: InviteServerInput) {
        match input {
            InviteServerInput::Timer => {
                if self.is_past_deadline(now) {
                    self.terminate();
                }
            }
            // 17.2.1: this state absorbs delayed INVITEs and retransmitted ACKs.
            InviteServerInput::Invite | InviteServerInput::Ack => {}
            // 17.2.1: responses after the final one are discarded.
            InviteServerInput::Provisional(_)
            | InviteServerInput::Success { .. }
            | InviteServerInput::Failure(_) => {}
            // 17.2.1: nothing is sent in this state.
            InviteServerInput::TransportError => {}
        }
    }

    fn in_accepted(&mut self, now: Millis, input: InviteServerInput) {
        match input {
            InviteServerInput::Timer if self.is_past_deadline(now) => {
                if self.awaits_ack {
                    self.pending.event(InviteServerEvent::AckMissing);
                }
                self.terminate();
            }
            InviteServerInput::Timer => {
                if self.retransmit.fire(now, self.timers.t2_ms()) {
                    self.pending.send();
                }
            }
            InviteServerInput::Ack => {
                self.awaits_ack = false;
                self.retransmit = RetransmitTimer::OFF;
                self.message = Bytes::new();
                self.pending.event(InviteServerEvent::Ack);
            }
            // RFC 6026 section 7.1: further 2xx responses from the TU are sent. The state and timer
            // L are unchanged.
            InviteServerInput::Success { response, until_ack: _ } => {
                self.message = response;
                self.pending.send();
            }
            // RFC 6026 section 7.1: report the error to the TU. Timer L keeps running.
            InviteServerInput::TransportError => {
                self.pending.event(InviteServerEvent::TransportError);
            }
            // RFC 6026 section 7.1: retransmitted INVITEs are absorbed, because the 2xx has its own
            // timer.
            InviteServerInput::Invite => {}
            // RFC 6026 section 7.1: only a 2xx can follow a 2xx.
            InviteServerInput::Provisional(_) | InviteServerInput::Failure(_) => {}
        }
    }

    fn terminate(&mut self) {
        self.state = InviteServerState::Terminated;
        self.awaits_ack = false;
        self.message = Bytes::new();
        self.retransmit = RetransmitTimer::OFF;
        self.deadline = None;
        self.pending.event(InviteServerEvent::Terminated);
    }

    fn is_past_deadline(&self, now: Millis) -> bool {
        self.deadline.is_some_and(|deadline| deadline <= now)
    }

    const fn in_state(
        state: InviteServerState,
        timers: TimerConfig,
        reliable: bool,
        message: Bytes,
    ) -> Self {
        Self {
            state,
            reliable,
            awaits_ack: false,
            pending: PendingOutput::new(),
            timers,
            message,
            retransmit: RetransmitTimer::OFF,
            deadline: None,
        }
    }
}

impl EventKind for InviteServerEvent {
    const ALL: &'static [Self] =
        &[Self::Ack, Self::AckMissing, Self::TransportError, Self::Terminated];

    fn bit(self) -> u8 {
        1 << (self as u8)
    }
}
