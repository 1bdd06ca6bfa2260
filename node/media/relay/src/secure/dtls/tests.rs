#![allow(clippy::disallowed_methods, reason = "the tests against OpenSSL run in real time")]

use std::fs::{self, File};
use std::net::UdpSocket;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::LazyLock;
use std::time::Duration;

use holdline_types::media::Secret;
use proptest::collection::vec;
use proptest::prelude::*;

use super::*;
use crate::secure::fingerprint;

static OURS: LazyLock<(Identity, Fingerprint)> = LazyLock::new(|| {
    let secret = Secret([1; 32]);
    (Identity::new(&secret).unwrap(), fingerprint(&secret))
});

fn dtls(is_client: bool, now: Instant) -> Dtls {
    Dtls::new(&OURS.0, is_client, OURS.1.clone(), now).unwrap()
}

fn deliver(from: &mut Dtls, to: &mut Dtls, now: Instant) -> Result<(), SecureError> {
    std::iter::from_fn(|| from.poll_transmit()).try_for_each(|datagram| to.handle(now, &datagram))
}

fn shake(client: &mut Dtls, server: &mut Dtls, now: Instant) -> Result<(), SecureError> {
    (0..3)
        .try_for_each(|_| deliver(client, server, now).and_then(|()| deliver(server, client, now)))
}

#[test]
fn both_sides_get_the_same_keys_whichever_flight_is_lost() {
    for lost in 0..=6 {
        let mut now = Instant::now();
        let mut sides = [dtls(true, now), dtls(false, now)];
        for flight in 0..12 {
            let [client, server] = &mut sides;
            let (from, to) = if flight % 2 == 0 { (client, server) } else { (server, client) };
            if flight == lost {
                while from.poll_transmit().is_some() {}
                now += Duration::from_secs(1);
                to.tick(now).unwrap();
                from.tick(now).unwrap();
            } else {
                deliver(from, to, now).unwrap();
            }
        }
        let [client, server] = sides.each_mut().map(|side| side.take_keys().unwrap());
        assert_ne!(client.local, server.local);
        assert_eq!(
            client,
            SrtpKeys::new(SrtpSuite::AeadAes256Gcm, server.remote[0].key.0.clone(), server.local.0)
        );
        assert!(
            sides.iter_mut().all(|side| side.take_keys().is_none() && side.next_timer().is_none())
        );
    }
}

#[test]
fn a_wrong_fingerprint_yields_no_keys() {
    let now = Instant::now();
    let other = fingerprint(&Secret([2; 32]));
    let wrong = |is_client| Dtls::new(&OURS.0, is_client, other.clone(), now).unwrap();
    for (mut client, mut server) in
        [(wrong(true), dtls(false, now)), (dtls(true, now), wrong(false))]
    {
        let error = shake(&mut client, &mut server, now).unwrap_err();
        assert!(error.to_string().contains("fingerprint"), "{error}");
        assert_eq!((client.take_keys(), server.take_keys()), (None, None));
    }
}

#[test]
fn the_right_certificate_without_its_key_yields_no_keys() {
    let now = Instant::now();
    let mut thief = Identity::new(&Secret([2; 32])).unwrap();
    thief.certificate.certificate.clone_from(&OURS.0.certificate.certificate);
    let thief = |is_client| Dtls::new(&thief, is_client, OURS.1.clone(), now).unwrap();
    for (mut client, mut server) in
        [(thief(true), dtls(false, now)), (dtls(true, now), thief(false))]
    {
        assert!(shake(&mut client, &mut server, now).is_err());
        assert_eq!((client.take_keys(), server.take_keys()), (None, None));
    }
}

#[test]
fn an_unanswered_client_gives_up() {
    let mut client = dtls(true, Instant::now());
    assert_eq!((0..20).position(|_| client.tick(client.next_timer().unwrap()).is_err()), Some(7));
    assert_eq!(client.next_timer(), None);
}

struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn openssl(dir: &Path, arguments: &str) -> Command {
    let mut command = Command::new("openssl");
    command.current_dir(dir).args(arguments.split_whitespace());
    command
}

