//! The child processes of a development cluster.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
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
        let mut why = "no response".to_owned();
        let mut tries = limit.as_millis() / POLL.as_millis();
        let token = std::fs::read_to_string(&self.token_file);
        let token = token.map_err(|source| DevError::file(&self.token_file, source))?;
        for running in &mut self.running {
            loop {
                if let Ok(Some(status)) = running.child.try_wait() {
                    let (log, tail) = (running.log.clone(), tail(&running.log));
                    return Err(DevError::Ended { node: running.node, status, log, tail });
                }
                match timeout(PROBE_TIMEOUT, probe(running.admin, token.trim())).await {
                    Ok(Ok(response)) if response.starts_with("HTTP/1.1 200") => break,
                    Ok(Ok(response)) => {
                        why = response.lines().last().unwrap_or_default().to_owned()
                    }
                    Ok(Err(error)) => why = error.to_string(),
                    Err(_) => {}
                }
                tries = tries.saturating_sub(1);
                if tries == 0 {
                    let (node, log) = (running.node, running.log.clone());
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

/// Requests `/readyz` and returns the raw HTTP response. If the node is not initialized, also
/// requests that, which succeeds once all nodes are listening.
async fn probe(admin: std::net::SocketAddr, token: &str) -> std::io::Result<String> {
    let response = request(admin, "GET /readyz", token).await?;
    if response.contains("is not initialized") {
        request(admin, "POST /v1/cluster/init", token).await?;
    }
    Ok(response)
}

async fn request(admin: std::net::SocketAddr, line: &str, token: &str) -> std::io::Result<String> {
    let mut stream = TcpStream::connect(admin).await?;
    let request = format!(
        "{line} HTTP/1.1\r\nHost: {admin}\r\nAuthorization: Bearer {token}\r\nConnection: close\r\n\r\n"
    );
    stream.write_all(request.as_bytes()).await?;
    let mut response = String::new();
    stream.take(MAX_RESPONSE_BYTES).read_to_string(&mut response).await?;
    Ok(response)
}

fn tail(log: &Path) -> String {
    let text = std::fs::read(log).unwrap_or_default();
    let text = String::from_utf8_lossy(&text);
    let lines: Vec<_> = text.lines().rev().take(TAIL_LINES).collect();
    lines.into_iter().rev().map(|line| format!("  {line}\n")).collect()
}

const POLL: Duration = Duration::from_millis(100);
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
const MAX_RESPONSE_BYTES: u64 = 16 << 10;
const TAIL_LINES: usize = 12;
