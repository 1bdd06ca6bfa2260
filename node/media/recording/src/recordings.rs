//! Writes segments to the configured store, and reads and deletes them wherever they are.
//!
//! Invariant: a segment that is missing or damaged is an error, never silence.

pub(crate) mod copies;

use std::fmt;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::future::try_join_all;
use futures::stream::{self, BoxStream, StreamExt as _};
use holdline_cluster::forward::{Forwarder, Query};
use holdline_config::{BucketConfig, Config, SecretCipher, SharedConfig};
use holdline_http::{Bucket, Connections};
use holdline_model::audio::Recognition;
use holdline_model::recording::{Manifest, Place, RecordingId, Run, SEGMENT_MS};
use holdline_model::{Millis, NodeId};
use holdline_raft::offload;
use holdline_transport::read_authorities;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, Semaphore};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::task::TaskTracker;
use tracing::{error, info, warn};

use self::copies::LiveNode;
use crate::directory::Directory;
use crate::segment::SegmentName;
use crate::tape::{SILENCE, Segment};
use crate::transcription;
use crate::wav::{self, HEADER_BYTES, Part, wav_length};

/// What [`Recordings`] is built on.
pub struct RecordingsParts {
    pub config: Arc<Config>,
    /// Returns the active cluster configuration.
    pub shared: Box<dyn Fn() -> Arc<SharedConfig> + Send + Sync>,
    /// See [`Recordings::live_nodes`].
    pub live: Box<dyn Fn() -> Vec<LiveNode> + Send + Sync>,
    pub directory: Arc<dyn Directory>,
    pub forwarder: Forwarder,
    pub tasks: TaskTracker,
}

/// A node's access to the audio of all recordings. Clones are cheap.
#[derive(Clone, Debug)]
pub struct Recordings(pub(crate) Arc<Shared>);

#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) parts: RecordingsParts,
    cipher: SecretCipher,
    /// The client of the bucket, and the configuration from which it was built.
    bucket: Mutex<Option<(BucketConfig, Arc<Bucket>)>>,
    /// These are separate, so that downloads cannot delay a recording.
    pub(crate) disk_writes: Arc<Semaphore>,
    pub(crate) disk_reads: Arc<Semaphore>,
    reads: Semaphore,
    speech: Connections,
    /// Notified when a request to the speech-to-text service has failed.
    speech_failed: Notify,
    is_speech_failing: AtomicBool,
    outage: Mutex<Option<Outage>>,
    /// Since when the store has been behind the writer.
    behind_since: Mutex<Option<Instant>>,
}

/// The writes that have failed since the last one succeeded.
#[derive(Debug)]
struct Outage {
    since: Instant,
    cause: String,
    /// Whether they have gone on failing for [`OUTAGE_AFTER`].
    is_confirmed: bool,
}

/// Why a recording cannot be read. A tenant may see it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    #[error(
        "part of the recording is stored only on node {0}, which is down or cannot read it: try \
         again when that node is back"
    )]
    Node(NodeId),
    #[error("the store of the recording is unavailable: try again later")]
    Bucket,
    #[error("the audio from second {0} of one of the recording's runs is missing from the store")]
    Missing(u64),
    #[error("the audio from second {0} of one of the recording's runs is damaged")]
    Damaged(u64),
    #[error("the recording was encrypted with another cluster's key")]
    Key,
    #[error("the recording is too long: its file has more than {} MiB", .0 >> 20)]
    TooLong(u64),
}

impl ReadError {
    /// Returns whether a later attempt may succeed.
    #[must_use]
    pub const fn is_temporary(&self) -> bool {
        matches!(self, Self::Node(_) | Self::Bucket)
    }
}

/// Returns a segment from the node's directory, still encrypted. It is empty if it is missing.
#[derive(Serialize, Deserialize)]
pub(crate) struct ReadSegment(pub(crate) SegmentName);

impl Query for ReadSegment {
    const NAME: &'static str = "ReadSegment";
    type Response = Vec<u8>;

    fn encode(response: &Vec<u8>) -> io::Result<Vec<u8>> {
        Ok(response.clone())
    }

