//! Holds responses until a host name in them is resolved.
//!
//! A 2xx creates a dialog, which is committed with the peer's address. If that is an unresolved
//! host name, the 2xx waits here while its shard continues with other work. Host names in requests
//! are also resolved once the sender is accepted, but the request does not wait, because its dialog
//! is created later.
//!
//! Invariant: waiting responses are bounded in number and time. Beyond that, a response proceeds
//! unresolved.
//!
//! Invariant: an unknown source cannot trigger a DNS query.

use std::future::pending;
use std::time::Duration;

use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use holdline_call::{Input, next_hop_name};
use holdline_model::WaitQueue;
use holdline_sip::locate::LocateRequest;
use holdline_sip::message::Message;
use holdline_transport::dns::Locator;
use tokio::time::timeout;

/// The responses of one shard that are waiting for DNS.
#[derive(Debug)]
pub(crate) struct PendingLookups {
    locator: Locator,
    pub(crate) waiting: WaitQueue<LocateRequest, Input>,
    in_flight: FuturesUnordered<BoxFuture<'static, LocateRequest>>,
    /// The host name in the current request, held until its sender is accepted.
    pending: Option<LocateRequest>,
}

impl PendingLookups {
    pub(crate) fn new(locator: Locator) -> Self {
        Self {
            locator,
            waiting: WaitQueue::new("dns", MAX_WAITING),
            in_flight: FuturesUnordered::new(),
            pending: None,
        }
    }

    /// Returns the input unless it has to wait. `is_expected` checks that a response matches one of
    /// our requests.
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
        let repeats = |known: &Input| match known {
            Input::Sip { message: known, .. } => known.bytes() == message.bytes(),
            _ => false,
        };
        if self.waiting.get(&query).any(repeats) {
            return None;
        }
        self.waiting.push(query, input).err()
    }

    /// Starts resolving the host name in the current request, whose sender was accepted.
    pub(crate) fn sender_accepted(&mut self) {
        if let Some(query) = self.pending.take() {
            self.resolve(&query);
        }
    }

    /// Discards the host name in the current request, which has been handled.
    pub(crate) fn forget(&mut self) {
        self.pending = None;
    }

    /// Starts a DNS lookup. Returns false if too many are pending.
    fn resolve(&mut self, query: &LocateRequest) -> bool {
        if self.waiting.is_full() || self.in_flight.len() >= MAX_WAITING {
            holdline_metrics::sip_waits_total("dns", "queue_full").increment(1);
            return false;
        }
        if !self.waiting.contains(query) {
            let (locator, query) = (self.locator.clone(), query.clone());
            self.in_flight.push(Box::pin(async move {
                // The locator caches the result.
                let _outcome = timeout(MAX_DELAY, locator.find(&query, Duration::ZERO)).await;
                query
            }));
        }
        true
    }

    /// Waits for a lookup to finish and returns the inputs that were waiting for it. Pends if there
    /// is none. Cancel-safe.
    pub(crate) async fn ready(&mut self) -> Vec<Input> {
        let Some(query) = self.in_flight.next().await else { return pending().await };
        self.waiting.take(&query)
    }
}

/// The maximum number of waiting responses, and of lookups in flight, per shard.
const MAX_WAITING: usize = 64;

/// The longest that a 2xx waits, which is far less than its sender waits for the ACK.
const MAX_DELAY: Duration = Duration::from_secs(3);
