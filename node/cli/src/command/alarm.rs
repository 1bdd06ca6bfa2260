//! `holdline alarm list`, `history`, `ack`, `silence` and `unsilence`.

use std::process::ExitCode;

use holdline_api::{AlarmView, AlarmsView, SilenceView};

use super::paged;
use crate::args::alarm::{AlarmCommand, SilenceArgs};
use crate::args::{ClusterTarget, OutputFormat};
use crate::client::{AdminClient, query_string};
use crate::output::Console;
use crate::{CliError, human};

pub(crate) fn run(
    target: &ClusterTarget,
    command: &AlarmCommand,
    output: &mut Console,
) -> Result<ExitCode, CliError> {
    let client = AdminClient::new(target)?;
    let (json, lines) = match command {
        AlarmCommand::History(page) => {
            let query = page.query();
            let header = ["ID", "SEVERITY", "KIND", "SUBJECT", "STARTED", "ENDED", "CAUSE"];
            paged::print(target, ("/v1/alarms/history", &query), (&header, &[0]), ended, output)?;
            return Ok(ExitCode::SUCCESS);
        }
        AlarmCommand::List => list(&client)?,
        AlarmCommand::Ack { id, comment } => {
            let query = query_string(&[("comment", comment.clone())]);
            client.post(&format!("/v1/alarms/{id}/ack{query}"))?;
            (
                None,
                vec![format!(
                    "alarm {id} acknowledged; it stays active until its cause is resolved"
                )],
            )
        }
        AlarmCommand::Silence(args) => silence(&client, args)?,
        AlarmCommand::Unsilence { id } => {
            client.delete(&format!("/v1/silences/{id}"))?;
            (None, vec![format!("silence {id} removed")])
        }
    };
    let lines = if target.output == OutputFormat::Json { Vec::from_iter(json) } else { lines };
    lines.iter().try_for_each(|line| output.line(line))?;
    Ok(ExitCode::SUCCESS)
}

/// A result as JSON, if it has such a form, and as lines of text.
type JsonAndLines = (Option<String>, Vec<String>);

fn list(client: &AdminClient) -> Result<JsonAndLines, CliError> {
    let mut response = client.get(ALARMS, &[])?;
    if response.read::<AlarmsView>()?.warning.is_some() {
        // The responding node may be the only one without a quorum, so prefer another node's list.
        let mut all = client.get_all(ALARMS).0.into_iter();
        let current = all.find(|it| it.read::<AlarmsView>().is_ok_and(|it| it.warning.is_none()));
        response = current.unwrap_or(response);
    }
    let view: AlarmsView = response.read()?;
    let mut lines = Vec::from_iter(view.warning.into_iter().flat_map(|it| [it, String::new()]));
    lines.extend(view.items.is_empty().then(|| "no active alarms".to_owned()));
    lines.extend(view.items.iter().flat_map(active));
    lines.extend(view.silences.iter().map(silenced));
    if view.receivers.is_empty() {
        lines.push(
            "no notifications are sent: the configuration has no [[alarms.receiver]]".to_owned(),
        );
    }
    for it in view.receivers.iter().filter(|it| it.pending + it.dropped > 0) {
        lines.push(format!("receiver {}: {} pending, {} dropped", it.name, it.pending, it.dropped));
    }
    Ok((Some(response.body), lines))
}

fn silence(client: &AdminClient, args: &SilenceArgs) -> Result<JsonAndLines, CliError> {
    let (mut kind, mut subject) = (args.kind.clone(), args.subject.clone());
    if let Some(id) = args.id {
        let mut all = client.get(ALARMS, &[])?.read::<AlarmsView>()?.items.into_iter();
        let alarm = all.find(|alarm| alarm.id == Some(id)).ok_or(CliError::NoAlarm(id))?;
        (kind, subject) = (Some(alarm.kind), Some(alarm.subject));
    }
    let (for_s, comment) = (Some(args.duration_s.to_string()), args.comment.clone());
    let query = [("kind", kind), ("subject", subject), ("duration_s", for_s), ("comment", comment)];
    let response = client.post(&format!("/v1/silences{}", query_string(&query)))?;
    let mut lines = vec![silenced(&response.read()?)];
    if let Some(subject) = &args.subject {
        let all = client.get(ALARMS, &[])?.read::<AlarmsView>()?.items;
        if all.iter().all(|alarm| alarm.subject != *subject) {
            lines.push(
                "no active alarm has this subject; subjects must match exactly, and a node's \
                 subject has the form node-2"
                    .to_owned(),
            );
        }
    }
    Ok((Some(response.body), lines))
}

fn active(alarm: &AlarmView) -> Vec<String> {
    let AlarmView { kind, subject, severity, cause, next_step, .. } = alarm;
    let since = alarm.started_at.as_ref().map(|at| format!(", since {} UTC", human::time(at)));
    let (id, severity) = (human::dash(alarm.id), severity.to_uppercase());
    let mut lines = vec![
        format!("{id:<4} {severity} {kind} {subject}{}", since.unwrap_or_default()),
        format!("     {cause}"),
        format!("     action: {next_step}"),
    ];
    if let Some(it) = &alarm.acknowledged {
        lines.push(format!(
            "     acknowledged at {} {}",
            human::time(&it.at),
            by(&it.by, &it.comment)
        ));
    }
    if let Some(until) = &alarm.silenced_until {
        lines.push(format!("     silenced until {}", human::time(until)));
    }
    lines
}

fn ended(alarm: &AlarmView) -> Vec<Vec<String>> {
    let AlarmView { id, kind, subject, severity, cause, started_at, ended_at, .. } = alarm.clone();
    let [began, ended] =
        [started_at, ended_at].map(|at| human::dash(at.as_deref().map(human::time)));
    vec![vec![human::dash(id), severity, kind, subject, began, ended, cause]]
}

fn silenced(silence: &SilenceView) -> String {
    let kind = silence.kind.as_deref().unwrap_or("all alarms");
    let subject = silence.subject.as_ref().map(|it| format!(" for {it}")).unwrap_or_default();
    let (until, by) = (human::time(&silence.until), by(&silence.by, &silence.comment));
    format!("silence {}: {kind}{subject} until {until} UTC, {by}", silence.id)
}

fn by(actor: &str, comment: &str) -> String {
    if comment.is_empty() { format!("by {actor}") } else { format!("by {actor}: {comment}") }
}

const ALARMS: &str = "/v1/alarms";
