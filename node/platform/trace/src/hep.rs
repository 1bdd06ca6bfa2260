//! Encodes SIP messages and audio quality as HEP3 for collectors such as HOMER. See sipcapture's
//! "HEP3 Network Protocol Specification".

use std::net::{IpAddr, SocketAddr};

use bytes::Bytes;
use holdline_model::{Millis, NodeId};

use crate::keys::as_v6;
use crate::{CapturedMessage, HepCollector, LegQuality, TraceBatch, TraceEvent};

/// Encodes the packets for one collector.
#[derive(Debug)]
pub struct HepEncoder {
    collector: HepCollector,
    capture_id: u32,
    last_us: u64,
}

/// The content of one packet.
struct Capture {
    ends: (SocketAddr, SocketAddr),
    is_reliable: bool,
    payload_type: u8,
    payload: Bytes,
}

impl Capture {
    fn of_message(message: &CapturedMessage) -> Self {
        let ends = message.ends();
        let is_reliable = message.flow.transport.is_reliable();
        Self { ends, is_reliable, payload_type: SIP, payload: message.bytes.clone() }
    }

    /// Uses the field names of sipcapture's RTP agent, which has none for the round-trip time. Times
    /// are in milliseconds.
    fn of_quality(at: Millis, LegQuality { leg, peer, local, quality }: &LegQuality) -> Self {
        let ms = |us: u32| f64::from(us) / 1_000.0;
        let jitter = ms(quality.jitter_us);
        let mos = quality.mos().unwrap_or_default();
        let packets = quality.packets;
        let lost = quality.lost;
        let mut fields = vec![
            format!(r#""TYPE":"FINAL","REPORT_NAME":"{leg}","REPORT_TS":{}"#, at.0 / 1_000),
            format!(r#""SRC_IP":"{}","SRC_PORT":{}"#, peer.ip(), peer.port()),
            format!(r#""DST_IP":"{}","DST_PORT":{}"#, local.ip(), local.port()),
            format!(r#""TOTAL_PK":{packets},"EXPECTED_PK":{}"#, packets.saturating_add(lost)),
            format!(r#""PACKET_LOSS":{lost},"JITTER":{jitter:.3},"MEAN_JITTER":{jitter:.3}"#),
            format!(r#""MOS":{mos:.2},"MEAN_MOS":{mos:.2}"#),
        ];
        fields.extend(quality.round_trip_us.map(|us| format!(r#""RTT":{:.3}"#, ms(us))));
        let payload = format!("{{{}}}", fields.join(",")).into();
        Self { ends: (*peer, *local), is_reliable: false, payload_type: RTP_REPORT, payload }
    }
}

impl HepEncoder {
    /// Creates an encoder. The capture agent ID defaults to the ID of `node`.
    #[must_use]
    pub fn new(collector: HepCollector, node: NodeId) -> Self {
        let capture_id = collector.capture_id.unwrap_or(u32::try_from(node.0).unwrap_or(u32::MAX));
        Self { collector, capture_id, last_us: 0 }
    }

    /// Returns one packet per message or quality report, with the caller's Call-ID, which collectors
    /// use to correlate the legs. A message that does not fit in a datagram is truncated.
    pub fn packets(&mut self, batch: &TraceBatch) -> Vec<Vec<u8>> {
        let entries = batch.entries.iter().zip(&batch.call_ids);
        let packets = entries.filter_map(|(entry, call_id)| {
            let capture = match &entry.event {
                TraceEvent::Message(message) => Capture::of_message(message),
                TraceEvent::Quality(leg) => Capture::of_quality(entry.at, leg),
                _ => return None,
            };
            Some(self.packet(entry.at, &capture, call_id))
        });
        packets.collect()
    }

    fn packet(&mut self, at: Millis, capture: &Capture, correlation: &str) -> Vec<u8> {
        // Collectors sort by timestamp, but ours have only millisecond resolution. Incrementing the
        // microseconds preserves the order.
        let next_us = self.last_us + 1;
        self.last_us = if next_us / 1_000 == at.0 { next_us } else { at.0.saturating_mul(1_000) };
        let (from, to) = capture.ends;
        let mut packet = Vec::with_capacity(capture.payload.len() + 256);
        packet.extend_from_slice(b"HEP3\0\0");
        let mut chunk = |kind: u8, value: &[u8]| {
            let value = &value[..value.len().min(MAX_BYTES.saturating_sub(packet.len()))];
            packet.extend_from_slice(&[0, 0, 0, kind]);
            packet.extend_from_slice(&(value.len() as u16 + 6).to_be_bytes());
            packet.extend_from_slice(value);
        };
        // Some collectors rely on the chunk order of the original capture agents.
        chunk(FAMILY, &[if from.is_ipv4() && to.is_ipv4() { 2 } else { 10 }]);
        chunk(PROTOCOL, &[if capture.is_reliable { 6 } else { 17 }]);
        chunk(SOURCE_PORT, &from.port().to_be_bytes());
        chunk(DESTINATION_PORT, &to.port().to_be_bytes());
        chunk(SECONDS, &((self.last_us / 1_000_000) as u32).to_be_bytes());
        chunk(MICROSECONDS, &((self.last_us % 1_000_000) as u32).to_be_bytes());
        chunk(PAYLOAD_TYPE, &[capture.payload_type]);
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
        chunk(PAYLOAD, &capture.payload);
        let length = packet.len() as u16;
        packet[4..6].copy_from_slice(&length.to_be_bytes());
        packet
    }
}

impl TraceBatch {
    /// Returns the number of packets that a collector is sent.
    #[must_use]
    pub fn packet_count(&self) -> usize {
        let events = self.entries.iter().take(self.call_ids.len()).map(|entry| &entry.event);
        events
            .filter(|event| matches!(event, TraceEvent::Message(_) | TraceEvent::Quality(_)))
            .count()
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
/// A full report on an RTP stream, in JSON.
const RTP_REPORT: u8 = 34;
const MAX_BYTES: usize = 65_000;
