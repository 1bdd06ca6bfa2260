//! Loads certificates and keys, and reloads them when the files change. Open connections keep the
//! certificate they were established with.

use std::fmt;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use arc_swap::ArcSwapOption;
use holdline_types::CertificatePolicy;
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::sign::SingleCertAndKey;
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use super::CertificateInfo;
use super::chains::{Chain, Chains};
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
    /// The PEM file with the trusted CAs, used to verify both servers and clients. For SIP, the
    /// default is the host's bundle.
    pub ca: Option<PathBuf>,
    pub clients: ClientCertificates,
    /// Further certificates, each with its key, for clients that request one of their names.
    pub others: Vec<(PathBuf, PathBuf)>,
}

impl TlsFiles {
    /// Returns each certificate with its key, the default first.
    fn pairs(&self) -> impl Iterator<Item = (&PathBuf, &PathBuf)> {
        let others = self.others.iter().map(|(certificate, key)| (certificate, key));
        [(&self.certificate, &self.key)].into_iter().chain(others)
    }

    /// Checks that [`Tls::load`] would succeed, without changing anything.
    ///
    /// # Errors
    /// See [`TlsError`].
    pub fn check(&self) -> Result<(), TlsError> {
        Tls::default().read(self).map(drop)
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
    /// A certificate is requested. A SIP client whose certificate is not trusted is treated like one
    /// without, because phones present their factory certificate.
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
        Self::for_port(SIP)
    }
}

/// The rustls configurations built from one [`TlsIdentity`].
pub(super) struct LoadedTls {
    pub(super) server: Arc<ServerConfig>,
    plain_client: Arc<ClientConfig>,
    pub(super) roots: Arc<RootCertStore>,
    pub(super) algorithms: WebPkiSupportedAlgorithms,
    pub(super) clients: ClientCertificates,
    not_after: Duration,
    chains: Arc<Chains>,
    /// The file of each chain, unless it was set in memory.
    paths: Vec<PathBuf>,
}

impl LoadedTls {
    /// Returns the configuration for one connection to a SIP peer. It resumes no session, which would
    /// skip the policy.
    pub(super) fn sip_client(&self, policy: CertificatePolicy) -> Arc<ClientConfig> {
        let mut client = ClientConfig::clone(&self.plain_client);
        client.resumption = rustls::client::Resumption::disabled();
        let roots = Arc::clone(&self.roots);
        let algorithms = self.algorithms;
        let verifier = SipVerifier { policy, roots, algorithms };
        client.dangerous().set_certificate_verifier(Arc::new(verifier));
        Arc::new(client)
    }
}

/// Clones are equal, whatever they have loaded.
impl PartialEq for Tls {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.current, &other.current)
    }
}

