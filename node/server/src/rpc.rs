//! The RPC server for other nodes. Raft and message forwarding share one port.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::Stream;
use futures::stream::{BoxStream, StreamExt, unfold};
use holdline_transport::{ConnectionPermit, ConnectionQuota, QuotaOptions, QuotaStream};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tonic::service::Routes;
use tonic::transport::Server;
use tonic::transport::server::Connected;
use tracing::error;

use crate::NodeError;

/// An incoming connection that is not yet authenticated.
#[derive(Debug)]
pub struct NodeConnection(QuotaStream<TcpStream>);

impl NodeConnection {
    pub(crate) fn peer_addr(&self) -> Option<SocketAddr> {
        self.0.peer_addr()
    }

    pub(crate) fn permit(&self) -> Arc<ConnectionPermit> {
        Arc::clone(self.0.permit())
    }
}

/// Binds the port. Connections are not served until [`serve`] is called.
pub(crate) async fn listen(
    address: SocketAddr,
) -> Result<BoxStream<'static, io::Result<NodeConnection>>, NodeError> {
    let listener = TcpListener::bind(address).await;
    let listener = listener.map_err(|source| NodeError::Rpc { address, source })?;
    let quota = ConnectionQuota::new(QUOTA, Vec::new());
    let callers = unfold((listener, quota), |(listener, quota)| async move {
        let (socket, _) = quota.accept(&listener).await;
        // If the socket is dead, the first read reports it.
        let _without = socket.socket().set_nodelay(true);
        Some((Ok(NodeConnection(socket)), (listener, quota)))
    });
    Ok(callers.boxed())
}

/// Serves RPCs on `incoming` until `stop` is cancelled.
pub(crate) fn serve<C>(
    incoming: impl Stream<Item = io::Result<C>> + Send + 'static,
    routes: Routes,
    tasks: &TaskTracker,
    threads: &Handle,
    stop: CancellationToken,
) where
    C: AsyncRead + AsyncWrite + Connected + Send + Unpin + 'static,
{
    let server = Server::builder()
        .http2_keepalive_interval(Some(KEEPALIVE))
        .http2_keepalive_timeout(Some(KEEPALIVE * 2))
        .add_routes(routes)
        .serve_with_incoming_shutdown(incoming, stop.clone().cancelled_owned());
    let serve = async move {
        let ended = tokio::select! {
            biased;
            ended = server => ended,
            () = async { stop.cancelled().await; tokio::time::sleep(SHUTDOWN_GRACE).await } => Ok(()),
        };
        if let Err(error) = ended {
            error!(event = "rpc.server_failed", %error, "the cluster RPC server stopped");
        }
    };
    tasks.spawn_on(serve, threads);
}

impl Connected for NodeConnection {
    type ConnectInfo = ();

    fn connect_info(&self) {}
}

impl AsyncRead for NodeConnection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(context, buffer)
    }
}

impl AsyncWrite for NodeConnection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(context)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffers: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write_vectored(context, buffers)
    }

    fn is_write_vectored(&self) -> bool {
        self.0.is_write_vectored()
    }
}

/// A node opens about ten connections to each other node.
pub(crate) const QUOTA: QuotaOptions = QuotaOptions {
    name: "cluster",
    total: 512,
    per_source: 256,
    // Enough for the handshake and the first RPC.
    unauthenticated_timeout: Duration::from_secs(5),
};

/// How long a stopping node keeps serving. A limit is needed because streams from other nodes never
/// end on their own.
const SHUTDOWN_GRACE: Duration = Duration::from_millis(500);

/// The HTTP/2 ping interval. A peer that does not respond for twice as long, which is more than an
/// ordinary stall, is disconnected and reconnects.
const KEEPALIVE: Duration = Duration::from_secs(1);
