//! `holdline healthcheck`: the probes, for a container image that has no HTTP client.

use std::time::Duration;

use holdline_api as api;

use crate::error::CliError;
use crate::output::Console;
use crate::target::ClusterTarget;

pub(crate) fn run(
    target: &ClusterTarget,
    live: bool,
    output: &mut Console,
) -> Result<(), CliError> {
    let request = if live { api::livez() } else { api::readyz(&api::ReadyQuery::default()) };
    // Docker defines only the exit codes 0 and 1.
    let client = target.client().map_err(CliError::failed)?.with_timeout(TIMEOUT);
    let response = client.send(request).map_err(CliError::failed)?;
    Ok(output.line(response.body.trim_end())?)
}

const TIMEOUT: Duration = Duration::from_secs(3);
