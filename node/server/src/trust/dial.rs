//! Opens connections to other nodes. The peer must present a certificate of this cluster.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use holdline_rpc::Connect;
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::guarded::GuardedConnection;
use super::{NodeTls, PeerRejection};

/// A connection that this node has opened.
type DialledConnection = GuardedConnection<TlsStream<TcpStream>>;

impl NodeTls {
    /// How this node connects to others.
    pub(crate) fn connect(&self) -> Connect {
        let trust = Arc::new(self.clone());
        Connect::new(move |address| {
            let trust = Arc::clone(&trust);
            async move { trust.dial(address).await }
        })
    }

    pub(super) async fn dial(&self, address: SocketAddr) -> io::Result<DialledConnection> {
        // Before the certificates: who is trusted by older ones is not to be kept by newer ones.
        let generation = self.revocations.generation();
        let client = self.tls.plain_client().ok_or_else(|| io::Error::other("no certificate"))?;
        let name = ServerName::try_from(self.server_name()).map_err(io::Error::other)?;
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        let secured = TlsConnector::from(client).connect(name, stream).await.map_err(|error| {
            // A refused or broken connection is no stranger's doing.
            if error.kind() == io::ErrorKind::InvalidData {
                self.report_rejection(&PeerRejection::Handshake(error.to_string()), Some(address));
            }
            if self.cluster.is_none() && is_unknown(&error) {
                return io::Error::new(io::ErrorKind::PermissionDenied, holdline_raft::OTHER_KEY);
            }
            error
        })?;
        let presented = secured.get_ref().1.peer_certificates().and_then(<[_]>::first);
        match self.authorize(presented.map(AsRef::as_ref)) {
            Ok(peer) => Ok(GuardedConnection::new(secured, peer, self.revocations.clone(), generation)),
            Err(rejection) => {
                self.report_rejection(&rejection, Some(address));
                Err(io::Error::new(io::ErrorKind::PermissionDenied, rejection.to_string()))
            }
        }
    }
}

/// Whether a handshake failed because the other side's certificate is of no authority of ours.
fn is_unknown(error: &io::Error) -> bool {
    let inner = error.get_ref().and_then(|inner| inner.downcast_ref());
    inner == Some(&rustls::Error::InvalidCertificate(rustls::CertificateError::UnknownIssuer))
}
