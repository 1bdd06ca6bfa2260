//! `holdline fraud`: the fraud rules, and what they have counted.

use clap::Subcommand;
use holdline_api as api;
use holdline_api::{FraudCounterView, SuspensionView};

use super::resource::{self, SectionCommand};
use super::tenant;
use crate::error::CliError;
use crate::human;
use crate::output::Console;
use crate::target::ClusterTarget;

#[derive(Debug, Subcommand)]
pub(crate) enum FraudCommand {
    /// Show suspensions, the usage under each rule, and accounts with too many wrong passwords
    Status,
    #[command(flatten)]
    Rule(SectionCommand),
}

pub(crate) fn run(
    target: &ClusterTarget,
    command: &FraudCommand,
    output: &mut Console,
) -> Result<(), CliError> {
    match command {
        FraudCommand::Status => status(target, output),
        FraudCommand::Rule(it) => resource::run(target, resource::FRAUD_RULES, it, output),
    }
}

fn status(target: &ClusterTarget, output: &mut Console) -> Result<(), CliError> {
    let Some(status) = target.fetch(api::get_fraud_status(), output)? else { return Ok(()) };
    if status.suspensions.is_empty() {
        output.line("no tenant or user is suspended")?;
    } else {
        let row = |it: &SuspensionView| {
            let (user, cause) = (human::dash(it.user.as_ref()), human::dash(tenant::cause(it)));
            vec![it.tenant.clone(), user, human::time(&it.since), cause]
        };
        let rows = status.suspensions.iter().map(row).collect();
        output.table(&["TENANT", "USER", "SUSPENDED SINCE", "BY"], &[], rows)?;
    }
    if !status.counters.is_empty() {
        let row = |it: &FraudCounterView| {
            vec![
                it.rule.clone(),
                it.tenant.clone(),
                human::dash(it.user.as_ref()),
                it.attempts.to_string(),
                it.calls.to_string(),
                it.spend.clone(),
                human::dash(it.exceeded.as_ref()),
            ]
        };
        let header = ["RULE", "TENANT", "USER", "ATTEMPTS", "CALLS", "SPEND", "EXCEEDED"];
        output.line("")?;
        output.table(&header, &[3, 4, 5], status.counters.iter().map(row).collect())?;
    }
    for account in &status.throttled_logins {
        output.line(&format!("too many wrong passwords for {account}"))?;
    }
    Ok(())
}
