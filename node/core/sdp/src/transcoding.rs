//! The formats of two legs that have no codec in common (docs/concepts/internals/media.md).
//!
//! **Invariant:** whether a call is transcoded follows from the two agreements alone. Settings and load
//! decide only what is offered and answered.

use holdline_model::media::{MediaPolicy, StreamKind};
use holdline_model::negotiation::{Format, MediaDescription, Negotiation, PeerStream};

use crate::codecs;

/// The codecs of the audio worker. Opus is last because it costs the most.
pub(crate) const CODECS: [&str; 4] = ["G722", "PCMA", "PCMU", "OPUS"];

pub(crate) fn decodable(formats: &[Format]) -> impl Iterator<Item = &Format> {
    formats.iter().filter(|format| format.payload.is_decodable())
}

/// Returns whether the relay can forward any codec of one list to a peer with the other.
pub(crate) fn have_common(one: &[Format], other: &[Format]) -> bool {
    let mut all = one.iter().filter(|format| codecs::is_codec(format));
    all.any(|format| other.iter().any(|theirs| codecs::converts(format, theirs)))
}

/// Returns the index and the agreement of a dialog's first audio stream, which alone the audio worker serves.
pub(crate) fn audio_of(state: &Negotiation) -> Option<(usize, &PeerStream)> {
    let mut streams = state.streams().iter().enumerate();
    streams.find(|(_, stream)| stream.description.kind == Some(StreamKind::Audio))
}

/// Returns whether the audio between the peers of two dialogs must be transcoded, and can be.
pub(crate) fn is_between(one: &Negotiation, other: &Negotiation) -> bool {
    audio_of(one).zip(audio_of(other)).is_some_and(|(one, other)| {
        let lists = [one.1, other.1].map(|stream| stream.description.formats.as_slice());
        one.0 == other.0
            && !have_common(lists[0], lists[1])
            && lists.iter().all(|formats| decodable(formats).next().is_some())
    })
}

/// Returns the codecs to which one of `formats` can be transcoded, and that the list lacks.
pub(crate) fn additions(formats: &[Format], policy: &MediaPolicy) -> Vec<Format> {
    let all = CODECS.into_iter().filter_map(codecs::named);
    let missing = all.filter(|format| !codecs::has_format(formats, format));
    let allowed = missing.filter(|format| codecs::is_allowed(format, policy));
    decodable(formats).next().map_or_else(Vec::new, |_| allowed.collect())
}

/// Returns a stream with further codecs after its own, and with events at their clock rates if it has any.
pub(crate) fn extended(source: &MediaDescription, added: Vec<Format>) -> MediaDescription {
    let mut stream = source.clone();
    stream.formats.extend(added);
    if source.formats.iter().any(codecs::is_event) {
        codecs::add_events_for_all(&mut stream.formats);
    }
    stream
}

/// Returns what an offer is answered from if it has none of the codecs of `source`: the one that the peer
/// has `agreed` on before, or else the first that its policy and it prefer.
pub(crate) fn substitute(
    source: &MediaDescription,
    offered: &[Format],
    agreed: &[Format],
    policy: &MediaPolicy,
) -> Option<MediaDescription> {
    let mut candidates: Vec<Format> = decodable(offered).cloned().collect();
    codecs::sort(&mut candidates, policy);
    let chosen = candidates.iter().min_by_key(|format| !codecs::has_format(agreed, format))?;
    // The peer's own parameters describe its decoder and not ours.
    let own = codecs::named(&chosen.name())?;
    let events = source.formats.iter().filter(|format| codecs::is_event(format)).cloned();
    let formats = [own].into_iter().chain(events).collect();
    Some(MediaDescription { formats, ..source.clone() })
}
