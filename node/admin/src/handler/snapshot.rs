//! `GET /v1/snapshot`: streams a consistent, unencrypted snapshot of the replicated state
//! (`holdline_storage::backup`). `holdline snapshot save` encrypts it.
//!
//! Backups must not disturb calls: only one runs at a time, its rate is limited, and disk reads run
//! off the threads that serve calls. A client that reads nothing for a minute is disconnected,
//! because an open snapshot keeps overwritten data from being reclaimed.

use std::time::Duration;

use axum::Extension;
use axum::body::Body;
use axum::extract::State;
use axum::http::{Extensions, header};
use axum::response::{IntoResponse, Response};
use futures::stream;
use holdline_api as api;
use holdline_api::Problem;
use tokio::time::Instant;
use utoipa::ToSchema;

use crate::consistency::StaleRead;
use crate::pool::Pools;
use crate::{AdminOptions, Caller};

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
    caller: Caller,
    Extension(pools): Extension<Pools>,
    extensions: Extensions,
) -> Result<Response, Problem> {
    let permit = pools.backups.take(&caller.holder())?;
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
            let pause = Duration::from_micros(bytes.saturating_mul(1_000_000) / BYTES_PER_S);
            Some((chunk, (chunks, permit, Instant::now() + pause)))
        });
    let body = stream::StreamExt::chain(stream::iter([Ok(first)]), rest);
    let kind = [(header::CONTENT_TYPE, "application/octet-stream")];
    Ok((kind, Body::from_stream(body)).into_response())
}

/// The rate limit of a backup.
const BYTES_PER_S: u64 = 64 << 20;
