//! Starts, signals and measures one `holdline node` process.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use holdline_check::Condition;
use parking_lot::Mutex;
use rustix::process::{Pid, Signal, kill_process};
use tokio::time::Instant;

use crate::reconcile::Downtime;

/// Polling interval while waiting for a process to exit.
const POLL: Duration = Duration::from_millis(10);

/// Timeout for SIGSTOP to take effect. A thread in disk I/O stops only when the I/O completes.
const STOPPING: Duration = Duration::from_secs(5);

/// The allocator settings that the package and the image give a node.
const GLIBC_TUNABLES: &str = "glibc.malloc.arena_max=2:glibc.malloc.mmap_threshold=131072";

#[derive(Debug)]
pub struct NodeProcess {
    pub id: u64,
    pub config: PathBuf,
    pub data_dir: PathBuf,
    /// The file that collects the output of all runs.
    pub log: PathBuf,
    /// A command prefix, for example to enter a network namespace. It must exec the binary, so that
    /// its PID is the node's.
    pub wrapper: Vec<String>,
    /// Overrides the cluster's binary.
    pub program: Option<PathBuf>,
    /// Additional environment variables.
    pub env: Vec<(String, String)>,
    child: Option<Child>,
    watch: ProcessWatch,
    downtime: Mutex<Vec<Downtime>>,
}

/// Observes a node's process from another task, across restarts.
#[derive(Clone, Debug, Default)]
pub struct ProcessWatch(Arc<AtomicU32>);

impl ProcessWatch {
    /// Returns whether the process exists, and is neither paused nor a zombie.
    #[must_use]
    pub fn is_running(&self) -> bool {
        let stat = fs::read_to_string(format!("/proc/{}/stat", self.0.load(Ordering::Relaxed)));
        stat.is_ok_and(|stat| !is_stopped(&stat) && !stat.contains(") Z "))
    }
}

#[derive(thiserror::Error)]
pub enum NodeProcessError {
    #[error("cannot start {}: {cause}", .program.display())]
    Start { program: PathBuf, cause: io::Error },
    #[error("cannot write {}: {cause}", .path.display())]
    Log { path: PathBuf, cause: io::Error },
    #[error("node {id} is in the wrong state for this operation (running: {running})")]
    WrongState { id: u64, running: bool },
    #[error("node {id}: signal failed: {cause}")]
    Signal { id: u64, cause: io::Error },
    #[error("node {id} did not exit within {limit:?}")]
    StillRunning { id: u64, limit: Duration },
}

debug_as_display!(NodeProcessError);

/// Resource usage of a process.
#[derive(Clone, Copy, Debug, Default)]
pub struct Usage {
    /// Resident set size.
    pub rss_bytes: u64,
    /// CPU time, user and system.
    pub cpu: Duration,
}

impl NodeProcess {
    pub(super) fn new(id: u64, dir: &Path) -> Self {
        Self {
            id,
            config: dir.join(format!("node-{id}.toml")),
            data_dir: dir.join(format!("node-{id}")),
            log: dir.join(format!("node-{id}.log")),
            wrapper: Vec::new(),
            program: None,
            env: Vec::new(),
            child: None,
            watch: ProcessWatch::default(),
            downtime: Mutex::default(),
        }
    }

    /// Starts the process and appends its output to the log. Fails if it is already running.
    pub fn start(&mut self, program: &Path) -> Result<(), NodeProcessError> {
        if self.child.is_some() {
            return Err(NodeProcessError::WrongState { id: self.id, running: true });
        }
        let program = self.program.as_deref().unwrap_or(program);
        let log = |cause| NodeProcessError::Log { path: self.log.clone(), cause };
        let out = File::options().create(true).append(true).open(&self.log).map_err(log)?;
        let err = out.try_clone().map_err(log)?;
        let mut words = self.wrapper.iter();
        let mut command = match words.next() {
            Some(wrapper) => {
                let mut command = Command::new(wrapper);
                command.args(words).arg(program);
                command
            }
            None => Command::new(program),
        };
        let child = command
            .arg("node")
            .arg("--config")
            .arg(&self.config)
            .env("GLIBC_TUNABLES", GLIBC_TUNABLES)
            .envs(self.env.iter().map(|(key, value)| (key, value)))
            .stdin(Stdio::null())
            .stdout(out)
            .stderr(err)
            .spawn()
            .map_err(|cause| NodeProcessError::Start { program: program.to_owned(), cause })?;
        self.watch.0.store(child.id(), Ordering::Relaxed);
        self.child = Some(child);
        self.set_down(None);
        Ok(())
    }

