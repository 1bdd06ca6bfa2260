//! Resolves SIP hosts to addresses (RFC 3263), caching results and sharing concurrent queries.

use std::cell::RefCell;
use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::net::IpAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::join_all;
use holdline_sip::locate::{
    CacheLookup, CacheOptions, DnsCache, DnsQuery, DnsReply, DnsView, LocateCapabilities,
    LocateError, LocateLimits, LocateRequest, LocateStep, Location, locate,
};
use holdline_types::Millis;
use parking_lot::{Mutex, RwLock};
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::{HostTable, Resolver};

/// Limits and timeouts of a [`Locator`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LocatorOptions {
    /// Settings of the DNS record cache. Its capacity also bounds the hosts whose result is cached.
    pub cache: CacheOptions,
    /// The timeout for one query, including retries and time spent queued.
    pub timeout: Duration,
    /// The maximum number of queries in flight.
    pub concurrent: usize,
    /// The maximum number of queries in flight or queued. Further queries fail immediately.
    pub waiting: usize,
}

impl Default for LocatorOptions {
    fn default() -> Self {
        Self {
            cache: CacheOptions::default(),
            timeout: Duration::from_secs(5),
            concurrent: 4 * Locator::MAX_PER_PEER,
            waiting: 256,
        }
    }
}

/// A caching RFC 3263 resolver. Clones share the same state.
#[derive(Clone)]
pub struct Locator {
    inner: Arc<LocatorShared>,
}

struct LocatorShared {
    resolver: Option<Arc<dyn Resolver>>,
    capabilities: LocateCapabilities,
    options: LocatorOptions,
    /// Never held across an await.
    state: Mutex<LocatorState>,
    document_hosts: HostTable,
    row_hosts: HostTable,
    /// The host name that keeps each contested address.
    holders: RwLock<BTreeMap<IpAddr, String>>,
    semaphore: Semaphore,
    tasks: TaskTracker,
    stop: CancellationToken,
    created_at: Instant,
}

struct LocatorState {
    cache: DnsCache,
    found: BTreeMap<LocateRequest, FoundServers>,
    /// Pending queries. Each channel closes when its query completes.
    pending: HashMap<DnsQuery, watch::Receiver<()>>,
    /// Each lookup for a peer, and each query that it has started, holds a reference.
    shares: HashMap<String, Weak<()>>,
}

#[derive(Clone)]
struct FoundServers {
    outcome: Result<Arc<Location>, LocateError>,
    until: Millis,
    used_at: Millis,
}

impl Locator {
    /// The maximum number of lookups and queries that are in progress for one peer.
    pub const MAX_PER_PEER: usize = 48;

    /// Creates a locator with an empty cache. Queries run on `tasks` and are abandoned when `stop`
    /// is cancelled.
    #[must_use]
    pub fn new(
        resolver: Arc<dyn Resolver>,
        capabilities: LocateCapabilities,
        options: LocatorOptions,
        tasks: TaskTracker,
        stop: CancellationToken,
    ) -> Self {
        Self::build(Some(resolver), capabilities, options, tasks, stop)
    }

    /// Creates a locator without a DNS client. It resolves only IP address literals.
    #[must_use]
    pub fn without_dns(capabilities: LocateCapabilities) -> Self {
        let tasks = TaskTracker::new();
        let stop = CancellationToken::new();
        Self::build(None, capabilities, LocatorOptions::default(), tasks, stop)
    }

    /// Returns whether the locator has a DNS client.
    #[must_use]
    pub fn has_dns(&self) -> bool {
        self.inner.resolver.is_some()
    }

    fn build(
        resolver: Option<Arc<dyn Resolver>>,
        capabilities: LocateCapabilities,
        options: LocatorOptions,
        tasks: TaskTracker,
        stop: CancellationToken,
    ) -> Self {
        let cache = DnsCache::new(options.cache.clone());
        let (found, pending, shares) = Default::default();
        let state = LocatorState { cache, found, pending, shares };
        let semaphore = Semaphore::new(options.concurrent.max(1));
        let state = Mutex::new(state);
        let created_at = Instant::now();
        Self {
            inner: Arc::new(LocatorShared {
                resolver,
                capabilities,
                options,
                state,
                document_hosts: HostTable::default(),
                row_hosts: HostTable::default(),
                holders: RwLock::default(),
                semaphore,
                tasks,
                stop,
                created_at,
            }),
        }
    }

