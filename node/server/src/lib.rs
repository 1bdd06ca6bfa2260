//! A running node: the composition root, and the way of a message between the sockets and the pure call engines.
//!
//! It decides nothing about calls (that is `node/call`), about the cluster's state (`raft/apply`) or about bytes
//! (`node/sip`).
//!
//! | module | what |
//! |---|---|
//! | `active_config` | the configuration by which the node acts |
//! | `admin_backend` | what the admin API asks of a node |
//! | `alarms` | finds what is wrong, and notifies |
//! | `controller` | what the leader has the cluster do |
//! | `stats` | aggregates CDRs into call statistics |
//! | `diagnostics` | the doctor's checks, reports for support, test calls |
//! | [`clock`] | the process's one clock |
//! | [`bootstrap`] | makes a running node of all the parts |
//! | [`node_runner`] | the seam between a process and the node in it |
//! | [`open_files`] | how many files the process may have open |
//! | `protect` | shield, bans, heavy hitters, overload control |
//! | `switch` | between the sockets and the pure call engines |
//! | `traces` | from what shards observe to the ring and the collectors |
//! | [`trust`] | certificates of nodes |

mod active_config;
mod admin_backend;
mod alarms;
mod audit_trail;
pub mod bootstrap;
pub mod clock;
mod controller;
mod diagnostics;
mod stats;
pub mod node_runner;
pub mod open_files;
mod protect;
mod rate_cache;
mod switch;
mod traces;
pub mod trust;
