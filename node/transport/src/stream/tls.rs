//! Loads certificates and keys, and reloads them when the files change. Open connections keep the
//! certificate they were established with.

use std::fmt;
use std::io::{self, Read as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use arc_swap::ArcSwapOption;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::{ClientConfig, RootCertStore, ServerConfig, crypto};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use super::CertificateInfo;
use super::identity::SipVerifier;
use super::pinned::PossessionVerifier;
use super::revocation::{IsRevoked, RevocationVerifier};

/// The paths of the TLS files, and the client certificate policy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsFiles {
    /// The PEM file with the certificate and its intermediates.
    pub certificate: PathBuf,
    /// The PEM file with the private key.
    pub key: PathBuf,
    /// The PEM file with the trusted CAs, used to verify both servers and clients.
    pub ca: Option<PathBuf>,
    pub clients: ClientCertificates,
}

impl TlsFiles {
    /// Checks that [`Tls::load`] would succeed, without changing anything.
    ///
    /// # Errors
    /// See [`TlsError`].
    pub fn check(&self) -> Result<(), TlsError> {
        let unusable = |source| TlsError::Unusable { path: self.certificate.clone(), source };
        load(read(self)?, None).map(drop).map_err(unusable)
    }
}

/// The in-memory equivalent of [`TlsFiles`].
#[derive(Debug)]
pub struct TlsIdentity {
    /// The certificate followed by its intermediates.
    pub chain: Vec<CertificateDer<'static>>,
    pub key: PrivateKeyDer<'static>,
    /// The trusted CAs.
    pub roots: RootCertStore,
    pub clients: ClientCertificates,
}

/// The policy for client certificates.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ClientCertificates {
    /// No certificate is requested.
    #[default]
    Ignored,
    /// A certificate is requested. If the client presents one, it must be valid.
    Optional,
    /// The client must present a valid certificate.
    Required,
    /// A certificate is requested and any issuer is accepted. The application checks its
    /// fingerprint.
    Pinned,
}

/// The TLS files cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// A file cannot be read or does not contain the expected PEM data.
    #[error("cannot read {}: {reason}; expected a PEM file with {expected}", path.display())]
    File {
        path: PathBuf,
        /// A description of the expected contents.
        expected: &'static str,
        reason: String,
    },
    /// rustls rejected the certificate or key.
    #[error("cannot use the certificate {}: {source}", path.display())]
    Unusable { path: PathBuf, source: rustls::Error },
    /// Client certificates are to be verified, but no CA is configured.
    #[error(
        "cannot verify client certificates: no trusted CA is configured; set ca to a PEM file of CA certificates"
    )]
    NoTrust,
}

/// The most recent TLS configuration that loaded successfully. Clones share the same state.
#[derive(Clone)]
pub struct Tls {
    current: Arc<ArcSwapOption<LoadedTls>>,
    /// The trunk that this certificate is presented to, or `None` for the node's default.
    trunk: Option<Arc<str>>,
    port: &'static str,
    is_revoked: Option<IsRevoked>,
}

impl Default for Tls {
    /// Creates an empty TLS configuration for SIP.
    fn default() -> Self {
        Self::for_port("sip")
    }
}

/// The rustls configurations built from one [`TlsIdentity`].
pub(super) struct LoadedTls {
    pub(super) server: Arc<ServerConfig>,
    pub(super) client: Arc<ClientConfig>,
    plain_client: Arc<ClientConfig>,
    not_after: Duration,
    /// The certificate followed by its intermediates.
    info: Vec<CertificateInfo>,
}

impl Tls {
    /// Creates an empty TLS configuration for connections to one trunk.
    #[must_use]
    pub fn for_trunk(trunk: &str) -> Self {
        Self { trunk: Some(trunk.into()), ..Self::default() }
    }

    /// Creates an empty TLS configuration. `port` labels the gauge of its certificate's expiry.
    #[must_use]
    pub fn for_port(port: &'static str) -> Self {
        Self { current: Arc::default(), trunk: None, port, is_revoked: None }
    }

    /// Rejects clients whose certificate is revoked. The check runs in every full handshake, but
    /// not on session resumption.
    #[must_use]
    pub fn with_revocation(self, is_revoked: IsRevoked) -> Self {
        Self { is_revoked: Some(is_revoked), ..self }
    }

    /// Returns the trunk that this certificate is presented to, or `None` for the node's default.
    #[must_use]
    pub fn trunk(&self) -> Option<&str> {
        self.trunk.as_deref()
    }

    /// Returns the configuration for inbound connections.
    #[must_use]
    pub fn server(&self) -> Option<Arc<ServerConfig>> {
        self.current().map(|loaded| Arc::clone(&loaded.server))
    }

    /// Returns a configuration for outbound connections that verifies server names by RFC 6125
    /// instead of by SIP's rules.
    #[must_use]
    pub fn plain_client(&self) -> Option<Arc<ClientConfig>> {
        self.current().map(|loaded| Arc::clone(&loaded.plain_client))
    }

