use std::io::{Read, Write};
use std::net::{Shutdown, UdpSocket};
use std::os::fd::AsFd as _;
use std::os::unix::net::{UnixDatagram, UnixStream};

use super::*;
use crate::link::Link;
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

fn expect_audio(phone: &UdpSocket, sequences: std::ops::Range<u16>) {
    phone.set_read_timeout(DEADLINE).unwrap();
    for sequence in sequences {
        let mut packet = [0; 172];
        phone.recv(&mut packet).unwrap();
        assert_eq!(packet[..], audio(sequence));
    }
}

/// The relay's thread runs under the seccomp filter.
#[test]
fn the_process_retries_binds_measures_a_stall_forwards_while_its_output_is_full_and_ends_with_its_input()
 {
    let bind = || UdpSocket::bind("127.0.42.1:0").unwrap();
    let phones = [bind(), bind()];
    let occupied = [bind(), bind()];
    let mut session = session();
    for (side, endpoint) in session.endpoints.iter_mut().enumerate() {
        endpoint.local = occupied[side].local_addr().unwrap();
        endpoint.remote = phones[side].local_addr().ok();
    }
    let socket = session.endpoints[A].local;
    session.endpoints[A].is_tapped = true;
    let (input, mut node) = UnixStream::pair().unwrap();
    let mut commands = node.try_clone().unwrap();
    let stall = input.try_clone().unwrap();
    let mut filler = input.try_clone().unwrap();
    let (output, worker) = UnixDatagram::pair().unwrap();
    let mut worker = Link::new(worker).unwrap();
    node.set_read_timeout(DEADLINE).unwrap();
    let relay = std::thread::spawn(move || crate::process::serve(input.as_fd(), output.as_fd()));
    commands.write_all(&encode(&ToRelay::Put(Box::new(session)))).unwrap();
    wait_for_status(&mut node, |status| (status.sessions, status.unbound) == (1, 2));
    drop(occupied);
    wait_for_status(&mut node, |status| status.unbound == 0);

    // A blocking read of an incomplete frame stalls the relay after one more turn at most.
    let frame = encode(&ToRelay::Reserved(Reserved::default()));
    rustix::io::ioctl_fionbio(&stall, false).unwrap();
    commands.write_all(&frame[..1]).unwrap();
    (0..12).for_each(|sequence| drop(phones[A].send_to(&audio(sequence), socket)));
    let idle = bind();
    idle.set_read_timeout(Some(Duration::from_millis(100))).unwrap();
    idle.recv(&mut [0]).unwrap_err();
    // These overflow the socket. The next packet that fits brings the kernel's count of drops.
    let oversized = vec![0; 60_000];
    (0..400).for_each(|_| drop(phones[A].send_to(&oversized, socket)));
    rustix::io::ioctl_fionbio(&stall, true).unwrap();
    commands.write_all(&frame[1..]).unwrap();
    expect_audio(&phones[B], 0..12);
    wait_for_status(&mut node, |status| status.late > 0 && status.delay_max_us > 90_000);
    wait_for_status(&mut node, |status| status.dropped.is_empty());
    phones[A].send_to(&audio(12), socket).unwrap();
    expect_audio(&phones[B], 12..13);
    wait_for_status(&mut node, |status| status.dropped.iter().any(|dropped| dropped.1 > 100));

    let mut tapped = Vec::new();
    while worker.receive(&mut tapped) {}
    assert!(tapped.iter().map(|packet| packet.sequence).eq(0..13));
    worker.push(&produced(A, 0));
    worker.flush();
    phones[A].set_read_timeout(DEADLINE).unwrap();
    assert_eq!(phones[A].recv(&mut [0; 200]).unwrap(), 172);

    while filler.write(&[0; 1_024]).is_ok() {}
    // This is more than one turn's worth.
    (13..63).for_each(|sequence| drop(phones[A].send_to(&audio(sequence), socket)));
    expect_audio(&phones[B], 13..63);
    commands.shutdown(Shutdown::Write).unwrap();
    relay.join().unwrap().unwrap();
}
