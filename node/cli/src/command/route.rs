//! `holdline route`.

use std::process::ExitCode;

use holdline_api::{RouteTestBody, RouteTestView};

use super::config::json_text;
use super::resource;
use crate::CliError;
use crate::args::{ClusterTarget, OutputFormat, RouteCommand};
use crate::client::AdminClient;
use crate::output::Console;

pub(crate) fn run(
    target: &ClusterTarget,
    command: &RouteCommand,
    output: &mut Console,
) -> Result<ExitCode, CliError> {
    let args = match command {
        RouteCommand::Change(change) => {
            return resource::run(target, holdline_config::ConfigSection::Route, change, output);
        }
        RouteCommand::Test(args) => args.clone(),
    };
    let body = json_text(&RouteTestBody {
        to: args.number,
        from: args.caller,
        trunk: args.trunk,
        tenant: args.tenant,
        pop: args.pop,
        at: args.at.map(|at| at.to_string()),
        headers: args.headers,
        cdr: args.cdr,
    })?;
    let response = AdminClient::new(target)?.post_body("/v1/route-tests", &body)?;
    if target.output == OutputFormat::Json {
        output.line(&response.body)?;
        return Ok(ExitCode::SUCCESS);
    }
    let RouteTestView { config_version, steps, targets, limits, status } = response.read()?;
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
    Ok(ExitCode::SUCCESS)
}