    /// Loads the files.
    ///
    /// # Errors
    /// See [`TlsError`]. The previous configuration stays active.
    pub fn load(&self, files: &TlsFiles) -> Result<(), TlsError> {
        let unusable = |source| TlsError::Unusable { path: files.certificate.clone(), source };
        let loaded = load(read(files)?, self.is_revoked.as_ref()).map_err(unusable)?;
        let of = self.trunk.as_deref().unwrap_or_default().to_owned();
        holdline_metrics::tls_certificate_expiry_timestamp_seconds(self.port, of)
            .set(loaded.not_after.as_secs() as f64);
        self.current.store(Some(Arc::new(loaded)));
        Ok(())
    }

    /// Loads an in-memory identity. Earlier TLS sessions can no longer be resumed.
    ///
    /// # Errors
    /// Fails if rustls rejects the identity. The previous configuration stays active.
    pub fn set(&self, identity: TlsIdentity) -> Result<(), rustls::Error> {
        self.current.store(Some(Arc::new(load(identity, self.is_revoked.as_ref())?)));
        Ok(())
    }

    /// Returns the earliest expiry in the certificate chain, as time since the Unix epoch.
    #[must_use]
    pub fn not_after(&self) -> Option<Duration> {
        self.current.load().as_ref().map(|loaded| loaded.not_after)
    }

    /// Returns the certificate followed by its intermediates.
    #[must_use]
    pub fn certificates(&self) -> Vec<CertificateInfo> {
        self.current.load().as_ref().map(|loaded| loaded.info.clone()).unwrap_or_default()
    }

    pub(super) fn current(&self) -> Option<Arc<LoadedTls>> {
        self.current.load_full()
    }

    /// Polls the files at the interval `every` and reloads them when they change. A failed reload
    /// is counted and logged, and the previous configuration stays active.
    pub async fn watch(self, files: TlsFiles, every: Duration, stop: CancellationToken) {
        let mut known = stamp(&files).await;
        loop {
            tokio::select! {
                () = stop.cancelled() => return,
                () = tokio::time::sleep(every) => {}
            }
            let found = stamp(&files).await;
            if found == known {
                continue;
            }
            known = found;
            self.reload(&files);
        }
    }

    /// Loads the files again. A failure is counted and logged, and changes nothing.
    pub fn reload(&self, files: &TlsFiles) {
        match self.load(files) {
            Ok(()) => {
                holdline_metrics::tls_reloads_total("ok").increment(1);
                info!(
                    event = "certificate.reloaded", certificate = %files.certificate.display(),
                    "certificate reloaded"
                );
            }
            Err(error) => {
                holdline_metrics::tls_reloads_total("failed").increment(1);
                warn!(event = "certificate.reload_failed", %error, "cannot reload the certificate; keeping the previous one");
            }
        }
    }
}

fn read(files: &TlsFiles) -> Result<TlsIdentity, TlsError> {
    let chain = certificates(&files.certificate)?;
    let key = PrivateKeyDer::from_pem_slice(&read_file(&files.key, KEY)?)
        .map_err(|error| unreadable(&files.key, KEY, &error))?;
    let roots = roots(files.ca.as_deref())?;
    if roots.is_empty()
        && matches!(files.clients, ClientCertificates::Optional | ClientCertificates::Required)
    {
        return Err(TlsError::NoTrust);
    }
    Ok(TlsIdentity { chain, key, roots, clients: files.clients })
}

fn load(
    TlsIdentity { chain, key, roots, clients }: TlsIdentity,
    is_revoked: Option<&IsRevoked>,
) -> Result<LoadedTls, rustls::Error> {
    let roots = Arc::new(roots);
    let provider = Arc::new(crypto::ring::default_provider());
    let info: Vec<_> = chain.iter().filter_map(|der| CertificateInfo::read(der)).collect();
    let not_after = info.iter().map(|info| info.not_after).min();
    let server = ServerConfig::builder_with_provider(Arc::clone(&provider))
        .with_safe_default_protocol_versions()?;
    let server = match clients {
        ClientCertificates::Ignored => server.with_no_client_auth(),
        ClientCertificates::Pinned => server.with_client_cert_verifier(Arc::new(
            PossessionVerifier(provider.signature_verification_algorithms),
        )),
        ClientCertificates::Optional | ClientCertificates::Required => {
            let verifier = WebPkiClientVerifier::builder_with_provider(
                Arc::clone(&roots),
                Arc::clone(&provider),
            );
            let verifier = match clients {
                ClientCertificates::Required => verifier,
                ClientCertificates::Ignored
                | ClientCertificates::Optional
                | ClientCertificates::Pinned => verifier.allow_unauthenticated(),
            };
            let inner =
                verifier.build().map_err(|error| rustls::Error::General(error.to_string()))?;
            server.with_client_cert_verifier(match is_revoked.cloned() {
                Some(is_revoked) => Arc::new(RevocationVerifier { inner, is_revoked }),
                None => inner,
            })
        }
    };
    let server = server.with_single_cert(chain.clone(), key.clone_key())?;
    let client = ClientConfig::builder_with_provider(Arc::clone(&provider))
        .with_safe_default_protocol_versions()?;
    let plain_client = client.clone().with_root_certificates(Arc::clone(&roots));
    // `SipVerifier` cannot be built without CAs. The fallback then trusts no server.
    let client = match SipVerifier::new(Arc::clone(&roots), provider) {
        Ok(verifier) => client.dangerous().with_custom_certificate_verifier(Arc::new(verifier)),
        Err(_) => client.with_root_certificates(roots),
    };
    let client = client.with_client_auth_cert(chain.clone(), key.clone_key())?;
    let plain_client = plain_client.with_client_auth_cert(chain, key)?;
    let not_after = not_after.unwrap_or_default();
    Ok(LoadedTls {
        server: Arc::new(server),
        client: Arc::new(client),
        plain_client: Arc::new(plain_client),
        not_after,
        info,
    })
}

