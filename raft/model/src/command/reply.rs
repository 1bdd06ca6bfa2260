//! The reply that apply returns to the proposer of a command.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::access::ApiTokenError;
use crate::balance::Funds;
use crate::deck::RatesId;
use crate::limit::{LimitConfigError, LimitPermit, LimitRejection, TokenGrant};
use crate::media::CallMedia;
use crate::{CallId, CdrId, Epoch, Name, NodeAddress, NodeId, Phase, SlotId, Step};

/// The outcome of a command. It is the same on every replica.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reply {
    /// The command took effect, now or when it was first applied.
    Done,
    /// The command ended a call, which has this CDR.
    Ended(CdrId),
    /// The number of items affected, such as slots moved or tombstones removed.
    Count(u32),
    /// The command had no effect.
    Rejected(Rejection),
    /// The command took effect at this log index.
    At(u64),
    /// The command for a call took effect, and apply has decided parts of the record.
    Granted(Box<CallGrant>),
    /// A limit rejected the call or its next target. No call record is created or changed.
    Limited(LimitRejection),
    /// Tokens were leased.
    Leased(TokenGrant),
    /// The ID assigned to a node.
    Node(NodeId),
}

/// The parts of a call's record that apply decides, and that its owner needs for its own copy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CallGrant {
    /// The conditions of an admission, such as a delay or a marking header.
    pub permit: Option<LimitPermit>,
    /// The call's reservations, if it has any.
    pub funds: Option<Box<Funds>>,
    /// The call's media, if the command has asked for ports and the call is relayed.
    pub media: Option<Arc<CallMedia>>,
    /// The conference that the call has joined, while its script is at that step.
    pub conference: Option<crate::conference::ConferenceId>,
}

impl From<CallGrant> for Reply {
    fn from(grant: CallGrant) -> Self {
        if grant == CallGrant::default() { Self::Done } else { Self::Granted(Box::new(grant)) }
    }
}

impl Reply {
    /// Returns the log index of an administrative write, or its rejection. Returns `None` for any
    /// other reply.
    #[must_use]
    pub fn entry(self) -> Option<Result<u64, Rejection>> {
        match self {
            Self::At(index) => Some(Ok(index)),
            Self::Rejected(rejection) => Some(Err(rejection)),
            Self::Done
            | Self::Ended(_)
            | Self::Count(_)
            | Self::Granted(_)
            | Self::Limited(_)
            | Self::Leased(_)
            | Self::Node(_) => None,
        }
    }
}

