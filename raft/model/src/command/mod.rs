//! The commands: everything that can be asked of the replicated state, one file each.
//!
//! A command carries the proposer's time and, if it concerns a call, the epoch of the call's slot
//! and the step it makes. What it does is in `raft/apply`.

mod call;
mod cdr;
mod cluster;
mod config;
mod limits;
mod membership;
mod registrar;
mod reply;
mod session;
mod slots;
mod trunk;

pub use call::{
    AckSeen, Admit, Attempt, BranchOver, CallChange, CallCommand, CalleeAnswer, Cancel, Early, End,
    Fail,
};
pub use cdr::{CdrCommand, CdrCursor, PurgeCdrs};
pub use cluster::{FormCluster, NodeUp, SetDraining, SetFormat, Sweep};
pub use config::{ConfirmConfig, SetConfig};
pub use limits::{LimitTick, ResetLimits};
pub use membership::{AdmitNode, HoldNode, RemoveNode, SetHomes, SlotHome};
pub use registrar::{
    BindingChange, PutUser, Register, RegisterBounds, RemoveBindings, RemoveUser, SweepBindings,
};
pub use reply::{Rejection, Reply};
pub use session::{Asked, Counted, NewTarget, Pracked, Reinvited, Reinviting, Updated};
pub use slots::{SlotMove, TransferSlots};
pub use trunk::SetTrunk;

use serde::{Deserialize, Serialize};

use crate::access::AccessCommand;
use crate::alarm::AlarmCommand;
use crate::deck::DeckCommand;
use crate::limit::LeaseTokens;

/// One command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Changes one call.
    Call(CallCommand),
    /// Moves slots between nodes.
    TransferSlots(TransferSlots),
    /// A node's process has started.
    NodeUp(Box<NodeUp>),
    /// A node is to own nothing, or may own again.
    SetDraining(SetDraining),
    /// Forms the cluster: the very first command.
    FormCluster(FormCluster),
    /// Removes tombstones that are old enough.
    Sweep(Sweep),
    /// Adds or replaces a user.
    PutUser(Box<PutUser>),
    /// Removes a user with its bindings.
    RemoveUser(RemoveUser),
    /// Changes the bindings of an address of record.
    Register(Box<Register>),
    /// Ends bindings for an administrator.
    RemoveBindings(RemoveBindings),
    /// Removes bindings that have ended.
    SweepBindings(SweepBindings),
    /// Fills buckets.
    ResetLimits(ResetLimits),
    /// A node asks for tokens that it spends by itself, and accounts for those it had.
    LeaseTokens(LeaseTokens),
    /// Time passes, although nothing is admitted.
    LimitTick(LimitTick),
    /// A trunk is to be called, or not.
    SetTrunk(SetTrunk),
    /// Gives a number to a node.
    AdmitNode(Box<AdmitNode>),
    /// A node is gone for good.
    RemoveNode(RemoveNode),
    /// Slots find other homes.
    SetHomes(SetHomes),
    /// A node is to stay without a vote, or no longer.
    HoldNode(HoldNode),
    /// Changes how call detail records are kept.
    Cdr(CdrCommand),
    /// The cluster goes on in a newer format.
    SetFormat(SetFormat),
    /// The configuration that all nodes share has a new version: one above the present one.
    SetConfig(Box<SetConfig>),
    /// A version of it is not to be taken back.
    ConfirmConfig(ConfirmConfig),
    /// Changes the tokens of the admin API, or its audit log.
    Access(Box<AccessCommand>),
    /// Changes the stored rates of rate decks.
    Deck(Box<DeckCommand>),
    /// Changes the alarms.
    Alarm(Box<AlarmCommand>),
}

