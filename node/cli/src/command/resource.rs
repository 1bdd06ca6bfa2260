//! `add`, `set`, `remove`, `show` and `list` for trunks, routes and the other resources in the
//! cluster configuration.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::process::ExitCode;

use holdline_api::{PageView, ResourceView};
use holdline_config::{ConfigSection, is_secret};
use toml::Value;

use super::config::{self, json_text, read};
use crate::args::{ClusterTarget, OutputFormat, ResourceArgs, ResourceCommand, SectionCommand};
use crate::client::{AdminClient, encoded};
use crate::output::Console;
use crate::{CliError, human};

pub(super) fn run(
    target: &ClusterTarget,
    section: ConfigSection,
    command: &SectionCommand,
    output: &mut Console,
) -> Result<ExitCode, CliError> {
    let name = match command {
        SectionCommand::Change(command) => return change(target, section, command, output),
        SectionCommand::List => String::new(),
        SectionCommand::Show { name } => format!("/{}", encoded(name)),
    };
    let response = AdminClient::new(target)?.get(&format!("{}{name}", path(section)), &[])?;
    match command {
        _ if target.output == OutputFormat::Json => output.line(&response.body)?,
        SectionCommand::List => list(&response.read::<PageView<ResourceView>>()?.items, output)?,
        _ => show(&response.read::<ResourceView>()?.config, output)?,
    }
    Ok(ExitCode::SUCCESS)
}

pub(super) fn change(
    target: &ClusterTarget,
    section: ConfigSection,
    command: &ResourceCommand,
    output: &mut Console,
) -> Result<ExitCode, CliError> {
    let (ResourceCommand::Add(ResourceArgs { name, options, .. })
    | ResourceCommand::Set(ResourceArgs { name, options, .. })
    | ResourceCommand::Remove { name, options }) = command;
    let body = match command {
        ResourceCommand::Add(args) | ResourceCommand::Set(args) => body(section, &args.keys)?,
        ResourceCommand::Remove { .. } => String::new(),
    };
    let path = format!("{}/{}", path(section), encoded(name));
    config::change(target, &path, options, output, |client, path| match command {
        ResourceCommand::Add(_) => client.put(&format!("{path}&replace=false"), &body),
        ResourceCommand::Set(_) => client.patch(path, &body),
        ResourceCommand::Remove { .. } => client.delete(path),
    })?;
    Ok(ExitCode::SUCCESS)
}

const fn path(section: ConfigSection) -> &'static str {
    match section {
        ConfigSection::Trunk => "/v1/trunks",
        ConfigSection::TrunkGroup => "/v1/groups",
        ConfigSection::Route => "/v1/routes",
        ConfigSection::Barring => "/v1/barrings",
        ConfigSection::Tenant => "/v1/tenants",
        ConfigSection::Deck => "/v1/decks",
        ConfigSection::Domain => "/v1/domains",
        ConfigSection::ConcurrentLimit => "/v1/limits/concurrent",
    }
}

fn body(section: ConfigSection, keys: &[String]) -> Result<String, CliError> {
    let mut all = BTreeMap::new();
    for text in keys {
        let (key, text) = text.split_once('=').ok_or_else(|| CliError::Key(text.clone()))?;
        let value = match text.strip_prefix('@').filter(|_| is_secret(key)) {
            Some(file) => Some(read(Path::new(file))?.trim().into()),
            None => (!text.is_empty()).then(|| section.read_value(key, text)),
        };
        all.insert(key, value);
    }
    json_text(&all)
}

/// Prints settings in TOML syntax.
pub(super) fn show(keys: &toml::Table, output: &mut Console) -> std::io::Result<()> {
    keys.iter().try_for_each(|(key, value)| output.line(&format!("{key} = {value}")))
}

/// Prints a table with a column for each key that any resource sets.
fn list(items: &[ResourceView], output: &mut Console) -> std::io::Result<()> {
    let keys = items.iter().flat_map(|item| item.config.keys());
    let keys: BTreeSet<&String> = keys.filter(|key| *key != "name").collect();
    let titles: Vec<String> = keys.iter().map(|key| key.to_uppercase()).collect();
    let header: Vec<&str> =
        std::iter::once("NAME").chain(titles.iter().map(String::as_str)).collect();
    let row = |item: &ResourceView| {
        let cells = keys.iter().map(|key| human::dash(item.config.get(*key).map(cell)));
        std::iter::once(item.name.clone()).chain(cells).collect()
    };
    output.table(&header, &[], items.iter().map(row).collect())
}

fn cell(value: &Value) -> String {
    match value.get("trunk").unwrap_or(value) {
        Value::String(text) if !text.is_empty() => text.clone(),
        Value::Array(items) => items.iter().map(cell).collect::<Vec<_>>().join(","),
        other => other.to_string(),
    }
}
