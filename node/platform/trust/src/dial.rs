//! Opens connections to other nodes. The peer must present a certificate of this cluster.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use holdline_rpc::{Connect, OTHER_KEY};
use rustls::CertificateError;
use rustls::pki_types::ServerName;
use socket2::SockRef;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::guarded::{GuardedConnection, is_tls_error};
use super::{BULK_PROTOCOL, NodeTls, PeerRejection};

/// An authenticated outgoing connection.
type DialedConnection = GuardedConnection<TlsStream<TcpStream>>;

impl NodeTls {
    /// Returns the connector for connections to other nodes.
    pub fn connect(&self) -> Connect {
        let trust = Arc::new(self.clone());
        Connect::new(move |address, user_timeout| {
            let trust = Arc::clone(&trust);
            async move { trust.dial(address, user_timeout).await }
        })
    }

    /// Returns a connector for traffic that grows with the load. The peer learns that from the handshake.
    pub fn connect_bulk(&self) -> Connect {
        Self { is_bulk: true, ..self.clone() }.connect()
    }

    pub(crate) async fn dial(
        &self,
        address: SocketAddr,
        user_timeout: Option<Duration>,
    ) -> io::Result<DialedConnection> {
        // Read the generation before the certificates, so that a connection trusted under a dropped
        // key is closed.
        let generation = self.revocations.generation();
        let mut client =
            self.tls.plain_client().ok_or_else(|| io::Error::other("no certificate"))?;
        if self.is_bulk {
            Arc::make_mut(&mut client).alpn_protocols = vec![BULK_PROTOCOL.to_vec()];
        }
        let name = ServerName::try_from(self.server_name()).map_err(io::Error::other)?;
        let stream = open(address, user_timeout).await?;
        let secured = TlsConnector::from(client).connect(name, stream).await.map_err(|error| {
            // Only a TLS error counts as a rejected peer; a network error does not.
            if error.kind() == io::ErrorKind::InvalidData {
                self.report_rejection(&PeerRejection::Handshake(error.to_string()), Some(address));
            }
            if self.cluster.is_none()
                && is_tls_error(&error, &CertificateError::UnknownIssuer.into())
            {
                return io::Error::new(io::ErrorKind::PermissionDenied, OTHER_KEY);
            }
            error
        })?;
        let presented = secured.get_ref().1.peer_certificates().and_then(<[_]>::first);
        match self.authorize(presented.map(AsRef::as_ref)) {
            Ok(peer) => {
                Ok(GuardedConnection::new(secured, peer, self.revocations.clone(), generation))
            }
            Err(rejection) => {
                self.report_rejection(&rejection, Some(address));
                Err(io::Error::new(io::ErrorKind::PermissionDenied, rejection.to_string()))
            }
        }
    }
}

async fn open(address: SocketAddr, user_timeout: Option<Duration>) -> io::Result<TcpStream> {
    let stream = first_to_finish(|| TcpStream::connect(address)).await?;
    stream.set_nodelay(true)?;
    // Without this option, the keepalive replaces a silent connection somewhat later.
    let _unsupported = SockRef::from(&stream).set_tcp_user_timeout(user_timeout);
    Ok(stream)
}

/// Starts an attempt every [`ATTEMPT_INTERVAL`], and returns the first outcome. The kernel retransmits
/// a lost SYN only after a second, so one attempt would not notice in time that a cut has ended.
async fn first_to_finish<F: Future>(mut attempt: impl FnMut() -> F) -> F::Output {
    let mut attempts = FuturesUnordered::new();
    loop {
        if attempts.len() < MAX_ATTEMPTS {
            attempts.push(attempt());
        }
        if let Ok(Some(outcome)) = timeout(ATTEMPT_INTERVAL, attempts.next()).await {
            return outcome;
        }
    }
}

const ATTEMPT_INTERVAL: Duration = Duration::from_millis(100);

/// These attempts last until the kernel retransmits the SYN of the first.
const MAX_ATTEMPTS: usize = 10;

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn the_user_timeout_is_set_on_the_socket() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        for user_timeout in [None, Some(Duration::from_millis(500))] {
            let stream = open(listener.local_addr().unwrap(), user_timeout).await.unwrap();
            assert_eq!(SockRef::from(&stream).tcp_user_timeout().unwrap(), user_timeout);
        }
    }

    #[tokio::test]
    async fn an_attempt_that_gets_no_response_does_not_hold_up_a_later_one() {
        let mut started = 0_u32;
        let attempt = || {
            started += 1;
            let number = started;
            async move {
                if number < 3 {
                    std::future::pending::<()>().await;
                }
                number
            }
        };
        assert_eq!(first_to_finish(attempt).await, 3);
    }
}
