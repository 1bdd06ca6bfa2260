//! Snapshot transfer: the sender reads the file in chunks, and the receiver writes them to a file.
//!
//! The sender first requests the offset to start from. The receiver keeps the data of an
//! interrupted transfer and resumes from there if the same snapshot is sent again. It checks the
//! announced size against its limit and its free disk space before accepting any data, and verifies
//! every block of the file at the end.

use std::io;
use std::num::NonZeroU64;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::{self, Stream};
use holdline_model::NodeId;
use holdline_storage::SnapshotFile;
use tonic::Status;

use crate::clock;
use crate::network::peers::Peers;
use crate::store::Snapshots;
use crate::types::{Snapshot, SnapshotData, Vote};
use crate::wire::{Envelope, SnapshotFrame, SnapshotHead, SnapshotOffered};

/// Returns the offer that precedes the transfer of `snapshot`.
pub(super) fn offer(snapshot: &Snapshot) -> SnapshotOffered {
    let bytes = snapshot.snapshot.file.as_ref().map_or(0, SnapshotFile::bytes);
    SnapshotOffered { last: snapshot.meta.last_log_id, bytes }
}

/// Returns the frames of a snapshot, starting at byte `from`. If the file becomes unreadable, the
/// stream ends without [`SnapshotFrame::End`], and the receiver keeps what it has.
pub(super) fn frames(
    peers: &Peers,
    snapshots: &Snapshots,
    to: NodeId,
    vote: Vote,
    snapshot: Snapshot,
    from: u64,
) -> impl Stream<Item = SnapshotFrame> + Send + 'static {
    let Snapshot { meta, snapshot: SnapshotData { file } } = snapshot;
    let bytes = file.as_ref().map_or(0, SnapshotFile::bytes);
    let head = SnapshotHead { vote, meta, bytes, from };
    let head = SnapshotFrame::Head(peers.envelope(to, head));
    let tuning = peers.tuning();
    let chunk = tuning.snapshot_chunk_bytes.get();
    let rate = tuning.snapshot_bytes_per_s;
    stream::once(async { head }).chain(body(snapshots.clone(), file, from, chunk, rate))
}

fn body(
    snapshots: Snapshots,
    file: Option<SnapshotFile>,
    from: u64,
    chunk: usize,
    rate: NonZeroU64,
) -> impl Stream<Item = SnapshotFrame> + Send {
    let start = file.map(|file| (snapshots, file, from, clock::now()));
    stream::unfold(start, move |state| async move {
        let (snapshots, file, offset, due) = state?;
        tokio::time::sleep(due.saturating_duration_since(clock::now())).await;
        let read = {
            let file = file.clone();
            snapshots.blocking(move |_, _| file.read_chunk(offset, chunk)).await
        };
        match read {
            Ok(bytes) if bytes.is_empty() => Some((SnapshotFrame::End, None)),
            Ok(bytes) => {
                let length = u64::try_from(bytes.len()).unwrap_or(u64::MAX);
                let next = offset.saturating_add(length);
                let due = due.max(clock::now()) + transfer_time(length, rate);
                Some((SnapshotFrame::Chunk(bytes), Some((snapshots, file, next, due))))
            }
            Err(error) => {
                tracing::warn!(event = "snapshot.send_failed", %error, "aborted a snapshot transfer: the file cannot be read");
                None
            }
        }
    })
}

/// Returns how long it takes to transfer `bytes` at the given rate.
pub(crate) fn transfer_time(bytes: u64, per_second: NonZeroU64) -> Duration {
    let nanos = u128::from(bytes) * 1_000_000_000 / u128::from(per_second.get());
    Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
}

/// Returns the offset at which the transfer of an offered snapshot should start.
pub(crate) async fn wanted(
    snapshots: &Snapshots,
    offered: &SnapshotOffered,
) -> Result<u64, Status> {
    let from = snapshots.received_bytes(offered.last, offered.bytes).await;
    check_free_space(snapshots, offered.bytes.saturating_sub(from)).await?;
    Ok(from)
}

/// Fails if `bytes` exceeds the snapshot size limit or the free disk space.
async fn check_free_space(snapshots: &Snapshots, bytes: u64) -> Result<(), Status> {
    let checked = snapshots.blocking(move |store, _| store.check_free_space(bytes)).await;
    checked.map_err(|error| {
        tracing::error!(
            event = "snapshot.no_space", %error, bytes,
            "rejected a snapshot: free up disk space"
        );
        Status::resource_exhausted(format!("snapshot rejected: {error}"))
    })
}

