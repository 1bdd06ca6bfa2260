//! The segments of one recording on their way to the store. No I/O.
//!
//! Invariant: a segment is written only once it has been checked against a manifest that was read after
//! a barrier that began after its last sample. It then has nothing of a pause, or from after the stop.
//!
//! Invariant: a run is continued only with the segment that begins at its end, so an index never
//! stands for two segments.

use std::collections::VecDeque;

use holdline_model::recording::{MAX_RUNS, Manifest, Place, RecordingId, Run, SEGMENT_MS, Written};
use holdline_model::{Millis, Name};
use holdline_recording::{SILENCE, Segment, Tape};

use super::pool::{Pool, Share};

/// A segment, and the memory that it counts as.
#[derive(Debug)]
pub(super) struct Buffered {
    pub(super) segment: Segment,
    _memory: Share,
}

/// What a spool had when a read barrier began.
#[derive(Clone, Copy, Debug)]
pub(super) struct Horizon {
    until: Millis,
    is_closed: bool,
}

#[derive(Debug)]
pub(super) struct Spool {
    pub(super) id: RecordingId,
    pub(super) tenant: Name,
    opened_at: Millis,
    /// When this node stopped recording. No segment follows.
    closed_at: Option<Millis>,
    unchecked: VecDeque<Buffered>,
    checked: VecDeque<Buffered>,
    /// The latest check, and the stop that it has found.
    horizon: Option<Horizon>,
    stopped_at: Option<Millis>,
    /// Whether the manifest accepts no more audio from this spool.
    is_void: bool,
    /// The latest run, with what the store has confirmed.
    run: Option<Run>,
    /// The IDs of the runs that have audio.
    runs: Vec<u64>,
    has_failed: bool,
    /// The first cause for which audio was lost, until it is taken. A tenant may see it.
    pub(super) failure: Option<&'static str>,
}

impl Spool {
    pub(super) const fn new(id: RecordingId, tenant: Name, now: Millis) -> Self {
        Self {
            id,
            tenant,
            opened_at: now,
            closed_at: None,
            unchecked: VecDeque::new(),
            checked: VecDeque::new(),
            horizon: None,
            stopped_at: None,
            is_void: false,
            run: None,
            runs: Vec::new(),
            has_failed: false,
            failure: None,
        }
    }

    pub(super) fn add(&mut self, segment: Segment, memory: &Pool) {
        if self.is_void {
            return;
        }
        match memory.try_take(&self.tenant, segment.mulaw.len()) {
            Some(share) => self.unchecked.push_back(Buffered { segment, _memory: share }),
            None => self.fail("too much audio is waiting for the store"),
        }
    }

    pub(super) const fn close(&mut self, at: Option<Millis>) {
        self.closed_at = at;
    }

    pub(super) fn fail(&mut self, cause: &'static str) {
        if !std::mem::replace(&mut self.has_failed, true) {
            self.failure = Some(cause);
        }
    }

    /// Drops audio that has waited too long. It drops more than it must, because each loss takes a run.
    pub(super) fn expire(&mut self, now: Millis) {
        let age = |buffered: &Buffered| now.since(buffered.segment.until());
        let cause = match (self.checked.front().map(age), self.unchecked.front().map(age)) {
            (Some(age), _) if age > MAX_WAIT_MS => "the store has failed, or is too slow",
            (_, Some(age)) if age > MAX_WAIT_MS => "the node has had no quorum",
            _ => return,
        };
        self.checked.retain(|buffered| age(buffered) <= KEPT_MS);
        self.unchecked.retain(|buffered| age(buffered) <= KEPT_MS);
        self.fail(cause);
    }

    /// Returns what a barrier that begins now would cover, if one is needed.
    pub(super) fn wants_check(&self) -> Option<Horizon> {
        let is_closed = self.closed_at.is_some();
        let until = self.unchecked.back().map(|buffered| buffered.segment.until());
        let is_current = self.horizon.is_some_and(|horizon| horizon.is_closed == is_closed);
        (until.is_some() || !is_current)
            .then(|| Horizon { until: until.unwrap_or(Millis(0)), is_closed })
    }

    /// Applies the manifest that was read after a barrier.
    pub(super) fn check(&mut self, horizon: Horizon, manifest: Option<&Manifest>) {
        self.horizon = Some(horizon);
        self.stopped_at = manifest.and_then(|manifest| manifest.stopped_at);
        let Some(manifest) = manifest.filter(|manifest| !manifest.is_complete) else {
            if manifest.is_none() && self.closed_at.is_none() {
                self.fail("the tenant's quota for recordings is used up");
            }
            return self.void();
        };
        let is_ours = |run: &Run| self.run.as_ref().is_some_and(|ours| ours.id == run.id);
        if manifest.runs.len() >= MAX_RUNS && !manifest.runs.iter().any(is_ours) {
            self.fail("the recording has been interrupted too often");
            return self.void();
        }
        let is_covered = |buffered: &mut Buffered| buffered.segment.until() <= horizon.until;
        while let Some(mut buffered) = self.unchecked.pop_front_if(is_covered) {
            let segment = &mut buffered.segment;
            segment.truncate(manifest.stopped_at.unwrap_or(Millis(u64::MAX)));
            if segment.mulaw.is_empty() || self.is_superseded(segment, manifest) {
                continue;
            }
            for pause in &manifest.recording.pauses {
                let [before, after] = Tape::TOLERANCE_MS;
                let from = Millis(pause.from.0.saturating_sub(before));
                let until = pause.until.map(|until| until.plus_ms(after));
                segment.blank(from, until.unwrap_or(Millis(u64::MAX)));
            }
            self.checked.push_back(buffered);
        }
    }

