//! The commands that `node/platform/api` declares with `command: "NOUN VERB"`, such as `user list`.
//!
//! The parameters of the endpoint's path become arguments, and those of its query become options.
//! If a written command has the same noun, the verb is added to it.

use clap::builder::NonEmptyStringValueParser;
use clap::{Arg, ArgAction, ArgMatches, Args as _, Command};
use holdline_api as api;
use holdline_api::{ClientError, Operation, Presentation, QueryParameter, Request};
use serde_json::Value;

use super::options::PageArgs;
use crate::error::CliError;
use crate::human;
use crate::output::Console;
use crate::target::ClusterTarget;

/// A declared command with its arguments.
#[derive(Debug)]
pub(crate) struct DeclaredCommand {
    command: api::Command,
    request: Request<Value>,
}

impl DeclaredCommand {
    /// Returns `None` if the command line names a written command.
    pub(super) fn parse(line: &ArgMatches) -> Option<Self> {
        let (noun, below_noun) = line.subcommand()?;
        let (verb, arguments) = below_noun.subcommand()?;
        let (operation, command) =
            declared().find(|(_, command)| command.noun == noun && command.verb == verb)?;
        let value = |name: &str| Some(arguments.get_raw(name)?.next()?.to_str()?.to_owned());
        let segments: Vec<_> = operation.segments().filter_map(|(name, _)| value(name)).collect();
        let mut query = Vec::new();
        for QueryParameter { name, is_flag, .. } in operation.query_parameters() {
            // clap gives an omitted flag the value `false`, which would override the API's default.
            let given = value(&name).filter(|_| !is_flag || arguments.get_flag(&name));
            query.extend(given.map(|given| (name, given)));
        }
        Some(Self { command, request: operation.request(&segments, &query) })
    }

    pub(super) fn run(self, target: &ClusterTarget, output: &mut Console) -> Result<(), CliError> {
        let url = self.request.endpoint().path.to_owned();
        let Some(response) = target.fetch(self.request, output)? else { return Ok(()) };
        let presentation = (self.command.present)(response)
            .map_err(|error| ClientError::Unexpected { url, detail: error.to_string() })?;
        match presentation {
            Presentation::Page { grid, next } => {
                output.grid(&grid)?;
                output.next_page(next.as_deref())?;
            }
            Presentation::Details(grid) => output.pairs(&grid)?,
        }
        Ok(())
    }
}

/// Adds the declared commands to the tree of the written ones.
pub(super) fn add_to(mut root: Command) -> Command {
    for (operation, command) in declared() {
        if root.find_subcommand(command.noun).is_none() {
            let noun = Command::new(command.noun).about(operation.summary());
            root = root.subcommand(noun.subcommand_required(true).arg_required_else_help(true));
        }
        // `mut_subcommand` would move the noun to the end of the list.
        root = root.mut_subcommands(|noun| match noun.get_name() == command.noun {
            true => noun.subcommand(verb(operation, command.verb)),
            false => noun,
        });
    }
    root.mut_subcommands(|noun| match has_noun(noun.get_name()) {
        true => noun.mut_subcommands(place_in_help),
        false => noun,
    })
}

/// Puts `list` and `show` first in a noun's help, where the declared verbs would come last.
fn place_in_help(verb: Command) -> Command {
    let place = match verb.get_name() {
        "list" => 0,
        "show" => 1,
        _ => verb.get_display_order() + 2,
    };
    verb.display_order(place)
}

pub(super) fn has_noun(noun: &str) -> bool {
    declared().any(|(_, command)| command.noun == noun)
}

fn declared() -> impl Iterator<Item = (&'static Operation, api::Command)> {
    api::operations().filter_map(|operation| Some((operation, operation.command?)))
}

fn verb(operation: &Operation, name: &'static str) -> Command {
    let mut verb = Command::new(name);
    for (name, segment) in operation.segments() {
        let argument = Arg::new(name).value_name(value_name(name)).required(true);
        // An empty segment would address another endpoint.
        let argument = argument.value_parser(NonEmptyStringValueParser::new());
        verb = verb.arg(argument.help(segment.description));
    }
    let mut parameters = operation.query_parameters();
    let is_paged = parameters.iter().any(|parameter| parameter.name == "cursor");
    parameters.retain(|parameter| !(is_paged && ["limit", "cursor"].contains(&&*parameter.name)));
    verb = verb.args(parameters.into_iter().map(option));
    if is_paged {
        verb = PageArgs::augment_args(verb);
    }
    // This comes last, because `PageArgs` sets its own doc comment as the description.
    verb.about(operation.summary())
}

fn option(parameter: QueryParameter) -> Arg {
    let name = leak(parameter.name);
    let mut option = Arg::new(name).long(leak(name.replace('_', "-"))).help(parameter.description);
    if !parameter.words.is_empty() {
        option = option.value_parser(parameter.words.into_iter().map(leak).collect::<Vec<_>>());
    }
    option = match name {
        "from" | "to" => option.value_parser(human::time_parameter),
        "since" => option.value_parser(human::seconds),
        _ => option,
    };
    match parameter.is_flag {
        true => option.action(ArgAction::SetTrue),
        false => option.value_name(value_name(name)).required(parameter.is_required),
    }
}

/// Returns the placeholder of a value in `--help`. An option has the same one in every command.
fn value_name(name: &str) -> &'static str {
    match name {
        "tenant" | "trunk" | "user" | "profile" => "NAME",
        "search" => "TEXT",
        "call" | "conference" => "ID",
        "from" | "to" => "TIME",
        "since" => "DURATION",
        "caller" | "callee" => "NUMBER",
        other => leak(other.to_uppercase()),
    }
}

/// clap takes only static names. The tree is built once, and lives as long as the process.
fn leak(name: String) -> &'static str {
    name.leak()
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use crate::command::{AnyCommand, Args};

    fn request(line: &str) -> Option<String> {
        match Args::try_parse_from(line.split(' ')).unwrap().command {
            AnyCommand::Declared(declared) => Some(format!("{:?}", declared.request)),
            AnyCommand::Written(_) => None,
        }
    }

    #[test]
    fn declared_and_written_verbs_share_a_noun() {
        let list = request("holdline user list --cursor a@b");
        assert_eq!(list.unwrap(), "GET /v1/users?limit=100&cursor=a%40b");
        assert_eq!(request("holdline user show a@b").unwrap(), "GET /v1/users/a%40b");
        assert_eq!(request("holdline user remove a@b"), None);
    }

    #[test]
    fn an_empty_argument_is_a_usage_error() {
        assert!(Args::try_parse_from(["holdline", "user", "show", ""]).is_err());
    }

    #[test]
    fn a_nouns_help_starts_with_list_and_show() {
        let help = Args::try_parse_from(["holdline", "sink", "-h"]).unwrap_err().to_string();
        let verbs = help.lines().skip_while(|line| *line != "Commands:").skip(1);
        let first: Vec<_> = verbs.filter_map(|line| line.split_whitespace().next()).collect();
        assert_eq!(first[..3], ["list", "show", "seek"], "{help}");
    }

    #[test]
    fn an_option_accepts_only_the_words_of_its_schema() {
        let list = request("holdline call list --state any");
        assert_eq!(list.unwrap(), "GET /v1/calls?state=any&limit=100");
        assert!(Args::try_parse_from(["holdline", "call", "list", "--state", "all"]).is_err());
    }
}
