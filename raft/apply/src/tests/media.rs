//! The reports of the media relay, and their effect on CDRs.

use std::sync::Arc;
use std::time::Duration;

use holdline_model::audio::{AudioEvent, AudioReport, AudioState, MAX_CAUSE_BYTES};
use holdline_model::audio::{PlaybackId, Position, Pressed};
use holdline_model::media::*;
use holdline_model::negotiation::{
    Agreement, Carrier, Format, MediaDescription, Negotiation, Offerer, PeerStream, Remote,
    RemoteKeys, StreamTransport,
};
use holdline_model::{
    CallChange, Command, End, EndReason, HangupBy, LegId, Millis, Rejection, Reply, State as _,
};

use super::calls::{answer, end};
use super::{CALL, Cluster, admit, call_command, flow};
use crate::{Action, Proposal, apply_proposal};

const CALLER: LegId = LegId::Inbound;
const CALLEE: LegId = LegId::Outbound(0);

pub(super) fn media(legs: &[LegId]) -> CallMedia {
    let anchor = flow("127.0.0.31:5060").local;
    let address = anchor.ip();
    let advertised = anchor.ip();
    let leg = |&leg| LegMedia {
        leg,
        address,
        advertised,
        ports: vec![UNASSIGNED_PORT],
        policy: Arc::default(),
    };
    CallMedia {
        tenant: "acme".into(),
        anchor,
        moves: 0,
        legs: legs.iter().map(leg).collect(),
        negotiations: Vec::new(),
        outdated: Vec::new(),
        watched: Vec::new(),
        former: None,
        is_pinned: false,
        is_optional: false,
        began_direct: false,
        own: None,
        timeout: Some(Duration::from_secs(60)),
        digits: Vec::new(),
    }
}

fn reports(at: u64, observed: Observed) -> Command {
    let reports = vec![MediaReport { call: CALL, moves: 0, observed }];
    Command::Media(MediaReports { at: Millis(at), reports })
}

fn latched(leg: LegId, stream: u8, path: u64) -> Observed {
    Observed::Latched {
        leg,
        stream,
        latch: Latch { path, rtp: None, rtcp: None, shows_nat: false },
    }
}

fn quality(leg: LegId, packets: u64, idle_ms: u32) -> Observed {
    let legs = vec![(leg, MediaQuality { packets, ..MediaQuality::default() })];
    Observed::Quality { legs, idle_ms: Some(idle_ms) }
}

impl Cluster {
    /// Returns a cluster with a relayed call that was answered at 3,000.
    fn with_relayed_call() -> Self {
        let mut cluster = Self::new();
        cluster.set_media(1, admit(), media(&[CALLER, CALLEE]));
        cluster.call(1, 2, 3_000, answer());
        assert_eq!(std::mem::take(&mut cluster.actions), vec![Action::MediaChanged(CALL); 2]);
        cluster
    }

    fn set_media(&mut self, step: u32, change: CallChange, media: CallMedia) -> Reply {
        let mut command = call_command(CALL, 1, step, 2_000, change);
        if let Command::Call(command) = &mut command {
            command.media = Some(Arc::new(media));
            command.ports = Some(20_000..=20_099);
        }
        self.run(&command)
    }

    fn report(&mut self, at: u64, observed: Observed) -> Vec<Action> {
        self.actions.clear();
        assert_eq!(self.run(&reports(at, observed)), Reply::Done);
        self.actions.clone()
    }

    fn learned(&self) -> Option<MediaState> {
        self.state.keyed(&MediaState::key(CALL)).unwrap()
    }
}

#[test]
fn only_a_new_latch_or_key_of_a_known_stream_changes_the_session() {
    let mut cluster = Cluster::with_relayed_call();
    let keys = |bytes| {
        let srtp = ExportedKeys::Encrypted(vec![0; bytes].into());
        let keys = DtlsKeys { peer: Fingerprint::default(), srtp };
        Observed::Keys { leg: CALLER, stream: 0, keys }
    };
    for observed in [latched(CALLER, 0, 1), latched(CALLER, 0, 2), keys(90)] {
        assert_eq!(cluster.report(4_000, observed), [Action::MediaChanged(CALL)]);
    }
    let unknown = [latched(CALLER, 1, 1), latched(LegId::Outbound(1), 0, 1), keys(1_000)];
    for observed in unknown.into_iter().chain([latched(CALLER, 0, 2), quality(CALLER, 5, 0)]) {
        assert_eq!(cluster.report(4_000, observed), []);
    }
    assert_eq!(cluster.learned().unwrap().endpoints.len(), 1);
}