    /// Returns whether a segment is silent because a successor has had the call. An isolated node goes on
    /// recording, and its earlier run would hide the successor's.
    fn is_superseded(&self, segment: &Segment, manifest: &Manifest) -> bool {
        let overlaps = |run: &Run| {
            let until = run.from.plus_ms(u64::from(run.length_ms) + UNREPORTED_MS);
            run.from > self.opened_at
                && !self.runs.contains(&run.id)
                && run.from < segment.until()
                && segment.from < until
        };
        manifest.runs.iter().any(overlaps) && segment.mulaw.iter().all(|sample| *sample == SILENCE)
    }

    fn void(&mut self) {
        self.is_void = true;
        self.unchecked.clear();
        self.checked.clear();
    }

    pub(super) fn has_checked(&self) -> bool {
        !self.checked.is_empty()
    }

    pub(super) fn is_behind(&self, now: Millis) -> bool {
        self.checked.front().is_some_and(|oldest| now.since(oldest.segment.until()) > BEHIND_MS)
    }

    /// Takes the next segment to write, with the run that it continues at `place`, if there is one.
    /// [`Self::written`] must follow before the next is taken.
    pub(super) fn take(&mut self, place: &Place) -> Option<(Buffered, Option<Run>)> {
        let buffered = self.checked.pop_front()?;
        let continues = |run: &Run| {
            run.place == *place
                && run.length_ms.is_multiple_of(SEGMENT_MS)
                && run.from.plus_ms(run.length_ms.into()) == buffered.segment.from
        };
        let run = self.run.clone().filter(continues);
        Some((buffered, run))
    }

    /// Handles the end of a write to `run`, and returns what must be reported.
    pub(super) fn written(
        &mut self,
        buffered: Buffered,
        mut run: Run,
        is_stored: bool,
    ) -> Option<Written> {
        if !is_stored {
            self.run = Some(run);
            if !self.is_void {
                self.checked.push_front(buffered);
            }
            return None;
        }
        if run.length_ms == 0 {
            self.runs.push(run.id);
        }
        run.length_ms = run.length_ms.saturating_add(buffered.segment.length_ms());
        self.run = Some(run.clone());
        Some(Written { id: self.id, run: Some(run), failure: None, is_last: false })
    }

    /// Returns whether nothing is left to do, provided that no write is in progress.
    pub(super) fn is_done(&self, now: Millis) -> bool {
        let is_checked = self.horizon.is_some_and(|horizon| horizon.is_closed);
        let is_overdue = self.closed_at.is_some_and(|at| now.since(at) > MAX_WAIT_MS);
        self.unchecked.is_empty() && self.checked.is_empty() && (is_checked || is_overdue)
    }

    /// Returns the report that completes the recording, if this node had it until its stop.
    pub(super) fn last_report(&self) -> Option<Written> {
        let is_last = self.closed_at?.plus_ms(MAX_SKEW_MS) >= self.stopped_at? && !self.is_void;
        is_last.then_some(Written { id: self.id, run: None, failure: None, is_last })
    }
}

/// Returns the report that adds a place to a manifest, as an empty run. A deletion then finds even
/// the segments that a node has stored there just before its death.
pub(super) fn claim(manifest: &Manifest, place: &Place) -> Option<Written> {
    if manifest.stopped_at.is_some() || manifest.runs.iter().any(|run| run.place == *place) {
        return None;
    }
    Some(Written::claim(manifest.id, place.clone()))
}

/// How long a segment waits for a quorum or the store, and the age of those that are then kept.
const MAX_WAIT_MS: u64 = 30_000;
const KEPT_MS: u64 = 20_000;

/// A store is behind if audio that it could have taken is this old.
const BEHIND_MS: u64 = 10_000;

/// How far a run may have got beyond its last report.
const UNREPORTED_MS: u64 = 3_000;

/// How far the clock of a call's owner may be ahead of this node's.
const MAX_SKEW_MS: u64 = 200;

#[cfg(test)]
mod tests {
    use holdline_model::program::Dialect;
    use holdline_model::recording::{
        ActiveRecording, Pause, RecordingSettings, RecordingSource, Subject,
    };
    use holdline_model::{CallId, SlotId};