/// Reads a regular file of bounded size. The path may come from the cluster configuration, and a FIFO
/// or a device would block or never end.
fn read_file(path: &Path, expected: &'static str) -> Result<Vec<u8>, TlsError> {
    let read = || {
        // Opening a device can have side effects, so the type is checked first.
        if !std::fs::metadata(path)?.is_file() {
            return Err(io::Error::other("it is not a regular file"));
        }
        let nonblocking = rustix::fs::OFlags::NONBLOCK.bits().cast_signed();
        let file = std::fs::File::options().read(true).custom_flags(nonblocking).open(path)?;
        let mut bytes = Vec::new();
        match file.take(u64::from(MAX_FILE_BYTES) + 1).read_to_end(&mut bytes)?.try_into() {
            Ok(0..=MAX_FILE_BYTES) => Ok(bytes),
            _ => Err(io::Error::other("it is larger than 4 MiB")),
        }
    };
    read().map_err(|error: io::Error| unreadable(path, expected, &error))
}

/// Reads a PEM file of CA certificates, and returns those that are valid. This blocks.
///
/// # Errors
/// The file is unreadable or has no valid certificate.
pub fn read_authorities(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let mut all = certificates(path)?;
    all.retain(|der| RootCertStore::empty().add(der.clone()).is_ok());
    match all.is_empty() {
        true => Err(unreadable(path, CERTIFICATES, &"no valid certificate found")),
        false => Ok(all),
    }
}

fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let pem = read_file(path, CERTIFICATES)?;
    let read = CertificateDer::pem_slice_iter(&pem).collect::<Result<Vec<_>, _>>();
    match read {
        Ok(chain) if chain.is_empty() => Err(TlsError::File {
            path: path.to_owned(),
            expected: CERTIFICATES,
            reason: "no certificate found".to_owned(),
        }),
        Ok(chain) => Ok(chain),
        Err(error) => Err(unreadable(path, CERTIFICATES, &error)),
    }
}

fn roots(ca: Option<&Path>) -> Result<RootCertStore, TlsError> {
    let mut roots = RootCertStore::empty();
    let Some(path) = ca else { return Ok(roots) };
    for der in certificates(path)? {
        let bad = |source| TlsError::Unusable { path: path.to_owned(), source };
        roots.add(der).map_err(bad)?;
    }
    Ok(roots)
}

fn unreadable(path: &Path, expected: &'static str, error: &dyn fmt::Display) -> TlsError {
    TlsError::File { path: path.to_owned(), expected, reason: error.to_string() }
}

/// Returns the modification time and size of each file, for detecting changes.
async fn stamp(files: &TlsFiles) -> Vec<Option<(SystemTime, u64)>> {
    let paths = [Some(&files.certificate), Some(&files.key), files.ca.as_ref()];
    let mut stamps = Vec::with_capacity(paths.len());
    for path in paths.into_iter().flatten() {
        let read: io::Result<_> = tokio::fs::metadata(path).await;
        stamps.push(read.ok().and_then(|data| Some((data.modified().ok()?, data.len()))));
    }
    stamps
}

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tls").field("not_after", &self.not_after()).finish_non_exhaustive()
    }
}

const CERTIFICATES: &str = "certificates";
const KEY: &str = "a private key";
const MAX_FILE_BYTES: u32 = 4 << 20;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_error_for_an_invalid_ca_certificate_names_its_file() {
        let dir = tempfile::tempdir().unwrap();
        let file = |name: &str, kind: &str| {
            let path = dir.path().join(name);
            let text = format!("-----BEGIN {kind}-----\nAAAA\n-----END {kind}-----\n");
            std::fs::write(&path, text).unwrap();
            path
        };
        let files = TlsFiles {
            certificate: file("node.pem", "CERTIFICATE"),
            key: file("node.key", "PRIVATE KEY"),
            ca: Some(file("ca.pem", "CERTIFICATE")),
            clients: ClientCertificates::Required,
        };
        let error = Tls::default().load(&files).unwrap_err();
        assert!(error.to_string().contains("ca.pem"), "{error}");
    }
}
