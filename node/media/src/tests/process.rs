use std::io::{Read, Write};
use std::net::UdpSocket;
use std::os::fd::AsFd as _;
use std::os::unix::net::UnixStream;

use super::*;
use crate::protocol::{FromRelay, RelayStatus, ToRelay, decode, encode};

const DEADLINE: Option<Duration> = Some(Duration::from_secs(30));

fn wait_for_status(node: &mut UnixStream, is_expected: impl Fn(&RelayStatus) -> bool) {
    let mut messages = (0..100).map(|_| {
        let mut length = [0; 4];
        node.read_exact(&mut length).unwrap();
        let mut body = vec![0; u32::from_be_bytes(length) as usize];
        node.read_exact(&mut body).unwrap();
        decode(&body).unwrap()
    });
    assert!(
        messages
            .any(|message| matches!(message, FromRelay::Status(status) if is_expected(&status)))
    );
}

#[test]
fn the_process_retries_binds_forwards_while_its_output_is_full_and_ends_with_its_input() {
    let bind = || UdpSocket::bind("127.0.42.1:0").unwrap();
    let phones = [bind(), bind()];
    let occupied = [bind(), bind()];
    let mut session = session();
    for (side, endpoint) in session.endpoints.iter_mut().enumerate() {
        endpoint.local = occupied[side].local_addr().unwrap();
        endpoint.remote = phones[side].local_addr().ok();
    }
    let socket = session.endpoints[A].local;
    let (input, mut commands) = std::io::pipe().unwrap();
    let (output, mut node) = UnixStream::pair().unwrap();
    let mut filler = output.try_clone().unwrap();
    node.set_read_timeout(DEADLINE).unwrap();
    let relay = std::thread::spawn(move || crate::process::serve(input.as_fd(), output.as_fd()));
    for message in [ToRelay::Start { secret: SECRET }, ToRelay::Put(Box::new(session))] {
        commands.write_all(&encode(&message)).unwrap();
    }
    wait_for_status(&mut node, |status| (status.sessions, status.unbound) == (1, 2));
    drop(occupied);
    wait_for_status(&mut node, |status| status.unbound == 0);

    while filler.write(&[0; 1_024]).is_ok() {}
    // This is more than one turn's worth.
    (0..50).for_each(|sequence| drop(phones[A].send_to(&audio(sequence), socket)));
    phones[B].set_read_timeout(DEADLINE).unwrap();
    for sequence in 0..50 {
        let mut packet = [0; 172];
        phones[B].recv(&mut packet).unwrap();
        assert_eq!(packet[..], audio(sequence));
    }
    drop(commands);
    relay.join().unwrap().unwrap();
}