    use super::*;

    const ID: RecordingId =
        RecordingId { subject: Subject::Call(CallId { slot: SlotId(0), nonce: 1 }), number: 1 };

    fn manifest() -> Manifest {
        let settings = RecordingSettings::default();
        let source = RecordingSource::Api;
        Manifest {
            id: ID,
            recording: ActiveRecording::new(
                "acme".into(),
                source,
                Dialect::Json,
                settings,
                Millis(0),
            ),
            created_at: Millis(0),
            stopped_at: None,
            is_complete: false,
            runs: Vec::new(),
            failure: None,
            transcript: None,
            generation: 0,
            call: None,
            parties: Vec::new(),
        }
    }

    fn run(id: u64, from: Millis, length_ms: u32) -> Run {
        Run { id, place: Place::S3, key: bytes::Bytes::new(), from, length_ms }
    }

    /// Adds the segments that start at these seconds.
    fn add(spool: &mut Spool, seconds: &[u64], sample: u8) {
        for second in seconds {
            let segment = Segment {
                from: Millis(second * 1_000),
                is_dual: false,
                mulaw: vec![sample; 16_000],
            };
            spool.add(segment, &Pool::new(1 << 20));
        }
    }

    fn check(spool: &mut Spool, manifest: &Manifest) {
        let horizon = spool.wants_check().unwrap();
        spool.check(horizon, Some(manifest));
    }

    /// Writes all that is checked. Returns the start and the length of the run after each segment.
    fn write(spool: &mut Spool) -> Vec<(u64, u32)> {
        let next = || {
            let (buffered, known) = spool.take(&Place::S3)?;
            let from = buffered.segment.from;
            let run =
                spool.written(buffered, known.unwrap_or_else(|| run(from.0, from, 0)), true)?.run?;
            Some((run.from.0, run.length_ms))
        };
        std::iter::from_fn(next).collect()
    }

    #[test]
    fn only_what_a_barrier_covers_is_written_without_its_pauses_and_up_to_the_stop() {
        let mut spool = Spool::new(ID, "acme".into(), Millis(0));
        add(&mut spool, &[0], 1);
        let horizon = spool.wants_check().unwrap();
        add(&mut spool, &[2, 4], 1);
        let mut manifest = manifest();
        let pause = Pause { from: Millis(500), until: Some(Millis(1_000)), is_skipped: false };
        manifest.recording.pauses.push(pause);
        spool.check(horizon, Some(&manifest));
        let audio = &spool.checked[0].segment.mulaw;
        assert_eq!([439, 440, 1_199, 1_200].map(|ms| audio[8 * ms]), [1, SILENCE, SILENCE, 1]);
        assert_eq!(write(&mut spool), [(0, 2_000)]);

        manifest.stopped_at = Some(Millis(2_500));
        spool.close(Some(Millis(6_000)));
        assert!(!spool.is_done(Millis(6_000)));
        check(&mut spool, &manifest);
        assert_eq!(write(&mut spool), [(0, 2_500)]);
        assert!(spool.is_done(Millis(6_000)) && spool.last_report().is_some());
    }

    #[test]
    fn a_failed_write_is_repeated_and_audio_after_a_loss_begins_a_new_run() {
        let mut spool = Spool::new(ID, "acme".into(), Millis(0));
        add(&mut spool, &[0, 2, 12, 14], 1);
        check(&mut spool, &manifest());
        let (buffered, _) = spool.take(&Place::S3).unwrap();
        assert_eq!(spool.written(buffered, run(7, Millis(0), 0), false), None);
        spool.expire(Millis(32_000));
        assert_eq!((spool.checked.len(), spool.failure), (4, None));
        assert_eq!([12_000, 12_001].map(|now| spool.is_behind(Millis(now))), [false, true]);
        spool.expire(Millis(32_001));
        assert!(spool.failure.is_some());
        assert_eq!(write(&mut spool), [(12_000, 2_000), (12_000, 4_000)]);
    }

    #[test]
    fn a_place_is_claimed_once_and_adds_nothing_to_the_file() {
        let mut manifest = manifest();
        manifest.runs.extend(claim(&manifest, &Place::S3).unwrap().run);
        assert_eq!(claim(&manifest, &Place::S3), None);
        assert!(manifest.timeline().is_empty() && manifest.stored_bytes() == 0);
    }

    #[test]
    fn an_isolated_node_does_not_cover_its_successors_audio_with_silence() {
        let mut spool = Spool::new(ID, "acme".into(), Millis(0));
        add(&mut spool, &[0, 2, 4, 6], SILENCE);
        spool.close(Some(Millis(8_000)));
        let runs = vec![run(7, Millis(3_000), 2_000)];
        check(&mut spool, &Manifest { runs, stopped_at: Some(Millis(9_000)), ..manifest() });
        assert_eq!(write(&mut spool), [(0, 2_000)]);
        assert_eq!(spool.last_report(), None);
    }
}