#[test]
fn reports_for_an_unknown_direct_moved_or_ended_call_are_ignored() {
    let mut direct = Cluster::new();
    direct.call(1, 1, 2_000, admit());
    assert_eq!(direct.actions, []);
    let mut moved = Cluster::with_relayed_call();
    moved.set_media(3, CallChange::Media, CallMedia { moves: 1, ..media(&[CALLER, CALLEE]) });
    let mut ended = Cluster::with_relayed_call();
    ended.report(4_000, latched(CALLER, 0, 1));
    ended.call(1, 3, 5_000, end(HangupBy::Caller));
    for mut cluster in [Cluster::new(), direct, moved, ended] {
        assert_eq!(cluster.report(6_000, Observed::TimedOut { idle_ms: Some(1) }), []);
        assert_eq!(cluster.learned(), None);
    }
}

#[test]
fn the_cdr_has_the_highest_totals_even_of_a_leg_that_has_lost_its_ports() {
    let mut cluster = Cluster::with_relayed_call();
    cluster.report(4_000, latched(CALLEE, 0, 1));
    cluster.report(9_000, quality(CALLEE, 300, 0));
    cluster.report(9_500, quality(CALLEE, 200, 2_000));
    assert_eq!(cluster.learned().unwrap().last_packet, Some(Millis(9_000)));
    cluster.set_media(3, CallChange::Media, media(&[CALLER]));
    cluster.report(10_000, quality(CALLER, 350, 0));
    assert_eq!(cluster.learned().unwrap().endpoints, []);
    cluster.call(1, 4, 11_000, end(HangupBy::Caller));
    let media = cluster.state.cdrs[0].details.media.as_ref().unwrap();
    assert_eq!((media.caller.packets, media.callee.packets), (350, 300));
}

/// Returns a dialog whose peer has agreed on DTMF events and on one codec.
fn agreed(leg: LegId, rtpmap: &str) -> Negotiation {
    let format = |codec, rtpmap: &str| Format {
        payload: Payload { number: 96, codec, clock_hz: 8_000 },
        attributes: vec![("rtpmap".to_owned(), rtpmap.to_owned())],
    };
    let description = MediaDescription {
        media: "audio".to_owned(),
        kind: Some(StreamKind::Audio),
        transport: StreamTransport::plain("RTP/AVP"),
        listed: String::new(),
        formats: vec![format(Codec::Events, "telephone-event"), format(Codec::Other(1), rtpmap)],
        lines: Vec::new(),
        direction: Direction::BOTH,
    };
    let remote = Ok(Remote { rtp: None, rtcp: None, ice_user: None, keys: RemoteKeys::None });
    let agreement = Agreement {
        offerer: Offerer::Peer,
        carrier: Carrier::Success,
        version: 1,
        lines: Vec::new(),
        streams: vec![PeerStream { description, unused: Vec::new(), remote }],
    };
    Negotiation { agreed: Some(agreement), ..Negotiation::new(leg.into()) }
}

#[test]
fn the_cdr_has_the_codec_of_each_leg() {
    let mut cluster = Cluster::with_relayed_call();
    let negotiations = vec![agreed(CALLER, "iLBC/8000"), agreed(CALLEE, "G729a/8000")];
    cluster.set_media(3, CallChange::Media, CallMedia { negotiations, ..media(&[CALLER, CALLEE]) });
    cluster.call(1, 4, 11_000, end(HangupBy::Caller));
    let media = cluster.state.cdrs[0].details.media.as_ref().unwrap();
    let codecs = [media.caller_codec.as_deref(), media.callee_codec.as_deref()];
    assert_eq!(codecs, [Some("ILBC"), Some("G729")]);
}

