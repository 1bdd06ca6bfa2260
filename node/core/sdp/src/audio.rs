//! What a call needs of the audio worker (docs/concepts/internals/audio.md).

use holdline_model::audio::{AudioLeg, AudioPlan, Forked, Tracks};
use holdline_model::media::{CallMedia, DtmfMode, LegMedia};
use holdline_model::negotiation::Negotiation;
use holdline_model::recording::{Channels, Recorded};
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
    let recordings = recordings(record);
    let forks = crate::siprec::forks(record, media);
    let digit_source = record.digit_source();
    let listening = record.listening();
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
            || recordings.iter().any(|one| one.leg == own.leg || is_outbound_of(one, own))
            || forks.iter().any(|fork| fork.from == own.leg || is_forked(fork, own))
            || own.transcodes_to.is_some()
            || digit_source == Some(own.leg)
            || listening.as_ref().is_some_and(|listening| listening.leg == own.leg)
            || (own.fills_silence && anchor == Some(own.leg))
            || playbacks.iter().any(|playback| playback.to == own.leg)
    };
    let legs: Vec<AudioLeg> = described.filter(is_concerned).collect();
    let is_empty =
        legs.is_empty() && playbacks.is_empty() && streams.is_empty() && recordings.is_empty();
    (!is_empty).then(|| AudioPlan {
        tenant: media.tenant.clone(),
        legs,
        playbacks,
        streams,
        recordings,
        listening,
        mixed: None,
        forks,
    })
}

/// Returns the recordings that go to the store. One whose end is vacant has no audio meanwhile.
fn recordings(record: &CallRecord) -> Vec<Recorded> {
    let stored = record.active_recordings().iter().filter(|one| one.recorder.is_none());
    let recorded = stored.filter_map(|one| {
        Some(Recorded {
            id: record.recording_id(one.number),
            tenant: one.tenant.clone(),
            leg: record.recorded_leg(one.number)?,
            channels: one.settings.channels,
            is_announcing: record.is_announcing(one.number),
        })
    });
    recorded.collect()
}

/// Returns whether what a leg's peer sends is the outbound track of a recording.
fn is_outbound_of(recording: &Recorded, own: &AudioLeg) -> bool {
    Some(recording.leg) == own.hears && recording.channels != Channels::Inbound
}

/// Returns whether what a leg's peer sends is the track of a fork.
fn is_forked(fork: &Forked, own: &AudioLeg) -> bool {
    Some(fork.from) == if fork.is_inbound { Some(own.leg) } else { own.hears }
}

/// Returns whether the audio worker needs a copy of what a leg's peer sends.
pub(crate) fn is_tapped(plan: &AudioPlan, leg: LegId) -> bool {
    if plan.mixed.is_some_and(|mixed| mixed.leg == leg && !mixed.is_muted) {
        return true;
    }
    plan.legs.iter().find(|own| own.leg == leg).is_some_and(|own| {
        let is_streamed = plan.streams.iter().any(|stream| {
            let tracks = stream.settings.tracks;
            (stream.leg == leg && tracks != Tracks::Outbound)
                || (Some(stream.leg) == own.hears && tracks != Tracks::Inbound)
        });
        let is_listened_to = plan.listening.as_ref().is_some_and(|listening| listening.leg == leg);
        let is_recorded = plan.recordings.iter().any(|one| {
            (one.leg == leg && one.channels != Channels::Outbound) || is_outbound_of(one, own)
        });
        let is_recorded = is_recorded || plan.forks.iter().any(|fork| is_forked(fork, own));
        is_streamed
            || is_recorded
            || is_listened_to
            || own.detects_tones
            || own.transcodes_to.is_some()
    })
}
