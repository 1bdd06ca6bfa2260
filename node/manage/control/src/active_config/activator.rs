//! The task that publishes a new [`ActiveConfig`] whenever the document, a row or a file changes.
//!
//! Invariant: a new document never waits for rows. They are parsed on other threads, and work that a
//! document has overtaken is discarded and done again.

use std::future::pending;
use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use holdline_protect::Protection;
use holdline_raft::{Action, AppliedEffect, RaftHandle, low_priority, offload};
use holdline_runtime::active_config::ActiveConfig;
use holdline_storage::{StateError, StateReader};
use holdline_transport::Ports;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};
use tokio_util::task::TaskTracker;
use tracing::info;

use super::rows::{MergedRows, Remerge, RowLoader, StaleRows};
use super::{CERTIFICATE_POLL_INTERVAL, ConfigLoader, log_unreadable_rows};

/// Work on another thread. It yields `None` if it has panicked, or the node is stopping.
type Job<T> = BoxFuture<'static, Option<T>>;

struct Activator {
    tasks: TaskTracker,
    state: StateReader,
    protection: Arc<Protection>,
    ports: Ports,
    publish: watch::Sender<Arc<ActiveConfig>>,
    rows: RowLoader,
    /// The rows that no job has yet.
    stale: Option<StaleRows>,
    /// The rows that `loading` is reading.
    taken: Option<StaleRows>,
    loading: Option<Job<Result<ActiveConfig, StateError>>>,
    /// Set after a job has failed, until the next check of the files.
    is_paused: bool,
    remerge: Option<Remerge>,
    merging: Option<Job<MergedRows>>,
    /// Replaced configurations that are still in use. The last holder of one frees its tables, and
    /// must not be a shard.
    retired: Vec<Arc<ActiveConfig>>,
}

/// Activates new versions and rows, and checks the node's files periodically.
pub(crate) async fn run(
    tasks: TaskTracker,
    raft: RaftHandle,
    protection: Arc<Protection>,
    ports: Ports,
    mut loader: ConfigLoader,
    publish: watch::Sender<Arc<ActiveConfig>>,
) {
    let mut applied = raft.subscribe();
    let mut this = Activator {
        tasks,
        state: raft.state(),
        protection,
        ports,
        publish,
        rows: loader.rows.clone(),
        // These and the first check find what was applied before the subscription.
        stale: Some(StaleRows::Unknown),
        taken: None,
        loading: None,
        is_paused: false,
        remerge: None,
        merging: None,
        retired: Vec::new(),
    };
    let mut check_at = Instant::now();
    loop {
        if check_at <= Instant::now() || this.has_new_document(loader.seen) {
            let Some(used) = this.load_document(loader).await else { return };
            loader = used;
            check_at = Instant::now() + CERTIFICATE_POLL_INTERVAL;
        }
        this.start_jobs();
        let is_loading = this.loading.is_some();
        tokio::select! {
            biased;
            loaded = finished(&mut this.loading) => this.loaded(loaded, loader.seen),
            effect = applied.next() => this.note(effect, loader.seen),
            // The job that loads rows works on a copy, which must stay the newest.
            merged = finished(&mut this.merging), if !is_loading => this.merged(merged),
            () = sleep_until(check_at) => {}
        }
    }
}

/// Waits for a job, or forever if there is none. Cancel-safe.
async fn finished<T>(job: &mut Option<Job<T>>) -> Option<T> {
    let Some(running) = job else { return pending().await };
    let result = running.await;
    *job = None;
    result
}

impl Activator {
    fn active(&self) -> Arc<ActiveConfig> {
        Arc::clone(&self.publish.borrow())
    }

    fn has_new_document(&self, seen: u64) -> bool {
        self.state.config().is_some_and(|newest| newest.version != seen)
    }

    fn note(&mut self, effect: AppliedEffect, seen: u64) {
        match effect {
            AppliedEffect::Action(Action::TenantsChanged { revision, names }) => {
                let names = names.iter().cloned().collect();
                self.mark(Some(StaleRows::Named { names, revision }));
            }
            AppliedEffect::Action(Action::RatesPinned) => self.preload(seen),
            // A new document is found by its version.
            AppliedEffect::Action(_) => {}
            AppliedEffect::Replaced { .. } | AppliedEffect::Missed => {
                self.mark(Some(StaleRows::Unknown));
                self.preload(seen);
            }
        }
    }

