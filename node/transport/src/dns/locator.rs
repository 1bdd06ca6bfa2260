//! Where names lead: asked for as the walk says, remembered, shared.

use std::cell::RefCell;
use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use holdline_model::Millis;
use holdline_sip::locate::{
    CacheOptions, DnsCache, DnsKnowledge, DnsQuestion, DnsReply, KnownAnswer, LocateError,
    LocateMeans, LocateRequest, LocateStep, Location, locate,
};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::Resolver;

/// Limits and times of a [`Locator`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LocatorOptions {
    /// How long answers are remembered.
    pub cache: CacheOptions,
    /// How long one question may take, all attempts together.
    pub timeout: Duration,
    /// Questions under way at the same time.
    pub concurrent: usize,
    /// Questions under way or waiting to be; what comes beyond fails at once.
    pub waiting: usize,
    /// Hosts of which it is remembered where they lead.
    pub capacity: usize,
}

impl Default for LocatorOptions {
    fn default() -> Self {
        Self {
            cache: CacheOptions::default(),
            timeout: Duration::from_secs(5),
            concurrent: 32,
            waiting: 256,
            capacity: 4_096,
        }
    }
}

/// Where names lead. Cloning gives another handle.
#[derive(Clone)]
pub struct Locator {
    inner: Arc<LocatorShared>,
}

struct LocatorShared {
    resolver: Option<Arc<dyn Resolver>>,
    means: LocateMeans,
    options: LocatorOptions,
    /// Nothing waits while it is held.
    state: Mutex<LocatorState>,
    room: Semaphore,
    tasks: TaskTracker,
    stop: CancellationToken,
    born: Instant,
}

struct LocatorState {
    cache: DnsCache,
    found: BTreeMap<LocateRequest, FoundServers>,
    /// Questions under way; what waits for one is told by its end.
    asking: HashMap<DnsQuestion, watch::Receiver<()>>,
}

#[derive(Clone)]
struct FoundServers {
    outcome: Result<Arc<Location>, LocateError>,
    until: Millis,
    used_at: Millis,
}

impl Locator {
    /// Knows nothing yet. Questions are asked on `tasks`, and given up when `stop` is cancelled.
    #[must_use]
    pub fn new(
        resolver: Arc<dyn Resolver>,
        means: LocateMeans,
        options: LocatorOptions,
        tasks: TaskTracker,
        stop: CancellationToken,
    ) -> Self {
        Self::build(Some(resolver), means, options, tasks, stop)
    }

    /// Has nobody to ask: finds addresses only.
    #[must_use]
    pub fn deaf(means: LocateMeans) -> Self {
        let (tasks, stop) = (TaskTracker::new(), CancellationToken::new());
        Self::build(None, means, LocatorOptions::default(), tasks, stop)
    }

    fn build(
        resolver: Option<Arc<dyn Resolver>>,
        means: LocateMeans,
        options: LocatorOptions,
        tasks: TaskTracker,
        stop: CancellationToken,
    ) -> Self {
        let cache = DnsCache::new(options.cache.clone());
        let state = LocatorState { cache, found: BTreeMap::new(), asking: HashMap::new() };
        let room = Semaphore::new(options.concurrent.max(1));
        let (state, born) = (Mutex::new(state), Instant::now());
        Self {
            inner: Arc::new(LocatorShared {
                resolver,
                means,
                options,
                state,
                room,
                tasks,
                stop,
                born,
            }),
        }
    }

    /// Where a name led when it was asked for last; `None` if it never was. It may have expired: see
    /// [`Locator::is_fresh`]. Never waits.
    #[must_use]
    pub fn last(&self, asked: &LocateRequest) -> Option<Result<Arc<Location>, LocateError>> {
        let now = self.inner.now();
        let mut state = self.inner.state.lock();
        let found = state.found.get_mut(asked)?;
        found.used_at = now;
        Some(found.outcome.clone())
    }

    /// Whether what is known of a name need not be asked for again within `ahead`.
    #[must_use]
    pub fn is_fresh(&self, asked: &LocateRequest, ahead: Duration) -> bool {
        let now = self.inner.now() + ahead;
        self.inner.state.lock().found.get(asked).is_some_and(|found| now < found.until)
    }

    /// Finds out where a name leads; what is known for longer than `ahead` is not asked for again.
    /// Cancel-safe: what was asked is remembered all the same.
    ///
    /// # Errors
    /// Why it leads nowhere, naming the record.
    pub async fn find(
        &self,
        asked: &LocateRequest,
        ahead: Duration,
    ) -> Result<Arc<Location>, LocateError> {
        for _ in 0..MAX_ROUNDS {
            let questions = match self.inner.walk(asked, ahead) {
                Ok(outcome) => return outcome,
                Err(questions) => questions,
            };
            let first = questions.first().map(ToString::to_string).unwrap_or_default();
            let asking: Option<Vec<_>> =
                questions.into_iter().map(|question| self.ask(question)).collect();
            let Some(asking) = asking else {
                let (asked, reason) =
                    (asked.to_string(), "too many questions are under way".into());
                return Err(LocateError::Failed { asked, question: first, reason });
            };
            join_all(asking.into_iter().map(|mut end| async move {
                // An error is the end: the other side is gone.
                while end.changed().await.is_ok() {}
            }))
            .await;
        }
        let (asked, question) = (asked.to_string(), "what was answered".to_owned());
        let reason = "it expires faster than it can be asked for".to_owned();
        Err(LocateError::Failed { asked, question, reason })
    }

