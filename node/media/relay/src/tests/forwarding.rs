use super::*;

fn event(sequence: u16, timestamp: u32, payload: [u8; 4]) -> Vec<u8> {
    Header { payload_type: 101, timestamp, ..header(sequence) }.packet(&payload)
}

fn played(number: u32) -> PlayedDigit {
    PlayedDigit {
        number,
        cseq: number,
        digit: Digit { to: LEGS[B], event: number as u8, duration_ms: 60 },
    }
}

#[test]
fn plain_rtp_is_unchanged_except_for_its_extension() {
    let mut rig = Rig::new(|_| {});
    let expected = Sent { socket: local(B), to: peer(B, 4_000), packet: audio(65_535) };
    assert_eq!(rig.send_from(A, peer(A, 4_000), &audio(65_535)), [expected]);
    let mut extended = audio(0);
    extended[0] |= 0x10;
    extended.splice(12..12, [0xbe, 0xde, 0, 1, 1, 2, 3, 4]);
    assert_eq!(rig.send(A, &extended), Some(audio(0)));
    assert_eq!(rig.send(A, &audio(30_000)), Some(audio(30_000)));
}

#[test]
fn sockets_follow_the_session_and_pass_to_their_next_user() {
    let mut rig = Rig::new(|session| session.endpoints[B].rtcp_mux = false);
    rig.put(|_| {});
    assert_eq!(
        rig.bound.iter().map(SocketAddr::port).collect::<Vec<_>>(),
        [20_000, 20_002, 20_003]
    );
    rig.put(|session| session.endpoints[B].rtcp_mux = true);
    rig.put(|session| session.call.nonce += 1);
    rig.relay.remove(CALL);
    assert!(rig.send(A, &audio(1)).is_some());
    assert_eq!(rig.bound, [local(A), local(B)]);
    rig.relay.remove(rig.session.call);
    rig.drain();
    assert_eq!((rig.bound.len(), rig.relay.sessions(), rig.relay.next_timer()), (0, 0, None));
}

#[test]
fn g711_is_converted_and_other_types_are_dropped() {
    let mut rig = Rig::new(|session| {
        session.endpoints[A].sends.push(Payload { number: 9, codec: Codec::Other(9), ..PCMU });
        session.endpoints[B].receives = vec![PCMA];
    });
    let silence = Header { payload_type: 8, ..header(1) }.packet(&[0xd5; 160]);
    assert_eq!(rig.send(A, &audio(1)), Some(silence));
    assert_eq!(rig.send(A, &Header { payload_type: 9, ..header(2) }.packet(&[0])), None);
}

#[test]
fn rtcp_loses_its_addresses_and_follows_each_sides_multiplexing() {
    let mut rig = Rig::new(|session| session.endpoints[B].rtcp_mux = false);
    let report = rtcp(201, 1, &[1, 2, 3, 4, 5, 6, 7]);
    let described = rtcp(202, 1, &[1, 0x0104_0a00, 0x0001_0000]);
    let compound = [report.clone(), described, rtcp(204, 0, &[1, 2])].concat();
    let packet = [report, rtcp(202, 1, &[1, 0x0105_7265, 0x6c61_7900])].concat();
    let expected = Sent { socket: (local(B).ip(), 20_003).into(), to: peer(B, 4_001), packet };
    assert_eq!(rig.send_from(A, peer(A, 4_000), &compound), [expected]);
}

/// Returns a relay whose legs have these formats under consecutive numbers: from 96 at A, and from 110
/// at B.
fn renumbering(formats: &[(Codec, u32)], change: impl FnOnce(&mut Session)) -> Rig {
    Rig::new(|session| {
        for (endpoint, first) in session.endpoints.iter_mut().zip([96, 110]) {
            let numbered = formats.iter().zip(first..);
            endpoint.sends = numbered
                .map(|(&(codec, clock_hz), number)| Payload { number, codec, clock_hz })
                .collect();
            endpoint.receives = endpoint.sends.clone();
        }
        change(session);
    })
}

