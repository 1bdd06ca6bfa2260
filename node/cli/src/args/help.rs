//! Completes the derived help text with resource names, examples and exit codes.

use clap::{Command, CommandFactory as _};

use super::Args;
use super::examples::EXAMPLES;
use crate::EXIT_CODES;

/// Commands that manage a kind of resource, and the name of that resource.
const RESOURCES: [(&str, &str); 7] = [
    ("trunk", "trunk"),
    ("group", "trunk group"),
    ("route", "route"),
    ("tenant", "tenant"),
    ("barring", "barring rule"),
    ("domain", "domain"),
    ("limit concurrent", "concurrent call limit"),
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
    if let Some((_, resource)) = RESOURCES.iter().find(|it| it.0 == parents.trim_end()) {
        command = name_resource(command, resource);
    }
    let examples: Vec<_> = EXAMPLES
        .iter()
        .filter(|(_, line)| format!("{line} ").starts_with(&path))
        .map(|(description, line)| format!("  # {description}\n  holdline {line}"))
        .collect();
    if !examples.is_empty() {
        command = command.after_help(format!("Examples:\n{}", examples.join("\n\n")));
    }
    command.mut_subcommands(|subcommand| complete(subcommand, &path))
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
