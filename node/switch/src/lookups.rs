//! Executes the queries of a shard's calls, while the shard continues with other work.
//!
//! Invariant: queries are bounded in number and time. Beyond that, a call continues without the
//! result.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use holdline_call::{Input, Query};
use holdline_model::CallId;
use holdline_runtime::active_config::ActiveConfig;
use holdline_runtime::clock::Clock;
use holdline_transport::dns::Locator;
use tokio::sync::watch;
use tokio::time::timeout;

/// The queries of one shard that are in flight.
#[derive(Debug)]
pub(crate) struct PendingLookups {
    locator: Locator,
    config: watch::Receiver<Arc<ActiveConfig>>,
    clock: Clock,
    names: FuturesUnordered<BoxFuture<'static, Input>>,
    /// Kept apart, so that slow servers cannot displace DNS queries. The engine bounds their number.
    certificates: FuturesUnordered<BoxFuture<'static, Input>>,
}

impl PendingLookups {
    pub(crate) fn new(
        locator: Locator,
        config: watch::Receiver<Arc<ActiveConfig>>,
        clock: Clock,
    ) -> Self {
        let (names, certificates) = Default::default();
        Self { locator, config, clock, names, certificates }
    }

    /// Starts a query. If too many are in flight, returns its outcome at once.
    pub(crate) fn start(&mut self, call: CallId, query: Query) -> Option<Input> {
        match query.clone() {
            Query::Dns(..) if self.names.len() >= MAX_IN_FLIGHT => {
                holdline_metrics::queue_overflows_total("sip_dns").increment(1);
                return Some(Input::Queried { call, query });
            }
            Query::Dns(name, peer) => {
                let locator = self.locator.clone();
                self.names.push(Box::pin(async move {
                    // The locator caches the result.
                    let _outcome = timeout(MAX_DELAY, locator.find_for(&peer, &name)).await;
                    Input::Queried { call, query }
                }));
            }
            Query::Certificate(url) => {
                let stir = Arc::clone(&self.config.borrow().stir);
                let now = self.clock.utc();
                self.certificates.push(Box::pin(async move {
                    stir.fetch(now, &url).await;
                    Input::Queried { call, query }
                }));
            }
        }
        None
    }

    /// Waits for a query to finish. Pends if there is none. Cancel-safe.
    pub(crate) async fn ready(&mut self) -> Input {
        tokio::select! {
            biased;
            Some(outcome) = self.names.next() => outcome,
            Some(outcome) = self.certificates.next() => outcome,
            else => pending().await,
        }
    }
}

const MAX_IN_FLIGHT: usize = 4 * Locator::MAX_PER_PEER;

/// The longest that a call waits, which is far less than the sender of a 2xx waits for the ACK.
const MAX_DELAY: Duration = Duration::from_secs(3);
