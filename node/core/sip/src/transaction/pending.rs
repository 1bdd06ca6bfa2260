//! The outputs of a transaction that have not been polled yet.
//!
//! One input produces at most one message and a few events, so a flag and a bit set replace a
//! queue. They take two bytes and cannot grow if the caller fails to poll. The message is returned
//! first, followed by the events in declaration order, which is also their chronological order.

use std::marker::PhantomData;

/// A fieldless event enum that can be stored in a bit set.
pub(super) trait EventKind: Copy + 'static {
    /// All events, in the order in which they are returned. At most 8.
    const ALL: &'static [Self];
    /// Returns this event's unique bit.
    fn bit(self) -> u8;
}

/// The outputs that `poll` has yet to return. The message itself is stored in the transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct PendingOutput<E> {
    send: bool,
    events: u8,
    kind: PhantomData<E>,
}

impl<E: EventKind> PendingOutput<E> {
    pub(super) const fn new() -> Self {
        Self { send: false, events: 0, kind: PhantomData }
    }

    /// Marks the stored message for sending.
    pub(super) const fn send(&mut self) {
        self.send = true;
    }

    /// Adds an event.
    pub(super) fn event(&mut self, event: E) {
        self.events |= event.bit();
    }

    /// Returns and clears the send flag.
    pub(super) const fn take_send(&mut self) -> bool {
        std::mem::replace(&mut self.send, false)
    }

    /// Removes and returns the next event.
    pub(super) fn take_event(&mut self) -> Option<E> {
        let event = E::ALL.iter().copied().find(|event| self.events & event.bit() != 0)?;
        self.events &= !event.bit();
        Some(event)
    }
}