/// Reads the first frame, which identifies the snapshot and its sender.
pub(crate) async fn head(
    frames: &mut (impl Stream<Item = Result<SnapshotFrame, Status>> + Unpin + Send),
) -> Result<Envelope<SnapshotHead>, Status> {
    match frames.next().await.transpose()? {
        Some(SnapshotFrame::Head(head)) => Ok(head),
        Some(SnapshotFrame::Chunk(_) | SnapshotFrame::End) | None => {
            Err(Status::invalid_argument("a snapshot must start with a header"))
        }
    }
}

/// Writes the remaining frames to a file and verifies it.
pub(crate) async fn file(
    frames: &mut (impl Stream<Item = Result<SnapshotFrame, Status>> + Unpin + Send),
    snapshots: &Snapshots,
    head: &SnapshotHead,
) -> Result<SnapshotFile, Status> {
    if let Some(file) = snapshots.received(head.meta.last_log_id, head.bytes) {
        return Ok(file);
    }
    check_free_space(snapshots, head.bytes.saturating_sub(head.from)).await?;
    let arriving = snapshots.receive(head.meta.last_log_id, head.bytes, head.from).await;
    let mut arriving = arriving.map_err(|error| disk(&error))?;
    loop {
        match frames.next().await.transpose()? {
            Some(SnapshotFrame::Chunk(bytes)) => {
                // The blocking task owns the data, which is therefore kept if this future is dropped.
                let written = snapshots.blocking(move |_, _| arriving.write(&bytes));
                arriving = written.await.map_err(|error| disk(&error))?;
            }
            Some(SnapshotFrame::End) => break,
            Some(SnapshotFrame::Head(_)) => {
                return Err(Status::invalid_argument("a snapshot must have only one header"));
            }
            None => return Err(Status::aborted("the snapshot transfer was interrupted")),
        }
    }
    let Some(receiving) = arriving.take() else { return Err(lost()) };
    let received = receiving.receiver.received();
    if received != head.bytes {
        let text =
            format!("received {received} bytes of a snapshot, but {} were announced", head.bytes);
        return Err(Status::data_loss(text));
    }
    snapshots.finish(head.meta.last_log_id, receiving).await.map_err(|error| disk(&error))
}

fn lost() -> Status {
    Status::internal("the partially received snapshot was lost")
}