    fn decode(bytes: &[u8]) -> Option<Vec<u8>> {
        Some(bytes.to_vec())
    }
}

/// Removes a recording from the node's directory.
#[derive(Serialize, Deserialize)]
struct DeleteSegments(RecordingId);

impl Query for DeleteSegments {
    const NAME: &'static str = "DeleteSegments";
    type Response = ();
}

impl fmt::Debug for RecordingsParts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RecordingsParts")
            .field("directory", &self.directory)
            .finish_non_exhaustive()
    }
}

impl Recordings {
    /// Also serves the node's directory to the other nodes, for as long as a clone exists.
    #[must_use]
    pub fn new(parts: RecordingsParts) -> Self {
        let shared = Arc::new(Shared {
            cipher: SecretCipher::new(&parts.config.cluster.key),
            parts,
            bucket: Mutex::default(),
            disk_writes: Arc::new(Semaphore::new(MAX_DISK_THREADS)),
            disk_reads: Arc::new(Semaphore::new(MAX_DISK_THREADS)),
            reads: Semaphore::new(MAX_READS),
            speech: Connections::default(),
            speech_failed: Notify::new(),
            is_speech_failing: AtomicBool::new(false),
            outage: Mutex::default(),
            behind_since: Mutex::default(),
        });
        let forwarder = &shared.parts.forwarder;
        forwarder.serve(&shared, |shared, _, ReadSegment(name)| async move {
            let read = shared.on_disk(&shared.disk_reads, move |directory| directory.get(&name));
            read.await.map(Option::unwrap_or_default)
        });
        forwarder.serve(&shared, |shared, _, DeleteSegments(id)| async move {
            shared.on_disk(&shared.disk_reads, move |directory| directory.delete(id)).await
        });
        copies::serve(&shared);
        Self(shared)
    }

    /// Returns where this node stores new segments.
    #[must_use]
    pub fn place(&self) -> Place {
        match self.0.bucket_config() {
            Some(_) => Place::S3,
            None => Place::Directory(self.0.parts.config.node.id),
        }
    }

    /// Returns an empty run at [`Self::place`], with a new key.
    ///
    /// # Errors
    /// Fails if the operating system provides no random numbers.
    pub fn new_run(&self, recording: RecordingId, from: Millis) -> Result<Run, String> {
        let id = getrandom::u64().map_err(|error| error.to_string())?;
        let mut key = [0; 32];
        getrandom::fill(&mut key).map_err(|error| error.to_string())?;
        let key = self.0.cipher.encrypt_recording_key(recording, id, &key).into();
        Ok(Run { id, place: self.place(), key, from, length_ms: 0 })
    }

    /// Stores the segment that follows a run of this node. After a failure, that run may be continued
    /// only with the same segment. Returns whether it was stored.
    ///
    /// The node `mirror` gets a copy. The committed manifest must name it.
    pub async fn append(
        &self,
        recording: RecordingId,
        run: &Run,
        segment: &Segment,
        mirror: Option<NodeId>,
    ) -> bool {
        let Some(key) = self.0.cipher.decrypt_recording_key(recording, run.id, &run.key) else {
            return false;
        };
        let index = run.length_ms / SEGMENT_MS;
        let name = SegmentName {
            recording: Some(recording),
            run: run.id,
            index,
            is_dual: segment.is_dual,
        };
        let is_stored = self.put(&run.place, name, name.encrypt(key, &segment.mulaw)).await;
        if let (Some(to), Place::Directory(_), true) = (mirror, &run.place, is_stored) {
            self.mirror(to, name).await;
        }
        is_stored
    }

    /// Writes a few bytes to the store, which updates [`Self::failure`].
    pub async fn probe(&self) {
        let run = self.0.parts.config.node.id.0;
        let name = SegmentName { recording: None, run, index: 0, is_dual: false };
        if !self.put(&self.place(), name, b"probe".to_vec()).await {
            // The file with the CAs may have been replaced.
            *self.0.bucket.lock() = None;
        }
    }

    /// Returns whether the last write has failed.
    #[must_use]
    pub fn is_suspect(&self) -> bool {
        self.0.outage.lock().is_some()
    }

