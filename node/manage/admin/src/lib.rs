//! The admin HTTP API: probes, metrics, and endpoints to read and change the cluster.
//!
//! The crate contains the router (`routes`), authentication (`auth`), the handlers (`resource`), the
//! one path that calls them (`dispatch`), the middleware of the console (`console`), and an HTTP/1.1
//! server ([`AdminServer`]). The endpoints and their types are declared in `node/platform/api`. It holds no
//! cluster state; all of that comes from the components in [`Control`], from which each handler and
//! each middleware takes its handles when the router is built.
//!
//! Invariants: every error is `application/problem+json` (RFC 9457) with a cause and a next step,
//! except in the Twilio-compatible API (`twilio`).
//! Only the probes, and optionally `/metrics`, are served without a token. Connections, requests
//! and bodies are bounded by [`AdminLimits`], and no token or tenant can use up a shared pool.

mod audience;
mod auth;
mod call_error;
mod config_change;
mod connection;
mod consistency;
mod console;
mod dispatch;
mod document;
mod file_import;
mod guard;
mod idempotency;
mod listing;
mod metered;
mod params;
mod pool;
mod request_span;
mod resource;
mod routes;
mod server;
pub mod token;
mod twilio;
mod version;
mod view;

pub use audience::Audience;
pub use auth::Caller;
pub use auth::session::{Person, Sessions};
pub use connection::ChannelSecurity;
pub use console::{ConsoleOptions, router_with_console};
pub use document::DOCUMENT;
pub use routes::router;
pub use server::{AdminServer, AdminServerError};

use std::sync::Arc;
use std::time::Duration;

use holdline_config::AdminToken;
use holdline_control::Control;

/// The dependencies and settings of the admin API.
#[derive(Clone)]
pub struct AdminOptions {
    /// The components from which the resources take their handles.
    pub control: Arc<Control>,
    /// The clients that the listener is for.
    pub audience: Audience,
    /// The `root` token, which has all permissions.
    pub token: AdminToken,
    /// Whether `/metrics` is served without a token.
    pub metrics_are_open: bool,
    pub limits: AdminLimits,
}

impl std::fmt::Debug for AdminOptions {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("AdminOptions")
            .field("token", &self.token)
            .field("limits", &self.limits)
            .finish_non_exhaustive()
    }
}

/// Resource limits of the admin API.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AdminLimits {
    /// The maximum number of connections. Half of them are a pool for authenticated clients.
    /// [`holdline_transport::ConnectionQuota`] decides which of the others are evicted.
    pub connections: usize,
    /// The maximum number of concurrent requests, excluding probes.
    pub requests: usize,
    /// How many of these requests may read records or statistics at a time. Further ones wait.
    pub queries: usize,
    /// A request that takes longer gets 504, unless it is an import or may affect all tenants.
    pub request_timeout: Duration,
    /// How long a client may take to send the request line and headers.
    pub head_timeout: Duration,
    /// The maximum body size. Larger requests get 413.
    pub body_bytes: usize,
    /// The maximum body size for the configuration and the limits. It fits more than a thousand
    /// classes.
    pub config_bytes: usize,
    /// The maximum number of concurrent CDR exports, and also of downloads of recordings.
    pub exports: usize,
    /// The rate limit of one export.
    pub export_bytes_per_s: u64,
}

impl Default for AdminLimits {
    fn default() -> Self {
        Self {
            connections: 512,
            requests: 128,
            queries: 16,
            request_timeout: Duration::from_secs(10),
            head_timeout: Duration::from_secs(10),
            body_bytes: 16 << 10,
            config_bytes: 2 << 20,
            exports: 32,
            export_bytes_per_s: 64 << 20,
        }
    }
}
