//! `holdline route`.

use clap::Subcommand;
use holdline_api as api;
use holdline_api::{Millis, RouteTestBody, RouteTestView};

use super::resource::{self, SectionCommand};
use crate::error::CliError;
use crate::human;
use crate::output::Console;
use crate::target::ClusterTarget;

#[derive(Debug, Subcommand)]
pub(crate) enum RouteCommand {
    /// Show how a call would be routed, without placing it
    Test(Box<RouteTestArgs>),
    #[command(flatten)]
    Change(SectionCommand),
}

#[derive(Clone, Debug, clap::Args)]
pub(crate) struct RouteTestArgs {
    /// Called number or SIP URI
    #[arg(required_unless_present = "cdr")]
    number: Option<String>,
    /// Calling number or SIP URI. Defaults to anonymous
    #[arg(long, value_name = "NUMBER")]
    caller: Option<String>,
    /// Inbound trunk on which the call arrives. Without it, the call comes from a user
    #[arg(long, value_name = "NAME")]
    trunk: Option<String>,
    /// Tenant of the call, if the caller is not a known user
    #[arg(long, value_name = "NAME", conflicts_with = "trunk")]
    tenant: Option<String>,
    /// PoP at which the call arrives. Defaults to the PoP of the responding node
    #[arg(long, value_name = "NAME")]
    pop: Option<String>,
    /// Time at which the call arrives. Defaults to now
    #[arg(long, value_name = "TIME", value_parser = human::instant)]
    at: Option<Millis>,
    /// Additional header field of the INVITE. Can be repeated
    #[arg(long = "header", value_name = "NAME: VALUE")]
    headers: Vec<String>,
    /// Route a past call with the active configuration. Takes a CDR ID or a call ID
    #[arg(long, value_name = "ID")]
    cdr: Option<String>,
}

pub(crate) fn run(
    target: &ClusterTarget,
    command: &RouteCommand,
    output: &mut Console,
) -> Result<(), CliError> {
    let args = match command {
        RouteCommand::Change(change) => {
            return resource::run(target, resource::ROUTES, change, output);
        }
        RouteCommand::Test(args) => args.clone(),
    };
    let request = api::test_route(&RouteTestBody {
        to: args.number,
        from: args.caller,
        trunk: args.trunk,
        tenant: args.tenant,
        pop: args.pop,
        at: args.at.map(|at| at.to_string()),
        headers: args.headers,
        cdr: args.cdr,
    });
    let Some(view) = target.fetch(request, output)? else { return Ok(()) };
    let RouteTestView { config_version, steps, targets, limits, status } = view;
    output.line(&match config_version {
        0 => "the cluster has no configuration yet".to_owned(),
        version => format!("configuration version {version}"),
    })?;
    for step in steps {
        output.line(&step)?;
    }
    if status.is_none() {
        let limits = if limits.is_empty() { "none".to_owned() } else { limits.join(", ") };
        output.line(&format!("limits that apply: {limits}"))?;
    }
    for (number, target) in (1..).zip(targets) {
        output.line(&format!(
            "{number}. {} at {}, trunk {}",
            target.uri, target.address, target.trunk
        ))?;
        for field in target.headers {
            output.line(&format!("     {field}"))?;
        }
    }
    Ok(())
}
