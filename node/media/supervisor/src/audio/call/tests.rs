use holdline_audio::protocol::Samples;
use holdline_model::audio::{AudioLeg, StreamSettings};
use holdline_model::media::{Codec, Payload};
use holdline_model::{Epoch, SlotId};

use super::super::queue::{PIECE_MS, Piece};
use super::*;

const CALL: CallId = CallId { slot: SlotId(0), nonce: 1 };
const LEG: LegId = LegId::Inbound;
const NOW: Millis = Millis(1_000);

fn playback(id: PlaybackId) -> Playback {
    Playback { id, to: LEG, tenant: "acme".into(), sounds: Vec::new(), stops_at_digit: true }
}

pub(in crate::audio) fn stream() -> Stream {
    let parameters = vec![("order".to_owned(), "7".to_owned())];
    let url = "ws://127.0.0.1/".to_owned();
    let settings = StreamSettings { url, name: None, tracks: Tracks::Inbound, parameters };
    let tenant = "acme".into();
    Stream { number: 1, leg: LEG, tenant, settings, is_bidirectional: true, digits: vec![(1, 9)] }
}

fn digit(event: u8) -> Pressed {
    Pressed { leg: LEG, event, timestamp: event.into() }
}

struct Rig {
    audio: CallAudio,
    out: Outbox,
}

impl Rig {
    fn new(change: impl FnOnce(&mut Assignment)) -> Self {
        let leg = AudioLeg {
            leg: LEG,
            format: Payload { number: 0, codec: Codec::Pcmu, clock_hz: 8_000 },
            fills_silence: true,
            detects_tones: false,
            transcodes_to: None,
            hears: None,
        };
        let tenant = "acme".into();
        let assignment = Assignment {
            plan: AudioPlan {
                tenant,
                legs: vec![leg],
                playbacks: Vec::new(),
                streams: Vec::new(),
                recordings: Vec::new(),
                listening: None,
                mixed: None,
                forks: Vec::new(),
            },
            committed: AudioState::default(),
            moves: 0,
            generation: Some(Some((SlotId(0), Epoch(1)))),
            is_active: true,
            is_over_share: false,
        };
        let mut rig = Self { audio: CallAudio::new(CALL, assignment), out: Outbox::default() };
        rig.change(change);
        rig
    }

    fn change(&mut self, change: impl FnOnce(&mut Assignment)) {
        let mut assignment = self.audio.assignment.clone();
        change(&mut assignment);
        self.audio.assign(NOW, assignment, false, &mut self.out);
    }

    fn queue(&mut self, source: u64, length_ms: usize, cue: Option<Cue>) {
        let samples = Some(Samples::Mulaw(vec![0; length_ms * 8].into()));
        let piece = FromSource::Piece(Piece { samples, cue, _permit: None });
        self.audio.receive(NOW, source, piece, &mut self.out);
    }

    /// Returns the commands since the last time, with the length of each piece.
    fn commands(&mut self) -> String {
        let name = |command| match command {
            ToAudio::Put { .. } => Some("put".to_owned()),
            ToAudio::Remove(_) => Some("remove".to_owned()),
            ToAudio::Clear { .. } => Some("clear".to_owned()),
            ToAudio::Enqueue { samples: Samples::Mulaw(bytes), .. } => {
                Some((bytes.len() / 8).to_string())
            }
            _ => None,
        };
        self.out.commands.unsent.drain(..).filter_map(name).collect::<Vec<_>>().join(" ")
    }

    /// Returns the proposed events since the last time.
    fn events(&mut self) -> Vec<(u32, AudioEvent)> {
        let event = |report: MediaReport| match report.observed {
            Observed::Audio { report: AudioReport::Event { number, event }, .. } => {
                Some((number, event))
            }
            _ => None,
        };
        self.out.reports.drain(..).filter_map(event).collect()
    }
}

#[test]
fn digits_are_proposed_in_order_until_they_are_committed() {
    let pressed = |number, event| (number, AudioEvent::Pressed(digit(event)));
    let mut rig = Rig::new(|_| {});
    for event in [1, 2, 2, 16] {
        rig.audio.press(NOW, digit(event), &mut rig.out);
    }
    assert_eq!(rig.events(), [pressed(1, 1)]);
    rig.audio.tick(NOW, false, &mut rig.out);
    assert_eq!(rig.events(), [pressed(1, 1)]);
    // The epoch changes, and another node's digit has taken the number.
    rig.change(|assignment| {
        assignment.generation = Some(Some((SlotId(0), Epoch(2))));
        assignment.committed.events.push(pressed(1, 7));
    });
    assert_eq!(rig.events(), [pressed(2, 1)]);
    rig.change(|assignment| assignment.committed.events.push(pressed(2, 1)));
    assert_eq!(rig.events(), [pressed(3, 2)]);
    rig.change(|assignment| assignment.committed.events.push(pressed(3, 2)));
    rig.audio.tick(NOW, false, &mut rig.out);
    assert_eq!(rig.events(), []);
}

#[test]
fn a_flood_of_digits_is_limited_and_a_former_holder_reports_none() {
    let mut rig = Rig::new(|_| {});
    for timestamp in 0..1_000 {
        rig.audio.press(NOW, Pressed { timestamp, ..digit(1) }, &mut rig.out);
    }
    assert_eq!(rig.audio.events.len(), 40);
    rig.change(|assignment| assignment.generation = None);
    assert!(rig.audio.events.is_empty());
}