#[test]
fn an_audio_event_needs_the_next_number_and_the_current_generation() {
    let mut cluster = Cluster::with_relayed_call();
    let epoch = cluster.state.slot(CALL.slot).unwrap().unwrap().epoch;
    let pressed = Pressed { leg: CALLER, event: 5, timestamp: 160 };
    let event = |epoch, number| Observed::Audio {
        generation: Some((CALL.slot, epoch)),
        report: AudioReport::Event { number, event: AudioEvent::Pressed(pressed) },
    };
    assert_eq!(cluster.report(4_000, event(epoch, 1)), [Action::AudioEvent(CALL)]);
    let stale = holdline_model::Epoch(epoch.0 - 1);
    for ignored in [event(epoch, 1), event(epoch, 3), event(stale, 2), Observed::Pressed(pressed)] {
        assert_eq!(cluster.report(4_000, ignored), []);
    }
    assert_eq!(cluster.learned().unwrap().audio.last_number(), 1);
}

#[test]
fn the_audio_state_is_bounded() {
    let mut cluster = Cluster::with_relayed_call();
    let audio = |report| Observed::Audio { generation: None, report };
    for number in 1..=100 {
        let event = AudioEvent::StreamEnded { number: 1, cause: Some("€".repeat(100)) };
        cluster.report(4_000, audio(AudioReport::Event { number, event }));
    }
    let unknown =
        AudioReport::Progress { id: PlaybackId::Script(1), position: Position::default() };
    assert_eq!(cluster.report(4_000, audio(unknown)), []);
    let AudioState { events, positions } = cluster.learned().unwrap().audio;
    assert_eq!((events.len(), positions.len()), (AudioState::MAX_EVENTS, 0));
    let cause = Some("€".repeat(MAX_CAUSE_BYTES / 3));
    assert_eq!(events.last(), Some(&(100, AudioEvent::StreamEnded { number: 1, cause })));
}

#[test]
fn a_retried_digit_is_sent_once() {
    let mut cluster = Cluster::with_relayed_call();
    let digit = Digit { to: CALLEE, event: 5, duration_ms: 100 };
    let commands = vec![(7, reports(4_000, Observed::Digit(digit)))];
    let proposal = Proposal { seen: 0, horizon: 0, now: Millis(0), commands };
    for index in [100, 101] {
        apply_proposal(&mut cluster.state, index, &proposal, &mut cluster.actions).unwrap();
    }
    assert_eq!(cluster.actions, [Action::Digit { call: CALL, digit }]);
}

#[test]
fn a_media_timeout_is_billed_until_our_bye_and_only_an_outage_dates_its_price_back() {
    for (at, idle_ms, is_outage, ended_at, silent_ms) in [
        (100_000, Some(60_000), false, 100_000, 60_000),
        (63_000, None, false, 63_000, 60_000),
        (63_000, Some(61_000), false, 63_000, 60_000),
        (300_000, Some(280_000), true, 20_000, 280_000),
    ] {
        let mut cluster = Cluster::with_relayed_call();
        for now in (4_000..=if is_outage { 10_000 } else { at }).step_by(1_000) {
            cluster.run(&Command::InService(Millis(now)));
        }
        let actions = cluster.report(at, Observed::TimedOut { idle_ms });
        assert_eq!(actions, [Action::MediaTimedOut(CALL)]);
        let cause = EndReason::MediaTimeout.cause(408);
        cluster.call(1, 3, at, CallChange::End(End::new(HangupBy::Timer, cause)));
        let cdr = &cluster.state.cdrs[0];
        assert_eq!((cdr.ended_at.0, cdr.duration_ms), (ended_at, ended_at - 3_000));
        assert_eq!(cdr.rating.cost_period, Some(Millis(3_000)..Millis(at)));
        assert_eq!(
            (cdr.details.silent_ms, cdr.details.is_end_estimated),
            (Some(silent_ms), is_outage)
        );
    }
}

#[test]
fn oversized_media_is_rejected() {
    let mut large = media(&[CALLER]);
    large.legs[0].ports = vec![2; 5];
    let rejection = Rejection::OutOfBounds { what: "number of media streams".to_owned() };
    let first = Cluster::new().set_media(1, admit(), large.clone());
    let later = Cluster::with_relayed_call().set_media(3, CallChange::Media, large);
    assert_eq!([first, later], [(); 2].map(|()| Reply::Rejected(rejection.clone())));
}
