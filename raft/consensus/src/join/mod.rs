//! The join service: how a node without usable data enters a cluster, and how a removed node learns
//! of its removal.
//!
//! | module | purpose |
//! |---|---|
//! | `server` | the service, which runs on every member |
//! | `newcomer` | a new node requests an ID and membership |
//! | `bootstrap` | a node with an empty log enters a new cluster or rejoins its own |
//! | `elections` | a node that is catching up starts no election |
//! | `rollback` | a node with a log checks that its disk was not rolled back |
//! | `watch` | a member finds out why others are silent, or that it was removed |
//!
//! A node with an empty log neither votes nor accepts entries until it knows that this is safe. A
//! vote from a node that has forgotten its earlier votes or entries could undo a commit. It is safe
//! in two cases: the node was invited to a cluster that did not exist yet; or the leader of an
//! existing cluster has admitted it, after demoting it to a learner if it had participated before.
//!
//! Invariants:
//! - A node with an empty log participates in Raft only in one of these two cases.
//! - A node with a log participates only after it has passed rollback detection.
//! - A rejected join request changes nothing.

mod bootstrap;
mod elections;
mod newcomer;
mod rollback;
mod server;
mod watch;

pub(crate) use bootstrap::{Bootstrap, enter};
pub(crate) use elections::enable_elections;
pub use newcomer::{JoinError, Joined, Joining, join};
pub(crate) use rollback::{detect_rollback, report_sync_count};
pub(crate) use server::JoinService;
pub(crate) use watch::watch;
