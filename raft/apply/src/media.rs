//! Stores what the media relay has learned (docs/concepts/internals/media.md).
//!
//! Invariant: a [`MediaState`] exists only for an active call whose media is relayed. Nothing is
//! read or written for any other call.

use holdline_model::audio::{AudioEvent, AudioReport, AudioState, MAX_CAUSE_BYTES, PlaybackId};
use holdline_model::media::{
    CallMedia, DtlsKeys, ExportedKeys, LearnedEndpoint, MAX_DIGITS, MAX_REPORTS, MAX_STREAMS,
    MediaQuality, MediaReport, MediaReports, MediaState, Observed,
};
use holdline_model::{CallRecord, LegId, Millis, Phase, Reply, State, limits};

use crate::{Action, ApplyOutcome, outcome};

/// The most legs that a call can have: the inbound one, and one per target and recorder.
const MAX_LEGS: usize = limits::MAX_TARGETS + 1 + holdline_model::recording::MAX_CALL_RECORDINGS;

/// The maximum size of [`DtlsKeys`], including the fingerprint.
const MAX_KEYS_BYTES: usize = 512;

/// The highest RTP event that is a DTMF digit (RFC 4733 section 3.2).
pub(crate) const MAX_EVENT: u8 = 15;

/// The time that is allowed for a timeout to be reported and for the call's owner to end the call.
const TIMEOUT_DELAY_MS: u64 = 5_000;

/// Applies `Media`. An invalid report is skipped, so that it does not affect other calls.
pub(crate) fn apply<S: State>(
    state: &mut S,
    command: &MediaReports,
    actions: &mut Vec<Action>,
) -> Result<ApplyOutcome, S::Error> {
    if command.reports.len() > MAX_REPORTS {
        return Ok(Err(outcome::out_of_bounds("number of media reports")));
    }
    for report in &command.reports {
        let record = state.call(report.call)?.filter(|record| record.phase != Phase::Finished);
        let Some(record) = record else { continue };
        let Some(media) = record.media.as_deref().filter(|media| media.moves == report.moves)
        else {
            continue;
        };
        // A node that has lost the relay's address may still be reporting.
        if let Observed::Audio { generation: Some((slot, epoch)), .. } = report.observed
            && outcome::fenced(state, slot, epoch)?.is_some()
        {
            continue;
        }
        let key = MediaState::key(report.call);
        let before = state.keyed::<MediaState>(&key)?.unwrap_or_default();
        let mut learned = before.clone();
        learn(&mut learned, &record, media, report, command.at, actions);
        if learned.endpoints != before.endpoints || learned.seat != before.seat {
            actions.push(Action::MediaChanged(report.call));
        }
        if learned != before {
            // The quality of a leg that has left stays, because its CDR may not be written yet.
            learned.endpoints.retain(|endpoint| media.leg(endpoint.leg).is_some());
            state.put_keyed(&key, &learned)?;
        }
    }
    Ok(Ok(Reply::Done))
}

fn learn(
    learned: &mut MediaState,
    record: &CallRecord,
    media: &CallMedia,
    report: &MediaReport,
    at: Millis,
    actions: &mut Vec<Action>,
) {
    let last_packet = |idle_ms: Option<u32>| Some(Millis(at.0.saturating_sub(idle_ms?.into())));
    match &report.observed {
        Observed::Latched { leg, stream, latch } => {
            if let Some(endpoint) = endpoint(learned, media, *leg, *stream) {
                endpoint.latch = Some(*latch);
            }
        }
        Observed::Keys { leg, stream, keys } => {
            if is_storable(keys)
                && let Some(endpoint) = endpoint(learned, media, *leg, *stream)
            {
                endpoint.keys = Some(keys.clone());
            }
        }
        Observed::Quality { legs, idle_ms } => {
            for (leg, quality) in legs.iter().filter(|(leg, _)| media.leg(*leg).is_some()) {
                put_quality(&mut learned.quality, *leg, *quality);
            }
            learned.last_packet = learned.last_packet.max(last_packet(*idle_ms));
        }
        Observed::TimedOut { idle_ms } => {
            learned.last_packet = learned.last_packet.max(last_packet(*idle_ms));
            actions.push(Action::MediaTimedOut(report.call));
        }
        Observed::Digit(digit) => {
            let action = Action::Digit { call: report.call, digit: *digit };
            actions.extend((digit.event <= MAX_EVENT).then_some(action));
        }
        Observed::Silence(silence) => actions.push(Action::Silence(report.call, *silence)),
        // The node numbers it first.
        Observed::Pressed(_) => {}
        Observed::Audio { report: AudioReport::Event { number, event }, .. } => {
            if learned.audio.last_number().checked_add(1) == Some(*number) {
                if let Some(seat) = &mut learned.seat
                    && let AudioEvent::PlaybackEnded { id, cause } = event
                {
                    seat.playback_ended(*id, cause.is_some());
                }
                add_event(&mut learned.audio, record, *number, event.clone());
                actions.push(Action::AudioEvent(report.call));
            }
        }
        Observed::Audio { report: AudioReport::Progress { id, position }, .. } => {
            let mut current = playback_ids(record);
            current.extend(learned.seat.iter().flat_map(|seat| seat.playback_ids()));
            let positions = &mut learned.audio.positions;
            positions.retain(|(other, _)| other != id && current.contains(other));
            positions.extend(current.contains(id).then_some((*id, *position)));
        }
    }
}

