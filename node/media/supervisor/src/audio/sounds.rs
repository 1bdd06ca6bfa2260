//! Loads sounds as decoded clips, and caches them.
//!
//! Invariant: a clip is found only by the tenant that has loaded it, except the operator's prompts.
//!
//! Invariant: a clip counts against the memory of its tenant until the last piece of it is dropped.

use std::collections::HashMap;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::Shared;
use holdline_audio::MAX_FILE_BYTES;
use holdline_config::SpeechEngine;
use holdline_http::Client;
use holdline_model::audio::{Sound, Speech};
use holdline_model::prompt::PromptRecord;
use holdline_model::recording::{Manifest, RecordingChange, RecordingCommand, RecordingId};
use holdline_model::tenant::DEFAULT_TENANT;
use holdline_model::{Command, Name};
use holdline_recording::Recordings;
use holdline_runtime::active_config::ActiveConfig;
use holdline_runtime::applications::address_of;
use holdline_runtime::rejections::RejectionLog;
use holdline_runtime::{NodeRuntime, Replica};
use holdline_storage::{StateError, StateReader};
use parking_lot::Mutex;
use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, sleep, timeout};
use tracing::warn;

use super::pool::{Pool, Share};
use super::queue::{LINEAR_BYTES_PER_MS, PIECE_MS};
use super::{AudioHealth, AudioTools};

/// Audio of a whole number of milliseconds, and of at least [`MIN_CLIP_MS`].
#[derive(Clone, Debug)]
pub(super) enum Clip {
    Samples(Bytes),
    Silence { length_ms: usize },
}

impl Clip {
    pub(super) fn silence(length: Duration) -> Self {
        Self::Silence { length_ms: (length.as_millis() as usize).max(MIN_CLIP_MS) }
    }

    /// Returns up to `length_ms` of samples, or `None` at the end.
    pub(super) fn slice(&self, offset_ms: usize, length_ms: usize) -> Option<Bytes> {
        static SILENCE: [u8; PIECE_MS * LINEAR_BYTES_PER_MS] = [0; _];
        let mut rest = match self {
            Self::Samples(samples) => {
                samples.slice(samples.len().min(offset_ms * LINEAR_BYTES_PER_MS)..)
            }
            Self::Silence { length_ms } => {
                let rest_ms = length_ms.saturating_sub(offset_ms).min(PIECE_MS);
                Bytes::from_static(&SILENCE[..rest_ms * LINEAR_BYTES_PER_MS])
            }
        };
        rest.truncate(length_ms * LINEAR_BYTES_PER_MS);
        (!rest.is_empty()).then_some(rest)
    }
}

/// The samples of a clip, or why there are none. A tenant may see the cause.
type Loaded = Result<Bytes, String>;

pub(super) struct Sounds {
    runtime: NodeRuntime,
    replica: Replica,
    tools: Arc<dyn AudioTools>,
    config: watch::Receiver<Arc<ActiveConfig>>,
    health: Arc<AudioHealth>,
    recordings: Recordings,
    /// Each of these has a unit for a load in progress. A slow speech service thus delays no file.
    files: Pool,
    texts: Pool,
    decoders: Pool,
    /// The bytes of all clips, whether they are cached or being played.
    memory: Pool,
    cache: Mutex<Cache>,
    log: Mutex<RejectionLog<()>>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Key {
    tenant: Name,
    sound: Sound,
    /// Distinguishes the versions of a prompt.
    upload: Option<u64>,
}

#[derive(Debug, Default)]
struct Cache {
    loading: HashMap<Key, Shared<oneshot::Receiver<Loaded>>>,
    ready: HashMap<Key, Cached>,
    /// The number of times that a clip has been stored or found.
    uses: u64,
}

#[derive(Debug)]
struct Cached {
    samples: Bytes,
    expires_at: Instant,
    last_use: u64,
}

struct CountedSamples {
    samples: Vec<u8>,
    _memory: Share,
}

impl AsRef<[u8]> for CountedSamples {
    fn as_ref(&self) -> &[u8] {
        &self.samples
    }
}

impl Cache {
    fn get(&mut self, key: &Key, now: Instant) -> Option<Bytes> {
        let cached = self.ready.get_mut(key).filter(|cached| now < cached.expires_at)?;
        self.uses += 1;
        cached.last_use = self.uses;
        Some(cached.samples.clone())
    }

