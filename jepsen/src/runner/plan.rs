//! Derives the fault schedule from a seed.

use std::time::Duration;

use holdline_cluster_tests::cluster::SipTransport;
use rand::SeedableRng as _;
use rand::seq::IndexedRandom as _;
use rand_xoshiro::SplitMix64;

use crate::fact;
use crate::fault::{self, FaultSpec};
use crate::workload::Kind;

/// Estimated overhead per fault: call setup before it and recovery after it.
const AROUND: Duration = Duration::from_secs(6);

/// The default background call rate, in CPS.
pub const RATE: u64 = 6;

/// The workload that runs during the faults.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Workload {
    /// Calls, and a CDR consumer.
    Calls,
    /// Calls, and concurrent writes and reads of drain flags through the admin API.
    Admin,
    /// Calls, and a rate-limited class offered four times its limit.
    Limits,
    /// Calls, and a prepaid tenant that keeps running out of money and being topped up.
    Balance,
    /// Calls, and concurrent writes and reads of the cluster configuration.
    Configuration,
    /// Calls, and alarms that are raised, cleared and delivered to a webhook.
    Alarms,
    /// Calls, and sinks that push the CDRs to PostgreSQL, S3 and a webhook.
    Sinks,
    /// Calls whose media is relayed.
    Media,
    /// Calls, and calls that the API places or an unreliable application controls.
    ApiCalls,
    /// As `api-calls`, with the events sent to a webhook, to status callbacks and to a stream.
    Events,
}

/// The parameters of a run.
#[derive(Clone, Debug)]
pub struct Request {
    pub workload: Workload,
    /// Fault names, each injected at least once; `mix` for random faults; `all` for each in turn.
    pub faults: Vec<String>,
    /// Approximate duration.
    pub minutes: f64,
    pub seed: u64,
    /// The background call rate, in CPS.
    pub rate: u64,
    /// The callers' SIP transport.
    pub transport: SipTransport,
}

/// The schedule of a run.
#[derive(Clone, Debug)]
pub struct Plan {
    pub seed: u64,
    pub workload: Workload,
    /// The faults, in order.
    pub faults: Vec<FaultSpec>,
    /// Requested faults that are unavailable on this machine, each with the reason.
    pub skipped: Vec<String>,
    /// The request that the plan was made from.
    pub request: Request,
}

/// The reason why no plan can be made.
#[derive(Debug, thiserror::Error)]
pub enum PlanError {
    /// A fault name is unknown.
    #[error("unknown fault \"{0}\": run `jepsen list` to see all faults")]
    Unknown(String),
    /// All requested faults are unavailable.
    #[error("none of the requested faults is available on this machine: {0}")]
    Nothing(String),
}

impl Plan {
    /// Makes a plan for the given network (`lan` or `loopback`).
    ///
    /// # Errors
    /// Fails if a fault is unknown or none is available.
    pub fn make(request: &Request, network: &str) -> Result<Self, PlanError> {
        let mut wanted = Vec::new();
        let (mut mix, mut once) = (false, false);
        for name in &request.faults {
            match name.as_str() {
                "mix" => mix = true,
                "all" => once = true,
                name => wanted
                    .push(fault::by_name(name).ok_or_else(|| PlanError::Unknown(name.to_owned()))?),
            }
        }
        if mix || once {
            wanted = fault::all();
            wanted.retain(|spec| !spec.standalone);
        }
        let mut skipped = Vec::new();
        wanted.retain(|spec| match spec.available(network) {
            Ok(()) => true,
            Err(why) => {
                skipped.push(format!("{}: {why}", spec.name));
                false
            }
        });
        if wanted.is_empty() {
            return Err(PlanError::Nothing(skipped.join("; ")));
        }
        let mut rng = SplitMix64::seed_from_u64(request.seed);
        let budget = Duration::from_secs_f64(request.minutes.max(0.0) * 60.0);
        let mut faults = Vec::new();
        let mut takes = Duration::ZERO;
        let mut next = 0;
        loop {
            let spec = if mix { wanted.choose(&mut rng) } else { wanted.get(next % wanted.len()) };
            let Some(spec) = spec else { break };
            // The runner pauses for a further third of each fault's total time.
            takes += (spec.lasts + AROUND) * 4 / 3;
            let complete = mix || faults.len() >= wanted.len();
            if takes > budget && !faults.is_empty() && complete {
                break;
            }
            faults.push(*spec);
            next += 1;
        }
        let (seed, workload) = (request.seed, request.workload);
        Ok(Self { seed, workload, faults, skipped, request: request.clone() })
    }

