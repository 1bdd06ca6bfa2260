//! Derives the fault schedule from a seed.

use std::time::Duration;

use clap::ValueEnum as _;
use holdline_cluster_tests::cluster::SipTransport;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use rand_xoshiro::SplitMix64;

use crate::fact;
use crate::fault::{self, FaultSpec, Severity};
use crate::workload::Kind;
use crate::world::Needs;

/// Estimated overhead per fault: call setup before it and recovery after it.
const AROUND: Duration = Duration::from_secs(6);

/// The time from the end of a mild or harmless fault to the next fault.
pub(super) const APART: Duration = Duration::from_secs(3);

/// In `mix`, one in this many faults overlaps a background fault.
const OVERLAP_EVERY: u32 = 4;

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
    /// As `media`, with callers that send digits to an application's menu.
    Menus,
    /// As `media`, with two tenants that hold recorded conferences of the same name.
    Recordings,
    /// Calls, and calls to a group of servers that keep being killed.
    Rescue,
    /// Calls, and a prepaid customer that tries to run up charges at a carrier that no CDR shows.
    Hostile,
    /// `limits`, `balance`, `sinks`, `events`, `menus` and `recordings` at once, with media streams,
    /// registrations, configuration changes and backups.
    All,
}

impl Workload {
    /// Returns whether `part` is this workload, or one of those that it combines.
    pub(super) fn has(self, part: Self) -> bool {
        let parts: &[Self] = match self {
            Self::Events => &[Self::ApiCalls],
            Self::All => &[
                Self::Limits,
                Self::Balance,
                Self::Sinks,
                Self::Events,
                Self::Menus,
                Self::Recordings,
            ],
            _ => &[],
        };
        self == part || parts.iter().any(|other| other.has(part))
    }

    /// Returns the name that `--workload` takes.
    fn name(self) -> String {
        self.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
    }

    /// Returns the checkers that this workload requires, apart from those of its parts.
    const fn checkers(self) -> &'static [&'static str] {
        match self {
            Self::Calls | Self::All => &[],
            Self::Admin => &["linearizable", "log-index"],
            Self::Limits => &["limits"],
            Self::Balance => &["balance"],
            Self::Configuration => &["configuration"],
            Self::Alarms => &["alarms"],
            Self::Sinks => &["sinks"],
            Self::Media => &["media"],
            Self::Menus => &["menus"],
            Self::Recordings => &["recordings"],
            Self::Rescue => &["rescue"],
            Self::ApiCalls => &["api-calls"],
            Self::Events => &["events"],
            Self::Hostile => &["balance", "ledger", "isolation"],
        }
    }

    /// Returns whether the media of every call is relayed.
    pub(super) const fn is_relayed(self) -> bool {
        matches!(self, Self::Media | Self::Menus | Self::Recordings)
    }
}

/// The parameters of a run.
#[derive(Clone, Debug)]
pub struct Request {
    pub workload: Workload,
    /// Fault names, each injected at least once; `mix` for random faults; `all` for each in turn.
    /// `a+b` injects `b` while the background fault `a` lasts.
    pub faults: Vec<String>,
    /// Approximate duration.
    pub minutes: f64,
    pub seed: u64,
    /// The background call rate, in CPS.
    pub rate: u64,
    /// The callers' SIP transport.
    pub transport: SipTransport,
    /// Whether no node can take over another's address. It excludes the harsh faults.
    pub fixed_addresses: bool,
    /// Whether `sip.virtual_ip.command` moves the addresses.
    pub move_by_script: bool,
}

/// A fault, and possibly a background fault that lasts from before it until after it.
#[derive(Clone, Copy, Debug)]
pub struct Step {
    pub background: Option<FaultSpec>,
    pub fault: FaultSpec,
}

impl Step {
    const fn of(fault: FaultSpec) -> Self {
        Self { background: None, fault }
    }

    /// Parses a fault's name, or two that are joined by `+`.
    fn parse(text: &str) -> Result<Self, PlanError> {
        let find = |name: &str| fault::by_name(name).ok_or_else(|| PlanError::Unknown(name.into()));
        let Some((background, name)) = text.split_once('+') else {
            return find(text).map(Self::of);
        };
        let background = find(background)?;
        let fault = find(name)?;
        if !background.can_overlap(&fault) {
            return Err(PlanError::Overlap(text.into()));
        }
        Ok(Self { background: Some(background), fault })
    }

    /// Returns the faults in the order of their injection.
    pub fn faults(self) -> impl Iterator<Item = FaultSpec> {
        self.background.into_iter().chain([self.fault])
    }

    /// Returns what the faults may cost. Two harmless faults can add up to a mild one.
    #[must_use]
    pub fn severity(self) -> Severity {
        let background = self.background.map(|fault| fault.severity.max(Severity::Mild));
        self.fault.severity.max(background.unwrap_or(Severity::Harmless))
    }

    /// Estimates the time until the next step.
    fn duration(self) -> Duration {
        let lasts = self.faults().map(|fault| fault.lasts).max().unwrap_or_default();
        match self.severity() {
            Severity::Harmless | Severity::Mild => lasts + APART,
            // The runner pauses for a further third of the total time.
            Severity::Harsh => (lasts + AROUND) * 4 / 3,
        }
    }
}