    /// Stores a clip, and removes those that have expired or have been unused for longest.
    fn put(&mut self, key: Key, samples: Bytes, max_age: Duration, now: Instant) {
        self.uses += 1;
        self.ready.insert(key, Cached { samples, expires_at: now + max_age, last_use: self.uses });
        self.ready.retain(|_, cached| now < cached.expires_at);
        let mut bytes: usize = self.ready.values().map(|cached| cached.samples.len()).sum();
        while (bytes > MAX_CACHED_BYTES || self.ready.len() > MAX_CACHED_CLIPS)
            && let Some((key, _)) = self.ready.iter().min_by_key(|(_, cached)| cached.last_use)
        {
            let key = key.clone();
            bytes -= self.ready.remove(&key).map_or(0, |cached| cached.samples.len());
        }
    }
}

impl Sounds {
    pub(super) fn new(
        runtime: NodeRuntime,
        replica: Replica,
        tools: Arc<dyn AudioTools>,
        cpus: NonZeroUsize,
        config: watch::Receiver<Arc<ActiveConfig>>,
        health: Arc<AudioHealth>,
        recordings: Recordings,
    ) -> Self {
        let processes = cpus.get() + 2;
        let texts = match runtime.config.speech.engine {
            SpeechEngine::Service { .. } => MAX_REQUESTS,
            SpeechEngine::Command(_) => processes,
        };
        Self {
            runtime,
            replica,
            tools,
            config,
            health,
            recordings,
            files: Pool::new(MAX_REQUESTS),
            texts: Pool::new(texts),
            decoders: Pool::new(processes),
            memory: Pool::new(MAX_CLIP_BYTES),
            cache: Mutex::default(),
            log: Mutex::default(),
        }
    }

    /// Returns a sound of a tenant, or a cause that the tenant may see.
    pub(super) async fn load(
        self: &Arc<Self>,
        tenant: &Name,
        sound: Sound,
    ) -> Result<Clip, String> {
        let prompt = match &sound {
            Sound::Silence(length) => return Ok(Clip::silence(*length)),
            Sound::Document { .. } => return Err(NOT_ALONE.to_owned()),
            Sound::Prompt(name) => Some(self.find_prompt(tenant, name).await?),
            Sound::Url(_) | Sound::Speech(_) | Sound::Tone(_) | Sound::Recording(_) => None,
        };
        let tenant = prompt.as_ref().map_or(tenant, |prompt| &prompt.tenant).clone();
        let key = Key { tenant, sound, upload: prompt.as_ref().map(|prompt| prompt.upload) };
        let loading = {
            let mut cache = self.cache.lock();
            if let Some(samples) = cache.get(&key, Instant::now()) {
                return Ok(Clip::Samples(samples));
            }
            // A task of its own keeps its share until the work has really ended, even if the call has.
            let start = || {
                let (result, loading) = oneshot::channel();
                self.runtime.spawn(Arc::clone(self).fill(key.clone(), prompt, result));
                loading.shared()
            };
            cache.loading.entry(key.clone()).or_insert_with(start).clone()
        };
        loading.await.map_err(|_| BUSY.to_owned())?.map(Clip::Samples)
    }

    /// Waits until a tenant may send one more request for a sound.
    pub(super) async fn download_turn(&self, tenant: &Name) -> Result<Share, String> {
        wait_for(&self.files, tenant).await
    }

    async fn fill(
        self: Arc<Self>,
        key: Key,
        prompt: Option<PromptRecord>,
        result: oneshot::Sender<Loaded>,
    ) {
        let produced = self.produce(&key, prompt).await.and_then(|(mut samples, max_age)| {
            let length_ms = samples.len().div_ceil(LINEAR_BYTES_PER_MS).max(MIN_CLIP_MS);
            samples.resize(length_ms * LINEAR_BYTES_PER_MS, 0);
            samples.shrink_to_fit();
            let memory = self.memory.try_take(&key.tenant, samples.len()).ok_or(NO_MEMORY)?;
            Ok((Bytes::from_owner(CountedSamples { samples, _memory: memory }), max_age))
        });
        let has_failed = produced.as_ref().is_err_and(|cause| cause == NO_SPEECH);
        self.store(&key, produced.as_ref().ok());
        let _abandoned = result.send(produced.map(|(samples, _)| samples));
        if has_failed {
            // A tenant can choose a text that fails, so only a text of our own counts for the alarm.
            let probe = Speech { text: PROBE_TEXT.to_owned(), voice: None, language: None };
            if self.speak(&key.tenant, &probe).await.is_err_and(|cause| cause == NO_SPEECH) {
                self.health.spoke(false, self.runtime.clock.monotonic());
            }
        }
    }

