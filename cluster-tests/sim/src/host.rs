//! A simulated host: one node with its own clocks and its own tokio runtime, whose time is paused.
//!
//! A crash drops the runtime with all its tasks.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use holdline_config::Config;
use holdline_server::{AlarmSender, Clock, Node, NodeContext, NodePhase, NodeRunner as _, Relay};
use metrics_exporter_prometheus::PrometheusHandle;
use parking_lot::Mutex;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::disk::Disk;
use crate::faults::Mutant;
use crate::machine::{SimMachine, Started};
use crate::menus::Menus;
use crate::net::{HostId, Net};
use crate::os::{self, Reading};
use crate::recordings::MemoryDirectory;
use crate::relay::SimRelay;

/// A node and its machine.
#[derive(Debug)]
pub struct Host {
    pub id: HostId,
    config: Config,
    net: Net,
    hosts: Arc<BTreeMap<SocketAddr, HostId>>,
    pub disk: Disk,
    recordings: Arc<MemoryDirectory>,
    /// The disk and the data directory while they are not mounted.
    volume: Option<(Disk, PathBuf)>,
    pub clocks: Clocks,
    /// Whether the node has a media relay, and a known bug for it.
    pub has_relay: bool,
    pub relay_mutant: Option<Mutant>,
    metrics: PrometheusHandle,
    run: Option<Run>,
    paused: bool,
}

/// The offset and drift of a machine's clocks from simulation time.
#[derive(Clone, Copy, Debug)]
pub struct Clocks {
    /// The monotonic clock's reading at simulation time 0.
    pub origin: Duration,
    /// The wall clock's reading at simulation time 0.
    pub wall: Duration,
    /// The clock rate in parts per million; 1,000,000 is exact.
    pub rate: u64,
}

impl Clocks {
    fn reading(&self, true_ms: u64) -> Reading {
        let elapsed = Duration::from_millis(self.local_ms(true_ms));
        Reading { monotonic: self.origin, wall: self.wall }.after(elapsed)
    }

    fn local_ms(&self, true_ms: u64) -> u64 {
        true_ms * self.rate / 1_000_000
    }
}

/// One incarnation of the node's process.
#[derive(Debug)]
struct Run {
    runtime: Runtime,
    base: tokio::time::Instant,
    at_base: Reading,
    booted_local_ms: u64,
    node: JoinHandle<Result<(), String>>,
    stop: CancellationToken,
    started: Arc<Mutex<Option<Started>>>,
    progress: watch::Receiver<NodePhase>,
    relay: Option<Arc<SimRelay>>,
}

impl Host {
    /// Creates a host that is powered off.
    #[must_use]
    pub fn new(
        id: HostId,
        config: Config,
        net: Net,
        hosts: Arc<BTreeMap<SocketAddr, HostId>>,
        disk: Disk,
        clocks: Clocks,
        metrics: PrometheusHandle,
    ) -> Self {
        Self {
            id,
            config,
            net,
            hosts,
            disk,
            recordings: Arc::default(),
            volume: None,
            clocks,
            has_relay: false,
            relay_mutant: None,
            metrics,
            run: None,
            paused: false,
        }
    }

    /// Returns whether the process is running.
    #[must_use]
    pub const fn is_up(&self) -> bool {
        self.run.is_some()
    }

    /// Returns the node, if it is running and has finished starting.
    #[must_use]
    pub fn started(&self) -> Option<Started> {
        let run = self.run.as_ref()?;
        run.started.lock().clone()
    }

    /// Returns the media relay, if the node is running and has one.
    #[must_use]
    pub fn relay(&self) -> Option<&SimRelay> {
        self.run.as_ref()?.relay.as_deref()
    }

    /// Starts the process.
    ///
    /// # Errors
    /// Fails if it is already running or the runtime cannot be created.
    pub fn boot(
        &mut self,
        now_ms: u64,
        pager: Arc<dyn AlarmSender>,
        menus: Arc<Menus>,
    ) -> anyhow::Result<()> {
        if self.run.is_some() {
            bail!("{} is already running", self.id);
        }
        let at_base = self.clocks.reading(now_ms);
        let _frozen = os::freeze(at_base);
        let runtime = Builder::new_current_thread().enable_time().start_paused(true).build();
        let runtime = runtime.context("a runtime")?;
        let entered = runtime.enter();
        let base = tokio::time::Instant::now();
        let _clock = os::follow(base, at_base);
        let started = Arc::default();
        let machine = SimMachine {
            interface: self.net.boot(self.id),
            disk: self.disk.clone(),
            recordings: Arc::clone(&self.recordings),
            pager,
            menus: Arc::clone(&menus),
            hosts: Arc::clone(&self.hosts),
            started: Arc::clone(&started),
        };
        let stop = CancellationToken::new();
        let (phase, progress) = watch::channel(NodePhase::default());
        let relay = self.has_relay.then(|| Arc::new(SimRelay::new(self.relay_mutant, menus)));
        let context = NodeContext {
            config: self.config.clone(),
            clock: Clock::start(),
            tasks: TaskTracker::new(),
            stop: stop.clone(),
            metrics: self.metrics.clone(),
            phase,
            relay: relay.clone().map(|relay| relay as Arc<dyn Relay>),
            raft_threads: runtime.handle().clone(),
        };
        let node = runtime.spawn(async move {
            let ran = Node::on(machine).run(context).await;
            ran.map_err(|error| error.to_string())
        });
        drop(entered);
        let booted_local_ms = self.clocks.local_ms(now_ms);
        self.run = Some(Run {
            runtime,
            base,
            at_base,
            booted_local_ms,
            node,
            stop,
            started,
            progress,
            relay,
        });
        Ok(())
    }

