//! The HTTP/1.1 server of the admin API: bounded connections, bounded time for a request's head,
//! tasks under the node's tracker, a graceful end.
//!
//! One port speaks HTTPS and plain HTTP, told apart by the first byte. [`super::auth`] refuses plain requests
//! of other hosts, probes aside.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use axum::Router;
use holdline_model::Millis;
use holdline_transport::{CertificateInfo, ConnectionQuota, QuotaOptions, QuotaStream, Tls};
use hyper::Request;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::{Service, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use sha2::{Digest as _, Sha256};
use tokio::io::{AsyncBufReadExt as _, AsyncRead, AsyncWrite, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;
use tokio_util::either::Either;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::auth::ChannelSecurity;
use super::metered::RequestSource;
use super::{AdminLimits, AdminOptions, router};

/// The admin API, listening.
#[derive(Debug)]
pub struct AdminServer {
    address: SocketAddr,
}

/// The admin API cannot listen.
#[derive(Debug, thiserror::Error)]
pub enum AdminServerError {
    /// The address is in use, or not this host's.
    #[error("admin.listen: cannot listen on {address}: {source}; {}", next_step(.source))]
    Listen {
        /// Where.
        address: SocketAddr,
        /// What the operating system says.
        source: std::io::Error,
    },
}

impl AdminServer {
    /// Starts to listen and to answer. Ends when `stop` is cancelled: requests being answered are
    /// answered, for at most [`AdminLimits::request_timeout`].
    ///
    /// # Errors
    /// The address cannot be listened on.
    pub async fn start(
        listen: SocketAddr,
        options: AdminOptions,
        tasks: &TaskTracker,
        stop: CancellationToken,
    ) -> Result<Self, AdminServerError> {
        Self::start_with(listen, options, |api| api, tasks, stop).await
    }

    /// The same, but serves what `around` makes of the API.
    ///
    /// # Errors
    /// The address cannot be listened on.
    pub async fn start_with(
        listen: SocketAddr,
        options: AdminOptions,
        around: impl FnOnce(Router) -> Router,
        tasks: &TaskTracker,
        stop: CancellationToken,
    ) -> Result<Self, AdminServerError> {
        let failed = |source| AdminServerError::Listen { address: listen, source };
        let listener = TcpListener::bind(listen).await.map_err(failed)?;
        let address = listener.local_addr().map_err(failed)?;
        let (limits, tls) = (options.limits, options.tls.clone());
        let router = around(router(options));
        tasks.spawn(accept(listener, router, tls, limits, tasks.clone(), stop));
        tracing::info!(event = "admin.listening", %address, "the admin API listens");
        Ok(Self { address })
    }

    /// Where it listens.
    #[must_use]
    pub const fn address(&self) -> SocketAddr {
        self.address
    }
}

async fn accept(
    listener: TcpListener,
    router: Router,
    tls: Tls,
    limits: AdminLimits,
    tasks: TaskTracker,
    stop: CancellationToken,
) {
    let quota = QuotaOptions {
        name: "admin",
        total: limits.connections,
        per_source: limits.connections,
        unauthenticated_timeout: limits.head_timeout,
    };
    let quota = ConnectionQuota::new(quota, Vec::new());
    loop {
        let (stream, peer) = tokio::select! {
            accepted = quota.accept(&listener) => accepted,
            () = stop.cancelled() => return,
        };
        let (router, stop) = (router.clone(), stop.clone());
        tasks.spawn(serve(stream, RequestSource(peer.ip()), router, tls.clone(), limits, stop));
    }
}

async fn serve(
    stream: QuotaStream<TcpStream>,
    peer: RequestSource,
    router: Router,
    tls: Tls,
    limits: AdminLimits,
    stop: CancellationToken,
) {
    let router = TowerToHyperService::new(router);
    let permit = Arc::clone(stream.permit());
    // A place that is not kept ends by itself, and so does a handshake that takes too long.
    let (stream, channel) = match stop.run_until_cancelled(secure(stream, peer.0, &tls)).await {
        Some(Ok(secured)) => secured,
        Some(Err(error)) => return tracing::debug!(%error, "a handshake with the admin API failed"),
        None => return,
    };
    let service = service_fn(move |mut request: Request<Incoming>| {
        request.extensions_mut().insert(peer);
        request.extensions_mut().insert(channel);
        request.extensions_mut().insert(Arc::clone(&permit));
        router.call(request)
    });
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(limits.head_timeout)
        .max_buf_size(HEAD_BYTES)
        .serve_connection(TokioIo::new(stream), service);
    tokio::pin!(connection);
    let ended = tokio::select! {
        ended = &mut connection => ended,
        () = stop.cancelled() => {
            connection.as_mut().graceful_shutdown();
            match tokio::time::timeout(limits.request_timeout, connection).await {
                Ok(ended) => ended,
                Err(_) => return,
            }
        }
    };
    if let Err(error) = ended {
        tracing::debug!(%error, "a connection to the admin API ended early");
    }
}

/// Makes the handshake, if the client begins one.
async fn secure(
    stream: QuotaStream<TcpStream>,
    peer: IpAddr,
    tls: &Tls,
) -> io::Result<(impl AsyncRead + AsyncWrite + Unpin + use<>, ChannelSecurity)> {
    let local = stream.socket().local_addr()?.ip();
    stream.socket().set_nodelay(true)?;
    let mut stream = BufReader::new(stream);
    if stream.fill_buf().await?.first() != Some(&TLS_HANDSHAKE) {
        return Ok((Either::Left(stream), in_clear(peer, local)));
    }
    let config = tls.server().ok_or(io::ErrorKind::Unsupported)?;
    let stream = TlsAcceptor::from(config).accept(stream).await.inspect_err(|_| {
        holdline_metrics::admin_requests_rejected_total("handshake").increment(1);
    })?;
    let certified = stream.get_ref().1.peer_certificates().and_then(|chain| {
        let own = chain.first()?;
        let not_after = Millis::from(CertificateInfo::read(own)?.not_after);
        Some(ChannelSecurity::Certified { fingerprint: Sha256::digest(own).into(), not_after })
    });
    Ok((Either::Right(Box::new(stream)), certified.unwrap_or(ChannelSecurity::Private)))
}

/// What a host sends to an address of its own goes over loopback, too.
pub(crate) fn in_clear(peer: IpAddr, local: IpAddr) -> ChannelSecurity {
    match peer.to_canonical().is_loopback() || peer.to_canonical() == local.to_canonical() {
        true => ChannelSecurity::Private,
        false => ChannelSecurity::Exposed,
    }
}

fn next_step(error: &std::io::Error) -> &'static str {
    match error.kind() {
        std::io::ErrorKind::AddrInUse => {
            "another process listens there (see: ss -ltnp): end it, or give another port"
        }
        std::io::ErrorKind::AddrNotAvailable => "give an address that this host has (see: ip addr)",
        std::io::ErrorKind::PermissionDenied => "give a port above 1023",
        _ => "give another address",
    }
}

/// A request's head, in bytes.
const HEAD_BYTES: usize = 32 << 10;

/// The first byte of TLS (RFC 8446, section 5.1), and of no HTTP request.
const TLS_HANDSHAKE: u8 = 22;