    /// Returns the periods in which the test had killed, paused or stopped the node.
    #[must_use]
    pub fn downtime(&self) -> Vec<Downtime> {
        self.downtime.lock().clone()
    }

    /// Begins a period of downtime unless one is open, or ends it.
    fn set_down(&self, condition: Option<Condition>) {
        let mut downtime = self.downtime.lock();
        let now = Instant::now();
        match (downtime.last_mut().filter(|last| last.until.is_none()), condition) {
            (Some(open), None) => open.until = Some(now),
            (None, Some(condition)) => {
                downtime.push(Downtime { condition, from: now, until: None })
            }
            (Some(_), Some(_)) | (None, None) => {}
        }
    }

    /// Returns a handle that observes this node's current and future processes.
    #[must_use]
    pub fn watch(&self) -> ProcessWatch {
        self.watch.clone()
    }

    /// Returns whether the process was started and not stopped by the test. It may have crashed;
    /// see [`NodeProcess::exited`].
    #[must_use]
    pub const fn started(&self) -> bool {
        self.child.is_some()
    }

    /// Returns the process IDs of the running workers of the node's media relay.
    #[must_use]
    pub fn relay_pids(&self) -> Vec<u32> {
        self.children().into_iter().filter(|pid| has(*pid, "cmdline", "media-relay")).collect()
    }

    /// Returns the process IDs of the node's children, such as its relay and its exit monitor.
    #[must_use]
    pub fn children(&self) -> Vec<u32> {
        self.pid().map(children_of).unwrap_or_default()
    }

    #[must_use]
    pub fn pid(&self) -> Option<u32> {
        self.child.as_ref().map(Child::id)
    }

    /// Returns the exit status if the process has exited on its own.
    pub fn exited(&mut self) -> Option<ExitStatus> {
        self.child.as_mut().and_then(|child| child.try_wait().ok().flatten())
    }

    /// Crashes the node: sends SIGKILL and waits until the process is reaped, so that its sockets
    /// are closed. Its exit monitor notifies the other members. Returns the time just before the
    /// signal.
    pub fn kill(&mut self) -> Result<Instant, NodeProcessError> {
        let wrong = NodeProcessError::WrongState { id: self.id, running: false };
        let mut child = self.child.take().ok_or(wrong)?;
        let at = Instant::now();
        // The tests share a busy machine, so a crash is given as long as a power loss.
        self.set_down(Some(Condition::Off));
        let id = self.id;
        child.kill().map_err(|cause| NodeProcessError::Signal { id, cause })?;
        child.wait().map_err(|cause| NodeProcessError::Signal { id, cause })?;
        Ok(at)
    }

    /// Ends the node as a power loss does: its exit monitor dies with it, so the other members get
    /// no exit notice. The kernel still resets its connections, which they must not take for proof.
    /// Returns the time at which the node stopped.
    pub fn power_off(&mut self) -> Result<Instant, NodeProcessError> {
        let at = Instant::now();
        // The process ID of a node that has exited may belong to another process by now.
        if self.exited().is_none() {
            // A running node would replace its children.
            self.signal(Signal::STOP)?;
            self.signal_children(Signal::KILL);
        }
        self.kill().map(|_| at)
    }

    /// Sends SIGKILL to all workers of the node's media relay.
    pub fn kill_relay(&self) -> Result<(), NodeProcessError> {
        self.signal_relay(&self.relay_pids(), Signal::KILL)
    }

