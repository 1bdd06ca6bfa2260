//! Membership changes, made one at a time. Replacing a voter uses joint consensus.
//!
//! | module | purpose |
//! |---|---|
//! | `lead` | executes a change on the leader |
//! | `follow` | sends a change to the leader |
//!
//! A change that would lose the quorum is rejected before anything is written. A change
//! needs a live majority of both the old and the new voters. A node is drained before it is removed
//! or demoted.
//!
//! Invariants:
//! - Unless it is forced, no removal takes away the only known or possible copy of any CDRs.
//! - Only one change is in progress at a time.
//! - Node IDs come from the roster, which never reuses one (`raft/apply/src/members.rs`).

mod follow;
mod lead;

pub(crate) use lead::{CAUGHT_UP, admit, ready};
