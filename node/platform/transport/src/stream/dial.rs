//! Outbound TCP and TLS connections. WebSockets are only ever opened by the client (RFC 7118).

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use holdline_types::{CertificatePolicy, Flow, Transport};
use rustls::pki_types::ServerName;
use tokio::net::{TcpSocket, TcpStream};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tracing::{debug, warn};

use super::accept::tune;
use super::connection::{Connection, ConnectionEnd};
use super::{StreamOutcome, StreamsShared, Tls, UnsentMessage};

/// The timeout for establishing a TCP connection, without the TLS handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// Starts opening a connection and queues `first` on it. If none can be opened, `first` is reported
/// as unsent, unless the listener has closed: then the address's next holder resends it.
pub(super) fn start(
    inner: &Arc<StreamsShared>,
    flow: Flow,
    host: Option<&str>,
    first: Bytes,
) -> StreamOutcome {
    let reject = |bytes, is_unreachable| {
        inner.report_unsent("no_connection", UnsentMessage { flow, bytes, is_unreachable });
        StreamOutcome::Rejected
    };
    let identity = match flow.transport {
        Transport::Tcp => None,
        Transport::Tls => Some(identity(inner, flow, host)),
        Transport::Udp | Transport::Ws | Transport::Wss => return reject(first, true),
    };
    let Ok(permit) = inner.quota.acquire_outbound(flow.peer.ip()) else {
        return reject(first, false);
    };
    let Some(listener) = inner.read().listeners.get(&(flow.transport, flow.local)).cloned() else {
        holdline_metrics::connections_rejected_total("sip", "no_listener").increment(1);
        return StreamOutcome::Rejected;
    };
    let (handle, mut queue) = inner.admit(flow, permit, &listener, false);
    let outcome = inner.enqueue(flow, &handle, first);
    let inner = Arc::clone(inner);
    let tasks = inner.tasks.clone();
    tasks.spawn(async move {
        let id = handle.id;
        let connection = inner.connection(flow, handle);
        let end = Box::pin(serve(&inner, &connection, identity, &mut queue)).await;
        inner.ended(flow, id, end, &mut queue);
    });
    outcome
}

/// Returns what to require of the server and what to present to it. The flow's trunk decides. Any
/// other peer must have the name that the request is addressed to (RFC 5922 section 4).
fn identity(inner: &StreamsShared, flow: Flow, host: Option<&str>) -> (CertificatePolicy, Tls) {
    let trunk = inner.tls_peer(flow);
    let mut policy = trunk.as_ref().map(|trunk| trunk.server.clone()).unwrap_or_default();
    let host = host.filter(|host| host.parse::<std::net::IpAddr>().is_err());
    policy.name.get_or_insert_with(|| {
        host.map_or_else(|| flow.peer.ip().to_canonical().to_string(), str::to_owned)
    });
    (policy, trunk.and_then(|trunk| trunk.tls).unwrap_or_else(|| inner.tls.clone()))
}

async fn serve(
    inner: &StreamsShared,
    connection: &Connection,
    identity: Option<(CertificatePolicy, Tls)>,
    queue: &mut mpsc::Receiver<Bytes>,
) -> ConnectionEnd {
    let flow = connection.flow;
    let stop = &connection.handle.stop;
    let opened = tokio::select! {
        () = stop.cancelled() => return ConnectionEnd::Unbound,
        opened = timeout(CONNECT_TIMEOUT, open(flow)) => opened,
    };
    let socket = match opened {
        Ok(Ok(socket)) => socket,
        Ok(Err(error)) => {
            debug!(%flow, %error, "cannot connect");
            return ConnectionEnd::Unreachable;
        }
        Err(_) => return ConnectionEnd::Unreachable,
    };
    tune(&socket);
    let Some((policy, tls)) = identity else { return connection.run_bytes(socket, queue).await };
    let Some(tls) = tls.current() else { return ConnectionEnd::Handshake };
    let name = server_name(flow.peer, policy.name.as_deref());
    let handshake = TlsConnector::from(tls.sip_client(policy)).connect(name, socket);
    match timeout(inner.options.handshake_timeout, handshake).await {
        Ok(Ok(stream)) => {
            inner.certify(connection, stream.get_ref().1.peer_certificates());
            connection.run_bytes(stream, queue).await
        }
        Ok(Err(error)) => {
            warn!(event = "tls.handshake_failed", %flow, %error, "TLS handshake failed on an outbound connection");
            ConnectionEnd::Handshake
        }
        Err(_) => ConnectionEnd::Handshake,
    }
}

/// Connects from the listener's IP address and an ephemeral port.
async fn open(flow: Flow) -> std::io::Result<TcpStream> {
    let socket = match flow.peer {
        SocketAddr::V4(_) => TcpSocket::new_v4()?,
        SocketAddr::V6(_) => TcpSocket::new_v6()?,
    };
    socket.bind(SocketAddr::new(flow.local.ip(), 0))?;
    socket.connect(flow.peer).await
}

fn server_name(peer: SocketAddr, name: Option<&str>) -> ServerName<'static> {
    name.and_then(|name| ServerName::try_from(name.to_owned()).ok())
        .unwrap_or_else(|| ServerName::IpAddress(peer.ip().into()))
}