    /// Sends SIGKILL to all of the node's audio workers.
    pub fn kill_audio_workers(&self) -> Result<(), NodeProcessError> {
        let mut workers = self.children();
        workers.retain(|pid| has(*pid, "cmdline", "audio-worker"));
        self.signal_relay(&workers, Signal::KILL)
    }

    /// Lets the workers of the node's media relay run for a tenth of the time, as a CPU limit does,
    /// until `work` is complete. Fails if one of them is replaced meanwhile.
    pub async fn starve_relay<T>(
        &self,
        work: impl Future<Output = T>,
    ) -> Result<T, NodeProcessError> {
        let workers = self.relay_pids();
        let mut work = std::pin::pin!(work);
        loop {
            for (signal, ms) in [(Signal::STOP, 180), (Signal::CONT, 20)] {
                self.signal_relay(&workers, signal)?;
                if let Ok(done) = tokio::time::timeout(Duration::from_millis(ms), &mut work).await {
                    return self.signal_relay(&workers, Signal::CONT).map(|()| done);
                }
            }
        }
    }

    fn signal_relay(&self, workers: &[u32], signal: Signal) -> Result<(), NodeProcessError> {
        let id = self.id;
        self.pid().ok_or(NodeProcessError::WrongState { id, running: false })?;
        let failed = |cause| NodeProcessError::Signal { id, cause };
        if workers.is_empty() {
            return Err(failed(io::Error::other("no such worker is running")));
        }
        let mut pids = workers.iter().filter_map(|pid| Pid::from_raw((*pid).try_into().ok()?));
        pids.try_for_each(|pid| kill_process(pid, signal)).map_err(|errno| failed(errno.into()))
    }

