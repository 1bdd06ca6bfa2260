//! Validates and rewrites compound RTCP packets (RFC 3550 section 6, RFC 4585, RFC 5104).
//!
//! Only what we understand is forwarded, because anything else may hold an address, or an SSRC that
//! its receiver does not know.

use crate::context::Context;
use crate::numbering::Numbering;
use crate::rtp::{u16_at, u32_at};

const SR: u8 = 200;
const RR: u8 = 201;
const SDES: u8 = 202;
const BYE: u8 = 203;
const RTPFB: u8 = 205;
const PSFB: u8 = 206;
const XR: u8 = 207;

const BLOCK_BYTES: usize = 24;

/// The most parts of a packet, and sources of a BYE, that are forwarded. Each may cost a new SSRC.
const MAX_PARTS: usize = 16;
const MAX_BYE_SOURCES: u8 = 4;

/// The SDES items of every source: a CNAME that reveals no address, and the end of the list.
const NEUTRAL_ITEMS: &[u8; 8] = b"\x01\x05relay\0";

/// One packet of a compound packet.
#[derive(Clone, Copy, Debug)]
struct Part<'a> {
    kind: u8,
    /// The number of items, or the type of a feedback message.
    count: u8,
    /// What follows the first four bytes, without padding.
    body: &'a [u8],
}

impl<'a> Part<'a> {
    fn take(rest: &mut &'a [u8]) -> Option<Self> {
        let (whole, after) = rest.split_at_checked(4 + 4 * usize::from(u16_at(rest, 2)?))?;
        let (&[first @ 128..=191, kind @ 192..=223, ..], body) = whole.split_first_chunk::<4>()?
        else {
            return None;
        };
        let padding = if first & 0x20 == 0 { 0 } else { usize::from(*body.last()?) };
        let body = &body[..body.len().checked_sub(padding)?];
        let part = Self { kind, count: first & 0x1f, body };
        if padding % 4 != 0 || (matches!(kind, SR | RR) && part.report().is_none()) {
            return None;
        }
        *rest = after;
        Some(part)
    }

    /// Splits a report into its sender's data and its report blocks.
    fn report(self) -> Option<(&'a [u8], &'a [[u8; BLOCK_BYTES]])> {
        let (sender, rest) = match self.kind {
            SR => self.body.split_at_checked(24)?,
            RR => self.body.split_at_checked(4)?,
            _ => return None,
        };
        Some((sender, rest.as_chunks().0.get(..usize::from(self.count))?))
    }
}

fn parts(mut packet: &[u8]) -> impl Iterator<Item = Part<'_>> {
    std::iter::from_fn(move || Part::take(&mut packet))
}

/// Checks the structure of a packet. It need not begin with a report (RFC 5506).
pub(crate) fn is_valid(mut packet: &[u8]) -> bool {
    let first = Part::take(&mut packet);
    while Part::take(&mut packet).is_some() {}
    packet.is_empty()
        && first.is_some_and(|part| (SR..=XR).contains(&part.kind) && part.body.len() >= 4)
}

/// Returns the middle 32 bits of the NTP timestamp of each sender report.
pub(crate) fn sender_reports(packet: &[u8]) -> impl Iterator<Item = u32> {
    parts(packet).filter(|part| part.kind == SR).filter_map(|part| u32_at(part.body, 6))
}

/// Returns the LSR and DLSR fields of each report block.
pub(crate) fn echoes(packet: &[u8]) -> impl Iterator<Item = (u32, u32)> {
    let blocks = parts(packet).filter_map(Part::report).flat_map(|(_, blocks)| blocks);
    blocks.filter_map(|block| u32_at(block, 16).zip(u32_at(block, 20)))
}

/// Translates one peer's RTCP for another.
pub(crate) struct Rewriter<'a> {
    pub(crate) cx: &'a mut Context,
    /// The streams that the packet's sender is sent, and reports on.
    pub(crate) sender: &'a Numbering,
    /// The streams that its receiver is sent, which include the sender's own.
    pub(crate) receiver: &'a mut Numbering,
    pub(crate) out: &'a mut Vec<u8>,
}

