//! Measures the loss, jitter and round-trip time of a leg's audio.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use holdline_types::media::MediaQuality;

use crate::numbering::PLAUSIBLE_STEPS;
use crate::rtp::Header;

/// The number of sender reports that are remembered until a receiver report echoes them.
const MAX_SENDER_REPORTS: usize = 4;

/// A larger change in transit time is a step of the sender's clock, and not jitter.
const MAX_TRANSIT_CHANGE_US: f64 = 1e6;

/// The usual number of packets per RTCP report. It weighs an earlier relay's round-trip time.
const PACKETS_PER_REPORT: u64 = 250;

#[derive(Debug, Default)]
struct Mean {
    sum: f64,
    weight: f64,
}

impl Mean {
    fn add(&mut self, value: f64, weight: u64) {
        self.sum += value * weight as f64;
        self.weight += weight as f64;
    }

    fn get(&self) -> Option<u32> {
        (self.weight > 0.0).then(|| (self.sum / self.weight).round() as u32)
    }
}

#[derive(Debug, Default)]
pub(crate) struct Meter {
    packets: u64,
    lost: u64,
    jitter_us: Mean,
    round_trip_us: Mean,
    source: Option<Source>,
    sender_reports: VecDeque<(u32, Instant)>,
}

#[derive(Debug)]
struct Source {
    ssrc: u32,
    highest: u16,
    /// Bit `n` is set if the packet `highest - n` is counted as lost.
    missing: u128,
    /// The timestamp and the arrival of the previous audio packet.
    previous: Option<(u32, Instant)>,
    jitter_us: f64,
}

impl Meter {
    /// Continues from the totals of an earlier relay.
    pub(crate) fn resume(totals: MediaQuality) -> Self {
        let mut meter = Self { packets: totals.packets, lost: totals.lost, ..Self::default() };
        meter.jitter_us.add(totals.jitter_us.into(), totals.packets);
        if let Some(mean) = totals.round_trip_us {
            meter.round_trip_us.add(mean.into(), 1 + totals.packets / PACKETS_PER_REPORT);
        }
        meter
    }

    pub(crate) fn totals(&self) -> MediaQuality {
        MediaQuality {
            packets: self.packets,
            lost: self.lost,
            jitter_us: self.jitter_us.get().unwrap_or(0),
            round_trip_us: self.round_trip_us.get(),
        }
    }

    /// Counts a packet. `rate` is `None` for an event, whose timestamp is not its sending time.
    pub(crate) fn count(&mut self, now: Instant, header: Header, rate: Option<u32>) {
        let step_of = |source: &Source| header.sequence.wrapping_sub(source.highest) as i16;
        self.source.take_if(|source| {
            source.ssrc != header.ssrc || !PLAUSIBLE_STEPS.contains(&step_of(source))
        });
        let source = self.source.get_or_insert(Source {
            ssrc: header.ssrc,
            highest: header.sequence.wrapping_sub(1),
            missing: 0,
            previous: None,
            jitter_us: 0.0,
        });
        self.packets = self.packets.saturating_add(1);
        let step = step_of(source);
        let distance = u32::from(step.unsigned_abs());
        if step > 0 {
            let gap = !u128::MAX.unbounded_shl(distance) & !1;
            source.missing = source.missing.unbounded_shl(distance) | gap;
            source.highest = header.sequence;
            self.lost = self.lost.saturating_add(u64::from(distance - 1));
        } else if source.missing & 1 << distance != 0 {
            source.missing ^= 1 << distance;
            self.lost -= 1;
        }

        let Some(rate) = rate else { return };
        let Some((timestamp, at)) = source.previous.replace((header.timestamp, now)) else {
            return;
        };
        let sent = f64::from(header.timestamp.wrapping_sub(timestamp) as i32) / f64::from(rate);
        let change_us = ((now - at).as_secs_f64() - sent).abs() * 1e6;
        if change_us < MAX_TRANSIT_CHANGE_US {
            source.jitter_us += (change_us - source.jitter_us) / 16.0;
            self.jitter_us.add(source.jitter_us, 1);
        }
    }

    /// Counts a packet as lost because the relay has delayed it. The receiver will discard it.
    pub(crate) const fn count_late(&mut self) {
        self.lost = self.lost.saturating_add(1);
    }

    /// Records that the leg has been sent a sender report.
    pub(crate) fn sent_report(&mut self, now: Instant, stamp: u32) {
        self.sender_reports.truncate(MAX_SENDER_REPORTS - 1);
        self.sender_reports.push_front((stamp, now));
    }

    /// Measures a round trip. `delay` is in units of 1/65536 s (RFC 3550 section 6.4.1).
    pub(crate) fn received_echo(&mut self, now: Instant, stamp: u32, delay: u32) {
        let sent = self.sender_reports.iter().find(|report| stamp != 0 && report.0 == stamp);
        let Some(&(_, sent)) = sent else { return };
        let round_trip = (now - sent).saturating_sub(Duration::from_secs(delay.into()) / 65_536);
        self.round_trip_us.add(round_trip.as_secs_f64() * 1e6, 1);
    }
}
