//! The media of relayed calls. Keys are never shown.

use std::net::SocketAddr;

use holdline_derive::View;
use holdline_model::audio::{Stream, Tracks};
use holdline_model::media::{CdrMedia, MediaQuality, MediaState};
use holdline_model::{CallRecord, LegId};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::schema;

/// The audio of a relayed call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
pub struct CdrMediaView {
    /// The audio that the relay received from the caller.
    #[view(tenant)]
    pub caller: MediaQualityView,
    /// The audio that the relay received from the callee.
    #[view(tenant)]
    pub callee: MediaQualityView,
    /// The audio codec that the caller last agreed on, such as `PCMA`; `null` if there was none.
    #[view(tenant)]
    pub caller_codec: Option<String>,
    /// The same for the callee.
    #[view(tenant)]
    pub callee_codec: Option<String>,
}

/// The audio that the relay received from one leg, as of its last report.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema, View)]
pub struct MediaQualityView {
    /// The number of RTP packets.
    #[view(tenant)]
    pub packets: u64,
    /// The lost share of the packets, 0 to 100.
    #[view(tenant)]
    pub loss_percent: f64,
    /// The mean interarrival jitter (RFC 3550).
    #[view(tenant)]
    pub jitter_ms: f64,
    /// The mean round-trip time between the relay and the peer; `null` without RTCP.
    #[view(tenant)]
    pub round_trip_ms: Option<f64>,
    /// The estimated mean opinion score, 1 to 4.4 (ITU-T G.107); `null` without packets.
    #[view(tenant)]
    pub mos: Option<f64>,
}

// The values are computed from integers or read from JSON, so none is NaN.
impl Eq for MediaQualityView {}

/// The relay's side of one leg.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
pub struct LegMediaView {
    /// The relay's RTP address for the first stream, as in our SDP; `null` if only the CDR remains.
    #[view(tenant)]
    #[schema(value_type = Option<schema::SocketAddr>)]
    pub relay: Option<SocketAddr>,
    /// The address from which that stream last came; `null` before the first packet and after the end.
    #[view(tenant)]
    #[schema(value_type = Option<schema::SocketAddr>)]
    pub latched: Option<SocketAddr>,
    /// The audio codec, such as `PCMA`; `null` before the answer and after the end.
    #[view(tenant)]
    pub codec: Option<String>,
    /// `off`, or how the SRTP keys were exchanged: `sdes` or `dtls`; `null` if `codec` is.
    #[view(tenant)]
    pub srtp: Option<String>,
    /// The quality so far; `null` before the first report.
    #[view(tenant)]
    pub quality: Option<MediaQualityView>,
}

/// A WebSocket to which an application has the call's audio sent. Its URL may contain a secret, and
/// is not shown.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
pub struct MediaStreamView {
    /// The name that the application gave it; `null` if it has none.
    #[view(tenant)]
    pub name: Option<String>,
    /// The audio that it is sent: `inbound`, `outbound` or `both`.
    #[view(tenant)]
    pub tracks: String,
    /// Whether the audio that it returns is played, as with `Connect`.
    #[view(tenant)]
    pub bidirectional: bool,
}

impl From<Stream> for MediaStreamView {
    fn from(stream: Stream) -> Self {
        let tracks = match stream.settings.tracks {
            Tracks::Inbound => "inbound",
            Tracks::Outbound => "outbound",
            Tracks::Both => "both",
        };
        Self {
            name: stream.settings.name,
            tracks: tracks.to_owned(),
            bidirectional: stream.is_bidirectional,
        }
    }
}

impl MediaStreamView {
    /// Returns one line for display, such as `agent: bidirectional`.
    #[must_use]
    pub fn summary(&self) -> String {
        let name = self.name.as_deref().unwrap_or("unnamed");
        if self.bidirectional {
            format!("{name}: bidirectional")
        } else {
            format!("{name}: tracks {}", self.tracks)
        }
    }
}