/// The reason why a command had no effect.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Rejection {
    /// The proposer no longer owns the slot.
    #[error(
        "slot {slot} is owned by node {owner} in epoch {current}, but the proposal is for epoch {proposed}"
    )]
    StaleEpoch {
        /// The slot concerned.
        slot: SlotId,
        /// The epoch in the command.
        proposed: Epoch,
        /// The slot's current epoch.
        current: Epoch,
        /// The slot's current owner.
        owner: NodeId,
    },
    /// The slot does not exist.
    #[error("slot {slot} does not exist")]
    UnknownSlot {
        /// The slot in the command.
        slot: SlotId,
    },
    /// The call does not exist, or its tombstone has expired.
    #[error("call {call} does not exist")]
    UnknownCall {
        /// The call in the command.
        call: CallId,
    },
    /// The command is not the call's next step.
    #[error("call {call} is at step {committed}, so step {proposed} is out of order")]
    StepGap {
        /// The call in the command.
        call: CallId,
        /// The last committed step.
        committed: Step,
        /// The step in the command.
        proposed: Step,
    },
    /// The change is not allowed in the call's current phase.
    #[error("this change is not allowed while call {call} is {}", phase.describe())]
    WrongPhase {
        /// The call in the command.
        call: CallId,
        /// The call's current phase.
        phase: Phase,
    },
    /// The INVITE is a merged request (RFC 3261 section 8.2.2.2).
    #[error("the same INVITE has already been admitted as call {call}")]
    Merged {
        /// The call that the first copy created.
        call: CallId,
    },
    /// The INVITE is a copy of an unanswered call's. That call's owner decides which one continues,
    /// so the admission must be proposed again.
    #[error("the same INVITE is in progress as call {call}; waiting for the owner of that call")]
    MergePending {
        /// The call that the first copy created.
        call: CallId,
    },
    /// A value exceeds a bound in [`crate::limits`], or is otherwise out of range.
    #[error("{what} is out of bounds")]
    OutOfBounds {
        /// A description of the value.
        what: String,
    },
    /// The node does not exist.
    #[error("node {node} does not exist")]
    UnknownNode {
        /// The node in the command.
        node: NodeId,
    },
    /// The cluster has already been formed with a different ID.
    #[error("the cluster has already been formed with a different ID")]
    AlreadyFormed,
    /// The cluster has not been formed yet.
    #[error("the cluster has not been formed yet")]
    NotFormed,
    /// The tenant was never created, or has been removed.
    #[error("tenant \"{tenant}\" does not exist")]
    UnknownTenant {
        /// The tenant in the command.
        tenant: Name,
    },
    /// The sender of a request outside a call, or the tenant that pays for it, may place no calls.
    #[error("the tenant or the user is suspended")]
    Suspended,
    /// The user does not exist.
    #[error("the user does not exist")]
    UnknownUser,
    /// The user exists, and the command does not allow replacing it.
    #[error("the user already exists")]
    UserExists,
    /// A REGISTER has the same Call-ID as a binding, but not a higher CSeq (RFC 3261 section 10.3).
    #[error("CSeq {proposed} is not higher than the binding's CSeq {committed}")]
    OldCSeq {
        /// The CSeq of the REGISTER that last changed the binding.
        committed: u32,
        /// The CSeq in the command.
        proposed: u32,
    },
    /// The address of record would have too many bindings.
    #[error("the address of record has reached its limit of {}", crate::counted(limit, "binding"))]
    TooManyBindings {
        /// The maximum number of bindings.
        limit: u16,
    },
    /// The cluster has the maximum number of users or bindings.
    #[error("the cluster has reached its limit of {limit} {what}")]
    RegistrarFull {
        /// Either `users` or `bindings`.
        what: String,
        /// The maximum number.
        limit: u64,
    },
    /// The configuration of limits is invalid, or the command names an unknown class.
    #[error(transparent)]
    Limits(Box<LimitConfigError>),
    /// The tenant has a top-up with the same key and another amount.
    #[error("the key has already been used for a top-up of {amount}")]
    TopUpKeyUsed {
        /// The amount of that top-up.
        amount: crate::Money,
    },
    /// The configuration changes the currency of a tenant that has money.
    #[error(
        "tenant \"{tenant}\" has a balance or active calls in {currency}, so its currency cannot \
         change: first bring the balance to zero with `holdline tenant top-up`"
    )]
    CurrencyInUse {
        tenant: Name,
        /// The currency of its balance.
        currency: crate::Currency,
    },
    /// Tokens were requested by a previous run of the node.
    #[error("node {node} has restarted since it sent this request")]
    StaleIncarnation {
        /// The node in the command.
        node: NodeId,
    },
    /// The node ID is not above every ID ever used.
    #[error("node ID {node} cannot be used: a new node needs an ID above {highest}")]
    NodeUsed {
        /// The requested ID.
        node: NodeId,
        /// The highest ID ever used.
        highest: NodeId,
    },
    /// Another node has the same RPC address.
    #[error("address {rpc} is already used by node {node}")]
    AddressTaken {
        /// The RPC address.
        rpc: NodeAddress,
        /// The node that uses it.
        node: NodeId,
    },
    /// The node was removed.
    #[error("node {node} was removed from the cluster")]
    NodeRemoved {
        /// The node in the command.
        node: NodeId,
    },
    /// The node still owns slots.
    #[error("node {node} still owns {}", crate::counted(slots, "slot"))]
    StillOwner {
        /// The node in the command.
        node: NodeId,
        /// The number of slots that it owns.
        slots: u32,
    },
    /// The CDR retention changed after the command was prepared.
    #[error("the CDR retention has changed from version {expected} to {current}: try again")]
    CdrRetention {
        /// The version in the command.
        expected: u64,
        /// The current version.
        current: u64,
    },
    /// A purge includes CDRs that a sink or consumer has not read.
    #[error("\"{name}\" has read CDRs only up to {position}, so later CDRs cannot be purged")]
    CdrHeld {
        /// The name of the sink or consumer.
        name: Name,
        /// The position of its cursor.
        position: CdrId,
    },
    /// Another client or leader has moved or claimed the cursor since the proposer read it.
    #[error("the cursor of \"{name}\" has been changed meanwhile, and is at CDR {position}")]
    CursorMoved {
        /// The name of the sink or consumer.
        name: Name,
        /// The position of its cursor.
        position: CdrId,
    },
    /// There is no such sink or consumer.
    #[error("\"{name}\" does not exist")]
    UnknownCursor {
        /// The name in the command.
        name: Name,
    },
    /// A consumer with this name exists.
    #[error("consumer \"{name}\" already exists")]
    CursorExists {
        /// The name in the command.
        name: Name,
    },
    /// Another purge was applied after this one was prepared.
    #[error("another purge has already removed the CDRs before {floor}")]
    CdrsPurged {
        /// The ID below which CDRs are purged.
        floor: CdrId,
    },
    /// The command does not match the current configuration version.
    #[error(
        "the configuration is at version {current}, which conflicts with this change for \
         version {proposed}: review the current configuration and try again"
    )]
    ConfigVersion {
        /// The version in the command.
        proposed: u64,
        /// The current version.
        current: u64,
    },
    /// The number table changed after the command was prepared.
    #[error("the number table was changed concurrently: try again")]
    NumbersChanged,
    /// Pages of the number table are missing, because their change was discarded as abandoned.
    #[error("the change to the numbers took too long and was discarded: try again")]
    NumbersNotStaged,
    /// A change to an API token was rejected.
    #[error(transparent)]
    Token(ApiTokenError),
    /// The rates of a deck are not fully staged, or have been dropped.
    #[error("the rates {0} are not stored: import the deck again")]
    UnknownRates(RatesId),
    /// The admission has the idempotency key of an earlier call.
    #[error("the idempotency key belongs to call {call}")]
    Duplicate {
        /// The call that the key has placed.
        call: CallId,
        /// Whether the key came with the same request.
        is_same_request: bool,
    },
    /// The rows or the document changed after the command was validated, or a committed import is not
    /// finished yet.
    #[error("the tenants or the configuration were changed concurrently: try again")]
    TenantsChanged,
    /// Chunks of an import are missing, because it was discarded as abandoned.
    #[error("the import of tenants took too long and was discarded: try again")]
    TenantsNotStaged,
    /// The configuration lacks a profile that rows name.
    #[error(
        "profile \"{profile}\" cannot be removed, because {tenants} tenants use it: first give \
         them another profile"
    )]
    ProfileInUse {
        profile: Name,
        /// The number of rows that name it.
        tenants: u64,
    },
    /// A row names a profile that the configuration lacks.
    #[error("profile \"{profile}\" of tenant \"{tenant}\" does not exist: first create it")]
    UnknownProfile { tenant: Name, profile: Name },
    /// The command would exceed a size limit.
    #[error("the limit of {limit} {what} would be exceeded")]
    OverLimit {
        /// What the limit counts, in the plural.
        what: String,
        /// The value of the limit.
        limit: u64,
    },
    /// Chunks of a prompt are missing, because its upload was discarded.
    #[error("the upload of the prompt was displaced by others, or took too long: try again")]
    PromptNotStaged,
    /// The tenant has no conference with this ID.
    #[error("the conference does not exist")]
    UnknownConference,
    #[error("the call is not a participant of the conference")]
    UnknownParticipant,
    /// The state of the conference does not allow the order.
    #[error("{reason}")]
    ConferenceConflict { reason: String },
    /// Chunks of an import are missing, because it was discarded as abandoned.
    #[error("the import of users took too long and was discarded: try again")]
    UsersNotStaged,
}
