//! The admin HTTP API: probes, metrics, and endpoints to read and change the cluster.
//!
//! The crate contains the router (`routes`), authentication (`auth`), the handlers (`handler`) and
//! an HTTP/1.1 server ([`AdminServer`]). The endpoints and their types are declared in `node/api`.
//! It holds no cluster state; all of that comes from the [`NodeApi`] of `node/control`.
//!
//! Invariants: every error is `application/problem+json` (RFC 9457) with a cause and a next step,
//! except in the Twilio-compatible API (`twilio`).
//! Only the probes, and optionally `/metrics`, are served without a token. Connections, requests
//! and bodies are bounded by [`AdminLimits`], and no token or tenant can use up a [`Pool`].

mod audience;
mod auth;
mod connection;
mod consistency;
mod document;
mod guard;
mod handler;
mod idempotency;
mod metered;
mod params;
mod pool;
mod request_span;
mod routes;
mod server;
pub mod token;
mod twilio;
mod version;
mod view;

pub use audience::Audience;
pub use auth::Caller;
pub use auth::browser::is_address_or_localhost;
pub use auth::session::{Person, Sessions};
pub use connection::{ChannelSecurity, ClientConnection};
pub use document::DOCUMENT;
pub use pool::{Pool, PoolPermit};
pub use routes::router;
pub use server::{AdminServer, AdminServerError};

use std::sync::Arc;
use std::time::Duration;

use holdline_config::AdminToken;
use holdline_control::NodeApi;

/// The dependencies and settings of the admin API.
///
/// Keep the types of these fields shallow: the compiler visits them thousands of times, to prove
/// that each handler's state is `Send` and `Sync`.
#[derive(Clone)]
pub struct AdminOptions {
    /// Access to the cluster.
    pub api: Arc<NodeApi>,
    /// The clients that the listener is for.
    pub audience: Audience,
    /// The `root` token, which has all permissions.
    pub token: AdminToken,
    /// Whether `/metrics` is served without a token.
    pub metrics_are_open: bool,
    /// Resource limits.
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
    /// The maximum number of connections. Half of them are a [`Pool`] for authenticated clients.
    /// [`holdline_transport::ConnectionQuota`] decides which of the others are evicted.
    pub connections: usize,
    /// The maximum number of concurrent requests, excluding probes.
    pub requests: usize,
    /// How many of these requests may read records or statistics at a time. Further ones wait.
    pub queries: usize,
    /// A request that takes longer gets 504.
    pub request_timeout: Duration,
    /// How long a client may take to send the request line and headers.
    pub head_timeout: Duration,
    /// The maximum body size. Larger requests get 413.
    pub body_bytes: usize,
    /// The maximum body size for the configuration and the limits. It fits more than a thousand
    /// classes.
    pub config_bytes: usize,
    /// The maximum number of concurrent CDR exports.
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
            export_bytes_per_s: 16 << 20,
        }
    }
}
