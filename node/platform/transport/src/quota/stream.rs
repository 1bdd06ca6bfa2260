//! A stream whose reads fail once its connection permit is revoked.

use std::fmt;
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

use super::ConnectionPermit;

/// A stream that holds a [`ConnectionPermit`]. Reads fail once the permit is revoked.
pub struct QuotaStream<S> {
    stream: S,
    permit: Arc<ConnectionPermit>,
    watch: PermitWatch,
}

/// The revocation state of the permit.
enum PermitWatch {
    /// The future completes when the permit is revoked.
    Open(Pin<Box<dyn Future<Output = ()> + Send>>),
    Revoked,
    /// The permit can no longer be revoked.
    Trusted,
}

impl<S> QuotaStream<S> {
    pub(super) fn new(stream: S, permit: Arc<ConnectionPermit>) -> Self {
        let held = Arc::clone(&permit);
        let watch = match permit.is_trusted() {
            true => PermitWatch::Trusted,
            false => PermitWatch::Open(Box::pin(async move { held.revoked().await })),
        };
        Self { stream, permit, watch }
    }

    /// Returns the connection's permit.
    #[must_use]
    pub const fn permit(&self) -> &Arc<ConnectionPermit> {
        &self.permit
    }

    fn check(&mut self, context: &mut Context<'_>) -> io::Result<()> {
        if let PermitWatch::Open(revoked) = &mut self.watch {
            if self.permit.is_trusted() {
                self.watch = PermitWatch::Trusted;
            } else if revoked.as_mut().poll(context).is_ready() {
                self.watch = PermitWatch::Revoked;
            }
        }
        match self.watch {
            PermitWatch::Open(_) | PermitWatch::Trusted => Ok(()),
            PermitWatch::Revoked => Err(io::Error::new(
                io::ErrorKind::TimedOut,
                "unauthenticated connection timed out or was evicted",
            )),
        }
    }
}

impl QuotaStream<TcpStream> {
    /// Returns the underlying socket.
    #[must_use]
    pub const fn socket(&self) -> &TcpStream {
        &self.stream
    }

    /// Returns the remote address, if the connection is still open.
    #[must_use]
    pub fn peer_addr(&self) -> Option<SocketAddr> {
        self.stream.peer_addr().ok()
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for QuotaStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.check(context)?;
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for QuotaStream<S> {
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

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffers: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, buffers)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
}

impl<S> fmt::Debug for QuotaStream<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("QuotaStream").field("permit", &self.permit).finish_non_exhaustive()
    }
}
