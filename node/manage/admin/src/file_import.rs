//! Receives the large files that a client imports: rate decks, numbers, users and tenants.
//!
//! Invariant: a listener holds only one such file in memory at a time.

use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, HttpBody as _};
use futures::StreamExt as _;
use holdline_api::Problem;
use holdline_api::kind::BadRequest;
use holdline_runtime::{Progress, ReplicaError};
use tokio::sync::{Mutex, MutexGuard};

use crate::guard;

/// The lowest average rate at which a file must arrive.
const MIN_BYTES_PER_S: usize = 64 << 10;

/// The highest rate at which a file is read. Calls share the threads that read it.
const MAX_BYTES_PER_S: f64 = (32 << 20) as f64;

/// Lets imports run one at a time. Clones share the queue.
#[derive(Clone, Debug)]
pub(crate) struct FileImports {
    turn: Arc<Mutex<()>>,
    /// The longest pause between two parts of a file.
    idle_timeout: Duration,
    progress: Progress,
}

/// The turn of one import, whose progress is shown until it is dropped.
pub(crate) struct Turn<'a> {
    progress: &'a Progress,
    _guard: MutexGuard<'a, ()>,
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        self.progress.end();
    }
}

impl FileImports {
    pub(crate) fn new(idle_timeout: Duration, progress: Progress) -> Self {
        Self { turn: Arc::default(), idle_timeout, progress }
    }

    /// Waits for earlier imports to end.
    pub(crate) async fn turn(&self) -> Turn<'_> {
        let turn = Turn { _guard: self.turn.lock().await, progress: &self.progress };
        self.progress.begin();
        turn
    }

    /// Waits for earlier imports to end, and then reads a file of at most `limit` bytes. The next
    /// import waits until the guard is dropped.
    pub(crate) async fn receive(
        &self,
        body: Body,
        limit: usize,
    ) -> Result<(Turn<'_>, Vec<u8>), Problem> {
        let turn = self.turn().await;
        let file = read(body, self.idle_timeout, limit, &self.progress).await?;
        self.progress.set("checking the file", 0, 0);
        Ok((turn, file))
    }
}

/// Reads the body into a single buffer, so that the file is never in memory twice.
async fn read(
    body: Body,
    idle_timeout: Duration,
    limit: usize,
    progress: &Progress,
) -> Result<Vec<u8>, Problem> {
    let announced = usize::try_from(body.size_hint().lower()).unwrap_or(0);
    let mut file = Vec::with_capacity(announced.min(limit));
    let mut data = body.into_data_stream();
    let began = tokio::time::Instant::now();
    loop {
        progress.set("receiving the file", file.len(), announced);
        let due = began + Duration::from_secs_f64(file.len() as f64 / MAX_BYTES_PER_S);
        tokio::time::sleep_until(due).await;
        // Other imports wait for this one, so a client must not be able to trickle its file.
        let earned = Duration::from_secs((file.len() / MIN_BYTES_PER_S) as u64);
        let timeout = (idle_timeout + earned).saturating_sub(began.elapsed()).min(idle_timeout);
        match tokio::time::timeout(timeout, data.next()).await {
            Ok(None) => return Ok(file),
            Ok(Some(Ok(part))) if file.len() + part.len() <= limit => {
                // The copy faults in new pages. In a virtual machine that takes milliseconds per
                // part, for which every commit on this worker thread would wait.
                let appended = tokio::task::spawn_blocking(move || {
                    file.extend_from_slice(&part);
                    file
                });
                file = appended.await.map_err(|_| ReplicaError::Stopping)?;
            }
            Ok(Some(Ok(_))) => return Err(guard::too_large(limit)),
            Err(_) => return Err(guard::body_timeout()),
            Ok(Some(Err(_))) => {
                return Err(BadRequest::problem(
                    "the upload was interrupted",
                    "send the complete file again",
                ));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(60);

    #[test]
    fn an_upload_is_copied_outside_the_async_threads() {
        // This runtime starts a thread only for blocking work.
        let has_thread = Arc::new(AtomicBool::new(false));
        let started = Arc::clone(&has_thread);
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .on_thread_start(move || started.store(true, Ordering::SeqCst))
            .build()
            .unwrap();
        let file = runtime
            .block_on(read(Body::from("49,0.01"), TIMEOUT, 7, &Progress::default()))
            .unwrap();
        assert_eq!(file, b"49,0.01");
        assert!(has_thread.load(Ordering::SeqCst));
    }

    #[tokio::test]
    async fn an_upload_is_read_at_a_limited_rate() {
        let size: usize = 4 << 20;
        let body = Body::from(vec![0_u8; size]);
        let began = tokio::time::Instant::now();
        assert_eq!(read(body, TIMEOUT, size, &Progress::default()).await.unwrap().len(), size);
        assert!(began.elapsed() >= Duration::from_secs_f64(size as f64 / MAX_BYTES_PER_S));
    }
}
