//! The connector for gRPC channels. A node supplies one that uses TLS; the simulation supplies its
//! own.

use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use std::{fmt, io};

use futures::future::{BoxFuture, Fuse, select_ok};
use futures::{FutureExt, TryFutureExt};
use holdline_types::NodeAddress;
use http::Uri;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tonic::transport::{Channel, Endpoint};

use crate::NodeNames;

/// The error text of a [`Connect`] failure when the peer has a different cluster key.
pub const OTHER_KEY: &str = "the cluster key does not match";

/// Opens connections to other nodes.
#[derive(Clone)]
pub struct Connect {
    dial: Arc<Dial>,
    names: NodeNames,
    user_timeout: Option<Duration>,
}

type Dial = dyn Fn(SocketAddr, Option<Duration>) -> Dialling + Send + Sync;
type Dialling = BoxFuture<'static, io::Result<Box<dyn ByteStream>>>;

/// A bidirectional byte stream.
trait ByteStream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> ByteStream for S {}

impl Connect {
    /// Returns a connector that opens connections with `dial`. Its second argument is the timeout of
    /// [`Self::with_user_timeout`].
    pub fn new<F, S>(
        dial: impl Fn(SocketAddr, Option<Duration>) -> F + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output = io::Result<S>> + Send + 'static,
        S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    {
        let erased = |stream: S| -> Box<dyn ByteStream> { Box::new(stream) };
        let dial = move |address: SocketAddr, timeout: Option<Duration>| -> Dialling {
            dial(address, timeout).map_ok(erased).boxed()
        };
        Self { dial: Arc::new(dial), names: NodeNames::default(), user_timeout: None }
    }

    /// Makes a connection fail once it has retransmitted for this long (`TCP_USER_TIMEOUT`).
    #[must_use]
    pub fn with_user_timeout(self, user_timeout: Option<Duration>) -> Self {
        Self { user_timeout, ..self }
    }

    /// Replaces the system's resolver.
    #[must_use]
    pub fn with_names(self, names: NodeNames) -> Self {
        Self { names, ..self }
    }

    #[must_use]
    pub const fn names(&self) -> &NodeNames {
        &self.names
    }

    /// Returns the endpoint on which to set the options for [`Self::channel`]. Its URI is not used
    /// for connecting.
    pub fn endpoint() -> Endpoint {
        Endpoint::from_static("http://member.holdline")
    }

    /// Returns a channel to `address` that connects on first use.
    #[must_use]
    pub fn channel(&self, address: &NodeAddress, endpoint: &Endpoint) -> Channel {
        let connect = self.clone();
        let address = address.clone();
        endpoint.connect_with_connector_lazy(tower::service_fn(move |_: Uri| {
            connect.clone().open(address.clone()).map_ok(TokioIo::new).boxed()
        }))
    }

    /// Connects to the address, or to whichever address of the name responds first.
    async fn open(self, address: NodeAddress) -> io::Result<Box<dyn ByteStream>> {
        let host = match &address {
            NodeAddress::Ip(address) => return (self.dial)(*address, self.user_timeout).await,
            NodeAddress::Name { host, .. } => host.clone(),
        };
        let mut attempts = Vec::new();
        for to in self.names.resolve(&address).await? {
            let dialling = (self.dial)(to, self.user_timeout);
            attempts.push(dialling.map_ok(move |stream| (to.ip(), stream)).boxed());
        }
        let ((ip, stream), _) = select_ok(attempts).await?;
        Ok(Box::new(NamedStream { stream, moved: self.names.moved(host, ip).boxed().fuse() }))
    }
}

/// A connection that fails once its host name resolves to another address. The old address may now
/// belong to another node, which would keep the connection open and reject every request.
struct NamedStream {
    stream: Box<dyn ByteStream>,
    moved: Fuse<BoxFuture<'static, ()>>,
}

impl AsyncRead for NamedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.moved.poll_unpin(context).is_ready() {
            let why = "the host name now resolves to another address";
            return Poll::Ready(Err(io::Error::new(io::ErrorKind::ConnectionAborted, why)));
        }
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl AsyncWrite for NamedStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

impl Default for Connect {
    /// Returns a plaintext TCP connector, for tests and benchmarks.
    fn default() -> Self {
        Self::new(|address, _user_timeout| async move {
            let stream = TcpStream::connect(address).await?;
            stream.set_nodelay(true).map(|()| stream)
        })
    }
}

impl fmt::Debug for Connect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Connect(…)")
    }
}
