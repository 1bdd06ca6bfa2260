//! What a call needs of the audio worker (docs/concepts/internals/audio.md).

use holdline_model::audio::{AudioLeg, AudioPlan, Tracks};
use holdline_model::media::{CallMedia, DtmfMode, LegMedia};
use holdline_model::negotiation::Negotiation;
use holdline_model::{CallRecord, LegId};

use crate::{codecs, transcoding};

/// A leg that has ports, and is not leaving.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Attached<'a> {
    pub(crate) media: &'a LegMedia,
    /// The state of the dialog whose media its ports carry.
    pub(crate) state: Option<&'a Negotiation>,
    /// The leg with which it exchanges packets.
    pub(crate) partner: Option<LegId>,
}

/// Returns the plan of a relayed call, unless it would be empty.
pub(crate) fn plan(
    record: &CallRecord,
    media: &CallMedia,
    attached: &[Attached<'_>],
) -> Option<AudioPlan> {
    let playbacks = record.playbacks();
    let streams = record.streams();
    let digit_source = record.digit_source();
    // A script that only dials needs no audio worker between its parties.
    let program = record.program.as_ref().filter(|_| media.own.is_some());
    let anchor = program.and_then(|program| record.end_leg(program.anchor()));
    let described = attached.iter().filter_map(|own| {
        let state = own.state?;
        let formats = &transcoding::audio_of(state)?.1.description.formats;
        let partner = attached.iter().find(|other| Some(other.media.leg) == own.partner);
        let is_transcoded = partner
            .and_then(|partner| partner.state)
            .is_some_and(|other| transcoding::is_between(state, other));
        let partner = partner.map(|partner| partner.media.leg);
        // A phone may send the tone along with the INFO.
        let has_digits =
            formats.iter().any(codecs::is_event) || own.media.policy.dtmf == DtmfMode::Info;
        Some(AudioLeg {
            leg: own.media.leg,
            format: transcoding::decodable(formats).next()?.payload,
            fills_silence: partner.is_none(),
            detects_tones: digit_source == Some(own.media.leg) && !has_digits,
            transcodes_to: partner.filter(|_| is_transcoded),
            hears: partner.filter(|_| !is_transcoded),
        })
    });
    let is_concerned = |own: &AudioLeg| {
        let is_streamed = streams.iter().any(|stream| {
            stream.leg == own.leg
                || (Some(stream.leg) == own.hears && stream.settings.tracks != Tracks::Inbound)
        });
        is_streamed
            || own.transcodes_to.is_some()
            || digit_source == Some(own.leg)
            || (own.fills_silence && anchor == Some(own.leg))
            || playbacks.iter().any(|playback| playback.to == own.leg)
    };
    let legs: Vec<AudioLeg> = described.filter(is_concerned).collect();
    let is_empty = legs.is_empty() && playbacks.is_empty() && streams.is_empty();
    (!is_empty).then(|| AudioPlan { tenant: media.tenant.clone(), legs, playbacks, streams })
}

/// Returns whether the audio worker needs a copy of what a leg's peer sends.
pub(crate) fn is_tapped(plan: &AudioPlan, leg: LegId) -> bool {
    plan.legs.iter().find(|own| own.leg == leg).is_some_and(|own| {
        let is_streamed = plan.streams.iter().any(|stream| {
            let tracks = stream.settings.tracks;
            (stream.leg == leg && tracks != Tracks::Outbound)
                || (Some(stream.leg) == own.hears && tracks != Tracks::Inbound)
        });
        is_streamed || own.detects_tones || own.transcodes_to.is_some()
    })
}
