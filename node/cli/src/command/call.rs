//! `holdline call show` and `hangup`.

use clap::Subcommand;
use holdline_api as api;
use holdline_api::enums::RelocationState;
use holdline_api::{CallDetailView, LegView, ToCell as _};

use super::call_control::{self, ControlCommand};
use super::call_trace::{self, TraceArgs};
use crate::error::CliError;
use crate::output::Console;
use crate::target::ClusterTarget;

#[derive(Debug, Subcommand)]
pub(crate) enum CallCommand {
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

pub(crate) fn run(
    target: &ClusterTarget,
    command: &CallCommand,
    output: &mut Console,
) -> Result<(), CliError> {
    match command {
        CallCommand::Show { id } => show(target, id, output),
        CallCommand::Trace(args) => call_trace::run(target, args, output),
        CallCommand::Hangup { id } => hang_up(target, id, output),
        CallCommand::Control(command) => call_control::run(target, command, output),
    }
}

fn show(target: &ClusterTarget, id: &str, output: &mut Console) -> Result<(), CliError> {
    let Some(detail) = target.fetch(api::show_call(id), output)? else { return Ok(()) };
    for (name, value) in fields(&detail) {
        output.line(&format!("{name:<10} {value}"))?;
    }
    Ok(())
}

/// Returns the lines that apply to this call. A name may repeat.
fn fields(detail: &CallDetailView) -> Vec<(&'static str, String)> {
    let call = &detail.call;
    let [from, to] = call.addresses();
    let caller_trunk = (!call.is_placed()).then_some(call.trunk_in.as_str());
    let caller = match (&detail.caller_party, caller_trunk) {
        (None, None) => "-".to_owned(),
        (party, trunk) => leg(party.as_deref(), trunk, &detail.caller),
    };
    let step = detail.step.map(|step| format!(", step {step}")).unwrap_or_default();
    let mut fields = vec![
        ("call", call.id.to_string()),
        ("status", call.summary()),
        ("state", format!("{}{step}", call.state)),
        ("tenant", call.tenant.to_string()),
        ("from", from.to_owned()),
        ("to", to.to_owned()),
        ("started", call.started_at.to_cell().to_string()),
        ("answered", call.answered_at.to_cell().to_string()),
        ("caller", caller),
        ("callee", leg(detail.callee_party.as_deref(), call.trunk_out.as_deref(), &detail.callee)),
    ];
    fields.extend(detail.last_transfer.clone().map(|outcome| ("transfer", outcome)));
    fields.extend(call.application.as_ref().map(|name| ("app", name.to_string())));
    fields.extend(detail.script.clone().map(|position| ("script", position)));
    fields.extend(call.metadata.iter().map(|(key, value)| ("metadata", format!("{key}={value}"))));
    fields.push(("media", detail.media.to_string()));
    for (name, leg) in [("caller RTP", &detail.caller), ("callee RTP", &detail.callee)] {
        fields.extend(leg.media.as_ref().map(|media| (name, media.summary())));
    }
    fields.extend(detail.streams.iter().map(|stream| ("stream", stream.summary())));
    fields.extend(detail.config_version.map(|version| ("config", format!("version {version}"))));
    if let Some(route) = detail.route.as_deref() {
        fields.push(("route", if route.is_empty() { "any" } else { route }.to_owned()));
    }
    fields.extend(detail.stir.as_ref().map(|stir| ("stir", stir.summary())));
    for (place, owner) in detail.owners.iter().enumerate() {
        // The first owner had the slot before the call began.
        let since = match place {
            0 => String::new(),
            _ => format!(" since {} ({})", owner.since.to_cell(), owner.reason),
        };
        fields.push(("owner", format!("node {}{since}", owner.node)));
    }
    if detail.relocation != RelocationState::None {
        fields.push(("relocation", detail.relocation.to_string()));
    }
    match &detail.end {
        Some(end) => fields.extend(end_fields(end)),
        None => fields.push(("deadline", deadline(detail))),
    }
    fields
}

fn deadline(detail: &CallDetailView) -> String {
    match (&detail.call.answered_at, &detail.end_deadline) {
        (None, _) => format!("{} unless answered", detail.answer_deadline.to_cell()),
        (Some(_), Some(at)) => at.to_cell().to_string(),
        (Some(_), None) => "none".to_owned(),
    }
}

fn end_fields(end: &api::CallEndView) -> [(&'static str, String); 4] {
    let at = end.at.to_cell();
    [
        ("ended", format!("{at} by {}: {} {}", end.hangup_by, end.status, end.cause)),
        ("end reason", end.end_reason.as_str().to_owned()),
        ("verdict", end.verdict.text.clone()),
        ("cdr", end.cdr.to_string()),
    ]
}

/// `party` is set if the end has another party than `from` or `to`.
fn leg(party: Option<&str>, first_trunk: Option<&str>, leg: &LegView) -> String {
    let trunk = leg.trunk.as_deref().or(first_trunk).unwrap_or("-");
    let party = party.map(|party| format!("{party} via ")).unwrap_or_default();
    // The leg is hidden from the token, or was never dialed.
    if leg.peer.is_none() && (leg.call_id.is_empty() || trunk == "-") {
        return format!("{party}{trunk}");
    }
    let local = leg.local_summary().map(|local| format!(", local {local}")).unwrap_or_default();
    format!("{party}{trunk} at {}{local}, Call-ID {}", leg.peer.to_cell(), leg.call_id)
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hidden_leg_has_no_address_or_call_id() {
        assert_eq!(leg(None, None, &LegView::default()), "-");
        assert_eq!(leg(None, Some("office"), &LegView::default()), "office");
    }
}
