//! The replicated state machine: `apply(state, position, command)`.
//!
//! This crate is pure and deterministic: the outcome depends only on the tables and the command.
//! Time comes from the timestamps in the entry. There is no clock, randomness, hash iteration order
//! or floating point. There is no SIP parser either, because an entry that crashed it would crash
//! every replica on every restart.
//!
//! A table error is fatal to the node. Every other outcome is a [`Reply`], which is the same on
//! every replica. A command that gets [`Reply::Rejected`] has changed nothing.
//!
//! Invariants:
//!
//! - A call command whose epoch differs from that of its slot changes nothing.
//! - A duplicate command (same call, same step) changes nothing and gets the original reply.
//! - A proposal takes effect at most once, however late a copy arrives ([`apply_proposal`]).
//! - The command that ends a call writes its own CDR, and no other command does.
//! - No two active calls have the same media port at one address.
//! - Each change of a slot's owner starts the next epoch, and a removed node owns no slot.

#![warn(clippy::wildcard_enum_match_arm, clippy::float_arithmetic, clippy::iter_over_hash_type)]

mod access;
mod admit;
mod alarm;
mod audit;
mod balance;
mod ban;
mod call;
mod cdr;
mod cdrs;
mod cluster;
mod conference;
mod config;
mod cursors;
mod customer;
mod deck;
mod deliveries;
mod end;
mod events;
mod idempotency;
mod interim;
mod isolated;
mod late;
mod limits;
mod location;
mod media;
mod members;
mod merged;
mod number;
mod outage;
mod outcome;
mod ports;
mod privacy;
mod prompt;
mod proposal;
mod recording;
mod registrar;
mod rejected;
mod replica_check;
mod slots;
mod standalone;
mod streams;
mod tenant;
mod trunk_registration;
mod user_import;

pub mod memory;
#[cfg(test)]
mod tests;

use holdline_limit::LimitState;
use holdline_model::{Command, Millis, Reply};

use outcome::ApplyOutcome;
pub use outcome::{Action, LogPosition};
pub use proposal::expire_tombstones;

