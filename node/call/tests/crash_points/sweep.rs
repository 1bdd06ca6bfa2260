//! Enumerates and runs the crash points of each script.

use super::point::{Fault, InFlight, Point, REPLAY};
use super::script::{FLAVORS, Flavor, SCRIPTS, Script, script};
use super::verdict::{Run, against, run};
use super::world::START;

/// Maximum number of failing points to print. One bug usually fails many.
const MAX_PRINTED: usize = 3;

macro_rules! sweeps {
    ($($name:ident),+ $(,)?) => {
        /// The scripts that have tests. There is one test per script so that they run in parallel.
        const SWEPT: &[&str] = &[$(stringify!($name)),+];

        mod every_point {
            $(#[test]
            fn $name() {
                super::sweep(super::script(stringify!($name)));
            })+
        }

        mod lost_datagrams {
            $(#[test]
            fn $name() {
                super::lose(super::script(stringify!($name)));
            })+
        }

        mod slow_takeover {
            $(#[test]
            fn $name() {
                super::delay_takeover(super::script(stringify!($name)));
            })+
        }

        mod two_owners_die {
            $(#[test]
            fn $name() {
                super::crash_twice(super::script(stringify!($name)));
            })+
        }
    };
}

sweeps!(
    caller_hangs_up,
    callee_hangs_up,
    answered_at_once,
    busy,
    declined,
    no_answer,
    cancel,
    failover_503,
    failover_exhausted,
    failover_silent,
    failover_twice,
    cancel_after_failover,
    late_offer,
    early_media,
    max_duration,
    admin_hangs_up,
    admin_while_ringing,
    callee_hangs_up_at_once,
    cancel_ignored,
    no_route,
    never_acknowledged,
    race_first_target_late,
    race_cancel_200,
    race_bye_bye,
    reinvite_by_caller,
    reinvite_by_callee,
    reinvite_late_offer,
    reinvite_late_offer_by_callee,
    reinvite_slow,
    reinvite_rejected,
    update_both_ways,
    info_refer_notify,
    reliable_early_media,
    race_reinvite_glare,
    race_reinvite_canceled,
    limit_rejects,
    race_limit_rejects,
    limit_holds,
    limit_holds_canceled,
    limit_first_target_full,
    limit_second_target_full,
    fork_first_answers,
    fork_second_answers,
    fork_all_fail,
    fork_declined,
    fork_cancel,
    fork_early_media,
    fork_next_round,
    fork_silent,
    fork_dead_loser,
    fork_no_answer,
    race_fork_both_answer,
    race_fork_cancel_200,
    challenged,
    challenged_then_failover,
    redirected,
    redirected_cancel,
    redirected_onwards,
    session_expires,
    alive,
    refreshed,
    reconfigured_failover,
    reconfigured_cancel,
);

#[test]
fn every_script_is_swept() {
    let names: Vec<&str> = SCRIPTS.iter().map(|script| script.name).collect();
    assert_eq!(SWEPT, names);
}

/// Replays the point in `HOLDLINE_CRASH_POINT` and prints its trace. If the variable is unset,
/// checks that replay is deterministic.
#[test]
fn replay() {
    if let Ok(text) = std::env::var(REPLAY) {
        let point = Point::parse(&text).unwrap_or_else(|| panic!("{REPLAY}={text}: no such point"));
        let (faulted, baseline) = (run(&point), run(&point.baseline()));
        for traced in &faulted.trace {
            println!("{}", traced.line(START));
        }
        println!("{:?}", faulted.outcome);
        let violations = against(&faulted, &baseline);
        assert!(violations.is_empty(), "{}", violations.join("\n"));
        return;
    }
    let mut point = Point::new(script("early_media"), Flavor::Proxied);
    point.faults = vec![Fault::AfterSend(3), Fault::BeforeInput(2)];
    (point.loss, point.seed) = (100, 7);
    let again = Point::parse(&point.text()).expect("a point's text form parses");
    let lines = |run: &Run| run.trace.iter().map(|traced| traced.line(START)).collect::<Vec<_>>();
    assert_eq!(lines(&run(&point)), lines(&run(&again)));
}

/// Runs the script with every possible single fault.
fn sweep(script: &'static Script) {
    let mut found = SweepResults::default();
    for flavor in FLAVORS {
        for commit_ms in [3, 700] {
            let mut point = Point::new(script, flavor);
            point.commit_ms = commit_ms;
            let baseline = run(&point);
            found.compare(&baseline, &baseline);
            for (fault, in_flight) in single_faults(&baseline) {
                let faulted = Point { faults: vec![fault], in_flight, ..point.clone() };
                found.compare(&run(&faulted), &baseline);
            }
        }
    }
    found.report(script.name);
}

