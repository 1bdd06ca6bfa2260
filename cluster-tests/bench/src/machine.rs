//! Describes the machine and the build that a report was measured on.

use std::io::Write as _;
use std::{env, fmt, fs};

use serde::Serialize;
use tokio::time::Instant;

use crate::procfs::{self, first_line};
use crate::{kamailio, stats};

/// The hardware and software of the host. A value that cannot be determined is empty or null.
#[derive(Debug, Serialize)]
pub(crate) struct Machine {
    cpu: String,
    /// The number of CPUs that this process may use.
    cores: usize,
    memory_mib: Option<u64>,
    kernel: String,
    /// The device, type and mount options of the file system that holds the nodes' data.
    file_system: String,
    /// The median time to append 4 KiB and call `fdatasync` on that file system.
    fsync_ms: Option<f64>,
    /// The one-minute load average before the benchmark.
    load_average: String,
    sipp: String,
    kamailio: Option<String>,
}

impl Machine {
    pub(crate) fn inspect() -> Self {
        let read = |path: &str| fs::read_to_string(path).unwrap_or_default();
        let cpuinfo = read("/proc/cpuinfo");
        let model = cpuinfo.lines().find_map(|line| line.strip_prefix("model name"));
        let directory = env::temp_dir().display().to_string();
        Self {
            cpu: model.unwrap_or_default().trim_start_matches(['\t', ' ', ':']).to_owned(),
            cores: std::thread::available_parallelism().map_or(0, usize::from),
            memory_mib: procfs::field("/proc/meminfo", "MemTotal:").map(|kib| kib as u64 / 1024),
            kernel: read("/proc/sys/kernel/osrelease").trim().to_owned(),
            file_system: first_line(
                "findmnt",
                &["-nro", "SOURCE,FSTYPE,OPTIONS", "-T", &directory],
            ),
            fsync_ms: fsync_ms(),
            load_average: read("/proc/loadavg").split(' ').next().unwrap_or_default().to_owned(),
            sipp: first_line("sipp", &["-v"]),
            kamailio: kamailio::version(false).ok(),
        }
    }
}

impl fmt::Display for Machine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { cpu, cores, kernel, file_system, load_average, .. } = self;
        writeln!(f, "{cores} x {cpu}, Linux {kernel}, load average {load_average}")?;
        write!(f, "{file_system}, fsync {:.2} ms", self.fsync_ms.unwrap_or(f64::NAN))?;
        if file_system.starts_with("tmpfs") {
            write!(f, "\nWARNING: the data is in memory, so fsync is free. Set TMPDIR to a disk.")?;
        }
        Ok(())
    }
}

/// Returns the Git commit of the working directory.
pub(crate) fn commit() -> String {
    first_line("git", &["describe", "--always", "--dirty", "--abbrev=12"])
}

/// Returns the build profile of the measured binary, which is normally the runner's own.
pub(crate) fn profile() -> String {
    match env::var("HOLDLINE_BIN") {
        Ok(path) => format!("unknown (HOLDLINE_BIN={path})"),
        Err(_) if env::current_exe().is_ok_and(|own| own.ends_with("debug/bench")) => "dev".into(),
        Err(_) => "release".into(),
    }
}

fn fsync_ms() -> Option<f64> {
    let mut file = tempfile::tempfile().ok()?;
    let mut times = Vec::new();
    for _ in 0..FSYNC_SAMPLES {
        let start = Instant::now();
        file.write_all(&[0x5a; 4096]).ok()?;
        file.sync_data().ok()?;
        times.push(start.elapsed());
    }
    stats::percentile_ms(&times, 50)
}

const FSYNC_SAMPLES: usize = 50;
