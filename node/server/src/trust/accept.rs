//! Accepts connections from other nodes. Every connection must complete a mutual TLS handshake
//! before any request is read from it.

use std::future::ready;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::{Stream, StreamExt};
use holdline_transport::ConnectionPermit;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use super::guarded::GuardedConnection;
use super::{NodeTls, PeerRejection};

/// The connections whose peers have shown that they belong to the cluster. The others are counted
/// and named.
pub(crate) fn secure<C>(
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

/// A connection that another node has opened.
pub(crate) type Accepted<C> = GuardedConnection<TlsStream<C>>;

/// What a connection tells before anything is read from it.
#[derive(Debug)]
pub(crate) struct ConnectionInspector<C> {
    /// Where it comes from, for words about it.
    pub(crate) peer_of: fn(&C) -> Option<SocketAddr>,
    /// Its place, which is its own once it has shown that it belongs to the cluster.
    pub(crate) permit_of: fn(&C) -> Option<Arc<ConnectionPermit>>,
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
            Ok(Err(error)) if is_revoked(&error) => return Err(PeerRejection::Revoked),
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

/// Whether a handshake failed because the certificate was revoked.
fn is_revoked(error: &io::Error) -> bool {
    let inner = error.get_ref().and_then(|inner| inner.downcast_ref());
    inner == Some(&rustls::Error::InvalidCertificate(rustls::CertificateError::Revoked))
}

/// Handshakes at a time: more than there can be strangers, so that whoever says nothing holds nobody up.
const MAX_HANDSHAKES: usize = 1_024;

/// How long one may take.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(3);
