//! Completes the derived help text with resource names, keys, examples and exit codes.

use clap::{Command, CommandFactory as _};
use holdline_config::ConfigSection;

use super::Args;
use super::examples::EXAMPLES;
use crate::EXIT_CODES;

/// Commands that manage a kind of resource, with the name and the section of that resource.
const RESOURCES: [(&str, &str, ConfigSection); 7] = [
    ("trunk", "trunk", ConfigSection::Trunk),
    ("group", "trunk group", ConfigSection::TrunkGroup),
    ("route", "route", ConfigSection::Route),
    ("tenant", "tenant", ConfigSection::Tenant),
    ("barring", "barring rule", ConfigSection::Barring),
    ("domain", "domain", ConfigSection::Domain),
    ("limit concurrent", "concurrent call limit", ConfigSection::ConcurrentLimit),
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
    let mut after_help = Vec::new();
    if let Some((_, resource, section)) = RESOURCES.iter().find(|it| it.0 == parents.trim_end()) {
        command = name_resource(command, resource);
        if matches!(command.get_name(), "add" | "set") {
            after_help.push(list_keys(*section));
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

/// Lists the keys that `KEY=VALUE` accepts, each with the first sentence of its description.
fn list_keys(section: ConfigSection) -> String {
    let lines = section.keys().iter().filter(|key| key.name != "name").map(|key| {
        let is_table = !key.keys.is_empty() && key.name != "members";
        let name = format!("{}{}", key.name, if is_table { ".*" } else { "" });
        let summary = key.description.split(". ").next().unwrap_or_default().trim_end_matches('.');
        format!("\n  {name:<20}{summary}")
    });
    format!("Keys (details in docs/reference/configuration.md):{}", lines.collect::<String>())
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_help_of_trunk_add_lists_the_keys_of_a_trunk() {
        let command = super::command();
        let add = command.find_subcommand("trunk").and_then(|it| it.find_subcommand("add"));
        let help = add.and_then(|add| add.get_after_help()).unwrap().to_string();
        assert!(help.contains("\n  address             Where calls to the trunk are sent\n"), "{help}");
        assert!(help.contains("\n  credentials.* "), "{help}");
    }
}
