//! The leader's maintenance of recordings: it completes and transcribes them, applies retention and
//! quotas, and deletes the audio of deleted ones.
//!
//! Invariant: nothing expires by settings that are stale, unconfirmed or merely a fallback.
//!
//! Each loop reads one page per round and then continues after it, so no record can block the others.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use futures::stream::{FuturesUnordered, StreamExt as _};
use holdline_model::alarm::Finding;
use holdline_model::recording::{
    COMPLETE_AFTER, DeletedAudio, MAX_PER_COMMAND, MAX_TRANSCRIPT_BYTES, Manifest, Place,
    RecordingChange, RecordingCommand, RecordingId, RecordingUsage, Unfinished,
};
use holdline_model::{ClockReading, Command, Keyed, Name};
use holdline_recording::Recordings;
use holdline_runtime::active_config::ActiveConfig;
use holdline_runtime::{Replica, ReplicaError};
use holdline_storage::{StateError, StateReader};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};
use tracing::warn;

use crate::health::rules::AlarmKind::RecordingDeletionFailing;

/// The pause between two rounds of each loop.
const ROUND: Duration = Duration::from_secs(1);
/// The pause after a command that has deleted a full batch, which leaves apply to calls.
const BATCH_PAUSE: Duration = Duration::from_millis(50);
/// The maximum number of transcriptions in progress. Further ones wait.
const MAX_TRANSCRIPTIONS: usize = 16;
/// The maximum number of those that are one tenant's.
const MAX_TENANT_TRANSCRIPTIONS: usize = 4;
/// The number of recordings whose audio is deleted concurrently.
const DELETED_AT_ONCE: usize = 16;
/// How long deletions fail before that is an alarm. A restart of a node takes less.
const ALARM_AFTER: Duration = Duration::from_secs(15 * 60);

/// The task runs on every node, and is idle unless the node leads.
#[derive(Debug)]
pub(crate) struct RecordingMaintenance {
    pub(crate) replica: Replica,
    pub(crate) active: watch::Receiver<Arc<ActiveConfig>>,
    pub(crate) recordings: Recordings,
    /// Has a finding while deletions keep failing.
    pub(crate) undeleted: Arc<Mutex<Option<Finding>>>,
}

pub(crate) async fn run(maintenance: RecordingMaintenance) {
    tokio::join!(maintenance.finish(), maintenance.retain(), maintenance.purge());
}

