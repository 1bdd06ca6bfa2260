//! One track of a leg, as a media stream carries it: µ-law in frames of 20 ms.

use std::time::{Duration, Instant};

use audio_codec_algorithms::encode_ulaw;
use bytes::Bytes;

use crate::pcm::{FRAME, FRAME_TICKS, Framer, Pcm, Rate, TICK};
use crate::receiver::Gap;

/// A track without audio continues as silence after this time. A voice agent detects the end of a
/// sentence by the silence after it, which a phone with silence suppression does not send.
const SILENT_AFTER: Duration = Duration::from_millis(80);

#[derive(Debug)]
pub(crate) struct Capture {
    framer: Framer,
    /// When the next frame of silence is added, unless audio arrives first.
    pub(crate) silent_at: Instant,
}

impl Capture {
    pub(crate) fn new(now: Instant) -> Self {
        Self { framer: Framer::new(Rate::Narrow), silent_at: now + FRAME + SILENT_AFTER }
    }

    pub(crate) fn push(&mut self, now: Instant, gap: Gap, pcm: &Pcm) {
        if let Gap::Lost(ticks) = gap {
            self.framer.push_silence(ticks);
        }
        self.framer.push(pcm);
        self.silent_at = now + TICK * pcm.ticks() as u32 + SILENT_AFTER;
    }

    /// Returns the next frame.
    pub(crate) fn poll(&mut self, now: Instant) -> Option<Bytes> {
        if self.silent_at <= now {
            self.framer.push_silence(FRAME_TICKS);
            let is_stalled = now > self.silent_at + SILENT_AFTER;
            self.silent_at = if is_stalled { now } else { self.silent_at } + FRAME;
        }
        let frame = self.framer.take(FRAME_TICKS)?;
        Some(frame.samples.into_iter().map(encode_ulaw).collect())
    }
}
