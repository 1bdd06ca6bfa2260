//! The worker's loop on real sockets, within its sandbox.

use std::io::{Read as _, Write as _};
use std::os::fd::AsFd as _;
use std::os::unix::net::{UnixDatagram, UnixStream};

use holdline_relay::protocol::{decode, encode};

use super::*;

#[test]
fn a_confined_worker_plays_captures_and_ends_with_its_node() {
    let (mut node, to_node) = UnixStream::pair().unwrap();
    let (relay, link) = UnixDatagram::pair().unwrap();
    let worker = std::thread::spawn(move || crate::process::serve(to_node.as_fd(), link.as_fd()));
    let timeout = Some(Duration::from_secs(10));
    node.set_read_timeout(timeout).and_then(|()| relay.set_read_timeout(timeout)).unwrap();
    let captures = vec![(A, Tracks::Inbound)];
    for message in [
        ToAudio::Put { call: CALL, legs: vec![leg(A, Codec::Opus)], captures },
        ToAudio::Enqueue { call: CALL, leg: A, samples: Samples::Mulaw(vec![0x20; 800].into()) },
        ToAudio::Mark { call: CALL, leg: A, mark: 9 },
        ToAudio::PutMixer(conference::ROOM, conference::settings(&[CALL])),
        ToAudio::Voice(conference::voice(CALL, 1, &[1_000; 320])),
    ] {
        node.write_all(&encode(&message)).unwrap();
    }
    relay.recv(&mut [0; 2_000]).unwrap();
    relay.send(&encode(&packets(Codec::Pcmu, 20, &[1_000; 160])[0])).unwrap();
    let mut messages = Vec::new();
    while !matches!(messages.last(), Some(FromAudio::Status(status)) if status.packets > 0) {
        let mut length = [0; 4];
        node.read_exact(&mut length).unwrap();
        let mut body = vec![0; u32::from_be_bytes(length) as usize];
        node.read_exact(&mut body).unwrap();
        messages.push(decode::<FromAudio>(&body).unwrap());
    }
    assert!(messages.contains(&FromAudio::Played { call: CALL, leg: A, mark: 9 }));
    let is_audio = |message: &FromAudio| matches!(message, FromAudio::Captured { mulaw, .. } if mulaw[0] != 0xff);
    assert!(messages.iter().any(is_audio));
    let is_mix = |message: &FromAudio| matches!(message, FromAudio::Mix { common, .. } if !common.is_empty());
    assert!(messages.iter().any(is_mix));
    drop(node);
    worker.join().unwrap().unwrap();
}
