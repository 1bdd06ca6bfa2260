//! The admin API's HTTP/1.1 server, with a connection limit, a header timeout and graceful
//! shutdown.
//!
//! One port serves both HTTPS and plain HTTP, distinguished by the first byte. [`super::auth`]
//! rejects plain HTTP from other hosts, except for probes.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, BodyDataStream, Bytes, HttpBody as _};
use axum::{Error, Router};
use futures::stream::{self, Fuse, Stream, StreamExt as _};
use holdline_model::Millis;
use holdline_transport::{CertificateInfo, ConnectionQuota, QuotaOptions, QuotaStream, Tls};
use hyper::Request;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::{Service, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use parking_lot::Mutex;
use sha2::{Digest as _, Sha256};
use tokio::io::{AsyncBufReadExt as _, AsyncRead, AsyncWrite, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;
use tokio_util::either::Either;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::connection::{ChannelSecurity, ConnectionOwner, RequestSource, Revocations};
use super::{AdminLimits, AdminOptions, router};

/// A running admin server.
#[derive(Debug)]
pub struct AdminServer {
    address: SocketAddr,
}

/// Why the admin server could not start.
#[derive(Debug, thiserror::Error)]
pub enum AdminServerError {
    /// The address is in use, or does not belong to this host.
    #[error("{section}.listen: cannot listen on {address}: {source}; {}", next_step(.source))]
    Listen {
        /// The listener's section in the node file.
        section: &'static str,
        address: SocketAddr,
        source: std::io::Error,
    },
}

impl AdminServer {
    /// Starts serving, with `tls` as the certificate for HTTPS, until `stop` is cancelled. Requests in
    /// progress then get up to [`AdminLimits::request_timeout`] to finish.
    ///
    /// # Errors
    /// Fails if the address cannot be bound.
    pub async fn start(
        listen: SocketAddr,
        tls: Tls,
        options: AdminOptions,
        tasks: &TaskTracker,
        stop: CancellationToken,
    ) -> Result<Self, AdminServerError> {
        Self::start_with(listen, tls, &options, router(options.clone()), tasks, stop).await
    }

    /// Like [`AdminServer::start`], but serves another router, such as the one with the console.
    ///
    /// # Errors
    /// Fails if the address cannot be bound.
    pub async fn start_with(
        listen: SocketAddr,
        tls: Tls,
        options: &AdminOptions,
        router: Router,
        tasks: &TaskTracker,
        stop: CancellationToken,
    ) -> Result<Self, AdminServerError> {
        let section = options.audience.section();
        let failed = |source| AdminServerError::Listen { section, address: listen, source };
        let listener = TcpListener::bind(listen).await.map_err(failed)?;
        let address = listener.local_addr().map_err(failed)?;
        let revocations = Revocations::new(&options.control);
        let port = Port { section, tls, router, limits: options.limits, revocations, stop };
        tasks.spawn(accept(listener, Arc::new(port), tasks.clone()));
        tracing::info!(event = "admin.listening", %address, section, "admin API listening");
        Ok(Self { address })
    }

    /// Returns the bound address.
    #[must_use]
    pub const fn address(&self) -> SocketAddr {
        self.address
    }
}

/// What all connections of a listener share.
struct Port {
    section: &'static str,
    tls: Tls,
    router: Router,
    limits: AdminLimits,
    revocations: Revocations,
    stop: CancellationToken,
}

async fn accept(listener: TcpListener, port: Arc<Port>, tasks: TaskTracker) {
    let limits = port.limits;
    let quota = QuotaOptions {
        name: port.section,
        total: limits.connections,
        per_source: limits.connections,
        unauthenticated_timeout: limits.head_timeout,
    };
    let quota = ConnectionQuota::new(quota, Vec::new());
    loop {
        let (stream, peer) = tokio::select! {
            accepted = quota.accept(&listener) => accepted,
            () = port.stop.cancelled() => return,
        };
        let permit = Arc::clone(stream.permit());
        let served = Box::pin(serve(stream, RequestSource(peer.ip()), Arc::clone(&port)));
        // An evicted connection must also end while it is blocked in a write.
        tasks.spawn(async move {
            tokio::select! {
                biased;
                () = permit.revoked() => {}
                () = served => {}
            }
        });
    }
}

async fn serve(stream: QuotaStream<TcpStream>, peer: RequestSource, port: Arc<Port>) {
    let Port { tls, revocations, stop, .. } = &*port;
    let limits = port.limits;
    let router = TowerToHyperService::new(port.router.clone());
    let owner = Arc::new(ConnectionOwner::new(Arc::clone(stream.permit())));
    // No timeout is needed here: an unauthenticated connection expires, and that ends a slow
    // handshake too.
    let (stream, channel) = match stop.run_until_cancelled(secure(stream, peer.0, tls)).await {
        Some(Ok(secured)) => secured,
        Some(Err(error)) => {
            return tracing::debug!(%error, "TLS handshake with an admin client failed");
        }
        None => return,
    };
    let shared = Arc::clone(&owner);
    let service = service_fn(move |mut request: Request<Incoming>| {
        request.extensions_mut().insert(peer);
        request.extensions_mut().insert(channel);
        request.extensions_mut().insert(Arc::clone(&shared));
        let (request, unread) = UnreadBody::share(request);
        let response = router.call(request);
        async move {
            let response = response.await;
            // The response is sent whether or not the body ends in time.
            let _outcome = tokio::time::timeout(limits.head_timeout, unread.drain()).await;
            response
        }
    });
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(limits.head_timeout)
        .max_buf_size(HEAD_BYTES)
        .serve_connection(TokioIo::new(stream), service);
    tokio::pin!(connection);
    let grace = tokio::select! {
        ended = &mut connection => return log_end(ended),
        () = stop.cancelled() => limits.request_timeout,
        () = revocations.wait(&owner, channel) => REVOCATION_GRACE,
    };
    connection.as_mut().graceful_shutdown();
    if let Ok(ended) = tokio::time::timeout(grace, connection).await {
        log_end(ended);
    }
}

fn log_end(ended: hyper::Result<()>) {
    if let Err(error) = ended {
        tracing::debug!(%error, "admin connection closed with an error");
    }
}

/// The part of a request's body that its handler has not read.
///
/// Closing a socket with unread data resets the connection, and a client that is still sending then
/// never sees the response (RFC 9112, section 9.6).
struct UnreadBody(Option<Arc<Mutex<Fuse<BodyDataStream>>>>);

impl UnreadBody {
    fn share(request: Request<Incoming>) -> (Request<Body>, Self) {
        if request.body().is_end_stream() {
            return (request.map(Body::new), Self(None));
        }
        let (head, body) = request.into_parts();
        let body = Arc::new(Mutex::new(Body::new(body).into_data_stream().fuse()));
        let shared = Body::from_stream(Self::chunks(Arc::clone(&body)));
        (Request::from_parts(head, shared), Self(Some(body)))
    }

    fn chunks(body: Arc<Mutex<Fuse<BodyDataStream>>>) -> impl Stream<Item = Result<Bytes, Error>> {
        stream::poll_fn(move |context| body.lock().poll_next_unpin(context))
    }

    /// Reads and discards up to [`MAX_DRAINED_BYTES`].
    async fn drain(self) {
        let Some(mut chunks) = self.0.map(Self::chunks) else { return };
        let mut drained = 0;
        while drained < MAX_DRAINED_BYTES
            && let Ok(Some(Ok(chunk))) = tokio::time::timeout(DRAIN_IDLE, chunks.next()).await
        {
            drained += chunk.len();
        }
    }
}

/// Performs the TLS handshake if the client starts one.
async fn secure(
    stream: QuotaStream<TcpStream>,
    peer: IpAddr,
    tls: &Tls,
) -> io::Result<(impl AsyncRead + AsyncWrite + Unpin + use<>, ChannelSecurity)> {
    let local = stream.socket().local_addr()?.ip();
    stream.socket().set_nodelay(true)?;
    socket2::SockRef::from(stream.socket()).set_tcp_user_timeout(Some(STALL_TIMEOUT))?;
    let mut stream = BufReader::new(stream);
    if stream.fill_buf().await?.first() != Some(&TLS_HANDSHAKE) {
        return Ok((Either::Left(stream), ChannelSecurity::of_plaintext(peer, local)));
    }
    let config = tls.server().ok_or(io::ErrorKind::Unsupported)?;
    let stream = TlsAcceptor::from(config).accept(stream).await.inspect_err(|_| {
        holdline_metrics::admin_requests_rejected_total("handshake").increment(1);
    })?;
    let certified = stream.get_ref().1.peer_certificates().and_then(|chain| {
        let own = chain.first()?;
        let not_after = Millis::from(CertificateInfo::read(own)?.not_after);
        Some(ChannelSecurity::CertifiedNode { fingerprint: Sha256::digest(own).into(), not_after })
    });
    Ok((Either::Right(Box::new(stream)), certified.unwrap_or(ChannelSecurity::Private)))
}

fn next_step(error: &std::io::Error) -> &'static str {
    match error.kind() {
        std::io::ErrorKind::AddrInUse => {
            "another process is listening there (see ss -ltnp): stop it, or use another port"
        }
        std::io::ErrorKind::AddrNotAvailable => "use one of this host's addresses (see ip addr)",
        std::io::ErrorKind::PermissionDenied => "use a port above 1023",
        _ => "use another address",
    }
}

/// The maximum size of the request line and headers.
const HEAD_BYTES: usize = 32 << 10;

/// How much of an unread body is discarded. With a larger one, the connection is closed.
const MAX_DRAINED_BYTES: usize = 16 << 20;

/// How long a response waits for the next part of a body that is being discarded.
const DRAIN_IDLE: Duration = Duration::from_secs(2);

/// The kernel closes a connection whose client has accepted no data for this long.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// How long a response may continue after its token is revoked. It lets a client that revokes or
/// rotates its own token receive the response.
const REVOCATION_GRACE: Duration = Duration::from_secs(1);

/// The first byte of a TLS handshake (RFC 8446, section 5.1). No HTTP request starts with it.
const TLS_HANDSHAKE: u8 = 22;
