//! The control plane of a node: the leader's tasks, health, and the activation of the configuration.
//!
//! [`start()`] creates the components and returns them in a [`Control`]. Each has one job, and holds
//! only the handles that it uses. What only the admin API needs is in `node/manage/admin`, and delivery to
//! the outside is in `node/records/delivery`.
//!
//! | component | purpose |
//! |---|---|
//! | [`AccessStore`] | API tokens and idempotency keys |
//! | [`AuditTrail`] | spools and commits audit events |
//! | [`Calls`] | places calls and gives them orders, through their owners |
//! | [`CdrPurger`] | purges CDRs, and frees their disk space |
//! | [`ClusterMonitor`], [`NodeMonitor`], [`Listeners`] | read the status of the cluster and of this node |
//! | [`Configuration`] | plans, validates and commits configuration changes |
//! | [`Decks`] | imports and stages rate decks |
//! | [`Diagnostics`] | host checks, support reports and test calls |
//! | [`HealthMonitor`] | collects the nodes' reports, and serves the health verdict |
//! | [`JoinTokens`] | issues join tokens, and exchanges them for the cluster key |
//! | [`KeyRotation`] | rotates the cluster key |
//! | [`LoadHistory`] | keeps the recent load of all nodes |
//! | [`Membership`] | founds the cluster, and changes and drains its members |
//! | [`Peers`] | sends queries to several nodes |
//! | [`Tenants`] | plans and commits changes to the rows of tenants |
//! | [`Trunks`] | enables and disables trunks |
//!
//! | other module | purpose |
//! |---|---|
//! | [`active_config`] | loads and activates each version of the cluster configuration |
//! | `bans` | commits the manual bans that were made without a quorum |
//! | `contested_addresses` | records who keeps an address that the host names of several tenants have |
//! | `drain` | moves the slots away before a shutdown |
//! | `error`, `problem` | the components' errors, and the API problems that they become |
//! | `followers` | keeps the peer list, the load report and the revocation list current |
//! | `formats` | finds the formats that the members support, and records the active one |
//! | [`health`] | status, readiness, the health verdict and alarms |
//! | `initial_config` | commits the first cluster configuration |
//! | `leader` | the leader's tasks |
//! | `plan` | checks a configuration change: rights, names and destructive effects |
//! | `queries`, `query_handlers` | the queries between nodes |
//! | [`raft_timing`], `round_trips` | measure round-trip times and tune Raft's timeouts to them |
//! | [`reencrypt`], [`scrub`] | background passes over the store |
//! | [`staging`] | commits large changes in throttled chunks |
//! | `takeover_events` | reports the calls that this node has taken over |

mod access;
pub mod active_config;
mod audit_trail;
mod bans;
mod calls;
mod cdr_purge;
mod components;
mod configuration;
mod contested_addresses;
mod decks;
mod diagnostics;
mod drain;
mod error;
mod followers;
mod formats;
pub mod health;
mod initial_config;
mod join_tokens;
mod key_rotation;
mod leader;
mod membership;
mod peers;
mod plan;
mod problem;
mod queries;
mod query_handlers;
pub mod raft_timing;
mod recording_copies;
pub mod reencrypt;
mod round_trips;
pub mod scrub;
mod services;
pub mod staging;
mod start;
mod takeover_events;
mod tenants;
mod trunks;
pub mod user_imports;

pub use access::AccessStore;
pub use audit_trail::AuditTrail;
pub use calls::Calls;
pub use cdr_purge::{CdrPurger, PurgeBy};
pub use components::Control;
pub use configuration::Configuration;
pub use decks::{ActiveDeck, ActiveDecks, DeckUpload, Decks, ImportedRates};
pub use diagnostics::Diagnostics;
pub use drain::{CallsAtAddress, drain};
pub use error::ClusterApiError;
pub use health::monitor::{ClusterMonitor, Listeners, LoadHistory, NodeMonitor, TrunkMonitor};
pub use health::service::HealthMonitor;
pub use health::status::{
    ClusterStatus, ListenerStatus, LocalStatus, MemberStatus, NodeCertificate, TrunkStatus,
};
pub use join_tokens::{JoinTokens, KeyGrant, KeyRequest, is_join_token};
pub use key_rotation::KeyRotation;
pub use membership::Membership;
pub use peers::Peers;
pub use plan::{ConfigChange, ConfigOutcome};
pub use queries::{Checkup, DiagnosticsError, TestCallOrder};
pub use services::Services;
pub use start::{ControlParts, start, start_alarms};
pub use tenants::{NewRows, TenantChange, Tenants};
pub use trunks::Trunks;