    /// Returns what the host's monotonic clock shows at simulation time `now_ms`, even if its process is paused.
    #[must_use]
    pub fn monotonic(&self, now_ms: u64) -> Option<tokio::time::Instant> {
        let run = self.run.as_ref()?;
        let local = self.clocks.local_ms(now_ms).saturating_sub(run.booted_local_ms);
        Some(run.base + Duration::from_millis(local))
    }

    /// Runs the process until simulation time `now_ms`. Returns its result if it exited.
    pub fn step(&mut self, now_ms: u64) -> Option<Result<(), String>> {
        if self.paused {
            return None;
        }
        let until = self.monotonic(now_ms)?;
        let run = self.run.as_mut()?;
        let entered = run.runtime.enter();
        let clock = os::follow(run.base, run.at_base);
        let passed = until.saturating_duration_since(tokio::time::Instant::now());
        run.runtime.block_on(async {
            if passed > AT_ONCE {
                // After a pause, all the time elapses before any task runs.
                tokio::time::advance(passed).await;
            }
            tokio::time::sleep_until(until).await;
        });
        let ended = run.node.is_finished().then(|| {
            let node = &mut run.node;
            run.runtime.block_on(node).unwrap_or_else(|error| Err(error.to_string()))
        });
        drop(clock);
        drop(entered);
        if ended.is_some() {
            self.end(true);
        }
        ended
    }

    /// Pauses or resumes the process, like SIGSTOP and SIGCONT.
    pub fn pause(&mut self, paused: bool) {
        self.paused = paused;
    }

    /// Returns whether the process is paused.
    #[must_use]
    pub const fn is_paused(&self) -> bool {
        self.paused
    }

    /// Requests a graceful stop, like SIGTERM.
    pub fn request_stop(&self) {
        if let Some(run) = &self.run {
            run.stop.cancel();
        }
    }

    /// Ends the process immediately; only durable writes survive. `resets` resets its connections
    /// and sends its exit notice, as after a kill but not after a power failure.
    pub fn crash(&mut self, resets: bool) {
        self.end(resets);
    }

    /// Kills the process, and replaces the disk and the data directory with empty ones.
    ///
    /// # Errors
    /// Fails if the data directory cannot be removed.
    pub fn wipe(&mut self) -> anyhow::Result<()> {
        self.end(true);
        self.disk = self.disk.replacement();
        self.recordings = Arc::default();
        Ok(std::fs::remove_dir_all(&self.config.node.data_dir)?)
    }

    fn end(&mut self, resets: bool) {
        self.paused = false;
        let Some(run) = self.run.take() else { return };
        self.net.end(self.id, resets);
        if resets
            && let NodePhase::Running(node) = &*run.progress.borrow()
            && let Some(notice) = &*node.exit_notice().borrow()
        {
            self.net.send_exit_notice(self.id, notice);
        }
        self.disk = self.disk.crash();
        let at = run.at_base;
        let _frozen = os::freeze(at);
        drop(run);
    }

    /// Replaces the disk and the data directory of a stopped host with empty ones, unless they are
    /// replaced already.
    pub fn unmount_volume(&mut self, empty: Disk) {
        if self.volume.is_none() {
            let mount_point = self.config.node.data_dir.with_extension("unmounted");
            let data_dir = std::mem::replace(&mut self.config.node.data_dir, mount_point);
            self.volume = Some((std::mem::replace(&mut self.disk, empty), data_dir));
        }
    }

    /// Stops the process and undoes [`Host::unmount_volume`]. Returns false if there is nothing to
    /// undo.
    pub fn mount_volume(&mut self) -> bool {
        let Some(volume) = self.volume.take() else { return false };
        self.end(true);
        (self.disk, self.config.node.data_dir) = volume;
        true
    }

    /// Steps the wall clock forward or backward.
    pub fn jump_wall(&mut self, ms: i64) {
        let jump = Duration::from_millis(ms.unsigned_abs());
        let jumped = |wall: Duration| {
            if ms < 0 { wall.saturating_sub(jump) } else { wall + jump }
        };
        self.clocks.wall = jumped(self.clocks.wall);
        if let Some(run) = &mut self.run {
            run.at_base.wall = jumped(run.at_base.wall);
        }
    }

    /// Calls `inspect` with the process's runtime and clocks.
    pub fn within<T>(&self, inspect: impl FnOnce(&Started, Instant) -> T) -> Option<T> {
        let run = self.run.as_ref()?;
        let started = self.started()?;
        let _entered = run.runtime.enter();
        let _clock = os::follow(run.base, run.at_base);
        Some(inspect(&started, now()))
    }

    /// Spawns a task in the process.
    pub fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) {
        if let Some(run) = &self.run {
            let _task = run.runtime.spawn(work);
        }
    }
}

/// A gap longer than this means that the process was paused: it exceeds one step at any clock rate.
const AT_ONCE: Duration = Duration::from_millis(10);

#[expect(clippy::disallowed_methods, reason = "a simulated clock")]
fn now() -> Instant {
    Instant::now()
}
