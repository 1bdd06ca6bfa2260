//! Join tokens, and the connection over which a new node exchanges one for the cluster key.
//!
//! The new node connects to a member's RPC port with TLS 1.3 and selects this protocol by ALPN. The
//! member presents a raw public key (RFC 7250) that is derived from the cluster key. A token has two
//! halves of 128 bits, one for each direction:
//!
//! - The *pin* is a hash of that public key, and authenticates the cluster to the new node.
//! - The *secret* is random, and authenticates the new node to the cluster.
//!
//! Each side then sends one message. A key rotation changes the public key, and thereby invalidates
//! all tokens.
//!
//! Invariant: the new node sends nothing, and so reveals no token, unless the pin matches.

use std::net::SocketAddr;
use std::str::FromStr;
use std::sync::Arc;
use std::{fmt, io};

use futures::future::BoxFuture;
use holdline_config::ClusterKey;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::ring::sign::any_eddsa_type;
use rustls::crypto::verify_tls13_signature_with_raw_key;
use rustls::pki_types::{CertificateDer, ServerName, SubjectPublicKeyInfoDer, UnixTime};
use rustls::server::{AlwaysResolvesServerRawPublicKeys, ClientHello};
use rustls::sign::CertifiedKey;
use rustls::version::TLS13;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, ServerConfig, SignatureScheme,
};
use sha2::{Digest as _, Sha256};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio_rustls::{StartHandshake, TlsConnector};

use super::derived_ca::derive_private_key;
use super::guarded::is_tls_error;
use super::ring::ClusterKeys;

/// A credential with which one node may join a cluster. `Debug` does not print it.
#[derive(Clone, Copy)]
pub struct JoinToken {
    pin: Half,
    secret: Half,
}

type Half = [u8; 16];

/// The text is not a join token.
#[derive(Debug, thiserror::Error)]
#[error(
    "the join token is malformed: it must be {PREFIX} and 64 hexadecimal digits; copy it again \
     from the output of `holdline member join-token`"
)]
pub struct MalformedJoinToken;

impl JoinToken {
    /// Generates a token for the cluster that has `key`.
    ///
    /// # Errors
    /// The system RNG is unavailable.
    pub fn generate(key: &ClusterKey) -> io::Result<Self> {
        let mut secret = Half::default();
        getrandom::fill(&mut secret).map_err(io::Error::other)?;
        let identity = identity(key).map_err(io::Error::other)?;
        Ok(Self { pin: pin_of(identity.end_entity_cert().map_err(io::Error::other)?), secret })
    }

    /// Returns the text form, which must be kept secret.
    #[must_use]
    pub fn to_text(self) -> String {
        format!("{PREFIX}{}{}", hex::encode(self.pin), hex::encode(self.secret))
    }

    /// Returns the hash under which the cluster stores the token. It covers the prefix, so no API
    /// token has the same one.
    #[must_use]
    pub fn digest(&self) -> [u8; 32] {
        Sha256::digest(self.to_text()).into()
    }

    /// Sends `request` to a member of the cluster that issued this token, and returns its response.
    /// The caller sets the timeout.
    ///
    /// # Errors
    /// [`io::ErrorKind::PermissionDenied`] if the peer does not have that cluster's key.
    pub async fn exchange(&self, stream: TcpStream, request: &[u8]) -> io::Result<Vec<u8>> {
        let mut config = ClientConfig::builder_with_provider(holdline_tls::provider())
            .with_protocol_versions(&[&TLS13])
            .map_err(io::Error::other)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(PinnedKey(self.pin)))
            .with_no_client_auth();
        config.alpn_protocols = vec![PROTOCOL.to_vec()];
        let name = ServerName::from(stream.peer_addr()?.ip());
        let handshake = TlsConnector::from(Arc::new(config)).connect(name, stream).await;
        let mut stream =
            handshake.map_err(|error| match is_tls_error(&error, &OTHER_KEY.into()) {
                true => io::ErrorKind::PermissionDenied.into(),
                false => error,
            })?;
        send(&mut stream, request).await?;
        receive(&mut stream).await
    }
}

