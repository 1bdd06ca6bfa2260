//! Accepts connections from other nodes. Every connection must complete a mutual TLS handshake
//! before any request is read from it, unless it selects the join protocol.

use std::future::ready;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::{Stream, StreamExt};
use holdline_transport::ConnectionPermit;
use rustls::CertificateError;
use rustls::server::Acceptor;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::Instant;
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::server::TlsStream;

use super::guarded::{GuardedConnection, is_tls_error};
use super::{BULK_PROTOCOL, JoinEndpoint, NodeTls, PeerRejection};

/// Returns the connections whose peers authenticate as cluster members. Other connections are
/// counted, logged and closed.
pub fn secure<C>(
    incoming: impl Stream<Item = io::Result<C>> + Send + 'static,
    trust: NodeTls,
    inspector: ConnectionInspector<C>,
) -> impl Stream<Item = io::Result<Accepted<C>>> + Send + 'static
where
    C: AsyncRead + AsyncWrite + Send + Unpin + 'static,
{
    let inspector = Arc::new(inspector);
    incoming
        .map(move |connection| {
            let trust = trust.clone();
            let inspector = Arc::clone(&inspector);
            async move {
                let connection = match connection {
                    Ok(connection) => connection,
                    Err(error) => return Some(Err(error)),
                };
                let peer = (inspector.peer_of)(&connection);
                match trust.accept(connection, &inspector).await {
                    Ok(secured) => secured.map(Ok),
                    Err(PeerRejection::Silent) => None,
                    Err(rejection) => {
                        trust.report_rejection(&rejection, peer);
                        None
                    }
                }
            }
        })
        .buffer_unordered(MAX_HANDSHAKES)
        .filter_map(ready)
}

/// An authenticated incoming connection.
pub(crate) type Accepted<C> = GuardedConnection<TlsStream<C>>;

/// Accessors for a connection's properties before the handshake.
#[derive(Debug)]
pub struct ConnectionInspector<C> {
    /// Returns the remote address, for logging.
    pub peer_of: fn(&C) -> Option<SocketAddr>,
    /// Returns the quota permit, which is marked as trusted after authentication.
    pub permit_of: fn(&C) -> Option<Arc<ConnectionPermit>>,
}

impl NodeTls {
    /// Returns `None` for a connection of the join protocol, after serving it.
    async fn accept<C>(
        &self,
        connection: C,
        inspector: &ConnectionInspector<C>,
    ) -> Result<Option<Accepted<C>>, PeerRejection>
    where
        C: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    {
        let failed = |text: &str| PeerRejection::Handshake(text.to_owned());
        let generation = self.revocations.generation();
        let server = self.tls.server().ok_or_else(|| failed("this node has no certificate"))?;
        let began = Instant::now();
        let address = (inspector.peer_of)(&connection);
        let hello = LazyConfigAcceptor::new(Acceptor::default(), connection);
        let handshake = before(began + HANDSHAKE_TIMEOUT, hello).await?;
        if let Some(joins) = &self.joins
            && JoinEndpoint::is_selected_by(&handshake.client_hello())
        {
            before(began + JOIN_TIMEOUT, Box::pin(joins.serve(handshake, address))).await?;
            return Ok(None);
        }
        let is_bulk = (handshake.client_hello().alpn())
            .is_some_and(|mut protocols| protocols.any(|protocol| protocol == BULK_PROTOCOL));
        let stream = before(began + HANDSHAKE_TIMEOUT, handshake.into_stream(server)).await?;
        let presented = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
        let peer = self.authorize(presented.map(AsRef::as_ref))?;
        if let Some(permit) = (inspector.permit_of)(stream.get_ref().0) {
            permit.mark_trusted();
        }
        let mut accepted =
            GuardedConnection::new(stream, peer, self.revocations.clone(), generation);
        accepted.is_bulk = is_bulk;
        Ok(Some(accepted))
    }
}

/// Runs a step of a handshake until a deadline.
async fn before<T>(
    deadline: Instant,
    step: impl Future<Output = io::Result<T>>,
) -> Result<T, PeerRejection> {
    match tokio::time::timeout_at(deadline, step).await {
        Ok(Ok(value)) => Ok(value),
        Ok(Err(error)) if is_tls_error(&error, &CertificateError::Revoked.into()) => {
            Err(PeerRejection::Revoked)
        }
        Ok(Err(error)) if error.kind() == io::ErrorKind::UnexpectedEof => {
            Err(PeerRejection::Silent)
        }
        Ok(Err(error)) => Err(PeerRejection::Handshake(error.to_string())),
        Err(_) => Err(PeerRejection::Handshake("the TLS handshake timed out".to_owned())),
    }
}

/// Exceeds the connection quota, so that silent peers cannot delay other handshakes.
const MAX_HANDSHAKES: usize = 1_024;

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(3);

/// Allows for the handshake, a linearizable read and two commits.
const JOIN_TIMEOUT: Duration = Duration::from_secs(5);
