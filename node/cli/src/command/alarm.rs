//! `holdline alarm list`, `ack`, `silence` and `unsilence`.

use clap::{ArgGroup, Subcommand};
use holdline_api as api;
use holdline_api::{AcknowledgeQuery, AlarmView, SilenceQuery, SilenceView, ToCell as _};

use crate::error::CliError;
use crate::human;
use crate::output::Console;
use crate::target::ClusterTarget;

#[derive(Debug, Subcommand)]
pub(crate) enum AlarmCommand {
    /// List active alarms and silences
    List,
    /// Acknowledge an alarm. It stays active until its cause is resolved
    Ack {
        /// Alarm ID
        id: u64,
        /// Comment for other operators
        #[arg(long, value_name = "TEXT")]
        comment: Option<String>,
    },
    /// Suppress notifications for matching alarms and alerts
    Silence(SilenceArgs),
    /// End a silence early
    Unsilence {
        /// Silence ID
        id: u64,
    },
}

#[derive(Debug, clap::Args)]
#[command(group(ArgGroup::new("matcher").required(true).multiple(true)))]
pub(crate) struct SilenceArgs {
    /// Silence alarms with the same kind and subject as the alarm with this ID
    #[arg(group = "matcher", conflicts_with_all = ["kind", "subject", "all"])]
    id: Option<u64>,
    /// Silence alarms of this kind, such as trunk_down
    #[arg(long, group = "matcher")]
    kind: Option<String>,
    /// Silence alarms with this subject, such as node-2 or a trunk name
    #[arg(long, group = "matcher")]
    subject: Option<String>,
    /// Silence all alarms
    #[arg(long, group = "matcher", conflicts_with_all = ["kind", "subject"])]
    all: bool,
    /// Duration of the silence
    #[arg(long = "for", value_name = "DURATION", value_parser = human::seconds, default_value = "1h")]
    duration_s: u64,
    /// Comment for other operators
    #[arg(long, value_name = "TEXT")]
    comment: Option<String>,
}

pub(crate) fn run(
    target: &ClusterTarget,
    command: &AlarmCommand,
    output: &mut Console,
) -> Result<(), CliError> {
    match command {
        AlarmCommand::List => list(target, output),
        AlarmCommand::Ack { id, comment } => {
            let query = AcknowledgeQuery { comment: comment.clone() };
            let done =
                format!("alarm {id} acknowledged; it stays active until its cause is resolved");
            target.perform(api::acknowledge_alarm(*id, &query), &done, output)
        }
        AlarmCommand::Silence(args) => silence(target, args, output),
        AlarmCommand::Unsilence { id } => {
            target.perform(api::remove_silence(*id), &format!("silence {id} removed"), output)
        }
    }
}

fn list(target: &ClusterTarget, output: &mut Console) -> Result<(), CliError> {
    let client = target.client()?;
    let mut response = client.send(api::list_alarms())?;
    if response.read()?.warning.is_some() {
        // The responding node may be the only one without a quorum, so prefer another node's list.
        let mut all =
            client.send_to_all(&api::list_alarms()).into_iter().flat_map(|(_, other)| other);
        let current = all.find(|other| other.read().is_ok_and(|view| view.warning.is_none()));
        response = current.unwrap_or(response);
    }
    let Some(view) = target.view(&response, output)? else { return Ok(()) };
    let mut lines =
        Vec::from_iter(view.warning.into_iter().flat_map(|warning| [warning, String::new()]));
    lines.extend(view.items.is_empty().then(|| "no active alarms".to_owned()));
    lines.extend(view.items.iter().flat_map(active));
    lines.extend(view.silences.iter().map(silenced));
    if view.receivers.is_empty() {
        lines.push(
            "no notifications are sent: the configuration has no [[alarms.receiver]]".to_owned(),
        );
    }
    for receiver in view.receivers.iter().filter(|receiver| receiver.pending + receiver.dropped > 0)
    {
        lines.push(format!(
            "receiver {}: {} pending, {} dropped",
            receiver.name, receiver.pending, receiver.dropped
        ));
    }
    Ok(lines.iter().try_for_each(|line| output.line(line))?)
}

fn silence(
    target: &ClusterTarget,
    args: &SilenceArgs,
    output: &mut Console,
) -> Result<(), CliError> {
    let client = target.client()?;
    let mut kind = args.kind.clone();
    let mut subject = args.subject.clone();
    if let Some(id) = args.id {
        let mut all = client.fetch(api::list_alarms())?.items.into_iter();
        let alarm = all.find(|alarm| alarm.id == Some(id)).ok_or(CliError::NoAlarm(id))?;
        kind = Some(alarm.kind);
        subject = Some(alarm.subject);
    }
    let duration_s = Some(args.duration_s);
    let comment = args.comment.clone();
    let request = api::add_silence(&SilenceQuery { kind, subject, duration_s, comment });
    let Some(silence) = target.fetch(request, output)? else { return Ok(()) };
    output.line(&silenced(&silence))?;
    if let Some(subject) = &args.subject
        && client.fetch(api::list_alarms())?.items.iter().all(|alarm| alarm.subject != *subject)
    {
        output.line(
            "no active alarm has this subject, although an alert may; subjects must match exactly, and \
             a node's subject has the form node-2",
        )?;
    }
    Ok(())
}

fn active(alarm: &AlarmView) -> Vec<String> {
    let AlarmView { kind, subject, severity, cause, next_step, .. } = alarm;
    let since = alarm.started_at.as_ref().map(|at| format!(", since {} UTC", at.to_cell()));
    let id = human::dash(alarm.id);
    let severity = severity.as_str().to_uppercase();
    let mut lines = vec![
        format!("{id:<4} {severity} {kind} {subject}{}", since.unwrap_or_default()),
        format!("     {cause}"),
        format!("     action: {next_step}"),
    ];
    if let Some(note) = &alarm.acknowledged {
        lines.push(format!(
            "     acknowledged at {} {}",
            note.at.to_cell(),
            by(&note.by, &note.comment)
        ));
    }
    if let Some(until) = &alarm.silenced_until {
        lines.push(format!("     silenced until {}", until.to_cell()));
    }
    lines
}

fn silenced(silence: &SilenceView) -> String {
    let kind = silence.kind.as_deref().unwrap_or("all alarms");
    let subject =
        silence.subject.as_ref().map(|subject| format!(" for {subject}")).unwrap_or_default();
    let until = silence.until.to_cell();
    let by = by(&silence.by, &silence.comment);
    format!("silence {}: {kind}{subject} until {until} UTC, {by}", silence.id)
}

fn by(actor: &str, comment: &str) -> String {
    if comment.is_empty() { format!("by {actor}") } else { format!("by {actor}: {comment}") }
}