fn typed(payload_type: u8, sequence: u16, payload: &[u8]) -> Vec<u8> {
    Header { payload_type, ..header(sequence) }.packet(payload)
}

#[test]
fn each_format_gets_the_receivers_payload_type() {
    let formats = [(Codec::Other(1), 48_000), (Codec::Events, 48_000), (Codec::Events, 8_000)];
    let mut rig = renumbering(&formats, |_| {});
    for (sequence, at_a, at_b) in [(1, 96, 110), (2, 97, 111), (3, 98, 112)] {
        let [from_a, from_b] = [at_a, at_b].map(|number| typed(number, sequence, &[5, 10, 0, 160]));
        assert_eq!(rig.send(A, &from_a).as_ref(), Some(&from_b));
        assert_eq!(rig.send(B, &from_b), Some(from_a));
    }
    assert_eq!(rig.send(A, &typed(110, 4, &[0])), None, "that is the other leg's number");
    rig.put(|session| session.endpoints[B].receives.truncate(2));
    assert_eq!(header_of(&rig.send(A, &typed(98, 5, &[5, 10, 0, 160])).unwrap()).payload_type, 111);
}

#[test]
fn the_blocks_of_a_redundant_payload_are_renumbered() {
    let mut rig = renumbering(&[(Codec::Other(1), 1_000), (Codec::Red, 1_000)], |_| {});
    let blocks = |number: u8| [0x80 | number, 4, 176, 1, number, 96, 96];
    assert_eq!(rig.send(A, &typed(97, 1, &blocks(96))), Some(typed(111, 1, &blocks(110))));
    let mixed = |primary: u8| [0x85, 4, 176, 1, primary, 96, 96];
    assert_eq!(rig.send(A, &typed(97, 2, &mixed(96))), Some(typed(111, 2, &mixed(110))));
    assert_eq!(rig.send(A, &typed(97, 3, &[])), Some(typed(111, 3, &[])));
}

#[test]
fn a_retransmission_names_the_sequence_number_that_its_receiver_knows() {
    let mut rig = renumbering(&[(Codec::Other(1), 90_000), (Codec::Rtx(1), 90_000)], |session| {
        session.endpoints[A].sends.push(PCMU);
    });
    rig.send(A, &typed(96, 10, &[1]));
    assert_eq!(rig.send(A, &audio(11)), None);
    assert_eq!(header_of(&rig.send(A, &typed(96, 12, &[2])).unwrap()).sequence, 11);
    let repair = |payload_type, original| {
        Header { payload_type, ssrc: 0xbbbb, ..header(500) }.packet(&[0, original, 2])
    };
    assert_eq!(rig.send(A, &repair(97, 12)), Some(repair(111, 11)));
}

#[test]
fn requests_for_key_frames_and_bit_rates_pass() {
    let mut rig = Rig::new(|_| {});
    rig.send(A, &audio(1));
    let entry = [7, 0, 0xaaaa, 0x0100_0000];
    let loss = rtcp(206, 1, &[7, 0xaaaa]);
    for feedback in [loss, rtcp(206, 4, &entry), rtcp(205, 3, &entry), rtcp(205, 4, &entry)] {
        assert_eq!(rig.send(B, &feedback), Some(feedback));
    }
}

#[test]
fn a_held_peer_is_not_heard_but_its_packets_latch_and_its_rtcp_passes() {
    let mut rig = Rig::new(|session| {
        session.endpoints[A].direction.sends = false;
        session.endpoints[A].remote = None;
    });
    assert_eq!(rig.send_from(A, peer(A, 50_000), &audio(1)), []);
    assert_eq!(rig.destination_of_a(), Some(peer(A, 50_000)));
    assert_eq!(rig.send_from(A, peer(A, 50_000), &rtcp(201, 0, &[0xaaaa])).len(), 1);
    rig.put(|session| session.endpoints[A].direction = Direction { sends: true, receives: false });
    assert_eq!(rig.send(B, &audio(2)), None);
    assert_eq!(rig.send_from(A, peer(A, 50_000), &audio(2)).len(), 1);
}

