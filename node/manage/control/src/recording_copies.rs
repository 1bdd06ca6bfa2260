//! Keeps two copies of the recordings that nodes store in their directories.
//!
//! The writer makes the second copy as it records. The leader checks each recording once it is complete,
//! and all of them whenever a disk may have been lost, and has what is missing copied.
//!
//! A member that is down may still have its copies, so nothing is copied on its account until it is back
//! or removed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::stream::{self, StreamExt as _};
use holdline_model::alarm::Finding;
use holdline_model::recording::{
    Listing, MAX_PER_COMMAND, Manifest, Place, RecordingChange, RecordingCommand, RecordingId,
    Written,
};
use holdline_model::{Command, Format, Incarnation, Millis, NodeId, NodeRole, counted};
use holdline_recording::{Recordings, RunCopies};
use holdline_runtime::{Replica, ReplicaError};
use holdline_storage::StateError;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};
use tracing::info;

use crate::health::rules::AlarmKind::{RecordingCopiesLow, RecordingsLost};

/// The pause between two rounds, and between two pages of a pass.
const ROUND: Duration = Duration::from_secs(2);
const PAGE_PAUSE: Duration = Duration::from_millis(50);
/// The time after which all recordings are checked although no member has changed, and the same
/// while copying fails.
const PASS_EVERY: Duration = Duration::from_secs(3_600);
const RETRY_EVERY: Duration = Duration::from_secs(60);
/// A recording is listed by the time of its start, which precedes its commit by less than this.
const LISTING_DELAY_MS: u64 = 2_000;
/// The number of runs that are copied at once.
const COPIES_AT_ONCE: usize = 4;

/// Checks and restores the copies through this node. Clones are cheap.
#[derive(Clone, Debug)]
pub(crate) struct RecordingCopies {
    pub(crate) replica: Replica,
    pub(crate) recordings: Recordings,
}

/// The recordings that could not be given two copies, each kind with its number and an example.
#[derive(Debug, Default)]
struct Shortfall {
    single: Option<(u64, String)>,
    lost: Option<(u64, RecordingId)>,
}

/// How far the leader has checked the recordings, in the order of their start.
struct Pass {
    /// The members and their runs when the pass began. Any change may mean that a disk is gone.
    members: BTreeMap<NodeId, (Incarnation, bool)>,
    began: Instant,
    /// The key of the next listing. Once it has reached the newest, the pass follows new recordings.
    next: Vec<u8>,
    has_caught_up: bool,
    /// The recordings that it has passed before they were complete.
    unfinished: BTreeSet<RecordingId>,
    shortfall: Shortfall,
}

impl RecordingCopies {
    /// Runs on every node, and is idle unless the node leads. `findings` has the alarms.
    pub(crate) async fn run(self, findings: Arc<Mutex<Vec<Finding>>>) {
        let mut current: Option<Pass> = None;
        loop {
            let is_busy = current.as_ref().is_some_and(|pass| !pass.has_caught_up);
            sleep(if is_busy { PAGE_PAUSE } else { ROUND }).await;
            let raft = &self.replica.raft;
            let leads = raft.leadership().borrow().is_me && raft.knows_time();
            if !leads || self.replica.state.format() < Format::V2 {
                current = None;
                findings.lock().clear();
                continue;
            }
            let members = self.members();
            current.take_if(|pass| pass.is_over(&members));
            let pass = current.get_or_insert_with(|| Pass::new(members));
            // An operator who replaces disks in turn must not see a green status before the copies are made.
            let is_catching_up = !pass.has_caught_up;
            let on_copy = || {
                if is_catching_up {
                    let kind = RecordingCopiesLow;
                    let cause = "recordings that only one member has are being copied";
                    let step = "wait for that before you replace or remove another node";
                    let mut findings = findings.lock();
                    findings.retain(|found| found.key.kind != kind.as_str());
                    findings.push(kind.finding("cluster", cause, step));
                }
            };
            if self.advance(pass, on_copy).await.is_err() {
                sleep(ROUND).await;
            } else if pass.has_caught_up {
                *findings.lock() = pass.shortfall.findings();
            }
        }
    }

