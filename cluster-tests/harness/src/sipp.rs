//! Runs SIPp, an independent SIP implementation, as caller or callee.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use tokio::time::Instant;

use crate::sockets::udp_sockets;

/// How long SIPp may take to bind its socket.
const START_LIMIT: Duration = Duration::from_secs(20);

const PROGRAM: &str = "sipp";
/// Polling interval while waiting for SIPp to exit.
const POLL: Duration = Duration::from_millis(50);
/// Time allowed for SIPp to write its statistics after a stop signal.
const END_LIMIT: Duration = Duration::from_secs(10);

#[derive(Clone, Debug)]
pub enum Scenario {
    /// A built-in scenario, such as `uac`. These ignore Contact and Record-Route.
    BuiltIn(&'static str),
    /// A file in `cluster-tests/harness/sipp/`. These follow Contact and Record-Route.
    Ours(&'static str),
}

/// Settings of a SIPp run.
#[derive(Clone, Debug)]
pub struct SippPlan {
    pub scenario: Scenario,
    pub local: SocketAddr,
    /// The destination of calls, or `None` for a callee.
    pub remote: Option<SocketAddr>,
    pub number: String,
    /// An injection file (`-inf`) whose numbers are called instead. Needs [`Scenario::Ours`].
    pub numbers: Option<PathBuf>,
    /// Calls per second.
    pub rate: u32,
    /// Number of calls. With `None`, SIPp runs until it is stopped.
    pub calls: Option<u32>,
    /// The duration of the scenario's `<pause/>`.
    pub hold_ms: u32,
    /// Ignores unexpected messages, such as retransmissions caused by a takeover.
    pub lenient: bool,
    /// The CPU list for `taskset -c`. With `None`, SIPp may use all CPUs.
    pub processors: Option<String>,
}

/// A running SIPp process, killed on drop.
#[derive(Debug)]
pub struct Sipp {
    child: Child,
    started: Instant,
    dir: PathBuf,
}

/// The result of a SIPp run.
#[derive(Clone, Debug, Default)]
pub struct SippReport {
    pub successful: u64,
    pub failed: u64,
    /// Calls still in progress when SIPp stopped.
    pub unfinished: u64,
    pub retransmissions: u64,
    /// The achieved CPS, excluding the hold time after the last call was placed.
    pub placed_per_s: f64,
    /// Times between the scenario's `start_rtd` and `rtd`, by their name, sorted.
    pub response_times: BTreeMap<String, Vec<Duration>>,
    /// The start and end of each response time, sorted by end. SIPp's clock starts a few
    /// milliseconds after the process, so both are slightly early.
    pub measured: BTreeMap<String, Vec<(Instant, Instant)>>,
    /// Entries from SIPp's error log.
    pub errors: String,
}

#[derive(thiserror::Error)]
pub enum SippError {
    #[error("sipp is not installed: apt-get install -y --no-install-recommends sip-tester")]
    Missing,
    #[error("sipp: {0}")]
    Process(io::Error),
    #[error("sipp did not exit within {limit:?}; its files are in {}", .dir.display())]
    Late { limit: Duration, dir: PathBuf },
    #[error("sipp wrote no statistics to {}; output: {printed}", .dir.display())]
    NoStatistics { dir: PathBuf, printed: String },
}

debug_as_display!(SippError);

impl SippPlan {
    #[must_use]
    pub fn callee(scenario: Scenario, local: SocketAddr) -> Self {
        let number = String::new();
        Self {
            scenario,
            local,
            remote: None,
            number,
            numbers: None,
            rate: 0,
            calls: None,
            hold_ms: 0,
            lenient: false,
            processors: None,
        }
    }

    /// Returns settings for a caller that places `calls` calls at `rate` CPS.
    #[must_use]
    pub fn caller(
        scenario: Scenario,
        local: SocketAddr,
        remote: SocketAddr,
        calls: u32,
        rate: u32,
    ) -> Self {
        let remote = Some(remote);
        let calls = Some(calls);
        Self {
            scenario,
            local,
            remote,
            number: "900".into(),
            numbers: None,
            rate,
            calls,
            hold_ms: 500,
            lenient: false,
            processors: None,
        }
    }

    /// Starts SIPp with its files in the subdirectory `name` of `dir`. A callee is listening on return.
    pub fn start(&self, dir: &Path, name: &str) -> Result<Sipp, SippError> {
        let dir = dir.join(name);
        fs::create_dir_all(&dir).map_err(SippError::Process)?;
        let output = fs::File::create(dir.join("output")).map_err(SippError::Process)?;
        let errors = output.try_clone().map_err(SippError::Process)?;
        let mut command = match &self.processors {
            Some(processors) => {
                let mut command = Command::new("taskset");
                command.args(["-c", processors, PROGRAM]);
                command
            }
            None => Command::new(PROGRAM),
        };
        match (&self.scenario, &self.numbers) {
            (Scenario::BuiltIn(name), _) => command.arg("-sn").arg(name),
            (Scenario::Ours(file), None) => command.arg("-sf").arg(scenario_file(file)),
            (Scenario::Ours(file), Some(numbers)) => {
                let text = fs::read_to_string(scenario_file(file)).map_err(SippError::Process)?;
                let text = text.replace("[service]", "[field0]");
                fs::write(dir.join(file), text).map_err(SippError::Process)?;
                command.arg("-sf").arg(file).arg("-inf").arg(numbers)
            }
        };
        command.args(self.remote.map(|remote| remote.to_string()));
        for (key, value) in [
            ("-i", self.local.ip().to_string()),
            ("-p", self.local.port().to_string()),
            ("-d", self.hold_ms.to_string()),
            ("-fd", "1".into()),
            ("-stf", "statistics.csv".into()),
            ("-error_file", "errors.log".into()),
            ("-rtt_freq", "1".into()),
            // The default buffer holds about a hundred messages, and the rest of a burst is
            // dropped.
            ("-buff_size", "4194304".into()),
            // A new owner may retransmit a BYE up to 64 s later. After the default of 33 s, SIPp
            // would count that as a failed call.
            ("-deadcall_wait", "90000".into()),
        ] {
            command.args([key.to_owned(), value]);
        }
        command.args(["-nostdin", "-trace_stat", "-trace_err", "-trace_rtt"]);
        if self.lenient {
            command.args(["-default_behaviors", "all,-abortunexp"]);
        }
        if let Some(calls) = self.calls {
            let rate = self.rate.to_string();
            let calls = calls.to_string();
            command.args(["-s", &self.number, "-r", &rate, "-m", &calls, "-l", "100000"]);
        }
        command.current_dir(&dir).stdin(Stdio::null()).stdout(output).stderr(errors);
        let child = command.spawn().map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => SippError::Missing,
            _ => SippError::Process(error),
        })?;
        let mut sipp = Sipp { child, started: Instant::now(), dir };
        if self.calls.is_none() {
            sipp.wait_bound(self.local)?;
        }
        Ok(sipp)
    }
}

