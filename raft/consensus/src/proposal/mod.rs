//! Proposals: from a command to its reply, whoever leads meanwhile.
//!
//! [`Proposals`] is a queue, and behind it a writer, which begins a write as soon as something waits; all that waits goes
//! into it. Writes overlap, up to `propose_writes`, so that a long round trip costs time, not throughput. From the third
//! on they keep an [`interval`], so under load an entry carries many commands.
//!
//! Commands that are in flight at the same time have no order: whoever needs one waits for the first
//! outcome before the second proposal. A call does, and so do the leader's duties.
//!
//! An outcome that is unknown (the leader died, or was deposed, or does not answer) is no outcome:
//! the write is sent again, to the new leader if there is one, until `propose_timeout`. That is
//! sound because apply answers a repeated command with its first reply.
//!
//! On the leader, the batches of other nodes pass the queue by (`from_peer`).

mod commit;
mod from_peer;
mod interval;
mod local;
mod queue;
mod reply;
mod to_leader;
mod writer;

pub(crate) use from_peer::answer;
pub(crate) use queue::Proposals;
pub use reply::{DecidedProposal, ProposeError, ReplyTo, SubmitError, UnknownOutcome};