    /// Has the complete recordings copied that only `node` has. Returns of how many it may still have the
    /// only copy.
    pub(crate) async fn evacuate(&self, node: NodeId) -> Result<u64, ReplicaError> {
        let mut next = Listing::prefix(None);
        let mut count = 0;
        loop {
            let listed = self.list(&mut next, Millis(u64::MAX)).await?;
            if listed.is_empty() {
                return Ok(count);
            }
            let mut manifests = self.read(listed).await?;
            let place = Place::Directory(node);
            manifests.retain(|manifest| {
                manifest.is_complete && manifest.runs.iter().any(|run| run.place == place)
            });
            self.keep_only_on(node, &mut manifests).await;
            self.restore(&manifests, true, &mut Shortfall::default(), || ()).await?;
            self.keep_only_on(node, &mut manifests).await;
            count += manifests.len() as u64;
        }
    }

    /// Keeps the manifests with audio that `node` may have, and that no other member is known to have.
    async fn keep_only_on(&self, node: NodeId, manifests: &mut Vec<Manifest>) {
        let is_only_there = |run: &RunCopies| {
            run.holders == [node] || (run.holders.is_empty() && run.unknown.contains(&node))
        };
        let copies = self.survey(manifests).await;
        manifests.retain(|known| copies.get(&known.id).into_iter().flatten().any(is_only_there));
    }

    /// Returns the incarnation of each member that can store audio, and whether it runs.
    fn members(&self) -> BTreeMap<NodeId, (Incarnation, bool)> {
        let live = self.recordings.live_nodes();
        let is_live = |node| live.iter().any(|live| live.node == node);
        let nodes = self.replica.state.nodes();
        let members = nodes
            .iter()
            .filter(|record| record.removed.is_none() && record.role != NodeRole::Witness);
        members.map(|record| (record.node, (record.incarnation, is_live(record.node)))).collect()
    }

    /// Checks the next page, and once there is none, the recordings that have been completed since.
    async fn advance(
        &self,
        pass: &mut Pass,
        on_copy: impl Fn() + Sync,
    ) -> Result<(), ReplicaError> {
        let until = Millis(self.replica.clock.utc().0.saturating_sub(LISTING_DELAY_MS));
        let mut next = pass.next.clone();
        let mut due = self.list(&mut next, until).await?;
        let has_caught_up = due.len() < MAX_PER_COMMAND;
        if has_caught_up {
            due.extend(&pass.unfinished);
        }
        for page in due.chunks(MAX_PER_COMMAND) {
            let (complete, unfinished): (Vec<Manifest>, Vec<Manifest>) =
                self.read(page.to_vec()).await?.into_iter().partition(|known| known.is_complete);
            self.restore(&complete, pass.members.len() > 1, &mut pass.shortfall, &on_copy).await?;
            for id in page {
                pass.unfinished.remove(id);
            }
            pass.unfinished.extend(unfinished.iter().map(|manifest| manifest.id));
        }
        pass.next = next;
        pass.has_caught_up = has_caught_up;
        Ok(())
    }

    /// Has each run copied that only one member has. `on_copy` is called first if there is any.
    async fn restore(
        &self,
        manifests: &[Manifest],
        is_cluster: bool,
        shortfall: &mut Shortfall,
        on_copy: impl Fn(),
    ) -> Result<(), ReplicaError> {
        let mut copies = self.survey(manifests).await;
        let mut jobs = Vec::new();
        let mut claims = Vec::new();
        for manifest in manifests {
            let id = manifest.id;
            let mut runs = copies.remove(&id).unwrap_or_default();
            runs.retain(|run| run.unknown.is_empty());
            if runs.iter().any(|run| run.holders.is_empty()) {
                shortfall.lost.get_or_insert((0, id)).0 += 1;
            }
            for run in runs {
                let (&[from], true) = (&run.holders[..], is_cluster) else { continue };
                let Some(to) = self.recordings.second_node(manifest, from) else {
                    shortfall.add_single(id, "no other running member has space for it");
                    break;
                };
                claims.push(Written::claim(id, Place::Directory(to)));
                jobs.push((id, run, from, to));
            }
        }
        if !jobs.is_empty() {
            on_copy();
        }
        claims.dedup();
        self.claim(&claims).await?;
        let mut copying = Vec::new();
        for (id, run, from, to) in &jobs {
            copying.push(async move { (*id, self.recordings.copy(run, *from, *to).await) });
        }
        let outcomes: Vec<_> = stream::iter(copying).buffered(COPIES_AT_ONCE).collect().await;
        let runs = outcomes.iter().filter(|(_, outcome)| outcome.is_ok()).count();
        if runs > 0 {
            info!(event = "recording.copied", runs, "restored the second copy of recorded audio");
        }
        let failures: BTreeMap<RecordingId, String> =
            outcomes.into_iter().filter_map(|(id, outcome)| Some((id, outcome.err()?))).collect();
        for (id, cause) in failures {
            shortfall.add_single(id, &cause);
        }
        // A recording may have been deleted meanwhile. This has its new copy deleted too.
        self.claim(&claims).await
    }

