//! Completes the derived help text with resource names, keys, examples and exit codes.

use clap::{Command, CommandFactory as _};
use holdline_config::{ConfigKey, ConfigSection};

use super::Args;
use super::examples::EXAMPLES;
use crate::EXIT_CODES;

/// Commands that manage a kind of resource, with the resource's name and configuration section.
const RESOURCES: [(&str, &str, ConfigSection); 7] = [
    ("trunk", "trunk", ConfigSection::Trunk),
    ("group", "trunk group", ConfigSection::TrunkGroup),
    ("route", "route", ConfigSection::Route),
    ("tenant", "tenant", ConfigSection::Tenant),
    ("barring", "barring rule", ConfigSection::Barring),
    ("domain", "domain", ConfigSection::Domain),
    ("limit concurrent", "concurrent call limit", ConfigSection::ConcurrentLimit),
];

/// Returns the command tree with its complete help text.
pub(crate) fn command() -> Command {
    let codes = EXIT_CODES.map(|(code, meaning)| format!("  {code}  {meaning}"));
    Args::command()
        .after_help(format!("Exit codes:\n{}", codes.join("\n")))
        .mut_subcommands(|command| complete(command, ""))
}

/// Completes a command and its subcommands. `parents` holds the preceding words, each followed
/// by a space.
fn complete(mut command: Command, parents: &str) -> Command {
    let path = format!("{parents}{} ", command.get_name());
    let mut after_help = Vec::new();
    if let Some((_, resource, section)) = RESOURCES.iter().find(|it| it.0 == parents.trim_end()) {
        command = name_resource(command, resource);
        if command.get_arguments().any(|arg| arg.get_id() == "keys") {
            // The name is a positional argument, not a setting.
            let keys = section.keys().iter().filter(|key| key.name != "name");
            let lines: Vec<_> = keys.flat_map(|key| describe_key(key, "")).collect();
            after_help.push(format!("Keys:\n{}", lines.join("\n")));
        }
    }
    let examples: Vec<_> = EXAMPLES
        .iter()
        .filter(|(_, line)| format!("{line} ").starts_with(&path))
        .map(|(description, line)| format!("  # {description}\n  holdline {line}"))
        .collect();
    if !examples.is_empty() {
        after_help.push(format!("Examples:\n{}", examples.join("\n\n")));
    }
    if !after_help.is_empty() {
        command = command.after_help(after_help.join("\n\n"));
    }
    command.mut_subcommands(|subcommand| complete(subcommand, &path))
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

/// Replaces the word "resource" in the help text that all kinds of resource share.
fn name_resource(command: Command, resource: &str) -> Command {
    let about = command.get_about().map(ToString::to_string).unwrap_or_default();
    command.about(about.replace("resource", resource)).mut_args(|arg| {
        match arg.get_help().map(ToString::to_string).filter(|help| help.contains("resource")) {
            Some(_) if resource == "route" => {
                arg.help("Name of the route. For an unnamed route, its prefix, or `any` if the prefix is empty")
            }
            Some(help) => arg.help(help.replace("resource", resource)),
            None => arg,
        }
    })
}
