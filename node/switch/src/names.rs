//! Resolves the host names of trunks before a call needs them, and refreshes them before they
//! expire.
//!
//! Invariant: no message waits for DNS because of a trunk.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::join_all;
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
pub(crate) async fn follow(
    locator: Locator,
    mut config: watch::Receiver<Arc<ActiveConfig>>,
    looked_up: Arc<AtomicBool>,
    stop: CancellationToken,
) {
    let mut logged: BTreeMap<Name, Result<Arc<Location>, LocateError>> = BTreeMap::new();
    loop {
        let active = Arc::clone(&config.borrow_and_update());
        let trunks = active.host_names();
        let is_configured = active.version > 0;
        drop(active);
        if trunks.is_empty() {
            looked_up.fetch_or(is_configured, Ordering::Relaxed);
            tokio::select! {
                () = stop.cancelled() => return,
                changed = config.changed() => if changed.is_err() { return },
            }
            continue;
        }
        let due = trunks.iter().filter(|(_, query)| !locator.is_fresh(query, AHEAD));
        let locator = &locator;
        let lookups =
            due.map(|(name, query)| async move { (name, query, locator.find(query, AHEAD).await) });
        let found = tokio::select! {
            () = stop.cancelled() => return,
            found = join_all(lookups) => found,
        };
        looked_up.store(true, Ordering::Relaxed);
        for (name, query, outcome) in found {
            let addresses = outcome.as_ref().map_or(0, |location| location.addresses().count());
            if logged.get(name) == Some(&outcome) {
                continue;
            }
            match &outcome {
                Ok(_) => info!(
                    event = "trunk.resolved", trunk = %name, %query, addresses,
                    "trunk host name resolved"
                ),
                Err(error) => warn!(
                    event = "trunk.unresolved",
                    trunk = %name, %error,
                    "trunk host name does not resolve, so the trunk receives no calls; see \
                     `holdline trunk show {name}`"
                ),
            }
            logged.insert(name.clone(), outcome);
        }
        tokio::select! {
            () = stop.cancelled() => return,
            () = tokio::time::sleep(POLL_INTERVAL) => {}
        }
    }
}

/// How long before its expiry a result is refreshed.
const AHEAD: Duration = Duration::from_millis(500);

/// How often to check for results that need refreshing.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
