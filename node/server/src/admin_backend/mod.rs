//! What the admin API asks of a node: the traits of `node/admin`, answered by the running node.
//!
//! | file | what |
//! |---|---|
//! | `access_api` | tokens and the audit log |
//! | `alarm_api` | alarms and silences |
//! | `api` | the cluster as this node knows it; changes that the cluster agrees on |
//! | `api_protection` | the same for bans, heavy hitters and overload |
//! | `backup_api` | streams a backup |
//! | `cdr_api` | how call detail records are kept |
//! | `config_api` | the configuration that all nodes share |
//! | `consistency_api` | how fresh the answers are |
//! | `limits_api` | the limits, and what is left of them |
//! | `member_changes` | what became of changes of the members |
//! | `presence` | who is there, and whose messages do not arrive |
//! | `registrar_api` | users and their registrations |
//! | `trace_api` | traces, gathered from all nodes |
//! | `peer_service` | what only this node can do for an administrator, whichever node was asked |

mod access_api;
mod alarm_api;
pub(crate) mod api;
mod api_protection;
mod backup_api;
mod cdr_api;
mod config_api;
mod consistency_api;
mod deck_api;
mod limits_api;
pub(crate) mod member_changes;
pub(crate) mod peer_service;
mod presence;
mod registrar_api;
mod route_api;
mod stats_api;
mod trace_api;
