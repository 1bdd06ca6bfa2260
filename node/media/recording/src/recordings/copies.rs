//! Keeps the audio that nodes store in their directories on two of them.
//!
//! A manifest names each directory that may have its audio, if only by an empty run. The directories
//! themselves tell what they have. A node fetches its copy from one that has it, so a recording that is
//! being written and one that is being repaired are copied in the same way.
//!
//! Invariant: a node is named in the committed manifest before it gets a copy, so a deletion finds it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use holdline_cluster::forward::Query;
use holdline_model::hash::{fnv1a, mix};
use holdline_model::recording::{Manifest, Place, RecordingId, Run, SEGMENT_MS};
use holdline_model::{Name, NodeId};
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

use super::{ReadSegment, Recordings, Shared};
use crate::segment::SegmentName;

/// The most segments that one request copies. Each is synced.
const SEGMENTS_AT_ONCE: u32 = 32;

/// How long a writer waits for the second copy of a segment. The next segment makes up for it.
const MIRROR_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a node has to tell what it has of a page of recordings.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(5);

/// A member that is running.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LiveNode {
    /// Its ID.
    pub node: NodeId,
    /// Its PoP.
    pub pop: Name,
    /// Whether it can store more audio.
    pub has_space: bool,
}

/// Where one run of a recording is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RunCopies {
    last: SegmentName,
    /// The members that have all of it.
    pub holders: Vec<NodeId>,
    /// The members that may have it, but have not responded.
    pub unknown: Vec<NodeId>,
}

/// Makes the node fetch what it lacks of a run, up to the segment `last`. Returns the number of
/// segments that it then has.
#[derive(Serialize, Deserialize)]
pub(crate) struct CopySegments {
    from: NodeId,
    last: SegmentName,
}

impl Query for CopySegments {
    const NAME: &'static str = "CopySegments";
    type Response = u32;
}

/// Returns the stored size of the run of each segment, in bytes.
#[derive(Serialize, Deserialize)]
pub(crate) struct MeasureRuns(Vec<SegmentName>);

impl Query for MeasureRuns {
    const NAME: &'static str = "MeasureRuns";
    type Response = Vec<u64>;
}

pub(crate) fn serve(shared: &Arc<Shared>) {
    let forwarder = &shared.parts.forwarder;
    forwarder.serve(shared, |shared, _, query: CopySegments| async move {
        fetch_copy(&shared, query).await
    });
    forwarder.serve(shared, |shared, _, MeasureRuns(runs)| async move {
        let measure = shared.on_disk(&shared.disk_reads, move |directory| {
            runs.iter().map(|run| directory.length(run)).collect()
        });
        measure.await
    });
}

async fn fetch_copy(shared: &Shared, query: CopySegments) -> Result<u32, String> {
    let CopySegments { from, last } = query;
    let length = shared.on_disk(&shared.disk_reads, move |directory| directory.length(&last));
    // A segment that is shorter than a full one may be torn, so it is fetched again.
    let first = u32::try_from(length.await? / last.max_bytes() as u64).unwrap_or(u32::MAX);
    let end = last.index.saturating_add(1).min(first.saturating_add(SEGMENTS_AT_ONCE));
    for index in first..end {
        let name = SegmentName { index, ..last };
        let bytes = shared.parts.forwarder.query(from, &ReadSegment(name)).await;
        let bytes = bytes.map_err(|error| error.to_string())?;
        if bytes.is_empty() {
            return Err(format!("node {from} lacks segment {index}"));
        }
        shared.on_disk(&shared.disk_writes, move |directory| directory.put(&name, &bytes)).await?;
    }
    Ok(end.max(first))
}

/// Returns the nodes whose directories a manifest names, each once.
pub(crate) fn named_nodes(manifest: &Manifest) -> Vec<NodeId> {
    let mut nodes = Vec::new();
    for run in &manifest.runs {
        if let Place::Directory(node) = run.place
            && !nodes.contains(&node)
        {
            nodes.push(node);
        }
    }
    nodes
}

