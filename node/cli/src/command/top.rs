//! `holdline top`: the busiest sources, tenants, callers or destinations.

use holdline_api as api;
use holdline_api::{TopDimensionName, TopItemView, TopQuery, TopScope, View};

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

#[derive(View)]
struct TopRow<'a> {
    #[view(columns)]
    item: &'a TopItemView,
    #[view(column = "Share")]
    share_percent: f64,
}

pub(crate) fn run(
    target: &ClusterTarget,
    args: &TopArgs,
    output: &mut Console,
) -> Result<(), CliError> {
    let scope = if args.local { TopScope::Node } else { TopScope::Cluster };
    let query = TopQuery { limit: Some(args.limit), scope };
    let Some(top) = target.fetch(api::top(&args.dimension, &query), output)? else { return Ok(()) };
    let unit = if top.dimension == TopDimensionName::Sources { "datagrams" } else { "new calls" };
    let nodes = if top.nodes == 1 { "node" } else { "nodes" };
    output.line(&format!(
        "{} {unit} in the last {} on {} {nodes}; each count may be up to {} too high",
        top.total,
        human::duration(top.window_ms),
        top.nodes,
        top.max_error
    ))?;
    // A count is an upper bound, so it may exceed the total.
    let share = |count: u64| count.min(top.total) as f64 * 100.0 / top.total.max(1) as f64;
    let rows = top.items.iter().map(|item| TopRow { item, share_percent: share(item.count) });
    Ok(output.table(&rows.collect::<Vec<_>>())?)
}
