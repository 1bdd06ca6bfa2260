//! Tests of connections on real sockets: a common suite for all transports, and transport-specific
//! tests.

#![allow(clippy::unwrap_used, clippy::panic, reason = "tests")]

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{SinkExt, StreamExt};
use holdline_transport::{
    ClientCertificates, StreamEvents, StreamOptions, StreamOutcome, Streams, Tls, TlsFiles, TlsPeer,
};
use holdline_types::{CertificatePolicy, Flow, Transport, TrunkKey};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::client::IntoClientRequest;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

const LIMIT: Duration = Duration::from_secs(10);
const HERE: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 0);
const OPTIONS: &str = "OPTIONS sip:a@h SIP/2.0\r\nCall-ID: 1\r\nContent-Length: 4\r\n\r\nbody";
const REJECTION: &str = "SIP/2.0 403 Forbidden\r\nCall-ID: 1\r\nContent-Length: 0\r\n\r\n";
const OK: &str = "SIP/2.0 200 OK\r\nCall-ID: 1\r\nContent-Length: 0\r\n\r\n";

trait TestWire: AsyncRead + AsyncWrite + Unpin + Send {}
impl<T: AsyncRead + AsyncWrite + Unpin + Send> TestWire for T {}

/// The remote end of a connection.
enum Client {
    Bytes(Box<dyn TestWire>),
    WebSocket(Box<WebSocketStream<Box<dyn TestWire>>>),
}

impl Client {
    async fn connect(transport: Transport, to: SocketAddr, dir: &Path) -> Self {
        let socket = TcpStream::connect(to).await.unwrap();
        let wire: Box<dyn TestWire> = if transport.is_secure() {
            let name = ServerName::IpAddress(to.ip().into());
            let connector = TlsConnector::from(Arc::new(client_config(dir)));
            Box::new(connector.connect(name, socket).await.unwrap())
        } else {
            Box::new(socket)
        };
        if matches!(transport, Transport::Tcp | Transport::Tls) {
            return Self::Bytes(wire);
        }
        let mut request = format!("ws://{to}/").into_client_request().unwrap();
        request.headers_mut().insert("Sec-WebSocket-Protocol", "sip".parse().unwrap());
        let (socket, response) = tokio_tungstenite::client_async(request, wire).await.unwrap();
        assert_eq!(response.headers().get("Sec-WebSocket-Protocol").unwrap(), "sip");
        Self::WebSocket(Box::new(socket))
    }

    async fn send(&mut self, text: &str) {
        match self {
            Self::Bytes(wire) => {
                wire.write_all(text.as_bytes()).await.unwrap();
                wire.flush().await.unwrap();
            }
            Self::WebSocket(socket) => socket.send(Message::text(text)).await.unwrap(),
        }
    }

    /// Reads from the connection and asserts that it receives `expected`.
    async fn expect(&mut self, expected: &str) {
        match self {
            Self::Bytes(wire) => {
                let mut found = vec![0; expected.len()];
                timeout(LIMIT, wire.read_exact(&mut found)).await.unwrap().unwrap();
                assert_eq!(String::from_utf8(found).unwrap(), expected);
            }
            Self::WebSocket(socket) => {
                let found = timeout(LIMIT, socket.next()).await.unwrap().unwrap().unwrap();
                assert_eq!(found.into_text().unwrap().as_str(), expected);
            }
        }
    }

    /// Waits until the server closes the connection.
    async fn expect_end(&mut self) {
        match self {
            Self::Bytes(wire) => {
                let mut rest = Vec::new();
                let _reset = timeout(LIMIT, wire.read_to_end(&mut rest)).await.unwrap();
            }
            Self::WebSocket(socket) => {
                while let Some(Ok(_)) = timeout(LIMIT, socket.next()).await.unwrap() {}
            }
        }
    }
}

fn client_config(dir: &Path) -> ClientConfig {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(dir.join("ca.pem")).unwrap()).unwrap();
    let provider = holdline_tls::provider();
    ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth()
}

/// Writes a new CA and a certificate for 127.0.0.1 that expires in the year `until`.
fn write_certificate(dir: &Path, until: i32) {
    write_certificate_for(dir, until, Vec::new());
}