    /// Returns the `:run` entry of the history.
    #[must_use]
    pub fn fact(&self, network: &str) -> fact::Run {
        let names = |names: &[&str]| names.iter().map(|&name| name.to_owned()).collect();
        let (workloads, mut checkers): (Vec<String>, Vec<String>) = match self.workload {
            Workload::Calls => (names(&["calls", "cdr-consumer"]), names(&CHECKERS)),
            Workload::Admin => (names(&["calls", "cdr-consumer", "admin"]), names(&CHECKERS)),
            Workload::Limits => (names(&["calls", "cdr-consumer", "limits"]), names(&CHECKERS)),
            Workload::Balance => (names(&["calls", "cdr-consumer", "balance"]), names(&CHECKERS)),
            Workload::Sinks => (names(&["calls", "cdr-consumer", "sinks"]), names(&CHECKERS)),
            Workload::Media => (names(&["calls", "cdr-consumer", "media"]), names(&CHECKERS)),
            Workload::Alarms => (names(&["calls", "cdr-consumer", "alarms"]), names(&CHECKERS)),
            Workload::ApiCalls => {
                (names(&["calls", "cdr-consumer", "api-calls"]), names(&CHECKERS))
            }
            Workload::Events => {
                (names(&["calls", "cdr-consumer", "api-calls", "events"]), names(&CHECKERS))
            }
            Workload::Configuration => {
                (names(&["calls", "cdr-consumer", "configuration"]), names(&CHECKERS))
            }
        };
        checkers.extend(names(match self.workload {
            Workload::Calls | Workload::Limits => &[],
            Workload::Admin => &["linearizable", "log-index"],
            Workload::Balance => &["balance"],
            Workload::Configuration => &["configuration"],
            Workload::Alarms => &["alarms"],
            Workload::Sinks => &["sinks"],
            Workload::Media => &["media"],
            Workload::ApiCalls => &["api-calls"],
            Workload::Events => &["api-calls", "events"],
        }));
        let clocks = self.faults.iter().any(|fault| fault.name.starts_with("clock"));
        if self.workload == Workload::Limits && !clocks {
            checkers.push("limits".into());
        }
        let gone = [crate::checker::QUORUM_LOSS, crate::checker::TIMER_FAULT];
        if self.faults.iter().any(|fault| gone.contains(&fault.name)) {
            checkers.push("commit-first".into());
        }
        fact::Run {
            system: "holdline".into(),
            workloads,
            planned: self.faults.iter().map(|fault| fault.name.to_owned()).collect(),
            phases: Kind::PHASES.iter().map(|kind| kind.phase.to_owned()).collect(),
            seed: self.seed,
            command: self.command(),
            commit: commit(),
            started: now(),
            world: network.into(),
            transport: self.request.transport.param().into(),
            nodes: crate::world::NODES,
            skipped: self.skipped.clone(),
            checkers,
            mutant: std::env::var("HOLDLINE_MUTANT").ok(),
        }
    }

    /// Returns the command that repeats the run.
    #[must_use]
    pub fn command(&self) -> String {
        let workload = match self.workload {
            Workload::Calls => "calls",
            Workload::Admin => "admin",
            Workload::Limits => "limits",
            Workload::Balance => "balance",
            Workload::Alarms => "alarms",
            Workload::Sinks => "sinks",
            Workload::Media => "media",
            Workload::ApiCalls => "api-calls",
            Workload::Events => "events",
            Workload::Configuration => "configuration",
        };
        let faults = self.request.faults.join(",");
        let (minutes, seed) = (self.request.minutes, self.seed);
        let transport = match self.request.transport {
            SipTransport::Udp => String::new(),
            other => format!(" --transport {}", other.param()),
        };
        let rate = match self.request.rate {
            RATE => String::new(),
            rate => format!(" --rate {rate}"),
        };
        format!(
            "cargo run --bin jepsen -- run --workload {workload} --fault {faults} --minutes {minutes} \
             --seed {seed}{rate}{transport}"
        )
    }
}

/// The checkers that every run requires.
const CHECKERS: [&str; 15] = [
    "effect",
    "ledgers",
    "no-481",
    "protocol",
    "cdr-once",
    "cdr-cursor",
    "duration",
    "hang-up",
    "call-leak",
    "one-owner",
    "fencing",
    "tolerance",
    "converge",
    "liveness",
    "resources",
];

/// Returns the commit of the working copy, or `unknown`.
pub(crate) fn commit() -> String {
    let line = "git rev-parse --short=12 HEAD";
    crate::world::run(line).map_or_else(|_| "unknown".into(), |text| text.trim().to_owned())
}

/// Returns the current time (RFC 3339).
pub(crate) fn now() -> String {
    let now = time::OffsetDateTime::from(std::time::UNIX_EPOCH + unix());
    now.format(&time::format_description::well_known::Rfc3339).unwrap_or_default()
}

fn unix() -> Duration {
    std::time::UNIX_EPOCH
        .elapsed()
        .map(|since| Duration::from_secs(since.as_secs()))
        .unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(faults: &[&str], minutes: f64) -> Request {
        let faults = faults.iter().map(|&name| name.to_owned()).collect();
        Request {
            workload: Workload::Calls,
            faults,
            minutes,
            seed: 7,
            rate: 6,
            transport: SipTransport::Udp,
        }
    }

    fn names(plan: &Plan) -> Vec<&str> {
        plan.faults.iter().map(|fault| fault.name).collect()
    }

    #[test]
    fn the_same_seed_makes_the_same_plan() {
        let make = || Plan::make(&request(&["mix"], 5.0), "loopback").unwrap();
        assert_eq!(names(&make()), names(&make()));
        assert!(make().faults.len() > 5, "{:?}", names(&make()));
    }

    #[test]
    fn all_schedules_each_available_fault_and_lists_the_skipped_ones() {
        let plan = Plan::make(&request(&["all"], 0.1), "loopback").unwrap();
        assert!(names(&plan).contains(&"kill-leader") && names(&plan).contains(&"drain"));
        assert!(plan.skipped.iter().any(|text| text.starts_with("isolate: requires root")));
        let standalone = fault::all().iter().filter(|spec| spec.standalone).count();
        assert_eq!(plan.faults.len() + plan.skipped.len() + standalone, fault::all().len());
    }

    #[test]
    fn unknown_and_unavailable_faults_are_rejected() {
        assert!(Plan::make(&request(&["thunder"], 1.0), "lan").is_err());
        assert!(Plan::make(&request(&["isolate"], 1.0), "loopback").is_err());
    }
}
