//! `holdline limit list`, `show`, `set` and `reset`.

use std::path::PathBuf;

use clap::Subcommand;
use holdline_api as api;
use holdline_api::ResetQuery;

use super::config::{self, ApplyArgs};
use super::resource::{self, ResourceCommand};
use crate::error::CliError;
use crate::local::limit_file;
use crate::local::limit_simulate::{self, SimulateArgs};
use crate::output::Console;
use crate::target::ClusterTarget;

#[derive(Debug, Subcommand)]
pub(crate) enum LimitCommand {
    /// List rate limits and concurrent call limits with their current usage
    List,
    /// Print the active limits as JSON, in the format that `limit set` reads
    Show,
    /// Replace all limits in the cluster configuration with those in a file
    Set {
        /// Limits file in TOML, or in JSON if its name ends in .json
        file: PathBuf,
        #[command(flatten)]
        options: ApplyArgs,
    },
    /// Add, change or remove a concurrent call limit
    #[command(subcommand)]
    Concurrent(ResourceCommand),
    /// Refill token buckets
    Reset {
        /// Class (including its children) or per-key limit to refill. Defaults to all
        class: Option<String>,
    },
    /// Simulate limits against a traffic pattern or exported CDRs, without a cluster
    Simulate(SimulateArgs),
}

pub(crate) fn run(
    target: &ClusterTarget,
    command: &LimitCommand,
    output: &mut Console,
) -> Result<(), CliError> {
    match command {
        LimitCommand::List => list(target, output)?,
        LimitCommand::Show => {
            let limits = target.client()?.fetch(api::get_limits())?;
            let text =
                serde_json::to_string_pretty(&limits.config).map_err(std::io::Error::other)?;
            output.document(&text)?;
        }
        LimitCommand::Set { file, options } => {
            let keys = limit_file::keys(file)?;
            config::change(target, options, output, |query| api::set_limits(query, &keys))?;
        }
        LimitCommand::Concurrent(command) => {
            return resource::change(target, resource::CONCURRENT_LIMITS, command, output);
        }
        LimitCommand::Simulate(args) => limit_simulate::run(target, args, output)?,
        LimitCommand::Reset { class } => {
            let request = api::reset_limits(&ResetQuery { class: class.clone() });
            if target.fetch(request, output)?.is_some() {
                let scope = class.as_deref().unwrap_or("all limits");
                output.line(&format!("refilled the token buckets of {scope}"))?;
            }
        }
    }
    Ok(())
}

fn list(target: &ClusterTarget, output: &mut Console) -> Result<(), CliError> {
    let Some(limits) = target.fetch(api::get_limits(), output)? else { return Ok(()) };
    output.line(&holdline_api::counted(limits.active_calls, "active call"))?;
    output.table(&limits.classes)?;
    if !limits.per_key.is_empty() {
        output.table(&limits.per_key)?;
    }
    if !limits.concurrent.is_empty() {
        output.table(&limits.concurrent)?;
    }
    if !limits.full.is_empty() {
        output.table(&limits.full)?;
    }
    Ok(())
}
