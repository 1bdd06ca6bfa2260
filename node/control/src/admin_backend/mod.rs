//! Implements the backend traits of `node/admin` for a running node.
//!
//! | module | contents |
//! |---|---|
//! | `access_api` | API tokens and the audit log |
//! | `alarm_api` | alarms and silences |
//! | `api` | cluster status, calls, members, trunks and listeners |
//! | `api_protection` | bans, top talkers and overload status |
//! | `backup_api` | backup streaming |
//! | `cdr_api` | CDR retention, export cursors and purging |
//! | `config_api` | the cluster configuration |
//! | `consistency_api` | linearizable reads |
//! | `deck_api` | rate decks |
//! | `diagnostics` | host checks, support reports and test calls |
//! | `health` | the health verdict |
//! | `key_api` | the cluster key |
//! | `limits_api` | limits and their current usage |
//! | `member_changes` | outcomes of recent membership changes |
//! | `presence` | node liveness and blocked ports |
//! | `registrar_api` | users and registrations |
//! | `route_api` | route tests and replay of recent calls |
//! | `stats_api` | call statistics |
//! | `trace_api` | call traces from all nodes |
//! | `validation` | checks a change on every node |

mod access_api;
mod alarm_api;
pub mod api;
mod api_protection;
mod backup_api;
mod cdr_api;
mod config_api;
mod consistency_api;
mod deck_api;
pub(crate) mod diagnostics;
pub(crate) mod health;
mod key_api;
mod limits_api;
pub mod member_changes;
mod presence;
mod registrar_api;
mod route_api;
mod stats_api;
mod trace_api;
mod validation;
