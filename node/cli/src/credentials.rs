//! Selects the token or client certificate for the admin API. It comes from an option, a context,
//! or the data directory of a node on this host.
//!
//! A token is never accepted on the command line, where other users could read it, and is never
//! sent to another host in plaintext.

use std::fmt;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use holdline_config::read_secret;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use serde::{Deserialize, Serialize};
use ureq::http::Uri;
use ureq::tls::{Certificate, ClientCert, PrivateKey, RootCerts, TlsConfig};

use super::args::ClusterTarget;
use super::contexts::{ClusterContext, Contexts};
use super::running::RunningNode;

/// An API token. Its `Debug` output is redacted.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct TokenFile(pub(super) String);

impl fmt::Debug for TokenFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Token(…)")
    }
}

/// Value parser of `--token-file`: reads the token.
pub(super) fn read(path: &str) -> Result<TokenFile, String> {
    read_secret(Path::new(path)).map(TokenFile)
}

/// Value parser of `--token`: always fails.
pub(super) fn reject(_: &str) -> Result<String, &'static str> {
    Err("other users could read the token in the process list: use --token-file or HOLDLINE_TOKEN")
}

/// Unusable credentials or connection settings.
#[derive(Debug, thiserror::Error)]
pub enum CredentialsError {
    /// A file is unreadable or malformed.
    #[error("{}: {cause}", .path.display())]
    File { path: PathBuf, cause: String },
    /// The contexts file is accessible to other users.
    #[error("{} contains tokens but is accessible to other users; restrict it with chmod 600", .0.display())]
    OpenToOthers(PathBuf),
    /// The location of the contexts file cannot be determined.
    #[error(
        "cannot locate the contexts file because HOME is not set; set HOLDLINE_CONTEXTS to a file path"
    )]
    NoHome,
    /// The named context does not exist.
    #[error("context \"{0}\" does not exist; see: holdline context list")]
    UnknownContext(String),
    /// `login` was given no URL for a new context.
    #[error("a new context needs the URL of a node: holdline login NAME --url https://HOST:8060")]
    NoUrl,
    /// The URL uses plain HTTP to another host.
    #[error(
        "{0}: the token would be sent over the network in plaintext; use https:// (see \
     docs/how-to/remote-api-access.md)"
    )]
    Plaintext(String),
}

impl CredentialsError {
    pub(super) fn file(path: &Path, cause: impl fmt::Display) -> Self {
        Self::File { path: path.to_owned(), cause: cause.to_string() }
    }
}

impl ClusterContext {
    /// Returns the context that the global options select, with their overrides applied.
    pub(super) fn of(target: &ClusterTarget) -> Result<Self, CredentialsError> {
        Contexts::load()?
            .choose(target.trust.context.as_deref(), &urls(target))?
            .overridden_by(target)
    }

    /// Applies the overrides from options and environment variables.
    pub(super) fn overridden_by(
        mut self,
        target: &ClusterTarget,
    ) -> Result<Self, CredentialsError> {
        let trust = &target.trust;
        if !target.url.is_empty() {
            self.urls = urls(target);
        }
        if let Some(path) = &trust.ca_file {
            let pem = text_of(path)?;
            if certificates(&pem).is_empty() {
                return Err(CredentialsError::file(path, "no PEM certificate found"));
            }
            self.ca = Some(pem);
        }
        if trust.client_cert.is_some() {
            let absolute = |path: &Option<PathBuf>| std::path::absolute(path.as_ref()?).ok();
            (self.client_cert, self.client_key) =
                (absolute(&trust.client_cert), absolute(&trust.client_key));
            self.token = None;
        }
        let set = || std::env::var("HOLDLINE_TOKEN").ok().map(TokenFile);
        self.token = target.token_file.clone().or_else(set).or(self.token);
        Ok(self)
    }

    /// Returns the TLS configuration: trusted CAs and client certificate.
    pub(super) fn tls(&self) -> Result<TlsConfig, CredentialsError> {
        let roots = self.ca.as_deref().map_or(RootCerts::WebPki, |pem| certificates(pem).into());
        let identity = self.client_cert.as_deref();
        let identity =
            identity.map(|path| client_cert(path, self.client_key.as_deref().unwrap_or(path)));
        Ok(TlsConfig::builder().root_certs(roots).client_cert(identity.transpose()?).build())
    }
}

/// The tokens available to a client.
#[derive(Clone, Debug)]
pub(super) struct AdminCredentials {
    given: Option<TokenFile>,
    /// Local nodes, whose token files are used when no token is given.
    running: Vec<RunningNode>,
}

impl AdminCredentials {
    pub(super) fn of(
        context: ClusterContext,
        mut running: Vec<RunningNode>,
    ) -> Result<Self, CredentialsError> {
        let is_exposed =
            |url: &&String| is_remote_plaintext(url) && !running.iter().any(|node| node.is_at(url));
        if let Some(url) = context.urls.iter().find(is_exposed) {
            return Err(CredentialsError::Plaintext(url.clone()));
        }
        if context.client_cert.is_some() {
            running.clear();
        }
        Ok(Self { given: context.token, running })
    }

    /// Returns the token to send to `url`.
    pub(super) fn token(&self, url: &str) -> Option<String> {
        let found = || self.running.iter().find(|node| node.is_at(url))?.token();
        self.given.as_ref().map(|token| token.0.clone()).or_else(found)
    }
}

fn urls(target: &ClusterTarget) -> Vec<String> {
    target.url.iter().map(|url| url.trim_end_matches('/').to_owned()).collect()
}

fn is_remote_plaintext(url: &str) -> bool {
    let Ok(uri) = url.parse::<Uri>() else { return false };
    let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
    let is_here = host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback());
    uri.scheme_str() != Some("https") && !is_here
}

pub(super) fn text_of(path: &Path) -> Result<String, CredentialsError> {
    std::fs::read_to_string(path).map_err(|error| CredentialsError::file(path, error))
}

fn certificates(pem: &str) -> Vec<Certificate<'static>> {
    let all = CertificateDer::pem_slice_iter(pem.as_bytes()).map_while(Result::ok);
    all.map(|der| Certificate::from_der(&der).to_owned()).collect()
}

fn client_cert(path: &Path, key_path: &Path) -> Result<ClientCert, CredentialsError> {
    let (chain, pem) = (certificates(&text_of(path)?), text_of(key_path)?);
    let no_key = || {
        CredentialsError::file(key_path, "no PEM private key found; pass the key with --client-key")
    };
    // Validate the pair here, because ureq panics if the key does not match the certificate.
    let key = PrivateKeyDer::from_pem_slice(pem.as_bytes()).map_err(|_| no_key())?;
    let ders = chain.iter().map(|it| it.der().to_vec().into()).collect();
    CertifiedKey::from_der(ders, key, &rustls::crypto::ring::default_provider()).map_err(
        |error| {
            CredentialsError::file(
                path,
                format!("the certificate does not match the private key: {error}"),
            )
        },
    )?;
    Ok(ClientCert::new_with_certs(
        &chain,
        PrivateKey::from_pem(pem.as_bytes()).map_err(|_| no_key())?,
    ))
}