/// Like [`write_certificate`], with additional subject alternative names.
fn write_certificate_for(dir: &Path, until: i32, names: Vec<rcgen::SanType>) {
    let mut params = rcgen::CertificateParams::new(vec!["127.0.0.1".to_owned()]).unwrap();
    params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    let authority_key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let authority = params.self_signed(&authority_key).unwrap();
    let issuer = rcgen::Issuer::new(params, authority_key);
    let mut leaf = rcgen::CertificateParams::new(vec!["127.0.0.1".to_owned()]).unwrap();
    leaf.not_after = rcgen::date_time_ymd(until, 1, 1);
    leaf.subject_alt_names.extend(names);
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let leaf = leaf.signed_by(&key, &issuer).unwrap();
    std::fs::write(dir.join("ca.pem"), authority.pem()).unwrap();
    std::fs::write(dir.join("key.pem"), key.serialize_pem()).unwrap();
    std::fs::write(dir.join("certificate.pem"), leaf.pem()).unwrap();
}

struct Bench {
    streams: Streams,
    events: StreamEvents,
    dir: tempfile::TempDir,
    files: TlsFiles,
    stop: CancellationToken,
}

impl Bench {
    fn new(options: StreamOptions) -> Self {
        let dir = tempfile::tempdir().unwrap();
        write_certificate(dir.path(), 2040);
        let path = |name: &str| dir.path().join(name);
        let files = TlsFiles {
            certificate: path("certificate.pem"),
            key: path("key.pem"),
            ca: Some(path("ca.pem")),
            clients: ClientCertificates::Ignored,
            others: Vec::new(),
        };
        let tls = Tls::default();
        tls.load(&files).unwrap();
        let stop = CancellationToken::new();
        let (streams, events) = Streams::new(options, tls, TaskTracker::new(), stop.clone());
        Self { streams, events, dir, files, stop }
    }

    async fn packet(&mut self) -> (Flow, String) {
        let packet = timeout(LIMIT, self.events.packets.recv()).await.unwrap().unwrap();
        (packet.flow, String::from_utf8(packet.bytes.to_vec()).unwrap())
    }

    /// Replaces the certificate by a self-signed one for `name`, and returns its fingerprint.
    fn sign_own(&self, name: &str) -> [u8; 32] {
        let made = rcgen::generate_simple_self_signed([name.to_owned()]).unwrap();
        std::fs::write(&self.files.certificate, made.cert.pem()).unwrap();
        std::fs::write(&self.files.key, made.signing_key.serialize_pem()).unwrap();
        self.streams.tls().load(&self.files).unwrap();
        <sha2::Sha256 as sha2::Digest>::digest(made.cert.der()).into()
    }

    fn verify_clients(&self, clients: ClientCertificates) {
        self.streams.tls().load(&TlsFiles { clients, ..self.files.clone() }).unwrap();
    }

    /// Returns a flow from a new TLS listener to a new one of `far`.
    fn flow_to(&self, far: &Self) -> Flow {
        let [local, peer] =
            [self, far].map(|side| side.streams.listen(Transport::Tls, HERE).unwrap());
        Flow::new(Transport::Tls, local, peer)
    }

    /// Sends a request, and returns the flow on which `far` has received it, unless it is unsent.
    async fn reach(&mut self, far: &mut Self, flow: Flow, host: Option<&str>) -> Option<Flow> {
        self.streams.dial(flow, host, Bytes::from_static(OPTIONS.as_bytes()));
        tokio::select! {
            (came, _) = far.packet() => Some(came),
            _ = self.events.unsent.recv() => None,
        }
    }

