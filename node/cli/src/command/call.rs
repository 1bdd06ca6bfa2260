//! `holdline call list`, `show` and `hangup`.

use std::process::ExitCode;

use holdline_api::{CallDetailView, CallView, LegView};

use super::{call_trace, paged};
use crate::args::{CallCommand, CallListArgs, ClusterTarget, OutputFormat};
use crate::client::{AdminClient, encoded};
use crate::output::Console;
use crate::{CliError, human};

pub(crate) fn run(
    target: &ClusterTarget,
    command: &CallCommand,
    output: &mut Console,
) -> Result<ExitCode, CliError> {
    match command {
        CallCommand::List(args) => list(target, args, output)?,
        CallCommand::Show { id } => show(target, id, output)?,
        CallCommand::Trace(args) => call_trace::run(target, args, output)?,
        CallCommand::Hangup { id } => hang_up(target, id, output)?,
    }
    Ok(ExitCode::SUCCESS)
}

fn list(target: &ClusterTarget, args: &CallListArgs, output: &mut Console) -> Result<(), CliError> {
    let filters = [
        ("state", args.state.clone()),
        ("trunk", args.trunk.clone()),
        ("tenant", args.tenant.clone()),
        ("number", args.number.clone()),
    ];
    let query = [&filters[..], &args.page.query()].concat();
    let header = ["ID", "STATE", "NODE", "FROM", "TO", "TRUNKS", "STARTED"];
    paged::print(target, ("/v1/calls", &query), (&header, &[2]), |call| vec![row(call)], output)
}

fn row(call: &CallView) -> Vec<String> {
    vec![
        call.id.clone(),
        call.state.clone(),
        human::dash(call.owner),
        human::user(&call.from),
        human::user(&call.to),
        format!("{}>{}", call.trunk_in, human::dash(call.trunk_out.as_ref())),
        human::time(&call.started_at),
    ]
}

fn show(target: &ClusterTarget, id: &str, output: &mut Console) -> Result<(), CliError> {
    let response = AdminClient::new(target)?.get(&format!("/v1/calls/{}", encoded(id)), &[])?;
    if target.output == OutputFormat::Json {
        return Ok(output.line(&response.body)?);
    }
    let detail: CallDetailView = response.read()?;
    for (name, value) in fields(&detail) {
        output.line(&format!("{name:<10} {value}"))?;
    }
    Ok(())
}

fn fields(detail: &CallDetailView) -> Vec<(&'static str, String)> {
    let call = &detail.call;
    let owners = detail.owners.iter().map(|owner| {
        format!("node {} since {} ({})", owner.node, human::time(&owner.since), owner.reason)
    });
    let mut fields = vec![
        ("call", call.id.clone()),
        (
            "state",
            detail.step.map_or(call.state.clone(), |step| format!("{}, step {step}", call.state)),
        ),
        ("tenant", call.tenant.clone()),
        ("from", call.from.clone()),
        ("to", call.to.clone()),
        ("started", human::time(&call.started_at)),
        ("answered", human::dash(call.answered_at.as_deref().map(human::time))),
        ("caller", leg(&call.trunk_in, &detail.caller)),
        ("callee", leg(call.trunk_out.as_deref().unwrap_or("-"), &detail.callee)),
    ];
    fields.extend(detail.config_version.map(|version| ("config", format!("version {version}"))));
    fields.extend(
        detail
            .route
            .as_deref()
            .map(|id| ("route", if id.is_empty() { "any" } else { id }.to_owned())),
    );
    fields.extend(owners.map(|owner| ("owner", owner)));
    match &detail.end {
        Some(end) => {
            let at = human::time(&end.at);
            fields.push((
                "ended",
                format!("{at} by {}: {} {}", end.hangup_by, end.status, end.cause),
            ));
            fields.push(("cdr", end.cdr.clone()));
        }
        None if call.answered_at.is_none() => {
            let limit = human::dash(detail.answer_deadline.as_deref().map(human::time));
            fields.push(("deadline", format!("{limit} unless answered")));
        }
        None => {
            let limit = detail.end_deadline.as_deref().map_or("none".to_owned(), human::time);
            fields.push(("deadline", limit));
        }
    }
    fields
}

fn leg(trunk: &str, leg: &LegView) -> String {
    format!("{trunk} at {}, Call-ID {}", human::dash(leg.peer), leg.call_id)
}

fn hang_up(target: &ClusterTarget, id: &str, output: &mut Console) -> Result<(), CliError> {
    let response = AdminClient::new(target)?.delete(&format!("/v1/calls/{}", encoded(id)))?;
    if target.output == OutputFormat::Json {
        return Ok(());
    }
    let done = response.status.as_u16() == 204;
    output.line(&if done {
        format!("call {id} had already ended")
    } else {
        format!("hanging up both legs of call {id}")
    })?;
    Ok(())
}
