//! Test certificates: one CA, and one certificate for all addresses of a site and for [`DOMAIN`],
//! shared by nodes and agents.

use std::io;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use tokio::net::TcpStream;
use tokio_rustls::{TlsAcceptor, TlsConnector, client, server};

/// The file name of the shared certificate.
pub const CERTIFICATE: &str = "certificate.pem";
/// The DNS name in the certificate.
pub const DOMAIN: &str = "agents.test";
/// The file name of the private key.
pub const KEY: &str = "key.pem";
/// The file name of the CA certificate.
pub const AUTHORITY: &str = "ca.pem";

/// The TLS configuration of an agent.
#[derive(Clone, Debug)]
pub struct UaCertificates {
    server: Arc<ServerConfig>,
    client: Arc<ClientConfig>,
}

impl UaCertificates {
    /// Creates a CA and a certificate for `addresses` in `dir`.
    pub fn make(dir: &Path, addresses: &[IpAddr]) -> io::Result<()> {
        let failed = |error: rcgen::Error| io::Error::other(error.to_string());
        let authority_key =
            rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).map_err(failed)?;
        let mut authority = rcgen::CertificateParams::new(Vec::new()).map_err(failed)?;
        authority.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        let authority_pem = authority.self_signed(&authority_key).map_err(failed)?.pem();
        let issuer = rcgen::Issuer::new(authority, authority_key);
        let mut names = addresses.iter().map(ToString::to_string).collect::<Vec<_>>();
        names.push(DOMAIN.to_owned());
        let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).map_err(failed)?;
        let leaf = rcgen::CertificateParams::new(names).map_err(failed)?;
        let leaf = leaf.signed_by(&key, &issuer).map_err(failed)?;
        std::fs::write(dir.join(AUTHORITY), authority_pem)?;
        std::fs::write(dir.join(KEY), key.serialize_pem())?;
        std::fs::write(dir.join(CERTIFICATE), leaf.pem())
    }

    /// Creates `shaken.key` in `dir`, and its STIR/SHAKEN certificate `shaken.pem`.
    pub fn make_signer(dir: &Path) -> io::Result<()> {
        let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
            .map_err(io::Error::other)?;
        let mut params = rcgen::CertificateParams::default();
        // A TNAuthList with the service provider code 1234 (RFC 8226 section 9).
        let oid = [1, 3, 6, 1, 5, 5, 7, 1, 26];
        let list = b"\x30\x08\xa0\x06\x16\x041234".to_vec();
        params.custom_extensions = vec![rcgen::CustomExtension::from_oid_content(&oid, list)];
        let certificate = params.self_signed(&key).map_err(io::Error::other)?;
        std::fs::write(dir.join("shaken.pem"), certificate.pem())?;
        std::fs::write(dir.join("shaken.key"), key.serialize_pem())
    }

    /// Loads the files written by [`UaCertificates::make`].
    pub fn read(dir: &Path) -> io::Result<Self> {
        let chain = certificates(&dir.join(CERTIFICATE))?;
        let key = PrivateKeyDer::from_pem_file(dir.join(KEY)).map_err(io::Error::other)?;
        let mut roots = RootCertStore::empty();
        for der in certificates(&dir.join(AUTHORITY))? {
            roots.add(der).map_err(io::Error::other)?;
        }
        let provider = holdline_tls::provider();
        let server = ServerConfig::builder_with_provider(Arc::clone(&provider))
            .with_safe_default_protocol_versions()
            .map_err(io::Error::other)?
            .with_no_client_auth()
            .with_single_cert(chain.clone(), key.clone_key())
            .map_err(io::Error::other)?;
        let client = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .map_err(io::Error::other)?
            .with_root_certificates(roots)
            .with_client_auth_cert(chain, key)
            .map_err(io::Error::other)?;
        Ok(Self { server: Arc::new(server), client: Arc::new(client) })
    }

    pub(super) async fn connect(
        &self,
        to: IpAddr,
        stream: TcpStream,
    ) -> io::Result<client::TlsStream<TcpStream>> {
        let name = ServerName::IpAddress(to.into());
        TlsConnector::from(Arc::clone(&self.client)).connect(name, stream).await
    }

    /// Performs the server side of a TLS handshake.
    pub async fn accept(&self, stream: TcpStream) -> io::Result<server::TlsStream<TcpStream>> {
        TlsAcceptor::from(Arc::clone(&self.server)).accept(stream).await
    }
}

fn certificates(path: &PathBuf) -> io::Result<Vec<CertificateDer<'static>>> {
    let read = CertificateDer::pem_file_iter(path).map_err(io::Error::other)?;
    read.collect::<Result<_, _>>().map_err(io::Error::other)
}