    async fn until_connections(&self, wanted: usize) {
        let reached = async {
            while self.streams.connections().iter().sum::<usize>() != wanted {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        timeout(LIMIT, reached).await.unwrap();
    }
}

impl Drop for Bench {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

async fn suite(transport: Transport) {
    let mut bench = Bench::new(StreamOptions::default());
    let local = bench.streams.listen(transport, HERE).unwrap();
    let mut client = Client::connect(transport, local, bench.dir.path()).await;
    client.send(OPTIONS).await;
    let (flow, text) = bench.packet().await;
    assert_eq!((flow.transport, flow.local, text.as_str()), (transport, local, OPTIONS));
    assert_eq!(bench.streams.send(flow, Bytes::from_static(OK.as_bytes())), StreamOutcome::Queued);
    client.expect(OK).await;
    client.send("\r\n\r\n").await;
    client.expect("\r\n").await;
    client.send(OPTIONS).await;
    assert_eq!(bench.packet().await.0, flow, "the same connection");
    let unknown = flow.to("127.0.0.1:1".parse().unwrap());
    assert_eq!(bench.streams.send(unknown, Bytes::new()), StreamOutcome::NoConnection);
    assert!(bench.streams.close(transport, local));
    client.expect_end().await;
    bench.until_connections(0).await;
    assert_eq!(bench.streams.send(flow, Bytes::new()), StreamOutcome::NoConnection);
    assert!(TcpStream::connect(local).await.is_err(), "the listener is closed");
}

#[tokio::test]
async fn connections_survive_a_suspended_listener_and_close_with_it() {
    let mut bench = Bench::new(StreamOptions::default());
    let local = bench.streams.listen(Transport::Tcp, HERE).unwrap();
    let mut client = Client::connect(Transport::Tcp, local, bench.dir.path()).await;
    client.send(OPTIONS).await;
    let (flow, _) = bench.packet().await;
    let response = || bench.streams.send(flow, Bytes::from_static(OK.as_bytes()));
    assert!(bench.streams.suspend(Transport::Tcp, local));
    assert_eq!(response(), StreamOutcome::NoConnection, "nothing is sent while suspended");
    let rejected = async { while TcpStream::connect(local).await.is_ok() {} };
    timeout(LIMIT, rejected).await.expect("new connections are rejected");
    assert_eq!(bench.streams.listen(Transport::Tcp, local).unwrap(), local);
    assert_eq!(response(), StreamOutcome::Queued);
    client.expect(OK).await;
    assert!(bench.streams.suspend(Transport::Tcp, local));
    assert_eq!(bench.streams.suspended(), [local]);
    assert!(bench.streams.close(Transport::Tcp, local));
    client.expect_end().await;
}

#[tokio::test]
async fn messages_keepalives_and_closing_over_tcp() {
    suite(Transport::Tcp).await;
}

#[tokio::test]
async fn messages_keepalives_and_closing_over_tls() {
    suite(Transport::Tls).await;
}

#[tokio::test]
async fn messages_keepalives_and_closing_over_web_sockets() {
    suite(Transport::Ws).await;
}

#[tokio::test]
async fn messages_keepalives_and_closing_over_encrypted_web_sockets() {
    suite(Transport::Wss).await;
}

#[tokio::test]
async fn a_connection_is_opened_once_and_used_for_both_directions() {
    for transport in [Transport::Tcp, Transport::Tls] {
        let mut far = Bench::new(StreamOptions::default());
        let mut near = Bench::new(StreamOptions::default());
        near.streams.tls().load(&far.files).unwrap();
        let peer = far.streams.listen(transport, HERE).unwrap();
        let local = near.streams.listen(transport, HERE).unwrap();
        let flow = Flow::new(transport, local, peer);
        for _ in 0..2 {
            let outcome = near.streams.dial(flow, None, Bytes::from_static(OPTIONS.as_bytes()));
            assert_eq!(outcome, StreamOutcome::Queued);
        }
        let (back, _) = far.packet().await;
        assert_eq!(far.packet().await.0, back);
        assert_eq!(back.peer.ip(), local.ip(), "it comes from our address");
        far.streams.send(back, Bytes::from_static(OK.as_bytes()));
        assert_eq!(near.packet().await, (flow, OK.to_owned()));
        far.until_connections(1).await;
    }
}

#[tokio::test]
async fn a_message_is_reported_as_unsent_if_the_connection_cannot_be_opened() {
    let mut bench = Bench::new(StreamOptions::default());
    let closed_port = TcpListener::bind(HERE).await.unwrap().local_addr().unwrap();
    let local = bench.streams.listen(Transport::Tcp, HERE).unwrap();
    let flow = Flow::new(Transport::Tcp, local, closed_port);
    bench.streams.dial(flow, None, Bytes::from_static(b"lost"));
    let unsent = timeout(LIMIT, bench.events.unsent.recv()).await.unwrap().unwrap();
    assert_eq!((unsent.flow, unsent.bytes.as_ref()), (flow, b"lost".as_slice()));
    assert!(unsent.is_unreachable);
    bench.until_connections(0).await;
    let web_socket = Flow { transport: Transport::Ws, ..flow };
    let outcome = bench.streams.dial(web_socket, None, Bytes::new());
    assert_eq!(outcome, StreamOutcome::Rejected, "only clients open WebSockets");
    let unsent = timeout(LIMIT, bench.events.unsent.recv()).await.unwrap().unwrap();
    assert_eq!(unsent.flow, web_socket, "its sender must not wait for a timeout");
}

/// Peers do not retransmit over reliable transports. A BYE left unread when its address moves would
/// be lost.
#[tokio::test]
async fn messages_received_before_an_address_is_released_are_still_delivered() {
    for transport in [Transport::Tcp, Transport::Tls, Transport::Ws, Transport::Wss] {
        let mut bench = Bench::new(StreamOptions { queue_messages: 1, ..StreamOptions::default() });
        let local = bench.streams.listen(transport, HERE).unwrap();
        let mut client = Client::connect(transport, local, bench.dir.path()).await;
        for _ in 0..100 {
            client.send(OPTIONS).await;
        }
        bench.packet().await;
        bench.streams.close(transport, local);
        // Simulate a busy node.
        tokio::time::sleep(Duration::from_millis(600)).await;
        for _ in 1..100 {
            assert_eq!(bench.packet().await.1, OPTIONS);
        }
        client.expect_end().await;
        drop(client);
        bench.until_connections(0).await;
    }
}

/// A peer considers a connection open as soon as it is in the backlog, and reconnects immediately
/// after a close.
#[tokio::test]
async fn messages_on_connections_in_the_backlog_are_delivered_when_the_listener_stops() {
    for stop_listening in [Streams::close, Streams::suspend] {
        let mut bench = Bench::new(StreamOptions::default());
        let local = bench.streams.listen(Transport::Tcp, HERE).unwrap();
        let mut client = std::net::TcpStream::connect(local).unwrap();
        std::io::Write::write_all(&mut client, OPTIONS.as_bytes()).unwrap();
        stop_listening(&bench.streams, Transport::Tcp, local);
        assert_eq!(bench.packet().await.1, OPTIONS);
    }
}

/// A shard sends such a burst during a takeover, or when it handles many calls for one carrier at
/// once.
#[tokio::test]
async fn a_burst_to_one_peer_is_queued_and_delivered_in_order() {
    let mut far = Bench::new(StreamOptions::default());
    let near = Bench::new(StreamOptions::default());
    let peer = far.streams.listen(Transport::Tcp, HERE).unwrap();
    let local = near.streams.listen(Transport::Tcp, HERE).unwrap();
    let flow = Flow::new(Transport::Tcp, local, peer);
    let message = |number: usize| {
        let filling = "x".repeat(900);
        format!("OPTIONS sip:{number}@h SIP/2.0\r\nX: {filling}\r\nContent-Length: 0\r\n\r\n")
    };
    for number in 0..2_000 {
        assert_eq!(near.streams.dial(flow, None, message(number).into()), StreamOutcome::Queued);
    }
    for number in 0..2_000 {
        assert_eq!(far.packet().await.1, message(number));
    }
}

#[tokio::test]
async fn queued_messages_are_reported_as_unsent_if_the_peer_is_slow_or_disconnects() {
    for (is_gone, write_queue_bytes) in [(false, 64 << 10), (true, 1 << 30)] {
        let write_timeout = Duration::from_millis(if is_gone { 60_000 } else { 200 });
        let options =
            StreamOptions { write_timeout, write_queue_bytes, ..StreamOptions::default() };
        let mut near = Bench::new(options);
        let far = TcpListener::bind(HERE).await.unwrap();
        let local = near.streams.listen(Transport::Tcp, HERE).unwrap();
        let peer = far.local_addr().unwrap();
        let flow = Flow::new(Transport::Tcp, local, peer);
        let large = Bytes::from(vec![b'x'; 32 << 10]);
        near.streams.dial(flow, None, large.clone());
        let (socket, _) = far.accept().await.unwrap();
        let mut queued = 1;
        // Send more than the kernel buffers on both sides can hold.
        while queued < 1_000 && near.streams.send(flow, large.clone()) == StreamOutcome::Queued {
            queued += 1;
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        let socket = (!is_gone).then_some(socket);
        let unsent = timeout(LIMIT, near.events.unsent.recv()).await.unwrap().unwrap();
        assert_eq!((unsent.flow, unsent.bytes.len()), (flow, large.len()));
        near.until_connections(0).await;
        drop(socket);
    }
}

#[tokio::test]
async fn nothing_is_sent_to_a_peer_with_an_untrusted_certificate() {
    let far = Bench::new(StreamOptions::default());
    let mut near = Bench::new(StreamOptions::default());
    let peer = far.streams.listen(Transport::Tls, HERE).unwrap();
    let local = near.streams.listen(Transport::Tls, HERE).unwrap();
    let flow = Flow::new(Transport::Tls, local, peer);
    near.streams.dial(flow, None, Bytes::from_static(b"secret"));
    let unsent = timeout(LIMIT, near.events.unsent.recv()).await.unwrap().unwrap();
    assert_eq!(unsent.bytes.as_ref(), b"secret");
    assert!(!unsent.is_unreachable, "it would be sent on an unverified connection from that host");
}

#[tokio::test]
async fn a_server_certificate_must_match_the_intended_sip_domain() {
    let uri = rcgen::SanType::URI("sip:carrier.test".try_into().unwrap());
    let dns = rcgen::SanType::DnsName("other.test".try_into().unwrap());
    // If a certificate has both, SIP URIs take precedence over DNS names (RFC 5922 section 7.1).
    for (names, good, bad) in [
        (vec![uri, dns.clone()], "carrier.test", "other.test"),
        (vec![dns], "other.test", "carrier.test"),
    ] {
        let mut far = Bench::new(StreamOptions::default());
        write_certificate_for(far.dir.path(), 2040, names);
        far.streams.tls().load(&far.files).unwrap();
        let mut near = Bench::new(StreamOptions::default());
        near.streams.tls().load(&far.files).unwrap();
        let peer = far.streams.listen(Transport::Tls, HERE).unwrap();
        let local = near.streams.listen(Transport::Tls, HERE).unwrap();
        let flow = Flow::new(Transport::Tls, local, peer);
        near.streams.dial(flow, Some(bad), Bytes::from_static(b"secret"));
        let unsent = timeout(LIMIT, near.events.unsent.recv()).await.unwrap().unwrap();
        assert_eq!(unsent.bytes.as_ref(), b"secret", "{bad}");
        near.until_connections(0).await;
        near.streams.dial(flow, Some(good), Bytes::from_static(OPTIONS.as_bytes()));
        assert_eq!(far.packet().await.1, OPTIONS);
    }
}

fn pinning(fingerprint: [u8; 32]) -> TlsPeer {
    let server = CertificatePolicy { fingerprints: vec![fingerprint], ..Default::default() };
    TlsPeer { server, ..TlsPeer::default() }
}

fn bench() -> Bench {
    Bench::new(StreamOptions::default())
}

#[tokio::test]
async fn trunks_at_one_address_have_a_connection_and_a_certificate_each() {
    let mut near = bench();
    let mut far = bench();
    let flow = near.flow_to(&far);
    let pin = far.sign_own("hub.test");
    far.verify_clients(ClientCertificates::Optional);
    let trunks = ["acme", "globex"].map(|name| {
        let own = bench();
        own.sign_own(name);
        (TrunkKey::of(name), TlsPeer { tls: Some(own.streams.tls().clone()), ..pinning(pin) })
    });
    near.streams.set_trunks(trunks.into());
    for name in ["acme", "globex", "acme"] {
        let came = near.reach(&mut far, flow.of_trunk(name), None).await.unwrap();
        let shown = far.streams.certificate(&came).unwrap();
        assert_eq!((&shown.names, &shown.valid_under), (&vec![name.to_owned()], &vec![]));
        far.streams.send(came, Bytes::from_static(OK.as_bytes()));
        assert_eq!(near.packet().await.0, flow.of_trunk(name));
    }
    far.until_connections(2).await;
    assert_eq!(near.reach(&mut far, flow, None).await, None, "the pin is for the trunks only");
}

#[tokio::test]
async fn a_trunk_is_verified_by_its_own_name_and_ca_whatever_the_request_names() {
    let mut near = bench();
    let mut far = bench();
    let wildcard = rcgen::SanType::DnsName("*.carrier.test".try_into().unwrap());
    write_certificate_for(far.dir.path(), 2040, vec![wildcard]);
    far.streams.tls().load(&far.files).unwrap();
    let flow = near.flow_to(&far);
    let with_ca = Tls::for_trunk("it");
    with_ca.load(&TlsFiles { ca: far.files.ca.clone(), ..near.files.clone() }).unwrap();
    for (trunk, name, wildcards, has_ca, is_reached) in [
        ("good", "a.carrier.test", true, true, true),
        ("strict", "a.carrier.test", false, true, false),
        ("other name", "a.other.test", true, true, false),
        ("other CA", "a.carrier.test", true, false, false),
    ] {
        let ca = has_ca.then(|| "its CA".to_owned());
        let server = CertificatePolicy { wildcards, ca, ..CertificatePolicy::named(name) };
        let peer = TlsPeer { server, client: None, tls: has_ca.then(|| with_ca.clone()) };
        near.streams.set_trunks([(TrunkKey::of(trunk), peer)].into());
        let came = near.reach(&mut far, flow.of_trunk(trunk), Some("b.carrier.test")).await;
        assert_eq!(came.is_some(), is_reached, "{trunk}");
    }
}

#[tokio::test]
async fn a_ca_that_a_trunk_gets_later_vouches_for_an_open_connection() {
    let mut near = bench();
    let mut far = bench();
    let theirs = far.sign_own("hub.test");
    near.streams.set_trunks([(TrunkKey::of("hub"), pinning(theirs))].into());
    far.verify_clients(ClientCertificates::Optional);
    let flow = near.flow_to(&far).of_trunk("hub");
    let inbound = near.reach(&mut far, flow, None).await.unwrap();
    let ca = Some("its CA".to_owned());
    assert!(!far.streams.certificate(&inbound).unwrap().valid_under.contains(&ca));
    let tls = Tls::for_trunk("near");
    tls.load(&near.files).unwrap();
    let server = CertificatePolicy { ca: ca.clone(), ..CertificatePolicy::default() };
    let peer = TlsPeer { server, client: None, tls: Some(tls) };
    far.streams.set_trunks([(TrunkKey::of("near"), peer)].into());
    assert!(far.streams.certificate(&inbound).unwrap().valid_under.contains(&ca));
}

#[tokio::test]
async fn an_open_connection_follows_the_contents_of_a_reloaded_ca_file() {
    let mut near = bench();
    let mut far = bench();
    let theirs = far.sign_own("hub.test");
    near.streams.set_trunks([(TrunkKey::of("hub"), pinning(theirs))].into());
    far.verify_clients(ClientCertificates::Optional);
    let of_trunk = Tls::for_trunk("near");
    of_trunk.load(&far.files).unwrap();
    let ca = Some("its CA".to_owned());
    let server = CertificatePolicy { ca: ca.clone(), ..CertificatePolicy::default() };
    let peer = TlsPeer { server, client: None, tls: Some(of_trunk.clone()) };
    far.streams.set_trunks([(TrunkKey::of("near"), peer)].into());
    let flow = near.flow_to(&far).of_trunk("hub");
    let inbound = near.reach(&mut far, flow, None).await.unwrap();

    let file = far.dir.path().join("ca.pem");
    let other = std::fs::read_to_string(&file).unwrap();
    let issuer = std::fs::read_to_string(near.dir.path().join("ca.pem")).unwrap();
    let both = format!("{other}{issuer}");
    for (tls, name) in [(&of_trunk, ca), (far.streams.tls(), None)] {
        for (contents, is_valid) in [(&both, true), (&other, false)] {
            std::fs::write(&file, contents).unwrap();
            tls.load(&far.files).unwrap();
            let shown = far.streams.certificate(&inbound).unwrap();
            assert_eq!(shown.valid_under.contains(&name), is_valid, "{name:?}");
        }
    }
}

#[tokio::test]
async fn a_changed_pin_closes_the_connection_that_the_old_one_admitted() {
    let mut near = bench();
    let mut far = bench();
    let flow = near.flow_to(&far).of_trunk("it");
    let pin = far.sign_own("hub.test");
    let mut seen = Vec::new();
    for pin in [pin, pin, [0; 32]] {
        near.streams.set_trunks([(TrunkKey::of("it"), pinning(pin))].into());
        seen.push(near.reach(&mut far, flow, None).await);
    }
    assert!(seen[0].is_some());
    assert_eq!(seen[1..], [seen[0], None]);
}

#[tokio::test]
async fn a_required_client_certificate_must_be_trusted_or_pinned() {
    let mut near = bench();
    let mut far = bench();
    let ours = near.sign_own("pbx.test");
    let theirs = far.sign_own("hub.test");
    let flow = near.flow_to(&far).of_trunk("hub");
    near.streams.set_trunks([(TrunkKey::of("hub"), pinning(theirs))].into());
    far.verify_clients(ClientCertificates::Required);
    near.streams.dial(flow, None, Bytes::from_static(OPTIONS.as_bytes()));
    near.until_connections(0).await;
    assert!(far.events.packets.try_recv().is_err());
    while near.events.unsent.try_recv().is_ok() {}
    far.streams.set_trunks([(TrunkKey::of("pbx"), pinning(ours))].into());
    assert!(near.reach(&mut far, flow, None).await.is_some());
}

#[tokio::test]
async fn the_certificate_is_chosen_by_sni() {
    let mut near = bench();
    let mut far = bench();
    let exact = bench();
    let wildcard = bench();
    let default = far.sign_own("default.test");
    let cases = [
        ("a.x.test", exact.sign_own("a.x.test")),
        ("b.x.test", wildcard.sign_own("*.x.test")),
        ("unknown.test", default),
    ];
    let others = [&wildcard, &exact]
        .map(|identity| (identity.files.certificate.clone(), identity.files.key.clone()));
    far.streams.tls().load(&TlsFiles { others: others.into(), ..far.files.clone() }).unwrap();
    assert_eq!(far.streams.tls().certificate_files().len(), 3);
    let flow = near.flow_to(&far);
    for (host, expected) in cases {
        near.streams.set_trunks([(TrunkKey::of(host), pinning(expected))].into());
        assert!(near.reach(&mut far, flow.of_trunk(host), Some(host)).await.is_some(), "{host}");
    }
}

#[tokio::test]
async fn a_client_without_a_certificate_has_no_identities() {
    let mut bench = Bench::new(StreamOptions::default());
    let files = TlsFiles { clients: ClientCertificates::Optional, ..bench.files.clone() };
    bench.streams.tls().load(&files).unwrap();
    let local = bench.streams.listen(Transport::Tls, HERE).unwrap();
    let mut client = Client::connect(Transport::Tls, local, bench.dir.path()).await;
    client.send(OPTIONS).await;
    let (flow, _) = bench.packet().await;
    assert_eq!(bench.streams.certificate(&flow), None);
}

#[tokio::test]
async fn a_connection_is_found_by_peer_ip_only_if_it_is_unique() {
    let mut bench = Bench::new(StreamOptions::default());
    let local = bench.streams.listen(Transport::Tcp, HERE).unwrap();
    let gone = Flow::new(Transport::Tcp, local, "127.0.0.1:1".parse().unwrap());
    let other_agent = tokio::net::TcpListener::bind(HERE).await.unwrap();
    let dialed = gone.to(other_agent.local_addr().unwrap());
    bench.streams.dial(dialed, None, Bytes::from_static(OPTIONS.as_bytes()));
    assert_eq!(bench.streams.only_one_from(gone, None), None);
    let mut one = Client::connect(Transport::Tcp, local, bench.dir.path()).await;
    one.send(OPTIONS).await;
    let (flow, _) = bench.packet().await;
    assert_eq!(bench.streams.only_one_from(gone, None), Some(flow));
    let _two = Client::connect(Transport::Tcp, local, bench.dir.path()).await;
    bench.until_connections(3).await;
    assert_eq!(bench.streams.only_one_from(gone, None), None);
}

#[tokio::test]
async fn agents_on_one_host_are_told_apart_by_the_via_port_of_their_first_request() {
    let mut bench = Bench::new(StreamOptions::default());
    let local = bench.streams.listen(Transport::Tcp, HERE).unwrap();
    let gone = Flow::new(Transport::Tcp, local, "127.0.0.1:1".parse().unwrap());
    let mut agents = Vec::new();
    for (first_line, sent_by) in [
        ("OPTIONS sip:a@h SIP/2.0", "h"),
        ("OPTIONS sip:a@h SIP/2.0", "h:5072"),
        ("SIP/2.0 200 OK", "h:5074"),
    ] {
        let mut client = Client::connect(Transport::Tcp, local, bench.dir.path()).await;
        let message = format!(
            "{first_line}\r\nVia: SIP/2.0/TCP {sent_by};branch=z9hG4bK1\r\nFrom: <sip:b@h>;tag=1\r\n\
             To: <sip:a@h>\r\nCall-ID: 1\r\nCSeq: 1 OPTIONS\r\nMax-Forwards: 70\r\nl: 0\r\n\r\n"
        );
        client.send(&message).await;
        agents.push((bench.packet().await.0, client));
    }
    let found = [5060, 5072, 5074].map(|port| bench.streams.only_one_from(gone, Some(port)));
    assert_eq!(found, [Some(agents[0].0), Some(agents[1].0), None]);
}

#[tokio::test]
async fn clients_without_a_certificate_are_rejected_if_one_is_required() {
    let bench = Bench::new(StreamOptions::default());
    let files = TlsFiles { clients: ClientCertificates::Required, ..bench.files.clone() };
    bench.streams.tls().load(&files).unwrap();
    let local = bench.streams.listen(Transport::Tls, HERE).unwrap();
    let socket = TcpStream::connect(local).await.unwrap();
    let connector = TlsConnector::from(Arc::new(client_config(bench.dir.path())));
    // With TLS 1.3 the client only sees the rejection on its first read.
    let connected = connector.connect(ServerName::IpAddress(local.ip().into()), socket).await;
    if let Ok(mut stream) = connected {
        let mut rest = Vec::new();
        assert!(timeout(LIMIT, stream.read_to_end(&mut rest)).await.unwrap().is_err());
    }
}

#[tokio::test]
async fn reloading_a_certificate_keeps_connections_open() {
    let mut bench = Bench::new(StreamOptions::default());
    let local = bench.streams.listen(Transport::Tls, HERE).unwrap();
    let every = Duration::from_millis(20);
    let watch = bench.streams.tls().clone().watch(bench.files.clone(), every, bench.stop.clone());
    TaskTracker::new().spawn(watch);
    let mut old = Client::connect(Transport::Tls, local, bench.dir.path()).await;
    let before = bench.streams.tls().not_after().unwrap();
    tokio::time::sleep(every).await;
    write_certificate(bench.dir.path(), 2050);
    let read = async {
        while bench.streams.tls().not_after() == Some(before) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    timeout(LIMIT, read).await.unwrap();
    let mut new = Client::connect(Transport::Tls, local, bench.dir.path()).await;
    for client in [&mut old, &mut new] {
        client.send(OPTIONS).await;
        assert_eq!(bench.packet().await.1, OPTIONS);
    }
}

#[tokio::test]
async fn idle_stalled_and_non_sip_connections_are_closed() {
    let options = StreamOptions {
        idle_timeout: Duration::from_millis(150),
        message_timeout: Duration::from_millis(100),
        handshake_timeout: Duration::from_millis(100),
        ..StreamOptions::default()
    };
    let bench = Bench::new(options);
    let tcp = bench.streams.listen(Transport::Tcp, HERE).unwrap();
    let tls = bench.streams.listen(Transport::Tls, HERE).unwrap();
    for (to, text) in
        [(tcp, ""), (tcp, "OPTIONS sip:a SIP/2.0\r\n"), (tcp, "GET / HTTP/1.1\r\n"), (tls, "")]
    {
        let mut client = Client::Bytes(Box::new(TcpStream::connect(to).await.unwrap()));
        client.send(text).await;
        client.expect_end().await;
    }
    bench.until_connections(0).await;
}

#[tokio::test]
async fn idle_and_rejected_connections_are_evicted_but_authenticated_ones_are_not() {
    let options = StreamOptions {
        max_connections: 8,
        max_connections_per_source: 2,
        ..StreamOptions::default()
    };
    let mut bench = Bench::new(options);
    let local = bench.streams.listen(Transport::Tcp, HERE).unwrap();
    let dir = bench.dir.path().to_owned();
    let mut known = Vec::new();
    for response in [OK, REJECTION] {
        let mut silent = Client::connect(Transport::Tcp, local, &dir).await;
        let _one_more = Client::connect(Transport::Tcp, local, &dir).await;
        let mut client = Client::connect(Transport::Tcp, local, &dir).await;
        silent.expect_end().await;
        client.send(OPTIONS).await;
        let (flow, _) = bench.packet().await;
        bench.streams.send(flow, Bytes::from_static(response.as_bytes()));
        client.expect(response).await;
        known.push(client);
    }
    let mut last = Client::connect(Transport::Tcp, local, &dir).await;
    known.pop().unwrap().expect_end().await;
    last.send(OPTIONS).await;
    let (flow, _) = bench.packet().await;
    bench.streams.send(flow, Bytes::from_static(OK.as_bytes()));
    last.expect(OK).await;
    let mut rejected = Client::connect(Transport::Tcp, local, &dir).await;
    rejected.expect_end().await;
    for client in [&mut known[0], &mut last] {
        client.send("\r\n\r\n").await;
        client.expect("\r\n").await;
    }
}

#[tokio::test]
async fn an_idle_connection_times_out_unless_its_source_is_known() {
    for (known, is_closed) in [(vec![], true), (vec!["127.0.0.0/8".parse().unwrap()], false)] {
        let unauthenticated_timeout = Duration::from_millis(100);
        let options = StreamOptions { known, unauthenticated_timeout, ..StreamOptions::default() };
        let bench = Bench::new(options);
        let local = bench.streams.listen(Transport::Tcp, HERE).unwrap();
        let mut client = Client::connect(Transport::Tcp, local, bench.dir.path()).await;
        let ended = timeout(Duration::from_secs(1), client.expect_end()).await;
        assert_eq!(ended.is_ok(), is_closed);
    }
}

#[tokio::test]
async fn a_web_socket_is_accepted_only_from_an_allowed_origin() {
    let web_origins = Some(vec!["example.com".to_owned()]);
    let bench = Bench::new(StreamOptions { web_origins, ..StreamOptions::default() });
    let local = bench.streams.listen(Transport::Ws, HERE).unwrap();
    for (origin, status) in [("https://phone.example.com", 101), ("https://evil.test", 403)] {
        let socket = TcpStream::connect(local).await.unwrap();
        let mut request = format!("ws://{local}/").into_client_request().unwrap();
        request.headers_mut().insert("Sec-WebSocket-Protocol", "sip".parse().unwrap());
        request.headers_mut().insert("Origin", origin.parse().unwrap());
        let found = match tokio_tungstenite::client_async(request, socket).await {
            Ok((_, response)) => response.status(),
            Err(tokio_tungstenite::tungstenite::Error::Http(response)) => response.status(),
            Err(error) => panic!("{error}"),
        };
        assert_eq!(found.as_u16(), status, "{origin}");
    }
}