/// Applies one command, and appends the resulting actions to `actions`.
///
/// # Errors
/// Any error of the tables. The node must then stop, and apply the entry again after a restart.
pub fn apply<S: LimitState>(
    state: &mut S,
    position: LogPosition,
    command: &Command,
    actions: &mut Vec<Action>,
) -> Result<Reply, S::Error> {
    let outcome = match command {
        Command::Call(command) | Command::ClosingCall(command) => {
            call::apply(state, position, command, actions)?
        }
        Command::TransferSlots(command) => slots::transfer_slots(state, command, actions)?,
        Command::NodeUp(command) => members::node_up(state, command, actions)?,
        Command::SetDraining(command) => members::set_draining(state, position, *command, actions)?,
        Command::FormCluster(command) => cluster::form_cluster(state, command, actions)?,
        Command::Noop => Ok(Reply::Done),
        Command::SetFailed(command) => members::set_failed(state, *command, actions)?,
        Command::InService(at) => outage::in_service(state, *at, actions)?,
        Command::PutUser(command) => registrar::put_user(state, position, command)?,
        Command::RemoveUser(command) => registrar::remove_user(state, position, command, actions)?,
        Command::Register(command) => registrar::register(state, position, command, actions)?,
        Command::RemoveBindings(command) => {
            registrar::remove_bindings(state, position, command, actions)?
        }
        Command::SweepBindings(command) => {
            registrar::sweep_bindings(state, position, *command, actions)?
        }
        Command::Standalone(command) => standalone::apply(state, command, actions)?,
        Command::ResetLimits(command) => limits::reset(state, position, command)?,
        Command::LeaseTokens(command) => limits::lease(state, command)?,
        Command::LimitTick(command) => limits::tick(state, *command)?,
        Command::TopUp(command) => balance::top_up(state, position, command, actions)?,
        Command::Customer(command) => customer::apply(state, position, command)?,
        Command::SetTrunk(command) => cluster::set_trunk(state, position, command)?,
        Command::TrunkRegistration(command) => trunk_registration::set(state, position, command)?,
        Command::AdmitNode(command) => members::admit_node(state, command)?,
        Command::RemoveNode(command) => members::remove_node(state, position, *command, actions)?,
        Command::SetPreferredOwners(command) => {
            slots::set_preferred_owners(state, command, actions)?
        }
        Command::SetManualPromotion(command) => {
            members::set_manual_promotion(state, position, *command)?
        }
        Command::Cdr(command) => cdrs::apply(state, position, command)?,
        Command::SetFormat(command) => cluster::set_format(state, position, *command)?,
        Command::SetConfig(command) => config::set(state, position, command, actions)?,
        Command::ConfirmConfig(command) => config::confirm(state, position, *command)?,
        Command::Access(command) => access::apply(state, position, command)?,
        Command::CountRejected(command) => rejected::count(state, command)?,
        Command::Alarm(command) => alarm::apply(state, position, command, actions)?,
        Command::Numbers(command) => number::apply(state, position, command)?,
        Command::Media(command) => media::apply(state, command, actions)?,
        Command::Delivery(command) => deliveries::apply(state, command, actions)?,
        Command::Stream(command) => events::apply(state, position, command, actions)?,
        Command::Tenant(command) => tenant::apply(state, position, command, actions)?,
        Command::Prompt(command) => prompt::apply(state, position, command)?,
        Command::Recording(command) => recording::apply(state, position, command, actions)?,
        Command::Conference(command) => conference::apply(state, position, command, actions)?,
        Command::Deck(command) => deck::apply(state, position, command, actions)?,
        Command::Ban(ban) => ban::apply(state, position, **ban)?,
        Command::UserImport(command) => user_import::apply(state, position, command)?,
        Command::IsolatedCdr(node, cdr) => isolated::apply(state, position, *node, cdr)?,
        Command::AddressHolders(holders) => {
            state.put_keyed(&[], &**holders)?;
            Ok(Reply::At(position.index))
        }
        Command::ReplicaCheck(command) => replica_check::apply(state, position, command, actions)?,
    };
    Ok(outcome.unwrap_or_else(Reply::Rejected))
}

/// The contents of a log entry.
#[derive(Clone, Debug)]
pub struct Proposal {
    /// The commit index that the proposer had seen when it first sent the commands.
    pub seen: u64,
    /// The index to which the leader advances the horizon.
    pub horizon: u64,
    /// The leader's cluster time when it appended the entry, or 0 if it did not know it.
    pub now: Millis,
    /// The commands, each with an ID that all of its copies share.
    pub commands: Vec<(u64, Command)>,
}

/// Applies the entry at `index`, and then removes the tombstones that have expired by its time.
/// Returns a reply for each command, or `None` if the proposal has expired and no command was
/// applied.
///
/// # Errors
/// As for [`apply`].
pub fn apply_proposal<S: LimitState>(
    state: &mut S,
    index: u64,
    proposal: &Proposal,
    actions: &mut Vec<Action>,
) -> Result<Option<Vec<Reply>>, S::Error> {
    // An index from the future belongs to another history.
    let is_current =
        (proposal::advance_horizon(state, proposal.horizon)?..index).contains(&proposal.seen);
    let replies =
        if is_current { Some(apply_commands(state, index, proposal, actions)?) } else { None };
    // This comes last, because it may advance the horizon beyond this proposal.
    expire_tombstones(state, proposal.now)?;
    Ok(replies)
}

fn apply_commands<S: LimitState>(
    state: &mut S,
    index: u64,
    proposal: &Proposal,
    actions: &mut Vec<Action>,
) -> Result<Vec<Reply>, S::Error> {
    let mut replies = Vec::with_capacity(proposal.commands.len());
    for (position, (id, command)) in (0_u32..).zip(&proposal.commands) {
        let position = LogPosition { index, position };
        replies.push(if command.call().is_some() {
            apply(state, position, command, actions)?
        } else {
            proposal::once(state, proposal.seen, *id, |state| {
                apply(state, position, command, actions)
            })?
        });
    }
    Ok(replies)
}