impl FromStr for JoinToken {
    type Err = MalformedJoinToken;

    fn from_str(text: &str) -> Result<Self, MalformedJoinToken> {
        let mut halves = [Half::default(); 2];
        let digits = text.trim().strip_prefix(PREFIX).ok_or(MalformedJoinToken)?;
        hex::decode_to_slice(digits, halves.as_flattened_mut()).map_err(|_| MalformedJoinToken)?;
        let [pin, secret] = halves;
        Ok(Self { pin, secret })
    }
}

impl fmt::Debug for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JoinToken(…)")
    }
}

/// The member's side of the protocol.
#[derive(Clone)]
pub struct JoinEndpoint {
    pub keys: watch::Receiver<ClusterKeys>,
    /// Returns the response to a request. Any host can send one, so it must validate the token.
    pub respond: Arc<JoinHandler>,
}

/// A function of a request and of the address that it came from.
pub type JoinHandler =
    dyn Fn(Vec<u8>, Option<SocketAddr>) -> BoxFuture<'static, Vec<u8>> + Send + Sync;

impl JoinEndpoint {
    pub(crate) fn is_selected_by(hello: &ClientHello<'_>) -> bool {
        hello.alpn().is_some_and(|mut protocols| protocols.any(|protocol| protocol == PROTOCOL))
    }

    /// Completes the handshake, and responds to one request.
    pub(crate) async fn serve<C: AsyncRead + AsyncWrite + Unpin>(
        &self,
        handshake: StartHandshake<C>,
        peer: Option<SocketAddr>,
    ) -> io::Result<()> {
        let key = *self.keys.borrow().active();
        let identity = identity(&key).map_err(io::Error::other)?;
        let resolver = AlwaysResolvesServerRawPublicKeys::new(Arc::new(identity));
        let mut config = ServerConfig::builder_with_provider(holdline_tls::provider())
            .with_protocol_versions(&[&TLS13])
            .map_err(io::Error::other)?
            .with_no_client_auth()
            .with_cert_resolver(Arc::new(resolver));
        config.alpn_protocols = vec![PROTOCOL.to_vec()];
        let mut stream = handshake.into_stream(Arc::new(config)).await?;
        let request = receive(&mut stream).await?;
        let response = (self.respond)(request, peer).await;
        send(&mut stream, &response).await
    }
}

impl fmt::Debug for JoinEndpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("JoinEndpoint").finish_non_exhaustive()
    }
}

/// Returns the key pair with which all members identify themselves to new nodes.
fn identity(key: &ClusterKey) -> Result<CertifiedKey, rustls::Error> {
    let pair = any_eddsa_type(&derive_private_key(key, "holdline join identity v1"))?;
    let public = pair.public_key().ok_or(rustls::InconsistentKeys::Unknown)?.to_vec();
    Ok(CertifiedKey::new(vec![public.into()], pair))
}

fn pin_of(public_key: &[u8]) -> Half {
    Sha256::digest(public_key).first_chunk().copied().expect("SHA-256 is longer than a pin")
}

/// Accepts only the server that holds the private key for a pin. It reads no clock, so that a host
/// with a wrong one gets an error that says so.
#[derive(Debug)]
struct PinnedKey(Half);

