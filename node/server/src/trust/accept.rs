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
use super::{NodeTls, PeerRefusal};

/// The connections whose peers have shown that they belong to the cluster. The others are counted
/// and named.
pub(crate) fn secure<C>(
    incoming: impl Stream<Item = io::Result<C>> + Send + 'static,
    trust: NodeTls,
    look: ConnectionInspector<C>,
) -> impl Stream<Item = io::Result<Accepted<C>>> + Send + 'static
where
    C: AsyncRead + AsyncWrite + Send + Unpin + 'static,
{
    let look = Arc::new(look);
    incoming
        .map(move |connection| {
            let (trust, look) = (trust.clone(), Arc::clone(&look));
            async move {
                let connection = match connection {
                    Ok(connection) => connection,
                    Err(error) => return Some(Err(error)),
                };
                let peer = (look.peer_of)(&connection);
                match trust.accept(connection, &look).await {
                    Ok(secured) => Some(Ok(secured)),
                    Err(PeerRefusal::Silent) => None,
                    Err(stranger) => {
                        trust.tell(&stranger, peer);
                        None
                    }
                }
            }
        })
        .buffer_unordered(HANDSHAKES)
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
        look: &ConnectionInspector<C>,
    ) -> Result<Accepted<C>, PeerRefusal>
    where
        C: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    {
        let failed = |text: &str| PeerRefusal::Handshake(text.to_owned());
        let age = self.book.age();
        let server = self.tls.server().ok_or_else(|| failed("this node has no certificate"))?;
        let handshake = TlsAcceptor::from(server).accept(connection);
        let stream = match tokio::time::timeout(WITHIN, handshake).await {
            Ok(Ok(stream)) => stream,
            Ok(Err(error)) if is_revoked(&error) => return Err(PeerRefusal::Revoked),
            Ok(Err(error)) if error.kind() == io::ErrorKind::UnexpectedEof => {
                return Err(PeerRefusal::Silent);
            }
            Ok(Err(error)) => return Err(PeerRefusal::Handshake(error.to_string())),
            Err(_) => return Err(failed("the TLS handshake timed out")),
        };
        let shown = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
        let peer = self.judge(shown.map(AsRef::as_ref))?;
        if let Some(permit) = (look.permit_of)(stream.get_ref().0) {
            permit.mark_trusted();
        }
        Ok(GuardedConnection::new(stream, peer, self.book.clone(), age))
    }
}

/// Whether a handshake failed because the certificate was revoked.
fn is_revoked(error: &io::Error) -> bool {
    let inner = error.get_ref().and_then(|inner| inner.downcast_ref());
    inner == Some(&rustls::Error::InvalidCertificate(rustls::CertificateError::Revoked))
}

/// Handshakes at a time: more than there can be strangers, so that whoever says nothing holds nobody up.
const HANDSHAKES: usize = 1_024;

/// How long one may take.
const WITHIN: Duration = Duration::from_secs(3);
