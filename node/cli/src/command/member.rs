//! `holdline member` and `holdline leader transfer`.

use std::process::ExitCode;

use holdline_api::{
    MemberChangeView, MemberView, MembersView, MembershipChangeView, ToleranceView,
};

use crate::args::{ClusterTarget, LeaderCommand, MemberCommand, OutputFormat};
use crate::client::{AdminClient, ApiResponse, encoded};
use crate::output::Console;
use crate::{CliError, human, require_confirmation};

pub(crate) fn run(
    target: &ClusterTarget,
    command: &MemberCommand,
    output: &mut Console,
) -> Result<ExitCode, CliError> {
    let client = AdminClient::new(target)?;
    match command {
        MemberCommand::List => list(&client, target, output)?,
        MemberCommand::Add { rpc, pop, witness } => {
            let role = if *witness { "witness" } else { "full" };
            let rpc = encoded(&rpc.to_string());
            let path = format!("/v1/members?rpc={rpc}&pop={}&role={role}", encoded(pop));
            print_change(target, &client.post(&path)?, output, |done| {
                format!(
                    "reserved node ID {}; start the new node with: holdline node --config FILE --join ADDRESS",
                    done.node
                )
            })?;
        }
        MemberCommand::Promote { id } => {
            let response = client.post(&format!("/v1/members/{id}/promote"))?;
            print_change(target, &response, output, |_| format!("node {id} promoted to voter"))?;
        }
        MemberCommand::Demote { id } => {
            let response = client.post(&format!("/v1/members/{id}/demote"))?;
            print_change(target, &response, output, |_| {
                format!("node {id} demoted to learner; it owns no slots")
            })?;
        }
        MemberCommand::Remove { id, successor, force } => {
            require_confirmation(
                target,
                output,
                &format!("Permanently remove node {id} from the cluster?{}", warning(*force)),
            )?;
            let query = successor.map(|id| format!("&successor={id}")).unwrap_or_default();
            let response = client.delete(&format!("/v1/members/{id}?force={force}{query}"))?;
            print_change(target, &response, output, |_| format!("node {id} removed"))?;
        }
        MemberCommand::Replace { old, new, force } => {
            let question = format!(
                "Replace node {old} with node {new}, and permanently remove node {old}?{}",
                warning(*force)
            );
            require_confirmation(target, output, &question)?;
            let response =
                client.post(&format!("/v1/members/{old}/replace?with={new}&force={force}"))?;
            print_change(target, &response, output, |_| {
                format!("node {old} removed and replaced by node {new}")
            })?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

const fn warning(force: bool) -> &'static str {
    if force { " Any CDRs that only it has will be lost." } else { "" }
}

pub(crate) fn leader(
    target: &ClusterTarget,
    command: &LeaderCommand,
    output: &mut Console,
) -> Result<ExitCode, CliError> {
    let LeaderCommand::Transfer { id } = command;
    let to = id.map(|id| format!("?to={id}")).unwrap_or_default();
    let response = AdminClient::new(target)?.post(&format!("/v1/leader/transfer{to}"))?;
    if target.output == OutputFormat::Json {
        output.line(&response.body)?;
    } else {
        let done: MembershipChangeView = response.read()?;
        output.line(&format!("node {} is the leader", done.node))?;
    }
    Ok(ExitCode::SUCCESS)
}

fn print_change(
    target: &ClusterTarget,
    response: &ApiResponse,
    output: &mut Console,
    line: impl FnOnce(&MembershipChangeView) -> String,
) -> Result<(), CliError> {
    if target.output == OutputFormat::Json {
        return Ok(output.line(&response.body)?);
    }
    let done: MembershipChangeView = response.read()?;
    output.line(&line(&done))?;
    output.line(&format!("before: {}", votes(&done.before)))?;
    Ok(output.line(&format!("after:  {}", votes(&done.after)))?)
}

fn votes(votes: &ToleranceView) -> String {
    let ToleranceView { voters, alive, quorum, failure_tolerance } = votes;
    format!("{voters} voters, {alive} up, quorum {quorum}, failure tolerance {failure_tolerance}")
}

fn list(
    client: &AdminClient,
    target: &ClusterTarget,
    output: &mut Console,
) -> Result<(), CliError> {
    let response = client.get("/v1/members", &[])?;
    if target.output == OutputFormat::Json {
        return Ok(output.line(&response.body)?);
    }
    let view: MembersView = response.read()?;
    output.line(&votes(&view.votes))?;
    for warning in &view.warnings {
        output.line(&format!("  {warning}"))?;
    }
    output.line("")?;
    let header = [
        "NODE",
        "MEMBERSHIP",
        "ROLE",
        "POP",
        "STATE",
        "FAILOVER READY",
        "ALL CDRS",
        "LAG",
        "SLOTS",
        "CALLS",
        "RTT",
        "RPC",
    ];
    output.table(&header, &[0, 7, 8, 9, 10], view.members.iter().map(row).collect())?;
    if !view.changes.is_empty() {
        output.line("")?;
        let changes = view.changes.iter();
        let row = |it: &MemberChangeView| {
            vec![human::time(&it.requested_at), it.change.clone(), it.outcome.clone()]
        };
        output.table(&["REQUESTED", "CHANGE", "OUTCOME"], &[], changes.map(row).collect())?;
    }
    Ok(())
}

fn row(member: &MemberView) -> Vec<String> {
    let state = match (member.alive, member.leader) {
        (true, true) => "leader",
        (true, false) => "up",
        (false, _) if member.state == "removed" || member.state == "expected" => "-",
        (false, _) => "down",
    };
    let membership = if member.manual_promotion && member.state == "learner" {
        "learner (manual)"
    } else {
        &member.state
    };
    vec![
        member.id.to_string(),
        membership.to_owned(),
        member.role.clone(),
        member.pop.clone(),
        state.to_owned(),
        if member.failover_ready { "yes" } else { "no" }.to_owned(),
        human::dash(member.has_all_cdrs.map(|all| if all { "yes" } else { "no" })),
        human::dash(member.lag),
        member.slots_owned.to_string(),
        member.calls.to_string(),
        member.round_trip_us.map_or_else(|| "-".to_owned(), super::pop::millis),
        member.rpc.to_string(),
    ]
}
