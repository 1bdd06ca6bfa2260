//! What the relay does for the audio worker.

use std::os::unix::net::UnixDatagram;

use holdline_types::audio::Pressed;

use super::*;
use crate::link::Link;
use crate::protocol::Dropped;
use crate::secure::Srtp;

const OPUS: Payload = Payload { number: 111, codec: Codec::Opus, clock_hz: 48_000 };

fn end_of_digit(sequence: u16, timestamp: u32, event: u8) -> Vec<u8> {
    Header { payload_type: 101, timestamp, ..header(sequence) }.packet(&[event, 0x8a, 3, 0x20])
}

fn headers(sent: &[Sent]) -> Vec<Header> {
    sent.iter().map(|datagram| header_of(&datagram.packet)).collect()
}

fn is_consecutive(headers: &[Header]) -> bool {
    headers.windows(2).all(|pair| {
        (pair[1].ssrc, pair[1].sequence) == (pair[0].ssrc, pair[0].sequence.wrapping_add(1))
    })
}

#[test]
fn only_the_audio_of_a_tapped_peer_that_may_send_is_copied_and_it_is_still_forwarded() {
    let mut rig = Rig::new(|session| session.endpoints[A].is_tapped = true);
    assert_eq!(rig.send(A, &audio(1)), Some(audio(1)));
    rig.send(B, &audio(1));
    rig.send(A, &end_of_digit(2, 320, 5));
    rig.send(A, &rtcp(201, 0, &[0xaaaa]));
    rig.put(|session| session.endpoints[A].direction.sends = false);
    assert_eq!(rig.send(A, &audio(3)), None);
    let payload = vec![0xff; 160].into();
    assert_eq!(rig.tapped, [AudioPacket { ssrc: 0xaaaa, payload, ..produced(A, 1) }]);
}

#[test]
fn a_leg_that_is_alone_reports_each_digit_once_and_its_packets_are_no_drops() {
    let mut rig = Rig::new(|session| {
        session.timeout = Some(Duration::from_secs(1));
        session.endpoints.truncate(1);
        session.endpoints[A].forward_to = None;
        session.endpoints[A].reports_digits = true;
    });
    // The first end packet of each digit is lost.
    for (sequence, timestamp) in [(2, 160), (3, 160), (5, 2_000), (6, 2_000)] {
        rig.send(A, &end_of_digit(sequence, timestamp, 7));
        rig.wait(600);
    }
    rig.reports.retain(|report| {
        !matches!(
            report,
            Observed::Latched { .. } | Observed::Quality { .. } | Observed::Silence(_)
        )
    });
    let pressed = |timestamp| Observed::Pressed(Pressed { leg: LEGS[A], event: 7, timestamp });
    assert_eq!(rig.reports, [pressed(160), pressed(2_000)]);
    assert!(rig.relay.cx.counters.dropped.is_empty());
}

#[test]
fn injected_audio_replaces_the_forwarded_and_both_streams_stay_consecutive() {
    for is_secure in [false, true] {
        let mut rig = Rig::new(|session| {
            if is_secure {
                session.endpoints[B].security = Security::Sdes(keys().0);
            }
        });
        let mut sent = Vec::new();
        for sequence in 0..12 {
            if (2..5).contains(&sequence) || sequence >= 10 {
                sent.extend(rig.inject(&produced(B, sequence)));
            }
            sent.extend(rig.send_from(A, peer(A, 4_000), &audio(sequence)));
            rig.wait(20);
        }
        let mut srtp = Srtp::new(&keys().1).unwrap();
        for datagram in sent.iter_mut().filter(|_| is_secure) {
            srtp.unprotect_rtp(&mut datagram.packet).unwrap();
        }
        let all = headers(&sent);
        let marked: String = all.iter().map(|one| if one.marker { 'M' } else { '-' }).collect();
        assert_eq!(marked, "--M--M--M-");
        let (forwarded, injected): (Vec<Header>, Vec<Header>) =
            all.iter().partition(|one| one.ssrc == all[0].ssrc);
        assert!(is_consecutive(&forwarded) && is_consecutive(&injected));
        assert_eq!(injected[4].timestamp.wrapping_sub(injected[0].timestamp), 9 * 160);
    }
}

