//! The backend of the admin API: the methods of [`NodeApi`], which the handlers of `node/admin` call.
//!
//! | module | contents |
//! |---|---|
//! | `access_api` | API tokens and the audit log |
//! | `alarm_api` | alarms and silences |
//! | `api` | cluster status, calls, members, trunks and listeners |
//! | `api_protection` | bans, top talkers and overload status |
//! | `backup_api` | backup streaming |
//! | `balance_api` | the balances and top-ups of tenants |
//! | `call_api` | places calls and gives them orders, through their owners |
//! | `call_lookup` | applications, and the addresses that their URLs may have |
//! | `cdr_api` | CDR retention and purging |
//! | `cdrs_reverse` | lists CDRs newest first |
//! | `config_api` | the cluster configuration |
//! | `deck_api` | rate decks |
//! | `diagnostics` | host checks, support reports and test calls |
//! | `event_api` | streams of events |
//! | `health` | the health verdict |
//! | `join_tokens` | join tokens, and their exchange for the cluster key |
//! | `limits_api` | limits and their current usage |
//! | `member_changes` | outcomes of recent membership changes |
//! | `number_api` | the number table |
//! | `pages` | queries for calls, and pages of results |
//! | `presence` | node liveness and blocked ports |
//! | `registrar_api` | users and registrations |
//! | `route_api` | route tests and replay of recent calls |
//! | `sink_api` | sinks and consumers of CDRs |
//! | `webhook_api` | the queues of webhooks and status callbacks, and their dead letters |
//! | `staging` | commits large changes in throttled chunks |
//! | `stats_api` | call statistics |
//! | `tenant_api` | tenants, suspensions and fraud counters |
//! | `trace_api` | call traces from all nodes |
//! | `validation` | checks a change on every node |

mod access_api;
mod alarm_api;
pub(crate) mod api;
mod api_protection;
mod backup_api;
mod balance_api;
mod call_api;
mod call_lookup;
mod cdr_api;
mod cdrs_reverse;
mod config_api;
mod deck_api;
pub(crate) mod diagnostics;
mod event_api;
pub(crate) mod health;
mod join_tokens;
mod limits_api;
pub(crate) mod member_changes;
mod number_api;
mod pages;
mod presence;
mod privacy_api;
mod registrar_api;
mod route_api;
pub(crate) mod sink_api;
mod staging;
mod stats_api;
mod tenant_api;
mod trace_api;
mod validation;
mod webhook_api;

pub use api::{NodeApi, NodeHandles};
pub use api_protection::ProtectionApi;
pub use balance_api::BalanceApi;
pub use call_lookup::ApplicationApi;
pub use cdr_api::CdrSearchApi;
pub use deck_api::{ActiveDeck, DeckApi, DeckUpload, ImportedRates};
pub use event_api::{EventBatch, EventReader, StreamStart};
pub use join_tokens::{KeyGrant, KeyRequest, is_join_token};
pub use number_api::NumberApi;
pub use pages::{CallFilter, CallQuery, Page};
pub use privacy_api::{PersonalData, PrivacyApi, PrivacyCursor};
pub use sink_api::CursorApi;
pub use stats_api::SummaryApi;
pub use tenant_api::TenantApi;
pub use webhook_api::WebhookApi;
