//! The control plane of a node: everything that runs beside the message path.
//!
//! | module | purpose |
//! |---|---|
//! | [`active_config`] | loads and activates each version of the cluster configuration |
//! | `admin_backend` | [`NodeApi`], the backend of the admin API |
//! | [`alarms`] | raises alarms and sends notifications |
//! | `audit_trail` | spools and commits audit events |
//! | `drain` | moves the slots away before a shutdown |
//! | `error`, `problem` | the backend's errors, and the API problems that they become |
//! | `followers` | keeps the peer list, the load report and the revocation list current |
//! | [`health`] | evaluates status: readiness, alarm conditions and the health verdict |
//! | `initial_config` | commits the first cluster configuration |
//! | `key_rotation` | rotates the cluster key |
//! | `outbox`, `sinks`, `webhooks` | deliver alarms, CDRs and events to the outside |
//! | `plan` | checks a configuration change: rights, names and destructive effects |
//! | `queries`, `query_handlers` | the queries between nodes |
//! | `leader` | the leader's tasks |
//! | [`raft_timing`], `round_trips` | measure round-trip times and tune Raft's timeouts to them |
//! | [`reencrypt`], [`scrub`] | background passes over the store |
//! | `status` | the status of a node and of the cluster |
//! | `takeover_events` | reports the calls that this node has taken over |
//! | `start` | starts all of the above |

pub mod active_config;
mod admin_backend;
pub mod alarms;
mod audit_trail;
mod drain;
mod error;
mod followers;
pub mod health;
mod initial_config;
mod key_rotation;
mod leader;
mod outbox;
mod plan;
mod problem;
mod queries;
mod query_handlers;
pub mod raft_timing;
pub mod reencrypt;
mod round_trips;
pub mod scrub;
mod sinks;
mod start;
mod status;
mod suspended_calls;
mod takeover_events;
mod webhooks;

pub use admin_backend::{
    ActiveDeck, ApplicationApi, BalanceApi, CallFilter, CallQuery, CdrSearchApi, CursorApi,
    DeckApi, DeckUpload, ImportedRates, KeyGrant, KeyRequest, NodeApi, NodeHandles, NumberApi,
    Page, PersonalData, PrivacyApi, PrivacyCursor, ProtectionApi, SummaryApi, TenantApi,
    WebhookApi, is_join_token,
};
pub use admin_backend::{EventBatch, EventReader, StreamStart};
pub use drain::{CallsAtAddress, StayingLeg, drain};
pub use error::ClusterApiError;
pub use holdline_routing::numbers::{
    HEADER as NUMBER_FILE_HEADER, MAX_FILE_BYTES as MAX_NUMBER_FILE_BYTES, NumberChange,
};
// These appear in the methods of `NodeApi`, whose callers need no other part of their crates.
pub use holdline_raft::{ChangedMembership, MemberChange, Tolerance};
pub use holdline_storage::{CdrQuery, ScanOrder};
pub use plan::{ConfigChange, ConfigOutcome};
pub use queries::{Checkup, TestCallOrder};
pub use start::{ControlParts, start};
pub use status::{ClusterStatus, LocalStatus, MemberStatus, NodeCertificate, TrunkStatus};
