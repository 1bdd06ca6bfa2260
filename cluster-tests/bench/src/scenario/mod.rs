//! The scenarios. To add one, write a function that passes samples to a [`Recorder`], and add a
//! variant to [`Scenario`].
//!
//! Scenarios that compare variants interleave them (A B C, A B C), each on a new cluster, so that
//! background activity and changes of the CPU clock affect all variants alike.

mod active;
mod audio;
mod billing;
mod customers;
mod events;
mod export;
mod files;
mod gaps;
mod history;
mod join;
mod load;
mod media;
mod overload;
mod pops;
mod scale;
mod soak;
pub(crate) mod store;
mod takeover;
mod traces;
mod transports;

use anyhow::Result;
use serde_json::Value;

use crate::args::{Args, Scenario};
use crate::report::{Report, Sample, Target};

impl Scenario {
    pub(crate) async fn run(self, args: &Args, recorder: &mut Recorder<'_>) -> Result<()> {
        match self {
            Self::Load => load::cpu(args, recorder).await,
            Self::Latency => load::latency(args, recorder).await,
            Self::Transports => transports::run(args, recorder).await,
            Self::Export => export::run(args, recorder).await,
            Self::Files => files::run(args, recorder).await,
            Self::Traces => traces::run(args, recorder).await,
            Self::Billing => billing::run(args, recorder).await,
            Self::Events => events::run(args, recorder).await,
            Self::Active => active::run(args, recorder).await,
            Self::Scale => scale::run(args, recorder).await,
            Self::Customers => Box::pin(customers::run(args, recorder)).await,
            Self::Pops => pops::run(args, recorder).await,
            Self::Overload => overload::run(args, recorder).await,
            Self::Takeover => takeover::run(args, recorder).await,
            Self::Join => join::run(args, recorder).await,
            Self::Media => media::compare(args, recorder).await,
            Self::Sizing => media::sizing(args, recorder).await,
            Self::Workers => media::workers(args, recorder).await,
            Self::Audio => Box::pin(audio::run(args, recorder)).await,
            Self::Conferences => Box::pin(audio::conferences(args, recorder)).await,
            Self::Gaps => gaps::run(args, recorder).await,
            Self::Store => store::run(args, recorder).await,
            Self::History => Box::pin(history::run(args, recorder)).await,
            Self::Soak => soak::run(args, recorder).await,
        }
    }
}

/// Adds the results of one scenario to the report, and prints progress to standard error.
#[derive(Debug)]
pub(crate) struct Recorder<'a> {
    scenario: String,
    report: &'a mut Report,
}

impl<'a> Recorder<'a> {
    pub(crate) fn new(scenario: Scenario, report: &'a mut Report) -> Self {
        let scenario = format!("{scenario:?}").to_lowercase();
        eprintln!("{scenario}: starting");
        Self { scenario, report }
    }

    /// Announces a step that takes long.
    fn progress(&self, step: &str) {
        eprintln!("{}: {step}", self.scenario);
    }

    /// Records one run. `parameters` is a JSON object.
    fn record(&mut self, parameters: &Value, sample: &Sample) {
        eprintln!("{} {parameters}: {}", self.scenario, sample.to_line());
        self.report.record(&self.scenario, parameters, sample);
    }

    /// Records one run's result for a row of the final table. `None` means that it was not measured.
    fn goal(&mut self, name: &str, target: Target, value: Option<f64>) {
        self.report.record_goal(name, target, value);
    }

    /// Records, once, what a reader must know to interpret the results.
    fn note(&mut self, text: &str) {
        let note = format!("{}: {text}", self.scenario);
        if !self.report.notes.contains(&note) {
            self.report.notes.push(note);
        }
    }

    /// Records an error if `count` calls were affected by a problem that must not occur.
    fn expect_none(&mut self, parameters: &Value, count: u64, problem: &str) {
        if count > 0 {
            self.error(&format!("{parameters}: {count} {problem}"));
        }
    }

    /// Records the error of a failed step, so that the caller can continue with the next one.
    pub(crate) fn ok<T>(&mut self, outcome: Result<T>) -> Option<T> {
        outcome.map_err(|error| self.error(&format!("{error:#}"))).ok()
    }

    fn error(&mut self, message: &str) {
        eprintln!("ERROR: {}: {message}", self.scenario);
        self.report.errors.push(format!("{}: {message}", self.scenario));
    }

    fn skip(&mut self, reason: &str) {
        eprintln!("{}: skipping {reason}", self.scenario);
        self.report.skipped.push(format!("{}: {reason}", self.scenario));
    }
}
