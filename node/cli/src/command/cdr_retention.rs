//! `holdline cdr retention`, `purge` and `sink`.

use std::process::ExitCode;

use holdline_api::{CdrRetentionView, CdrSinkView, PurgedView};
use holdline_model::Millis;

use super::config;
use crate::args::{ClusterTarget, OutputFormat, RetentionCommand, SinkCommand};
use crate::client::{AdminClient, ClientError, encoded};
use crate::output::Console;
use crate::{CliError, human, send_confirmed};

pub(crate) fn retention(
    target: &ClusterTarget,
    command: &RetentionCommand,
    output: &mut Console,
) -> Result<ExitCode, CliError> {
    let client = AdminClient::new(target)?;
    if let RetentionCommand::Set { period, options } = command {
        let body = serde_json::json!({ "cdrs": period }).to_string();
        let path = "/v1/cdrs/retention";
        config::change(target, path, options, output, |client, path| client.put(path, &body))?;
        return Ok(ExitCode::SUCCESS);
    }
    let response = match command {
        RetentionCommand::Resume => {
            send_confirmed(target, output, "/v1/cdrs/retention/resume", |path| client.post(path))?
        }
        _ => client.get("/v1/cdrs/retention", &[])?,
    };
    if target.output == OutputFormat::Json {
        output.line(&response.body)?;
        return Ok(ExitCode::SUCCESS);
    }
    let retention: CdrRetentionView = response.read()?;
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
    Ok(ExitCode::SUCCESS)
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
) -> Result<ExitCode, CliError> {
    let client = AdminClient::new(target)?;
    let before = holdline_api::time::format(before);
    let path =
        format!("/v1/cdrs/purge?before={}&force={force}&dry_run={dry_run}", encoded(&before));
    let response = send_confirmed(target, output, &path, |path| client.post(path))?;
    if target.output == OutputFormat::Json {
        output.line(&response.body)?;
        return Ok(ExitCode::SUCCESS);
    }
    let PurgedView { purged } = response.read()?;
    output
        .line(&format!("{purged} CDRs {}", if dry_run { "would be purged" } else { "purged" }))?;
    Ok(ExitCode::SUCCESS)
}

pub(crate) fn sink(
    target: &ClusterTarget,
    command: &SinkCommand,
    output: &mut Console,
) -> Result<ExitCode, CliError> {
    let client = AdminClient::new(target)?;
    let response = match command {
        SinkCommand::Show { name } => client.get(&path(name), &[])?,
        SinkCommand::Commit { name, id } => client.put(&cursor_path(name, id), "")?,
        SinkCommand::Remove { name } => {
            send_confirmed(target, output, &path(name), |path| client.delete(path))?;
            output.line(&format!("sink {name} removed"))?;
            return Ok(ExitCode::SUCCESS);
        }
    };
    if target.output == OutputFormat::Json {
        output.line(&response.body)?;
        return Ok(ExitCode::SUCCESS);
    }
    let sink: CdrSinkView = response.read()?;
    let at = human::time(&sink.at);
    output.line(&format!("sink {} is at CDR {}, committed {at} UTC", sink.name, sink.cursor))?;
    Ok(ExitCode::SUCCESS)
}

/// Returns a sink's cursor, or `None` if the sink does not exist yet.
pub(crate) fn cursor(client: &AdminClient, sink: &str) -> Result<Option<String>, ClientError> {
    match client.get(&path(sink), &[]) {
        Ok(response) => Ok(Some(response.read::<CdrSinkView>()?.cursor)),
        Err(error) if error.is_not_found() => Ok(None),
        Err(error) => Err(error),
    }
}

/// Moves a sink's cursor to the record `id`.
pub(crate) fn commit(client: &AdminClient, sink: &str, id: &str) -> Result<(), ClientError> {
    client.put(&cursor_path(sink, id), "").map(|_| ())
}

fn row(sink: &CdrSinkView) -> Vec<String> {
    vec![sink.name.clone(), sink.cursor.clone(), human::time(&sink.at)]
}

fn path(name: &str) -> String {
    format!("/v1/cdrs/sinks/{}", encoded(name))
}

fn cursor_path(name: &str, id: &str) -> String {
    format!("{}?cursor={}", path(name), encoded(id))
}
