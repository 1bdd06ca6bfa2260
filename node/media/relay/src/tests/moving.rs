//! Planned moves: two relays that are 20 ms apart, and two phones that switch at different times.

use super::*;
use crate::secure::Srtp;

const OLD: usize = 0;
const NEW: usize = 1;

fn socket(relay: usize, side: usize) -> SocketAddr {
    ([192, 0, 2, 1 + relay as u8], local(side).port()).into()
}

/// Returns the keys of an endpoint, and those of its peer, which has another key for each relay.
fn keys_for(relay: usize) -> (SrtpKeys, SrtpKeys) {
    let (ours, theirs) = keys();
    let key = vec![7 + relay as u8; 30];
    (
        SrtpKeys::new(ours.suite, ours.local.0, key.clone()),
        SrtpKeys { local: Secret(key), ..theirs },
    )
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Filter {
    /// The phone accepts packets only from the relay to which it sends.
    Strict,
    /// It has another port for each relay, which is open once it has sent there.
    Nat,
}

struct Phone {
    /// The relay to which it sends.
    relay: usize,
    /// The relay whose offer it has answered last.
    answered: usize,
    has_sent_to: [bool; 2],
    is_silent: bool,
    /// Its context for each relay.
    srtp: [Srtp; 2],
    sent: u16,
    received: Vec<Header>,
}

struct Call {
    relays: [Rig; 2],
    phones: [Phone; 2],
    filter: Filter,
    is_secure: bool,
    current: usize,
    is_moving: bool,
    arrived: Vec<EndpointId>,
    /// The datagrams between the relays.
    in_flight: Vec<Sent>,
    is_cut: bool,
    is_tapped: bool,
}

impl Call {
    /// Returns a call that has had audio at the old relay, and whose move has just been committed.
    fn moving(filter: Filter, is_secure: bool) -> Self {
        let phone = |_| Phone {
            relay: OLD,
            answered: OLD,
            has_sent_to: [false; 2],
            is_silent: false,
            srtp: [OLD, NEW].map(|relay| Srtp::new(&keys_for(relay).1).unwrap()),
            sent: 0,
            received: Vec::new(),
        };
        let idle = || Session { endpoints: Vec::new(), ..session() };
        let mut call = Self {
            relays: [0, 1].map(|seed| Rig::start(idle(), seed)),
            phones: [A, B].map(phone),
            filter,
            is_secure,
            current: OLD,
            is_moving: false,
            arrived: Vec::new(),
            in_flight: Vec::new(),
            is_cut: false,
            is_tapped: false,
        };
        call.commit();
        call.talk(5);
        for phone in &mut call.phones {
            // What was sent before both were latched does not count.
            phone.received.clear();
            phone.sent = 100;
        }
        call.move_to(NEW, &[]);
        call
    }

    /// Gives both relays their sessions.
    fn commit(&mut self) {
        for relay in [OLD, NEW] {
            let mut next = session();
            for (side, endpoint) in next.endpoints.iter_mut().enumerate() {
                let answered = self.phones[side].answered;
                endpoint.local = socket(relay, side);
                endpoint.is_tapped = self.is_tapped;
                endpoint.path = (2 * relay + answered) as u64;
                if self.is_secure {
                    endpoint.security = Security::Sdes(keys_for(answered).0);
                }
            }
            next.tunnel = self.is_moving.then(|| Tunnel {
                is_former: relay != self.current,
                routes: vec![(socket(relay, A), socket(1 - relay, A))],
                keys: if relay == OLD { keys().0 } else { keys().1 },
                arrived: self.arrived.clone(),
            });
            if relay != self.current && !self.is_moving {
                next.endpoints.clear();
            }
            let sent = self.relays[relay].put(|session| *session = next);
            self.route(relay, sent);
        }
    }

    fn move_to(&mut self, relay: usize, arrived: &[usize]) {
        self.current = relay;
        self.is_moving = true;
        self.arrived = arrived.iter().map(|side| (LEGS[*side], 0)).collect();
        self.commit();
        self.talk(5);
    }

    /// Commits a phone's answer to the offer of the current relay.
    fn accept(&mut self, side: usize) {
        self.phones[side].answered = self.current;
        self.arrived.push((LEGS[side], 0));
        self.commit();
    }

    /// Lets a phone accept the current relay, and switch to it 200 ms later.
    fn follow(&mut self, side: usize) {
        self.accept(side);
        self.talk(10);
        self.phones[side].relay = self.current;
        self.talk(20);
    }

    fn finish(&mut self) {
        self.is_moving = false;
        self.commit();
        self.talk(5);
    }

    fn address(&self, side: usize, relay: usize) -> SocketAddr {
        peer(side, if self.filter == Filter::Nat { 10_000 + relay as u16 } else { 4_000 })
    }

    /// Passes a relay's datagrams to the phones that admit them, and toward the other relay.
    fn route(&mut self, relay: usize, sent: Vec<Sent>) {
        for mut datagram in sent {
            let side = [A, B].into_iter().find(|side| datagram.to.ip() == peer(*side, 0).ip());
            let Some(side) = side else {
                assert!(!datagram.packet.windows(16).any(|bytes| bytes == [0xff; 16]), "plaintext");
                self.in_flight.extend((!self.is_cut).then_some(datagram));
                continue;
            };
            let is_open = match self.filter {
                Filter::Strict => self.phones[side].relay == relay,
                Filter::Nat => self.phones[side].has_sent_to[relay],
            };
            if is_open && datagram.to == self.address(side, relay) {
                let phone = &mut self.phones[side];
                if self.is_secure {
                    // One context receives everything, so it rejects an index that is used twice.
                    phone.srtp[OLD].unprotect_rtp(&mut datagram.packet).unwrap();
                }
                phone.received.push(header_of(&datagram.packet));
            }
        }
    }

    fn deliver(&mut self, from: SocketAddr, to: SocketAddr, packet: &[u8]) {
        let relay = usize::from(to.ip() != socket(OLD, A).ip());
        let rig = &mut self.relays[relay];
        rig.relay.receive(rig.now, to, from, packet);
        let sent = rig.drain();
        self.route(relay, sent);
    }

    fn pass_20_ms(&mut self) {
        let in_flight = std::mem::take(&mut self.in_flight);
        for relay in [OLD, NEW] {
            let sent = self.relays[relay].wait(20);
            self.route(relay, sent);
        }
        for Sent { socket, to, packet } in in_flight {
            self.deliver(socket, to, &packet);
        }
    }

    fn talk(&mut self, packets: usize) {
        for _ in 0..packets {
            self.pass_20_ms();
            for side in [A, B] {
                let phone = &mut self.phones[side];
                if phone.is_silent {
                    continue;
                }
                let relay = phone.relay;
                phone.sent += 1;
                phone.has_sent_to[relay] = true;
                let mut packet = audio(phone.sent);
                if self.is_secure {
                    phone.srtp[relay].protect_rtp(&mut packet).unwrap();
                }
                self.deliver(self.address(side, relay), socket(relay, side), &packet);
            }
        }
    }

    /// Returns how many packets each phone has missed. None may be repeated or out of order.
    fn missed(&mut self) -> [usize; 2] {
        self.pass_20_ms();
        [A, B].map(|side| {
            let received = &self.phones[side].received;
            assert!(received.is_sorted_by(|one, next| one.timestamp < next.timestamp));
            usize::from(self.phones[1 - side].sent - 100) - received.len()
        })
    }
}

/// Returns every kind of call, with the number of packets that each phone may miss in a move.
fn calls() -> impl Iterator<Item = (Call, usize)> {
    [(Filter::Nat, 0), (Filter::Strict, 2)].into_iter().flat_map(|(filter, limit)| {
        [false, true].map(|is_secure| (Call::moving(filter, is_secure), limit))
    })
}

#[test]
fn audio_continues_while_the_peers_switch_one_after_the_other() {
    for (mut call, limit) in calls() {
        call.follow(A);
        call.follow(B);
        call.finish();
        let missed = call.missed();
        assert!(missed.iter().all(|count| *count <= limit), "{missed:?} {:?}", call.filter);
    }
}

#[test]
fn audio_continues_when_the_call_returns_to_its_old_relay() {
    for (mut call, limit) in calls() {
        call.follow(A);
        call.move_to(OLD, &[B]);
        call.follow(A);
        call.finish();
        let missed = call.missed();
        assert!(missed[A] <= limit && missed[B] == 0, "{missed:?} {:?}", call.filter);
    }
}

#[test]
fn a_silent_peer_is_served_by_the_new_relay_once_that_can_reach_it() {
    for filter in [Filter::Strict, Filter::Nat] {
        let mut call = Call::moving(filter, false);
        call.phones[A].is_silent = true;
        call.talk(10);
        call.phones[A].relay = NEW;
        // A peer behind NAT has not arrived before it has sent.
        if filter == Filter::Strict {
            call.accept(A);
        }
        call.follow(B);
        assert_eq!(call.missed()[A], 0, "{filter:?}");
    }
}

#[test]
fn relays_that_cannot_reach_each_other_deliver_what_they_can() {
    let mut call = Call::moving(Filter::Nat, false);
    call.follow(A);
    call.is_cut = true;
    call.talk(50);
    call.follow(B);
    let missed = call.missed();
    assert!((1..=20).contains(&missed[A]), "the old mapping still works: {missed:?}");
    assert!(missed[B] <= 61, "only until it has switched: {missed:?}");
}

#[test]
fn the_tunnel_takes_no_forged_or_replayed_packet() {
    let mut call = Call::moving(Filter::Nat, false);
    call.follow(A);
    let is_audio = |sent: &&Sent| sent.to == socket(NEW, A) && sent.packet.len() > 160;
    let packet = call.in_flight.iter().find(is_audio).unwrap().packet.clone();
    let received = call.phones[A].received.len();
    let mut forged = packet.clone();
    forged[100] ^= 1;
    call.deliver(socket(OLD, A), socket(NEW, A), &forged);
    call.deliver(socket(OLD, A), socket(NEW, A), &audio(999));
    call.deliver(attacker(), socket(NEW, A), &packet);
    assert_eq!(call.phones[A].received.len(), received);
    for _ in 0..2 {
        call.deliver(socket(OLD, A), socket(NEW, A), &packet);
        assert_eq!(call.phones[A].received.len(), received + 1);
    }
}

#[test]
fn a_digit_is_played_once_and_only_the_current_relay_reports() {
    let mut call = Call::moving(Filter::Nat, false);
    call.relays[OLD].reports.clear();
    call.follow(A);
    let played = |number, to| PlayedDigit {
        number,
        cseq: number,
        digit: Digit { to, event: 5, duration_ms: 80 },
    };
    let mut recipients = Vec::new();
    for relay in [OLD, NEW] {
        let digits = vec![played(1, LEGS[A]), played(2, LEGS[B])];
        let sent = call.relays[relay].put(|session| session.digits = digits);
        let events = sent.iter().filter(|sent| header_of(&sent.packet).payload_type == 101);
        recipients.extend(events.map(|sent| sent.to));
    }
    assert_eq!(recipients, [call.address(B, OLD), call.address(A, NEW)]);
    call.talk(300);
    assert_eq!(call.relays[OLD].reports, []);
    assert!(call.relays[NEW].count(|report| matches!(report, Observed::Quality { .. })) > 0);
}

#[test]
fn the_former_relay_reports_a_digit_for_info() {
    let mut rig = Rig::new(|session| {
        session.endpoints[B].receives = vec![PCMU];
        let keys = keys().0;
        session.tunnel =
            Some(Tunnel { is_former: true, routes: Vec::new(), keys, arrived: Vec::new() });
    });
    rig.send(A, &Header { payload_type: 101, ..header(1) }.packet(&[5, 0x80, 3, 32]));
    assert_eq!(rig.reports, [Observed::Digit(Digit { to: LEGS[B], event: 5, duration_ms: 100 })]);
}

#[test]
fn a_check_that_overtakes_the_answer_of_an_ice_restart_still_counts() {
    let mut rig = Rig::new(|session| session.endpoints[A].ice = ice());
    rig.send_from(A, peer(A, 5), &hex::decode(CHECK).unwrap());
    rig.commit();
    rig.put(|session| session.endpoints[A].path = 2);
    assert_eq!(rig.send_from(A, peer(A, 5), &audio(1)).len(), 1);
    rig.wait(2_000);
    rig.commit();
    assert_eq!(Rig::start(rig.session, 1).destination_of_a(), Some(peer(A, 5)));
}

#[test]
fn only_the_current_relays_audio_worker_hears_and_speaks_wherever_the_peers_are() {
    for (mut call, _) in calls() {
        call.is_tapped = true;
        call.commit();
        call.talk(5);
        call.follow(A);
        call.pass_20_ms();
        assert!(call.relays[OLD].tapped.is_empty());
        for leg in LEGS {
            let tapped = call.relays[NEW].tapped.iter().filter(|packet| packet.leg == leg);
            let mut sequences: Vec<u16> = tapped.map(|packet| packet.sequence).collect();
            sequences.sort_unstable();
            assert_eq!(sequences, Vec::from_iter(106..=140));
        }
        call.phones.iter_mut().for_each(|phone| phone.received.clear());
        for (relay, side) in [(OLD, A), (OLD, B), (NEW, A), (NEW, B)] {
            let sent = call.relays[relay].inject(&produced(side, 0));
            call.route(relay, sent);
        }
        call.pass_20_ms();
        assert_eq!(call.phones.each_ref().map(|phone| phone.received.len()), [1, 1]);
    }
}
