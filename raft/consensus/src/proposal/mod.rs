//! Proposals: the path from a command to its reply, across leader changes.
//!
//! [`Proposals`] is a queue in front of a writer. The writer starts a write as soon as a proposal
//! is queued, and puts all queued proposals into it. Up to `propose_writes` writes overlap, so a
//! long round trip costs latency but not throughput. From the third concurrent write on, writes are
//! spaced by an [`interval`], so under load one entry carries many commands.
//!
//! Commands that are in flight at the same time are unordered. A caller that needs an order must
//! wait for one outcome before it proposes the next command.
//!
//! If the outcome of a write is unknown (the leader died, was deposed or does not respond), the
//! write is retried until `propose_timeout`, at the new leader if there is one. This is safe
//! because apply returns the original reply for a duplicate command, and rejects a copy that
//! arrives too late to be recognized ([`horizon`]).
//!
//! On the leader, batches forwarded by followers bypass the queue (`from_peer`).

mod commit;
mod from_peer;
mod interval;
mod local;
mod queue;
mod reply;
mod to_leader;
mod writer;

pub(crate) use from_peer::write_forwarded;
pub(crate) use queue::{ProposalCount, Proposals};
pub use reply::{DecidedProposal, ProposeError, ReplyTo, SubmitError, UnknownOutcome};
