//! Writes traces to a node's ring and queries them.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

use holdline_model::privacy::PersonalNumber;
use holdline_model::{Millis, NodeId};
use serde::{Deserialize, Serialize};

use crate::keys::IndexTerm;
use crate::ring::{BlockLocation, RingWriter, Segment, unless_gone};
use crate::{CallSummary, TraceBatch, TraceEntry, TraceEvent, TraceId, TraceKeys, TraceSearch};

/// A query to one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(clippy::large_enum_variant, reason = "one short-lived value per query")]
pub enum TraceRequest {
    /// Returns the summaries that match a search.
    SearchTraces(TraceSearch),
    /// Returns the whole trace that started at about this time.
    ReadTrace(TraceId, Millis),
}

/// One node's response to a query.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeTraces {
    /// The time from which the node has traces.
    pub since: Option<Millis>,
    /// Newest first.
    pub summaries: Vec<CallSummary>,
    /// Oldest first.
    pub entries: Vec<TraceEntry>,
    /// Periods in which the node dropped entries.
    pub losses: Vec<TraceLoss>,
    /// True if some blocks could not be read.
    pub is_damaged: bool,
    /// True if older data was omitted because the query reached its time or size limit.
    pub is_cut: bool,
}

/// A period in which entries were dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TraceLoss {
    /// Time of the first dropped entry.
    pub from: Millis,
    /// Time of the last dropped entry.
    pub until: Millis,
}

/// The responses of all nodes to a query.
#[derive(Clone, Debug, Default)]
pub struct GatheredTraces {
    pub nodes: BTreeMap<NodeId, NodeTraces>,
    /// Nodes that did not respond.
    pub silent: Vec<NodeId>,
}

/// A block of the ring. Summaries have their own blocks, so that a search need not decrypt
/// messages.
#[derive(Debug, Serialize, Deserialize)]
enum RingBlock<S = Vec<CallSummary>, E = Vec<TraceEntry>> {
    Summaries(S),
    Entries(E),
    Loss(TraceLoss),
}

/// Writes traces to the ring. Its methods block on disk I/O and return any I/O error.
#[derive(Debug)]
pub struct TraceWriter {
    ring: RingWriter,
    keys: TraceKeys,
    budget: u64,
}

/// Reads traces from the ring.
#[derive(Clone, Debug)]
pub struct TraceReader {
    pub directory: PathBuf,
    /// The keys with which the ring was written.
    pub keys: TraceKeys,
}

/// The traces that contain a number, and the segments that hold them.
#[derive(Debug, Default)]
pub struct TraceErasure {
    traces: BTreeSet<TraceId>,
    segments: Vec<Segment>,
}

impl TraceErasure {
    /// Returns the number of traces.
    #[must_use]
    pub fn traces(&self) -> usize {
        self.traces.len()
    }

    /// Returns the IDs of the traces.
    #[must_use]
    pub fn ids(&self) -> Vec<TraceId> {
        self.traces.iter().copied().collect()
    }

    /// Returns the number of segments that [`TraceWriter::erase`] must rewrite.
    #[must_use]
    pub fn segments(&self) -> usize {
        self.segments.len()
    }
}

impl TraceWriter {
    /// Opens the ring in a directory. Writes fail until [`TraceWriter::set_limits`] is called.
    pub fn open(directory: &Path, keys: TraceKeys) -> io::Result<Self> {
        let key = keys.encryption.first().ok_or(io::ErrorKind::InvalidInput)?;
        let mut ring = RingWriter::open(directory, *key)?;
        // The number of an erasure that was interrupted is unknown, so all traces must go.
        for marker in unfinished_erasures(directory)? {
            ring.trim(0, Millis(u64::MAX))?;
            std::fs::remove_file(marker)?;
        }
        Ok(Self { ring, keys, budget: 0 })
    }

