//! `holdline cdr retention`, `purge` and `sink`.

use clap::Subcommand;
use holdline_api as api;
use holdline_api::{
    CdrSinkView, Client, ClientError, CursorQuery, PurgeQuery, PurgedView, Response, YesQuery,
};
use holdline_model::Millis;

use super::config::{self, ApplyArgs};
use crate::error::CliError;
use crate::human;
use crate::output::Console;
use crate::target::ClusterTarget;

#[derive(Debug, Subcommand)]
pub(crate) enum RetentionCommand {
    /// Show the retention period, and which sink delays purging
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

#[derive(Debug, Subcommand)]
pub(crate) enum SinkCommand {
    /// Show a sink's cursor
    Show {
        /// Sink name
        name: String,
    },
    /// Move a sink's cursor, marking a CDR and all earlier ones as consumed
    Commit {
        /// Sink name
        name: String,
        /// ID of the last consumed CDR
        id: String,
    },
    /// Remove a sink, so that it no longer delays the purging of CDRs
    Remove {
        /// Sink name
        name: String,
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
    lines.extend([("purged", purged), ("last sink", human::dash(retention.held_by))]);
    for (label, value) in lines {
        output.line(&format!("{label:<10} {value}"))?;
    }
    for lost in &retention.lost {
        let (from, to, at) = (&lost.from, &lost.to, human::time(&lost.detected_at));
        let state = if lost.accepted { "accepted" } else { "not accepted" };
        let range = format!("from {from} up to but excluding {to}");
        output.line(&format!("{:<10} {range} (detected {at} UTC, {state})", "lost"))?;
    }
    if !retention.sinks.is_empty() {
        output.table(
            &["SINK", "CURSOR", "COMMITTED"],
            &[],
            retention.sinks.iter().map(row).collect(),
        )?;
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

pub(crate) fn sink(
    target: &ClusterTarget,
    command: &SinkCommand,
    output: &mut Console,
) -> Result<(), CliError> {
    let client = target.client()?;
    let response = match command {
        SinkCommand::Show { name } => client.send(api::get_cdr_sink(name))?,
        SinkCommand::Commit { name, id } => commit(&client, name, id)?,
        SinkCommand::Remove { name } => {
            target.send_confirmed(&client, output, |yes, _| {
                api::remove_cdr_sink(name, &YesQuery { yes })
            })?;
            output.line(&format!("sink {name} removed"))?;
            return Ok(());
        }
    };
    let Some(sink) = target.view(&response, output)? else { return Ok(()) };
    let at = human::time(&sink.at);
    output.line(&format!("sink {} is at CDR {}, committed {at} UTC", sink.name, sink.cursor))?;
    Ok(())
}

/// Returns a sink's cursor, or `None` if the sink does not exist yet.
pub(crate) fn cursor(client: &Client, sink: &str) -> Result<Option<String>, ClientError> {
    match client.fetch(api::get_cdr_sink(sink)) {
        Ok(sink) => Ok(Some(sink.cursor)),
        Err(error) if error.is_not_found() => Ok(None),
        Err(error) => Err(error),
    }
}

/// Moves a sink's cursor to the record `id`.
pub(crate) fn commit(
    client: &Client,
    sink: &str,
    id: &str,
) -> Result<Response<CdrSinkView>, ClientError> {
    client.send(api::set_cdr_cursor(sink, &CursorQuery { cursor: id.to_owned() }))
}

fn row(sink: &CdrSinkView) -> Vec<String> {
    vec![sink.name.clone(), sink.cursor.clone(), human::time(&sink.at)]
}
