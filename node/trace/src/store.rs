//! Traces in a node's ring: what is written there, and the questions that it answers.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use holdline_model::{Millis, NodeId};
use serde::{Deserialize, Serialize};

use crate::keys::IndexTerm;
use crate::ring::{RingWriter, Segment};
use crate::{CallSummary, TraceBatch, TraceEntry, TraceId, TraceKeys, TraceSearch};

/// What a node is asked.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TraceQuestion {
    /// For summaries.
    SearchTraces(TraceSearch),
    /// For all of a trace that began at about this time.
    ReadTrace(TraceId, Millis),
}

/// What a node answers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeTraces {
    /// Since when it has traces.
    pub since: Option<Millis>,
    /// The newest first.
    pub summaries: Vec<CallSummary>,
    /// In order.
    pub entries: Vec<TraceEntry>,
    /// When it could not keep everything.
    pub losses: Vec<TraceLoss>,
    /// Blocks were unreadable.
    pub is_damaged: bool,
    /// There was no time or no room for what is older.
    pub is_cut: bool,
}

/// A time in which entries were dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TraceLoss {
    /// The first one's.
    pub from: Millis,
    /// The last one's.
    pub until: Millis,
}

/// What all nodes answer.
#[derive(Clone, Debug, Default)]
pub struct GatheredTraces {
    /// Those that did.
    pub nodes: BTreeMap<NodeId, NodeTraces>,
    /// Those that did not.
    pub silent: Vec<NodeId>,
}

/// A block of the ring. Summaries lie apart, so that a search opens no messages.
#[derive(Debug, Serialize, Deserialize)]
enum RingBlock<S = Vec<CallSummary>, E = Vec<TraceEntry>> {
    Summaries(S),
    Entries(E),
    Loss(TraceLoss),
}

/// Writes traces. Everything blocks on the disk, and fails as that does.
#[derive(Debug)]
pub struct TraceWriter {
    ring: RingWriter,
    keys: TraceKeys,
    budget: u64,
}

/// Reads them.
#[derive(Clone, Debug)]
pub struct TraceReader {
    /// Where the ring is.
    pub folder: PathBuf,
    /// What it was written with.
    pub keys: TraceKeys,
}

impl TraceWriter {
    /// Goes on with the ring in a folder. It has no room before [`TraceWriter::bound`].
    pub fn open(folder: &Path, keys: TraceKeys) -> io::Result<Self> {
        let key = keys.sealing.first().ok_or(io::ErrorKind::InvalidInput)?;
        Ok(Self { ring: RingWriter::open(folder, *key)?, keys, budget: 0 })
    }

    /// Keeps to so many bytes from now on, and removes what is older than `oldest`.
    pub fn bound(&mut self, bytes: u64, oldest: Millis) -> io::Result<()> {
        self.budget = bytes;
        self.ring.trim(bytes, oldest)
    }

