//! `holdline privacy export` and `erase`.

use clap::Subcommand;
use holdline_api as api;
use holdline_api::{EraseQuery, ErasureView, PersonalDataView, PrivacyBody};
use serde_json::json;

use crate::error::CliError;
use crate::output::Console;
use crate::target::ClusterTarget;

#[derive(Debug, Subcommand)]
pub(crate) enum PrivacyCommand {
    /// Print the CDRs, traces, events, recordings and registrations that contain a phone number, as JSON
    Export(NumberArgs),
    /// Permanently erase a phone number from CDRs, traces, events and registrations, and delete its recordings
    Erase(NumberArgs),
}

#[derive(Debug, clap::Args)]
pub(crate) struct NumberArgs {
    /// Phone number, preferably in international format, such as +4930123456
    number: String,
    /// Only in the records of this tenant. Required for an extension or another short number
    #[arg(long, value_name = "NAME")]
    tenant: Option<String>,
}

impl NumberArgs {
    fn body(&self, cursor: Option<String>) -> PrivacyBody {
        PrivacyBody { number: self.number.clone(), tenant: self.tenant.clone(), cursor }
    }
}

pub(super) fn run(
    target: &ClusterTarget,
    command: &PrivacyCommand,
    output: &mut Console,
) -> Result<(), CliError> {
    match command {
        PrivacyCommand::Export(args) => export(target, args, output),
        PrivacyCommand::Erase(args) => erase(target, args, output),
    }
}

fn export(target: &ClusterTarget, args: &NumberArgs, output: &mut Console) -> Result<(), CliError> {
    let client = target.client()?;
    let page = |cursor| client.fetch(api::export_personal_data(&args.body(cursor)));
    let mut all: PersonalDataView = page(None)?;
    while all.next.is_some() {
        let more = page(all.next.take())?;
        all.cdrs.extend(more.cdrs);
        all.interim_records.extend(more.interim_records);
        all.registrations.extend(more.registrations);
        all.events.extend(more.events);
        all.recordings.extend(more.recordings);
        all.conferences.extend(more.conferences);
        all.active_calls.extend(more.active_calls);
        all.next = more.next;
    }
    let mut traces = Vec::new();
    for call in &all.traces {
        match client.fetch(api::show_trace(&call.id)) {
            Ok(trace) => traces.push(trace),
            Err(error) if error.status() == Some(404) => {
                all.warnings.push(format!("the trace of call {} has just expired", call.id));
            }
            Err(error) => return Err(error.into()),
        }
    }
    all.warnings.iter().for_each(|warning| output.note(warning));
    let document = json!({
        "number": args.number,
        "cdrs": all.cdrs,
        "interim_records": all.interim_records,
        "registrations": all.registrations,
        "events": all.events,
        "recordings": all.recordings,
        "conferences": all.conferences,
        "traces": traces,
        "active_calls": all.active_calls,
        "warnings": all.warnings,
    });
    Ok(output.line(&document.to_string())?)
}

fn erase(target: &ClusterTarget, args: &NumberArgs, output: &mut Console) -> Result<(), CliError> {
    let client = target.client()?;
    let step = |yes, cursor| api::erase_personal_data(&EraseQuery { yes }, &args.body(cursor));
    let mut all: ErasureView =
        target.send_confirmed(&client, output, |yes, _| step(yes, None))?.read()?;
    while all.next.is_some() {
        let more = client.fetch(step(true, all.next.take())).inspect_err(|_| {
            output.note("the erasure is incomplete: run the command again");
        })?;
        all.cdrs += more.cdrs;
        all.interim_records += more.interim_records;
        all.bindings += more.bindings;
        all.events += more.events;
        all.recordings += more.recordings;
        all.active_calls.extend(more.active_calls);
        all.next = more.next;
    }
    all.active_calls.sort_unstable();
    all.active_calls.dedup();
    all.warnings.iter().for_each(|warning| output.note(warning));
    output.line(&match target.is_json() {
        true => json!(all).to_string(),
        false => format!("erased the number from {}", all.summary()),
    })?;
    if all.active_calls.is_empty() {
        return Ok(());
    }
    Err(CliError::failed(format!(
        "the erasure is incomplete, because these calls of the number are active: {}; run the command again after they have ended",
        all.active_calls.join(", ")
    )))
}