/// The schedule of a run.
#[derive(Clone, Debug)]
pub struct Plan {
    pub seed: u64,
    pub workload: Workload,
    /// The faults, in order.
    pub steps: Vec<Step>,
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
    /// Two faults cannot overlap.
    #[error(
        "the faults in \"{0}\" cannot overlap: the first must be slow-disk, delay or cpu-quota, and the second of another kind"
    )]
    Overlap(String),
    /// A fault can make a node lose its fixed address.
    #[error("\"{0}\" can lose a node, which --fixed-addresses does not cover: use `jepsen sites`")]
    Harsh(String),
    /// All requested faults are unavailable.
    #[error("none of the requested faults is available on this machine: {0}")]
    Nothing(String),
}

impl Plan {
    /// Makes a plan for the given network (`lan` or `loopback`).
    ///
    /// # Errors
    /// Fails if a fault is unknown or unsuitable, or none is available.
    pub fn make(request: &Request, network: &str) -> Result<Self, PlanError> {
        let is_suitable =
            |step: &Step| !request.fixed_addresses || step.severity() < Severity::Harsh;
        let mut wanted = Vec::new();
        let mut mix = false;
        let mut once = false;
        for name in &request.faults {
            match name.as_str() {
                "mix" => mix = true,
                "all" => once = true,
                name => {
                    let step = Some(Step::parse(name)?).filter(is_suitable);
                    wanted.push(step.ok_or_else(|| PlanError::Harsh(name.into()))?);
                }
            }
        }
        if mix || once {
            let all = fault::all().into_iter().filter(|spec| !spec.standalone);
            wanted = all.map(Step::of).filter(is_suitable).collect();
        }
        let mut skipped = Vec::new();
        wanted.retain(|step| {
            let check = |spec: FaultSpec| {
                spec.available(network).map_err(|why| format!("{}: {why}", spec.name))
            };
            step.faults().try_for_each(check).map_err(|why| skipped.push(why)).is_ok()
        });
        if wanted.is_empty() {
            return Err(PlanError::Nothing(skipped.join("; ")));
        }
        let mut rng = SplitMix64::seed_from_u64(request.seed);
        let budget = Duration::from_secs_f64(request.minutes.max(0.0) * 60.0);
        let mut steps = Vec::new();
        let mut takes = Duration::ZERO;
        for &in_turn in wanted.iter().cycle() {
            let mut step =
                if mix { random_step(&wanted, &mut rng).unwrap_or(in_turn) } else { in_turn };
            let FaultSpec { shortest, lasts, .. } = step.fault;
            let ms = rng.random_range(shortest.as_millis() as u64..=lasts.as_millis() as u64);
            step.fault.lasts = Duration::from_millis(ms);
            takes += step.duration();
            let complete = mix || steps.len() >= wanted.len();
            if takes > budget && !steps.is_empty() && complete {
                break;
            }
            steps.push(step);
        }
        let seed = request.seed;
        let workload = request.workload;
        Ok(Self { seed, workload, steps, skipped, request: request.clone() })
    }

    /// Returns the faults in the order of their injection.
    pub fn faults(&self) -> impl Iterator<Item = FaultSpec> {
        self.steps.iter().flat_map(|step| step.faults())
    }

    /// Returns what the run needs of its environment.
    #[must_use]
    pub fn needs(&self) -> Vec<Needs> {
        let mut needs: Vec<Needs> = self.faults().flat_map(|fault| fault.needs).copied().collect();
        needs.extend(self.workload.is_relayed().then_some(Needs::Relay));
        needs.extend((self.workload == Workload::All).then_some(Needs::LongRun));
        needs.extend(self.request.fixed_addresses.then_some(Needs::FixedAddresses));
        if self.request.move_by_script {
            needs.extend([Needs::Lan, Needs::MoveScript]);
        }
        // They place the lasting calls, which a short maximum duration rules out.
        if !needs.contains(&Needs::ShortCalls) {
            needs.push(Needs::MoreAgents);
        }
        needs
    }