/// Returns the last segment and the stored size of each run that has audio in a directory.
fn stored_runs(manifest: &Manifest) -> impl Iterator<Item = (SegmentName, u64)> {
    let is_dual = manifest.recording.settings.channels.count() == 2;
    let has_audio = |run: &&Run| run.place != Place::S3 && run.length_ms > 0;
    manifest.runs.iter().filter(has_audio).map(move |run| {
        let index = (run.length_ms - 1) / SEGMENT_MS;
        let last = SegmentName { recording: Some(manifest.id), run: run.id, index, is_dual };
        let before = u64::from(index) * last.max_bytes() as u64;
        (last, before + last.bytes_of(run.length_ms - index * SEGMENT_MS) as u64)
    })
}

impl Recordings {
    /// Returns the members that are running. It is empty until all members can keep copies.
    #[must_use]
    pub fn live_nodes(&self) -> Vec<LiveNode> {
        (self.0.parts.live)()
    }

    /// Returns the node for the second copy of what `holder` has of a recording, if any can take it.
    /// It is one that the manifest names already, or else one in the holder's PoP.
    #[must_use]
    pub fn second_node(&self, manifest: &Manifest, holder: NodeId) -> Option<NodeId> {
        let live = self.live_nodes();
        let pop = live.iter().find(|live| live.node == holder).map(|live| &live.pop);
        let named = named_nodes(manifest);
        let spread = fnv1a(&manifest.id.key());
        let others = live.iter().filter(|live| live.node != holder && live.has_space);
        let rank = |live: &&LiveNode| {
            (named.contains(&live.node), Some(&live.pop) == pop, mix(spread ^ live.node.0))
        };
        others.max_by_key(rank).map(|live| live.node)
    }

    /// Has `to` copy a run of this node up to a segment that was just stored. A failure is made up for
    /// by the next segment, or by the leader.
    pub(crate) async fn mirror(&self, to: NodeId, last: SegmentName) {
        let query = CopySegments { from: self.0.parts.config.node.id, last };
        let _repaired = timeout(MIRROR_TIMEOUT, self.0.parts.forwarder.query(to, &query)).await;
    }

    /// Asks the members which of them have the runs of each manifest.
    pub async fn survey(
        &self,
        manifests: &[Manifest],
        is_member: impl Fn(NodeId) -> bool,
    ) -> BTreeMap<RecordingId, Vec<RunCopies>> {
        let mut wanted: BTreeMap<NodeId, Vec<(SegmentName, u64)>> = BTreeMap::new();
        let mut copies = BTreeMap::new();
        for manifest in manifests {
            for node in named_nodes(manifest).into_iter().filter(|node| is_member(*node)) {
                wanted.entry(node).or_default().extend(stored_runs(manifest));
            }
            let unasked = |(last, _)| RunCopies { last, holders: Vec::new(), unknown: Vec::new() };
            copies.insert(manifest.id, stored_runs(manifest).map(unasked).collect::<Vec<_>>());
        }
        wanted.retain(|_, runs| !runs.is_empty());
        let ask = async |(node, runs): (&NodeId, &Vec<(SegmentName, u64)>)| {
            let query = MeasureRuns(runs.iter().map(|(last, _)| *last).collect());
            let forwarder = &self.0.parts.forwarder;
            let mut asked = forwarder.query_all([*node], &query, |_| sleep(SURVEY_TIMEOUT)).await;
            asked.by_node.remove(node).unwrap_or_default()
        };
        let mut asking = Vec::new();
        for entry in &wanted {
            asking.push(ask(entry));
        }
        let lengths = futures::future::join_all(asking).await;
        for ((node, runs), lengths) in wanted.iter().zip(lengths) {
            for (at, (last, needed)) in runs.iter().enumerate() {
                let of_recording = last.recording.and_then(|id| copies.get_mut(&id));
                let Some(run) = of_recording.into_iter().flatten().find(|run| run.last == *last)
                else {
                    continue;
                };
                match lengths.get(at) {
                    Some(length) if length >= needed => run.holders.push(*node),
                    Some(_) => {}
                    None => run.unknown.push(*node),
                }
            }
        }
        copies
    }

    /// Has `to` copy all of a run from `from`. The manifest must name `to`.
    ///
    /// # Errors
    /// Returns the cause for the operator. What was copied is kept.
    pub async fn copy(&self, run: &RunCopies, from: NodeId, to: NodeId) -> Result<(), String> {
        let query = CopySegments { from, last: run.last };
        loop {
            let copied = self.0.parts.forwarder.query(to, &query).await;
            if copied.map_err(|error| error.to_string())? > run.last.index {
                return Ok(());
            }
        }
    }
}
