//! `holdline call list`, `show` and `hangup`.

use clap::Subcommand;
use clap::builder::PossibleValuesParser;
use holdline_api as api;
use holdline_api::{CallDetailView, CallState, CallView, CallsQuery, LegView};
use holdline_model::program::CallStatus;

use super::call_control::{self, ControlCommand};
use super::call_trace::{self, TraceArgs};
use super::options::PageArgs;
use super::paged;
use crate::error::CliError;
use crate::human;
use crate::output::Console;
use crate::target::ClusterTarget;

#[derive(Debug, Subcommand)]
pub(crate) enum CallCommand {
    /// List calls, by default the active ones
    List(CallListArgs),
    /// Show a call's status, legs, route and owners
    Show {
        /// Call ID, as shown by `call list`
        id: String,
    },
    /// Show a call's SIP ladder diagram and explain why it failed
    Trace(TraceArgs),
    /// Hang up both legs of a call
    Hangup {
        /// Call ID, as shown by `call list`
        id: String,
    },
    #[command(flatten)]
    Control(ControlCommand),
}

#[derive(Clone, Debug, clap::Args)]
pub(crate) struct CallListArgs {
    /// Only calls in this state
    #[arg(long, default_value = "active", value_parser = human::one_of::<CallState>(STATES))]
    state: CallState,
    /// Only calls with this status. Ended calls are listed for 32 s
    #[arg(long, value_parser = PossibleValuesParser::new(CallStatus::ALL.map(CallStatus::as_str)))]
    status: Option<String>,
    /// Only calls with this trunk as either the inbound or the outbound trunk
    #[arg(long, value_name = "NAME")]
    trunk: Option<String>,
    /// Only calls of this tenant
    #[arg(long, value_name = "NAME")]
    tenant: Option<String>,
    /// Only calls from or to this number. A trailing * matches a prefix
    #[arg(long, value_name = "NUMBER")]
    number: Option<String>,
    /// Only calls from or to this IP address or CIDR prefix
    #[arg(long, value_name = "ADDRESS")]
    address: Option<String>,
    /// Only the call with this SIP Call-ID on either leg
    #[arg(long)]
    call_id: Option<String>,
    #[command(flatten)]
    page: PageArgs,
}

pub(crate) fn run(
    target: &ClusterTarget,
    command: &CallCommand,
    output: &mut Console,
) -> Result<(), CliError> {
    match command {
        CallCommand::List(args) => list(target, args, output)?,
        CallCommand::Show { id } => show(target, id, output)?,
        CallCommand::Trace(args) => call_trace::run(target, args, output)?,
        CallCommand::Hangup { id } => hang_up(target, id, output)?,
        CallCommand::Control(command) => call_control::run(target, command, output)?,
    }
    Ok(())
}

fn list(target: &ClusterTarget, args: &CallListArgs, output: &mut Console) -> Result<(), CliError> {
    let CallListArgs { state, status, trunk, tenant, number, address, call_id, page } =
        args.clone();
    let query = CallsQuery {
        state,
        status,
        trunk,
        tenant,
        number,
        address,
        call_id,
        limit: Some(page.limit),
        cursor: page.cursor,
    };
    let Some(page) = target.fetch(api::list_calls(&query), output)? else { return Ok(()) };
    let header = ["ID", "STATE", "NODE", "FROM", "TO", "TRUNKS", "STARTED"];
    paged::print(&page, (&header, &[2]), |call| vec![row(call)], output)
}

fn row(call: &CallView) -> Vec<String> {
    vec![
        call.id.clone(),
        if call.held { "held".to_owned() } else { call.state.clone() },
        human::dash(call.owner),
        human::user(&call.from),
        human::user(&call.to),
        format!("{}>{}", call.origin(), human::dash(call.trunk_out.as_ref())),
        human::time(&call.started_at),
    ]
}

fn show(target: &ClusterTarget, id: &str, output: &mut Console) -> Result<(), CliError> {
    let Some(detail) = target.fetch(api::show_call(id), output)? else { return Ok(()) };
    for (name, value) in fields(&detail) {
        output.line(&format!("{name:<10} {value}"))?;
    }
    Ok(())
}