    /// How long its files are.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.ring.bytes()
    }

    /// Appends a batch.
    pub fn write(&mut self, now: Millis, batch: &TraceBatch) -> io::Result<()> {
        let traces = batch.entries.chunk_by(|a, b| a.trace == b.trace).flat_map(<[_]>::first);
        let terms = traces.map(|entry| IndexTerm::Entries(entry.trace));
        self.append(now, terms, &RingBlock::Entries(&batch.entries))?;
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

    /// Notes that entries are missing.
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
    /// Answers from what was written since `oldest`, the newest first, until it `is_late`. Blocks on the disk.
    ///
    /// # Errors
    /// The folder or an index cannot be read.
    pub fn answer(
        &self,
        question: &TraceQuestion,
        oldest: Millis,
        is_late: impl Fn() -> bool,
    ) -> io::Result<NodeTraces> {
        let segments = Segment::list(&self.folder)?;
        let since = segments.first().map(|segment| segment.first.max(oldest));
        let (terms, mut not_before) = match question {
            TraceQuestion::SearchTraces(search) => (search.terms(), oldest),
            TraceQuestion::ReadTrace(trace, started) => (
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
            for place in segment.find(&terms)?.into_iter().rev() {
                if place.at < not_before {
                    continue;
                }
                found.is_cut = bytes > ANSWER_BYTES || is_late();
                if found.is_cut {
                    break;
                }
                let known = found.entries.len();
                let plain = segment.read(place, &self.keys.sealing);
                match plain.and_then(|plain| holdline_codec::decode_message(&plain).ok()) {
                    Some(block) => not_before = not_before.max(found.take(question, block)),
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
    /// Takes what is asked for from the next older block. Blocks before the time that it answers are not needed.
    fn take(&mut self, question: &TraceQuestion, block: RingBlock) -> Millis {
        match (question, block) {
            (TraceQuestion::SearchTraces(search), RingBlock::Summaries(more)) => {
                let more = more.into_iter().filter(|it| search.matches(it));
                self.summaries = newest_first(self.summaries.drain(..).chain(more));
                self.summaries.truncate(search.limit);
                let last = self.summaries.last().filter(|_| self.summaries.len() == search.limit);
                return last.map_or(Millis(0), |last| last.started);
            }
            // A term that is another's by chance.
            (TraceQuestion::SearchTraces(_), RingBlock::Entries(_) | RingBlock::Loss(_)) => {}
            (TraceQuestion::ReadTrace(trace, _), RingBlock::Summaries(more)) => {
                let more = more.into_iter().filter(|it| it.trace == *trace);
                self.summaries = newest_first(self.summaries.drain(..).chain(more));
            }
            (TraceQuestion::ReadTrace(trace, _), RingBlock::Entries(more)) => {
                self.entries.extend(more.into_iter().rev().filter(|it| it.trace == *trace));
            }
            (TraceQuestion::ReadTrace(_, started), RingBlock::Loss(loss)) => {
                // The earliest tell whether the call was touched.
                self.losses.splice(..0, (loss.until >= *started).then_some(loss));
                self.losses.truncate(MAX_LOSSES);
            }
        }
        Millis(0)
    }

    /// For another node.
    pub fn encode(&self) -> io::Result<Vec<u8>> {
        holdline_codec::encode_message(self).map_err(io::Error::other)
    }

    /// From another node.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        holdline_codec::decode_message(bytes).ok()
    }
}

impl GatheredTraces {
    /// One for each trace, the newest first.
    #[must_use]
    pub fn summaries(&self) -> Vec<CallSummary> {
        newest_first(self.nodes.values().flat_map(|node| node.summaries.iter().cloned()))
    }

    /// The nodes whose part is missing or not whole, a sentence each.
    #[must_use]
    pub fn gaps(&self) -> Vec<String> {
        let silent = self.silent.iter().map(|node| {
            format!(
                "node {node} does not answer: if it saw a part, that is missing until it is back"
            )
        });
        let partial = self.nodes.iter().filter_map(|(node, it)| match (it.is_damaged, it.is_cut) {
            (true, _) => {
                Some(format!("node {node} cannot read a part: it is damaged, or its key is gone"))
            }
            (_, true) => {
                Some(format!("node {node} had too much to read: older parts are left out"))
            }
            (false, false) => None,
        });
        silent.chain(partial).collect()
    }
}

fn newest_first(summaries: impl Iterator<Item = CallSummary>) -> Vec<CallSummary> {
    let mut summaries: Vec<_> = summaries.collect();
    summaries.sort_by_key(|it| it.trace);
    summaries.dedup_by(|other, kept| {
        let is_same = other.trace == kept.trace;
        if is_same {
            kept.merge(std::mem::take(other));
        }
        is_same
    });
    summaries.sort_by_key(|it| Reverse(it.position()));
    summaries
}

/// Another node may have seen a trace's INVITE so much earlier: before a redirection, at worst.
const EARLIER_MS: u64 = 600_000;
const ANSWER_BYTES: usize = 2 << 20;
const MAX_LOSSES: usize = 8;
