//! `holdline node`: sets up the process and runs the node until it receives a signal.

mod container;
mod service;

use std::num::NonZeroU64;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use holdline_config::Config;
pub(crate) use holdline_config::ConfigSource;
use holdline_server::open_files::{self, TooFewFiles};
use holdline_server::{Clock, NodeContext, NodePhase, NodeRunner, Relay};
use holdline_telemetry::{self as telemetry, panic_hook};
use tokio::runtime::{Builder, Runtime};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use self::service::Service;
use super::{exit_monitor, media_relay};
use crate::error::CliError;

/// A failure to start or run a node.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RunError {
    #[error("{0}")]
    Log(#[from] telemetry::LogSetupError),
    #[error("{0}")]
    Metrics(#[from] telemetry::MetricsError),
    #[error("{0}")]
    Files(#[from] TooFewFiles),
    /// The async runtime or a signal handler cannot be set up.
    #[error("cannot initialize the process: {0}; check its resource limits (ulimit -a)")]
    Runtime(#[from] std::io::Error),
    /// The node failed to start, or stopped with an error.
    #[error("node {id}: {cause}")]
    Failed {
        id: holdline_model::NodeId,
        /// The error and its causes.
        cause: String,
    },
}

impl From<RunError> for CliError {
    fn from(error: RunError) -> Self {
        Self::failed(error)
    }
}

pub(crate) fn run(
    source: ConfigSource,
    exit_with_parent: bool,
    runner: &dyn NodeRunner,
) -> Result<ExitCode, CliError> {
    if container::is_first_process() {
        return Ok(container::run().map_err(RunError::Runtime)?);
    }
    if exit_with_parent {
        let term = Some(rustix::process::Signal::TERM);
        rustix::process::set_parent_process_death_signal(term)
            .map_err(|error| RunError::Runtime(error.into()))?;
    }
    run_configured(source.load()?, source, runner)?;
    Ok(ExitCode::SUCCESS)
}

fn run_configured(
    mut config: Config,
    source: ConfigSource,
    runner: &dyn NodeRunner,
) -> Result<(), RunError> {
    let address = config.cluster.advertise.to_string();
    let log = telemetry::init_log(&config.log, &config.cluster.name, &address)?;
    panic_hook::install(holdline_raft::applying_entry);
    let metrics = telemetry::install_metrics()?;
    for warning in &config.warnings {
        tracing::warn!(event = "config.warning", "{warning}");
    }
    open_files::raise_limit(&mut config)?;
    let runtime = threads("holdline", config.node.threads.get())?;
    let raft_runtime = threads("holdline-raft", config.node.threads.get().min(MAX_RAFT_THREADS))?;
    let raft_threads = raft_runtime.handle().clone();
    let id = config.node.id;
    let relay: Option<Arc<dyn Relay>> = Some(Arc::new(media_relay::command(config.media.workers)?));
    runtime.block_on(async {
        let tasks = TaskTracker::new();
        let stop = CancellationToken::new();
        let ended = CancellationToken::new();
        let terminate = signal(SignalKind::terminate())?;
        let interrupt = signal(SignalKind::interrupt())?;
        tasks.spawn(stop_on_signal(terminate, interrupt, stop.clone(), ended.clone()));
        let (phase, progress) = watch::channel(NodePhase::default());
        tasks.spawn(
            ended.clone().run_until_cancelled_owned(exit_monitor::supervise(progress.clone())),
        );
        let service = Service::new(source, log, progress);
        tasks.spawn(service.run(signal(SignalKind::hangup())?, stop.clone()));
        tasks.spawn(telemetry::upkeep(metrics.clone(), stop.clone()));
        let clock = Clock::start();
        let all = tasks.clone();
        let end = stop.clone();
        let context =
            NodeContext { config, clock, tasks, stop, metrics, phase, relay, raft_threads };
        let ran = runner.run(context).await;
        end.cancel();
        ended.cancel();
        all.close();
        if tokio::time::timeout(SHUTDOWN_TIMEOUT, all.wait()).await.is_err() {
            tracing::warn!(
                event = "node.tasks_abandoned",
                tasks = all.len(),
                "abandoning tasks that did not stop within the shutdown timeout"
            );
        }
        ran.map_err(|error| RunError::Failed { id, cause: chain(error.as_ref()) })
    })
}

fn threads(name: &str, count: usize) -> std::io::Result<Runtime> {
    Builder::new_multi_thread()
        .worker_threads(count)
        .enable_all()
        .thread_name(name)
        .thread_keep_alive(holdline_raft::THREAD_KEEP_ALIVE)
        .on_thread_start(|| {
            // On failure the thread keeps the default slack, which only costs more wake-ups.
            let _ = rustix::thread::set_current_timer_slack(NonZeroU64::new(TIMER_SLACK_NS));
        })
        .build()
}

/// Apply is one task, so it can have a thread to itself, and replication needs another.
const MAX_RAFT_THREADS: usize = 2;

/// How long the kernel may delay a timer in order to coalesce wake-ups. A third of all wake-ups are
/// for timers, and none is sensitive to 4 ms. Leases stay safe, because they are checked against
/// the clock when they are used.
const TIMER_SLACK_NS: u64 = 4_000_000;

/// Starts a graceful shutdown on the first signal, and aborts the process on a second one.
async fn stop_on_signal(
    mut terminate: Signal,
    mut interrupt: Signal,
    stop: CancellationToken,
    ended: CancellationToken,
) {
    tokio::select! {
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
        () = ended.cancelled() => return,
    }
    tracing::info!(event = "node.stopping", "shutting down; a second signal aborts the process");
    stop.cancel();
    tokio::select! {
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
        () = ended.cancelled() => return,
    }
    tracing::warn!(
        event = "node.aborted",
        "second signal received, aborting; other nodes will take over this node's slots"
    );
    std::process::abort();
}

/// Formats an error with its causes, omitting those that the text already contains.
fn chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        let more = error.to_string();
        if !text.contains(&more) {
            text.push_str(": ");
            text.push_str(&more);
        }
        cause = error.source();
    }
    text
}

/// Time allowed for tasks to stop at shutdown.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(10);
