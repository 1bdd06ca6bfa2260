//! The node as a service: reloading on SIGHUP, and notifications to systemd (sd_notify(3)). Without
//! `NOTIFY_SOCKET`, the notifications are discarded.
//!
//! Invariant: neither `READY=1` nor the watchdog depends on other nodes. A restart cannot bring a
//! quorum back, and the first node of a cluster starts alone.

use std::time::Duration;

use holdline_config::ConfigSource;
use holdline_server::NodePhase;
use holdline_telemetry::LogFilter;
use sd_notify::NotifyState;
use tokio::signal::unix::Signal;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use tracing::{debug, error, info, warn};

/// The task that reports on the node and reloads it.
pub(super) struct Service {
    source: ConfigSource,
    log: LogFilter,
    phase: watch::Receiver<NodePhase>,
    started: Instant,
    /// Whether `READY=1` has been sent.
    is_ready: bool,
    is_stalled: bool,
    status: String,
}

impl Service {
    pub(super) fn new(
        source: ConfigSource,
        log: LogFilter,
        phase: watch::Receiver<NodePhase>,
    ) -> Self {
        let started = Instant::now();
        let status = String::new();
        Self { source, log, phase, started, is_ready: false, is_stalled: false, status }
    }

    /// Runs until `stop` is cancelled. SIGHUP is ignored after that.
    pub(super) async fn run(mut self, mut hangup: Signal, stop: CancellationToken) {
        loop {
            self.report();
            tokio::select! {
                () = stop.cancelled() => break,
                _ = hangup.recv() => self.reload(),
                Ok(()) = self.phase.changed() => {}
                () = sleep(REPORT_INTERVAL) => {}
            }
        }
        notify(&[NotifyState::Stopping, NotifyState::Status("moving calls to other nodes")]);
    }

    fn report(&mut self) {
        let phase = self.phase.borrow_and_update().clone();
        let (is_up, stalled, status) = match &phase {
            NodePhase::Starting => (false, None, "starting".to_owned()),
            NodePhase::Joining => {
                let status = "waiting to be admitted to the cluster".to_owned();
                (self.started.elapsed() >= JOIN_WAIT, None, status)
            }
            NodePhase::Running(node) => match node.stalled() {
                Some(task) => (true, Some(task), format!("{task} has stalled")),
                None => (true, None, node.status()),
            },
        };
        if let Some(task) = stalled.filter(|_| !self.is_stalled) {
            error!(
                event = "node.stalled",
                task, "a loop of this node has stalled: restart the node"
            );
        }
        self.is_stalled = stalled.is_some();
        let mut states = Vec::new();
        states.extend((is_up && !self.is_ready).then_some(NotifyState::Ready));
        states.extend((status != self.status).then_some(NotifyState::Status(&status)));
        states.extend((!self.is_stalled).then_some(NotifyState::Watchdog));
        notify(&states);
        self.is_ready |= is_up;
        self.status = status;
    }

    /// Applies `log.level` and loads the certificates. All other settings need a restart.
    fn reload(&self) {
        if self.is_ready {
            // `Type=notify-reload` needs the time, to tell this reload from an earlier one.
            let mut states = vec![NotifyState::Reloading];
            states.extend(NotifyState::monotonic_usec_now().ok());
            notify(&states);
        }
        let phase = self.phase.borrow().clone();
        if let NodePhase::Running(node) = phase {
            node.reload_certificates();
        }
        match self.reload_log_level() {
            Ok(level) => info!(
                event = "node.reloaded",
                log_level = level,
                "reloaded the certificates and log.level; other settings need a restart"
            ),
            Err(error) => warn!(
                event = "node.reload_failed",
                error,
                "the node file is invalid, so the log level is unchanged and a restart would fail"
            ),
        }
        if self.is_ready {
            notify(&[NotifyState::Ready]);
        }
    }

    fn reload_log_level(&self) -> Result<String, String> {
        let level = self.source.load().map_err(|error| error.to_string())?.log.level;
        self.log.set(&level).map_err(|error| error.to_string())?;
        Ok(level)
    }
}

fn notify(states: &[NotifyState<'_>]) {
    if !states.is_empty()
        && let Err(error) = sd_notify::notify(states)
    {
        debug!(%error, "cannot notify the service manager");
    }
}

/// The interval between watchdog pings. `WatchdogSec` must be several times as long.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// How long `READY=1` waits for the cluster to admit a new node, so that `systemctl start` reports
/// a rejection.
const JOIN_WAIT: Duration = Duration::from_secs(5);
