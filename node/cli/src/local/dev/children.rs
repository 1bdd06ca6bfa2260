//! The child processes of a development cluster.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use holdline_api as api;
use holdline_api::{Client, ClientError};
use rustix::process::{Pid, Signal, kill_process};
use tokio::process::{Child, Command};
use tokio::time::timeout;

use super::DevError;
use super::plan::DevPlan;

/// One child process per node. The processes are killed when this is dropped.
#[derive(Debug)]
pub(super) struct ChildNodes {
    running: Vec<ChildNode>,
    token_file: PathBuf,
}

#[derive(Debug)]
struct ChildNode {
    node: u8,
    pid: u32,
    admin: std::net::SocketAddr,
    log: PathBuf,
    child: Child,
}

impl ChildNodes {
    /// Starts each node of the plan by running the current binary.
    pub(super) fn start(plan: &DevPlan) -> Result<Self, DevError> {
        let binary = std::env::current_exe().map_err(DevError::Runtime)?;
        let mut running = Vec::new();
        for node in plan.nodes() {
            let log = plan.log_path(node);
            let open = || File::options().create(true).append(true).open(&log);
            let out = open().and_then(|file| Ok((file.try_clone()?, file)));
            let (out, err) = out.map_err(|source| DevError::file(&log, source))?;
            let child = Command::new(&binary)
                .args(["node", "--exit-with-parent", "--config"])
                .arg(plan.config_path(node))
                .stdin(Stdio::null())
                .stdout(out)
                .stderr(err)
                // A separate process group keeps Ctrl-C from reaching the children. The parent
                // stops them.
                .process_group(0)
                .kill_on_drop(true)
                .spawn()
                .map_err(|source| DevError::Start { node: node.id, source })?;
            let pid = child.id().unwrap_or_default();
            running.push(ChildNode { node: node.id, pid, admin: node.admin, log, child });
        }
        Ok(Self { running, token_file: plan.token_path() })
    }

    pub(super) fn pids(&self) -> impl Iterator<Item = u32> {
        self.running.iter().map(|running| running.pid)
    }

    /// Initializes the cluster if it is new, and waits until `/readyz` succeeds on every node.
    pub(super) async fn ready(&mut self, limit: Duration) -> Result<(), DevError> {
        let mut why;
        let mut tries = limit.as_millis() / POLL.as_millis();
        let token = std::fs::read_to_string(&self.token_file);
        let token = token.map_err(|source| DevError::file(&self.token_file, source))?;
        for running in &mut self.running {
            let url = format!("http://{}", running.admin);
            let token = token.trim().to_owned();
            let client = Client::new(vec![url], ureq::tls::TlsConfig::builder(), move |_| {
                Some(token.clone())
            });
            let client = client.with_timeout(PROBE_TIMEOUT);
            loop {
                if let Ok(Some(status)) = running.child.try_wait() {
                    let log = running.log.clone();
                    let tail = tail(&running.log);
                    return Err(DevError::Ended { node: running.node, status, log, tail });
                }
                let client = client.clone();
                match tokio::task::spawn_blocking(move || probe(&client)).await {
                    Ok(Ok(())) => break,
                    Ok(Err(error)) => why = error.to_string(),
                    Err(error) => why = error.to_string(),
                }
                tries = tries.saturating_sub(1);
                if tries == 0 {
                    let node = running.node;
                    let log = running.log.clone();
                    return Err(DevError::NotReady { node, seconds: limit.as_secs(), why, log });
                }
                tokio::time::sleep(POLL).await;
            }
        }
        Ok(())
    }

    /// Sends SIGTERM to all nodes, and kills those that do not exit within `limit`.
    pub(super) async fn stop(mut self, limit: Duration) {
        for running in &self.running {
            let running_id = running.child.id().and_then(|id| i32::try_from(id).ok());
            if let Some(pid) = running_id.and_then(Pid::from_raw)
                && let Err(error) = kill_process(pid, Signal::TERM)
            {
                tracing::debug!(%error, node = running.node, "failed to send SIGTERM");
            }
        }
        for running in &mut self.running {
            if timeout(limit, running.child.wait()).await.is_err()
                && let Err(error) = running.child.kill().await
            {
                tracing::debug!(%error, node = running.node, "failed to kill the process");
            }
        }
    }
}

/// Succeeds if the node is ready. If it is not initialized, also requests that, which succeeds once
/// all nodes are listening.
fn probe(client: &Client) -> Result<(), ClientError> {
    let ready = client.send(api::readyz(&Default::default())).map(drop);
    if matches!(&ready, Err(ClientError::Rejected(problem)) if problem.detail.contains("is not initialized"))
    {
        client.send(api::init_cluster(&Default::default()))?;
    }
    ready
}

fn tail(log: &Path) -> String {
    let text = std::fs::read(log).unwrap_or_default();
    let text = String::from_utf8_lossy(&text);
    let lines: Vec<_> = text.lines().rev().take(TAIL_LINES).collect();
    lines.into_iter().rev().map(|line| format!("  {line}\n")).collect()
}

const POLL: Duration = Duration::from_millis(100);
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
const TAIL_LINES: usize = 12;
