//! The commands that change the replicated state.
//!
//! A command carries the proposer's time where it needs one. A command for a call also carries the
//! epoch of the call's slot and a step number. `raft/apply` implements the commands.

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
    AckSeen, Admit, Attempt, BranchFailed, CallChange, CallCommand, CalleeAnswer, Cancel, Early,
    End, Fail,
};
pub use cdr::{CdrCommand, CdrCursor, PurgeCdrs};
pub use cluster::{FormCluster, NodeUp, SetDraining, SetFormat, Sweep};
pub use config::{ConfirmConfig, SetConfig};
pub use limits::{LimitTick, ResetLimits};
pub use membership::{
    AdmitNode, PreferredOwnerChange, RemoveNode, SetManualPromotion, SetPreferredOwners,
};
pub use registrar::{
    BindingChange, PutUser, Register, RegisterBounds, RemoveBindings, RemoveUser, SweepBindings,
};
pub use reply::{Rejection, Reply};
pub use session::{CseqAdvanced, LocalRequest, NewTarget, Pracked, Reinvited, Reinviting, Updated};
pub use slots::{SlotMove, TransferSlots};
pub use trunk::SetTrunk;

use serde::{Deserialize, Serialize};

use crate::access::AccessCommand;
use crate::alarm::AlarmCommand;
use crate::deck::DeckCommand;
use crate::limit::LeaseTokens;

/// A command in the Raft log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Changes one call.
    Call(CallCommand),
    /// Moves slots between nodes.
    TransferSlots(TransferSlots),
    /// Announces that a node has started.
    NodeUp(Box<NodeUp>),
    /// Starts or ends the drain of a node.
    SetDraining(SetDraining),
    /// Forms the cluster.
    FormCluster(FormCluster),
    /// Removes expired tombstones.
    Sweep(Sweep),
    /// Records that every slot had a live owner at this time. A gap between two such commands is
    /// an [`crate::Outage`].
    InService(crate::Millis),
    /// Adds or replaces a user.
    PutUser(Box<PutUser>),
    /// Removes a user and their bindings.
    RemoveUser(RemoveUser),
    /// Changes the bindings of an address of record.
    Register(Box<Register>),
    /// Removes bindings at an administrator's request.
    RemoveBindings(RemoveBindings),
    /// Removes expired bindings.
    SweepBindings(SweepBindings),
    /// Refills buckets.
    ResetLimits(ResetLimits),
    /// Leases tokens to a node, and settles its previous lease.
    LeaseTokens(LeaseTokens),
    /// Advances the clock of the buckets.
    LimitTick(LimitTick),
    /// Enables or disables a trunk.
    SetTrunk(SetTrunk),
    /// Assigns an ID to a new node.
    AdmitNode(Box<AdmitNode>),
    /// Removes a node permanently.
    RemoveNode(RemoveNode),
    /// Changes the preferred owners of slots.
    SetPreferredOwners(SetPreferredOwners),
    /// Disables or enables the automatic promotion of a learner.
    SetManualPromotion(SetManualPromotion),
    /// Moves a CDR sink's cursor, or purges CDRs.
    Cdr(CdrCommand),
    /// Upgrades the cluster's format.
    SetFormat(SetFormat),
    /// Activates the next version of the cluster configuration.
    SetConfig(Box<SetConfig>),
    /// Confirms a configuration version.
    ConfirmConfig(ConfirmConfig),
    /// Changes the API tokens, the audit log or the idempotency keys.
    Access(Box<AccessCommand>),
    /// Changes the stored rates of rate decks.
    Deck(Box<DeckCommand>),
    /// Changes the alarms.
    Alarm(Box<AlarmCommand>),
}