fn shake_with_openssl(is_client: bool, key: &str, hash: &str, suite: SrtpSuite) {
    let dir = tempfile::tempdir().unwrap();
    let run = |arguments: String| {
        let output = openssl(dir.path(), &arguments).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    run(format!("req -x509 -newkey {key} -nodes -subj /CN=peer -keyout key -out cert"));
    let printed = run(format!("x509 -in cert -noout -fingerprint -{}", hash.replace('-', "")));
    let digest = hex::decode(printed.trim().split_once('=').unwrap().1.replace(':', "")).unwrap();
    let peer = Fingerprint { algorithm: hash.into(), digest };

    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    socket.set_read_timeout(Some(Duration::from_millis(20))).unwrap();
    let role = if is_client {
        "s_server -accept 127.0.0.1:0 -Verify 1".to_owned()
    } else {
        format!("s_client -connect {}", socket.local_addr().unwrap())
    };
    let profile = match suite {
        SrtpSuite::AeadAes256Gcm => "AEAD_AES_256_GCM",
        SrtpSuite::AeadAes128Gcm => "AEAD_AES_128_GCM",
        SrtpSuite::AesCm128HmacSha1_32 => "AES128_CM_SHA1_32",
        _ => "AES128_CM_SHA1_80",
    };
    let length = 2 * suite.master_bytes();
    // The small MTU fragments the ClientHello and the certificate.
    let arguments = format!(
        "{role} -dtls1_2 -mtu 256 -cert cert -key key -use_srtp SRTP_{profile} \
         -keymatexport EXTRACTOR-dtls_srtp -keymatexportlen {length}"
    );
    let log = dir.path().join("log");
    let file = File::create(&log).unwrap();
    let mut command = openssl(dir.path(), &arguments);
    command.stdin(Stdio::piped()).stdout(file.try_clone().unwrap()).stderr(file);
    let _running = Running(command.spawn().unwrap());
    let printed = |label: &str| {
        let log = fs::read_to_string(&log).unwrap();
        Some(log.split_once(label)?.1.split_once('\n')?.0.to_lowercase())
    };

    let deadline = Instant::now() + Duration::from_secs(60);
    let mut dtls = Dtls::new(&OURS.0, is_client, peer, Instant::now()).unwrap();
    let mut remote = None;
    let mut buffer = [0; 2048];
    while !dtls.is_complete || printed("Keying material: ").is_none() {
        assert!(Instant::now() < deadline, "{}", fs::read_to_string(&log).unwrap());
        if let Ok((length, from)) = socket.recv_from(&mut buffer) {
            remote = Some(from);
            dtls.handle(Instant::now(), &buffer[..length]).unwrap();
        }
        remote = remote.or_else(|| printed("ACCEPT ")?.parse().ok());
        let Some(remote) = remote else { continue };
        dtls.tick(Instant::now()).unwrap();
        while let Some(datagram) = dtls.poll_transmit() {
            socket.send_to(&datagram, remote).unwrap();
        }
    }
    let keys = dtls.take_keys().unwrap();
    assert_eq!(keys.suite, suite);
    let both = [&keys.local.0, &keys.remote[0].key.0];
    let [ours, theirs] = both.map(|master| master.split_at(suite.key_bytes()));
    let (client, server) = if is_client { (ours, theirs) } else { (theirs, ours) };
    let material = [client.0, server.0, client.1, server.1].concat();
    assert_eq!(printed("Keying material: "), Some(hex::encode(material)));
}

const ECDSA: &str = "ec -pkeyopt ec_paramgen_curve:P-256";

#[test]
fn an_openssl_client_exports_the_same_keys() {
    shake_with_openssl(false, ECDSA, "sha-256", SrtpSuite::AeadAes128Gcm);
    shake_with_openssl(false, "rsa:2048", "sha-1", SrtpSuite::AesCm128HmacSha1_80);
}

#[test]
fn an_openssl_server_exports_the_same_keys() {
    shake_with_openssl(true, ECDSA, "sha-384", SrtpSuite::AeadAes256Gcm);
    shake_with_openssl(true, "rsa:2048", "sha-512", SrtpSuite::AesCm128HmacSha1_32);
}

proptest! {
    /// Damaged flights reach the parsers that random bytes alone would not.
    #[test]
    fn damaged_flights_and_random_bytes_never_panic(
        damaged in 0..7usize,
        changes in vec((any::<usize>(), prop_oneof![any::<u8>(), 0..3u8]), 1..4),
        noise in vec(any::<u8>(), 0..60),
    ) {
        let now = Instant::now();
        let mut sides = [dtls(true, now), dtls(false, now)];
        for flight in 0..7 {
            while let Some(mut datagram) = sides[flight % 2].poll_transmit() {
                for (at, byte) in changes.iter().filter(|_| flight == damaged) {
                    let at = at % datagram.len();
                    datagram[at] = *byte;
                }
                let _ = sides[1 - flight % 2].handle(now, &datagram);
                let _ = sides[1 - flight % 2].handle(now, &noise);
            }
        }
    }
}