    fn store(&self, key: &Key, produced: Option<&(Bytes, Duration)>) {
        let mut cache = self.cache.lock();
        cache.loading.remove(key);
        if let Some((samples, max_age)) = produced {
            cache.put(key.clone(), samples.clone(), MAX_AGE.min(*max_age), Instant::now());
        }
    }

    /// Returns the samples of a sound, and how long they may be reused.
    async fn produce(
        &self,
        key: &Key,
        prompt: Option<PromptRecord>,
    ) -> Result<(Vec<u8>, Duration), String> {
        let tenant = &key.tenant;
        match &key.sound {
            Sound::Document { .. } => Err(NOT_ALONE.to_owned()),
            Sound::Tone(tone) => Ok((holdline_audio::tone(*tone), MAX_AGE)),
            Sound::Speech(speech) => Ok((self.speak(tenant, speech).await?, MAX_AGE)),
            Sound::Url(url) => {
                let _turn = wait_for(&self.files, tenant).await?;
                let client = self.config.borrow().call_api.client(DOWNLOAD_TIMEOUT);
                let client = Client { max_body_bytes: MAX_FILE_BYTES as u64, ..client };
                let file = self.tools.download(client, url.clone()).await;
                // The host is left out, because the operator's may be internal.
                let address = address_of(url);
                let name = address.splitn(4, '/').nth(3).unwrap_or_default();
                let file = file.map_err(|cause| format!("cannot download /{name:.60}: {cause}"))?;
                Ok((self.decode(tenant, file.bytes).await?, file.max_age.unwrap_or(DEFAULT_AGE)))
            }
            Sound::Recording(id) => {
                let manifest = self.find_recording(tenant, *id).await?;
                let _turn = wait_for(&self.files, tenant).await?;
                self.audit_playback(*id).await?;
                let file = self.recordings.file(&manifest, MAX_FILE_BYTES as u64).await;
                let file = file.map_err(|error| error.to_string())?;
                // It is not cached, because it may be deleted at any time.
                Ok((self.decode(tenant, file).await?, Duration::ZERO))
            }
            Sound::Prompt(_) | Sound::Silence(_) => {
                let _turn = wait_for(&self.files, tenant).await?;
                let read = move |state: &StateReader| match &prompt {
                    Some(prompt) => state.prompt_file(prompt),
                    None => Ok(None),
                };
                let file = self.read(read).await?.ok_or("the prompt has just been removed")?;
                Ok((self.decode(tenant, file).await?, MAX_AGE))
            }
        }
    }

    async fn audit_playback(&self, id: RecordingId) -> Result<(), String> {
        let change = RecordingChange::Played(id);
        let at = self.runtime.clock.now();
        let command = Command::Recording(Box::new(RecordingCommand { change, at }));
        match self.replica.decide(&command).await {
            true => Ok(()),
            false => Err("the playback cannot be audited".to_owned()),
        }
    }

    /// Waits briefly for a recording that has just stopped. One that is still incomplete is played so far.
    async fn find_recording(&self, tenant: &Name, id: RecordingId) -> Result<Manifest, String> {
        let deadline = Instant::now() + MAX_WAIT;
        loop {
            let manifest = self.read(move |state| state.recording(id)).await?;
            let manifest = manifest.filter(|manifest| manifest.recording.tenant == *tenant);
            let manifest = manifest.ok_or_else(|| format!("there is no recording {id}"))?;
            if manifest.stopped_at.is_none() || manifest.is_complete || Instant::now() >= deadline {
                return Ok(manifest);
            }
            sleep(RECORDING_POLL).await;
        }
    }

    async fn find_prompt(&self, tenant: &Name, name: &Name) -> Result<PromptRecord, String> {
        let tenant = tenant.clone();
        let wanted = name.clone();
        let read = move |state: &StateReader| match state.prompt(&tenant, &wanted)? {
            Some(own) => Ok(Some(own)),
            None => state.prompt(&DEFAULT_TENANT.into(), &wanted),
        };
        self.read(read).await?.ok_or_else(|| format!("there is no prompt \"{name}\""))
    }

