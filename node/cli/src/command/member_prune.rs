//! `holdline member prune`: shrinks the cluster to a list of members, before their hosts go away.

use std::time::Duration;

use holdline_api as api;
use holdline_api::{MemberKind, MemberRole, NodeAddress, SuccessorQuery};

use super::drain;
use crate::error::CliError;
use crate::output::Console;
use crate::repeat::{WaitArgs, pause};
use crate::target::ClusterTarget;

pub(super) fn run(
    target: &ClusterTarget,
    keep: &[NodeAddress],
    wait: WaitArgs,
    output: &mut Console,
) -> Result<(), CliError> {
    let client = target.client()?;
    let mut members = client.fetch(api::list_members())?.members;
    members.retain(|member| member.state != MemberKind::Removed);
    let keep: Vec<_> = keep.iter().map(ToString::to_string).collect();
    let mut surplus: Vec<_> =
        members.iter().rev().filter(|member| !keep.contains(&member.rpc)).collect();
    // Dead members go first, because the quorum may need all of the others until then.
    surplus.sort_by_key(|member| member.alive);
    if surplus.is_empty() {
        return Ok(output.line("there is no member to remove; nothing was changed")?);
    }
    // A misspelled address would otherwise remove the member that it was meant to keep.
    if let Some(unknown) = keep.iter().find(|rpc| members.iter().all(|member| member.rpc != **rpc))
    {
        return Err(CliError::failed(format!(
            "no member has the address {unknown}, so nothing was changed; see: holdline member list"
        )));
    }
    let names: Vec<_> =
        surplus.iter().map(|member| format!("node {} ({})", member.id, member.rpc)).collect();
    target.confirm(&format!("Permanently remove {}?", names.join(", ")), output)?;

    let serving = surplus.iter().filter(|member| member.alive && member.role == MemberRole::Full);
    let running: Vec<_> = serving.map(|member| member.id).collect();
    if !running.is_empty() {
        drain::run(target, &running, true, wait.or_default(), output)?;
        pause(LINGER);
    }
    for member in surplus {
        let query = SuccessorQuery { successor: None, force: false, yes: true };
        if target.fetch(api::remove_member(member.id, &query), output)?.is_some() {
            output.line(&format!("node {} removed", member.id))?;
        }
    }
    Ok(())
}

/// A leg's new address is committed before the re-INVITE announces it, so the peer uses the old one
/// for a little longer.
const LINGER: Duration = Duration::from_secs(1);