    /// Returns the copies of the results for the document's trunks, which serve lookups by address.
    #[must_use]
    pub fn document_hosts(&self) -> &HostTable {
        &self.inner.document_hosts
    }

    /// Returns the results for the trunks of rows, which are too many for the cache. See
    /// [`Self::find_uncached`].
    #[must_use]
    pub fn row_hosts(&self) -> &HostTable {
        &self.inner.row_hosts
    }

    /// Returns the most recent result for a host, or `None` if there is none. The result may have
    /// expired; see [`Locator::is_fresh`]. Never waits.
    #[must_use]
    pub fn last(&self, request: &LocateRequest) -> Option<Result<Arc<Location>, LocateError>> {
        let of_row = self.row_hosts().get(request);
        if of_row.is_some() && self.document_hosts().get(request).is_none() {
            return of_row;
        }
        self.cached(request)
    }

    /// Returns the host names of trunks that resolve to `address`, in the order in which they got it.
    #[must_use]
    pub fn hosts_at(&self, address: IpAddr) -> Vec<LocateRequest> {
        let mut all = self.row_hosts().at(address);
        all.extend(self.document_hosts().at(address));
        if all.len() > 1 {
            let holders = self.inner.holders.read();
            let holder = holders.get(&address.to_canonical());
            all.sort_by_key(|(since, host)| {
                (holder.is_none_or(|name| **name != *host.host), *since)
            });
        }
        let mut hosts = Vec::with_capacity(all.len());
        for (_, host) in all {
            if !hosts.contains(&host) {
                hosts.push(host);
            }
        }
        hosts
    }

    /// Sets the host names that count as the first at their addresses, whatever this node has seen.
    pub fn set_holders(&self, holders: &BTreeMap<IpAddr, String>) {
        if *self.inner.holders.read() != *holders {
            self.inner.holders.write().clone_from(holders);
        }
    }

    /// Returns a page of the addresses that the host names of trunks have, in order.
    #[must_use]
    pub fn addresses_after(&self, after: Option<IpAddr>, limit: usize) -> Vec<IpAddr> {
        let mut page = self.row_hosts().addresses_after(after, limit);
        page.extend(self.document_hosts().addresses_after(after, limit));
        page.sort_unstable();
        page.dedup();
        page.truncate(limit);
        page
    }

    /// Returns whether the last lookup of a trunk's host name has failed.
    #[must_use]
    pub fn is_failing(&self, name: &str) -> bool {
        self.row_hosts().is_failing(name) || self.document_hosts().is_failing(name)
    }

    /// Like [`Self::last`], but ignores [`Self::row_hosts`].
    #[must_use]
    pub fn cached(&self, request: &LocateRequest) -> Option<Result<Arc<Location>, LocateError>> {
        let now = self.inner.now();
        let mut state = self.inner.state.lock();
        let found = state.found.get_mut(request)?;
        found.used_at = now;
        Some(found.outcome.clone())
    }

    /// Returns whether the cached result for a host remains valid for at least `ahead`.
    #[must_use]
    pub fn is_fresh(&self, request: &LocateRequest, ahead: Duration) -> bool {
        let now = self.inner.now() + ahead;
        self.inner.state.lock().found.get(request).is_some_and(|found| now < found.until)
    }

    /// Resolves a host of the document. Cached records that remain valid for longer than `ahead` are not
    /// queried again. Cancel-safe: queries already started still populate the cache.
    ///
    /// # Errors
    /// Fails if the host does not resolve. The error names the records that were queried.
    pub async fn find(
        &self,
        request: &LocateRequest,
        ahead: Duration,
    ) -> Result<Arc<Location>, LocateError> {
        self.find_within(request, ahead, LocateLimits::FARM, None).await
    }