    async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&StateReader) -> Result<T, StateError> + Send + 'static,
    ) -> Result<T, String> {
        self.replica.read(read).await.map_err(|_| "the sound cannot be read".to_owned())
    }

    /// The cause of a failure may describe the operator's systems, so it is only logged.
    async fn speak(&self, tenant: &Name, speech: &Speech) -> Result<Vec<u8>, String> {
        let _turn = wait_for(&self.texts, tenant).await?;
        let samples =
            match self.tools.speak(self.runtime.config.speech.clone(), speech.clone()).await {
                Ok(file) => {
                    let _decoder = wait_for(&self.decoders, tenant).await?;
                    self.tools.decode(file).await
                }
                Err(cause) => Err(cause),
            };
        let clock = &self.runtime.clock;
        if samples.is_ok() {
            self.health.spoke(true, clock.monotonic());
        }
        samples.map_err(|cause| {
            holdline_metrics::audio_failures_total("speech").increment(1);
            if self.log.lock().may_log(clock.now(), (), "speech") {
                warn!(
                    event = "audio.speech_failed", %tenant, cause,
                    "cannot convert text to speech: install espeak-ng, or check [speech]"
                );
            }
            NO_SPEECH.to_owned()
        })
    }

    async fn decode(&self, tenant: &Name, file: Vec<u8>) -> Result<Vec<u8>, String> {
        let _decoder = wait_for(&self.decoders, tenant).await?;
        self.tools.decode(file).await.map_err(|cause| format!("cannot decode the file: {cause}"))
    }
}

async fn wait_for(pool: &Pool, tenant: &Name) -> Result<Share, String> {
    timeout(MAX_WAIT, pool.take_one(tenant)).await.map_err(|_| BUSY.to_owned())
}

const NOT_ALONE: &str = "a document must be the only sound of its playback";
pub(super) const BUSY: &str = "too many sounds are being loaded";
const NO_SPEECH: &str = "the conversion of text to speech failed or timed out: the node needs espeak-ng or a working [speech]";
const NO_MEMORY: &str = "the sounds that are being played take too much memory";

const PROBE_TEXT: &str = "Test.";

/// A shorter sound is padded, so that its repetition cannot keep the node busy.
const MIN_CLIP_MS: usize = 20;

/// The number of files, and of requests to a speech service, that are in progress at once.
const MAX_REQUESTS: usize = 32;
/// How long a load waits for its turn.
const MAX_WAIT: Duration = Duration::from_secs(5);
const RECORDING_POLL: Duration = Duration::from_millis(50);
const DOWNLOAD_TIMEOUT: Duration = Duration::from_secs(10);

const MAX_CLIP_BYTES: usize = 512 << 20;
const MAX_CACHED_BYTES: usize = 128 << 20;
const MAX_CACHED_CLIPS: usize = 2_048;

/// How long a file without `Cache-Control` is reused, and how long any clip is.
const DEFAULT_AGE: Duration = Duration::from_secs(60);
const MAX_AGE: Duration = Duration::from_hours(24);

#[cfg(test)]
mod tests {
    use super::*;

    fn key(tenant: &str, url: &str) -> Key {
        Key { tenant: tenant.into(), sound: Sound::Url(url.to_owned()), upload: None }
    }

    #[test]
    fn a_clip_is_reused_only_by_its_tenant_and_until_it_expires() {
        let now = Instant::now();
        let mut cache = Cache::default();
        cache.put(key("acme", "a"), Bytes::new(), DEFAULT_AGE, now);
        cache.put(key("acme", "no-store"), Bytes::new(), Duration::ZERO, now);
        assert_eq!(cache.ready.len(), 1);
        assert!(cache.get(&key("acme", "a"), now).is_some());
        assert!(cache.get(&key("globex", "a"), now).is_none());
        assert!(cache.get(&key("acme", "a"), now + DEFAULT_AGE).is_none());
    }

    #[test]
    fn the_least_recently_used_clip_is_removed() {
        let now = Instant::now();
        let half = Bytes::from(vec![0; MAX_CACHED_BYTES / 2]);
        let mut cache = Cache::default();
        for url in ["a", "b", "c"] {
            cache.put(key("acme", url), half.clone(), MAX_AGE, now);
            cache.get(&key("acme", "a"), now);
        }
        let is_cached = |url| cache.ready.contains_key(&key("acme", url));
        assert_eq!(["a", "b", "c"].map(is_cached), [true, false, true]);
    }
}
