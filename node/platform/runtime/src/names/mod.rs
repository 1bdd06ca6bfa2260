//! Resolves the host names of trunks before a call needs them, and refreshes them before they
//! expire.
//!
//! Invariant: no message waits for DNS because of a trunk.

mod rows;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::{join_all, join3};
use holdline_model::{Listener, Name};
use holdline_routing::Names;
use holdline_sip::locate::{LocateCapabilities, LocateError, LocateRequest, Location};
use holdline_transport::dns::Locator;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use crate::active_config::ActiveConfig;

/// The DNS cache as the call engines see it.
#[derive(Clone, Debug)]
pub struct KnownNames(pub Locator);

impl Names for KnownNames {
    fn location(&self, query: &LocateRequest) -> Option<Arc<Location>> {
        self.0.last(query)?.ok()
    }

    fn hosts_at(&self, ip: IpAddr) -> Vec<LocateRequest> {
        self.0.hosts_at(ip)
    }

    fn is_fresh(&self, query: &LocateRequest) -> bool {
        self.0.is_fresh(query, Duration::ZERO)
    }
}

/// Returns the transports and address families that these listeners support. The order of
/// preference is UDP, TCP, TLS.
pub fn capabilities(listeners: &[Listener]) -> LocateCapabilities {
    let mut transports: Vec<_> = listeners.iter().map(|listener| listener.transport).collect();
    transports.sort_unstable();
    transports.dedup();
    LocateCapabilities {
        transports,
        v4: listeners.iter().any(|listener| listener.addr.is_ipv4()),
        v6: listeners.iter().any(|listener| listener.addr.is_ipv6()),
    }
}

/// Keeps the host names of trunks resolved until `stop` is cancelled.
///
/// `looked_up` is set after the first round of lookups, whatever their outcome, and stays set:
/// otherwise adding a trunk would make all nodes unready at once.
pub async fn follow(
    locator: Locator,
    config: watch::Receiver<Arc<ActiveConfig>>,
    looked_up: Arc<AtomicBool>,
    stop: CancellationToken,
) {
    let of_document = CancellationToken::new();
    let of_rows = CancellationToken::new();
    let first_round = async {
        of_document.cancelled().await;
        let _or_too_slow = tokio::time::timeout(ROWS_WAIT, of_rows.cancelled()).await;
        looked_up.store(true, Ordering::Relaxed);
    };
    let all = join3(
        follow_document(&locator, config.clone(), &of_document),
        rows::follow(&locator, config, &of_rows),
        first_round,
    );
    stop.run_until_cancelled(Box::pin(all)).await;
}

/// Resolves the trunks of the document. `looked_up` is cancelled after the first round.
async fn follow_document(
    locator: &Locator,
    mut config: watch::Receiver<Arc<ActiveConfig>>,
    looked_up: &CancellationToken,
) {
    let table = locator.document_hosts();
    let mut version = 0;
    let mut trunks: BTreeMap<Name, LocateRequest> = BTreeMap::new();
    loop {
        let active = Arc::clone(&config.borrow_and_update());
        if std::mem::replace(&mut version, active.version) != active.version {
            let previous = std::mem::replace(&mut trunks, active.host_names());
            let kept = BTreeSet::from_iter(trunks.values());
            let removed = previous.values().filter(|query| !kept.contains(query));
            removed.for_each(|query| table.remove(query));
        }
        drop(active);
        let lookups = trunks.iter().map(|(name, query)| async move {
            let is_due = !locator.is_fresh(query, AHEAD);
            let found = if is_due { Some(locator.find(query, AHEAD).await) } else { None };
            // The table follows the cache, which calls use too, and which a full queue leaves unchanged.
            let Some(outcome) = locator.cached(query).or(found) else { return };
            if table.set(query, &outcome) {
                log(name, query, &outcome);
            }
        });
        join_all(Vec::from_iter(lookups)).await;
        if version > 0 {
            looked_up.cancel();
        }
        if !trunks.is_empty() {
            tokio::time::sleep(POLL_INTERVAL).await;
        } else if config.changed().await.is_err() {
            return;
        }
    }
}

fn log(trunk: &Name, query: &LocateRequest, outcome: &Result<Arc<Location>, LocateError>) {
    match outcome {
        Ok(location) => info!(
            event = "trunk.resolved", %trunk, %query, addresses = location.addresses().count(),
            "trunk host name resolved"
        ),
        Err(error) => warn!(
            event = "trunk.unresolved",
            %trunk, %error,
            "trunk host name does not resolve, so the trunk receives no calls; see \
             `holdline trunk show {trunk}`"
        ),
    }
}

/// How long a starting node stays unready for the host names of rows. The name servers of a few customers
/// must not keep it from serving all others.
const ROWS_WAIT: Duration = Duration::from_secs(5);

/// How long before its expiry a result is refreshed.
const AHEAD: Duration = Duration::from_millis(500);

/// How often to check for results that need refreshing.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