impl Eq for Tls {}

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
        let loaded = self.read(files)?;
        let of = self.trunk.as_deref().unwrap_or_default().to_owned();
        holdline_metrics::tls_certificate_expiry_timestamp_seconds(self.port, of)
            .set(loaded.not_after.as_secs() as f64);
        self.activate(loaded);
        Ok(())
    }

    /// Loads an in-memory identity. Earlier TLS sessions can no longer be resumed.
    ///
    /// # Errors
    /// Fails if rustls rejects the identity. The previous configuration stays active.
    pub fn set(&self, identity: TlsIdentity) -> Result<(), rustls::Error> {
        let TlsIdentity { chain, key, roots, clients } = identity;
        let chain = Chain::new(chain, key, &holdline_tls::provider())?;
        self.activate(self.build(vec![chain], roots, clients)?);
        Ok(())
    }

    fn activate(&self, loaded: LoadedTls) {
        self.current.store(Some(Arc::new(loaded)));
        LOADS.fetch_add(1, Ordering::SeqCst);
    }

    /// Returns a number that increases after any configuration of this process was loaded.
    pub(super) fn loads() -> u64 {
        LOADS.load(Ordering::SeqCst)
    }

    /// Returns the earliest expiry in the certificate chain, as time since the Unix epoch.
    #[must_use]
    pub fn not_after(&self) -> Option<Duration> {
        self.current.load().as_ref().map(|loaded| loaded.not_after)
    }

    /// Returns the certificate followed by its intermediates.
    #[must_use]
    pub fn certificates(&self) -> Vec<CertificateInfo> {
        self.current()
            .and_then(|loaded| Some(loaded.chains.0.first()?.info.clone()))
            .unwrap_or_default()
    }

    /// Returns the host names and IP addresses of each chain, the default first.
    #[must_use]
    pub fn names(&self) -> Vec<Vec<String>> {
        let Some(loaded) = self.current() else { return Vec::new() };
        let leaves = loaded.chains.0.iter().filter_map(|chain| chain.info.first());
        leaves.map(|leaf| leaf.names.clone()).collect()
    }

    /// Returns the certificates of all chains with their files, chain by chain.
    #[must_use]
    pub fn certificate_files(&self) -> Vec<(PathBuf, CertificateInfo)> {
        let Some(loaded) = self.current() else { return Vec::new() };
        let chains = loaded.paths.iter().zip(&loaded.chains.0);
        chains
            .flat_map(|(path, chain)| chain.info.iter().map(|info| (path.clone(), info.clone())))
            .collect()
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

impl Tls {
    fn read(&self, files: &TlsFiles) -> Result<LoadedTls, TlsError> {
        let mut roots = roots(files.ca.as_deref())?;
        if roots.is_empty() && files.clients == ClientCertificates::Required {
            return Err(TlsError::NoTrust);
        }
        if files.ca.is_none() && self.port == SIP {
            let bundle = HOST_BUNDLES.iter().find_map(|path| certificates(Path::new(path)).ok());
            roots.add_parsable_certificates(bundle.unwrap_or_default());
        }
        let chains = files.pairs().map(read_chain).collect::<Result<_, _>>()?;
        let unusable = |source| TlsError::Unusable { path: files.certificate.clone(), source };
        let loaded = self.build(chains, roots, files.clients).map_err(unusable)?;
        Ok(LoadedTls { paths: files.pairs().map(|(path, _)| path.clone()).collect(), ..loaded })
    }

    fn build(
        &self,
        chains: Vec<Chain>,
        roots: RootCertStore,
        clients: ClientCertificates,
    ) -> Result<LoadedTls, rustls::Error> {
        let roots = Arc::new(roots);
        let chains = Arc::new(Chains(chains));
        let provider = holdline_tls::provider();
        let algorithms = provider.signature_verification_algorithms;
        let server = ServerConfig::builder_with_provider(Arc::clone(&provider))
            .with_safe_default_protocol_versions()?;
        let is_mandatory = clients == ClientCertificates::Required;
        let server = match clients {
            ClientCertificates::Ignored => server.with_no_client_auth(),
            ClientCertificates::Required if self.port != SIP => {
                let roots = Arc::clone(&roots);
                let provider = Arc::clone(&provider);
                let inner = WebPkiClientVerifier::builder_with_provider(roots, provider).build();
                let inner = inner.map_err(|error| rustls::Error::General(error.to_string()))?;
                server.with_client_cert_verifier(match self.is_revoked.clone() {
                    Some(is_revoked) => Arc::new(RevocationVerifier { inner, is_revoked }),
                    None => inner,
                })
            }
            // A SIP client's certificate is examined after the handshake, when the trunks are known.
            ClientCertificates::Optional
            | ClientCertificates::Required
            | ClientCertificates::Pinned => {
                server.with_client_cert_verifier(Arc::new(PossessionVerifier {
                    algorithms,
                    is_mandatory,
                }))
            }
        };
        let ours = chains.0.first().ok_or(rustls::Error::NoCertificatesPresented)?;
        let plain_client = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()?
            .with_root_certificates(Arc::clone(&roots))
            .with_client_cert_resolver(Arc::new(SingleCertAndKey::from(Arc::clone(
                &ours.certified,
            ))));
        let expiries = chains.0.iter().flat_map(|chain| &chain.info).map(|info| info.not_after);
        Ok(LoadedTls {
            server: Arc::new(server.with_cert_resolver(Arc::<Chains>::clone(&chains))),
            plain_client: Arc::new(plain_client),
            roots,
            algorithms,
            clients,
            not_after: expiries.min().unwrap_or_default(),
            chains,
            paths: Vec::new(),
        })
    }
}

/// Reads a certificate and its key, each in PEM or DER.
fn read_chain((certificate, key): (&PathBuf, &PathBuf)) -> Result<Chain, TlsError> {
    let chain = certificates(certificate)?;
    let bytes = read_file(key, KEY)?;
    let key = PrivateKeyDer::from_pem_slice(&bytes).or_else(|error| {
        PrivateKeyDer::try_from(bytes.clone()).map_err(|_| unreadable(key, KEY, &error))
    })?;
    Chain::new(chain, key, &holdline_tls::provider())
        .map_err(|source| TlsError::Unusable { path: certificate.clone(), source })
}

/// Reads a regular file of bounded size.
fn read_file(path: &Path, expected: &'static str) -> Result<Vec<u8>, TlsError> {
    let read = || {
        let file = crate::open_regular(path)?;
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
    if CertificateInfo::read(&pem).is_some() {
        return Ok(vec![pem.into()]);
    }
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
    let pairs = files.pairs().flat_map(|(certificate, key)| [certificate, key]);
    let paths: Vec<_> = pairs.chain(&files.ca).collect();
    let mut stamps = Vec::with_capacity(paths.len());
    for path in paths {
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

/// One counter serves all configurations, so that a message need not check each trunk's for a reload.
static LOADS: AtomicU64 = AtomicU64::new(0);

/// The bundles of public CAs on Debian and Alpine, and on Red Hat.
const HOST_BUNDLES: [&str; 2] =
    ["/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt"];

const SIP: &str = "sip";
const CERTIFICATES: &str = "certificates";
const KEY: &str = "a private key without a passphrase, which `openssl pkey` can remove";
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
            others: Vec::new(),
        };
        let error = Tls::default().load(&files).unwrap_err();
        assert!(error.to_string().contains("ca.pem"), "{error}");
    }
}