    /// Returns why this node cannot store recordings, if that has lasted for a while.
    #[must_use]
    pub fn failure(&self) -> Option<String> {
        let is_slow = self.0.behind_since.lock().is_some_and(|since| since.elapsed() >= SLOW_AFTER);
        let outage = self.0.outage.lock();
        let confirmed = outage.as_ref().filter(|outage| outage.is_confirmed);
        let cause = confirmed.map(|outage| outage.cause.clone());
        cause.or_else(|| is_slow.then(|| "time: the store is too slow".to_owned()))
    }

    /// Records whether audio is piling up for the store, which may happen although each write succeeds.
    pub fn set_behind(&self, is_behind: bool) {
        let mut since = self.0.behind_since.lock();
        *since = is_behind.then(|| since.unwrap_or_else(Instant::now));
    }

    /// Returns a range of the bytes of a recording's WAV file, which has [`wav_length`] bytes. The first
    /// item fails unless every store that the range needs responds.
    pub fn wav(
        &self,
        manifest: &Manifest,
        range: Range<u64>,
    ) -> BoxStream<'static, Result<Bytes, ReadError>> {
        let channels = manifest.recording.settings.channels.count();
        let header = Bytes::from(wav::header(channels, wav_length(manifest) - HEADER_BYTES));
        let end = range.end.min(HEADER_BYTES);
        let header = header.slice(range.start.min(end) as usize..end as usize);
        let pcm = range.start.saturating_sub(HEADER_BYTES)..range.end.saturating_sub(HEADER_BYTES);
        let parts = wav::parts(&manifest.timeline(), channels, pcm).into_iter();
        let reader = Reader {
            shared: Arc::clone(&self.0),
            manifest: manifest.clone(),
            header: Some(header),
            parts,
        };
        stream::try_unfold(reader, Reader::advance).boxed()
    }

    /// Returns a recording's whole WAV file.
    ///
    /// # Errors
    /// Fails if the file has more than `max_bytes`, or cannot be read.
    pub async fn file(&self, manifest: &Manifest, max_bytes: u64) -> Result<Vec<u8>, ReadError> {
        let length = wav_length(manifest);
        if length > max_bytes {
            return Err(ReadError::TooLong(max_bytes));
        }
        let mut file = Vec::with_capacity(length as usize);
        let mut pieces = self.wav(manifest, 0..length);
        while let Some(piece) = pieces.next().await {
            file.extend_from_slice(&piece?);
        }
        Ok(file)
    }

    /// Removes all segments of a recording from one place. It may be repeated.
    ///
    /// # Errors
    /// Returns the cause for the operator. Some segments may remain.
    pub async fn delete(&self, id: RecordingId, place: &Place) -> Result<(), String> {
        match place {
            Place::Directory(node) => {
                let deleted = self.0.parts.forwarder.query(*node, &DeleteSegments(id)).await;
                deleted.map_err(|error| error.to_string())
            }
            Place::S3 => {
                let bucket = self.0.writable_bucket().await?;
                bucket.delete_all(&format!("{id}/")).await.map_err(|error| error.to_string())
            }
        }
    }

    /// Returns whether this node has a speech-to-text service.
    #[must_use]
    pub fn can_transcribe(&self) -> bool {
        self.0.parts.config.speech.transcription.is_some()
    }

    /// Returns what is wrong with that service, as a phrase that follows the node's name.
    #[must_use]
    pub fn transcription_failure(&self) -> Option<&'static str> {
        self.0.is_speech_failing.load(Ordering::Relaxed).then_some("cannot convert speech to text")
    }

    /// Tries that service after each failure, until it works. A tenant can choose audio or a language
    /// that fails, so only audio of our own counts for [`Self::transcription_failure`].
    pub async fn probe_transcription(self) {
        let mut failures: u32 = 0;
        loop {
            if failures == 0 {
                self.0.speech_failed.notified().await;
            }
            let file = wav::mono(&vec![SILENCE; 8_000]);
            let words = self.0.request(file, &Recognition::default(), RECOGNITION_TIMEOUT).await;
            failures = if words.is_ok() { 0 } else { failures.saturating_add(1) };
            self.0.is_speech_failing.store(failures >= SPEECH_FAILURES, Ordering::Relaxed);
            sleep(SPEECH_PROBE_PAUSE).await;
        }
    }

    /// Returns the words in a recording. The caller must limit how many run at once.
    ///
    /// # Errors
    /// Returns a cause that the tenant may see.
    pub async fn transcribe(&self, manifest: &Manifest) -> Result<String, String> {
        let file = self.file(manifest, MAX_TRANSCRIBED_BYTES).await;
        let file = file.map_err(|error| error.to_string())?;
        self.0.words(file, &Recognition::default(), TRANSCRIPTION_TIMEOUT).await
    }

    /// Like [`Self::transcribe`], for an utterance in µ-law for which a caller waits.
    ///
    /// # Errors
    /// Returns a cause that the tenant may see.
    pub async fn recognize(
        &self,
        mulaw: &[u8],
        recognition: &Recognition,
    ) -> Result<String, String> {
        self.0.words(wav::mono(mulaw), recognition, RECOGNITION_TIMEOUT).await
    }

    async fn put(&self, place: &Place, name: SegmentName, bytes: Vec<u8>) -> bool {
        let shared = &self.0;
        let stored = match place {
            Place::Directory(_) => {
                let stored = shared
                    .on_disk(&shared.disk_writes, move |directory| directory.put(&name, &bytes));
                stored.await.map_err(|cause| format!("its data directory: {cause}"))
            }
            Place::S3 => {
                let stored = shared.put_object(name, bytes).await;
                stored.map_err(|cause| format!("[recording.s3]: {cause}"))
            }
        };
        let is_stored = stored.is_ok();
        shared.follow(stored);
        is_stored
    }
}

