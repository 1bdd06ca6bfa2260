//! RTP packets (RFC 3550 section 5.1), and how they are told from others on the same port.

use std::ops::Range;

const HEADER_BYTES: usize = 12;
const PADDING: u8 = 0x20;
const EXTENSION: u8 = 0x10;
const MARKER: u8 = 0x80;

/// The protocol of a datagram (RFC 7983 section 7, RFC 5761 section 4).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Protocol {
    Stun,
    Dtls,
    Rtp,
    Rtcp,
    Other,
}

impl Protocol {
    pub(crate) fn of(datagram: &[u8]) -> Self {
        match datagram {
            // UDPTL also begins with small numbers, so the magic cookie is checked too.
            [0..=3, _, _, _, 0x21, 0x12, 0xa4, 0x42, ..] => Self::Stun,
            [20..=63, ..] => Self::Dtls,
            [128..=191, 192..=223, ..] => Self::Rtcp,
            [128..=191, ..] => Self::Rtp,
            _ => Self::Other,
        }
    }
}

/// Reads a big-endian number.
pub(crate) fn u16_at(bytes: &[u8], at: usize) -> Option<u16> {
    bytes.get(at..)?.first_chunk().copied().map(u16::from_be_bytes)
}

/// Reads a big-endian number.
pub(crate) fn u32_at(bytes: &[u8], at: usize) -> Option<u32> {
    bytes.get(at..)?.first_chunk().copied().map(u32::from_be_bytes)
}

/// The fields of the fixed header that identify a packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Header {
    pub(crate) marker: bool,
    pub(crate) payload_type: u8,
    pub(crate) sequence: u16,
    pub(crate) timestamp: u32,
    pub(crate) ssrc: u32,
}

impl Header {
    /// Validates a packet and removes its header extension, which we never negotiate. Returns the
    /// header and the position of the payload without padding.
    pub(crate) fn parse(packet: &mut Vec<u8>) -> Option<(Self, Range<usize>)> {
        let [first, second] = *packet.first_chunk()?;
        let header = Self {
            marker: second & MARKER != 0,
            payload_type: second & !MARKER,
            sequence: u16_at(packet, 2)?,
            timestamp: u32_at(packet, 4)?,
            ssrc: u32_at(packet, 8)?,
        };
        let start = HEADER_BYTES + 4 * usize::from(first & 0x0f);
        if first & EXTENSION != 0 {
            let extension = start..start + 4 + 4 * usize::from(u16_at(packet, start + 2)?);
            packet.get(extension.clone())?;
            packet.drain(extension);
            packet[0] &= !EXTENSION;
        }
        let padding = match first & PADDING {
            0 => 0,
            _ => usize::from(*packet.last().filter(|padding| **padding > 0)?),
        };
        let end = packet.len().checked_sub(padding)?;
        (start <= end).then_some((header, start..end))
    }

    /// Overwrites the header of a packet that has one.
    pub(crate) fn write(self, packet: &mut [u8]) {
        packet[1] = self.payload_type & !MARKER | if self.marker { MARKER } else { 0 };
        packet[2..4].copy_from_slice(&self.sequence.to_be_bytes());
        packet[4..8].copy_from_slice(&self.timestamp.to_be_bytes());
        packet[8..12].copy_from_slice(&self.ssrc.to_be_bytes());
    }

    pub(crate) fn packet(self, payload: &[u8]) -> Vec<u8> {
        let mut packet = [&[0x80; HEADER_BYTES], payload].concat();
        self.write(&mut packet);
        packet
    }
}
