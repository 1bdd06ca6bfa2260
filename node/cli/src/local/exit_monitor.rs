//! `holdline exit-monitor`: the child process that tells the other members when a node's process has
//! exited, so that they need not wait for its lease. It is not part of the command tree, because only
//! a node runs it.
//!
//! The node writes its current [`ExitNotice`] to the monitor's standard input, one per line.
//!
//! Invariant: the notice is sent only after the kernel has given the monitor another parent. By then
//! every thread of the node has ended. A closed pipe alone would not prove that.

use std::io::{self, BufRead as _};
use std::net::UdpSocket;
use std::os::unix::process::{CommandExt as _, parent_id};
use std::process::{ExitCode, Stdio};
use std::time::Duration;

use holdline_server::{ExitNotice, NodePhase};
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;
use tokio::sync::watch;
use tracing::warn;

use super::child;

const SUBCOMMAND: &str = "exit-monitor";

/// Keeps a monitor running, and supplied with the notice, from when the node has started. If this
/// future is dropped, the monitor keeps the last notice.
pub(crate) async fn supervise(mut phase: watch::Receiver<NodePhase>) {
    let mut notices = loop {
        if let NodePhase::Running(node) = &*phase.borrow_and_update() {
            break node.exit_notice();
        }
        if phase.changed().await.is_err() {
            return;
        }
    };
    while let Err(error) = supply(&mut notices).await {
        warn!(
            event = "node.exit_monitor_failed", %error,
            "the exit monitor failed; restarting it"
        );
        tokio::time::sleep(RESTART_DELAY).await;
    }
}

/// Runs one monitor, until it fails or the node stops.
async fn supply(notices: &mut watch::Receiver<Option<ExitNotice>>) -> io::Result<()> {
    let mut command = std::process::Command::new(child::program()?);
    // A separate process group keeps the monitor alive when the node's group is killed.
    command.arg0("holdline").arg(SUBCOMMAND).arg(std::process::id().to_string()).process_group(0);
    command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
    let mut monitor = Command::from(command).spawn()?;
    let mut stdin = monitor.stdin.take().ok_or(io::ErrorKind::BrokenPipe)?;
    loop {
        let line = serde_json::to_string(&*notices.borrow_and_update())? + "\n";
        stdin.write_all(line.as_bytes()).await?;
        tokio::select! {
            status = monitor.wait() => return Err(io::Error::other(status?.to_string())),
            changed = notices.changed() => if changed.is_err() { return Ok(()) },
        }
    }
}

/// Runs the monitor if the command line asks for it.
pub(crate) fn run_if_requested() -> Option<ExitCode> {
    let mut args = std::env::args_os().skip(1);
    args.next().filter(|argument| argument == SUBCOMMAND)?;
    let node: u32 = args.next()?.to_str()?.parse().ok()?;
    child::prepare(c"holdline-exit");
    let lines = io::stdin().lock().lines().map_while(Result::ok);
    // The node may have been killed in the middle of a line.
    let notice = lines.filter_map(|line| serde_json::from_str::<ExitNotice>(&line).ok()).last();
    let notice = notice.filter(|_| !holdline_model::mutant::is("mute-exit-monitor"));
    while parent_id() == node {
        pause(POLL_INTERVAL);
    }
    let is_sent = notice.is_none_or(|notice| send(&notice).is_ok());
    Some(if is_sent { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn send(notice: &ExitNotice) -> io::Result<()> {
    let socket = UdpSocket::bind((notice.from, 0))?;
    for _ in 0..COPIES {
        for member in &notice.to {
            // A member that gets no copy waits for the lease instead.
            let _lost = socket.send_to(&notice.datagram, member);
        }
        pause(COPY_INTERVAL);
    }
    Ok(())
}

#[expect(clippy::disallowed_methods, reason = "the monitor has one thread and one job")]
fn pause(duration: Duration) {
    std::thread::sleep(duration);
}

const RESTART_DELAY: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(2);
const COPIES: usize = 3;
const COPY_INTERVAL: Duration = Duration::from_millis(30);
