//! Proposals: the path from a command to its reply, across leader changes.
//!
//! [`Proposals`] is a queue in front of a writer. An idle writer starts a write at once. Proposals
//! that arrive during a write share the next one (group commit), so batches grow with the load. If
//! commits are slow, up to 64 writes overlap a few milliseconds apart, so a long round
//! trip costs latency but not throughput.
//!
//! Commands that are in flight at the same time are unordered. A caller that needs an order must
//! wait for one outcome before it proposes the next command.
//!
//! If the outcome of a write is unknown (the leader died, was deposed or does not respond), the
//! write is retried until `propose_timeout`, at the new leader if there is one. This is safe
//! because apply returns the original reply for a duplicate command, and rejects a copy that
//! arrives too late to be recognized ([`horizon`]).
//!
//! A decision that rests on one leader's leases and fences is bound to that leader's term, and is
//! never retried at another leader.
//!
//! On the leader, batches forwarded by followers bypass the queue (`from_peer`). With three voters, a
//! follower need not wait for the leader to commit the commands of its calls (`early`).

mod commit;
mod early;
mod from_peer;
mod local;
mod queue;
mod reply;
mod to_leader;
mod writer;

pub(crate) use early::EarlyCommits;
pub(crate) use from_peer::write_forwarded;
pub(crate) use queue::{ProposalCount, Proposals};
pub use reply::{DecidedProposal, ProposeError, ReplyTo, SubmitError, UnknownOutcome};
