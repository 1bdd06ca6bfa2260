//! Tests over real sockets of which peers may connect, how they are identified, and when their
//! connections close.

use std::net::SocketAddr;
use std::path::Path;
use std::pin::Pin;
use std::time::Duration;

use futures::{Stream, StreamExt};
use holdline_config::{ClusterKey, NameHash};
use holdline_model::{
    CertifiedNode, MemberState, Millis, Name, NodeId, NodeRole, Roster, RosterEntry,
};
use holdline_transport::{ClientCertificates, Tls, TlsFiles};
use tempfile::TempDir;
use time::OffsetDateTime;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tonic::transport::server::{Connected, TcpIncoming};

use super::authority::CertificateAuthority;
use super::{ClusterKeys, ConnectionInspector, NodeTls, accept, secure};

const CLUSTER: NameHash = NameHash(7);

/// Creates a CA directory for `cluster` with certificates for nodes 1 and 2.
fn certificates(cluster: NameHash) -> TempDir {
    let directory = TempDir::new().unwrap();
    let now = OffsetDateTime::now_utc();
    let authority = CertificateAuthority::init(directory.path(), "test", cluster, now).unwrap();
    for node in [1, 2] {
        authority.issue(NodeId(node), &[], 1, now).unwrap();
    }
    directory
}

fn files(directory: &Path, ca: &Path, node: u64) -> TlsFiles {
    TlsFiles {
        certificate: directory.join(format!("node-{node}.pem")),
        key: directory.join(format!("node-{node}.key")),
        ca: Some(ca.join("ca.pem")),
        clients: ClientCertificates::Required,
        others: Vec::new(),
    }
}

/// Returns the TLS state of a node with a certificate from `directory` that trusts the CA in `ca`.
fn trust(directory: &Path, ca: &Path, node: u64) -> NodeTls {
    let trust = NodeTls::new(Some(CLUSTER), Tls::for_port("cluster"));
    trust.tls.load(&files(directory, ca, node)).unwrap();
    trust
}

/// Returns the TLS state of a node whose certificate is derived from `key`.
fn derived(key: ClusterKey, node: u64) -> NodeTls {
    let trust = NodeTls::new(None, Tls::for_port("cluster"));
    trust.renew(&ClusterKeys::new(key), CLUSTER, NodeId(node)).unwrap();
    trust
}

type AcceptedStreams = accept::Accepted<TcpStream>;

/// Starts listening, and returns the address and the stream of accepted connections.
async fn listening(
    trust: NodeTls,
) -> (SocketAddr, Pin<Box<dyn Stream<Item = std::io::Result<AcceptedStreams>> + Send>>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let inspector = ConnectionInspector {
        peer_of: |stream: &TcpStream| stream.peer_addr().ok(),
        permit_of: |_| None,
    };
    let accepted = secure(TcpIncoming::from(listener), trust, inspector);
    (address, Box::pin(accepted))
}

/// Returns the next accepted connection, or `None` on timeout.
async fn next(
    accepted: &mut Pin<Box<dyn Stream<Item = std::io::Result<AcceptedStreams>> + Send>>,
) -> Option<AcceptedStreams> {
    let within = tokio::time::timeout(Duration::from_millis(500), accepted.next()).await;
    within.ok().flatten().map(|connection| connection.unwrap())
}

#[tokio::test]
async fn peers_are_identified_by_certificate_until_they_are_removed() {
    let directory = certificates(CLUSTER);
    let [one, two] = [1, 2].map(|node| trust(directory.path(), directory.path(), node));
    let revocations = one.revocations.clone();
    let (address, mut accepted) = listening(one).await;
    let (dialed, served) = tokio::join!(two.dial(address, None), next(&mut accepted));
    let mut dialed = dialed.unwrap();
    let mut served = served.unwrap();
    assert_eq!(served.connect_info(), CertifiedNode(NodeId(2)));
    assert_eq!(dialed.connect_info(), CertifiedNode(NodeId(1)));
    let mut read = [0; 5];
    dialed.write_all(b"hello").await.unwrap();
    dialed.flush().await.unwrap();
    served.read_exact(&mut read).await.unwrap();
    assert_eq!(&read, b"hello");
    revocations.follow_roster(&removed(2), Millis(20_000));
    dialed.write_all(b"again").await.unwrap();
    dialed.flush().await.unwrap();
    let error = served.read_exact(&mut read).await.unwrap_err();
    assert!(error.to_string().contains("node 2 was removed"), "{error}");
    // The removed node cannot reconnect either, and learns why after a restart.
    let again = trust(directory.path(), directory.path(), 2);
    let notified = async {
        let mut dialed = again.dial(address, None).await.unwrap();
        let _rejected = dialed.read(&mut read).await.unwrap_err();
        again.revocations.revoked().await
    };
    let (revoked_by, served) = tokio::join!(notified, next(&mut accepted));
    assert!(served.is_none());
    assert_eq!(revoked_by, NodeId(1));
}

#[tokio::test]
async fn a_bulk_connection_is_recognized() {
    let directory = certificates(CLUSTER);
    let [one, two] = [1, 2].map(|node| trust(directory.path(), directory.path(), node));
    let (address, mut accepted) = listening(one).await;
    for is_bulk in [false, true] {
        let two = NodeTls { is_bulk, ..two.clone() };
        let (_dialed, served) = tokio::join!(two.dial(address, None), next(&mut accepted));
        assert_eq!(served.unwrap().is_bulk, is_bulk);
    }
}

