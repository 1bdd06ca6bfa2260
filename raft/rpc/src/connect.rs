//! The connector for gRPC channels. A node supplies one that uses TLS; the simulation supplies its
//! own.

use std::net::SocketAddr;
use std::sync::Arc;
use std::{fmt, io};

use futures::future::BoxFuture;
use futures::{FutureExt, TryFutureExt};
use http::Uri;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tonic::transport::{Channel, Endpoint};

/// The error text of a [`Connect`] failure when the peer has a different cluster key.
pub const OTHER_KEY: &str = "the cluster key does not match";

/// Opens connections to other nodes.
#[derive(Clone)]
pub struct Connect(Arc<dyn Fn(SocketAddr) -> Dialling + Send + Sync>);

type Dialling = BoxFuture<'static, io::Result<Box<dyn ByteStream>>>;

/// A bidirectional byte stream.
trait ByteStream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> ByteStream for S {}

impl Connect {
    /// Returns a connector that opens connections with `dial`.
    pub fn new<F, S>(dial: impl Fn(SocketAddr) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = io::Result<S>> + Send + 'static,
        S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    {
        let erased = |stream: S| -> Box<dyn ByteStream> { Box::new(stream) };
        Self(Arc::new(move |address| dial(address).map_ok(erased).boxed()))
    }

    /// Returns a channel that connects on first use. The endpoint must name an IP address and a
    /// port.
    #[must_use]
    pub fn channel(&self, endpoint: Endpoint) -> Channel {
        let connect = self.clone();
        endpoint.connect_with_connector_lazy(tower::service_fn(move |uri: Uri| {
            let address = uri.authority().and_then(|it| it.as_str().parse().ok());
            let dialling = address.map(|address| (connect.0)(address));
            async move {
                let dialling = dialling.ok_or_else(|| {
                    io::Error::other("the endpoint is not an IP address and port")
                })?;
                dialling.await.map(TokioIo::new)
            }
        }))
    }
}

impl Default for Connect {
    /// Returns a plaintext TCP connector, for tests and benchmarks.
    fn default() -> Self {
        Self::new(|address| async move {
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