impl Sipp {
    /// Waits until SIPp has bound `local`, or has exited. An earlier call would be refused by ICMP.
    fn wait_bound(&mut self, local: SocketAddr) -> Result<(), SippError> {
        while self.child.try_wait().map_err(SippError::Process)?.is_none()
            && !udp_sockets(self.pid()).is_ok_and(|sockets| sockets.contains(&local))
        {
            if self.started.into_std().elapsed() > START_LIMIT {
                return Err(SippError::Process(io::Error::other(format!("{local} is not bound"))));
            }
            #[allow(clippy::disallowed_methods, reason = "no call runs yet, and it is bounded")]
            std::thread::sleep(Duration::from_millis(5));
        }
        Ok(())
    }

    #[must_use]
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Waits up to `limit` for all calls to end.
    pub async fn wait(mut self, limit: Duration) -> Result<SippReport, SippError> {
        self.wait_exit(limit).await?;
        self.report()
    }

    /// Waits up to `limit` for all calls to end, then stops SIPp. Remaining calls are reported in
    /// [`SippReport::unfinished`].
    pub async fn wait_or_end(mut self, limit: Duration) -> Result<SippReport, SippError> {
        match self.wait_exit(limit).await {
            Err(SippError::Late { .. }) => self.end().await,
            other => other.and_then(|()| self.report()),
        }
    }

    /// Stops SIPp: gracefully at first, immediately after 10 s, and with SIGKILL after another 10
    /// s. After SIGKILL the statistics are up to one second old.
    pub async fn end(mut self) -> Result<SippReport, SippError> {
        self.request_stop()?;
        if let Err(SippError::Late { .. }) = self.wait_exit(END_LIMIT).await {
            self.request_stop()?;
            if let Err(SippError::Late { .. }) = self.wait_exit(END_LIMIT).await {
                self.child.kill().map_err(SippError::Process)?;
                self.child.wait().map_err(SippError::Process)?;
            }
        }
        self.report()
    }

    fn request_stop(&self) -> Result<(), SippError> {
        let signal = kill_process(Pid::from_child(&self.child), Signal::USR1);
        signal.map_err(|errno| SippError::Process(errno.into()))
    }

    async fn wait_exit(&mut self, limit: Duration) -> Result<(), SippError> {
        let deadline = Instant::now() + limit;
        while self.child.try_wait().map_err(SippError::Process)?.is_none() {
            if Instant::now() >= deadline {
                return Err(SippError::Late { limit, dir: self.dir.clone() });
            }
            tokio::time::sleep(POLL).await;
        }
        Ok(())
    }