    async fn claim(&self, claims: &[Written]) -> Result<(), ReplicaError> {
        for claims in claims.chunks(MAX_PER_COMMAND) {
            let change = RecordingChange::Written(claims.to_vec());
            let command = RecordingCommand { change, at: self.replica.clock.now() };
            self.replica.committed(&Command::Recording(Box::new(command))).await?;
        }
        Ok(())
    }

    async fn survey(&self, manifests: &[Manifest]) -> BTreeMap<RecordingId, Vec<RunCopies>> {
        let members = self.members();
        self.recordings.survey(manifests, |node| members.contains_key(&node)).await
    }

    /// Returns a page of the recordings that have started before `until`, and moves `next` after it.
    async fn list(
        &self,
        next: &mut Vec<u8>,
        until: Millis,
    ) -> Result<Vec<RecordingId>, ReplicaError> {
        let from = next.clone();
        let read = self.replica.read(move |state| state.scan_keyed(&from, MAX_PER_COMMAND));
        let mut page: Vec<(Vec<u8>, Listing)> = read.await?;
        let end = Listing::key(&Listing::prefix(None), until, None);
        page.retain(|(key, _)| *key < end);
        if let Some((key, _)) = page.last() {
            *next = [key.as_slice(), &[0]].concat();
        }
        Ok(page.into_iter().map(|(_, listing)| listing.id).collect())
    }

    /// Returns the manifests that still exist.
    async fn read(&self, ids: Vec<RecordingId>) -> Result<Vec<Manifest>, ReplicaError> {
        let read = self.replica.read(move |state| -> Result<Vec<Option<Manifest>>, StateError> {
            ids.into_iter().map(|id| state.recording(id)).collect()
        });
        Ok(read.await?.into_iter().flatten().collect())
    }
}

impl Pass {
    fn new(members: BTreeMap<NodeId, (Incarnation, bool)>) -> Self {
        Self {
            members,
            began: Instant::now(),
            next: Listing::prefix(None),
            has_caught_up: false,
            unfinished: BTreeSet::new(),
            shortfall: Shortfall::default(),
        }
    }

    /// Returns whether all recordings are to be checked again.
    fn is_over(&self, members: &BTreeMap<NodeId, (Incarnation, bool)>) -> bool {
        let every = if self.shortfall.single.is_some() { RETRY_EVERY } else { PASS_EVERY };
        self.members != *members || (self.has_caught_up && self.began.elapsed() >= every)
    }
}

impl Shortfall {
    fn add_single(&mut self, id: RecordingId, cause: &str) {
        self.single.get_or_insert_with(|| (0, format!("{id}: {cause}"))).0 += 1;
    }

    fn findings(&self) -> Vec<Finding> {
        let single = self.single.iter().map(|(count, example)| {
            let recordings = counted(*count, "recording");
            (RecordingCopiesLow, format!("only one member has {recordings}, such as {example}"))
        });
        let lost = self.lost.iter().map(|(count, id)| {
            let recordings = counted(*count, "recording");
            (RecordingsLost, format!("no member has all the audio of {recordings}, such as {id}"))
        });
        let all = single.chain(lost);
        all.map(|(kind, cause)| kind.finding("cluster", &cause, kind.remedy())).collect()
    }
}
