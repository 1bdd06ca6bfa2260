//! `GET /v1/snapshot`: streams a consistent, unencrypted snapshot of the replicated state
//! (`holdline_storage::backup`). `holdline snapshot save` encrypts it.
//!
//! Backups must not disturb calls: only one runs at a time, its rate is limited, and disk reads run
//! off the threads that serve calls. A client that reads nothing for a minute is disconnected,
//! because an open snapshot keeps overwritten data from being reclaimed.

use std::sync::Arc;
use std::time::Duration;

use axum::Extension;
use axum::body::Body;
use axum::extract::State;
use axum::http::{Extensions, header};
use axum::response::{IntoResponse, Response};
use futures::stream;
use holdline_api as api;
use holdline_api::Problem;
use holdline_api::kind::Unavailable;
use tokio::sync::Semaphore;
use tokio::time::Instant;
use utoipa::ToSchema;

use crate::AdminOptions;
use crate::consistency::StaleRead;

/// Allows one backup at a time.
#[derive(Clone, Debug)]
pub(crate) struct Backups(Arc<Semaphore>);

impl Default for Backups {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(1)))
    }
}

/// A backup stream.
#[derive(ToSchema)]
#[schema(value_type = String, format = Binary)]
#[expect(dead_code, reason = "only used in the OpenAPI document")]
struct BackupBytes(Vec<u8>);

/// Stream an unencrypted backup of the replicated state, for `holdline snapshot save`
///
/// An aborted stream lacks the backup's footer and HTTP's final chunk. See
/// docs/how-to/backup-and-restore.md.
#[utoipa::path(
    get, path = api::back_up::PATH, operation_id = "backUp", tag = "cluster",
    responses(
        (status = 200, description = "The stream", body = BackupBytes,
            content_type = "application/octet-stream"),
    ),
)]
pub(crate) async fn back_up(
    State(options): State<AdminOptions>,
    Extension(backups): Extension<Backups>,
    extensions: Extensions,
) -> Result<Response, Problem> {
    let permit = Arc::clone(&backups.0).try_acquire_owned().map_err(|_| {
        holdline_metrics::admin_requests_rejected_total("backups").increment(1);
        Unavailable::problem(
            "a backup of this node is already running",
            "wait for it to finish, or try another node",
        )
    })?;
    let mut chunks = options.api.back_up(extensions.get::<StaleRead>().is_some()).await?;
    // Read the first chunk before sending the status, so that an immediate failure is reported as a
    // problem.
    let first = chunks.recv().await.unwrap_or_else(|| Ok(axum::body::Bytes::new()))?;
    tracing::info!(event = "backup.requested", "backup started");
    let rest =
        stream::unfold((chunks, permit, Instant::now()), |(mut chunks, permit, at)| async move {
            tokio::time::sleep_until(at).await;
            let chunk = chunks.recv().await?;
            let bytes = chunk.as_ref().map_or(0, |bytes| bytes.len() as u64);
            if let Err(error) = &chunk {
                // The 200 has been sent, so aborting the body is the only way to signal the error.
                tracing::warn!(event = "backup.interrupted", %error, "backup aborted");
            }
            holdline_metrics::backup_bytes_total().increment(bytes);
            let pause = Duration::from_micros(bytes.saturating_mul(1_000_000) / BYTES_PER_S);
            Some((chunk, (chunks, permit, Instant::now() + pause)))
        });
    let body = stream::StreamExt::chain(stream::iter([Ok(first)]), rest);
    let kind = [(header::CONTENT_TYPE, "application/octet-stream")];
    Ok((kind, Body::from_stream(body)).into_response())
}

/// The rate limit of a backup.
const BYTES_PER_S: u64 = 64 << 20;
