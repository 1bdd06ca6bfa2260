//! The replicated state machine: `apply(state, position, command)`.
//!
//! This crate is pure and deterministic: the outcome depends only on the tables and the command.
//! Time comes from the proposer's timestamp. There is no clock, randomness, hash iteration order or
//! floating point. There is no SIP parser either, because an entry that crashed it would crash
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
//! - The command that ends a call writes its CDR, and no other command writes one.
//! - Each change of a slot's owner starts the next epoch, and a removed node owns no slot.

#![warn(clippy::wildcard_enum_match_arm, clippy::float_arithmetic, clippy::iter_over_hash_type)]

mod access;
mod admit;
mod admit_node;
mod alarm;
mod answer;
mod attempt;
mod branch_failed;
mod call;
mod cdr;
mod cdrs;
mod config;
mod deck;
mod early;
mod end;
mod fail;
mod form_cluster;
mod idempotency;
mod limits;
mod location;
mod merged;
mod node_up;
mod outage;
mod proposal;
mod put_user;
mod register;
mod remove_bindings;
mod remove_node;
mod remove_user;
mod set_draining;
mod set_format;
mod set_manual_promotion;
mod set_preferred_owners;
mod set_trunk;
mod sweep;
mod sweep_bindings;
mod transfer_slots;

#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;

use holdline_limit::LimitState;
use holdline_model::{CallId, Command, Epoch, NodeId, Rejection, Reply, SlotId, TransferReason};

pub use proposal::{Proposal, apply_proposal};

/// The position of a command in the Raft log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogPosition {
    /// The index of the log entry.
    pub index: u64,
    /// The position of the command within that entry.
    pub position: u32,
}

/// A state change that the local node must react to. Actions are produced in log order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// A slot has a new owner, or the same owner in a new epoch.
    SlotMoved {
        /// The slot that moved.
        slot: SlotId,
        /// The previous owner, or `None` when the cluster was formed.
        from: Option<NodeId>,
        /// The new owner.
        to: NodeId,
        /// The new epoch.
        epoch: Epoch,
        /// The reason for the move.
        reason: TransferReason,
    },
    /// A node started or was removed, or its drain started or ended.
    NodeChanged(NodeId),
    /// The cluster was formed.
    Formed,
    /// A copy of an unanswered call's INVITE arrived at another address. The call's owner must
    /// reject the copy or cancel the call.
    InviteCopied {
        /// The unanswered call.
        call: CallId,
        /// The [`holdline_model::Admit::copy_id`] of the copy.
        copy: u64,
    },
    /// An outage was added to the [`holdline_model::ServiceHistory`], or extended.
    OutageRecorded,
    /// The preferred owners of some slots changed.
    PreferredOwnersChanged,
    /// This version of the cluster configuration became active.
    ConfigChanged(u64),
    /// The rates of a deck are about to become active.
    RatesPinned,
}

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
        Command::Call(command) => call::apply(state, position, command, actions)?,
        Command::TransferSlots(command) => transfer_slots::apply(state, command, actions)?,
        Command::NodeUp(command) => node_up::apply(state, command, actions)?,
        Command::SetDraining(command) => set_draining::apply(state, position, *command, actions)?,
        Command::FormCluster(command) => form_cluster::apply(state, command, actions)?,
        Command::Sweep(command) => sweep::apply(state, *command)?,
        Command::InService(at) => outage::in_service(state, *at, actions)?,
        Command::PutUser(command) => put_user::apply(state, position, command)?,
        Command::RemoveUser(command) => remove_user::apply(state, position, command)?,
        Command::Register(command) => register::apply(state, position, command)?,
        Command::RemoveBindings(command) => remove_bindings::apply(state, command)?,
        Command::SweepBindings(command) => sweep_bindings::apply(state, *command)?,
        Command::ResetLimits(command) => limits::reset(state, position, command)?,
        Command::LeaseTokens(command) => limits::lease(state, command)?,
        Command::LimitTick(command) => limits::tick(state, *command)?,
        Command::SetTrunk(command) => set_trunk::apply(state, position, command)?,
        Command::AdmitNode(command) => admit_node::apply(state, command)?,
        Command::RemoveNode(command) => remove_node::apply(state, position, *command, actions)?,
        Command::SetPreferredOwners(command) => {
            set_preferred_owners::apply(state, command, actions)?
        }
        Command::SetManualPromotion(command) => {
            set_manual_promotion::apply(state, position, *command)?
        }
        Command::Cdr(command) => cdrs::apply(state, position, command)?,
        Command::SetFormat(command) => set_format::apply(state, position, *command)?,
        Command::SetConfig(command) => config::set(state, position, command, actions)?,
        Command::ConfirmConfig(command) => config::confirm(state, position, *command)?,
        Command::Access(command) => access::apply(state, position, command)?,
        Command::Alarm(command) => alarm::apply(state, position, command)?,
        Command::Deck(command) => deck::apply(state, position, command, actions)?,
    };
    Ok(outcome.unwrap_or_else(Reply::Rejected))
}

/// The reply to a command, or the reason why it had no effect.
type ApplyOutcome = Result<Reply, Rejection>;