#[test]
fn a_playback_is_fed_ahead_resumed_after_a_restart_and_stopped_by_a_digit() {
    let id = PlaybackId::Script(1);
    let position = Position { sound: 0, round: 0, offset_ms: 1_500 };
    let mut rig = Rig::new(|assignment| {
        assignment.plan.playbacks.push(playback(id));
        assignment.committed.positions.push((id, position));
    });
    assert_eq!(rig.out.starts[0].from, position);
    (0..8).for_each(|count| rig.queue(1, PIECE_MS - count, Some(Cue::Reached(position))));
    assert_eq!(rig.commands(), "put 500 499 498 497 496 495 494");
    rig.audio.played(NOW, 1, &mut rig.out);
    assert_eq!(rig.commands(), "493");
    assert_eq!(rig.out.reports.len(), 1);
    rig.audio.resume(&mut rig.out);
    assert_eq!(rig.commands(), "put 499 498 497 496 495 494 493");

    rig.audio.press(NOW, digit(5), &mut rig.out);
    assert_eq!(rig.commands(), "clear");
    assert!(rig.out.starts[0].inbox.is_closed());
    let events = rig.events();
    assert_eq!(events, [(1, AudioEvent::Pressed(digit(5)))]);
    rig.change(|assignment| assignment.committed.events = events);
    assert_eq!(rig.events(), [(2, AudioEvent::PlaybackEnded { id, cause: None })]);
    assert_eq!(rig.out.starts.len(), 1);
}

#[test]
fn an_ended_playback_is_not_repeated_but_music_on_hold_returns_with_the_hold() {
    let id = PlaybackId::Script(1);
    let mut rig = Rig::new(|assignment| {
        assignment.plan.playbacks.push(playback(id));
        assignment.committed.events.push((1, AudioEvent::PlaybackEnded { id, cause: None }));
    });
    assert!(rig.out.starts.is_empty());

    let hold = |assignment: &mut Assignment| {
        assignment.plan.playbacks = vec![playback(PlaybackId::Hold(LEG))];
    };
    rig.change(hold);
    rig.queue(1, 0, Some(Cue::End(Some("missing".to_owned()))));
    rig.audio.played(NOW, 1, &mut rig.out);
    rig.change(hold);
    assert_eq!([rig.out.starts.len(), rig.out.failures.len(), rig.events().len()], [1, 1, 0]);
    rig.change(|assignment| assignment.plan.playbacks.clear());
    rig.change(hold);
    assert_eq!(rig.out.starts.len(), 2);
}

#[test]
fn a_stream_yields_to_a_playback_and_gets_its_marks_and_new_digits() {
    let mut rig = Rig::new(|assignment| assignment.plan.streams.push(stream()));
    let mut inbox = rig.out.starts.remove(0).inbox;
    let mark = |name: &str| Some(Cue::Mark(name.to_owned()));
    rig.queue(1, 20, mark("a"));
    rig.queue(1, 40, mark("b"));
    rig.audio.played(NOW, 1, &mut rig.out);
    rig.change(|assignment| assignment.plan.playbacks.push(playback(PlaybackId::Warning(1))));
    rig.queue(2, 100, Some(Cue::End(None)));
    rig.audio.played(NOW, 3, &mut rig.out);
    rig.audio.receive(NOW, 1, FromSource::Clear, &mut rig.out);
    assert_eq!(rig.commands(), "put 20 40 clear 100 40 clear");

    rig.change(|assignment| assignment.plan.streams[0].digits.push((2, 4)));
    rig.audio.press(NOW, digit(5), &mut rig.out);
    let marks = |name: &str| ToSource::Marks(vec![name.to_owned()]);
    let sent: Vec<_> = std::iter::from_fn(|| inbox.try_recv().ok()).collect();
    assert_eq!(sent, [marks("a"), marks("b"), ToSource::Digit(4), ToSource::Digit(5)]);
}

#[test]
fn a_stream_is_sent_stop_only_if_it_has_really_ended() {
    let is_stopped = |end: fn(Rig)| {
        let mut rig = Rig::new(|assignment| assignment.plan.streams.push(stream()));
        let mut inbox = rig.out.starts.remove(0).inbox;
        end(rig);
        inbox.try_recv() == Ok(ToSource::Stop)
    };
    assert!(is_stopped(|mut rig| rig.change(|assignment| assignment.plan.streams.clear())));
    assert!(is_stopped(|mut rig| rig.audio.close(true, &mut rig.out)));
    assert!(!is_stopped(|mut rig| rig.audio.close(false, &mut rig.out)));
    assert!(!is_stopped(|mut rig| rig.change(|assignment| assignment.is_active = false)));
}

#[test]
fn an_isolated_node_closes_a_stream_and_reopens_it_if_it_still_has_the_call() {
    let mut rig = Rig::new(|assignment| assignment.plan.streams.push(stream()));
    rig.audio.tick(NOW, true, &mut rig.out);
    assert!(rig.out.starts[0].inbox.is_closed() && rig.out.starts[0].inbox.is_empty());
    rig.audio.tick(NOW, false, &mut rig.out);
    assert_eq!([rig.out.starts.len(), rig.events().len()], [2, 0]);
}

#[test]
fn a_stream_that_stalls_or_exceeds_its_tenants_share_fails() {
    let mut rig = Rig::new(|assignment| assignment.plan.streams.push(stream()));
    for _ in 0..=MAX_UNSENT {
        rig.audio.captured(NOW, LEG, true, &Bytes::new(), &mut rig.out);
    }
    let cause = Some(STALLED.to_owned());
    assert_eq!(rig.events(), [(1, AudioEvent::StreamEnded { number: 1, cause })]);

    let rig = Rig::new(|assignment| {
        assignment.is_over_share = true;
        assignment.plan.streams.push(stream());
    });
    assert_eq!([rig.out.starts.len(), rig.out.failures.len()], [0, 1]);
}