    /// Like [`Self::find`], for a host that a peer has chosen, and whose name servers may therefore
    /// never respond. It fails at once beyond [`Self::MAX_PER_PEER`], so that it delays no other.
    ///
    /// # Errors
    /// As for [`Self::find`].
    pub async fn find_for(
        &self,
        peer: &str,
        request: &LocateRequest,
    ) -> Result<Arc<Location>, LocateError> {
        let share = self.inner.state.lock().share_of(peer);
        // The result replaces the cached one, which must stay complete for a trunk.
        let is_trunk = self.document_hosts().get(request).is_some();
        let limits = if is_trunk { LocateLimits::FARM } else { LocateLimits::PEER };
        self.find_within(request, Duration::ZERO, limits, Some(&share)).await
    }

    /// Resolves a host without using the cache or the queue of other lookups. The caller must limit how
    /// many of these run at once. Returns the result, and for how long it is valid.
    pub async fn find_uncached(
        &self,
        request: &LocateRequest,
    ) -> (Result<Arc<Location>, LocateError>, Duration) {
        let shared = &self.inner;
        let own = Self::build(
            shared.resolver.clone(),
            shared.capabilities.clone(),
            shared.options.clone(),
            shared.tasks.clone(),
            shared.stop.clone(),
        );
        let outcome = own.find_within(request, Duration::ZERO, LocateLimits::PEER, None).await;
        let until = own.inner.state.lock().found.get(request).map(|found| found.until);
        (outcome, Duration::from_millis(until.map_or(0, |until| until.since(own.inner.now()))))
    }

    async fn find_within(
        &self,
        request: &LocateRequest,
        ahead: Duration,
        limits: LocateLimits,
        share: Option<&Arc<()>>,
    ) -> Result<Arc<Location>, LocateError> {
        for _ in 0..MAX_ROUNDS {
            let queries = match self.inner.resolve(request, limits, ahead) {
                Ok(outcome) => return outcome,
                Err(queries) => queries,
            };
            for queries in queries.chunks(MAX_QUERIES_AT_ONCE) {
                let pending: Option<Vec<_>> =
                    queries.iter().map(|query| self.query(query.clone(), share)).collect();
                let Some(pending) = pending else {
                    let request = request.to_string();
                    let query = queries.first().map(ToString::to_string).unwrap_or_default();
                    let reason = "too many DNS queries are pending".into();
                    return Err(LocateError::Failed { request, query, reason });
                };
                join_all(pending.into_iter().map(|mut end| async move {
                    // `changed` fails once the query task drops the sender, which signals completion.
                    while end.changed().await.is_ok() {}
                }))
                .await;
            }
        }
        let request = request.to_string();
        let query = "the DNS records".to_owned();
        let reason = "they expire before resolution completes".to_owned();
        Err(LocateError::Failed { request, query, reason })
    }

    /// Starts a query, or joins an identical pending one. Returns `None` if too many are pending.
    fn query(&self, query: DnsQuery, share: Option<&Arc<()>>) -> Option<watch::Receiver<()>> {
        let mut state = self.inner.state.lock();
        let has_no_share = share.is_some_and(|share| Arc::strong_count(share) > Self::MAX_PER_PEER);
        if let Some(end) = state.pending.get(&query).filter(|_| !has_no_share) {
            return Some(end.clone());
        }
        if has_no_share || state.pending.len() >= self.inner.options.waiting {
            holdline_metrics::dns_queries_total(query.kind.as_str(), "rejected").increment(1);
            return None;
        }
        let (done, end) = watch::channel(());
        state.pending.insert(query.clone(), end.clone());
        drop(state);
        let inner = Arc::clone(&self.inner);
        let share = share.cloned();
        self.inner.tasks.spawn(async move {
            let reply = inner.reply(&query).await;
            drop(share);
            let outcome = match &reply {
                DnsReply::Answer { .. } => "ok",
                DnsReply::NoRecords { .. } => "no_records",
                DnsReply::Failed { .. } => "failed",
            };
            holdline_metrics::dns_queries_total(query.kind.as_str(), outcome).increment(1);
            let now = inner.now();
            let mut state = inner.state.lock();
            state.pending.remove(&query);
            state.cache.insert(now, query, reply);
            drop(state);
            drop(done);
        });
        Some(end)
    }
}

