//! Reads and describes `KEY=VALUE` arguments. A value's type comes from the declaration of its key in
//! `node/platform/config`, so that `+49` stays a string and `a,b` becomes a list.

use std::collections::BTreeMap;
use std::path::Path;

pub(super) use holdline_config::ConfigSection as Section;
use holdline_config::{ConfigKey, is_secret};
use serde_json::{Value, json};

use crate::error::CliError;
use crate::local::config_file;

/// Returns the body of a request that sets these keys. An empty value becomes `null`.
pub(super) fn body(section: Section, settings: &[String]) -> Result<Value, CliError> {
    let mut keys = BTreeMap::new();
    for setting in settings {
        let (key, text) = setting.split_once('=').ok_or_else(|| CliError::Key(setting.clone()))?;
        let value = match text.strip_prefix('@').filter(|_| is_secret(key)) {
            Some(file) => Some(config_file::read(Path::new(file))?.trim().into()),
            None => (!text.is_empty()).then(|| section.read_value(key, text)),
        };
        keys.insert(key, value);
    }
    Ok(json!(keys))
}

/// Returns the list of a section's keys for `--help`.
pub(super) fn help(section: Section) -> String {
    // The name is a positional argument, not a setting.
    let keys = section.keys().iter().filter(|key| key.name != "name");
    let lines: Vec<_> = keys.flat_map(|key| describe_key(key, "")).collect();
    lines.join("\n")
}

/// Returns the help lines of a key and of the keys nested in it. `prefix` is the dotted path of
/// the enclosing table.
fn describe_key(key: &ConfigKey, prefix: &str) -> Vec<String> {
    let name = format!("{prefix}{}", key.name);
    let default = match key.default.as_str() {
        "required" => "; required".to_owned(),
        "none" | "" => String::new(),
        default => format!("; default: {default}"),
    };
    let mut lines = vec![
        format!("  {name} ({}{default})", key.type_name).replace('`', ""),
        format!("      {}", key.description.trim()),
    ];
    // A dotted key cannot address an item of a list.
    if !key.is_list {
        lines.extend(key.keys.iter().flat_map(|nested| describe_key(nested, &format!("{name}."))));
    }
    lines
}
