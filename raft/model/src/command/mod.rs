//! The commands that change the replicated state.
//!
//! A command carries the proposer's time where it needs one. A command for a call also carries the
//! epoch of the call's slot and a step number. `raft/apply` implements the commands.
//!
//! [`Command`] lists them all. The contents of each variant lie with the records of its subject.

mod program_limits;
pub(crate) mod reply;

use serde::{Deserialize, Serialize};

use crate::access::AccessCommand;
use crate::alarm::AlarmCommand;
use crate::deck::DeckCommand;
use crate::limit::LeaseTokens;
use crate::number::NumberCommand;
use crate::{
    AdmitNode, CallCommand, CdrCommand, Closing, ConfirmConfig, FormCluster, LimitTick, NodeId,
    NodeUp, PutUser, Register, RemoveBindings, RemoveNode, RemoveUser, ResetLimits, SetConfig,
    SetDraining, SetFailed, SetFormat, SetManualPromotion, SetPreferredOwners, SetTrunk,
    SweepBindings, TransferSlots,
};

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
    FormCluster(FormCluster),
    /// Does nothing itself. Like any entry, the one that carries it removes expired tombstones.
    Noop,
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
    /// Stores or removes a subscription, or another request outside a call.
    Standalone(Box<crate::StandaloneCommand>),
    /// Refills buckets.
    ResetLimits(ResetLimits),
    /// Leases tokens to a node, and settles its previous lease.
    LeaseTokens(LeaseTokens),
    /// Advances the clock of the buckets.
    LimitTick(LimitTick),
    /// Pays into the account of a tenant.
    TopUp(Box<crate::balance::TopUp>),
    /// Suspends or resumes a tenant or a user, or counts wrong passwords.
    Customer(Box<crate::limit::CustomerCommand>),
    /// Enables or disables a trunk.
    SetTrunk(SetTrunk),
    /// Changes the registration with a carrier.
    TrunkRegistration(Box<crate::SetTrunkRegistration>),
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
    /// Counts rejected calls.
    CountRejected(Box<crate::rejected::CountRejected>),
    /// Changes the number table.
    Numbers(Box<NumberCommand>),
    /// Changes the alarms.
    Alarm(Box<AlarmCommand>),
    /// Records that a node without slots has failed, or that a failed node is back.
    SetFailed(SetFailed),
    /// Stores what a node's media relay has learned.
    Media(crate::media::MediaReports),
    /// Starts or stops recording events, or reports calls that were taken over.
    Stream(Box<crate::stream::StreamCommand>),
    /// Changes the queue of a webhook, or of a tenant's status callbacks.
    Delivery(Box<crate::delivery::DeliveryCommand>),
    /// Changes the rows of tenants.
    Tenant(Box<crate::tenant::TenantCommand>),
    /// Changes the uploaded prompts.
    Prompt(Box<crate::prompt::PromptCommand>),
    /// Changes the manifests of recordings.
    Recording(Box<crate::recording::RecordingCommand>),
    /// Creates, changes or expires conferences.
    Conference(Box<crate::conference::ConferenceCommand>),
    /// Starts or finishes a comparison of the replicas.
    ReplicaCheck(Box<crate::replica_check::ReplicaCheckCommand>),
    /// Changes one call, with a [`Closing`]. Format 2.
    ClosingCall(#[serde(with = "crate::call::command::with_closing")] CallCommand),
    /// Bans a source by hand, or lifts a ban. Format 2.
    Ban(Box<crate::ban::ManualBan>),
    /// Stores the CDR of an emergency call that this node has connected without a quorum. Format 2.
    IsolatedCdr(NodeId, Box<crate::Cdr>),
    /// Replaces the holders of the contested addresses. Format 2.
    AddressHolders(Box<crate::holders::AddressHolders>),
    /// A step of an import of users. It needs format 2.
    UserImport(Box<crate::user_import::UserImportCommand>),
}

impl Command {
    /// Returns the change to a call, if this command is one.
    #[must_use]
    pub const fn call(&self) -> Option<&CallCommand> {
        if let Self::Call(command) | Self::ClosingCall(command) = self {
            Some(command)
        } else {
            None
        }
    }
}

impl From<CallCommand> for Command {
    fn from(command: CallCommand) -> Self {
        if command.closing == Closing::default() {
            Self::Call(command)
        } else {
            Self::ClosingCall(command)
        }
    }
}