impl Shared {
    fn bucket_config(&self) -> Option<BucketConfig> {
        (self.parts.shared)().recording.bucket.clone()
    }

    async fn bucket(&self) -> Result<Arc<Bucket>, String> {
        let config = self.bucket_config().ok_or("there is no [recording.s3]")?;
        let cached = self.bucket.lock().clone();
        if let Some((_, bucket)) = cached.filter(|(known, _)| *known == config) {
            return Ok(bucket);
        }
        let mut roots = Vec::new();
        if let Some(path) = config.tls_ca.clone() {
            let read = move || read_authorities(&path).map_err(|error| error.to_string());
            let read =
                offload(&self.parts.tasks, read).await.map_err(|error| error.to_string())??;
            roots = read.iter().map(|der| der.to_vec()).collect();
        }
        let bucket = Bucket::new(&config.address, roots, STORE_TIMEOUT);
        let bucket = Arc::new(bucket.map_err(|error| error.to_string())?);
        *self.bucket.lock() = Some((config, Arc::clone(&bucket)));
        Ok(bucket)
    }

    /// A copy of a cluster may play the recordings of the original, but must not change them.
    async fn writable_bucket(&self) -> Result<Arc<Bucket>, String> {
        if (self.parts.shared)().is_paused {
            return Err("the cluster's outbound traffic is paused".to_owned());
        }
        self.bucket().await
    }

    async fn put_object(&self, name: SegmentName, bytes: Vec<u8>) -> Result<(), String> {
        let bucket = self.writable_bucket().await?;
        let stored = bucket.put(&name.object(), "application/octet-stream", bytes).await;
        stored.map_err(|error| error.to_string())
    }

    async fn get_object(&self, name: SegmentName) -> Result<Vec<u8>, String> {
        let bucket = self.bucket().await?;
        let object = bucket.get(&name.object()).await;
        object.map(Option::unwrap_or_default).map_err(|error| error.to_string())
    }

