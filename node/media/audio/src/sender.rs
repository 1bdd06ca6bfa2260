//! Encodes and numbers the packets that one leg is sent. They form one RTP stream, whether they are
//! played, transcoded or silence.

use std::time::Instant;

use holdline_types::audio::AudioPacket;
use holdline_types::media::Payload;
use holdline_types::{CallId, LegId};

use crate::codec::{self, Encoder};
use crate::pcm::{FRAME_TICKS, Framer, Pcm, ticks_in};
use crate::receiver::Gap;

pub(crate) struct Sender {
    /// The next packet, without its payload.
    next: AudioPacket,
    /// It is created for the first frame, because many legs are only listened to.
    encoder: Option<Encoder>,
    framer: Framer,
    started: Instant,
    /// The number of frames since `started` that have been sent or skipped.
    frames: usize,
}

impl Sender {
    /// `random` gives the SSRC, the first sequence number and the first timestamp.
    pub(crate) fn new(
        now: Instant,
        call: CallId,
        leg: LegId,
        format: Payload,
        random: u128,
    ) -> Self {
        let next = AudioPacket {
            call,
            leg,
            stream: 0,
            format,
            ssrc: random as u32,
            sequence: (random >> 32) as u16,
            timestamp: (random >> 64) as u32,
            marker: true,
            payload: bytes::Bytes::new(),
        };
        let framer = Framer::new(codec::rate(format.codec));
        Self { next, encoder: None, framer, started: now, frames: 0 }
    }

    pub(crate) fn set_format(&mut self, format: Payload) {
        if format.codec != self.next.format.codec {
            self.encoder = None;
            self.framer = Framer::new(codec::rate(format.codec));
            self.next.marker = true;
        }
        self.next.format = format;
    }

    /// Appends audio. Each complete frame becomes a packet.
    pub(crate) fn send(&mut self, pcm: &Pcm, packets: &mut Vec<AudioPacket>) {
        self.framer.push(pcm);
        while let Some(frame) = self.framer.take(FRAME_TICKS) {
            if self.encoder.is_none() {
                self.encoder = Encoder::new(self.next.format.codec);
            }
            let payload = self.encoder.as_mut().and_then(|encoder| encoder.encode(&frame.samples));
            if let Some(payload) = payload {
                packets.push(AudioPacket { payload: payload.into(), ..self.next.clone() });
            }
            self.next.marker = false;
            self.next.sequence = self.next.sequence.wrapping_add(1);
            self.advance(1);
        }
    }

    /// Appends silence.
    pub(crate) fn pad(&mut self, ticks: usize, packets: &mut Vec<AudioPacket>) {
        self.send(&Pcm::silence(codec::rate(self.next.format.codec), ticks), packets);
    }

    /// Leaves a gap, so that the audio after it keeps its place in time.
    pub(crate) fn skip(&mut self, now: Instant, gap: Gap, packets: &mut Vec<AudioPacket>) {
        let ticks = match gap {
            Gap::None => return,
            Gap::Unknown => return self.restart(now),
            Gap::Lost(ticks) | Gap::Pause(ticks) => ticks,
        };
        let padding = ticks.min((FRAME_TICKS - self.framer.ticks()) % FRAME_TICKS);
        self.pad(padding, packets);
        let frames = (ticks - padding) / FRAME_TICKS;
        self.advance(frames);
        if matches!(gap, Gap::Lost(_)) {
            // The peer conceals the loss only if it sees one.
            self.next.sequence = self.next.sequence.wrapping_add(frames as u16);
        } else {
            self.next.marker |= frames > 0;
        }
        self.pad((ticks - padding) % FRAME_TICKS, packets);
    }

    /// Starts a talkspurt (RFC 3551 section 4.1) with the timestamp of the present.
    pub(crate) fn restart(&mut self, now: Instant) {
        self.framer = Framer::new(codec::rate(self.next.format.codec));
        self.advance((ticks_in(now - self.started) / FRAME_TICKS).saturating_sub(self.frames));
        self.next.marker = true;
    }

    fn advance(&mut self, frames: usize) {
        self.frames += frames;
        let per_frame = FRAME_TICKS as u32 * codec::clock_per_tick(self.next.format.codec);
        let clock = (frames as u32).wrapping_mul(per_frame);
        self.next.timestamp = self.next.timestamp.wrapping_add(clock);
    }
}