    /// Rewrites one of the segments of an erasure without its traces. Blocks that cannot be read
    /// are dropped too.
    pub fn erase(&mut self, erasure: &TraceErasure, segment: usize) -> io::Result<()> {
        let Some(segment) = erasure.segments.get(segment) else { return Ok(()) };
        let mut copy =
            Self { ring: self.ring.sibling()?, keys: self.keys.clone(), budget: u64::MAX };
        for location in segment.blocks()? {
            let mut batch = TraceBatch::default();
            match read_block(segment, location, &self.keys) {
                Some(RingBlock::Summaries(summaries)) => batch.summaries = summaries,
                Some(RingBlock::Entries(entries)) => batch.entries = entries,
                Some(RingBlock::Loss(loss)) => copy.write_loss(location.at, loss)?,
                None => {}
            }
            batch.summaries.retain(|summary| !erasure.traces.contains(&summary.trace));
            batch.entries.retain(|entry| !erasure.traces.contains(&entry.trace));
            copy.write(location.at, &batch)?;
        }
        self.ring.replace(segment)
    }

    /// Limits the ring to `bytes` from now on, and removes the segments that lie before `oldest`.
    pub fn set_limits(&mut self, bytes: u64, oldest: Millis) -> io::Result<()> {
        self.budget = bytes;
        self.ring.trim(bytes, oldest)
    }

    /// Returns the total size of the ring's files.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.ring.bytes()
    }

    /// Appends a batch.
    pub fn write(&mut self, now: Millis, batch: &TraceBatch) -> io::Result<()> {
        let traces = batch.entries.chunk_by(|a, b| a.trace == b.trace).flat_map(<[_]>::first);
        let terms = traces.map(|entry| IndexTerm::Entries(entry.trace));
        if !batch.entries.is_empty() {
            self.append(now, terms, &RingBlock::Entries(&batch.entries))?;
        }
        if batch.summaries.is_empty() {
            return Ok(());
        }
        let terms = batch.summaries.iter().flat_map(CallSummary::terms);
        self.append(
            now,
            terms.chain([IndexTerm::Summaries]),
            &RingBlock::Summaries(&batch.summaries),
        )
    }

    /// Records that entries were dropped.
    pub fn write_loss(&mut self, now: Millis, loss: TraceLoss) -> io::Result<()> {
        self.append(now, [IndexTerm::Loss].into_iter(), &RingBlock::Loss(loss))
    }

    fn append<'a>(
        &mut self,
        now: Millis,
        terms: impl Iterator<Item = IndexTerm<'a>>,
        block: &RingBlock<&[CallSummary], &[TraceEntry]>,
    ) -> io::Result<()> {
        let mut terms: Vec<u32> = terms.map(|term| self.keys.term(term)).collect();
        terms.sort_unstable();
        terms.dedup();
        let plain = holdline_codec::encode_message(block).map_err(io::Error::other)?;
        self.ring.append(now, &terms, &plain, self.budget)
    }
}

impl TraceReader {
    /// Creates a file that marks an erasure as unfinished until the caller removes it. If a writer
    /// is opened before that, it discards all traces. Returns `None` if there are no traces.
    pub fn begin_erasure(&self, id: u64) -> io::Result<Option<PathBuf>> {
        let path = self.directory.join(format!("{id}.{ERASING}"));
        let Some(marker) = unless_gone(std::fs::File::create(&path))? else { return Ok(None) };
        marker.sync_all().map(|()| Some(path))
    }

