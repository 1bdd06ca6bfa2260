//! Reads a limits file, and validates it with the cluster's own code. Its errors then point to a line
//! of this file rather than of the whole cluster configuration.

use std::path::Path;

use holdline_model::limit::LimitConfig;
use serde_json::Value;

use crate::error::CliError;

const NO_KEYS: &str =
    "the file has no keys; to remove all limits, use a file that contains `class = []`";
const CLUSTER_FORM: &str = "a limits file has no `limits` table: write [[concurrent]] for \
    [[limits.concurrent]] and so on, or put these tables in the cluster configuration";

/// Returns only the keys that a valid file sets, so that no defaults are written into the
/// configuration.
pub(crate) fn keys(file: &Path) -> Result<Value, CliError> {
    read(file)?;
    let keys = parse::<Value>(file)?;
    if keys.as_object().is_none_or(|keys| keys.is_empty()) {
        return Err(invalid(file, &NO_KEYS));
    }
    Ok(keys)
}

/// Returns the limits of a valid file, with their defaults.
pub(crate) fn read(file: &Path) -> Result<LimitConfig, CliError> {
    if parse::<Value>(file)?.get("limits").is_some() {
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
    let column = before.chars().rev().take_while(|letter| *letter != '\n').count() + 1;
    let file = format!("{}:{line}:{column}", file.display());
    CliError::Limits { file, error: error.message().to_owned() }
}

fn invalid(file: &Path, error: &dyn std::fmt::Display) -> CliError {
    CliError::Limits { file: file.display().to_string(), error: error.to_string() }
}