impl From<&CdrMedia> for CdrMediaView {
    fn from(media: &CdrMedia) -> Self {
        Self {
            caller: media.caller.into(),
            callee: media.callee.into(),
            caller_codec: media.caller_codec.clone(),
            callee_codec: media.callee_codec.clone(),
        }
    }
}

impl From<MediaQuality> for MediaQualityView {
    fn from(quality: MediaQuality) -> Self {
        let ms = |us: u32| hundredths(f64::from(us) / 1_000.0);
        Self {
            packets: quality.packets,
            loss_percent: hundredths(quality.loss_percent()),
            jitter_ms: ms(quality.jitter_us),
            round_trip_ms: quality.round_trip_us.map(ms),
            mos: quality.mos().map(hundredths),
        }
    }
}

fn hundredths(value: f64) -> f64 {
    (value * 100.0).round() / 100.0
}

impl MediaQualityView {
    /// Returns one line for display, such as `MOS 4.4, 500 packets, 0% lost, jitter 1.2 ms`.
    #[must_use]
    pub fn summary(&self) -> String {
        let Self { packets, loss_percent, jitter_ms, round_trip_ms, mos } = self;
        let Some(mos) = mos else { return "no packets".to_owned() };
        let rest = round_trip_ms.map(|ms| format!(", round trip {ms} ms")).unwrap_or_default();
        format!(
            "MOS {mos:.1}, {packets} packets, {loss_percent}% lost, jitter {jitter_ms} ms{rest}"
        )
    }
}

impl LegMediaView {
    pub(super) fn new(record: &CallRecord, leg: LegId, learned: &MediaState) -> Option<Self> {
        let media = record.media.as_ref()?.leg(leg)?;
        let endpoint =
            learned.endpoints.iter().find(|endpoint| endpoint.leg == leg && endpoint.stream == 0);
        let audio = holdline_sdp::agreed_audio(record, leg);
        let (codec, srtp) = audio.map(|(codec, srtp)| (codec, srtp.to_owned())).unzip();
        Some(Self {
            codec,
            srtp,
            relay: media.ports.first().map(|port| SocketAddr::new(media.advertised, *port)),
            latched: endpoint.and_then(|endpoint| endpoint.latch?.rtp),
            quality: learned.quality_of(leg).map(Into::into),
        })
    }

    /// Returns one line for display.
    #[must_use]
    pub fn summary(&self) -> String {
        // A leg has a codec only from the answer to the end.
        let is_silent = self.codec.is_some() && self.quality.is_none();
        let parts = [
            self.codec.clone(),
            self.srtp.as_ref().map(|keying| format!("SRTP {keying}")),
            self.relay.map(|address| format!("relay {address}")),
            self.latched.map(|address| format!("latched to {address}")),
            self.quality.as_ref().map(MediaQualityView::summary),
            is_silent.then(|| "no packets reported yet".to_owned()),
        ];
        parts.into_iter().flatten().collect::<Vec<_>>().join(", ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quality_is_shown_in_percent_and_milliseconds() {
        let summary = |quality| MediaQualityView::from(quality).summary();
        let round_trip_us = Some(40_000);
        assert_eq!(
            summary(MediaQuality { packets: 950, lost: 50, jitter_us: 1_234, round_trip_us }),
            "MOS 3.9, 950 packets, 5% lost, jitter 1.23 ms, round trip 40 ms"
        );
        assert_eq!(summary(MediaQuality::default()), "no packets");
    }

    #[test]
    fn an_answered_leg_without_packets_is_shown_as_such() {
        let mut leg = LegMediaView { relay: "192.0.2.11:16384".parse().ok(), ..Default::default() };
        assert_eq!(leg.summary(), "relay 192.0.2.11:16384");
        leg.codec = Some("PCMA".to_owned());
        assert_eq!(leg.summary(), "PCMA, relay 192.0.2.11:16384, no packets reported yet");
        leg.quality = Some(MediaQuality { packets: 50, ..Default::default() }.into());
        assert!(leg.summary().ends_with("50 packets, 0% lost, jitter 0 ms"), "{}", leg.summary());
    }
}