fn fields(detail: &CallDetailView) -> Vec<(&'static str, String)> {
    let call = &detail.call;
    // The first owner had the slot before the call began.
    let owners = detail.owners.iter().enumerate().map(|(place, owner)| match place {
        0 => format!("node {}", owner.node),
        _ => format!("node {} since {} ({})", owner.node, human::time(&owner.since), owner.reason),
    });
    let [from, to] = call.addresses();
    let caller_trunk = (!call.is_placed()).then_some(call.trunk_in.as_str());
    let caller = match (&detail.caller_party, caller_trunk) {
        (None, None) => "-".to_owned(),
        (party, trunk) => leg(party.as_deref(), trunk, &detail.caller),
    };
    let hold = if call.held { ", on hold" } else { "" };
    let mut fields = vec![
        ("call", call.id.clone()),
        ("status", format!("{}, {}{hold}", call.outcome(), call.direction)),
        (
            "state",
            detail.step.map_or(call.state.clone(), |step| format!("{}, step {step}", call.state)),
        ),
        ("tenant", call.tenant.clone()),
        ("from", from.to_owned()),
        ("to", to.to_owned()),
        ("started", human::time(&call.started_at)),
        ("answered", human::dash(call.answered_at.as_deref().map(human::time))),
        ("caller", caller),
        ("callee", leg(detail.callee_party.as_deref(), call.trunk_out.as_deref(), &detail.callee)),
    ];
    fields.extend(detail.last_transfer.clone().map(|outcome| ("transfer", outcome)));
    fields.extend(call.application.clone().map(|name| ("app", name)));
    fields.extend(detail.script.clone().map(|position| ("script", position)));
    fields.extend(call.metadata.iter().map(|(key, value)| ("metadata", format!("{key}={value}"))));
    fields.push(("media", detail.media.clone()));
    for (name, leg) in [("caller RTP", &detail.caller), ("callee RTP", &detail.callee)] {
        fields.extend(leg.media.as_ref().map(|it| (name, it.summary())));
    }
    fields.extend(detail.config_version.map(|version| ("config", format!("version {version}"))));
    fields.extend(
        detail
            .route
            .as_deref()
            .map(|id| ("route", if id.is_empty() { "any" } else { id }.to_owned())),
    );
    fields.extend(detail.stir.as_ref().map(|it| ("stir", it.summary())));
    fields.extend(owners.map(|owner| ("owner", owner)));
    if detail.relocation != "none" {
        fields.push(("relocation", detail.relocation.clone()));
    }
    match &detail.end {
        Some(end) => fields.extend(end_fields(end)),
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

fn end_fields(end: &api::CallEndView) -> [(&'static str, String); 4] {
    let at = human::time(&end.at);
    [
        ("ended", format!("{at} by {}: {} {}", end.hangup_by, end.status, end.cause)),
        ("end reason", end.end_reason.as_str().to_owned()),
        ("verdict", end.verdict.text.clone()),
        ("cdr", end.cdr.clone()),
    ]
}

/// `party` is set if the end has another party than `from` or `to`.
fn leg(party: Option<&str>, first_trunk: Option<&str>, leg: &LegView) -> String {
    let trunk = leg.trunk.as_deref().or(first_trunk).unwrap_or("-");
    let party = party.map(|party| format!("{party} via ")).unwrap_or_default();
    let note = api::relocation_note(leg.relocation.as_deref().unwrap_or_default());
    let local = leg.local.map(|local| format!(", local {local}{note}")).unwrap_or_default();
    format!("{party}{trunk} at {}{local}, Call-ID {}", human::dash(leg.peer), leg.call_id)
}

fn hang_up(target: &ClusterTarget, id: &str, output: &mut Console) -> Result<(), CliError> {
    let response = target.client()?.send(api::hang_up_call(id))?;
    if target.is_json() {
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

const STATES: [&str; 6] = ["active", "inviting", "answered", "confirmed", "finished", "any"];