    /// Reads the whole ring, and returns the traces that contain a number in any message.
    pub fn find_number(&self, number: &PersonalNumber) -> io::Result<TraceErasure> {
        let is_in = |entry: &&TraceEntry| match &entry.event {
            TraceEvent::Message(message) | TraceEvent::RecoveredInvite(message) => {
                number.is_spelled_in(&message.bytes)
            }
            TraceEvent::Remark(text) | TraceEvent::Application(text) => {
                number.is_spelled_in(text.as_bytes())
            }
            TraceEvent::Ended(ending) => number.is_spelled_in(ending.cause.text.as_bytes()),
            _ => false,
        };
        let mut found = TraceErasure::default();
        for segment in Segment::list(&self.directory)? {
            for location in segment.blocks()? {
                match read_block(&segment, location, &self.keys) {
                    Some(RingBlock::Summaries(all)) => {
                        found.traces.extend(
                            all.iter()
                                .filter(|summary| summary.contains(number))
                                .map(|summary| summary.trace),
                        );
                    }
                    Some(RingBlock::Entries(all)) => {
                        found.traces.extend(all.iter().filter(is_in).map(|entry| entry.trace))
                    }
                    Some(RingBlock::Loss(_)) | None => {}
                }
            }
        }
        self.locate(found)
    }

    /// Finds the segments that hold the traces of an erasure now.
    pub fn locate(&self, mut found: TraceErasure) -> io::Result<TraceErasure> {
        found.segments.clear();
        let terms = found
            .traces
            .iter()
            .flat_map(|trace| [IndexTerm::Entries(*trace), IndexTerm::Call(trace.as_call())]);
        let terms: Vec<u32> = terms.map(|term| self.keys.term(term)).collect();
        for segment in Segment::list(&self.directory)? {
            if !segment.find(&terms)?.is_empty() {
                found.segments.push(segment);
            }
        }
        Ok(found)
    }

    /// Runs a query on the data written since `oldest`. It reads the newest data first and stops
    /// when `is_late` returns true. Blocks on disk I/O.
    ///
    /// # Errors
    /// Fails if the directory or an index file cannot be read.
    pub fn query(
        &self,
        request: &TraceRequest,
        oldest: Millis,
        is_late: impl Fn() -> bool,
    ) -> io::Result<NodeTraces> {
        let segments = Segment::list(&self.directory)?;
        let since = segments.first().map(|segment| segment.first.max(oldest));
        let (terms, mut not_before) = match request {
            TraceRequest::SearchTraces(search) => (search.terms(), oldest),
            TraceRequest::ReadTrace(trace, started) => (
                vec![IndexTerm::Entries(*trace), IndexTerm::Call(trace.as_call()), IndexTerm::Loss],
                oldest.max(Millis(started.0.saturating_sub(EARLIER_MS))),
            ),
        };
        let terms: Vec<u32> = terms.into_iter().map(|term| self.keys.term(term)).collect();
        let mut found = NodeTraces { since, ..NodeTraces::default() };
        let mut bytes = 0;
        for segment in segments.iter().rev() {
            found.is_cut |= is_late();
            if found.is_cut || segment.last() < not_before {
                break;
            }
            for location in segment.find(&terms)?.into_iter().rev() {
                if location.at < not_before {
                    continue;
                }
                found.is_cut = bytes > MAX_RESPONSE_BYTES || is_late();
                if found.is_cut {
                    break;
                }
                let known = found.entries.len();
                match read_block(segment, location, &self.keys) {
                    Some(block) => not_before = not_before.max(found.take(request, block)),
                    None => found.is_damaged = true,
                }
                bytes += found.entries[known..].iter().map(TraceEntry::bytes).sum::<usize>();
            }
        }
        found.entries.reverse();
        Ok(found)
    }
}

