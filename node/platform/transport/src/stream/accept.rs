//! Inbound connections.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use holdline_types::{Flow, Transport};
use socket2::{Domain, Protocol, SockRef, Socket, TcpKeepalive, Type};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::handshake::server::{ErrorResponse, Request, Response};
use tokio_tungstenite::tungstenite::http::{HeaderValue, StatusCode};
use tokio_tungstenite::tungstenite::protocol::WebSocketConfig;

use super::connection::{Connection, ConnectionEnd};
use super::table::ListenerHandle;
use super::{ClientCertificates, StreamsShared, origin};
use crate::QuotaStream;

/// Opens a listener with `SO_REUSEPORT`, so that another node on the same host can take over the
/// address of a paused process.
pub(super) fn open(addr: SocketAddr) -> io::Result<TcpListener> {
    let socket = Socket::new(Domain::for_address(addr), Type::STREAM, Some(Protocol::TCP))?;
    socket.set_nonblocking(true)?;
    socket.set_reuse_address(true)?;
    socket.set_reuse_port(true)?;
    if addr.is_ipv6() {
        socket.set_only_v6(true)?;
    }
    socket.bind(&addr.into())?;
    socket.listen(BACKLOG)?;
    TcpListener::from_std(socket.into())
}

/// Accepts connections until the listener is closed or suspended.
pub(super) async fn run(
    inner: Arc<StreamsShared>,
    transport: Transport,
    local: SocketAddr,
    listener: TcpListener,
    handle: ListenerHandle,
) {
    let quota = match matches!(transport, Transport::Ws | Transport::Wss) {
        true => inner.quota.without_known_addresses(),
        false => inner.quota.clone(),
    };
    let start = |(socket, peer)| start(&inner, &handle, Flow::new(transport, local, peer), socket);
    loop {
        tokio::select! {
            biased;
            () = handle.accepting.cancelled() => break,
            accepted = quota.accept(&listener) => start(accepted),
        }
    }
    // Over plain TCP, a peer in the backlog may already have sent a request, and it will not
    // retransmit it.
    if transport == Transport::Tcp {
        quota.accept_backlog(listener).into_iter().for_each(start);
    }
}

fn start(
    inner: &Arc<StreamsShared>,
    listener: &ListenerHandle,
    flow: Flow,
    socket: QuotaStream<TcpStream>,
) {
    let (handle, mut queue) = inner.admit(flow, Arc::clone(socket.permit()), listener, true);
    tune(socket.socket());
    let inner = Arc::clone(inner);
    let tasks = inner.tasks.clone();
    tasks.spawn(async move {
        let id = handle.id;
        let connection = inner.connection(flow, handle);
        let end = Box::pin(serve(&inner, &connection, socket, &mut queue)).await;
        inner.ended(flow, id, end, &mut queue);
    });
}

async fn serve(
    inner: &StreamsShared,
    connection: &Connection,
    socket: QuotaStream<TcpStream>,
    queue: &mut tokio::sync::mpsc::Receiver<bytes::Bytes>,
) -> ConnectionEnd {
    let limit = inner.options.handshake_timeout;
    match connection.flow.transport {
        Transport::Udp | Transport::Tcp => connection.run_bytes(socket, queue).await,
        Transport::Tls => match timeout(limit, encrypted(inner, connection, socket)).await {
            Ok(Some(stream)) => connection.run_bytes(stream, queue).await,
            Ok(None) | Err(_) => ConnectionEnd::Handshake,
        },
        Transport::Ws => match timeout(limit, web_socket(inner, connection.flow, socket)).await {
            Ok(Some(stream)) => connection.run_web_socket(stream, queue).await,
            Ok(None) | Err(_) => ConnectionEnd::Handshake,
        },
        Transport::Wss => {
            let handshakes = async {
                web_socket(inner, connection.flow, encrypted(inner, connection, socket).await?)
                    .await
            };
            match timeout(limit, handshakes).await {
                Ok(Some(stream)) => connection.run_web_socket(stream, queue).await,
                Ok(None) | Err(_) => ConnectionEnd::Handshake,
            }
        }
    }
}