#[test]
fn a_digit_for_info_is_reported_once_and_leaves_no_gap() {
    let mut rig = Rig::new(|session| session.endpoints[B].receives = vec![PCMU]);
    rig.send(A, &audio(1));
    for (sequence, flags) in [(2, 0), (3, 0x80), (4, 0x80), (4, 0x80)] {
        assert_eq!(rig.send(A, &event(sequence, 320, [5, flags, 3, 32])), None);
    }
    assert_eq!(header_of(&rig.send(A, &audio(5)).unwrap()).sequence, 2);
    rig.reports.retain(|report| matches!(report, Observed::Digit(_)));
    assert_eq!(rig.reports, [Observed::Digit(Digit { to: LEGS[B], event: 5, duration_ms: 100 })]);
}

#[test]
fn a_new_digit_replaces_the_audio() {
    let mut rig = Rig::new(|session| session.digits.push(played(1)));
    assert_eq!(rig.wait(100), []);
    rig.send(A, &audio(10));
    let mut sent = rig.put(|session| session.digits.push(played(2)));
    assert_eq!(rig.send(A, &audio(11)), None);
    sent.extend(rig.put(|_| {}).into_iter().chain(rig.wait(500)));
    let steps =
        [(11, 10, 160), (12, 10, 320), (13, 0x8a, 480), (14, 0x8a, 480), (15, 0x8a, 480u16)];
    let mut expected = steps.map(|(sequence, flags, ticks)| {
        event(sequence, 1_760, [2, flags, (ticks >> 8) as u8, ticks as u8])
    });
    expected[0][1] |= 0x80;
    assert_eq!(sent.into_iter().map(|datagram| datagram.packet).collect::<Vec<_>>(), expected);
    assert_eq!(header_of(&rig.send(A, &audio(12)).unwrap()).sequence, 16);
}

#[test]
fn queued_digits_are_played_without_audio() {
    let mut rig = Rig::new(|_| {});
    let mut sent = rig.put(|session| session.digits = vec![played(1), played(2)]);
    sent.extend(rig.wait(1_000));
    let first = header_of(&sent[0].packet);
    let last = header_of(&sent[9].packet);
    assert_eq!((sent.len(), last.ssrc, last.sequence - first.sequence), (10, first.ssrc, 9));
    assert_eq!(last.timestamp.wrapping_sub(first.timestamp), 140 * 8);
}

#[test]
fn the_rate_is_bounded_and_unknown_sources_do_not_use_it_up() {
    let mut rig = Rig::new(|_| {});
    (0..1_000).for_each(|sequence| assert_eq!(rig.send_from(A, attacker(), &audio(sequence)), []));
    assert_eq!((0..1_000).filter_map(|sequence| rig.send(A, &audio(sequence))).count(), 500);
    rig.wait(100);
    assert_eq!((0..1_000).filter_map(|sequence| rig.send(A, &audio(sequence))).count(), 50);
}

#[test]
fn quality_continues_from_the_committed_totals() {
    let earlier = MediaQuality { packets: 100, lost: 5, jitter_us: 0, round_trip_us: None };
    let mut rig = Rig::new(|session| session.learned.quality = vec![(LEGS[A], earlier)]);
    for sequence in [1, 2, 5, 3, 6] {
        rig.send(A, &audio(sequence));
        rig.wait(20);
    }
    rig.send(B, &rtcp(200, 0, &[9, 0x1234, 0x5678_0000, 0, 0, 0]));
    rig.wait(530);
    rig.send(A, &rtcp(201, 1, &[0xaaaa, 9, 0, 0, 0, 0x1234_5678, 0x8000]));
    rig.wait(20_000);
    rig.reports.retain(|report| matches!(report, Observed::Quality { .. }));
    let [Observed::Quality { legs, idle_ms: Some(370) }] = &rig.reports[..] else {
        panic!("{:?}", rig.reports);
    };
    let MediaQuality { packets, lost, jitter_us, round_trip_us } = legs[0].1;
    assert_eq!((packets, lost, round_trip_us), (105, 6, Some(30_000)));
    assert!(jitter_us > 0);
}