#[test]
fn a_restarted_audio_worker_continues_the_stream_and_a_successor_starts_another() {
    let mut rig = Rig::new(|_| {});
    let mut sent = rig.inject(&produced(A, 9_000));
    rig.wait(500);
    sent.extend(rig.inject(&AudioPacket { ssrc: 2, ..produced(A, 0) }));
    let [before, after] = headers(&sent)[..] else { panic!("{sent:?}") };
    assert!(is_consecutive(&[before, after]) && after.marker);
    assert_eq!(after.timestamp.wrapping_sub(before.timestamp), 4_000);
    let after_loss = rig.inject(&AudioPacket { ssrc: 2, ..produced(A, 2) });
    assert_eq!(headers(&after_loss)[0].sequence, after.sequence.wrapping_add(2));
    let sent = Rig::start(session(), 1).inject(&produced(A, 9_000));
    assert_ne!(headers(&sent)[0].ssrc, before.ssrc);
}

#[test]
fn the_audio_worker_cannot_send_what_a_leg_has_not_agreed_on() {
    let mut rig = Rig::new(|session| session.endpoints[B].direction.receives = false);
    for packet in [
        produced(B, 0),
        AudioPacket { call: CallId { nonce: 8, ..CALL }, ..produced(A, 0) },
        AudioPacket { leg: LegId::Outbound(7), ..produced(A, 0) },
        AudioPacket { format: OPUS, ..produced(A, 0) },
        AudioPacket { format: EVENTS, ..produced(A, 0) },
        AudioPacket { payload: vec![0; 5_000].into(), ..produced(A, 0) },
    ] {
        assert!(rig.inject(&packet).is_empty(), "{packet:?}");
    }
    let sent: usize = (0..600).map(|sequence| rig.inject(&produced(A, sequence)).len()).sum();
    assert_eq!((sent, rig.relay.cx.counters.dropped[&Dropped::RateLimit]), (500, 100));
}

#[test]
fn a_digit_of_a_transcoded_call_is_played_in_the_injected_stream_at_its_clock_rate() {
    let mut rig = Rig::new(|session| {
        session.endpoints[A].is_tapped = true;
        let events = Payload { number: 110, codec: Codec::Events, ..OPUS };
        session.endpoints[B].receives = vec![OPUS, events];
    });
    let mut sent = Vec::new();
    for sequence in 0..12 {
        let timestamp = 960 * u32::from(sequence);
        sent.extend(rig.inject(&AudioPacket { format: OPUS, timestamp, ..produced(B, sequence) }));
        let packet = if sequence == 1 { end_of_digit(1, 160, 9) } else { audio(sequence) };
        sent.extend(rig.send_from(A, peer(A, 4_000), &packet));
        sent.extend(rig.wait(20));
    }
    let all = headers(&sent);
    let kinds: String =
        all.iter().map(|one| if one.payload_type == 110 { 'e' } else { 'a' }).collect();
    assert_eq!(kinds, "aaeeeeeeeaaaaa");
    assert!(is_consecutive(&all));
    assert_eq!(all[2].timestamp.wrapping_sub(all[1].timestamp), 960);
    assert_eq!(sent[8].packet[12..], [9, 0x8a, 0x12, 0xc0], "100 ms at 48 kHz");
    assert!(rig.relay.cx.counters.dropped.is_empty());
}

#[test]
fn a_link_drops_what_is_not_read_and_skips_what_is_malformed() {
    let (near, far) = UnixDatagram::pair().unwrap();
    let mut sender = Link::new(&near).unwrap();
    (0..20_000).for_each(|sequence| sender.push(&produced(A, sequence)));
    sender.flush();
    let mut receiver = Link::new(&far).unwrap();
    near.send(&[0, 0, 0, 1, 0xff, 0xff, 0xff, 0xff, 0xff]).unwrap();
    let expected: Vec<_> = (0..200).map(|sequence| produced(B, sequence)).collect();
    expected.iter().for_each(|packet| sender.push(packet));
    sender.flush();
    let mut packets = Vec::new();
    while receiver.receive(&mut packets) {}
    assert_eq!(packets, expected);
}
