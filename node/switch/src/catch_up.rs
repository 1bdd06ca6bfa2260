//! Read barriers: before a request is rejected on the basis of local state, this node applies
//! everything that is committed.
//!
//! One barrier serves all requests that arrived before it started. Later requests wait for the next
//! barrier, because they may depend on later commits.
//!
//! Invariant: waiting requests are bounded, in number by the engine and in time by this module.

use std::future::pending;
use std::mem;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use holdline_call::Input;
use holdline_runtime::Replica;

/// The requests of one shard that are waiting for a read barrier.
pub(crate) struct CatchUp {
    replica: Replica,
    /// Tickets that arrived after the current barrier started.
    next: Vec<u64>,
    in_flight: Option<BoxFuture<'static, (Vec<u64>, bool)>>,
}

impl CatchUp {
    pub(crate) const fn new(replica: Replica) -> Self {
        Self { replica, next: Vec::new(), in_flight: None }
    }

    /// Requests a read barrier. [`CatchUp::ready`] reports its completion.
    pub(crate) fn request(&mut self, ticket: u64) {
        self.next.push(ticket);
        if self.in_flight.is_none() {
            self.start_barrier();
        }
    }

    fn start_barrier(&mut self) {
        let tickets = mem::take(&mut self.next);
        let replica = self.replica.clone();
        let in_flight = async move { (tickets, replica.catch_up(TIMEOUT).await) };
        self.in_flight = Some(in_flight.boxed());
    }

    /// Waits for the current barrier and returns the inputs for the engine. Pends if there is none.
    /// Cancel-safe.
    pub(crate) async fn ready(&mut self) -> Vec<Input> {
        let Some(in_flight) = &mut self.in_flight else { return pending().await };
        let (tickets, is_current) = in_flight.await;
        self.in_flight = None;
        if !self.next.is_empty() {
            self.start_barrier();
        }
        tickets.into_iter().map(|ticket| Input::CaughtUp { ticket, is_current }).collect()
    }
}

/// Longer than an election within a PoP, and much shorter than a caller's timeout.
const TIMEOUT: Duration = Duration::from_secs(4);