fn removed(node: u64) -> Roster {
    let entry = RosterEntry {
        node: NodeId(node),
        state: MemberState::Removed,
        rpc: ([127, 0, 0, 1], 7060).into(),
        pop: Name::from("a"),
        role: NodeRole::Full,
        manual_promotion: false,
        at: Millis(0),
    };
    Roster { highest: NodeId(node), entries: vec![entry] }
}

#[tokio::test]
async fn unauthenticated_peers_are_rejected() {
    let directory = certificates(CLUSTER);
    let (address, mut accepted) = listening(trust(directory.path(), directory.path(), 1)).await;
    // A peer that trusts our CA but has a certificate from another one.
    let other = certificates(CLUSTER);
    let forger = trust(other.path(), directory.path(), 2);
    let (_dialed, served) = tokio::join!(forger.dial(address, None), next(&mut accepted));
    assert!(served.is_none(), "a certificate from another CA");
    // A certificate from our CA, but for another cluster.
    let mixed = TempDir::new().unwrap();
    for name in ["ca.pem", "ca.key", "issued"] {
        std::fs::copy(directory.path().join(name), mixed.path().join(name)).unwrap();
    }
    let authority = CertificateAuthority::open(mixed.path(), |_| NameHash(8)).unwrap();
    authority.issue(NodeId(2), &[], 1, OffsetDateTime::now_utc()).unwrap();
    let elsewhere = trust(mixed.path(), mixed.path(), 2);
    let (_dialed, served) = tokio::join!(elsewhere.dial(address, None), next(&mut accepted));
    assert!(served.is_none(), "a certificate of another cluster");
    // The other direction: the server belongs to another cluster.
    let (address, mut incoming) = listening(elsewhere).await;
    let two = trust(directory.path(), directory.path(), 2);
    let (dialed, _served) = tokio::join!(two.dial(address, None), next(&mut incoming));
    assert!(dialed.is_err(), "the server's certificate lacks our cluster's name");
    // A plaintext client.
    let mut plaintext = TcpStream::connect(address).await.unwrap();
    plaintext.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await.unwrap();
    assert!(next(&mut incoming).await.is_none());
}

/// Returns whether a byte sent on `from` arrives at `to`.
async fn arrives(from: &mut (impl AsyncWrite + Unpin), to: &mut (impl AsyncRead + Unpin)) -> bool {
    let mut read = [0];
    let sent = from.write_all(b"x").await.is_ok() && from.flush().await.is_ok();
    sent && to.read_exact(&mut read).await.is_ok()
}

#[tokio::test]
async fn a_holder_of_the_key_is_accepted_until_the_key_is_rotated() {
    let old = ClusterKey::first([1; 32]);
    let one = derived(old, 1);
    let (address, mut accepted) = listening(one.clone()).await;
    let outsider = derived(ClusterKey::first([2; 32]), 2);
    let (rejected, served) = tokio::join!(outsider.dial(address, None), next(&mut accepted));
    assert_eq!(rejected.unwrap_err().to_string(), holdline_rpc::OTHER_KEY);
    assert!(served.is_none());
    let two = derived(old, 2);
    let (dialed, served) = tokio::join!(two.dial(address, None), next(&mut accepted));
    let mut dialed = dialed.unwrap();
    let mut served = served.unwrap();
    assert_eq!(served.connect_info(), CertifiedNode(NodeId(2)));
    assert!(arrives(&mut dialed, &mut served).await);
    // Node 1 accepts a new key, activates it, and then drops the old one.
    let mut ring = ClusterKeys::new(old);
    ring.begin([3; 32]);
    one.renew(&ring, CLUSTER, NodeId(1)).unwrap();
    assert!(
        arrives(&mut dialed, &mut served).await,
        "connections stay open until the old key is dropped"
    );
    let (again, _served) = tokio::join!(two.dial(address, None), next(&mut accepted));
    assert!(again.is_ok());
    ring.advance(&[]);
    one.renew(&ring, CLUSTER, NodeId(1)).unwrap();
    assert!(
        !arrives(&mut dialed, &mut served).await,
        "connections made with the old key are closed"
    );
    let (again, served) = tokio::join!(two.dial(address, None), next(&mut accepted));
    assert!(again.is_err() && served.is_none());
    let three = derived(*ring.active(), 3);
    let (again, served) = tokio::join!(three.dial(address, None), next(&mut accepted));
    assert!(again.is_ok() && served.is_some());
}

#[tokio::test]
async fn a_plaintext_client_is_rejected() {
    let (address, mut accepted) = listening(derived(ClusterKey::first([1; 32]), 1)).await;
    let mut plaintext = TcpStream::connect(address).await.unwrap();
    plaintext.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await.unwrap();
    assert!(next(&mut accepted).await.is_none());
    let mut received = Vec::new();
    let closed =
        tokio::time::timeout(Duration::from_secs(10), plaintext.read_to_end(&mut received));
    let _closed_or_reset = closed.await.expect("the node closes the connection");
    // 21 is the content type of a TLS alert (RFC 8446, section 5.1).
    assert!(received.first().is_none_or(|first| *first == 21), "{received:?}");
}

#[tokio::test]
async fn dialling_a_plaintext_server_fails() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let server = async {
        let (mut stream, _) = listener.accept().await.unwrap();
        // An empty SETTINGS frame, which is how an HTTP/2 server opens a connection.
        stream.write_all(&[0, 0, 0, 4, 0, 0, 0, 0, 0]).await.unwrap();
        stream
    };
    let node = derived(ClusterKey::first([1; 32]), 1);
    let (dialed, _stream) = tokio::join!(node.dial(address, None), server);
    assert_eq!(dialed.unwrap_err().kind(), std::io::ErrorKind::InvalidData);
}