impl NodeTraces {
    /// Adds the matching content of the next older block. Returns a time before which no further
    /// blocks are needed.
    fn take(&mut self, request: &TraceRequest, block: RingBlock) -> Millis {
        match (request, block) {
            (TraceRequest::SearchTraces(search), RingBlock::Summaries(more)) => {
                let more = more.into_iter().filter(|summary| search.matches(summary));
                self.summaries = newest_first(self.summaries.drain(..).chain(more));
                self.summaries.truncate(search.limit);
                let last = self.summaries.last().filter(|_| self.summaries.len() == search.limit);
                return last.map_or(search.from, |last| last.started);
            }
            // The block was selected by a hash collision in the index.
            (TraceRequest::SearchTraces(_), RingBlock::Entries(_) | RingBlock::Loss(_)) => {}
            (TraceRequest::ReadTrace(trace, _), RingBlock::Summaries(more)) => {
                let more = more.into_iter().filter(|summary| summary.trace == *trace);
                self.summaries = newest_first(self.summaries.drain(..).chain(more));
            }
            (TraceRequest::ReadTrace(trace, _), RingBlock::Entries(more)) => {
                self.entries.extend(more.into_iter().rev().filter(|entry| entry.trace == *trace));
            }
            (TraceRequest::ReadTrace(_, started), RingBlock::Loss(loss)) => {
                // Keep the earliest losses: they determine whether the call was affected.
                self.losses.splice(..0, (loss.until >= *started).then_some(loss));
                self.losses.truncate(MAX_LOSSES);
            }
        }
        Millis(0)
    }

    /// Encodes the response for another node.
    pub fn encode(&self) -> io::Result<Vec<u8>> {
        holdline_codec::encode_message(self).map_err(io::Error::other)
    }

    /// Decodes a response from another node.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        holdline_codec::decode_message(bytes).ok()
    }
}

impl GatheredTraces {
    /// Returns one merged summary per trace, newest first.
    #[must_use]
    pub fn summaries(&self) -> Vec<CallSummary> {
        newest_first(self.nodes.values().flat_map(|node| node.summaries.iter().cloned()))
    }

    /// Returns one sentence for each node whose data is missing or incomplete.
    #[must_use]
    pub fn gaps(&self) -> Vec<String> {
        let silent = self.silent.iter().map(|node| {
            format!(
                "node {node} did not respond: any part of the trace that it recorded is missing until it is back"
            )
        });
        let partial = self.nodes.iter().filter_map(|(node, traces)| match (traces.is_damaged, traces.is_cut) {
            (true, _) => Some(format!(
                "node {node} cannot read some of its trace data: the data is damaged, or its \
                 encryption key was removed"
            )),
            (_, true) => Some(format!(
                "node {node} reached the query's time or size limit: older trace data is omitted"
            )),
            (false, false) => None,
        });
        silent.chain(partial).collect()
    }
}

fn read_block(segment: &Segment, location: BlockLocation, keys: &TraceKeys) -> Option<RingBlock> {
    holdline_codec::decode_message(&segment.read(location, &keys.encryption)?).ok()
}

fn unfinished_erasures(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let files = unless_gone(std::fs::read_dir(directory))?.into_iter().flatten().flatten();
    Ok(files
        .map(|file| file.path())
        .filter(|path| path.extension().is_some_and(|extension| extension == ERASING))
        .collect())
}

fn newest_first(summaries: impl Iterator<Item = CallSummary>) -> Vec<CallSummary> {
    let mut summaries: Vec<_> = summaries.collect();
    summaries.sort_by_key(|summary| summary.trace);
    summaries.dedup_by(|other, kept| {
        let is_same = other.trace == kept.trace;
        if is_same {
            kept.merge(std::mem::take(other));
        }
        is_same
    });
    summaries.sort_by_key(|summary| Reverse(summary.position()));
    summaries
}

/// How much earlier another node may have seen the trace's INVITE. The worst case is a redirected
/// call.
const EARLIER_MS: u64 = 600_000;
const MAX_RESPONSE_BYTES: usize = 2 << 20;
/// The extension of the file that marks an unfinished erasure.
const ERASING: &str = "erasing";
const MAX_LOSSES: usize = 8;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_file_is_current() {
        let mut golden = holdline_golden::Golden::new("traces");
        golden.binary::<RingBlock>("block");
        golden.binary::<NodeTraces>("ReadTraces/response");
        golden.check();
    }
}
