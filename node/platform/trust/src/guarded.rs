//! An authenticated connection that closes when its peer is removed from the cluster or an old
//! cluster key is dropped.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use holdline_model::{CertifiedNode, NodeId};
use rustls::AlertDescription;
use rustls::Error::AlertReceived;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tonic::transport::server::Connected;

use super::Revocations;

/// A connection to or from another node.
#[derive(Debug)]
pub struct GuardedConnection<S> {
    stream: S,
    /// The node that the peer's certificate names.
    peer: NodeId,
    revocations: Revocations,
    /// The value of [`Revocations::generation`] before the connection was opened.
    generation: u64,
    /// Whether the peer has opened it with [`crate::NodeTls::connect_bulk`].
    pub is_bulk: bool,
}

impl<S> GuardedConnection<S> {
    pub(crate) const fn new(
        stream: S,
        peer: NodeId,
        revocations: Revocations,
        generation: u64,
    ) -> Self {
        Self { stream, peer, revocations, generation, is_bulk: false }
    }

    fn check(&self) -> io::Result<()> {
        let why = if self.revocations.is_removed(self.peer) {
            format!("node {} was removed from the cluster", self.peer)
        } else if self.revocations.generation() != self.generation {
            "the cluster key was rotated".to_owned()
        } else {
            return Ok(());
        };
        Err(io::Error::new(io::ErrorKind::ConnectionAborted, why))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for GuardedConnection<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.check()?;
        let read = Pin::new(&mut self.stream).poll_read(context, buffer);
        if let Poll::Ready(Err(error)) = &read
            && is_tls_error(error, &AlertReceived(AlertDescription::CertificateRevoked))
        {
            self.revocations.set_revoked_by(self.peer);
        }
        read
    }
}

/// Returns whether `error` wraps the TLS error `expected`.
pub(crate) fn is_tls_error(error: &io::Error, expected: &rustls::Error) -> bool {
    error.get_ref().and_then(|inner| inner.downcast_ref()) == Some(expected)
}

impl<S: AsyncWrite + Unpin> AsyncWrite for GuardedConnection<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.check()?;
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
        self.check()?;
        Pin::new(&mut self.stream).poll_write_vectored(context, buffers)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
}

impl<S> Connected for GuardedConnection<S> {
    /// tonic adds this to the extensions of each request, where `holdline_rpc::certified` reads it.
    type ConnectInfo = CertifiedNode;

    fn connect_info(&self) -> CertifiedNode {
        CertifiedNode(self.peer)
    }
}
