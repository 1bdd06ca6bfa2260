//! Sends a captured track on to a SIPREC recorder, as an RTP stream of its own.

use std::time::{Duration, Instant};

use audio_codec_algorithms::decode_ulaw;
use holdline_types::CallId;
use holdline_types::audio::{AudioPacket, Forked};

use crate::pcm::{Pcm, Rate};
use crate::protocol::FromAudio;
use crate::sender::Sender;

/// After a longer gap the timestamps catch up with the clock, so that a call's two streams stay in step.
const MAX_GAP: Duration = Duration::from_millis(60);

pub(crate) struct Fork {
    pub(crate) settings: Forked,
    sender: Sender,
    sent_at: Instant,
}

impl Fork {
    pub(crate) fn new(now: Instant, call: CallId, settings: Forked, random: u128) -> Self {
        let sender = Sender::new(now, call, settings.to, settings.format, random);
        Self { settings, sender, sent_at: now }
    }

    /// Sends the frames of its track that are among these messages of its call.
    pub(crate) fn send(
        &mut self,
        now: Instant,
        messages: &[FromAudio],
        packets: &mut Vec<AudioPacket>,
    ) {
        let first = packets.len();
        for message in messages {
            if let FromAudio::Captured { leg, is_inbound, mulaw, .. } = message
                && (*leg, *is_inbound) == (self.settings.from, self.settings.is_inbound)
            {
                if now > std::mem::replace(&mut self.sent_at, now) + MAX_GAP {
                    self.sender.restart(now);
                }
                let samples = mulaw.iter().copied().map(decode_ulaw).collect();
                self.sender.send(&Pcm { rate: Rate::Narrow, samples }, packets);
            }
        }
        packets[first..].iter_mut().for_each(|packet| packet.stream = self.settings.stream);
    }
}

#[cfg(test)]
mod tests {
    use holdline_types::media::{Codec, Payload};
    use holdline_types::{LegId, SlotId};

    use super::*;

    #[test]
    #[expect(clippy::disallowed_methods, reason = "virtual time needs an origin")]
    fn only_its_own_track_is_sent_and_a_gap_moves_its_timestamps() {
        let call = CallId { slot: SlotId(1), nonce: 1 };
        let leg = LegId::Inbound;
        let format = Payload { number: 0, codec: Codec::Pcmu, clock_hz: 8_000 };
        let to = LegId::recorder(0);
        let start = Instant::now();
        let settings = Forked { from: leg, is_inbound: false, to, stream: 1, format };
        let mut fork = Fork::new(start, call, settings, 0);
        let frames = [(true, 0x11_u8), (false, 0x22)].map(|(is_inbound, byte)| {
            FromAudio::Captured { call, leg, is_inbound, mulaw: vec![byte; 160].into() }
        });
        let mut packets = Vec::new();
        for ms in [0, 20, 200] {
            fork.send(start + Duration::from_millis(ms), &frames, &mut packets);
        }
        let timestamps: Vec<u32> = packets.iter().map(|packet| packet.timestamp).collect();
        assert_eq!(timestamps, [0, 160, 1_600]);
        for packet in &packets {
            assert_eq!((packet.leg, packet.stream), (to, 1));
            assert_eq!(packet.payload, vec![0x22_u8; 160]);
        }
    }
}