impl Rewriter<'_> {
    /// Fills `out`, which is empty if nothing can be forwarded. Every part begins with an SSRC from
    /// `receiver`, so the SRTCP index of the result belongs to an SSRC that we drew.
    pub(crate) fn rewrite(mut self, packet: &[u8]) {
        self.out.clear();
        for part in parts(packet).take(MAX_PARTS) {
            let start = self.out.len();
            self.out.extend([0; 4]);
            let Some(count) = self.body(part) else {
                self.out.truncate(start);
                continue;
            };
            let [high, low] = (((self.out.len() - start) / 4 - 1) as u16).to_be_bytes();
            self.out[start..start + 4].copy_from_slice(&[0x80 | count, part.kind, high, low]);
        }
    }

    fn push(&mut self, word: u32) {
        self.out.extend(word.to_be_bytes());
    }

    /// Writes the body of a part, and returns its new count.
    fn body(&mut self, part: Part<'_>) -> Option<u8> {
        let ssrc = match part.kind {
            SDES | BYE if part.count == 0 => return None,
            SR | RR | SDES | BYE | RTPFB | PSFB => u32_at(part.body, 0)?,
            _ => return None,
        };
        let ssrc = self.receiver.ssrc(self.cx, ssrc);
        self.push(ssrc);
        match part.kind {
            SR | RR => self.report(part),
            // Further chunks describe the sources of a mixer.
            SDES => {
                self.out.extend(NEUTRAL_ITEMS);
                Some(1)
            }
            BYE => {
                let count = part.count.min(MAX_BYE_SOURCES);
                for index in 1..usize::from(count) {
                    let ssrc = self.receiver.ssrc(self.cx, u32_at(part.body, 4 * index)?);
                    self.push(ssrc);
                }
                Some(count)
            }
            _ => self.feedback(part).map(|()| part.count),
        }
    }

    fn report(&mut self, part: Part<'_>) -> Option<u8> {
        let (sender, blocks) = part.report()?;
        self.out.extend(&sender[4..]);
        let mut count = 0;
        for block in blocks {
            let Some(origin) = self.sender.origin(u32_at(block, 0)?) else { continue };
            self.push(origin.ssrc);
            self.out.extend(&block[4..8]);
            self.push(origin.sequence(u32_at(block, 8)?));
            self.out.extend(&block[12..]);
            count += 1;
        }
        Some(count)
    }

    fn feedback(&mut self, part: Part<'_>) -> Option<()> {
        let media = u32_at(part.body, 4)?;
        let details = part.body.get(8..)?;
        match (part.kind, part.count) {
            // NACK.
            (RTPFB, 1) => {
                let origin = self.sender.origin(media)?;
                self.push(origin.ssrc);
                for &[high, low, mask @ ..] in details.as_chunks::<4>().0 {
                    let sequence = origin.sequence(u16::from_be_bytes([high, low]).into());
                    self.out.extend((sequence as u16).to_be_bytes());
                    self.out.extend(mask);
                }
            }
            // PLI, SLI and RPSI.
            (PSFB, 1..=3) => {
                self.push(self.sender.origin(media)?.ssrc);
                self.out.extend(details);
            }
            // TMMBR, TMMBN, FIR, TSTR and TSTN. Each entry names a source of the packet's receiver.
            (RTPFB, 3 | 4) | (PSFB, 4..=6) => {
                self.push(0);
                for entry in details.as_chunks::<8>().0 {
                    self.push(self.sender.origin(u32_at(entry, 0)?)?.ssrc);
                    self.out.extend(&entry[4..]);
                }
            }
            (PSFB, 15) if details.starts_with(b"REMB") => {
                let (estimate, sources) = details.split_at_checked(8)?;
                self.push(0);
                self.out.extend(estimate);
                for source in sources.as_chunks().0 {
                    self.push(self.sender.origin(u32::from_be_bytes(*source))?.ssrc);
                }
            }
            _ => return None,
        }
        Some(())
    }
}
