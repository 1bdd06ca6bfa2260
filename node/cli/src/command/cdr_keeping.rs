//! `holdline cdr retention`, `purge` and `sink`: how long call detail records are kept, and for whom.

use std::process::ExitCode;

use holdline_admin::view::{CdrRetentionView, CdrSinkView, PurgedView};
use holdline_model::Millis;

use super::config;
use crate::args::{ClusterTarget, OutputFormat, RetentionCommand, SinkCommand};
use crate::client::{AdminClient, ClientError, encoded};
use crate::output::Console;
use crate::{CliError, confirmed, human};

pub(crate) fn retention(
    target: &ClusterTarget,
    command: &RetentionCommand,
    output: &mut Console,
) -> Result<ExitCode, CliError> {
    let client = AdminClient::new(target)?;
    if let RetentionCommand::Set { keep, how } = command {
        let body = serde_json::json!({ "cdrs": keep }).to_string();
        let response = client.put(&format!("/v1/cdrs/retention?{}", config::query(how)), &body)?;
        config::told(target, &response, how.dry_run, output)?;
        return Ok(ExitCode::SUCCESS);
    }
    let answer = client.get("/v1/cdrs/retention", &[])?;
    if target.output == OutputFormat::Json {
        output.line(&answer.body)?;
        return Ok(ExitCode::SUCCESS);
    }
    let keeping: CdrRetentionView = answer.read()?;
    let kept = match keeping.retention_s {
        0 => "for ever".to_owned(),
        seconds => format!("for {} after the call's end", human::long(seconds)),
    };
    for (fact, value) in [
        ("kept", kept),
        ("purged", format!("{}, all before {}", keeping.purged, keeping.purged_before)),
        ("held by", human::dash(keeping.held_by)),
    ] {
        output.line(&format!("{fact:<10} {value}"))?;
    }
    if !keeping.sinks.is_empty() {
        output.table(&["SINK", "CURSOR", "AT"], &[], keeping.sinks.iter().map(row).collect())?;
    }
    Ok(ExitCode::SUCCESS)
}

pub(crate) fn purge(
    target: &ClusterTarget,
    before: Millis,
    force: bool,
    dry_run: bool,
    output: &mut Console,
) -> Result<ExitCode, CliError> {
    let client = AdminClient::new(target)?;
    let before = holdline_admin::view::time::format(before);
    let path = format!("/v1/cdrs/purge?before={}&force={force}", encoded(&before));
    // Counting all of them takes long: only for somebody who wants to know.
    if dry_run || (!target.yes && output.asks()) {
        let would = client.post(&format!("{path}&dry_run=true"))?;
        let PurgedView { purged } = would.read()?;
        if dry_run {
            let text = format!("{purged} call detail records would be purged");
            output.line(if target.output == OutputFormat::Json { &would.body } else { &text })?;
            return Ok(ExitCode::SUCCESS);
        }
        let what = format!("{purged} call detail records, of calls that ended before {before}");
        confirmed(target, output, &format!("Purge {what}, for good?"))?;
    }
    let answer = client.post(&path)?;
    if target.output == OutputFormat::Json {
        output.line(&answer.body)?;
        return Ok(ExitCode::SUCCESS);
    }
    let PurgedView { purged } = answer.read()?;
    output.line(&format!("{purged} call detail records are purged"))?;
    Ok(ExitCode::SUCCESS)
}

pub(crate) fn sink(
    target: &ClusterTarget,
    command: &SinkCommand,
    output: &mut Console,
) -> Result<ExitCode, CliError> {
    let client = AdminClient::new(target)?;
    let answer = match command {
        SinkCommand::Show { name } => client.get(&path(name), &[])?,
        SinkCommand::Commit { name, id } => client.put(&cursor_path(name, id), "")?,
        SinkCommand::Remove { name } => {
            let question = format!("Forget how far sink {name} has come, and keep nothing for it?");
            confirmed(target, output, &question)?;
            client.delete(&path(name))?;
            output.line(&format!("nothing is kept for sink {name} any more"))?;
            return Ok(ExitCode::SUCCESS);
        }
    };
    if target.output == OutputFormat::Json {
        output.line(&answer.body)?;
        return Ok(ExitCode::SUCCESS);
    }
    let sink: CdrSinkView = answer.read()?;
    let at = human::time(&sink.at);
    output.line(&format!("sink {} has come to {}, as of {at}", sink.name, sink.cursor))?;
    Ok(ExitCode::SUCCESS)
}

/// How far a sink has come; `None` for one that is not known yet.
pub(crate) fn cursor(client: &AdminClient, sink: &str) -> Result<Option<String>, ClientError> {
    match client.get(&path(sink), &[]) {
        Ok(answer) => Ok(Some(answer.read::<CdrSinkView>()?.cursor)),
        Err(error) if error.is_not_found() => Ok(None),
        Err(error) => Err(error),
    }
}

/// Says that a sink has dealt with a record and all before it.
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
