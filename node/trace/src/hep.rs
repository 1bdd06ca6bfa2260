//! Encodes SIP messages as HEP3 for collectors such as HOMER. See sipcapture's "HEP3 Network
//! Protocol Specification".

use std::net::IpAddr;

use holdline_model::{Millis, NodeId};

use crate::keys::as_v6;
use crate::{CapturedMessage, HepCollector, TraceBatch, TraceEvent};

/// Encodes the packets for one collector.
#[derive(Debug)]
pub struct HepEncoder {
    collector: HepCollector,
    capture_id: u32,
    last_us: u64,
}

impl HepEncoder {
    /// Creates an encoder. The capture agent ID defaults to the ID of `node`.
    #[must_use]
    pub fn new(collector: HepCollector, node: NodeId) -> Self {
        let capture_id = collector.capture_id.unwrap_or(u32::try_from(node.0).unwrap_or(u32::MAX));
        Self { collector, capture_id, last_us: 0 }
    }

    /// Returns one packet per message. A message that does not fit in a datagram is truncated.
    pub fn packets(&mut self, batch: &TraceBatch) -> Vec<Vec<u8>> {
        batch.messages().map(|(at, message, call_id)| self.packet(at, message, call_id)).collect()
    }

    fn packet(&mut self, at: Millis, message: &CapturedMessage, correlation: &str) -> Vec<u8> {
        // Collectors sort by timestamp, but ours have only millisecond resolution. Incrementing the
        // microseconds preserves the order.
        let next_us = self.last_us + 1;
        self.last_us = if next_us / 1_000 == at.0 { next_us } else { at.0.saturating_mul(1_000) };
        let (from, to) = message.ends();
        let mut packet = Vec::with_capacity(message.bytes.len() + 256);
        packet.extend_from_slice(b"HEP3\0\0");
        let mut chunk = |kind: u8, value: &[u8]| {
            let value = &value[..value.len().min(MAX_BYTES.saturating_sub(packet.len()))];
            packet.extend_from_slice(&[0, 0, 0, kind]);
            packet.extend_from_slice(&(value.len() as u16 + 6).to_be_bytes());
            packet.extend_from_slice(value);
        };
        // Some collectors rely on the chunk order of the original capture agents.
        chunk(FAMILY, &[if from.is_ipv4() && to.is_ipv4() { 2 } else { 10 }]);
        chunk(PROTOCOL, &[if message.flow.transport.is_reliable() { 6 } else { 17 }]);
        chunk(SOURCE_PORT, &from.port().to_be_bytes());
        chunk(DESTINATION_PORT, &to.port().to_be_bytes());
        chunk(SECONDS, &((self.last_us / 1_000_000) as u32).to_be_bytes());
        chunk(MICROSECONDS, &((self.last_us % 1_000_000) as u32).to_be_bytes());
        chunk(PAYLOAD_TYPE, &[SIP]);
        chunk(CAPTURE_ID, &self.capture_id.to_be_bytes());
        if let (IpAddr::V4(from), IpAddr::V4(to)) = (from.ip(), to.ip()) {
            chunk(SOURCE_V4, &from.octets());
            chunk(DESTINATION_V4, &to.octets());
        } else {
            chunk(SOURCE_V6, &as_v6(from.ip()));
            chunk(DESTINATION_V6, &as_v6(to.ip()));
        }
        if let Some(password) = &self.collector.password {
            chunk(AUTH_KEY, password.as_bytes());
        }
        chunk(CORRELATION_ID, correlation.as_bytes());
        chunk(PAYLOAD, &message.bytes);
        let length = packet.len() as u16;
        packet[4..6].copy_from_slice(&length.to_be_bytes());
        packet
    }
}

impl TraceBatch {
    /// Returns each message with its time and the caller's Call-ID, which collectors use to
    /// correlate the legs.
    pub fn messages(&self) -> impl Iterator<Item = (Millis, &CapturedMessage, &str)> {
        self.entries.iter().zip(&self.call_ids).filter_map(|(entry, call_id)| match &entry.event {
            TraceEvent::Message(message) => Some((entry.at, message, call_id.as_str())),
            _ => None,
        })
    }
}

const FAMILY: u8 = 1;
const PROTOCOL: u8 = 2;
const SOURCE_V4: u8 = 3;
const DESTINATION_V4: u8 = 4;
const SOURCE_V6: u8 = 5;
const DESTINATION_V6: u8 = 6;
const SOURCE_PORT: u8 = 7;
const DESTINATION_PORT: u8 = 8;
const SECONDS: u8 = 9;
const MICROSECONDS: u8 = 10;
const PAYLOAD_TYPE: u8 = 11;
const CAPTURE_ID: u8 = 12;
const AUTH_KEY: u8 = 14;
const PAYLOAD: u8 = 15;
const CORRELATION_ID: u8 = 17;

const SIP: u8 = 1;
const MAX_BYTES: usize = 65_000;
