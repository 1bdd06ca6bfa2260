//! `holdline limit list`, `show`, `set` and `reset`.

use std::path::{Path, PathBuf};

use clap::Subcommand;
use holdline_api as api;
use holdline_api::ResetQuery;
use holdline_model::limit::LimitConfig;

use super::config::{self, ApplyArgs};
use super::limit_simulate::{self, SimulateArgs};
use super::resource::{self, ResourceCommand};
use crate::error::CliError;
use crate::human;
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
            let text = serde_json::to_string_pretty(&limits.config)
                .map_err(|error| CliError::Output(std::io::Error::other(error)))?;
            output.document(&text)?;
        }
        LimitCommand::Set { file, options } => set(target, file, options, output)?,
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

/// Sends only the keys that the file sets, so that no defaults are written into the configuration.
fn set(
    target: &ClusterTarget,
    file: &Path,
    options: &ApplyArgs,
    output: &mut Console,
) -> Result<(), CliError> {
    // Validate locally, so that errors point to a line of this file rather than of the whole
    // cluster configuration.
    read(file)?;
    let keys = parse::<serde_json::Value>(file)?;
    if keys.as_object().is_none_or(|keys| keys.is_empty()) {
        return Err(invalid(file, &NO_KEYS));
    }
    config::change(target, options, output, |query| api::set_limits(query, &keys))
}

/// Reads and validates a limits file.
pub(super) fn read(file: &Path) -> Result<LimitConfig, CliError> {
    if parse::<serde_json::Value>(file)?.get("limits").is_some() {
        return Err(invalid(file, &CLUSTER_FORM));
    }
    let config = parse(file)?;
    holdline_limit::check(&config).map_err(|error| invalid(file, &error))?;
    Ok(config)
}

/// Parses a file as JSON if its name ends in `.json`, and as TOML otherwise.
fn parse<T: serde::de::DeserializeOwned>(file: &Path) -> Result<T, CliError> {
    let text = std::fs::read_to_string(file).map_err(|error| invalid(file, &error))?;
    match file.extension().is_some_and(|extension| extension == "json") {
        true => serde_json::from_str(&text).map_err(|error| invalid(file, &error)),
        false => toml::from_str(&text).map_err(|error| invalid_toml(file, &text, &error)),
    }
}

/// Reports the position and the message only. The parser's own format quotes the source line, which
/// may contain a password.
fn invalid_toml(file: &Path, text: &str, error: &toml::de::Error) -> CliError {
    let Some(before) = error.span().and_then(|span| text.get(..span.start)) else {
        return invalid(file, &error.message());
    };
    let line = before.matches('\n').count() + 1;
    let column = before.chars().rev().take_while(|it| *it != '\n').count() + 1;
    let file = format!("{}:{line}:{column}", file.display());
    CliError::Limits { file, error: error.message().to_owned() }
}

fn invalid(file: &Path, error: &dyn std::fmt::Display) -> CliError {
    CliError::Limits { file: file.display().to_string(), error: error.to_string() }
}

fn list(target: &ClusterTarget, output: &mut Console) -> Result<(), CliError> {
    let Some(limits) = target.fetch(api::get_limits(), output)? else { return Ok(()) };
    output.line(&human::active_calls(limits.active_calls))?;
    let header = [
        "CLASS", "PARENT", "ASSURED", "CEILING", "TOKENS", "LEASED", "ADMITTED", "MARKED",
        "REJECTED",
    ];
    let rows = limits.classes.iter().map(|class| {
        vec![
            class.name.clone(),
            class.parent.clone().unwrap_or_default(),
            class.assured.clone(),
            class.ceiling.clone().unwrap_or_default(),
            format!("{}/{}", integer_part(&class.tokens), integer_part(&class.size)),
            integer_part(&class.leased).to_owned(),
            class.admitted.to_string(),
            class.marked.to_string(),
            class.rejected.to_string(),
        ]
    });
    output.table(&header, &[4, 5, 6, 7, 8], rows.collect())?;
    if !limits.per_key.is_empty() {
        let rows = limits.per_key.iter().map(|limit| {
            let (name, by, rate) = (limit.name.clone(), limit.by.clone(), limit.rate.clone());
            let busiest = limit.emptiest.first().map(|one| one.value.clone()).unwrap_or_default();
            vec![name, by, rate, limit.size.clone(), limit.count.to_string(), busiest]
        });
        output.table(
            &["PER-KEY LIMIT", "BY", "RATE", "BURST", "KEYS IN USE", "BUSIEST KEY"],
            &[4],
            rows.collect(),
        )?;
    }
    if !limits.concurrent.is_empty() {
        let rows = limits.concurrent.iter().map(|limit| {
            let busiest = limit.fullest.first();
            let (value, calls) =
                busiest.map(|busiest| (busiest.value.clone(), busiest.calls)).unwrap_or_default();
            let by = limit.by.clone().unwrap_or_default();
            vec![limit.name.clone(), by, limit.calls.to_string(), calls.to_string(), value]
        });
        output.table(
            &["CONCURRENT LIMIT", "BY", "MAX CALLS", "ACTIVE", "BUSIEST KEY"],
            &[2, 3],
            rows.collect(),
        )?;
    }
    Ok(())
}

/// Returns the integer part of a decimal number.
fn integer_part(tokens: &str) -> &str {
    tokens.split_once('.').map_or(tokens, |(integer_part, _)| integer_part)
}

const NO_KEYS: &str =
    "the file has no keys; to remove all limits, use a file that contains `class = []`";
const CLUSTER_FORM: &str = "a limits file has no `limits` table: write [[concurrent]] for \
    [[limits.concurrent]] and so on, or put these tables in the cluster configuration";