impl RecordingMaintenance {
    /// Completes the recordings whose writer has died, and transcribes complete ones.
    async fn finish(&self) {
        let mut from = Vec::new();
        let mut running = FuturesUnordered::<BoxFuture<'_, RecordingId>>::new();
        let mut tenants = BTreeMap::<RecordingId, Name>::new();
        let mut rounds = interval(ROUND);
        rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                Some(id) = running.next() => {
                    tenants.remove(&id);
                    continue;
                }
                _ = rounds.tick() => {}
            }
            if !self.leads() {
                continue;
            }
            for manifest in logged(self.complete(&mut from).await).unwrap_or_default() {
                let tenant = &manifest.recording.tenant;
                let own = tenants.values().filter(|other| *other == tenant).count();
                if tenants.len() < MAX_TRANSCRIPTIONS
                    && own < MAX_TENANT_TRANSCRIPTIONS
                    && !tenants.contains_key(&manifest.id)
                {
                    tenants.insert(manifest.id, tenant.clone());
                    running.push(Box::pin(self.transcribe(manifest)));
                }
            }
        }
    }

    /// Completes the overdue recordings of one page, and returns those that await their transcript.
    async fn complete(&self, from: &mut Vec<u8>) -> Result<Vec<Manifest>, ReplicaError> {
        let page = self.page::<Unfinished>(from).await?;
        if page.is_empty() {
            return Ok(Vec::new());
        }
        let read = self.replica.read(move |state| -> Result<Vec<Option<Manifest>>, StateError> {
            page.into_iter().map(|Unfinished(id)| state.recording(id)).collect()
        });
        let mut manifests: Vec<Manifest> = read.await?.into_iter().flatten().collect();
        let now = self.replica.clock.now();
        let overdue: Vec<RecordingId> = (manifests.iter())
            .filter(|manifest| !manifest.is_complete)
            .filter(|manifest| manifest.stopped_at.is_some_and(|at| now - at >= COMPLETE_AFTER))
            .map(|manifest| manifest.id)
            .collect();
        if !overdue.is_empty() {
            self.commit(RecordingChange::Complete(overdue)).await?;
        }
        manifests.retain(|manifest| manifest.is_complete && manifest.awaits_transcript());
        Ok(manifests)
    }

    async fn transcribe(&self, manifest: Manifest) -> RecordingId {
        let mut outcome = self.recordings.transcribe(&manifest).await;
        let (Ok(text) | Err(text)) = &mut outcome;
        text.truncate(text.floor_char_boundary(MAX_TRANSCRIPT_BYTES));
        logged(self.commit(RecordingChange::Transcribed(manifest.id, outcome)).await);
        manifest.id
    }

    /// Visits the tenants that have recordings in turn.
    async fn retain(&self) {
        let mut from = Vec::new();
        loop {
            sleep(ROUND).await;
            if self.leads() {
                logged(self.retain_page(&mut from).await);
            }
        }
    }

    async fn retain_page(&self, from: &mut Vec<u8>) -> Result<(), ReplicaError> {
        let mut tenants = self.page::<RecordingUsage>(from).await?;
        while !tenants.is_empty() && self.leads() {
            // A new leader may not yet have applied a longer retention.
            self.replica.linearize().await?;
            let active = Arc::clone(&self.active.borrow());
            let clock = self.replica.clock.read();
            let due = self.replica.read(move |state| Due::find(state, &active, clock, tenants));
            let Due { quotas, expired, remaining } = due.await?;
            if !quotas.is_empty() {
                self.commit(RecordingChange::SetQuotas(quotas)).await?;
            }
            if !expired.is_empty() {
                self.commit(RecordingChange::Delete(expired)).await?;
                sleep(BATCH_PAUSE).await;
            }
            tenants = remaining;
        }
        Ok(())
    }

    /// Deletes the audio of deleted recordings.
    async fn purge(&self) {
        let mut from = Vec::new();
        let mut failure = None;
        let mut alarm = DeletionAlarm::default();
        loop {
            sleep(if from.is_empty() { ROUND } else { BATCH_PAUSE }).await;
            if !self.leads() || logged(self.purge_page(&mut from, &mut failure).await).is_none() {
                from.clear();
            }
            if from.is_empty() {
                *self.undeleted.lock() = alarm.after_pass(Instant::now(), failure.take());
            }
        }
    }

    async fn purge_page(
        &self,
        from: &mut Vec<u8>,
        failure: &mut Option<Finding>,
    ) -> Result<(), ReplicaError> {
        let page = self.page::<DeletedAudio>(from).await?;
        let mut purged = Vec::new();
        let places: Vec<_> = page.chunk_by(|one, other| one.place == other.place).collect();
        for place in places {
            for batch in place.chunks(DELETED_AT_ONCE) {
                let deletions: Vec<_> = batch.iter().map(|audio| self.delete(audio)).collect();
                let before = purged.len();
                for outcome in join_all(deletions).await {
                    match outcome {
                        Ok(audio) => purged.push(audio),
                        Err(cause) => {
                            let kind = RecordingDeletionFailing;
                            *failure = Some(kind.finding("cluster", &cause, kind.remedy()));
                        }
                    }
                }
                if purged.len() > before {
                    continue;
                }
                // That node or bucket is down, so its other tombstones wait for the next pass.
                let after = batch.first().map(|audio| DeletedAudio::key_after(&audio.place));
                if !from.is_empty() {
                    *from = after.unwrap_or_default().max(std::mem::take(from));
                }
                break;
            }
        }
        if purged.is_empty() { Ok(()) } else { self.commit(RecordingChange::Purged(purged)).await }
    }

    /// Returns the tombstone if its audio is gone, or if its node or bucket has left the cluster.
    async fn delete(&self, audio: &DeletedAudio) -> Result<DeletedAudio, String> {
        let state = &self.replica.state;
        let active = Arc::clone(&self.active.borrow());
        let (has_left, place) = match &audio.place {
            Place::Directory(node) => (
                state.node(*node).is_none_or(|record| record.removed.is_some()),
                format!("node {node}"),
            ),
            Place::S3 => (
                active.shared.recording.bucket.is_none() && is_confirmed(state, &active),
                "the bucket".to_owned(),
            ),
        };
        if !has_left && let Err(error) = self.recordings.delete(audio.id, &audio.place).await {
            return Err(format!("cannot delete the audio of {} from {place}: {error}", audio.id));
        }
        Ok(audio.clone())
    }

    /// Reads the records from a key on, and moves the key after them, or back to the start.
    async fn page<R: Keyed + Send + 'static>(
        &self,
        from: &mut Vec<u8>,
    ) -> Result<Vec<R>, ReplicaError> {
        let start = std::mem::take(from);
        let read = self.replica.read(move |state| state.scan_keyed::<R>(&start, MAX_PER_COMMAND));
        let page = read.await?;
        if let Some((key, _)) = page.get(MAX_PER_COMMAND - 1) {
            *from = [key.as_slice(), &[0]].concat();
        }
        Ok(page.into_iter().map(|(_, record)| record).collect())
    }

    async fn commit(&self, change: RecordingChange) -> Result<(), ReplicaError> {
        let command = RecordingCommand { change, at: self.replica.clock.now() };
        self.replica.committed(&Command::Recording(Box::new(command))).await.map(drop)
    }

    fn leads(&self) -> bool {
        let raft = &self.replica.raft;
        let is_leader = raft.leadership().borrow().is_me;
        is_leader && raft.knows_time()
    }
}

