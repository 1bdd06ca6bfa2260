//! `holdline fraud`: the fraud rules, and what they have counted.

use clap::Subcommand;
use holdline_api as api;

use super::resource::{self, SectionCommand};
use crate::error::CliError;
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
        FraudCommand::Rule(rule) => resource::run(target, resource::FRAUD_RULES, rule, output),
    }
}

fn status(target: &ClusterTarget, output: &mut Console) -> Result<(), CliError> {
    let Some(status) = target.fetch(api::get_fraud_status(), output)? else { return Ok(()) };
    if status.suspensions.is_empty() {
        output.line("no tenant or user is suspended")?;
    } else {
        output.table(&status.suspensions)?;
    }
    if !status.counters.is_empty() {
        output.line("")?;
        output.table(&status.counters)?;
    }
    for account in &status.throttled_logins {
        output.line(&format!("too many wrong passwords for {account}"))?;
    }
    Ok(())
}