    /// Sends SIGSTOP, which leaves the sockets open. Waits until all threads have stopped: the
    /// signal is delivered to one thread, and the others keep running until that thread is
    /// scheduled.
    pub async fn pause(&self) -> Result<(), NodeProcessError> {
        self.signal(Signal::STOP)?;
        let id = self.id;
        let since = Instant::now();
        while !self.is_paused()? {
            if since.elapsed() > STOPPING {
                let cause =
                    io::Error::new(io::ErrorKind::TimedOut, "some threads are still running");
                return Err(NodeProcessError::Signal { id, cause });
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        Ok(())
    }

    /// Pauses the node and its children, as when the whole host stalls.
    pub async fn stall(&self) -> Result<(), NodeProcessError> {
        self.set_down(Some(Condition::Stalled));
        self.pause().await?;
        self.signal_children(Signal::STOP);
        Ok(())
    }

    /// Returns whether all threads are stopped (state `T` in proc(5)).
    pub fn is_paused(&self) -> Result<bool, NodeProcessError> {
        let id = self.id;
        let pid = self.pid().ok_or(NodeProcessError::WrongState { id, running: false })?;
        let failed = |cause| NodeProcessError::Signal { id, cause };
        for thread in fs::read_dir(format!("/proc/{pid}/task")).map_err(failed)? {
            match fs::read_to_string(thread.map_err(failed)?.path().join("stat")) {
                Ok(stat) if is_stopped(&stat) => {}
                Ok(_) => return Ok(false),
                // The thread has just exited.
                Err(_) => {}
            }
        }
        Ok(true)
    }

    /// Sends SIGCONT to the node and its children.
    pub fn resume(&self) -> Result<(), NodeProcessError> {
        self.signal(Signal::CONT)?;
        self.signal_children(Signal::CONT);
        Ok(())
    }

    /// Sends SIGTERM and waits up to `limit` for the process to exit.
    pub async fn terminate(&mut self, limit: Duration) -> Result<ExitStatus, NodeProcessError> {
        self.set_down(Some(Condition::Restarting));
        self.signal(Signal::TERM)?;
        self.wait_exit(limit).await
    }

    /// Waits up to `limit` for the process to exit.
    pub async fn wait_exit(&mut self, limit: Duration) -> Result<ExitStatus, NodeProcessError> {
        let deadline = Instant::now() + limit;
        loop {
            if let Some(status) = self.exited() {
                self.child = None;
                return Ok(status);
            }
            if Instant::now() >= deadline {
                return Err(NodeProcessError::StillRunning { id: self.id, limit });
            }
            tokio::time::sleep(POLL).await;
        }
    }

    /// Returns the resource usage so far, or zero if the process is not running.
    #[must_use]
    pub fn usage(&self) -> Usage {
        self.pid().and_then(usage).unwrap_or_default()
    }

    /// Returns the CPU time that the node and its running children have used.
    #[must_use]
    pub fn total_cpu(&self) -> Duration {
        let pids = self.children().into_iter().chain(self.pid());
        pids.filter_map(usage).map(|usage| usage.cpu).sum()
    }

    /// The last lines of its log.
    #[must_use]
    pub fn log_tail(&self, lines: usize) -> String {
        let text = fs::read(&self.log).unwrap_or_default();
        let text = String::from_utf8_lossy(&text);
        let all: Vec<&str> = text.lines().collect();
        all.get(all.len().saturating_sub(lines)..).unwrap_or_default().join("\n")
    }

    fn signal(&self, signal: Signal) -> Result<(), NodeProcessError> {
        self.set_down((signal != Signal::CONT).then_some(Condition::Off));
        let id = self.id;
        let child =
            self.child.as_ref().ok_or(NodeProcessError::WrongState { id, running: false })?;
        let failed = |cause: io::Error| NodeProcessError::Signal { id, cause };
        kill_process(Pid::from_child(child), signal).map_err(|errno| failed(errno.into()))
    }

    fn signal_children(&self, signal: Signal) {
        for pid in self.children().into_iter().filter_map(|pid| Pid::from_raw(pid.try_into().ok()?))
        {
            // The child may have exited since it was listed.
            let _gone = kill_process(pid, signal);
        }
    }
}

/// Returns whether a file of a process in `/proc` contains `text`.
fn has(pid: u32, file: &str, text: &str) -> bool {
    fs::read_to_string(format!("/proc/{pid}/{file}")).is_ok_and(|contents| contents.contains(text))
}

/// Parses a `/proc` stat line, `PID (NAME) STATE …`, and returns whether the state is stopped.
fn is_stopped(stat: &str) -> bool {
    stat.rsplit_once(')').is_some_and(|(_, rest)| rest.trim_start().starts_with('T'))
}

/// Returns the process IDs of the children of a process.
#[must_use]
pub fn children_of(pid: u32) -> Vec<u32> {
    let parent = format!("\nPPid:\t{pid}\n");
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    pids.filter(|pid| has(*pid, "status", &parent)).collect()
}

impl Drop for NodeProcess {
    fn drop(&mut self) {
        // This leaves no child behind, not even a stopped one. It fails if the node is not running.
        let _ended = self.power_off();
    }
}

fn usage(pid: u32) -> Option<Usage> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    // The name in parentheses may contain spaces. The field after it is number 3 in proc(5).
    let fields: Vec<&str> = stat.rsplit_once(')')?.1.split_whitespace().collect();
    let ticks = fields.get(11)?.parse::<u64>().ok()? + fields.get(12)?.parse::<u64>().ok()?;
    let pages = fields.get(21)?.parse::<u64>().ok()?;
    let per_second = rustix::param::clock_ticks_per_second().max(1);
    let page = u64::try_from(rustix::param::page_size()).ok()?;
    let cpu = Duration::from_millis(ticks * 1000 / per_second);
    Some(Usage { rss_bytes: pages * page, cpu })
}

#[cfg(test)]
mod tests {
    use super::GLIBC_TUNABLES;

    #[test]
    fn nodes_have_the_allocator_settings_of_the_package_and_the_image() {
        let unit = include_str!("../../../../deploy/holdline.service");
        let image = include_str!("../../../../deploy/image/Dockerfile");
        assert!(unit.contains(&format!("\nEnvironment=GLIBC_TUNABLES={GLIBC_TUNABLES}\n")));
        assert!(image.contains(&format!("\nENV GLIBC_TUNABLES={GLIBC_TUNABLES}\n")));
    }
}