fn playback_ids(record: &CallRecord) -> Vec<PlaybackId> {
    record.playbacks().iter().map(|playback| playback.id).collect()
}

pub(crate) fn add_event(
    audio: &mut AudioState,
    record: &CallRecord,
    number: u32,
    mut event: AudioEvent,
) {
    if let AudioEvent::PlaybackEnded { cause: Some(cause), .. }
    | AudioEvent::StreamEnded { cause: Some(cause), .. }
    | AudioEvent::Heard { words: Err(cause), .. }
    | AudioEvent::RecordingFailed { cause, .. }
    | AudioEvent::ConferenceLeft { cause: Some(cause), .. } = &mut event
    {
        shorten(cause, MAX_CAUSE_BYTES);
    }
    if let AudioEvent::Heard { words: Ok(words), .. } = &mut event {
        shorten(words, holdline_model::audio::MAX_WORDS_BYTES);
    }
    if audio.events.len() >= AudioState::MAX_EVENTS {
        // A flood of digits must not displace the end of something that the record still asks for.
        let playbacks = playback_ids(record);
        let streams = record.streams();
        let oldest = audio.events.iter().position(|(_, old)| match old {
            AudioEvent::Pressed(_) => true,
            AudioEvent::PlaybackEnded { id, .. } => !playbacks.contains(id),
            AudioEvent::StreamEnded { number, .. } => {
                streams.iter().all(|stream| stream.number != *number)
            }
            AudioEvent::SpeechBegan { number } | AudioEvent::Heard { number, .. } => {
                record.listening().is_none_or(|listening| listening.number != *number)
            }
            AudioEvent::RecordingFailed { number, .. } => record.recording(*number).is_none(),
            AudioEvent::ConferenceLeft { number, .. } => {
                record.conferring().is_none_or(|(own, _)| own != *number)
            }
        });
        audio.events.remove(oldest.unwrap_or_default());
    }
    audio.events.push((number, event));
}

fn shorten(text: &mut String, max_bytes: usize) {
    text.truncate(text.floor_char_boundary(max_bytes));
}

fn is_storable(keys: &DtlsKeys) -> bool {
    let ExportedKeys::Encrypted(encrypted) = &keys.srtp else { return false };
    encrypted.len() + keys.peer.algorithm.len() + keys.peer.digest.len() <= MAX_KEYS_BYTES
}

/// Returns the entry of a stream, which is added if necessary. `None` if the stream has no port.
fn endpoint<'a>(
    learned: &'a mut MediaState,
    media: &CallMedia,
    leg: LegId,
    stream: u8,
) -> Option<&'a mut LearnedEndpoint> {
    media.leg(leg)?.ports.get(usize::from(stream))?;
    let is_it = |endpoint: &LearnedEndpoint| (endpoint.leg, endpoint.stream) == (leg, stream);
    if !learned.endpoints.iter().any(is_it) {
        learned.endpoints.push(LearnedEndpoint { leg, stream, latch: None, keys: None });
    }
    learned.endpoints.iter_mut().find(|endpoint| is_it(endpoint))
}

/// Replaces the totals of a leg, unless they come from a relay that has counted fewer packets.
fn put_quality(known: &mut Vec<(LegId, MediaQuality)>, leg: LegId, quality: MediaQuality) {
    let is_full = known.len() >= MAX_LEGS;
    match known.iter_mut().find(|(id, _)| *id == leg) {
        Some((_, old)) if quality.packets >= old.packets => *old = quality,
        None if !is_full => known.push((leg, quality)),
        Some(_) | None => {}
    }
}

/// Returns the part of a command's media that exceeds a limit.
pub(crate) fn out_of_bounds(media: &CallMedia) -> Option<&'static str> {
    let former = media.former.as_ref().map_or(0, |former| former.legs.len());
    if media.legs.len().max(media.outdated.len()).max(media.watched.len()).max(former) > MAX_LEGS {
        Some("number of media legs")
    } else if media.legs.iter().any(|leg| leg.ports.len() > usize::from(MAX_STREAMS)) {
        Some("number of media streams")
    } else {
        (media.digits.len() > MAX_DIGITS).then_some("number of digits")
    }
}

/// Returns what the relay has learned about a call, if anything.
pub(crate) fn learned<S: State>(
    state: &S,
    record: &CallRecord,
) -> Result<Option<MediaState>, S::Error> {
    if record.media.is_none() { Ok(None) } else { state.keyed(&MediaState::key(record.call)) }
}

/// Frees the ports of a call that has returned to direct media, and forgets what its relay has learned.
pub(crate) fn release<S: holdline_limit::LimitState>(
    state: &mut S,
    record: &CallRecord,
    actions: &mut Vec<Action>,
) -> Result<(), S::Error> {
    state.limits(|table| table.follow_ports(record))?;
    actions.push(Action::MediaChanged(record.call));
    state.delete_keyed::<MediaState>(&MediaState::key(record.call))
}

/// Returns the earliest time at which a call can have fallen silent if it times out at `at`. Its last
/// packet may be older, because the timeout does not run on hold, and that time is billed.
pub(crate) fn silent_since(record: &CallRecord, at: Millis) -> Millis {
    let timeout = record.media.as_ref().and_then(|media| media.timeout).unwrap_or_default();
    let since = Millis(at.since(Millis::from(timeout).plus_ms(TIMEOUT_DELAY_MS)));
    record.answer.as_ref().map_or(at, |answer| since.max(answer.at))
}
