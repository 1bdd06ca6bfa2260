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
use tokio::time::{Instant, timeout};
use tonic::ConnectError;
use tonic::transport::{Channel, Endpoint};
use tower::BoxError;

use crate::NodeNames;

/// The error text of a [`Connect`] failure when the peer has a different cluster key.
pub const OTHER_KEY: &str = "the cluster key does not match";

/// How late a timer may fire on a busy node.
const TIMER_TOLERANCE: Duration = Duration::from_millis(100);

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
        let limit = endpoint.get_connect_timeout().unwrap_or(Duration::MAX);
        let connector = tower::service_fn(move |_: Uri| {
            connect.clone().open_within(limit, address.clone()).map_ok(TokioIo::new).boxed()
        });
        Channel::new(connector, endpoint.clone())
    }

    /// Connects, and allows `limit` for an attempt. As with tonic's own connector, an attempt that
    /// fails gives the request `Unavailable`, and one that times out gives it `Unknown`.
    ///
    /// A channel polls this future only while a request waits. If that request is canceled, the next
    /// one resumes the attempt, possibly hours later. An outcome that is seen more than
    /// [`TIMER_TOLERANCE`] after the limit says nothing about the peer, so a new attempt is made.
    /// That also happens after a stall of this node, so every request needs its own deadline.
    async fn open_within(
        self,
        limit: Duration,
        address: NodeAddress,
    ) -> Result<Box<dyn ByteStream>, BoxError> {
        loop {
            let began = Instant::now();
            let outcome = timeout(limit, self.clone().open(address.clone())).await;
            if began.elapsed().saturating_sub(limit) <= TIMER_TOLERANCE {
                return Ok(outcome?.map_err(|error| ConnectError(error.into()))?);
            }
        }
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

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use tokio::io::{DuplexStream, duplex};
    use tokio::time::{advance, sleep};
    use tonic::body::Body;
    use tonic::{Code, Status};
    use tower::ServiceExt;

    use super::*;

    const LIMIT: Duration = Duration::from_secs(1);

    /// Returns a channel whose first attempt has `outcome` after `delay`. Later ones fail at once.
    fn channel(delay: Duration, outcome: fn() -> io::Result<DuplexStream>) -> Channel {
        let attempts = AtomicUsize::new(0);
        let connect = Connect::new(move |_, _| {
            let is_first = attempts.fetch_add(1, Ordering::Relaxed) == 0;
            async move {
                if !is_first {
                    return Err(io::Error::other("a new attempt"));
                }
                sleep(delay).await;
                outcome()
            }
        });
        let endpoint = Connect::endpoint().connect_timeout(LIMIT);
        connect.channel(&"192.0.2.1:7420".parse().unwrap(), &endpoint)
    }

    async fn failure(channel: Channel) -> Status {
        let response = channel.oneshot(http::Request::new(Body::empty())).await;
        Status::from_error(response.unwrap_err().into())
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_does_not_inherit_the_attempt_of_one_that_was_canceled_long_ago() {
        let (soon, never) = (LIMIT / 2, LIMIT * 1_000);
        let failed = || Err(io::ErrorKind::UnexpectedEof.into());
        let closed_by_peer = || Ok(duplex(1).0);
        for channel in
            [channel(soon, failed), channel(soon, closed_by_peer), channel(never, failed)]
        {
            timeout(LIMIT / 4, failure(channel.clone())).await.unwrap_err();
            sleep(LIMIT * 2).await;
            let status = failure(channel).await;
            assert_eq!((status.code(), status.message()), (Code::Unavailable, "a new attempt"));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_waiting_request_fails_at_the_connect_timeout() {
        let began = Instant::now();
        let status = failure(channel(LIMIT * 1_000, || Ok(duplex(1).0))).await;
        assert_eq!((status.code(), began.elapsed()), (Code::Unknown, LIMIT));
    }

    #[tokio::test(start_paused = true)]
    async fn a_timer_that_is_slightly_late_still_reports_the_timeout() {
        let request = failure(channel(LIMIT * 1_000, || Ok(duplex(1).0)));
        let late = async {
            sleep(LIMIT / 2).await;
            advance(LIMIT / 2 + Duration::from_millis(50)).await;
        };
        assert_eq!(tokio::join!(request, late).0.code(), Code::Unknown);
    }
}
