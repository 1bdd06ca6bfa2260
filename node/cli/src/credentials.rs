//! Reads tokens and client certificates for the admin API.
//!
//! A token is never accepted on the command line, where other users could read it.

use std::fmt;
use std::path::{Path, PathBuf};

use clap::builder::{OsStringValueParser, TypedValueParser};
use holdline_config::{ClusterKey, read_secret};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use serde::{Deserialize, Serialize};
use ureq::tls::{Certificate, ClientCert, PrivateKey};

/// An API token. Its `Debug` output is redacted.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct TokenFile(pub(super) String);

impl fmt::Debug for TokenFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Token(…)")
    }
}

/// The value of `--token-file`.
#[derive(Clone, Debug)]
pub(super) struct TokenArg {
    pub(super) token: Result<TokenFile, String>,
    /// The file, unless it can be read only once, like a pipe.
    pub(super) path: Option<PathBuf>,
}

/// Value parser of `--token-file`.
///
/// Only a command that needs the token reports a failure. `HOLDLINE_TOKEN_FILE` may name a file in a
/// lost data directory, and that must not prevent a restore or a start.
pub(super) fn token_file() -> impl TypedValueParser<Value = TokenArg> {
    OsStringValueParser::new().map(PathBuf::from).map(|path| TokenArg {
        token: read_secret(&path).map(TokenFile),
        path: path.is_file().then_some(path),
    })
}

/// Returns the token that a file has now, if it is still usable.
pub(super) fn current_token(path: &Path) -> Option<String> {
    read_secret(path).ok()
}

/// Value parser of `--token`: always fails.
pub(super) fn reject(_: &str) -> Result<String, &'static str> {
    Err("other users could read the token in the process list: use --token-file or HOLDLINE_TOKEN")
}

/// Unusable credentials or connection settings.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CredentialsError {
    /// A file is unreadable or malformed.
    #[error("{}: {cause}", .path.display())]
    File { path: PathBuf, cause: String },
    /// The token file is unreadable or insecure.
    #[error("cannot use --token-file or HOLDLINE_TOKEN_FILE: {0}")]
    TokenFile(String),
    #[error("{} contains tokens but is accessible to other users; restrict it with chmod 600", .0.display())]
    OpenToOthers(PathBuf),
    #[error(
        "cannot locate the contexts file because HOME is not set; set HOLDLINE_CONTEXTS to a file path"
    )]
    NoHome,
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

pub(super) fn text_of(path: &Path) -> Result<String, CredentialsError> {
    std::fs::read_to_string(path).map_err(|error| CredentialsError::file(path, error))
}

/// Returns the CA certificate that nodes derive from the cluster key in a file, in PEM.
pub(super) fn derived_ca(path: &Path) -> Result<String, CredentialsError> {
    let derive = || -> Result<String, Box<dyn std::error::Error>> {
        let key = ClusterKey::read(&read_secret(path)?)?;
        Ok(holdline_trust::admin_identity(&key, vec!["localhost".to_owned()])?.1)
    };
    derive().map_err(|cause| CredentialsError::file(path, cause))
}

pub(super) fn certificates(pem: &str) -> Vec<Certificate<'static>> {
    let all = CertificateDer::pem_slice_iter(pem.as_bytes()).map_while(Result::ok);
    all.map(|der| Certificate::from_der(&der).to_owned()).collect()
}

pub(super) fn client_cert(path: &Path, key_path: &Path) -> Result<ClientCert, CredentialsError> {
    let chain = certificates(&text_of(path)?);
    let pem = text_of(key_path)?;
    let no_key = || {
        CredentialsError::file(key_path, "no PEM private key found; pass the key with --client-key")
    };
    // Validate the pair here, because ureq panics if the key does not match the certificate.
    let key = PrivateKeyDer::from_pem_slice(pem.as_bytes()).map_err(|_| no_key())?;
    let ders = chain.iter().map(|certificate| certificate.der().to_vec().into()).collect();
    CertifiedKey::from_der(ders, key, &holdline_tls::provider()).map_err(|error| {
        CredentialsError::file(
            path,
            format!("the certificate does not match the private key: {error}"),
        )
    })?;
    Ok(ClientCert::new_with_certs(
        &chain,
        PrivateKey::from_pem(pem.as_bytes()).map_err(|_| no_key())?,
    ))
}