    /// A disk that hangs keeps its threads, so they hold the permits themselves.
    pub(crate) async fn on_disk<T: Send + 'static>(
        &self,
        threads: &Arc<Semaphore>,
        work: impl FnOnce(&dyn Directory) -> io::Result<T> + Send + 'static,
    ) -> Result<T, String> {
        let directory = Arc::clone(&self.parts.directory);
        let done = async move {
            let permit = Arc::clone(threads).acquire_owned().await;
            let work = move || {
                let _permit = permit;
                work(&*directory)
            };
            offload(&self.parts.tasks, work).await.map_err(io::Error::other)?
        };
        match timeout(STORE_TIMEOUT, done).await {
            Ok(done) => done.map_err(|error: io::Error| error.to_string()),
            Err(_) => Err(format!("the disk has not responded within {STORE_TIMEOUT:?}")),
        }
    }

    /// Records the outcome of a write.
    fn follow(&self, stored: Result<(), String>) {
        let mut current = self.outage.lock();
        let before = current.take();
        let was_confirmed = before.as_ref().is_some_and(|outage| outage.is_confirmed);
        let Err(cause) = stored else {
            if was_confirmed {
                info!(event = "recording.store_recovered", "recordings are being stored again");
            }
            return;
        };
        let since = before.map_or_else(Instant::now, |outage| outage.since);
        let is_confirmed = since.elapsed() >= OUTAGE_AFTER;
        if is_confirmed && !was_confirmed {
            error!(event = "recording.store_failed", cause, "cannot store recordings; retrying");
        }
        *current = Some(Outage { since, cause, is_confirmed });
    }

    async fn request(
        &self,
        wav: Vec<u8>,
        recognition: &Recognition,
        within: Duration,
    ) -> Result<String, String> {
        let config = self.parts.config.speech.transcription.as_ref();
        let config = config.ok_or("the node has no [speech.transcription]")?;
        transcription::request(&self.speech, config, recognition, wav, within).await
    }

    /// The cause of a failure may describe the operator's systems, so it is only logged.
    async fn words(
        &self,
        wav: Vec<u8>,
        recognition: &Recognition,
        within: Duration,
    ) -> Result<String, String> {
        self.request(wav, recognition, within).await.map_err(|cause| {
            self.speech_failed.notify_one();
            warn!(
                event = "audio.transcription_failed",
                cause, "cannot convert speech to text: check [speech.transcription]"
            );
            "the speech-to-text service failed or timed out".to_owned()
        })
    }
}

/// The rest of one download.
struct Reader {
    shared: Arc<Shared>,
    manifest: Manifest,
    /// The part of the header that is wanted, until the first item has been returned.
    header: Option<Bytes>,
    parts: std::vec::IntoIter<Part>,
}

impl Reader {
    /// Reads a batch of parts. Nothing is read ahead, so a client that stalls holds no permit.
    async fn advance(mut self) -> Result<Option<(Bytes, Self)>, ReadError> {
        let mut bytes = Vec::new();
        if let Some(header) = self.header.take() {
            self.check_places().await?;
            bytes.extend_from_slice(&header);
        }
        let mut reads = Vec::new();
        let batch: Vec<Part> = self.parts.by_ref().take(PARTS_AT_ONCE).collect();
        for part in batch {
            reads.push(self.read(part));
        }
        for pcm in try_join_all(reads).await? {
            bytes.extend(pcm);
        }
        Ok((!bytes.is_empty()).then(|| (Bytes::from(bytes), self)))
    }

    /// Reads one part from each place, because a later failure can only cut the response short.
    async fn check_places(&self) -> Result<(), ReadError> {
        let mut places = Vec::new();
        let mut reads = Vec::new();
        for part in self.parts.as_slice() {
            if let Some((run, _)) = part.segment
                && let Some(run) = self.manifest.runs.get(run)
                && !places.contains(&&run.place)
            {
                places.push(&run.place);
                reads.push(part.clone());
            }
        }
        // The first part is about to be read anyway.
        reads.retain(|part| Some(part) != self.parts.as_slice().first());
        for part in reads {
            self.read(part).await?;
        }
        Ok(())
    }

