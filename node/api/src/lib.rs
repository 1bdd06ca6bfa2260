//! The contract of the admin API: its endpoints, their types, and a typed client.
//!
//! Each endpoint is declared once, with its method, path, query, body, response and required role.
//! The server takes its paths and roles from the declaration. A client gets a function that builds a
//! [`Request`], such as [`list_calls()`], and reads the declared type from the response.
//! [`Client`] sends it over HTTP; the console passes it to the router in the same process.
//!
//! Times are RFC 3339 in UTC with milliseconds, a duration has its unit in its name, and absent
//! values are `null`.
//!
//! Invariant: this crate depends on neither Raft nor RocksDB (`.ci/purity`).

mod client;
mod endpoint;
pub mod enums;
mod page;
mod problem;
mod resource;
mod rights;
pub mod time;

pub use client::{Client, ClientError, Response, ResponseStream};
pub use endpoint::{Endpoint, Raw, Request, encoded};
pub use page::{PageView, PagingQuery};
pub use problem::{KIND, MEDIA_TYPE, Problem, kind};
pub use resource::*;
pub use rights::{AuditRule, Right, TenantScope};
