//! Limits the CPU time of processes as a container runtime does, with cgroup v1 or v2.

use std::path::{Path, PathBuf};
use std::{fs, io};

/// The roots of the hierarchies that can have the CPU controller.
const V1: &str = "/sys/fs/cgroup/cpu";
const V2: &str = "/sys/fs/cgroup";
/// The kernel's default period, which Kubernetes uses too, and its smallest quota.
const PERIOD_US: u64 = 100_000;
const LEAST_US: u64 = 1_000;

/// A cgroup with a CPU quota. Dropping it releases its processes.
#[derive(Debug)]
pub struct CpuQuota {
    dir: PathBuf,
}

impl CpuQuota {
    /// Checks that a quota can be set on this machine.
    ///
    /// # Errors
    /// Describes why it cannot.
    pub fn available() -> Result<(), String> {
        let quota = Self::new("probe", 1.0, &[]);
        quota.map(drop).map_err(|error| format!("cannot create a cgroup with a CPU quota: {error}"))
    }

    /// Limits processes, and those that they start later, to a number of cores in total.
    ///
    /// # Errors
    /// Fails without root, or without the CPU controller.
    pub fn new(name: &str, cores: f64, pids: &[u32]) -> io::Result<Self> {
        let is_v1 = Path::new(V1).join("cpu.cfs_quota_us").exists();
        let root = Path::new(if is_v1 { V1 } else { V2 });
        let dir = root.join(format!("jepsen-{}-{name}", std::process::id()));
        fs::create_dir(&dir)?;
        let group = Self { dir };
        let quota_us = ((cores * PERIOD_US as f64) as u64).max(LEAST_US);
        group.write(if is_v1 { "cpu.cfs_quota_us" } else { "cpu.max" }, quota_us)?;
        pids.iter().try_for_each(|pid| group.write("cgroup.procs", (*pid).into()))?;
        Ok(group)
    }

    /// Returns the number of periods in which the processes have used up the quota.
    ///
    /// # Errors
    /// Fails if the statistics cannot be read.
    pub fn throttled(&self) -> io::Result<u64> {
        let text = fs::read_to_string(self.dir.join("cpu.stat"))?;
        let count = text.lines().find_map(|line| line.strip_prefix("nr_throttled ")?.parse().ok());
        count.ok_or_else(|| io::Error::other("cpu.stat has no nr_throttled"))
    }

    /// Writes to a file of the cgroup. It creates none, so it fails in any other file system.
    fn write(&self, file: &str, value: u64) -> io::Result<()> {
        let mut file = fs::File::options().write(true).open(self.dir.join(file))?;
        io::Write::write_all(&mut file, value.to_string().as_bytes())
    }
}

impl Drop for CpuQuota {
    fn drop(&mut self) {
        let pids = fs::read_to_string(self.dir.join("cgroup.procs")).unwrap_or_default();
        for pid in pids.lines() {
            // The process may have exited since it was listed.
            let _moved = fs::write(self.dir.with_file_name("cgroup.procs"), pid);
        }
        if let Err(error) = fs::remove_dir(&self.dir) {
            eprintln!("jepsen: cannot remove {}: {error}", self.dir.display());
        }
    }
}
