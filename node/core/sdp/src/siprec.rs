//! The media of a session with a SIPREC recorder (RFC 7866 section 7).

use holdline_model::audio::Forked;
use holdline_model::media::{CallMedia, Direction};
use holdline_model::negotiation::MediaDescription;
use holdline_model::recording::Channels;
use holdline_model::{CallRecord, RecorderSession};

use crate::codecs;
use crate::content::Content;

/// The `a=label` of the stream that the recorded party sends, and of the one that it hears (RFC 4574).
pub const RECORDED_LABELS: [&str; 2] = ["1", "2"];

impl Content {
    /// Returns what a recorder is offered, whatever the codecs and parties of the call are. It has no
    /// RTP events.
    #[must_use]
    pub fn recorded() -> Self {
        let mut audio = Self::audio(&["PCMU", "PCMA"]).streams;
        audio.iter_mut().for_each(|stream| stream.formats.retain(codecs::is_codec));
        let labeled = |label: &str| {
            Some(MediaDescription {
                lines: vec![format!("a=label:{label}")],
                direction: Direction { sends: true, receives: false },
                ..audio.first()?.clone()
            })
        };
        Self::of_streams(RECORDED_LABELS.into_iter().filter_map(labeled).collect())
    }
}

/// Returns the tracks that are to be sent to recorders now.
pub(crate) fn forks(record: &CallRecord, media: &CallMedia) -> Vec<Forked> {
    let open = record.recorder_sessions().iter().filter(|session| session.is_open());
    open.filter_map(|session| of_session(record, media, session)).flatten().collect()
}

fn of_session(
    record: &CallRecord,
    media: &CallMedia,
    session: &RecorderSession,
) -> Option<Vec<Forked>> {
    let number = session.recording;
    let recording = record.recording(number)?;
    if recording.is_paused() || record.is_announcing(number) {
        return None;
    }
    let from = record.recorded_leg(number)?;
    let to = session.leg.id;
    let forks = (0_u8..).zip(media.negotiation(to)?.streams()).filter_map(|(stream, agreed)| {
        let is_inbound = stream == 0;
        let unwanted = if is_inbound { Channels::Outbound } else { Channels::Inbound };
        let format = agreed.description.formats.iter().find(|format| codecs::is_g711(format))?;
        let fork = Forked { from, is_inbound, to, stream, format: format.payload };
        (recording.settings.channels != unwanted).then_some(fork)
    });
    Some(forks.collect())
}