fn disk(error: &io::Error) -> Status {
    tracing::warn!(event = "snapshot.receive_failed", %error, "failed to receive a snapshot");
    Status::internal(format!("failed to store the snapshot: {error}"))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use holdline_model::GroupId;
    use holdline_storage::{MemoryEngine, SnapshotStore, StateStore};
    use openraft::impls::leader_id_adv::LeaderId;
    use tempfile::TempDir;
    use tokio_util::sync::CancellationToken;
    use tokio_util::task::TaskTracker;

    use super::*;
    use crate::store::mark::to_bytes;
    use crate::types::{LogId, SnapshotMeta};

    const GROUP: GroupId = GroupId(0);
    const CHUNK: usize = 16;

    fn snapshots(directory: &TempDir) -> Snapshots {
        let store = SnapshotStore::open(directory.path()).unwrap();
        Snapshots::new(store, GROUP, TaskTracker::new())
    }

    /// Returns a snapshot file, and a function that builds its header for a given start offset.
    fn built(directory: &TempDir) -> (SnapshotFile, impl Fn(u64) -> SnapshotHead + use<>) {
        let store = SnapshotStore::open(directory.path()).unwrap();
        let state = StateStore::open(Arc::new(MemoryEngine::new()), GROUP, &store).unwrap();
        let last = LogId::new(LeaderId { term: 1, node_id: NodeId(1) }, 7);
        state.batch().commit(&to_bytes(&last).unwrap()).unwrap();
        let file = state.build_snapshot(&store).unwrap();
        let bytes = file.bytes();
        let head = move |from| SnapshotHead {
            vote: Vote::new_committed(1, NodeId(1)),
            meta: SnapshotMeta { last_log_id: Some(last), ..SnapshotMeta::default() },
            bytes,
            from,
        };
        (file, head)
    }

    fn sent(
        snapshots: &Snapshots,
        file: &SnapshotFile,
        from: u64,
    ) -> impl Stream<Item = Result<SnapshotFrame, Status>> + Send + use<> {
        let rate = NonZeroU64::MAX;
        body(snapshots.clone(), Some(file.clone()), from, CHUNK, rate).map(Ok)
    }

    #[tokio::test]
    async fn an_interrupted_transfer_resumes_where_it_stopped() {
        let there = TempDir::new().unwrap();
        let here = TempDir::new().unwrap();
        let (file, head) = built(&there);
        assert!(file.bytes() > 3 * CHUNK as u64, "{}", file.bytes());
        let sender = snapshots(&there);
        let receiver = snapshots(&here);
        let offered = SnapshotOffered { last: head(0).meta.last_log_id, bytes: file.bytes() };
        assert_eq!(wanted(&receiver, &offered).await.unwrap(), 0);
        let mut broken = Box::pin(sent(&sender, &file, 0).take(2));
        let error = self::file(&mut broken, &receiver, &head(0)).await.unwrap_err();
        assert_eq!(error.code(), tonic::Code::Aborted);
        let from = wanted(&receiver, &offered).await.unwrap();
        assert_eq!(from, 2 * CHUNK as u64);
        let other = SnapshotOffered { bytes: file.bytes() + 1, ..offered.clone() };
        assert_eq!(
            wanted(&receiver, &other).await.unwrap(),
            0,
            "a different snapshot starts from zero"
        );
        let mut rest = Box::pin(sent(&sender, &file, from));
        let received = self::file(&mut rest, &receiver, &head(from)).await.unwrap();
        assert_eq!(std::fs::read(received.path()).unwrap(), std::fs::read(file.path()).unwrap());
    }

    #[tokio::test]
    async fn a_snapshot_whose_response_was_lost_is_not_sent_or_stored_again() {
        let there = TempDir::new().unwrap();
        let here = TempDir::new().unwrap();
        let (file, head) = built(&there);
        let sender = snapshots(&there);
        let receiver = snapshots(&here);
        let offered = SnapshotOffered { last: head(0).meta.last_log_id, bytes: file.bytes() };
        for from in [0, file.bytes()] {
            assert_eq!(wanted(&receiver, &offered).await.unwrap(), from);
            let mut frames = Box::pin(sent(&sender, &file, from));
            let received = self::file(&mut frames, &receiver, &head(from)).await.unwrap();
            assert_eq!(received.records(), file.records());
            assert_eq!(std::fs::read_dir(here.path()).unwrap().count(), 1);
        }
    }

    /// The leader can offer the snapshot again before the receiver has noticed the interruption.
    #[tokio::test]
    async fn a_transfer_that_is_cancelled_during_a_write_resumes() {
        let there = TempDir::new().unwrap();
        let here = TempDir::new().unwrap();
        let (file, head) = built(&there);
        let receiver = snapshots(&here);
        let offered = SnapshotOffered { last: head(0).meta.last_log_id, bytes: file.bytes() };
        let cancel = CancellationToken::new();
        let chunk = SnapshotFrame::Chunk(file.read_chunk(0, CHUNK).unwrap());
        let mut frames =
            stream::iter([Ok(chunk)]).inspect(|_| cancel.cancel()).chain(stream::pending());
        let head = head(0);
        let mut transfer = Box::pin(self::file(&mut frames, &receiver, &head));
        assert!(cancel.run_until_cancelled(&mut transfer).await.is_none());
        let mut offer = Box::pin(wanted(&receiver, &offered));
        assert!(futures::poll!(&mut offer).is_pending());
        drop(transfer);
        assert_eq!(offer.await.unwrap(), CHUNK as u64);
    }

    #[tokio::test]
    async fn a_flipped_bit_is_detected_and_the_next_transfer_starts_from_zero() {
        let there = TempDir::new().unwrap();
        let here = TempDir::new().unwrap();
        let (file, head) = built(&there);
        let sender = snapshots(&there);
        let receiver = snapshots(&here);
        let mut nth = 0;
        let flipped = sent(&sender, &file, 0).map(move |frame| {
            nth += 1;
            frame.map(|frame| match frame {
                SnapshotFrame::Chunk(bytes) if nth == 2 => {
                    let mut bytes = bytes.to_vec();
                    bytes[5] ^= 1;
                    SnapshotFrame::Chunk(bytes.into())
                }
                frame => frame,
            })
        });
        let error = self::file(&mut Box::pin(flipped), &receiver, &head(0)).await.unwrap_err();
        assert!(error.message().contains("checksum mismatch"), "{error}");
        let offered = SnapshotOffered { last: head(0).meta.last_log_id, bytes: file.bytes() };
        assert_eq!(wanted(&receiver, &offered).await.unwrap(), 0);
    }

    #[tokio::test]
    async fn a_snapshot_larger_than_the_disk_is_rejected_before_the_transfer() {
        let here = TempDir::new().unwrap();
        let receiver = snapshots(&here);
        for bytes in [1 << 45, u64::MAX] {
            let error =
                wanted(&receiver, &SnapshotOffered { last: None, bytes }).await.unwrap_err();
            assert_eq!(error.code(), tonic::Code::ResourceExhausted, "{bytes}");
        }
        assert_eq!(std::fs::read_dir(here.path()).unwrap().count(), 0);
    }

    #[test]
    fn transfer_time_follows_the_rate_limit() {
        let rate = NonZeroU64::new(1_000_000).unwrap();
        assert_eq!(transfer_time(250_000, rate), Duration::from_millis(250));
    }
}
