//! The audio of one source on its way through a leg's queue in the worker. No I/O.
//!
//! A mark follows each piece, and the piece is kept until that returns. It can therefore be sent again
//! after a restart of the worker, or after another source has interrupted this one.

use std::collections::VecDeque;

use bytes::Bytes;
use holdline_audio::protocol::{CLIP_RATE_HZ, MAX_QUEUED_MS, Samples, ToAudio};
use holdline_model::audio::Position;
use holdline_model::{CallId, LegId};
use tokio::sync::{OwnedSemaphorePermit, mpsc};

/// The maximum length of a [`Piece`], which is the resolution of a playback's position.
pub(super) const PIECE_MS: usize = 500;

pub(super) const LINEAR_BYTES_PER_MS: usize = 2 * CLIP_RATE_HZ as usize / 1_000;
pub(super) const MULAW_BYTES_PER_MS: usize = 8;

/// How far the worker is fed ahead, so that a shorter stall of the node does not interrupt the audio.
pub(super) const AHEAD_MS: usize = MAX_QUEUED_MS as usize - PIECE_MS;
const MAX_MARKS: usize = 200;

#[derive(Debug)]
pub(super) struct Piece {
    pub(super) samples: Option<Samples>,
    pub(super) cue: Option<Cue>,
    /// Its part of the limit on what its source may have queued.
    pub(super) _permit: Option<OwnedSemaphorePermit>,
}

/// What has happened once a piece has been played.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Cue {
    Reached(Position),
    /// A stream's mark is due to be returned.
    Mark(String),
    /// A playback has ended. With a cause, it has failed.
    End(Option<String>),
}

/// A message from the task of a source.
#[derive(Debug)]
pub(super) enum FromSource {
    Piece(Piece),
    Clear,
    /// A stream's server has died, and the next one knows nothing of what is queued.
    Died(String),
    /// A stream has ended. With a cause, it has failed.
    Closed(Option<String>),
}

/// A message to the task of a stream. The task of any source ends when its channel closes.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum ToSource {
    Audio {
        is_inbound: bool,
        mulaw: Bytes,
    },
    Digit(u8),
    Marks(Vec<String>),
    /// The stream has ended for good.
    Stop,
}

/// A [`FromSource`] with its sender.
#[derive(Debug)]
pub(super) struct SourceMessage {
    pub(super) call: CallId,
    pub(super) source: u64,
    pub(super) message: FromSource,
}

/// The way from the task of a source to that of its worker.
#[derive(Debug)]
pub(super) struct SourceSender {
    pub(super) call: CallId,
    pub(super) source: u64,
    pub(super) worker: mpsc::Sender<SourceMessage>,
}

impl SourceSender {
    pub(super) async fn send(&self, message: FromSource) {
        let message = SourceMessage { call: self.call, source: self.source, message };
        // The channel closes only when the node is stopping.
        let _closed = self.worker.send(message).await;
    }
}

/// The commands for a worker.
#[derive(Debug, Default)]
pub(super) struct Commands {
    pub(super) unsent: Vec<ToAudio>,
    /// No mark is used twice, so one that returns after its queue was cleared has no effect.
    last_mark: u64,
}

#[derive(Debug, Default)]
pub(super) struct Queue {
    /// The leg that this source feeds now.
    leg: Option<LegId>,
    sent: VecDeque<(u64, Piece)>,
    sent_ms: usize,
    waiting: VecDeque<Piece>,
}

impl Piece {
    fn length_ms(&self) -> usize {
        match &self.samples {
            Some(Samples::Linear(bytes)) => bytes.len().div_ceil(LINEAR_BYTES_PER_MS),
            Some(Samples::Mulaw(bytes)) => bytes.len().div_ceil(MULAW_BYTES_PER_MS),
            None => 0,
        }
    }
}

impl Queue {
    pub(super) fn push(&mut self, piece: Piece) {
        self.waiting.push_back(piece);
    }

    /// Chooses the leg to feed, if any. The pieces that the previous one has not played wait again.
    pub(super) fn direct(&mut self, call: CallId, leg: Option<LegId>, commands: &mut Commands) {
        let before = std::mem::replace(&mut self.leg, leg);
        if let Some(leg) = before.filter(|_| before != leg && !self.sent.is_empty()) {
            commands.unsent.push(ToAudio::Clear { call, leg });
            for (_, piece) in self.sent.drain(..).rev() {
                self.waiting.push_front(piece);
            }
            self.sent_ms = 0;
        }
    }

    /// Sends as many pieces as the worker has capacity for.
    pub(super) fn feed(&mut self, call: CallId, commands: &mut Commands) {
        let Some(leg) = self.leg else { return };
        while self.sent.len() < MAX_MARKS
            && self.sent_ms + PIECE_MS <= AHEAD_MS
            && let Some(piece) = self.waiting.pop_front()
        {
            commands.last_mark += 1;
            let mark = commands.last_mark;
            let samples = piece.samples.clone();
            commands.unsent.extend(samples.map(|samples| ToAudio::Enqueue { call, leg, samples }));
            commands.unsent.push(ToAudio::Mark { call, leg, mark });
            self.sent_ms += piece.length_ms();
            self.sent.push_back((mark, piece));
        }
    }

    /// Removes the pieces up to a mark, if it is one of this queue's, and returns their cues.
    pub(super) fn played(&mut self, mark: u64) -> Vec<Cue> {
        let count = self.sent.iter().position(|(sent, _)| *sent == mark).map_or(0, |at| at + 1);
        let mut cues = Vec::new();
        for (_, piece) in self.sent.drain(..count) {
            self.sent_ms -= piece.length_ms();
            cues.extend(piece.cue);
        }
        cues
    }

    /// Removes all pieces, and returns their cues.
    pub(super) fn clear(&mut self, call: CallId, commands: &mut Commands) -> Vec<Cue> {
        self.direct(call, None, commands);
        std::mem::take(&mut self.waiting).into_iter().filter_map(|piece| piece.cue).collect()
    }
}