    /// Asks a question, unless it is being asked; `None` if there are too many.
    fn ask(&self, question: DnsQuestion) -> Option<watch::Receiver<()>> {
        let mut state = self.inner.state.lock();
        if let Some(end) = state.asking.get(&question) {
            return Some(end.clone());
        }
        if state.asking.len() >= self.inner.options.waiting {
            holdline_metrics::dns_queries_total(question.kind.as_str(), "rejected").increment(1);
            return None;
        }
        let (told, end) = watch::channel(());
        state.asking.insert(question.clone(), end.clone());
        drop(state);
        let inner = Arc::clone(&self.inner);
        self.inner.tasks.spawn(async move {
            let reply = inner.reply(&question).await;
            let outcome = match &reply {
                DnsReply::Answer { .. } => "ok",
                DnsReply::Nothing { .. } => "no_records",
                DnsReply::Failed { .. } => "failed",
            };
            holdline_metrics::dns_queries_total(question.kind.as_str(), outcome).increment(1);
            let now = inner.now();
            let mut state = inner.state.lock();
            state.asking.remove(&question);
            state.cache.insert(now, question, reply);
            holdline_metrics::dns_cache_entries().set(u32::try_from(state.cache.len()).unwrap_or(u32::MAX));
            drop(state);
            drop(told);
        });
        Some(end)
    }
}

impl LocatorShared {
    fn now(&self) -> Millis {
        Millis::from(self.born.elapsed())
    }

    async fn reply(&self, question: &DnsQuestion) -> DnsReply {
        let Some(resolver) = &self.resolver else {
            return DnsReply::Failed { reason: "there is no name server".to_owned() };
        };
        let asking = async {
            // Closed by nobody.
            let _room = self.room.acquire().await;
            resolver.ask(question).await
        };
        tokio::select! {
            () = self.stop.cancelled() => DnsReply::Failed { reason: "the node stops".to_owned() },
            asked = timeout(self.options.timeout, asking) => asked.unwrap_or_else(|_| DnsReply::Failed {
                reason: "no name server answered in time".to_owned(),
            }),
        }
    }

    /// What is known, or what has to be asked.
    fn walk(
        &self,
        asked: &LocateRequest,
        ahead: Duration,
    ) -> Result<Result<Arc<Location>, LocateError>, Vec<DnsQuestion>> {
        let now = self.now();
        let mut state = self.state.lock();
        let (outcome, questions) = {
            let known = RecordedLookups {
                known: state.cache.at(now, ahead),
                questions: RefCell::default(),
            };
            match locate(asked, &self.means, &known) {
                LocateStep::Ask(questions) => return Err(questions),
                LocateStep::Done(outcome) => (outcome.map(Arc::new), known.questions.into_inner()),
            }
        };
        let until = questions.iter().filter_map(|question| state.cache.fresh_until(question));
        let until = until.min().unwrap_or(Millis(u64::MAX));
        let found = FoundServers { outcome: outcome.clone(), until, used_at: now };
        state.remember(asked, found, self.options.capacity);
        Ok(outcome)
    }
}

impl LocatorState {
    fn remember(&mut self, asked: &LocateRequest, found: FoundServers, capacity: usize) {
        if !self.found.contains_key(asked) && self.found.len() >= capacity {
            let oldest = self.found.iter().min_by_key(|(_, found)| found.used_at);
            if let Some(oldest) = oldest.map(|(asked, _)| asked.clone()) {
                self.found.remove(&oldest);
            }
        }
        self.found.insert(asked.clone(), found);
    }
}

/// Notes which questions an outcome depends on.
struct RecordedLookups<K> {
    known: K,
    questions: RefCell<Vec<DnsQuestion>>,
}

impl<K: DnsKnowledge> DnsKnowledge for RecordedLookups<K> {
    fn known(&self, question: &DnsQuestion) -> KnownAnswer {
        self.questions.borrow_mut().push(question.clone());
        self.known.known(question)
    }
}

impl fmt::Debug for Locator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let known = self.inner.state.lock().found.len();
        f.debug_struct("Locator").field("known", &known).finish_non_exhaustive()
    }
}

/// NAPTR, SRV, addresses; each may have expired meanwhile.
const MAX_ROUNDS: usize = 8;
