//! What all sessions share: the time, the RNG, the permitted addresses, and the outputs.

use std::net::SocketAddr;
use std::ops::Range;
use std::time::{Duration, Instant};

use holdline_types::audio::AudioPacket;
use holdline_types::media::MediaReport;
use rand_chacha::ChaCha20Rng;

use crate::destinations::{Destinations, contains_sip};
pub(crate) use crate::protocol::Dropped;
use crate::protocol::{MAX_REJECTED_SOURCES, RejectedSource};
use crate::table::Table;

/// Something that the process must do. A socket is identified by its local address.
#[derive(Debug)]
pub(crate) enum Output {
    Bind {
        socket: SocketAddr,
        is_audio: bool,
    },
    Close(SocketAddr),
    /// `packet` is a range of [`Outbox::bytes`].
    Transmit {
        socket: SocketAddr,
        to: SocketAddr,
        packet: Range<usize>,
    },
    Report(MediaReport),
    /// A copy of a peer's audio for the audio worker.
    Tap(AudioPacket),
}

/// The outputs in order. It is emptied after every input, and its memory is reused.
#[derive(Debug, Default)]
pub(crate) struct Outbox {
    pub(crate) outputs: Vec<Output>,
    pub(crate) bytes: Vec<u8>,
}

impl Outbox {
    /// Passes each output to `act`, together with [`Self::bytes`].
    pub(crate) fn drain(&mut self, mut act: impl FnMut(Output, &[u8])) {
        self.outputs.drain(..).for_each(|output| act(output, &self.bytes));
        self.bytes.clear();
    }
}

/// The counts since the previous status.
#[derive(Debug, Default)]
pub(crate) struct Counters {
    pub(crate) packets: u64,
    pub(crate) bytes: u64,
    pub(crate) dropped: Table<Dropped, u64>,
    pub(crate) rejected_sources: Vec<RejectedSource>,
}

impl Counters {
    pub(crate) fn count_drop(&mut self, reason: Dropped) {
        self.count_drops(reason, 1);
    }

    pub(crate) fn count_drops(&mut self, reason: Dropped, count: u64) {
        if count > 0 {
            *self.dropped.entry(reason).or_default() += count;
        }
    }

    pub(crate) fn add_rejected_source(&mut self, rejected: RejectedSource) {
        let all = &mut self.rejected_sources;
        let is_of_leg = |one: &RejectedSource| (one.call, one.leg) == (rejected.call, rejected.leg);
        if all.len() < MAX_REJECTED_SOURCES && !all.iter().any(is_of_leg) {
            all.push(rejected);
        }
    }
}

pub(crate) struct Context {
    /// The time of the input that is being handled.
    pub(crate) now: Instant,
    /// How long the packet that is being handled has waited since it reached this host.
    pub(crate) waited: Duration,
    /// The origin of the periodic reports, so that those of all sessions fall into one batch.
    pub(crate) started: Instant,
    pub(crate) rng: ChaCha20Rng,
    pub(crate) destinations: Destinations,
    pub(crate) outbox: Outbox,
    pub(crate) counters: Counters,
    /// Set when a packet gives its session a new timer or something to report.
    pub(crate) needs_tick: bool,
}

impl Context {
    /// Sends a datagram. It is checked in its final form, because a peer that has our SRTP key can
    /// choose the ciphertext.
    pub(crate) fn transmit(
        &mut self,
        socket: SocketAddr,
        to: SocketAddr,
        packet: &[u8],
    ) -> Result<(), Dropped> {
        if contains_sip(packet) {
            return Err(Dropped::Sip);
        }
        let Outbox { outputs, bytes } = &mut self.outbox;
        let start = bytes.len();
        bytes.extend_from_slice(packet);
        outputs.push(Output::Transmit { socket, to, packet: start..bytes.len() });
        Ok(())
    }
}
