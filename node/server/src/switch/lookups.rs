//! Answers that wait until it is known where a name in them leads.
//!
//! The dialog that a 2xx makes is committed with the address of its peer. If that is a name which is not
//! known yet, the 2xx waits for the name server, here and alone: its shard goes on with everything
//! else. Names in requests are asked for as well, once their senders have been let in, but nothing waits for them:
//! their dialog is made by an answer, later.
//!
//! Invariant: what waits is bounded, in number and in time; then it goes on without the name.
//! Invariant: no stranger has name servers asked for anything.

use std::collections::VecDeque;
use std::future::pending;
use std::time::Duration;

use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use holdline_call::{Input, next_hop_name};
use holdline_sip::locate::LocateRequest;
use holdline_sip::message::Message;
use holdline_transport::dns::Locator;
use tokio::time::timeout;

/// What waits in one shard.
#[derive(Debug)]
pub(crate) struct PendingLookups {
    locator: Locator,
    waiting: VecDeque<(LocateRequest, Input)>,
    in_flight: FuturesUnordered<BoxFuture<'static, LocateRequest>>,
    /// What the last request names, until it is known whether its sender is let in.
    pending: Option<LocateRequest>,
}

impl PendingLookups {
    pub(crate) fn new(locator: Locator) -> Self {
        Self { locator, waiting: VecDeque::new(), in_flight: FuturesUnordered::new(), pending: None }
    }

    /// Gives the input back if it need not wait. `is_expected`: whether an answer is to a request of ours.
    pub(crate) fn pass(
        &mut self,
        input: Input,
        is_expected: impl FnOnce(&Message) -> bool,
    ) -> Option<Input> {
        let Input::Sip { flow, message, .. } = &input else { return Some(input) };
        let Some(query) = next_hop_name(message, *flow) else { return Some(input) };
        if self.locator.is_fresh(&query, Duration::ZERO) {
            return Some(input);
        }
        if message.is_request() {
            self.pending = Some(query);
            return Some(input);
        }
        if !is_expected(message) || !self.resolve(&query) {
            return Some(input);
        }
        if message.status().is_none_or(|status| status < 200) {
            return Some(input);
        }
        let repeats = |(_, known): &(LocateRequest, Input)| match known {
            Input::Sip { message: known, .. } => known.bytes() == message.bytes(),
            _ => false,
        };
        if !self.waiting.iter().any(repeats) {
            holdline_metrics::dns_waits_total("waited").increment(1);
            self.waiting.push_back((query, input));
        }
        None
    }

    /// How many answers wait.
    pub(crate) fn len(&self) -> usize {
        self.waiting.len()
    }

    /// The sender of the last request is let in.
    pub(crate) fn sender_accepted(&mut self) {
        if let Some(query) = self.pending.take() {
            self.resolve(&query);
        }
    }

    /// The last request is dealt with.
    pub(crate) fn forget(&mut self) {
        self.pending = None;
    }

    /// Has a name server asked; false if too much is asked already.
    fn resolve(&mut self, query: &LocateRequest) -> bool {
        let is_in_flight = self.waiting.iter().any(|(known, _)| known == query);
        if self.waiting.len() >= MAX_WAITING || self.in_flight.len() >= MAX_WAITING {
            holdline_metrics::dns_waits_total("queue_full").increment(1);
            return false;
        }
        if !is_in_flight {
            let (locator, query) = (self.locator.clone(), query.clone());
            self.in_flight.push(Box::pin(async move {
                // What came of it is remembered there.
                let _outcome = timeout(MAX_DELAY, locator.find(&query, Duration::ZERO)).await;
                query
            }));
        }
        true
    }

    /// The inputs that need not wait any longer; pends while there are none. Cancel-safe.
    pub(crate) async fn ready(&mut self) -> Vec<Input> {
        let Some(query) = self.in_flight.next().await else { return pending().await };
        let (ready, waiting): (VecDeque<_>, _) =
            self.waiting.drain(..).partition(|(known, _)| *known == query);
        self.waiting = waiting;
        ready.into_iter().map(|(_, input)| input).collect()
    }
}

/// Answers that wait in a shard, and names that are asked for because of its messages.
const MAX_WAITING: usize = 64;

/// How long a 2xx waits at most: shorter than its sender would wait for the ACK by far.
const MAX_DELAY: Duration = Duration::from_secs(3);
