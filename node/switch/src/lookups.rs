//! Executes the queries of a shard's calls, while the shard continues with other work.
//!
//! Invariant: queries are bounded in number and time. Beyond that, a call continues without the
//! result.

use std::future::pending;
use std::time::Duration;

use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use holdline_call::{Input, Query};
use holdline_model::CallId;
use holdline_transport::dns::Locator;
use tokio::time::timeout;

/// The queries of one shard that are in flight.
#[derive(Debug)]
pub(crate) struct PendingLookups {
    locator: Locator,
    in_flight: FuturesUnordered<BoxFuture<'static, Input>>,
}

impl PendingLookups {
    pub(crate) fn new(locator: Locator) -> Self {
        Self { locator, in_flight: FuturesUnordered::new() }
    }

    /// Starts a query. If too many are in flight, returns its outcome at once.
    pub(crate) fn start(&mut self, call: CallId, query: Query) -> Option<Input> {
        if self.in_flight.len() >= MAX_IN_FLIGHT {
            holdline_metrics::sip_waits_total("dns", "queue_full").increment(1);
            return Some(Input::Queried { call, query });
        }
        let locator = self.locator.clone();
        self.in_flight.push(Box::pin(async move {
            let Query::Dns(name) = &query;
            // The locator caches the result.
            let _outcome = timeout(MAX_DELAY, locator.find(name, Duration::ZERO)).await;
            Input::Queried { call, query }
        }));
        None
    }

    /// Waits for a query to finish. Pends if there is none. Cancel-safe.
    pub(crate) async fn ready(&mut self) -> Input {
        let Some(outcome) = self.in_flight.next().await else { return pending().await };
        outcome
    }
}

const MAX_IN_FLIGHT: usize = 64;

/// The longest that a call waits, which is far less than the sender of a 2xx waits for the ACK.
const MAX_DELAY: Duration = Duration::from_secs(3);
