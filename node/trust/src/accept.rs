//! Accepts connections from other nodes. Every connection must complete a mutual TLS handshake
//! before any request is read from it.

use std::future::ready;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::{Stream, StreamExt};
use holdline_transport::ConnectionPermit;
use rustls::CertificateError;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use super::guarded::{GuardedConnection, is_tls_error};
use super::{NodeTls, PeerRejection};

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
            let (trust, inspector) = (trust.clone(), Arc::clone(&inspector));
            async move {
                let connection = match connection {
                    Ok(connection) => connection,
                    Err(error) => return Some(Err(error)),
                };
                let peer = (inspector.peer_of)(&connection);
                match trust.accept(connection, &inspector).await {
                    Ok(secured) => Some(Ok(secured)),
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
    async fn accept<C>(
        &self,
        connection: C,
        inspector: &ConnectionInspector<C>,
    ) -> Result<Accepted<C>, PeerRejection>
    where
        C: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    {
        let failed = |text: &str| PeerRejection::Handshake(text.to_owned());
        let generation = self.revocations.generation();
        let server = self.tls.server().ok_or_else(|| failed("this node has no certificate"))?;
        let handshake = TlsAcceptor::from(server).accept(connection);
        let stream = match tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake).await {
            Ok(Ok(stream)) => stream,
            Ok(Err(error)) if is_tls_error(&error, &CertificateError::Revoked.into()) => {
                return Err(PeerRejection::Revoked);
            }
            Ok(Err(error)) if error.kind() == io::ErrorKind::UnexpectedEof => {
                return Err(PeerRejection::Silent);
            }
            Ok(Err(error)) => return Err(PeerRejection::Handshake(error.to_string())),
            Err(_) => return Err(failed("the TLS handshake timed out")),
        };
        let presented = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
        let peer = self.authorize(presented.map(AsRef::as_ref))?;
        if let Some(permit) = (inspector.permit_of)(stream.get_ref().0) {
            permit.mark_trusted();
        }
        Ok(GuardedConnection::new(stream, peer, self.revocations.clone(), generation))
    }
}

/// Exceeds the connection quota, so that silent peers cannot delay other handshakes.
const MAX_HANDSHAKES: usize = 1_024;

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(3);