/// Returns every single fault that can occur in the baseline run.
fn single_faults(baseline: &Run) -> Vec<(Fault, InFlight)> {
    let counts = baseline.counts;
    let mut faults = Vec::new();
    for k in 1..=counts.inputs {
        faults.push((Fault::BeforeInput(k), InFlight::Lost));
        faults.push((Fault::BeforeInput(k), InFlight::Kept));
        faults.push((Fault::Handover(k), InFlight::Kept));
        faults.push((Fault::Suspended(k), InFlight::Kept));
        faults.push((Fault::CutOff(k), InFlight::Kept));
    }
    for k in 1..=counts.sends {
        faults.push((Fault::AfterSend(k), InFlight::Lost));
        faults.push((Fault::AfterSend(k), InFlight::Kept));
    }
    for k in 1..=counts.decisions {
        faults.push((Fault::BeforeDecision(k), InFlight::Lost));
        faults.push((Fault::UnknownCommitted(k), InFlight::Kept));
        faults.push((Fault::UnknownLost(k), InFlight::Kept));
    }
    faults
}

/// Crashes the owner and delays the takeover by 5 s, so that only the peers' retransmissions keep
/// the call alive. To a peer, a restart of the whole cluster looks the same.
fn delay_takeover(script: &'static Script) {
    let mut found = SweepResults::default();
    for flavor in FLAVORS {
        let point = Point { takeover_ms: 5_000, ..Point::new(script, flavor) };
        let baseline = run(&point);
        let counts = baseline.counts;
        let sends = (1..=counts.sends).map(Fault::AfterSend);
        let inputs = (1..=counts.inputs).map(Fault::BeforeInput);
        let decisions = (1..=counts.decisions).map(Fault::BeforeDecision);
        for fault in sends.chain(inputs).chain(decisions) {
            found.compare(&run(&Point { faults: vec![fault], ..point.clone() }), &baseline);
        }
    }
    found.report(script.name);
}

/// Crashes the first owner and then the second.
fn crash_twice(script: &'static Script) {
    let mut found = SweepResults::default();
    for flavor in [Flavor::Rfc, Flavor::Sipp] {
        let point = Point::new(script, flavor);
        let baseline = run(&point);
        // After a rejection is sent, a second owner has nothing to do, so crash before the
        // decision.
        let firsts: Vec<Fault> = match script.limit.may_reject() {
            true => (1..=baseline.counts.decisions).map(Fault::BeforeDecision).collect(),
            false => (1..=baseline.counts.sends).map(Fault::AfterSend).collect(),
        };
        for first in firsts {
            let once = run(&Point { faults: vec![first], ..point.clone() });
            let counts = once.second_counts;
            let sends = (1..=counts.sends).map(Fault::AfterSend);
            let decisions = (1..=counts.decisions).map(Fault::BeforeDecision);
            let inputs = (1..=counts.inputs).step_by(2).map(Fault::BeforeInput);
            for second in sends.chain(decisions).chain(inputs) {
                let twice = Point { faults: vec![first, second], ..point.clone() };
                found.compare(&run(&twice), &baseline);
            }
        }
    }
    found.report(script.name);
}

/// Runs the script with 10% loss, 5% duplication and reordering, with and without a crash. Also
/// drops each of the owner's datagrams once and crashes the owner before it retransmits.
fn lose(script: &'static Script) {
    let mut found = SweepResults::default();
    for flavor in FLAVORS {
        let point = Point::new(script, flavor);
        let baseline = run(&point);
        for k in 1..=baseline.counts.sends {
            let run = run(&Point { faults: vec![Fault::LostSend(k)], ..point.clone() });
            found.note(&run, &run.violations);
        }
        for seed in 1..=12 {
            let k = usize::try_from(seed).expect("small");
            let lossy = Point { loss: 100, seed, ..point.clone() };
            let faults = [
                vec![],
                vec![Fault::AfterSend(k % baseline.counts.sends + 1)],
                vec![Fault::BeforeInput(k % baseline.counts.inputs + 1)],
            ];
            for faults in faults {
                found.compare(&run(&Point { faults, ..lossy.clone() }), &baseline);
            }
        }
    }
    found.report(script.name);
}

/// The accumulated results of a sweep.
#[derive(Debug, Default)]
pub(crate) struct SweepResults {
    runs: usize,
    faulted: usize,
    failing: Vec<String>,
}

impl SweepResults {
    fn compare(&mut self, run: &Run, baseline: &Run) {
        self.note(run, &against(run, baseline));
    }

    /// Records a run and its violations.
    pub(crate) fn note(&mut self, run: &Run, violations: &[String]) {
        self.runs += 1;
        self.faulted += usize::from(run.takeovers > 0);
        if !violations.is_empty() {
            let violations = violations.join("\n    ");
            self.failing.push(format!("{}\n    {violations}", run.point.replay()));
        }
    }

    /// Prints the run counts and fails if any run had a violation.
    pub(crate) fn report(&self, name: &str) {
        println!("{name}: {} runs, {} with a takeover", self.runs, self.faulted);
        assert!(self.faulted > 0, "no run had a takeover, so the sweep tested nothing");
        let printed: Vec<&str> =
            self.failing.iter().take(MAX_PRINTED).map(String::as_str).collect();
        assert!(
            self.failing.is_empty(),
            "{} of {} points failed, for example:\n{}",
            self.failing.len(),
            self.runs,
            printed.join("\n")
        );
    }
}
