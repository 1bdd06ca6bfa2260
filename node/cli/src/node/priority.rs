//! Lowers the CPU priority of RocksDB's flushes and compactions.
//!
//! A flush keeps a core busy for up to half a second. On a small host, commits would queue behind
//! it. RocksDB's own setting for this uses niceness 19, which leaves too little CPU time for
//! flushes under overload.

use std::{fs, io};

use holdline_server::NodePhase;
use rustix::process::{Pid, getpriority_process, setpriority_process};
use tokio::sync::watch;

/// Waits until the node is running, so that its recovery has the normal priority.
pub(super) async fn lower_when_running(mut phase: watch::Receiver<NodePhase>) {
    if phase.wait_for(|phase| matches!(phase, NodePhase::Running(_))).await.is_ok() {
        // Without /proc, the threads keep their priority, which affects only latency.
        let _ = lower();
    }
}

/// RocksDB starts all its threads when the database is opened, and never stops them.
fn lower() -> io::Result<()> {
    for thread in fs::read_dir("/proc/self/task")?.flatten() {
        let id = thread.file_name().to_str().and_then(|id| Pid::from_raw(id.parse().ok()?));
        let name = fs::read_to_string(thread.path().join("comm")).unwrap_or_default();
        if id.is_some() && name.starts_with("rocksdb:") {
            setpriority_process(id, getpriority_process(id)?.max(NICE))?;
        }
    }
    Ok(())
}

/// The same as for the node's other background work.
const NICE: i32 = 10;