async fn encrypted(
    inner: &StreamsShared,
    connection: &Connection,
    socket: QuotaStream<TcpStream>,
) -> Option<TlsStream<QuotaStream<TcpStream>>> {
    let tls = inner.tls.current()?;
    let stream = TlsAcceptor::from(Arc::clone(&tls.server)).accept(socket).await.ok()?;
    let is_trusted = inner.certify(connection, stream.get_ref().1.peer_certificates());
    (is_trusted || tls.clients != ClientCertificates::Required).then_some(stream)
}

/// Performs the WebSocket handshake. The client must offer the `sip` subprotocol (RFC 7118 section
/// 4), and its origin must be allowed (RFC 6455 section 10.2).
async fn web_socket<S>(inner: &StreamsShared, flow: Flow, stream: S) -> Option<WebSocketStream<S>>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let config = WebSocketConfig::default()
        .read_buffer_size(WS_BUFFER_BYTES)
        .write_buffer_size(0)
        .max_write_buffer_size(WS_MAX_WRITE_BYTES)
        .max_message_size(Some(holdline_sip::message::limits::MAX_MESSAGE_BYTES))
        .max_frame_size(Some(holdline_sip::message::limits::MAX_MESSAGE_BYTES));
    #[allow(clippy::result_large_err, reason = "the library defines the callback's signature")]
    let check = |request: &Request, mut response: Response| {
        let headers = request.headers();
        let is_allowed = |page: &str| match &inner.options.web_origins {
            Some(allowed) => origin::is_listed(page, allowed),
            None => inner
                .peers()
                .is_some_and(|peers| origin::is_in_domain(page, |domain| peers.has_domain(domain))),
        };
        if !origin::may_connect(headers.get_all(ORIGIN).iter(), is_allowed, flow.peer.ip()) {
            holdline_metrics::connections_rejected_total("sip", "origin").increment(1);
            let text = "this origin is not allowed; see sip.connections.web_origins\n";
            return Err(rejection(StatusCode::FORBIDDEN, text));
        }
        let offered = headers.get_all(PROTOCOL).iter().filter_map(|value| value.to_str().ok());
        let mut offered = offered.flat_map(|value| value.split(','));
        if !offered.any(|name| name.trim().eq_ignore_ascii_case("sip")) {
            return Err(rejection(
                StatusCode::BAD_REQUEST,
                "the WebSocket subprotocol sip is required\n",
            ));
        }
        response.headers_mut().insert(PROTOCOL, HeaderValue::from_static("sip"));
        Ok(response)
    };
    tokio_tungstenite::accept_hdr_async_with_config(stream, check, Some(config)).await.ok()
}

fn rejection(status: StatusCode, text: &str) -> ErrorResponse {
    let mut rejection = ErrorResponse::new(Some(text.to_owned()));
    *rejection.status_mut() = status;
    rejection
}

/// Disables Nagle's algorithm, enables TCP keepalive to detect dead peers before the idle timeout,
/// and lets the connection close after its address was released.
pub(super) fn tune(socket: &TcpStream) {
    // These two options cannot fail on a live socket. On a dead one, the first read reports the error.
    let _without = socket.set_nodelay(true);
    let probe = TcpKeepalive::new().with_time(PROBE_AFTER).with_interval(PROBE_EVERY);
    let _without = SockRef::from(socket).set_tcp_keepalive(&probe);
    // Linux otherwise sends no FIN once the virtual IP has left the interface. See IP_TRANSPARENT in
    // ip(7). It needs a capability that the `netlink` method needs too, and may fail with the others.
    let _without = SockRef::from(socket).set_ip_transparent_v4(true);
}

const PROTOCOL: &str = "sec-websocket-protocol";
const ORIGIN: &str = "origin";

/// The listen backlog.
const BACKLOG: i32 = 1_024;

const PROBE_AFTER: Duration = Duration::from_secs(60);
const PROBE_EVERY: Duration = Duration::from_secs(15);

/// The library's default is 128 KiB per connection.
const WS_BUFFER_BYTES: usize = 4_096;
const WS_MAX_WRITE_BYTES: usize = 256 << 10;
