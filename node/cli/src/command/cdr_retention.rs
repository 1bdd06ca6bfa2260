//! `holdline cdr retention`.

use clap::Subcommand;
use holdline_api as api;
use holdline_api::{Grid, LostCdrsView, ToCell as _, YesQuery};

use super::config::{self, ApplyArgs};
use crate::error::CliError;
use crate::output::Console;
use crate::target::ClusterTarget;

#[derive(Debug, Subcommand)]
pub(crate) enum RetentionCommand {
    /// Show the retention period, and which sink or consumer delays purging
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
    Ok(())
}
