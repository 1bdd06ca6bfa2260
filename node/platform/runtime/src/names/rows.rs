//! Keeps the host names of the rows' trunks resolved. There may be one for each customer.
//!
//! Invariant: these lookups share neither a cache nor a queue with those of carriers and calls, and a
//! changed row costs only the lookup of its own new host names.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use holdline_model::Name;
use holdline_sip::locate::{LocateError, LocateRequest, Location};
use holdline_transport::dns::Locator;
use holdline_types::Backoff;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use crate::active_config::ActiveConfig;
use crate::peer_index::host_name;

/// The host names of the rows. Each is new, scheduled or being looked up.
#[derive(Debug, Default)]
struct RowHosts {
    hosts: BTreeMap<LocateRequest, Host>,
    /// The serial number of the last trunk that was taken from the index.
    serial: u64,
    new: VecDeque<LocateRequest>,
    due: BTreeSet<(Instant, LocateRequest)>,
    /// The number of hosts whose first lookup has not ended.
    unknown: usize,
}

#[derive(Debug, Default)]
struct Host {
    /// The trunks that have had this host name since its last lookup.
    trunks: BTreeSet<Name>,
    /// The number of consecutive lookups that have failed.
    failures: u32,
    resolved_at: Option<Instant>,
}

/// Runs until the configuration's channel closes. `looked_up` is cancelled once every host name has been
/// looked up.
pub(super) async fn follow(
    locator: &Locator,
    mut config: watch::Receiver<Arc<ActiveConfig>>,
    looked_up: &CancellationToken,
) {
    let mut hosts = RowHosts::default();
    let mut lookups = FuturesUnordered::new();
    loop {
        let active = Arc::clone(&config.borrow_and_update());
        let has_more = hosts.take_new(&active);
        for _ in lookups.len()..MAX_LOOKUPS {
            let Some(host) = hosts.next(Instant::now()) else { break };
            if hosts.is_used(&host, &active) {
                lookups.push(async move {
                    let (outcome, ttl) = locator.find_uncached(&host).await;
                    (host, outcome, ttl)
                });
            } else {
                locator.row_hosts().remove(&host);
            }
        }
        if active.version > 0 && !has_more && hosts.unknown == 0 {
            looked_up.cancel();
        }
        drop(active);
        let now = Instant::now();
        let next =
            if hosts.new.is_empty() { hosts.due.first().map(|(at, _)| *at) } else { Some(now) };
        let next = next.filter(|_| lookups.len() < MAX_LOOKUPS);
        tokio::select! {
            biased;
            Some((host, outcome, ttl)) = lookups.next() => hosts.finish(locator, host, &outcome, ttl),
            changed = config.changed() => if changed.is_err() { return },
            () = tokio::task::yield_now(), if has_more => {}
            () = sleep_until(next.unwrap_or(now)), if next.is_some() => {}
        }
    }
}

impl RowHosts {
    /// Takes a batch of the trunks that were added or changed. Returns whether more may remain.
    fn take_new(&mut self, active: &ActiveConfig) -> bool {
        let mut count = 0;
        for (serial, trunk) in active.index.named_after(self.serial).take(BATCH) {
            count += 1;
            self.serial = *serial;
            let Some(host) = active.tenants.trunk(trunk).and_then(host_name) else { continue };
            if !self.hosts.contains_key(host) {
                self.new.push_back(host.clone());
                self.unknown += 1;
            }
            self.hosts.entry(host.clone()).or_default().trunks.insert(trunk.clone());
        }
        count == BATCH
    }

    /// Takes the next host to look up. New ones come first, because their trunks do not work until then.
    fn next(&mut self, now: Instant) -> Option<LocateRequest> {
        self.new.pop_front().or_else(|| {
            self.due.first().filter(|(at, _)| *at <= now)?;
            self.due.pop_first().map(|(_, host)| host)
        })
    }

    /// Returns whether a trunk still has this host name, and forgets it otherwise.
    fn is_used(&mut self, host: &LocateRequest, active: &ActiveConfig) -> bool {
        let Some(known) = self.hosts.get_mut(host) else { return false };
        known.trunks.retain(|trunk| active.tenants.trunk(trunk).and_then(host_name) == Some(host));
        if !known.trunks.is_empty() {
            return true;
        }
        self.unknown -= usize::from(known.is_unknown());
        self.hosts.remove(host);
        false
    }

    fn finish(
        &mut self,
        locator: &Locator,
        host: LocateRequest,
        outcome: &Result<Arc<Location>, LocateError>,
        ttl: Duration,
    ) {
        let Some(known) = self.hosts.get_mut(&host) else { return };
        let now = Instant::now();
        self.unknown -= usize::from(known.is_unknown());
        let is_outage = matches!(outcome, Err(LocateError::Failed { .. }));
        let is_kept = is_outage && known.resolved_at.is_some_and(|at| now < at + MAX_AGE);
        let is_changed = !is_kept && locator.row_hosts().set(&host, outcome);
        let is_news = is_changed && (outcome.is_err() || known.failures > 0);
        if let Some(trunk) = known.trunks.first().filter(|_| is_news) {
            super::log(trunk, &host, outcome);
        }
        let wait = if outcome.is_ok() {
            known.failures = 0;
            known.resolved_at = Some(now);
            ttl.clamp(MIN_REFRESH, MAX_REFRESH)
        } else {
            known.failures = known.failures.saturating_add(1);
            Backoff::new(FIRST_RETRY, MAX_RETRY).delay(known.failures)
        };
        self.due.insert((now + wait, host));
    }
}

impl Host {
    const fn is_unknown(&self) -> bool {
        self.failures == 0 && self.resolved_at.is_none()
    }
}

/// The maximum number of lookups in progress. Further host names wait for their turn.
const MAX_LOOKUPS: usize = 128;

/// The number of trunks that are taken from the index in one step.
const BATCH: usize = 256;

/// Shorter TTLs are raised to this value, because each customer chooses its own.
const MIN_REFRESH: Duration = Duration::from_secs(15);
const MAX_REFRESH: Duration = Duration::from_secs(3_600);

/// How long after the last success a result stays in use while the name servers fail.
const MAX_AGE: Duration = Duration::from_secs(7_200);

/// The delay after a failed lookup. It doubles with each further one.
const FIRST_RETRY: Duration = Duration::from_secs(5);
const MAX_RETRY: Duration = Duration::from_secs(300);
