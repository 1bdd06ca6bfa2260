//! The inputs and results that all command handlers share.

use std::sync::Arc;

use holdline_model::delivery::QueueId;
use holdline_model::media::Digit;
use holdline_model::{
    CallId, Epoch, Name, NodeId, Rejection, Reply, SlotId, State, TransferReason,
};

/// The position of a command in the Raft log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogPosition {
    /// The index of the log entry.
    pub index: u64,
    /// The position of the command within that entry.
    pub position: u32,
}

/// A state change that the local node must react to. Actions are produced in log order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// A slot has a new owner, or the same owner in a new epoch.
    SlotMoved {
        /// The slot that moved.
        slot: SlotId,
        /// The previous owner, or `None` when the cluster was formed.
        from: Option<NodeId>,
        /// The new owner.
        to: NodeId,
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
        /// When the copy reached the first node.
        arrived: holdline_model::Millis,
    },
    /// A call of the user with this [`holdline_model::Aor::digest`] changed, and a subscription
    /// watches that user.
    CallsChanged(u64),
    /// An outage was added to the [`holdline_model::ServiceHistory`], or extended.
    OutageRecorded,
    /// The spend limits of a tenant may no longer cover what its calls have reserved.
    ReservationsRevoked,
    /// The preferred owners of some slots changed.
    PreferredOwnersChanged,
    /// This version of the cluster configuration became active.
    ConfigChanged(u64),
    /// An entry has created, changed or removed rows.
    TenantsChanged {
        /// The revision after the entry, which is one above that of the previous such action.
        revision: u64,
        /// The tenants that the entry names.
        names: Arc<[Name]>,
    },
    /// An import of tenants has been committed, and the leader is to move it into the table.
    ImportCommitted,
    /// The rates of a deck are about to become active.
    RatesPinned,
    /// This queue has new pending records.
    /// More may follow within a short time without another action.
    DeliveryQueued(QueueId),
    /// A relayed call has changed or ended, or has new latched addresses or keys.
    MediaChanged(CallId),
    /// The relay has received no packet of this call for its timeout. The call's owner must end it.
    MediaTimedOut(CallId),
    /// A leg of this call has stopped sending audio. The call's owner asks its peer.
    Silence(CallId, holdline_model::media::Silence),
    /// The ring with this [`holdline_model::stream::EventRing::digest`] has a new event.
    EventRecorded(u8),
    /// The relay has received a digit that the call's owner must send by INFO.
    Digit {
        /// The call in which the digit arrived.
        call: CallId,
        /// The digit, and the leg that is to receive it.
        digit: Digit,
    },
    /// The media state of this call has a new audio event, which its owner may have to act on.
    AudioEvent(CallId),
    /// A conference that has started has changed or ended, so its mixer must read it again.
    ConferenceChanged(holdline_model::conference::ConferenceId),
    /// A replica check has started. The node must compute the digest of its state after this entry.
    DigestRequested {
        /// The digest covers the newest CDRs before this log index.
        history_end: u64,
    },
}

/// The reply to a command, or the reason why it had no effect.
pub(crate) type ApplyOutcome = Result<Reply, Rejection>;

/// Rejects a malformed command. For a limit that a user can exceed, use [`over_limit`].
pub(crate) fn out_of_bounds(what: &str) -> Rejection {
    Rejection::OutOfBounds { what: what.to_owned() }
}

/// Rejects a command if `count` exceeds the limit of `what`, which is a plural.
pub(crate) fn check_limit(count: usize, limit: usize, what: &str) -> Result<(), Rejection> {
    if count <= limit { Ok(()) } else { Err(over_limit(limit, what)) }
}

/// Rejects a command that would exceed the limit of `what`, which is a plural.
pub(crate) fn over_limit(limit: usize, what: &str) -> Rejection {
    Rejection::OverLimit { what: what.to_owned(), limit: limit as u64 }
}

/// Returns the rejection of a command unless its proposer's epoch is that of the slot.
pub(crate) fn fenced<S: State>(
    state: &S,
    slot: SlotId,
    proposed: Epoch,
) -> Result<Option<Rejection>, S::Error> {
    let Some(record) = state.slot(slot)? else { return Ok(Some(Rejection::UnknownSlot { slot })) };
    let current = record.epoch;
    let owner = record.owner;
    Ok((current != proposed).then_some(Rejection::StaleEpoch { slot, proposed, current, owner }))
}
