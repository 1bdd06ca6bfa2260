//! `holdline dev`: runs a cluster of child processes on loopback addresses, without any
//! configuration, until Ctrl-C. Each child is an ordinary `holdline node`.

mod children;
mod error;
mod plan;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use holdline_api::View;
use tokio::runtime::Builder;
use tokio::signal::unix::{SignalKind, signal};

use crate::error::CliError;
use crate::output::Console;
use children::ChildNodes;
use plan::DevPlan;

pub(crate) use error::DevError;

#[derive(Clone, Debug, clap::Args)]
pub(crate) struct DevArgs {
    /// Directory for configuration, logs and data. Defaults to a temporary directory
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// Number of nodes
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=7))]
    nodes: u8,
    /// SIP addresses to route calls to, tried in order. The port defaults to 5060
    #[arg(long, value_name = "ADDRESS", num_args = 1.., value_parser = holdline_config::sip_address, default_value = "127.0.0.1:5070")]
    carrier: Vec<SocketAddr>,
}

pub(crate) fn run(args: &DevArgs, output: &mut Console) -> Result<(), CliError> {
    let (dir, temporary) = work_dir(args.dir.as_deref())?;
    let plan = DevPlan::new(dir, args.nodes, args.carrier.clone(), key)?;
    plan.check_ports()?;
    if plan.initial_config_path().exists() {
        output.line(&format!(
            "This cluster already has a configuration and keeps it. To use other carriers, \
             run: holdline config apply {}",
            plan.initial_config_path().display()
        ))?;
    }
    plan.write()?;
    // Use one thread, because the parent-death signal fires when the thread that spawned the child
    // exits.
    let runtime = Builder::new_current_thread().enable_all().build().map_err(DevError::Runtime)?;
    let ended = runtime.block_on(supervise(&plan, output));
    if ended.is_ok() && temporary {
        std::fs::remove_dir_all(plan.dir()).map_err(|source| DevError::file(plan.dir(), source))?;
    }
    ended
}

async fn supervise(plan: &DevPlan, output: &mut Console) -> Result<(), CliError> {
    let mut term = signal(SignalKind::terminate()).map_err(DevError::Runtime)?;
    let mut int = signal(SignalKind::interrupt()).map_err(DevError::Runtime)?;
    // SIGHUP means that the terminal was closed.
    let mut hangup = signal(SignalKind::hangup()).map_err(DevError::Runtime)?;
    let mut children = ChildNodes::start(plan)?;
    let up = tokio::select! {
        up = children.ready(READY_TIMEOUT) => up.map(|()| true),
        _ = int.recv() => Ok(false),
        _ = term.recv() => Ok(false),
        _ = hangup.recv() => Ok(false),
    };
    if let Ok(true) = up {
        print_summary(plan, &children, output)?;
        tokio::select! {
            _ = int.recv() => {}
            _ = term.recv() => {}
            _ = hangup.recv() => {}
        }
        output.line("Stopping.")?;
    }
    children.stop(STOP_TIMEOUT).await;
    Ok(up.map(|_| ())?)
}

#[derive(View)]
struct NodeRow {
    #[view(column = "Node")]
    id: u8,
    #[view(column = "SIP (UDP)")]
    sip: SocketAddr,
    #[view(column = "Admin")]
    admin: String,
    #[view(column = "PID")]
    pid: u32,
}

/// Prints the addresses of the nodes and some commands to try.
fn print_summary(
    plan: &DevPlan,
    children: &ChildNodes,
    output: &mut Console,
) -> Result<(), CliError> {
    output.line("Holdline is running. Press Ctrl-C to stop it.")?;
    output.line("")?;
    let rows = plan.nodes().iter().zip(children.pids()).map(|(node, pid)| NodeRow {
        id: node.id,
        sip: node.sip,
        admin: format!("http://{}", node.admin),
        pid,
    });
    output.table(&rows.collect::<Vec<_>>())?;
    let callees: Vec<_> = plan.callees().iter().map(ToString::to_string).collect();
    output.line("")?;
    output.line(&format!(
        "Calls are routed to {}. Data and logs are in {}",
        callees.join(", "),
        plan.dir().display()
    ))?;
    output.line(&format!("The admin API token is in {}", plan.token_path().display()))?;
    if let Some(node) = plan.nodes().first() {
        output.line(&format!(
            "The web console is at http://{}/ (log in with that token)",
            node.admin
        ))?;
    }
    output.line("Try these commands in another terminal:")?;
    output.line("  holdline status")?;
    for line in plan.calls_to_try() {
        output.line(&format!("  {line}"))?;
    }
    if let Some(pid) = children.pids().next() {
        output.line(&format!("  kill -9 {pid}; sleep 1; holdline status; holdline call list"))?;
    }
    Ok(())
}

/// Creates the working directory. Returns its path and whether it is temporary.
fn work_dir(wanted: Option<&Path>) -> Result<(PathBuf, bool), DevError> {
    match wanted {
        Some(dir) => {
            std::fs::create_dir_all(dir).map_err(|source| DevError::file(dir, source))?;
            let dir = dir.canonicalize().map_err(|source| DevError::file(dir, source))?;
            Ok((dir, false))
        }
        None => {
            let name = format!("holdline-dev-{}", key()?.get(..12).unwrap_or_default());
            let dir = std::env::temp_dir().join(name);
            std::fs::create_dir(&dir).map_err(|source| DevError::file(&dir, source))?;
            Ok((dir, true))
        }
    }
}

/// Returns 32 random bytes in hex.
fn key() -> Result<String, DevError> {
    let mut bytes = [0_u8; 32];
    getrandom::fill(&mut bytes).map_err(DevError::Random)?;
    Ok(hex::encode(bytes))
}

/// Time allowed for all nodes to become ready.
const READY_TIMEOUT: Duration = Duration::from_secs(30);

/// Time allowed for a node to shut down before it is killed.
const STOP_TIMEOUT: Duration = Duration::from_secs(12);
