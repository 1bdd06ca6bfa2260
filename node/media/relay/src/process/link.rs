//! The link between a worker of the relay and its audio worker: one end of a Unix datagram socket pair
//! (docs/concepts/internals/audio.md). A datagram holds [`AudioPacket`]s in the frames of
//! [`crate::protocol`].
//!
//! **Invariant:** nothing here blocks or fails, whatever the other end does.

use std::io;
use std::os::fd::AsFd;

use holdline_types::audio::AudioPacket;

use crate::protocol;
use crate::rtp::u32_at;

/// The maximum size of a datagram. It holds about 80 packets of G.711.
const MAX_DATAGRAM_BYTES: usize = 16 << 10;

/// The most datagrams that are discarded at the start. It is more than a socket holds.
const MAX_STALE: usize = 4_096;

/// One end of a link. It needs only the system calls `read` and `write` once it exists.
#[derive(Debug)]
pub struct Link<F> {
    socket: F,
    outgoing: Vec<u8>,
    incoming: Vec<u8>,
}

impl<F: AsFd> Link<F> {
    /// Makes the socket non-blocking, and discards what was sent while no process read it.
    ///
    /// # Errors
    /// If the socket cannot be made non-blocking.
    pub fn new(socket: F) -> io::Result<Self> {
        rustix::io::ioctl_fionbio(&socket, true)?;
        let mut link = Self { socket, outgoing: Vec::new(), incoming: vec![0; MAX_DATAGRAM_BYTES] };
        for _ in 0..MAX_STALE {
            if link.read().is_none() {
                break;
            }
        }
        Ok(link)
    }

    /// Queues a packet until the next [`Self::flush`], or until a datagram is full.
    pub fn push(&mut self, packet: &AudioPacket) {
        let frame = protocol::encode(packet);
        if self.outgoing.len() + frame.len() > MAX_DATAGRAM_BYTES {
            self.flush();
        }
        self.outgoing.extend(frame);
    }

    /// Sends the queued packets. They are dropped if the other end does not keep up.
    pub fn flush(&mut self) {
        if !self.outgoing.is_empty() {
            let _dropped = rustix::io::write(&self.socket, &self.outgoing);
            self.outgoing.clear();
        }
    }

    /// Reads one datagram, and appends its valid packets. Returns `false` if there was none.
    pub fn receive(&mut self, packets: &mut Vec<AudioPacket>) -> bool {
        let Some(mut rest) = self.read() else { return false };
        while let Some(length) = u32_at(rest, 0)
            && let Some((body, after)) = rest[4..].split_at_checked(length as usize)
        {
            packets.extend(protocol::decode::<AudioPacket>(body).ok());
            rest = after;
        }
        true
    }

    fn read(&mut self) -> Option<&[u8]> {
        let length = rustix::io::read(&self.socket, self.incoming.as_mut_slice()).ok()?;
        self.incoming.get(..length).filter(|datagram| !datagram.is_empty())
    }
}