impl ServerCertVerifier for PinnedKey {
    fn verify_server_cert(
        &self,
        public_key: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        match pin_of(public_key) == self.0 {
            true => Ok(ServerCertVerified::assertion()),
            false => Err(OTHER_KEY.into()),
        }
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _public_key: &CertificateDer<'_>,
        _signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Err(rustls::PeerIncompatible::Tls12NotOffered.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        public_key: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let public_key = SubjectPublicKeyInfoDer::from(public_key.as_ref());
        let algorithms = holdline_tls::provider().signature_verification_algorithms;
        verify_tls13_signature_with_raw_key(message, &public_key, signature, &algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        vec![SignatureScheme::ED25519]
    }

    fn requires_raw_public_keys(&self) -> bool {
        true
    }
}

/// Sends a message after its length, whose 16 bits limit what a peer can make us allocate.
async fn send(stream: &mut (impl AsyncWrite + Unpin), message: &[u8]) -> io::Result<()> {
    stream.write_u16(u16::try_from(message.len()).map_err(io::Error::other)?).await?;
    stream.write_all(message).await?;
    stream.flush().await
}

async fn receive(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Vec<u8>> {
    let mut message = vec![0; stream.read_u16().await?.into()];
    stream.read_exact(&mut message).await?;
    Ok(message)
}

/// Lets secret scanners recognize a token.
const PREFIX: &str = "hlj_";
const PROTOCOL: &[u8] = b"holdline-join/1";
const OTHER_KEY: CertificateError = CertificateError::ApplicationVerificationFailure;

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;
    use rustls::server::Acceptor;
    use tokio::net::TcpListener;
    use tokio_rustls::{LazyConfigAcceptor, TlsAcceptor};

    use super::*;

    const KEY: ClusterKey = ClusterKey::first([1; 32]);

    async fn connection() -> (TcpStream, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        (client, listener.accept().await.unwrap().0)
    }

    /// Presents a token of [`KEY`] to a member that has `key`. Returns the response, and the request
    /// if it arrived.
    async fn present_to(key: ClusterKey) -> (io::Result<Vec<u8>>, Option<Vec<u8>>) {
        let seen = Arc::new(Mutex::new(None));
        let record = Arc::clone(&seen);
        let endpoint = JoinEndpoint {
            keys: watch::channel(ClusterKeys::new(key)).1,
            respond: Arc::new(move |request, _| {
                *record.lock() = Some(request);
                Box::pin(async { b"key".to_vec() })
            }),
        };
        let (client, server) = connection().await;
        let serve = async {
            let handshake = LazyConfigAcceptor::new(Acceptor::default(), server).await.unwrap();
            assert!(JoinEndpoint::is_selected_by(&handshake.client_hello()));
            endpoint.serve(handshake, None).await
        };
        let token = JoinToken::generate(&KEY).unwrap();
        let (response, _) = tokio::join!(token.exchange(client, b"token"), serve);
        (response, seen.lock().take())
    }

    #[tokio::test]
    async fn only_a_holder_of_the_current_key_receives_the_request() {
        let (response, request) = present_to(KEY).await;
        assert_eq!((response.unwrap(), request.unwrap()), (b"key".to_vec(), b"token".to_vec()));
        for other in [ClusterKey::first([2; 32]), KEY.next([3; 32])] {
            let (response, request) = present_to(other).await;
            assert_eq!(response.unwrap_err().kind(), io::ErrorKind::PermissionDenied);
            assert_eq!(request, None);
        }
    }

    #[tokio::test]
    async fn an_impostor_cannot_replay_the_public_key() {
        let own = identity(&ClusterKey::first([2; 32])).unwrap().key;
        let forged = CertifiedKey::new(identity(&KEY).unwrap().cert, own);
        let config = ServerConfig::builder_with_provider(holdline_tls::provider())
            .with_protocol_versions(&[&TLS13])
            .unwrap()
            .with_no_client_auth()
            .with_cert_resolver(Arc::new(AlwaysResolvesServerRawPublicKeys::new(forged.into())));
        let token = JoinToken::generate(&KEY).unwrap();
        let (client, server) = connection().await;
        let accept = TlsAcceptor::from(Arc::new(config)).accept(server);
        let (response, accepted) = tokio::join!(token.exchange(client, b"token"), accept);
        assert!(is_tls_error(&response.unwrap_err(), &CertificateError::BadSignature.into()));
        assert!(accepted.is_err());
    }

    #[test]
    fn a_token_round_trips_and_is_never_printed() {
        let [token, other] = [(); 2].map(|()| JoinToken::generate(&KEY).unwrap());
        let text = token.to_text();
        assert_eq!(text.parse::<JoinToken>().unwrap().digest(), token.digest());
        assert_ne!(token.digest(), other.digest());
        assert_eq!(format!("{token:?}"), "JoinToken(…)");
        for odd in ["", &text[..67], &text.replace(PREFIX, "hlt_"), &format!("{text}00")] {
            assert!(odd.parse::<JoinToken>().is_err(), "{odd}");
        }
    }
}