/// Withholds the failures of deletions until every pass has had one for [`ALARM_AFTER`].
#[derive(Default)]
struct DeletionAlarm {
    failing_since: Option<Instant>,
}

impl DeletionAlarm {
    fn after_pass(&mut self, now: Instant, failure: Option<Finding>) -> Option<Finding> {
        self.failing_since = failure.is_some().then_some(self.failing_since.unwrap_or(now));
        failure.filter(|_| self.failing_since.is_some_and(|since| now >= since + ALARM_AFTER))
    }
}

/// What one command of each kind is to change.
#[derive(Default)]
struct Due {
    quotas: Vec<(Name, Option<u64>)>,
    expired: Vec<RecordingId>,
    /// The tenants that may have more.
    remaining: Vec<RecordingUsage>,
}

impl Due {
    fn find(
        state: &StateReader,
        active: &ActiveConfig,
        clock: ClockReading,
        tenants: Vec<RecordingUsage>,
    ) -> Result<Self, StateError> {
        let is_current = active.is_settled
            && active.revision == state.tenant_index()?.revision
            && is_confirmed(state, active);
        let mut due = Self::default();
        for usage in tenants {
            let limit = MAX_PER_COMMAND - due.expired.len();
            if limit == 0 {
                due.remaining.push(usage);
                continue;
            }
            let tenant = &usage.tenant;
            let is_known = is_current
                && active.tenants.has(tenant)
                && active.tenants.unusable().all(|row| row.name != *tenant);
            let policy = is_known.then(|| active.routing.recording_of(tenant));
            if let Some(quota) = policy.map(|policy| Some(policy.quota_bytes()))
                && quota != usage.quota_bytes
            {
                due.quotas.push((tenant.clone(), quota));
            }
            let retention = policy.map(|policy| policy.retention());
            due.expired.extend(state.expired_recordings(tenant, clock, retention, limit)?);
            if due.expired.len() == MAX_PER_COMMAND {
                due.remaining.push(usage);
            }
        }
        Ok(due)
    }
}

