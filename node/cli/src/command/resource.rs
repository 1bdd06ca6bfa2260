//! `add`, `set`, `remove`, `show` and `list` for trunks, routes and the other resources in the
//! cluster configuration and in the rows of tenants.

use clap::Subcommand;
use holdline_api as api;
use holdline_api::{ConfigQuery, ResourceKind, ResourceView};

use super::config::{self, ApplyArgs};
use super::options::ListArgs;
use super::settings::{self, Section};
use crate::error::CliError;
use crate::output::Console;
use crate::target::ClusterTarget;

/// Subcommands for one section of the cluster configuration.
#[derive(Debug, Subcommand)]
pub(crate) enum SectionCommand {
    /// List resources
    List(ListArgs),
    /// Show the settings of a resource
    Show {
        /// Name of the resource
        name: String,
    },
    #[command(flatten)]
    Change(ResourceCommand),
}

/// Subcommands that change one resource.
#[derive(Debug, Subcommand)]
pub(crate) enum ResourceCommand {
    /// Add a resource
    Add(ResourceArgs),
    /// Change the settings of a resource. KEY= with no value restores the default
    Set(ResourceArgs),
    /// Remove a resource, unless other configuration refers to it
    Remove {
        /// Name of the resource
        name: String,
        #[command(flatten)]
        options: ApplyArgs,
    },
}

#[derive(Debug, clap::Args)]
pub(crate) struct ResourceArgs {
    /// Name of the resource
    name: String,
    /// Settings. Separate list items with commas. To read a secret from a file use KEY=@FILE, or
    /// KEY=@- for standard input
    #[arg(value_name = "KEY=VALUE")]
    keys: Vec<String>,
    #[command(flatten)]
    options: ApplyArgs,
}

/// A kind of resource, with the command that manages it and its name in `--help`.
#[derive(Clone, Copy)]
pub(super) struct Kind {
    pub(super) command: &'static str,
    pub(super) noun: &'static str,
    pub(super) section: Section,
    api: ResourceKind,
}

const fn kind(
    command: &'static str,
    noun: &'static str,
    section: Section,
    api: ResourceKind,
) -> Kind {
    Kind { command, noun, section, api }
}

pub(super) const TRUNKS: Kind = kind("trunk", "trunk", Section::Trunk, api::TRUNKS);
pub(super) const GROUPS: Kind = kind("group", "trunk group", Section::TrunkGroup, api::GROUPS);
pub(super) const ROUTES: Kind = kind("route", "route", Section::Route, api::ROUTES);
pub(super) const TENANTS: Kind = kind("tenant", "tenant", Section::Tenant, api::TENANTS);
pub(super) const PROFILES: Kind = kind("profile", "profile", Section::Profile, api::PROFILES);
pub(super) const BARRINGS: Kind = kind("barring", "barring rule", Section::Barring, api::BARRINGS);
pub(super) const FRAUD_RULES: Kind =
    kind("fraud", "fraud rule", Section::FraudRule, api::FRAUD_RULES);
pub(super) const DOMAINS: Kind = kind("domain", "domain", Section::Domain, api::DOMAINS);
pub(super) const APPLICATIONS: Kind =
    kind("application", "application", Section::Application, api::APPLICATIONS);
pub(super) const SINKS: Kind = kind("sink", "sink", Section::Sink, api::SINKS);
pub(super) const WEBHOOKS: Kind = kind("webhook", "webhook", Section::Webhook, api::WEBHOOKS);
pub(super) const CONCURRENT_LIMITS: Kind = kind(
    "limit concurrent",
    "concurrent call limit",
    Section::ConcurrentLimit,
    api::CONCURRENT_LIMITS,
);
pub(super) const ALL: [Kind; 12] = [
    TRUNKS,
    GROUPS,
    ROUTES,
    APPLICATIONS,
    TENANTS,
    PROFILES,
    BARRINGS,
    FRAUD_RULES,
    DOMAINS,
    CONCURRENT_LIMITS,
    SINKS,
    WEBHOOKS,
];

pub(super) fn run(
    target: &ClusterTarget,
    kind: Kind,
    command: &SectionCommand,
    output: &mut Console,
) -> Result<(), CliError> {
    match command {
        SectionCommand::Change(command) => change(target, kind, command, output),
        SectionCommand::List(filter) => {
            let request = kind.api.list(&filter.query());
            let Some(page) = target.fetch(request, output)? else { return Ok(()) };
            output.grid(&ResourceView::grid(&page.items))?;
            Ok(output.next_page(page.next.as_deref())?)
        }
        SectionCommand::Show { name } => print(target, kind, name, output),
    }
}

/// Fetches a resource, and prints its settings.
pub(super) fn print(
    target: &ClusterTarget,
    kind: Kind,
    name: &str,
    output: &mut Console,
) -> Result<(), CliError> {
    let Some(resource) = target.fetch(kind.api.show(name), output)? else { return Ok(()) };
    if let Some(count) = resource.tenant_count {
        output.line(&format!("# tenants that use it: {count}"))?;
    }
    Ok(show(&resource.config, output)?)
}

pub(super) fn change(
    target: &ClusterTarget,
    kind: Kind,
    command: &ResourceCommand,
    output: &mut Console,
) -> Result<(), CliError> {
    match command {
        ResourceCommand::Add(args) => add(target, kind, args, output),
        ResourceCommand::Set(args) => set(target, kind, args, output),
        ResourceCommand::Remove { name, options } => {
            config::change(target, options, output, |query| kind.api.remove(name, query))
        }
    }
}

pub(super) fn add(
    target: &ClusterTarget,
    kind: Kind,
    ResourceArgs { name, keys, options }: &ResourceArgs,
    output: &mut Console,
) -> Result<(), CliError> {
    let keys = settings::body(kind.section, keys)?;
    config::change(target, options, output, |query| {
        kind.api.put(name, &ConfigQuery { replace: Some(false), ..query.clone() }, &keys)
    })
}

pub(super) fn set(
    target: &ClusterTarget,
    kind: Kind,
    ResourceArgs { name, keys, options }: &ResourceArgs,
    output: &mut Console,
) -> Result<(), CliError> {
    let keys = settings::body(kind.section, keys)?;
    config::change(target, options, output, |query| kind.api.set(name, query, &keys))
}

/// Prints settings in TOML syntax.
pub(super) fn show(keys: &toml::Table, output: &mut Console) -> std::io::Result<()> {
    keys.iter().try_for_each(|(key, value)| output.line(&format!("{key} = {value}")))
}