    fn report(&self) -> Result<SippReport, SippError> {
        let missing = || SippError::NoStatistics {
            dir: self.dir.clone(),
            printed: fs::read_to_string(self.dir.join("output")).unwrap_or_default(),
        };
        let text = fs::read_to_string(self.dir.join("statistics.csv")).map_err(|_| missing())?;
        let mut report = read_statistics(&text).ok_or_else(missing)?;
        let errors = fs::read_to_string(self.dir.join("errors.log")).unwrap_or_default();
        // A callee counts each OPTIONS with which a peer is probed as a call that has failed.
        let probes: BTreeSet<_> = errors.split("'probe.").skip(1).map(|id| id.get(..16)).collect();
        report.failed = report.failed.saturating_sub(probes.len() as u64);
        // SIPp also logs timeouts that the scenario expects. Each entry starts with the date and a
        // tab.
        let date = errors.split_once('\t').and_then(|(before, _)| before.lines().last());
        let entries = errors.split(date.unwrap_or("\n")).skip(1);
        report.errors = entries.filter(|entry| !entry.contains(", jumping to label")).collect();
        for entry in fs::read_dir(&self.dir).map_err(SippError::Process)?.flatten() {
            if entry.file_name().to_string_lossy().ends_with("_rtt.csv") {
                let text = fs::read_to_string(entry.path()).unwrap_or_default();
                for (after, name, time) in text.lines().filter_map(response_time) {
                    report.response_times.entry(name.to_owned()).or_default().push(time);
                    let end = self.started + after;
                    let begin = end.checked_sub(time).unwrap_or(end);
                    report.measured.entry(name.to_owned()).or_default().push((begin, end));
                }
            }
        }
        report.response_times.values_mut().for_each(|times| times.sort_unstable());
        report.measured.values_mut().for_each(|times| times.sort_unstable_by_key(|(_, end)| *end));
        Ok(report)
    }
}

impl Drop for Sipp {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ended = self.child.kill();
        let _reaped = self.child.wait();
    }
}

/// A scenario file of this crate.
fn scenario_file(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("sipp").join(name)
}

/// Parses SIPp's statistics. The first line names the columns and the last line has the totals.
fn read_statistics(text: &str) -> Option<SippReport> {
    let mut lines = text.lines().filter(|line| !line.is_empty());
    let names: Vec<&str> = lines.next()?.split(';').collect();
    let rows: Vec<Vec<&str>> = lines.map(|line| line.split(';').collect()).collect();
    let last = rows.last()?;
    let column = |name: &str| {
        let place = names.iter().position(|other| *other == name)?;
        last.get(place)?.parse::<u64>().ok()
    };
    Some(SippReport {
        successful: column("SuccessfulCall(C)")?,
        failed: column("FailedCall(C)")?,
        unfinished: column("CurrentCall")?,
        retransmissions: column("Retransmissions(C)")?,
        placed_per_s: placed_per_s(&names, &rows, column("OutgoingCall(C)")?),
        ..SippReport::default()
    })
}

/// Returns the mean rate from the last row before all calls were placed. Rows are one second apart.
fn placed_per_s(names: &[&str], rows: &[Vec<&str>], all: u64) -> f64 {
    let place = |name: &str| names.iter().position(|other| *other == name);
    let (Some(count), Some(rate)) = (place("OutgoingCall(C)"), place("CallRate(C)")) else {
        return 0.0;
    };
    let placed = |row: &Vec<&str>| row.get(count).and_then(|n| n.parse::<u64>().ok());
    let rate_of = |row: &Vec<&str>| row.get(rate).and_then(|n| n.parse::<f64>().ok());
    let before = rows.iter().rev().find(|row| placed(row).is_some_and(|n| n > 0 && n < all));
    let first = || rows.iter().find(|row| placed(row) == Some(all));
    before.or_else(first).and_then(rate_of).unwrap_or(0.0)
}

/// Parses a line of SIPp's RTT file: milliseconds since the start, response time in milliseconds,
/// timer name.
fn response_time(line: &str) -> Option<(Duration, &str, Duration)> {
    let mut fields = line.split(';');
    let mut ms = || Duration::try_from_secs_f64(fields.next()?.parse::<f64>().ok()? / 1000.0).ok();
    let after = ms()?;
    let time = ms()?;
    Some((after, fields.next()?, time))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_the_totals_of_the_last_line() {
        let names = "CurrentCall;SuccessfulCall(C);FailedCall(C);Retransmissions(C);\
                     OutgoingCall(C);CallRate(C)";
        let text = format!("{names};\n9;1;0;0;10;9.5\n9;1;0;0;12;5.1\n1;9;2;3;12;4.2;\n");
        let text = text.as_str();
        let report = read_statistics(text).unwrap();
        assert_eq!((report.successful, report.failed, report.retransmissions), (9, 2, 3));
        assert_eq!(report.unfinished, 1);
        assert_eq!(report.placed_per_s, 9.5);
        assert!(read_statistics("A;B;\n").is_none());
    }

    #[test]
    fn reads_response_times() {
        let after = Duration::from_millis(1_004);
        let time = Duration::from_micros(2500);
        assert_eq!(response_time("1004;2.5;invite"), Some((after, "invite", time)));
        assert_eq!(response_time("Date_ms;response_time_ms;rtd_no"), None);
    }
}