impl LocatorShared {
    fn now(&self) -> Millis {
        Millis::from(self.created_at.elapsed())
    }

    async fn reply(&self, query: &DnsQuery) -> DnsReply {
        let Some(resolver) = &self.resolver else {
            return DnsReply::Failed { reason: "no name server is configured".to_owned() };
        };
        let pending = async {
            // The semaphore is never closed, so `acquire` cannot fail.
            let _permit = self.semaphore.acquire().await;
            resolver.query(query).await
        };
        tokio::select! {
            () = self.stop.cancelled() => DnsReply::Failed { reason: "the node is shutting down".to_owned() },
            result = timeout(self.options.timeout, pending) => result.unwrap_or_else(|_| DnsReply::Failed {
                reason: "the DNS query timed out".to_owned(),
            }),
        }
    }

    /// Resolves a host from the cache. Returns the missing queries as `Err` if the cache is not
    /// sufficient.
    fn resolve(
        &self,
        request: &LocateRequest,
        limits: LocateLimits,
        ahead: Duration,
    ) -> Result<Result<Arc<Location>, LocateError>, Vec<DnsQuery>> {
        let now = self.now();
        let mut state = self.state.lock();
        let (outcome, queries) = {
            let cached =
                RecordedLookups { cached: state.cache.at(now, ahead), queries: RefCell::default() };
            match locate(request, &self.capabilities, limits, &cached) {
                LocateStep::Query(queries) => return Err(queries),
                LocateStep::Done(outcome) => (outcome.map(Arc::new), cached.queries.into_inner()),
            }
        };
        let until = queries.iter().filter_map(|query| state.cache.fresh_until(query));
        let until = until.min().unwrap_or(Millis(u64::MAX));
        let found = FoundServers { outcome: outcome.clone(), until, used_at: now };
        state.insert(request, found, self.options.cache.capacity);
        Ok(outcome)
    }
}

impl LocatorState {
    fn share_of(&mut self, peer: &str) -> Arc<()> {
        self.shares.retain(|_, share| share.strong_count() > 0);
        self.shares.get(peer).and_then(Weak::upgrade).unwrap_or_else(|| {
            let share = Arc::new(());
            self.shares.insert(peer.to_owned(), Arc::downgrade(&share));
            share
        })
    }

    fn insert(&mut self, request: &LocateRequest, found: FoundServers, capacity: usize) {
        if !self.found.contains_key(request) && self.found.len() >= capacity {
            let oldest = self.found.iter().min_by_key(|(_, found)| found.used_at);
            if let Some(oldest) = oldest.map(|(request, _)| request.clone()) {
                self.found.remove(&oldest);
            }
        }
        self.found.insert(request.clone(), found);
    }
}

/// Records which DNS queries a result depends on, so that its expiry can be computed.
struct RecordedLookups<K> {
    cached: K,
    queries: RefCell<Vec<DnsQuery>>,
}

impl<K: DnsView> DnsView for RecordedLookups<K> {
    fn lookup(&self, query: &DnsQuery) -> CacheLookup {
        self.queries.borrow_mut().push(query.clone());
        self.cached.lookup(query)
    }
}

impl fmt::Debug for Locator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let cached = self.inner.state.lock().found.len();
        f.debug_struct("Locator").field("known", &cached).finish_non_exhaustive()
    }
}

/// Resolution takes three rounds (NAPTR, SRV, A/AAAA), plus more if records expire in between.
const MAX_ROUNDS: usize = 8;

/// The queries that one lookup has in flight. The SRV targets of a farm must not fill the queue.
const MAX_QUERIES_AT_ONCE: usize = 32;
