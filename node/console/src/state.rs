//! The settings and the state that all console requests share.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::Router;
use axum::body::Bytes;
use holdline_config::{OidcConfig, SecureUrl};
use holdline_control::NodeApi;
use tokio::sync::Mutex;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::budget::ConsoleBudget;

/// The dependencies and settings of the console.
pub struct ConsoleOptions {
    /// Direct access to the cluster, for the clock, the members' addresses and sessions.
    pub cluster: Arc<NodeApi>,
    /// The URLs at which browsers reach the nodes. If empty, the members' admin addresses are used.
    pub urls: Vec<SecureUrl>,
    /// The identity provider for single sign-on, if any.
    pub oidc: Option<OidcConfig>,
    /// Ends all streams when cancelled, so that browsers reconnect to another node.
    pub stop: CancellationToken,
}

impl std::fmt::Debug for ConsoleOptions {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ConsoleOptions").field("urls", &self.urls).finish_non_exhaustive()
    }
}

/// The state shared by all console requests.
pub(crate) struct WebConsole {
    pub(crate) api: Router,
    pub(crate) options: ConsoleOptions,
    pub(crate) budget: ConsoleBudget,
    pub(crate) shared: ResponseCache,
}

/// Caches responses of expensive endpoints by role, tenant and URI. The inner lock is held during
/// a request, so that concurrent misses share it.
#[derive(Default)]
pub(crate) struct ResponseCache(Mutex<BTreeMap<String, CachedResponse>>);

type CachedResponse = Arc<Mutex<Option<(Instant, Bytes)>>>;

impl ResponseCache {
    pub(crate) async fn forget(&self) {
        self.0.lock().await.clear();
    }

    pub(crate) async fn of(&self, key: String) -> CachedResponse {
        let mut all = self.0.lock().await;
        if all.len() >= MAX_CACHED_RESPONSES {
            all.clear();
        }
        Arc::clone(all.entry(key).or_default())
    }
}

const MAX_CACHED_RESPONSES: usize = 64;
