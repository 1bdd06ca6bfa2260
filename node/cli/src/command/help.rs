//! Completes the derived help text with resource names, keys, examples and exit codes.

use clap::Command;
use holdline_config::ConfigKey;

use super::resource;
use crate::error::EXIT_CODES;

/// Completes the command tree. `examples` are pairs of a description and a command line.
pub(super) fn complete(root: Command, examples: &[(&str, &str)]) -> Command {
    let codes = EXIT_CODES.map(|(code, meaning)| format!("  {code}  {meaning}"));
    root.after_help(format!("Exit codes:\n{}", codes.join("\n")))
        .mut_subcommands(|command| complete_below(command, "", examples))
}

/// Completes a command and its subcommands. `parents` holds the preceding words, each followed
/// by a space.
fn complete_below(mut command: Command, parents: &str, all: &[(&str, &str)]) -> Command {
    let path = format!("{parents}{} ", command.get_name());
    let mut after_help = Vec::new();
    if let Some(kind) = resource::ALL.iter().find(|it| it.command == parents.trim_end()) {
        command = name_resource(command, kind.noun);
        if command.get_arguments().any(|arg| arg.get_id() == "keys") {
            // The name is a positional argument, not a setting.
            let keys = kind.section.keys().iter().filter(|key| key.name != "name");
            let lines: Vec<_> = keys.flat_map(|key| describe_key(key, "")).collect();
            after_help.push(format!("Keys:\n{}", lines.join("\n")));
        }
    }
    let examples: Vec<_> = all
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
    command.mut_subcommands(|subcommand| complete_below(subcommand, &path, all))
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
