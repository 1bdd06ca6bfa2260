//! `holdline top`: the busiest sources, tenants, callers or destinations.

use holdline_api as api;
use holdline_api::{TopItemView, TopQuery, TopScope};

use crate::error::CliError;
use crate::human;
use crate::output::Console;
use crate::target::ClusterTarget;

#[derive(Clone, Debug, clap::Args)]
pub(crate) struct TopArgs {
    /// Dimension to rank: sources, tenants, callers or destinations
    #[arg(default_value = "sources")]
    dimension: String,
    /// Maximum number of rows, 1 to 100
    #[arg(long, value_name = "N", default_value_t = 20)]
    limit: usize,
    /// Count only the traffic of the responding node
    #[arg(long)]
    local: bool,
}

pub(crate) fn run(
    target: &ClusterTarget,
    args: &TopArgs,
    output: &mut Console,
) -> Result<(), CliError> {
    let scope = if args.local { TopScope::Node } else { TopScope::Cluster };
    let query = TopQuery { limit: Some(args.limit), scope };
    let Some(top) = target.fetch(api::top(&args.dimension, &query), output)? else { return Ok(()) };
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
    Ok(())
}