/// Returns whether the active document is the latest, and will not be rolled back.
fn is_confirmed(state: &StateReader, active: &ActiveConfig) -> bool {
    let config = state.config();
    config.is_some_and(|config| config.version == active.version && config.confirm_by.is_none())
}

fn logged<T>(outcome: Result<T, ReplicaError>) -> Option<T> {
    if let Err(error) = &outcome
        && !matches!(error, ReplicaError::Stopping)
    {
        warn!(
            event = "leader.task_failed", %error,
            "the leader could not maintain the recordings; retrying"
        );
    }
    outcome.ok()
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::pin::pin;

    use holdline_cluster::forward::{ForwardOptions, Forwarder};
    use holdline_config::{Config, SharedConfig};
    use holdline_model::audio::Recognition;
    use holdline_model::{ClusterId, NodeId};
    use holdline_recording::{DiskDirectory, RecordingsParts};
    use tokio::time::timeout;
    use tokio_util::sync::CancellationToken;
    use tokio_util::task::TaskTracker;

    use super::*;

    /// Returns the recordings of a node on which every conversion of speech to text fails.
    fn recordings() -> Recordings {
        let key = "0b".repeat(32);
        let node = format!(
            "[node]\nid = 1\ndata_dir = 'data'\n[cluster]\nkey = '{key}'\nname = 'test'\n\
             members = [{{ id = 1, rpc = '127.0.0.1:7060' }}]\n[sip]\naddresses = ['127.0.0.1:5060']\n"
        );
        let config = Config::from_toml(&node, Path::new("node.toml")).unwrap();
        let secret = "000102030405060708090a0b0c0d0e0f".parse().unwrap();
        let options = ForwardOptions::new(ClusterId(5).into(), NodeId(1), secret);
        let shared = || Arc::new(SharedConfig::from_toml("", Path::new("c.toml")).unwrap().0);
        Recordings::new(RecordingsParts {
            directory: Arc::new(DiskDirectory::new(&config)),
            config: Arc::new(config),
            shared: Box::new(shared),
            live: Box::new(Vec::new),
            forwarder: Forwarder::new(options, TaskTracker::new(), CancellationToken::new()),
            tasks: TaskTracker::new(),
        })
    }

    #[tokio::test(start_paused = true)]
    async fn a_store_that_stays_behind_is_reported_until_it_catches_up() {
        let recordings = recordings();
        for _ in 0..2 {
            recordings.set_behind(true);
            assert_eq!(recordings.failure(), None);
            sleep(Duration::from_secs(6)).await;
        }
        assert!(recordings.failure().unwrap().contains("too slow"));
        recordings.set_behind(false);
        assert_eq!(recordings.failure(), None);
    }

    #[tokio::test(start_paused = true)]
    async fn speech_to_text_is_reported_after_a_failed_request_and_three_failed_probes() {
        let recordings = recordings();
        let mut probes = pin!(recordings.clone().probe_transcription());
        timeout(Duration::from_secs(60), &mut probes).await.unwrap_err();
        assert_eq!(recordings.transcription_failure(), None);
        recordings.recognize(&[], &Recognition::default()).await.unwrap_err();
        // The probes are 5 s apart.
        for is_reported in [false, true] {
            timeout(Duration::from_secs(7), &mut probes).await.unwrap_err();
            assert_eq!(recordings.transcription_failure().is_some(), is_reported);
        }
    }

    #[test]
    fn deletions_are_reported_once_every_pass_has_failed_for_a_while() {
        let start = Instant::now();
        let mut alarm = DeletionAlarm::default();
        let mut is_raised = |minutes: u64, has_failed: bool| {
            let failure =
                has_failed.then(|| RecordingDeletionFailing.finding("cluster", "cause", "step"));
            alarm.after_pass(start + Duration::from_secs(60 * minutes), failure).is_some()
        };
        assert_eq!([0, 14, 15].map(|minutes| is_raised(minutes, true)), [false, false, true]);
        assert!(!is_raised(16, false));
        assert_eq!([17, 31, 32].map(|minutes| is_raised(minutes, true)), [false, false, true]);
    }
}