    fn mark(&mut self, stale: Option<StaleRows>) {
        if let Some(stale) = stale {
            self.stale = Some(stale.and(self.stale.take()));
        }
    }

    /// Abandons the job that loads rows, if there is one. The next one has its rows.
    fn abandon_loading(&mut self) {
        self.loading = None;
        let taken = self.taken.take();
        self.mark(taken);
    }

    /// An error is ignored here. It is reported when a version uses the table.
    fn preload(&self, seen: u64) {
        let rates = Arc::clone(&self.active().rates);
        self.in_background(move || _ = rates.preload(seen));
    }

    fn in_background(&self, work: impl FnOnce() + Send + 'static) {
        let tasks = self.tasks.clone();
        self.tasks.spawn(async move { low_priority(&tasks, work).await });
    }

    /// Activates the newest document, with the files as they are now. Returns `None` if the node is
    /// stopping.
    async fn load_document(&mut self, mut loader: ConfigLoader) -> Option<ConfigLoader> {
        let previous = self.active();
        let known = Some(Arc::clone(&previous));
        let (active, loader) =
            offload(&self.tasks, move || (loader.load(known), loader)).await.ok()?;
        self.is_paused = false;
        // A version's limits must be in place before the shards resume with it.
        self.protection.follow_limits(&self.state);
        if Arc::ptr_eq(&active, &previous) {
            self.free_retired();
            return Some(loader);
        }
        self.abandon_loading();
        self.protection.install(&active);
        active.install(&self.ports);
        if active.version != previous.version {
            self.merging = None;
            if active.is_settled {
                self.remerge = None;
            } else {
                self.remerge.get_or_insert_default().restart(&previous.shared);
            }
            let version = active.version;
            info!(event = "config.activated", version, "configuration version activated");
        }
        self.replace(active);
        Some(loader)
    }

    fn start_jobs(&mut self) {
        if self.is_paused {
            return;
        }
        if self.loading.is_none()
            && let Some(stale) = self.stale.take()
        {
            self.taken = Some(stale.clone());
            let tasks = self.tasks.clone();
            let rows = self.rows.clone();
            let mut active = ActiveConfig::clone(&self.active());
            let load = move || rows.refresh(&mut active, &stale).map(|()| active);
            self.loading = Some(async move { offload(&tasks, load).await.ok() }.boxed());
        }
        if self.merging.is_none()
            && let Some(pass) = self.remerge.clone()
        {
            let tasks = self.tasks.clone();
            let rows = self.rows.clone();
            let active = self.active();
            let merge = move || rows.merge(&active, pass);
            self.merging = Some(async move { low_priority(&tasks, merge).await.ok() }.boxed());
        }
    }

    fn loaded(&mut self, loaded: Option<Result<ActiveConfig, StateError>>, seen: u64) {
        match loaded {
            // A row that was written after the new document may depend on it.
            Some(Ok(active)) if self.has_new_document(seen) => self.in_background(|| drop(active)),
            Some(Ok(active)) => {
                self.taken = None;
                // The limits include each row's rate of API requests.
                self.protection.follow_limits(&self.state);
                self.publish_rows(active);
            }
            Some(Err(error)) => {
                log_unreadable_rows(&error);
                self.is_paused = true;
            }
            None => self.is_paused = true,
        }
        self.abandon_loading();
    }

    fn merged(&mut self, merged: Option<MergedRows>) {
        let Some(merged) = merged else {
            self.is_paused = true;
            return;
        };
        let mut active = ActiveConfig::clone(&self.active());
        self.remerge = merged.apply(&mut active);
        self.publish_rows(active);
    }

    fn publish_rows(&mut self, mut active: ActiveConfig) {
        // No two configurations share a routing table, so its count tells whether an engine has it.
        Arc::make_mut(&mut active.routing);
        let active = Arc::new(active);
        self.protection.install_rows(&active);
        active.install_rows(&self.ports);
        self.replace(active);
    }

    fn replace(&mut self, active: Arc<ActiveConfig>) {
        self.retired.push(self.publish.send_replace(active));
        self.free_retired();
    }

    fn free_retired(&mut self) {
        let unused = self.retired.extract_if(.., |active| {
            Arc::strong_count(active) == 1 && Arc::strong_count(&active.routing) == 1
        });
        let unused = Vec::from_iter(unused);
        if !unused.is_empty() {
            self.in_background(|| drop(unused));
        }
    }
}
