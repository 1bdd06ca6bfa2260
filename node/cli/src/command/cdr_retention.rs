//! `holdline cdr retention` and `purge`.

use clap::Subcommand;
use holdline_api as api;
use holdline_api::{PurgeQuery, PurgedView, YesQuery};
use holdline_model::Millis;

use super::config::{self, ApplyArgs};
use crate::error::CliError;
use crate::human;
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

pub(crate) fn retention(
    target: &ClusterTarget,
    command: &RetentionCommand,
    output: &mut Console,
) -> Result<(), CliError> {
    let client = target.client()?;
    let response = match command {
        RetentionCommand::Show => client.send(api::get_cdr_retention())?,
        RetentionCommand::Resume => target.send_confirmed(&client, output, |yes, _| {
            api::resume_cdr_retention(&YesQuery { yes })
        })?,
        RetentionCommand::Set { period, options } => {
            let keys = serde_json::json!({ "cdrs": period });
            return config::change(target, options, output, |it| api::set_cdr_retention(it, &keys));
        }
    };
    let Some(retention) = target.view(&response, output)? else { return Ok(()) };
    let purged = match retention.purged {
        0 => "none".to_owned(),
        count => format!("{count} CDRs, all before {}", retention.purged_before),
    };
    let mut lines = vec![("retention", period(retention.retention_s))];
    lines.extend(retention.pending.as_ref().map(|it| {
        (
            "pending",
            format!("{} from {} UTC", duration(it.retention_s), human::time(&it.effective_at)),
        )
    }));
    if let Some((warning, next_step)) = retention.warning() {
        lines.push((
            if retention.paused { "paused" } else { "warning" },
            format!("{warning}; {next_step}"),
        ));
    }
    let held = retention.held_by.zip(retention.held_after).map(|(by, at)| format!("{by}, at {at}"));
    lines.extend([("purged", purged), ("slowest", human::dash(held))]);
    for (label, value) in lines {
        output.line(&format!("{label:<10} {value}"))?;
    }
    for lost in &retention.lost {
        let (from, to, at) = (&lost.from, &lost.to, human::time(&lost.detected_at));
        let state = if lost.accepted { "accepted" } else { "not accepted" };
        let range = format!("from {from} up to but excluding {to}");
        output.line(&format!("{:<10} {range} (detected {at} UTC, {state})", "lost"))?;
    }
    Ok(())
}

fn duration(seconds: u64) -> String {
    holdline_config::format_retention(seconds.saturating_mul(1_000))
}

fn period(seconds: u64) -> String {
    match seconds {
        0 => "forever".to_owned(),
        seconds => format!("{} after the end of the call", duration(seconds)),
    }
}

pub(crate) fn purge(
    target: &ClusterTarget,
    before: Millis,
    force: bool,
    dry_run: bool,
    output: &mut Console,
) -> Result<(), CliError> {
    let client = target.client()?;
    let response = target.send_confirmed(&client, output, |yes, _| {
        api::purge_cdrs(&PurgeQuery {
            before: api::time::format(before).to_string(),
            force,
            dry_run,
            yes,
        })
    })?;
    let Some(PurgedView { purged }) = target.view(&response, output)? else { return Ok(()) };
    output
        .line(&format!("{purged} CDRs {}", if dry_run { "would be purged" } else { "purged" }))?;
    Ok(())
}
