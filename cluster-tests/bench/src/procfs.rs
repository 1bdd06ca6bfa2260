//! Resource usage as reported by the Linux kernel, and the output of system tools.

use std::fs;
use std::iter::Sum;
use std::ops::Sub;
use std::process::Command;
use std::str::FromStr;

use holdline_cluster_tests::cluster::{RPC_PORT, Site};
use holdline_cluster_tests::cpu_time::CpuTime;

/// The cumulative resource usage of a set of processes.
///
/// The total CPU time has a resolution of one tick (10 ms). Its split into user and system time is
/// sampled by the kernel, and is less accurate.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Usage {
    pub(crate) user_s: f64,
    pub(crate) system_s: f64,
    /// Bytes written to storage.
    pub(crate) disk_bytes: f64,
}

impl Usage {
    /// Reads the usage of `pids`. Processes that have exited count as zero.
    pub(crate) fn of(pids: &[u32]) -> Self {
        let mut sum = Self::default();
        for pid in pids {
            sum.user_s += stat::<f64>(*pid, 14).unwrap_or(0.0) / ticks_per_second();
            sum.system_s += stat::<f64>(*pid, 15).unwrap_or(0.0) / ticks_per_second();
            sum.disk_bytes += field(&format!("/proc/{pid}/io"), "write_bytes:").unwrap_or(0.0);
        }
        sum
    }

    pub(crate) fn cpu_s(self) -> f64 {
        self.user_s + self.system_s
    }
}

impl Sub for Usage {
    type Output = Self;

    fn sub(self, earlier: Self) -> Self {
        Self {
            user_s: self.user_s - earlier.user_s,
            system_s: self.system_s - earlier.system_s,
            disk_bytes: self.disk_bytes - earlier.disk_bytes,
        }
    }
}

impl Sum for Usage {
    fn sum<I: Iterator<Item = Self>>(usages: I) -> Self {
        usages.fold(Self::default(), |sum, usage| Self {
            user_s: sum.user_s + usage.user_s,
            system_s: sum.system_s + usage.system_s,
            disk_bytes: sum.disk_bytes + usage.disk_bytes,
        })
    }
}

/// Returns the resident set size of a process in MiB.
pub(crate) fn resident_mib(pid: u32) -> Option<f64> {
    Some(field(&format!("/proc/{pid}/status"), "VmRSS:")? / 1024.0)
}

/// Returns the proportional set size of `pids` in MiB, which counts shared memory only once.
pub(crate) fn memory_mib(pids: &[u32]) -> f64 {
    let pss_kib = |pid: &u32| field(&format!("/proc/{pid}/smaps_rollup"), "Pss:");
    pids.iter().filter_map(pss_kib).sum::<f64>() / 1024.0
}

/// Returns the members of a process group.
pub(crate) fn process_group(leader: u32) -> Vec<u32> {
    processes_with(5, leader)
}

/// Returns a process and its children.
pub(crate) fn with_children(parent: u32) -> Vec<u32> {
    [vec![parent], processes_with(4, parent)].concat()
}

/// Returns the processes that have `value` in a field of [`stat`].
fn processes_with(number: usize, value: u32) -> Vec<u32> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse::<u32>().ok());
    pids.filter(|pid| stat::<u32>(*pid, number) == Some(value)).collect()
}

/// Returns the non-idle CPU seconds of the whole machine since boot.
pub(crate) fn machine_busy_s() -> f64 {
    CpuTime::read().map_or(0, CpuTime::busy) as f64 / ticks_per_second()
}

/// Returns the bytes that the loopback interface has carried, including IP headers.
pub(crate) fn loopback_bytes() -> f64 {
    field("/proc/net/dev", "lo:").unwrap_or(0.0)
}

/// Returns the TCP payload bytes sent in both directions over the open connections between nodes, or
/// `None` if `ss` is not installed.
pub(crate) fn rpc_bytes(site: &Site) -> Option<f64> {
    let output = Command::new("ss").args(["-tinOH", "state", "established"]).output().ok()?;
    let nodes: Vec<String> = (1..=15).map(|id| site.node(id, RPC_PORT).to_string()).collect();
    output.status.success().then(|| bytes_sent(&String::from_utf8_lossy(&output.stdout), &nodes))
}

/// Sums `bytes_sent` over the connections from or to `addresses` in the output of `ss`. Both ends
/// of a connection are on this machine, so the sum covers both directions.
fn bytes_sent(connections: &str, addresses: &[String]) -> f64 {
    let is_node = |word: &str| addresses.iter().any(|address| address == word);
    let lines = connections.lines().filter(|line| line.split_whitespace().any(is_node));
    let words = lines.flat_map(str::split_whitespace);
    words.filter_map(|word| word.strip_prefix("bytes_sent:")?.parse::<f64>().ok()).sum()
}

/// Returns the number that follows `key` at the start of a line in a file.
pub(crate) fn field(path: &str, key: &str) -> Option<f64> {
    let text = fs::read_to_string(path).ok()?;
    let rest = text.lines().find_map(|line| line.trim_start().strip_prefix(key))?;
    rest.split_whitespace().next()?.parse().ok()
}

/// Returns whether a process is running or waits for a CPU.
pub(crate) fn is_runnable(pid: u32) -> bool {
    stat::<char>(pid, 3) == Some('R')
}

/// Returns a field of `/proc/PID/stat`, numbered as in proc(5).
fn stat<T: FromStr>(pid: u32, number: usize) -> Option<T> {
    let text = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    // Field 2 is the command name in parentheses, and may contain spaces.
    text.rsplit_once(')')?.1.split_whitespace().nth(number - 3)?.parse().ok()
}

fn ticks_per_second() -> f64 {
    rustix::param::clock_ticks_per_second() as f64
}

/// Returns the first non-blank line that a command prints, or an empty string if it cannot be run.
pub(crate) fn first_line(command: &str, args: &[&str]) -> String {
    let output = Command::new(command).args(args).output();
    let stdout = output.map(|output| output.stdout).unwrap_or_default();
    String::from_utf8_lossy(&stdout).trim().lines().next().unwrap_or_default().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_only_connections_between_nodes() {
        let connections = "0 0 127.1.2.11:7420 127.1.2.12:5 cubic bytes_sent:42 bytes_acked:42\n\
                           0 0 127.1.2.12:5 127.1.2.11:7420 cubic bytes_sent:8\n\
                           0 0 127.1.2.12:6 127.1.2.11:7420 cubic segs_in:3\n\
                           0 0 127.0.0.1:22 127.0.0.1:7 cubic bytes_sent:1000\n";
        assert_eq!(bytes_sent(connections, &["127.1.2.11:7420".to_owned()]), 50.0);
    }
}