    /// Returns the `run` entry of the history.
    #[must_use]
    pub fn fact(&self, network: &str) -> fact::Run {
        let names = |names: &[&str]| names.iter().map(|&name| name.to_owned()).collect::<Vec<_>>();
        let mut workloads: Vec<String> = names(&["calls", "cdr-consumer"]);
        let mut checkers: Vec<String> = names(&CHECKERS);
        for &part in Workload::value_variants().iter().filter(|part| self.workload.has(**part)) {
            workloads.extend((part != Workload::Calls).then(|| part.name()));
            checkers.extend(names(part.checkers()));
        }
        if self.workload.is_relayed() && self.workload != Workload::Media {
            checkers.push("media".into());
        }
        if self.faults().any(|fault| fault.name.starts_with("clock")) {
            checkers.retain(|checker| checker != "limits");
        }
        // At a high rate, the caches fill up during the first minutes.
        if self.workload != Workload::All {
            checkers.push("resources".into());
        }
        let gone = [crate::checker::QUORUM_LOSS, crate::checker::TIMER_FAULT];
        if self.faults().any(|fault| gone.contains(&fault.name)) {
            checkers.push("commit-first".into());
        }
        if self.steps.iter().any(|step| step.severity() == Severity::Harmless) {
            checkers.push("undisturbed".into());
        }
        fact::Run {
            system: "holdline".into(),
            workloads,
            planned: self.faults().map(|fault| fault.name.to_owned()).collect(),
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
        let workload = self.workload.name();
        let faults = self.request.faults.join(",");
        let minutes = self.request.minutes;
        let seed = self.seed;
        let transport = match self.request.transport {
            SipTransport::Udp => String::new(),
            other => format!(" --transport {}", other.param()),
        };
        let rate = match self.request.rate {
            RATE => String::new(),
            rate => format!(" --rate {rate}"),
        };
        let fixed = if self.request.fixed_addresses { " --fixed-addresses" } else { "" };
        let script = if self.request.move_by_script { " --move-by-script" } else { "" };
        format!(
            "cargo run --bin jepsen -- run --workload {workload} --fault {faults} --minutes {minutes} \
             --seed {seed}{rate}{transport}{fixed}{script}"
        )
    }
}

/// Draws one of the `wanted` faults, and sometimes one of them as its background.
fn random_step(wanted: &[Step], rng: &mut SplitMix64) -> Option<Step> {
    let fault = wanted.choose(rng)?.fault;
    let backgrounds: Vec<FaultSpec> =
        wanted.iter().map(|step| step.fault).filter(|other| other.can_overlap(&fault)).collect();
    let background = backgrounds.choose(rng).copied();
    Some(Step { background: background.filter(|_| rng.random_ratio(1, OVERLAP_EVERY)), fault })
}

/// The checkers that every run requires.
const CHECKERS: [&str; 9] = [
    "effect",
    "harm",
    "protocol",
    "cdr-cursor",
    "call-leak",
    "one-owner",
    "fencing",
    "tolerance",
    "converge",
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
    use std::assert_matches;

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
            fixed_addresses: false,
            move_by_script: false,
        }
    }

    fn names(plan: &Plan) -> Vec<&str> {
        plan.faults().map(|fault| fault.name).collect()
    }

    #[test]
    fn the_same_seed_makes_the_same_plan() {
        let make = || Plan::make(&request(&["mix"], 5.0), "loopback").unwrap();
        assert_eq!(names(&make()), names(&make()));
        assert!(make().steps.len() > 5, "{:?}", names(&make()));
    }

    #[test]
    fn all_schedules_each_available_fault_and_lists_the_skipped_ones() {
        let plan = Plan::make(&request(&["all"], 0.1), "loopback").unwrap();
        assert!(names(&plan).contains(&"kill-leader") && names(&plan).contains(&"drain"));
        assert!(plan.skipped.iter().any(|text| text.starts_with("isolate: requires root")));
        let standalone = fault::all().iter().filter(|spec| spec.standalone).count();
        assert_eq!(plan.steps.len() + plan.skipped.len() + standalone, fault::all().len());
    }

    #[test]
    fn stalls_vary_in_length_and_fill_the_requested_time() {
        let plan = Plan::make(&request(&["stall"], 5.0), "loopback").unwrap();
        let mut ms: Vec<u128> = plan.faults().map(|fault| fault.lasts.as_millis()).collect();
        ms.sort_unstable();
        assert!((75..=96).contains(&ms.len()), "{ms:?}");
        assert!((100..300).contains(&ms[0]) && (800..=1000).contains(&ms[ms.len() - 1]), "{ms:?}");
        assert!(plan.fact("loopback").checkers.contains(&"undisturbed".to_owned()));
    }

    #[test]
    fn a_fault_overlaps_only_a_background_fault_of_another_kind() {
        let plan = Plan::make(&request(&["slow-disk+kill-leader"], 0.1), "loopback").unwrap();
        assert_eq!((plan.steps.len(), names(&plan)), (1, vec!["slow-disk", "kill-leader"]));
        for pair in ["kill-leader+slow-disk", "slow-disk+fsync-hang", "slow-disk+rolling-restart"] {
            assert_matches!(Step::parse(pair), Err(PlanError::Overlap(_)), "{pair}");
        }
        let mix = Plan::make(&request(&["mix"], 30.0), "loopback").unwrap();
        assert!(mix.steps.iter().any(|step| step.background.is_some()));
    }

    #[test]
    fn fixed_addresses_exclude_the_faults_that_lose_a_node() {
        let make = |name| {
            Plan::make(&Request { fixed_addresses: true, ..request(&[name], 0.1) }, "loopback")
        };
        assert_matches!(make("kill-leader"), Err(PlanError::Harsh(_)));
        assert_eq!(names(&make("all").unwrap()), ["stall", "slow-disk"]);
    }

    #[test]
    fn unknown_and_unavailable_faults_are_rejected() {
        assert!(Plan::make(&request(&["thunder"], 1.0), "lan").is_err());
        assert!(Plan::make(&request(&["isolate"], 1.0), "loopback").is_err());
    }
}
