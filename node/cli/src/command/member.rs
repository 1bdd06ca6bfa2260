//! `holdline member` and `holdline leader transfer`.

use clap::Subcommand;
use holdline_api as api;
use holdline_api::{
    ExpectQuery, JoinTokenQuery, MemberRole, NodeAddress, ReplaceQuery, SuccessorQuery,
    ToCell as _, ToleranceView, TransferQuery, counted,
};

use crate::error::CliError;
use crate::human;
use crate::output::Console;
use crate::repeat::WaitArgs;
use crate::target::ClusterTarget;

#[derive(Debug, Subcommand)]
pub(crate) enum MemberCommand {
    /// List members with their roles, state and replication lag
    List,
    /// Print a `holdline init` command with which one new host can join
    ///
    /// Its token can be used once. Until then, `holdline token list` shows it and `holdline token
    /// revoke` revokes it.
    JoinToken {
        /// Lifetime, at most 1d
        #[arg(long, value_name = "DURATION", default_value = "15m", value_parser = human::seconds)]
        ttl: u64,
    },
    /// Reserve a node ID for a node that will join the cluster
    Add {
        /// RPC address of the new node (its cluster.advertise or cluster.rpc)
        #[arg(value_name = "ADDRESS")]
        rpc: NodeAddress,
        /// PoP of the new node
        #[arg(long, value_name = "NAME", default_value = "default")]
        pop: String,
        /// Add a witness, which votes but owns no calls
        #[arg(long)]
        witness: bool,
    },
    /// Promote a learner to voter
    Promote {
        /// Node ID
        id: u64,
    },
    /// Move a voter's slots to other nodes and demote it to learner
    Demote {
        /// Node ID
        id: u64,
    },
    /// Remove a node permanently
    ///
    /// Its slots move to other nodes first. Its ID is never reused.
    Remove {
        /// Node ID
        id: u64,
        /// Node that inherits its preferred slots and SIP addresses
        #[arg(long, value_name = "ID")]
        successor: Option<u64>,
        /// Remove the node even if it may have the only copy of some CDRs or recordings, which are then lost
        #[arg(long)]
        force: bool,
    },
    /// Drain and permanently remove all members except the given ones
    ///
    /// Run this before scaling down. The members are removed one at a time, after their calls have
    /// moved. It stops at a removal that would lose the quorum or the only copy of a CDR, and can be
    /// repeated.
    Prune {
        /// RPC addresses of the members to keep, comma-separated
        #[arg(long, value_name = "ADDRESS", value_delimiter = ',', required = true)]
        keep: Vec<NodeAddress>,
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Replace a member, transferring its vote, preferred slots and SIP addresses
    Replace {
        /// ID of the node to remove
        old: u64,
        /// ID of its replacement, which must have joined and caught up
        new: u64,
        /// Remove the node even if it may have the only copy of some CDRs or recordings, which are then lost
        #[arg(long)]
        force: bool,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum LeaderCommand {
    /// Transfer leadership to another voter
    Transfer {
        /// Node ID of the new leader. Defaults to the most up-to-date voter
        id: Option<u64>,
    },
}

pub(crate) fn run(
    target: &ClusterTarget,
    command: &MemberCommand,
    output: &mut Console,
) -> Result<(), CliError> {
    let (response, outcome) = match *command {
        MemberCommand::List => return list(target, output),
        MemberCommand::JoinToken { ttl } => return join_token(target, ttl, output),
        MemberCommand::Prune { ref keep, wait } => {
            return super::member_prune::run(target, keep, wait, output);
        }
        MemberCommand::Add { ref rpc, ref pop, witness } => {
            let role = if witness { MemberRole::Witness } else { MemberRole::Full };
            let query = ExpectQuery { rpc: rpc.to_string(), pop: Some(pop.clone()), role };
            (target.client()?.send(api::add_member(&query))?, None)
        }
        MemberCommand::Promote { id } => (
            target.client()?.send(api::promote_member(id))?,
            Some(format!("node {id} promoted to voter")),
        ),
        MemberCommand::Demote { id } => {
            let outcome = format!("node {id} demoted to learner; it owns no slots");
            (target.client()?.send(api::demote_member(id))?, Some(outcome))
        }
        MemberCommand::Remove { id, successor, force } => {
            let response = target.send_confirmed(&target.client()?, output, |yes, _| {
                let successor = successor.map(|id| id.to_string());
                api::remove_member(id, &SuccessorQuery { successor, force, yes })
            })?;
            (response, Some(format!("node {id} removed")))
        }
        MemberCommand::Replace { old, new, force } => {
            let response = target.send_confirmed(&target.client()?, output, |yes, _| {
                api::replace_member(old, &ReplaceQuery { with: new.to_string(), force, yes })
            })?;
            (response, Some(format!("node {old} removed and replaced by node {new}")))
        }
    };
    let Some(done) = target.view(&response, output)? else { return Ok(()) };
    let start = "start the new node with: holdline node --config FILE --join ADDRESS";
    output.line(&outcome.unwrap_or_else(|| format!("reserved node ID {}; {start}", done.node)))?;
    output.line(&format!("before: {}", votes(&done.before)))?;
    Ok(output.line(&format!("after:  {}", votes(&done.after)))?)
}

fn join_token(target: &ClusterTarget, ttl: u64, output: &mut Console) -> Result<(), CliError> {
    let request = api::create_join_token(&JoinTokenQuery { ttl_s: Some(ttl) });
    let Some(view) = target.fetch(request, output)? else { return Ok(()) };
    let name = view.name;
    let until = view.expires_at.to_cell();
    output.note(&format!("Run this on the new host. Token {name} works once, until {until} UTC."));
    Ok(output
        .line(&format!("holdline init --join {} --join-token {}", view.address, view.token))?)
}

pub(crate) fn leader(
    target: &ClusterTarget,
    command: &LeaderCommand,
    output: &mut Console,
) -> Result<(), CliError> {
    let LeaderCommand::Transfer { id } = command;
    let request = api::transfer_leader(&TransferQuery { to: id.map(|id| id.to_string()) });
    let Some(done) = target.fetch(request, output)? else { return Ok(()) };
    Ok(output.line(&format!("node {} is the leader", done.node))?)
}

fn votes(votes: &ToleranceView) -> String {
    let ToleranceView { voters, alive, quorum, failure_tolerance } = votes;
    format!(
        "{voters}, {alive} up, quorum {quorum}, failure tolerance {failure_tolerance}",
        voters = counted(voters, "voter")
    )
}

fn list(target: &ClusterTarget, output: &mut Console) -> Result<(), CliError> {
    let Some(view) = target.fetch(api::list_members(), output)? else { return Ok(()) };
    output.line(&votes(&view.votes))?;
    for warning in &view.warnings {
        output.line(&format!("  {warning}"))?;
    }
    output.line("")?;
    output.table(&view.members)?;
    if !view.changes.is_empty() {
        output.line("")?;
        output.table(&view.changes)?;
    }
    Ok(())
}
