//! The contract of the admin API: its resources, and a typed client.
//!
//! Each resource is declared once, in a file of `resource`. Its views derive [`View`], whose marks
//! give their columns and the fields that a tenant sees. Its endpoints are listed in `endpoints!`,
//! from which come:
//!
//! - for a client, a function that builds a [`Request`], such as [`list_users()`]. [`Client`] sends
//!   it over HTTP, and the console passes it to the router in the same process;
//! - for the server, a trait with one method per endpoint, such as [`UserApi`], and its [`Route`]s;
//! - an [`Operation`], for the OpenAPI document and the plain lists of the CLI and the console.
//!
//! Times are RFC 3339 in UTC with milliseconds, a duration has its unit in its name, and absent
//! values are `null`.
//!
//! Invariant: this crate depends on neither Raft nor RocksDB (`.ci/purity`).

// The derived code names this crate as other crates do.
extern crate self as holdline_api;

mod alarm_kind;
pub mod as_text;
mod client;
pub mod console;
mod endpoint;
pub mod enums;
mod operation;
mod page;
pub mod parameter;
mod problem;
mod resource;
mod restrict;
mod rights;
mod route;
pub mod schema;
mod table;
#[cfg(test)]
mod tests;
pub mod time;

pub use alarm_kind::{AlarmKind, Concern};
pub use client::{Client, ClientError, Response, ResponseStream};
pub use endpoint::{Endpoint, Raw, Request, WIDE_CHANGE_TIMEOUT, encoded, may_affect_all_tenants};
pub use holdline_derive::{TenantQuery, View};
pub use holdline_model::access::{AccessRole, AuditKind};
pub use holdline_model::{
    Aor, CallId, CdrId, Cidr, Currency, InvalidAor, Millis, Money, Name, NodeAddress, NodeId,
    Price, counted, duration, plural,
};
pub use operation::{
    Authentication, Command, Consistency, ETAG, LOG_INDEX, Operation, Presentation, QueryParameter,
    RequestBody, ResponseHeader, Segment, SegmentForm, Status,
};
pub use page::{PageView, PagingQuery};
pub use problem::{KIND, MEDIA_TYPE, Problem, kind};
pub use resource::*;
pub use restrict::{
    Restrict, TenantFilter, TenantParameters, TenantQuery, TenantValues, TrunkField, keep_keys,
};
pub use rights::{AuditRule, Right, TenantScope};
pub use route::{Reply, Route, RouteRequest, parse_query};
pub use table::{Cell, Column, Grid, Table, ToCell, Tone, side_by_side};
