//! `holdline cdr retention`.

use clap::Subcommand;
use holdline_api as api;
use holdline_api::{Grid, LostCdrsView, NodePurgeView, PurgeState, ToCell as _, YesQuery};

use super::config::{self, ApplyArgs};
use crate::error::CliError;
use crate::output::Console;
use crate::repeat::WaitArgs;
use crate::target::ClusterTarget;

#[derive(Debug, Subcommand)]
pub(crate) enum RetentionCommand {
    /// Show the retention period, which sink or consumer delays purging, and a purge's progress
    Show,
    /// Resume purging expired CDRs, which a restore pauses
    Resume,
    /// Set the retention period of CDRs. Shortening it requires confirmation
    ///
    /// A shorter period takes effect after 24 hours. Use `cdr purge` to free space now.
    Set {
        /// Retention period, such as 90d or 36h, or `forever`
        period: String,
        #[command(flatten)]
        options: ApplyArgs,
    },
}

pub(super) fn run(
    target: &ClusterTarget,
    command: &RetentionCommand,
    output: &mut Console,
) -> Result<(), CliError> {
    let retention = match command {
        RetentionCommand::Show => target.fetch(api::get_cdr_retention(), output)?,
        RetentionCommand::Resume => {
            target.fetch_confirmed(|yes| api::resume_cdr_retention(&YesQuery { yes }), output)?
        }
        RetentionCommand::Set { period, options } => {
            let keys = serde_json::json!({ "cdrs": period });
            return config::change(target, options, output, |query| {
                api::set_cdr_retention(query, &keys)
            });
        }
    };
    let Some(retention) = retention else { return Ok(()) };
    output.pairs(&Grid::new(&[&retention]).without_empty(&["Pending", "Warning", "Paused"]))?;
    for LostCdrsView { from, to, detected_at, accepted } in &retention.lost {
        let at = detected_at.to_cell();
        let state = if *accepted { "accepted" } else { "not accepted" };
        let range = format!("from {from} up to but excluding {to}");
        output.line(&format!("{:<10} {range} (detected {at} UTC, {state})", "lost"))?;
    }
    for api::CdrRangeView { from, to } in &retention.awaited {
        let range = format!("from {from} up to but excluding {to}");
        output.line(&format!("{:<10} {range} (run holdline snapshot load-cdrs)", "awaited"))?;
    }
    if retention.purged > 0 {
        let nodes = target.client()?.fetch(api::get_cdr_purge())?.nodes;
        for node in
            nodes.iter().filter(|node| is_working(node) || node.state == PurgeState::NeedsSpace)
        {
            output.line(&format!("{:<10} {}", "purge", node.describe()))?;
        }
    }
    Ok(())
}

/// Waits until no node is freeing disk space, and prints each change of a node's progress.
pub(super) fn await_purge(target: &ClusterTarget, output: &mut Console) -> Result<(), CliError> {
    let client = target.client()?;
    let mut shown: Vec<String> = Vec::new();
    WaitArgs::seconds(PURGE_WAIT_S).until(|| {
        let nodes = client.fetch(api::get_cdr_purge())?.nodes;
        let lines: Vec<_> = nodes.iter().map(NodePurgeView::describe).collect();
        if !target.is_json() {
            for line in lines.iter().filter(|line| !shown.contains(*line)) {
                output.line(line)?;
            }
        }
        shown = lines;
        Ok(nodes.iter().find(|node| is_working(node)).map(NodePurgeView::describe))
    })
}

const fn is_working(node: &NodePurgeView) -> bool {
    matches!(node.state, PurgeState::Freeing | PurgeState::WaitingForReader)
}

/// How long `cdr purge` waits for the nodes.
const PURGE_WAIT_S: u64 = 900;
