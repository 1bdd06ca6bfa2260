//! The state that all console requests share.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::body::Bytes;
use tokio::sync::Mutex;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

pub(crate) struct WebConsole {
    pub(crate) shared: ResponseCache,
    /// Ends all streams when cancelled.
    pub(crate) stop: CancellationToken,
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
