//! A leg's part in a conference: the frames that it contributes, and the pace of the mix that it is sent.
//!
//! The mix passes without a buffer, because the far end has one.

use std::time::{Duration, Instant};

use holdline_types::CallId;
use holdline_types::conference::Mixed;

use crate::pcm::{FRAME, FRAME_TICKS, Framer, Pcm, Rate, ticks_in};
use crate::protocol::{FromAudio, Voice};
use crate::receiver::Gap;

/// A frame whose RMS is below this, which is -54 dBFS, is silence.
const SILENCE_RMS: i64 = 64;
/// The number of silent frames that still follow speech to the mixer: 500 ms.
const HANGOVER_FRAMES: u32 = 25;
/// After this time without a mix, the leg is sent silence.
const MISSING_AFTER: Duration = Duration::from_millis(80);
/// How far the mix may run ahead of the clock, or behind it. The rest of a burst is dropped.
const MAX_LEAD: Duration = Duration::from_millis(60);

#[derive(Debug)]
pub(crate) struct Participant {
    pub(crate) settings: Mixed,
    framer: Framer,
    /// See [`Voice::number`].
    number: u32,
    /// When the leg's latest audio arrived.
    received_at: Instant,
    silent_frames: u32,
    /// When the mix counts as missing. `None` while it does.
    pub(crate) missing_at: Option<Instant>,
    /// When the next frame of the mix would be on time.
    next_at: Instant,
}

impl Participant {
    pub(crate) fn new(now: Instant, settings: Mixed) -> Self {
        Self {
            settings,
            framer: Framer::new(Rate::Wide),
            number: 0,
            received_at: now,
            silent_frames: HANGOVER_FRAMES,
            missing_at: None,
            next_at: now,
        }
    }

    /// Passes on the leg's audio, unless that is muted or silent.
    pub(crate) fn speak(
        &mut self,
        now: Instant,
        call: CallId,
        gap: Gap,
        pcm: &Pcm,
        messages: &mut Vec<FromAudio>,
    ) {
        if self.settings.is_muted {
            return;
        }
        // The mixer would take a pause for jitter, unless the numbers show it.
        let elapsed = ticks_in(now - std::mem::replace(&mut self.received_at, now));
        let skipped = match gap {
            Gap::None => 0,
            Gap::Lost(ticks) | Gap::Pause(ticks) => ticks,
            Gap::Unknown => elapsed,
        };
        self.number = self.number.wrapping_add((skipped / FRAME_TICKS) as u32);
        self.framer.push(pcm);
        while let Some(frame) = self.framer.take(FRAME_TICKS) {
            self.number = self.number.wrapping_add(1);
            let energy: i64 = frame.samples.iter().map(|sample| i64::from(*sample).pow(2)).sum();
            let is_silent = energy < SILENCE_RMS.pow(2) * frame.samples.len() as i64;
            self.silent_frames = if is_silent { self.silent_frames.saturating_add(1) } else { 0 };
            if self.silent_frames <= HANGOVER_FRAMES {
                messages.push(FromAudio::Voice(Voice {
                    conference: self.settings.conference,
                    call,
                    number: self.number,
                    frame: frame.to_linear(),
                }));
            }
        }
    }

    /// Notes that a frame of the mix has arrived, and returns whether the leg is to be sent it.
    pub(crate) fn admit(&mut self, now: Instant) -> bool {
        if self.missing_at.replace(now + MISSING_AFTER).is_none() {
            self.next_at = now;
        }
        if self.next_at > now + MAX_LEAD {
            return false;
        }
        self.next_at = self.next_at.max(now.checked_sub(MAX_LEAD).unwrap_or(now)) + FRAME;
        true
    }
}
