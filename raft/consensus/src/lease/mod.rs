//! Leases and failure detection: which node may act as owner, and which is dead.
//!
//! A node acts as the owner of its slots only while it holds a [`Lease`]. It renews the lease
//! continually at the leader, which records each request ([`Contacts`]) and grants it as long as
//! the leader has a quorum. The leader's own lease derives from its latest quorum acknowledgement.
//!
//! # A lease expires before its holder is declared dead
//!
//! Suppose that a request is sent at `s`, received at `r`, and granted when the latest quorum
//! acknowledgement is for a message sent at `q`. The grant lasts `lease - (r - q)` from `s`, so it
//! expires before both `r + lease` and `q + lease`.
//! - The granting leader declares the node dead no earlier than `r + lease + margin`.
//! - A later leader, elected at `e`, declares it dead no earlier than `e + lease + margin`, using
//!   the longest lease duration of any earlier leader (`max_lease`). The electing majority shares a
//!   node with the acknowledging one, and that node acknowledged before it voted, so `q < e`. This
//!   holds regardless of when the old leader learns that it was deposed, and also after a
//!   leadership transfer.
//! - A leader's own lease expires at `q + lease`.
//!
//! These are lower bounds. A leader waits longer for a node that has been flapping, and does not
//! count the time in which it was itself stalled (`evidence`).
//!
//! # A lease ends with its process
//!
//! A lease exists only in the memory of the process that requested it. If the node's own host
//! states that the process of some incarnation has exited, that process acts no more, and the leader
//! need not wait. The statement may be late or replayed, though, and a later process of the same
//! node may hold a lease by then, even one from another leader.
//! - A process acts on no slot until it has applied its `NodeUp`. That entry records its
//!   incarnation, and increases the epoch of each slot that the node owns.
//! - The leader reads the epochs first, and then checks that the state still names the incarnation
//!   that has exited. The move expects those epochs.
//!
//! If the next `NodeUp` precedes the move in the log, the move therefore has no effect. Otherwise the
//! later process applies the move before it acts.
//!
//! A rejected or reset connection proves nothing, because a firewall can send both.
//!
//! # A returning node does not act for slots that it has lost
//!
//! Before the leader moves a dead node's slots, it fences the node, which gets no lease until the
//! move has an outcome. After that, and after every election, a node gets a lease only once it has
//! applied everything that the leader's log then held, including the moves. Planned moves fence a
//! live node in the same way. The same rules apply to the leader itself.
//!
//! A move is appended only by the leader that holds the fences. If that leader is deposed, the move
//! is either in its successor's log from the start, or it never takes effect.
//!
//! # Addresses outlast the lease during an election
//!
//! A node keeps its addresses until `s + lease` if a quorum of voters, probed at `s` or later, has
//! had no contact with a leader for half a lease (`reachability`).
//! - A leader that is elected after `s` declares no node dead before `s + lease + margin`. One that
//!   was elected just before is known to its voters within the margin.
//! - Any other leader has then had no request from a majority for half a lease. When that silence
//!   ends, it waits `lease + margin` again before it declares a node dead.
//!
//! Until the voters can confirm that, it suffices that they know no later term: the addresses are
//! then kept for an unshortened `lease` from the last granted request. A node that is cut off gets
//! neither confirmation, and releases its addresses within `lease` of that request.
//!
//! # A member that fell silent before the election
//!
//! Waiting from `e` would add a whole lease to every election, although the failed leader has long
//! been silent. Each voter therefore reports to the new leader when it last *supported* a member:
//! when it acknowledged any other leader, or responded to that member's probe (`support`). Let `t` be
//! a time after which a majority has given no support, and the new leader has not led an earlier term.
//! - That majority shares a node with every acknowledging quorum, so `q <= t`, and every earlier
//!   grant expires before `t + lease`. The reporters know the new term, and acknowledge no earlier one.
//! - It also shares a node with every quorum that confirms a hold, so `s <= t`. A reporter has a
//!   leader, and confirms no further hold.
//!
//! A member that has sent this leader no request is therefore dead at `t + lease + margin`. The rule
//! is not used during a joint membership change, or once this leader has changed the membership,
//! because a majority of all voters then proves nothing.
//!
//! A voter reports only members that have contacted it since it started. Moving the slots of any other
//! member early would be safe too, but needless if that member is only late to start. A missing
//! report can only lengthen the wait, to the usual `e + lease + margin`.
//!
//! # Other conditions
//!
//! A node with an [`Impairment`] gets no lease, and becomes [`Liveness::Stuck`] when its last one
//! expires. A lease also ends when the machine is paused (`clock`), and a node requests none until
//! it knows the cluster time (`time`).
//!
//! This module does not move slots. The node does that, based on [`Liveness`].

mod cell;
mod evidence;
mod exclusion;
mod failure_detector;
mod leader;
mod liveness;
mod loss_log;
mod renewal;
mod stalls;
mod support;

pub use cell::Lease;
pub(crate) use evidence::{Evidence, Exit};
pub(crate) use failure_detector::FailureDetector;
pub use failure_detector::{Contacts, NodeContact};
pub(crate) use leader::watch_nodes;
pub use liveness::{Contact, LeaseTimes, Liveness, LivenessProbe, ProbeOutcome, verdict};
pub(crate) use renewal::{grant, renew};
pub use stalls::Stalls;
pub(crate) use stalls::TICK;