#[test]
fn packets_that_the_relay_delays_lower_the_score_but_are_not_the_peers_jitter() {
    let mut rig = Rig::new(|_| {});
    // The relay runs every 100 ms, and finds five packets that have waited for 80 ms down to none.
    for sequence in 0..40 {
        rig.wait(if sequence % 5 == 0 { 100 } else { 0 });
        rig.relay.cx.waited = Duration::from_millis(20) * u32::from(4 - sequence % 5);
        assert!(rig.send(A, &audio(sequence)).is_some());
    }
    rig.wait(1_000);
    rig.commit();
    let quality = rig.session.learned.quality[0].1;
    assert_eq!((quality.packets, quality.lost, quality.jitter_us), (40, 16, 0));
    assert!(quality.mos().unwrap() < 2.5);
}

#[test]
fn silence_times_out_from_when_the_limit_applies() {
    let mut rig = Rig::new(|_| {});
    let timeouts = |rig: &Rig| rig.count(|report| matches!(report, Observed::TimedOut { .. }));
    rig.wait(100_000);
    rig.put(|session| session.timeout = Some(Duration::from_secs(10)));
    rig.wait(9_000);
    rig.send(B, &audio(1));
    rig.wait(9_999);
    rig.send_from(A, attacker(), &audio(1));
    rig.put(|_| {});
    assert_eq!(timeouts(&rig), 0);
    rig.wait(2_001);
    assert_eq!(timeouts(&rig), 2);
    assert_eq!(rig.reports.last(), Some(&Observed::TimedOut { idle_ms: Some(12_000) }));
}

#[test]
fn a_session_is_silent_since_the_last_packet_of_a_watched_leg() {
    let mut rig = Rig::new(|session| session.timeout = Some(Duration::from_secs(10)));
    rig.wait(5_000);
    rig.send(A, &audio(1));
    rig.wait(9_000);
    rig.send(B, &audio(1));
    rig.put(|session| session.watched = LEGS.to_vec());
    assert_eq!(rig.count(|report| matches!(report, Observed::TimedOut { .. })), 0);
    rig.wait(1_000);
    assert_eq!(rig.reports.last(), Some(&Observed::TimedOut { idle_ms: Some(10_000) }));
}

fn silences(rig: &Rig) -> Vec<(u32, u64)> {
    let silence = |report: &Observed| match report {
        Observed::Silence(silence) if silence.leg == LEGS[B] => {
            Some((silence.idle_ms, silence.packets))
        }
        _ => None,
    };
    rig.reports.iter().filter_map(silence).collect()
}

#[test]
fn a_leg_that_stops_sending_is_reported_once_and_later_each_time() {
    let mut rig = Rig::new(|_| {});
    rig.wait(10_000);
    assert_eq!(silences(&rig), [], "it has never sent");
    for sequence in 1..=7 {
        rig.send(B, &audio(sequence));
        rig.wait(if sequence == 1 { 499 } else { 20_000 });
    }
    let expected = [(500, 2), (1_000, 3), (2_000, 4), (4_000, 5), (8_000, 6), (8_000, 7)];
    assert_eq!(silences(&rig), expected);
}

#[test]
fn a_leg_on_hold_may_be_silent() {
    let mut rig = Rig::new(|_| {});
    rig.send(B, &audio(1));
    rig.put(|session| session.endpoints[B].direction.sends = false);
    rig.wait(10_000);
    assert_eq!(silences(&rig), []);
}

#[test]
fn a_leg_that_does_not_reach_the_next_relay_is_reported() {
    let mut rig = Rig::new(|_| {});
    rig.send(B, &audio(1));
    rig.wait(1_000);
    rig.commit();
    let mut successor = Rig::start(rig.session.clone(), 1);
    successor.wait(1_999);
    assert_eq!(silences(&successor), []);
    successor.wait(1);
    assert_eq!(silences(&successor), [(500, 1)]);
}
