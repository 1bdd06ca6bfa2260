//! A running node: the composition root, and the message path between the sockets and the sans-IO
//! call engines.
//!
//! Call logic is in `node/call`, the replicated state machine in `raft/apply`, and SIP parsing in
//! `node/sip`.
//!
//! | module | purpose |
//! |---|---|
//! | `active_config` | the active cluster configuration |
//! | `admin_backend` | the backend of the admin API |
//! | `alarms` | raises alarms and sends notifications |
//! | `audit_trail` | spools and commits audit events |
//! | [`bootstrap`] | assembles a running node |
//! | [`clock`] | the process's clock |
//! | `controller` | the leader's tasks |
//! | `diagnostics` | host checks, support reports and test calls |
//! | [`node_runner`] | the interface between a process and its node |
//! | [`open_files`] | the open file limit |
//! | `protect` | per-source rate limits, bans, top talkers and overload control |
//! | `rate_cache` | rate tables in memory |
//! | `stats` | aggregates CDRs into call statistics |
//! | `switch` | connects the sockets to the call engines |
//! | `traces` | records call traces and sends them to collectors |
//! | [`trust`] | certificates and keys for connections between nodes |

mod active_config;
mod admin_backend;
mod alarms;
mod audit_trail;
pub mod bootstrap;
pub mod clock;
mod controller;
mod diagnostics;
pub mod node_runner;
pub mod open_files;
mod plan_context;
mod protect;
mod rate_cache;
mod stats;
mod switch;
mod traces;
pub mod trust;
