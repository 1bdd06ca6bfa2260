//! Exports a ladder as a pcapng file.
//!
//! Each message becomes one UDP datagram between its real addresses, regardless of its transport,
//! so that messages received over TLS are also decoded as SIP. The transport, the node and the
//! ladder's notes become packet comments.

use std::io;
use std::net::IpAddr;
use std::time::Duration;

use pcap_file::DataLink;
use pcap_file::pcapng::PcapNgWriter;
use pcap_file::pcapng::blocks::enhanced_packet::{EnhancedPacketBlock, EnhancedPacketOption};
use pcap_file::pcapng::blocks::interface_description::InterfaceDescriptionBlock;
use pcap_file::pcapng::blocks::opt_common::CommonOption;

use crate::head::MessageHead;
use crate::keys::as_v6;
use crate::{CapturedMessage, Ladder, printable};

impl Ladder {
    /// Returns the contents of the pcapng file.
    ///
    /// # Errors
    /// Fails if a timestamp or length does not fit the format.
    pub fn pcapng(&self) -> io::Result<Vec<u8>> {
        let comment =
            |text: String| EnhancedPacketOption::Common(CommonOption::Comment(text.into()));
        let mut packets = Vec::new();
        let mut notes = Vec::new();
        for row in &self.rows {
            let Some((message, to)) = row.message.as_ref().zip(row.to) else {
                notes.push(comment(row.text.clone()));
                continue;
            };
            let [from, to] = [row.from, to].map(|index| &self.participants[index].name);
            notes.push(comment(format!("{from} to {to} over {}", message.flow.transport)));
            let data = datagram(message);
            packets.push(EnhancedPacketBlock {
                interface_id: 0,
                timestamp: Duration::from_millis(row.at.0),
                original_len: data.len() as u32,
                data: data.into(),
                options: std::mem::take(&mut notes),
            });
        }
        if let Some(last) = packets.last_mut() {
            last.options.append(&mut notes);
            last.options.extend(self.verdict.as_ref().map(|verdict| comment(verdict.text.clone())));
        }
        let mut file = PcapNgWriter::new(Vec::new()).map_err(io::Error::other)?;
        let interface = InterfaceDescriptionBlock::new(DataLink::RAW, u16::MAX.into());
        file.write_pcapng_block(interface).map_err(io::Error::other)?;
        for packet in packets {
            file.write_pcapng_block(packet).map_err(io::Error::other)?;
        }
        Ok(file.into_inner())
    }
}

/// Wraps a message in a UDP datagram (RFC 768) and an IPv4 (RFC 791) or IPv6 (RFC 8200) packet.
fn datagram(message: &CapturedMessage) -> Vec<u8> {
    let payload = escaped(&message.bytes);
    let (from, to) = message.ends();
    let length = payload.len() as u16 + 8;
    let (mut ip, addresses) = match (from.ip(), to.ip()) {
        (IpAddr::V4(from), IpAddr::V4(to)) => {
            let [high, low] = (length + 20).to_be_bytes();
            let addresses = [from.octets(), to.octets()].concat();
            let head = [0x45, 0, high, low, 0, 0, 0, 0, HOP_LIMIT, UDP];
            ([&head[..], &checksum(&[&head, &addresses])].concat(), addresses)
        }
        (from, to) => {
            let [high, low] = length.to_be_bytes();
            (vec![0x60, 0, 0, 0, high, low, UDP, HOP_LIMIT], [as_v6(from), as_v6(to)].concat())
        }
    };
    let udp = [from.port(), to.port(), length].map(u16::to_be_bytes).concat();
    let sum = checksum(&[&addresses, &[0, UDP], &length.to_be_bytes(), &udp, &payload]);
    ip.extend([&addresses[..], &udp, &sum, &payload].concat());
    ip
}

/// Escapes control characters, because tools such as sngrep print messages in a terminal. A text
/// body keeps its length, and a binary body is left unchanged.
fn escaped(message: &[u8]) -> Vec<u8> {
    let (head, body) = message.split_at(message.len() - MessageHead::read(message).body.len());
    let head: String =
        String::from_utf8_lossy(head).lines().map(|line| printable(line) + "\r\n").collect();
    let is_text =
        body.starts_with(b"v=0") || std::str::from_utf8(body).is_ok() && !body.contains(&0);
    let is_control = |byte: u8| is_text && byte.is_ascii_control() && !byte.is_ascii_whitespace();
    head.bytes()
        .chain(body.iter().map(|byte| if is_control(*byte) { b'?' } else { *byte }))
        .take(MAX_PAYLOAD_BYTES)
        .collect()
}

/// Computes the Internet checksum (RFC 1071). Only the last part may have an odd length.
fn checksum(parts: &[&[u8]]) -> [u8; 2] {
    let words = parts.iter().flat_map(|part| part.chunks(2));
    let sum: u64 = words
        .map(|word| u64::from(u16::from_be_bytes([word[0], *word.get(1).unwrap_or(&0)])))
        .sum();
    (!((sum % 0xffff) as u16)).to_be_bytes()
}

const UDP: u8 = 17;
const HOP_LIMIT: u8 = 64;
const MAX_PAYLOAD_BYTES: usize = 65_535 - 48;
