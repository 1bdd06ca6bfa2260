//! `holdline top`: the busiest sources, tenants, callers or destinations.

use std::process::ExitCode;

use holdline_api::{TopItemView, TopView};

use crate::args::{ClusterTarget, OutputFormat, TopArgs};
use crate::client::{AdminClient, encoded};
use crate::output::Console;
use crate::{CliError, human};

pub(crate) fn run(
    target: &ClusterTarget,
    args: &TopArgs,
    output: &mut Console,
) -> Result<ExitCode, CliError> {
    let scope = args.local.then(|| "node".to_owned());
    let query = [("limit", Some(args.limit.to_string())), ("scope", scope)];
    let path = format!("/v1/top/{}", encoded(&args.dimension));
    let response = AdminClient::new(target)?.get(&path, &query)?;
    if target.output == OutputFormat::Json {
        output.line(&response.body)?;
        return Ok(ExitCode::SUCCESS);
    }
    let top: TopView = response.read()?;
    let unit = if top.dimension == "sources" { "datagrams" } else { "new calls" };
    let nodes = if top.nodes == 1 { "node" } else { "nodes" };
    output.line(&format!(
        "{} {unit} in the last {} on {} {nodes}; each count may be up to {} too high",
        top.total,
        human::duration(top.window_ms),
        top.nodes,
        top.max_error
    ))?;
    let row = |item: &TopItemView| {
        let per_mille = (item.count * 1000).checked_div(top.total).unwrap_or(0).min(1000);
        vec![
            item.key.clone(),
            item.count.to_string(),
            format!("{}.{}", item.per_second_milli / 1000, item.per_second_milli % 1000 / 100),
            format!("{}.{}%", per_mille / 10, per_mille % 10),
        ]
    };
    output.table(
        &["KEY", "COUNT", "PER SECOND", "SHARE"],
        &[1, 2, 3],
        top.items.iter().map(row).collect(),
    )?;
    Ok(ExitCode::SUCCESS)
}
