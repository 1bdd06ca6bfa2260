//! Controllers: tasks that propose commands while their node is the leader.
//!
//! | module | purpose |
//! |---|---|
//! | `leader` | forms the cluster, moves slots off dead nodes, sweeps tombstones |
//! | `deferred_moves` | defers planned moves while calls are being set up over connections |
//! | `rejected_moves` | reports slot moves that keep being rejected |
//! | `members` | promotes learners, rebalances slots, completes removals |
//! | `formats` | upgrades the cluster's format and records it in each data directory |
//! | `config` | rolls back a configuration that was not confirmed |
//! | `decks` | deletes unused rate tables |
//! | `cdrs` | purges expired CDRs, and indexes the local ones |

pub mod cdrs;
mod config;
mod decks;
mod deferred_moves;
pub mod formats;
pub mod leader;
mod members;
pub mod rejected_moves;
