//! The outcomes of a proposal, and the channel that delivers them.

use std::time::Duration;

use holdline_codec::CodecError;
use holdline_model::Reply;
use tokio::sync::mpsc;

/// The destination of a proposal's outcome. Many proposals can share a channel and be distinguished
/// by their tokens.
#[derive(Clone, Debug)]
pub struct ReplyTo {
    /// Returned unchanged in [`DecidedProposal`].
    pub token: u64,
    /// The proposer's channel. Its capacity should cover all of the proposer's outstanding
    /// proposals, because a full channel blocks the writer and therefore other proposers.
    pub to: mpsc::Sender<DecidedProposal>,
}

/// The outcome of a proposal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DecidedProposal {
    /// The token from [`ReplyTo`].
    pub token: u64,
    /// The reply from apply, or the reason why the outcome is unknown.
    pub outcome: Result<Reply, UnknownOutcome>,
}

/// The outcome of a proposal is unknown: it may have taken effect, or may still do so. It is safe
/// to propose the command again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UnknownOutcome {
    /// No leader responded in time.
    #[error("no quorum committed the command within {after:?}; it may still take effect")]
    TimedOut { after: Duration },
    /// A retry was too old to be applied, and an earlier attempt has no known outcome.
    #[error("the command expired while it was being retried; it may have taken effect before")]
    Expired,
    /// The command was bound to a term, and this node no longer leads in that term.
    #[error(
        "this node is no longer the leader; the command takes effect only if it was replicated"
    )]
    Deposed,
    /// This node is stopping.
    #[error("the node is stopping; the command may still take effect")]
    Stopped,
}

/// A proposal was not accepted, and will never take effect.
#[derive(Debug, thiserror::Error)]
pub enum SubmitError {
    /// The proposal queue is full.
    #[error("the proposal queue is full ({limit}): the cluster is overloaded or has no quorum")]
    QueueFull { limit: usize },
    #[error("the command cannot be encoded")]
    Encode(#[from] CodecError),
    #[error("the node is stopping")]
    Stopped,
}

/// A proposal produced no reply.
#[derive(Debug, thiserror::Error)]
pub enum ProposeError {
    /// The proposal was not accepted.
    #[error(transparent)]
    Submit(#[from] SubmitError),
    /// The proposal was accepted, but its outcome is unknown.
    #[error(transparent)]
    Undecided(#[from] UnknownOutcome),
}