    async fn read(&self, part: Part) -> Result<Vec<u8>, ReadError> {
        let Some((run, index)) = part.segment else { return Ok(vec![0; part.bytes.len()]) };
        let second = u64::from(index) * u64::from(SEGMENT_MS) / 1_000;
        let id = self.manifest.id;
        let run = self.manifest.runs.get(run).ok_or(ReadError::Missing(second))?;
        let key = self.shared.cipher.decrypt_recording_key(id, run.id, &run.key);
        let key = key.ok_or(ReadError::Key)?;
        let is_dual = self.manifest.recording.settings.channels.count() == 2;
        let name = SegmentName { recording: Some(id), run: run.id, index, is_dual };
        let mut failure = ReadError::Missing(second);
        for place in self.places_of(run) {
            let error = match self.fetch(&place, name).await {
                Ok(bytes) if bytes.is_empty() => continue,
                Ok(bytes) => {
                    let pcm = name.decrypt(key, bytes).map(|mulaw| wav::pcm(&mulaw));
                    if let Some(pcm) = pcm.as_ref().and_then(|pcm| pcm.get(part.bytes.clone())) {
                        return Ok(pcm.to_vec());
                    }
                    ReadError::Damaged(second)
                }
                Err(error) => error,
            };
            if !failure.is_temporary() {
                failure = error;
            }
        }
        Err(failure)
    }

    /// Returns the places that may have a run, the most promising first.
    fn places_of(&self, run: &Run) -> Vec<Place> {
        let Place::Directory(writer) = run.place else { return vec![run.place.clone()] };
        let live = (self.shared.parts.live)();
        let mut nodes = copies::named_nodes(&self.manifest);
        nodes.sort_by_key(|node| (live.iter().all(|live| live.node != *node), *node != writer));
        nodes.into_iter().map(Place::Directory).collect()
    }

    async fn fetch(&self, place: &Place, name: SegmentName) -> Result<Vec<u8>, ReadError> {
        let _permit = self.shared.reads.acquire().await;
        let (fetched, failure) = match place {
            Place::Directory(node) => {
                let fetched = self.shared.parts.forwarder.query(*node, &ReadSegment(name)).await;
                (fetched.map_err(|error| error.to_string()), ReadError::Node(*node))
            }
            Place::S3 => (self.shared.get_object(name).await, ReadError::Bucket),
        };
        fetched.map_err(|cause| {
            let recording = self.manifest.id;
            warn!(event = "recording.read_failed", %recording, cause, "cannot read a recording");
            failure
        })
    }
}

/// The deadline of one operation of a store.
const STORE_TIMEOUT: Duration = Duration::from_secs(5);
/// Writes that have failed for this long mark the store as failed.
const OUTAGE_AFTER: Duration = Duration::from_secs(2);
/// So does a backlog that lasts this long.
const SLOW_AFTER: Duration = Duration::from_secs(10);

/// The number of threads that write to the directory at once, and that read or delete.
const MAX_DISK_THREADS: usize = 16;
/// The number of segments that a node reads at once, and that one download does.
const MAX_READS: usize = 64;
const PARTS_AT_ONCE: usize = 8;

/// OpenAI accepts 25 MB. This is 24 minutes of one channel.
const MAX_TRANSCRIBED_BYTES: u64 = 22 << 20;
const TRANSCRIPTION_TIMEOUT: Duration = Duration::from_secs(120);
const RECOGNITION_TIMEOUT: Duration = Duration::from_secs(20);

/// The number of consecutive probes whose failure raises the alarm, and the pause after each.
const SPEECH_FAILURES: u32 = 3;
const SPEECH_PROBE_PAUSE: Duration = Duration::from_secs(5);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_file_is_current() {
        let mut golden = holdline_golden::Golden::new("recordings");
        golden.json::<ReadSegment>(&format!("{}/request", ReadSegment::NAME));
        golden.json::<DeleteSegments>(&format!("{}/request", DeleteSegments::NAME));
        golden.json::<copies::CopySegments>(&format!("{}/request", copies::CopySegments::NAME));
        golden.json::<copies::MeasureRuns>(&format!("{}/request", copies::MeasureRuns::NAME));
        golden.encoding("segment/name", |name: SegmentName| name.object());
        golden.encoding("segment/bytes", |name: SegmentName| name.encrypt([1; 32], b"audio"));
        golden.check();
    }
}
