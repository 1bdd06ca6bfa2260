//! By which token or certificate the admin API knows who asks: a given one, a context's, or that of the node on this
//! host that is asked.
//!
//! Never from the command line itself, which everybody on the host can read, and never in clear to another host.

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

/// The text of a token's file. Its debug form hides it.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct TokenFile(pub(super) String);

impl fmt::Debug for TokenFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Token(…)")
    }
}

/// Reads a token's file, for `--token-file`.
pub(super) fn read(path: &str) -> Result<TokenFile, String> {
    read_secret(Path::new(path)).map(TokenFile)
}

/// What `--token` gets.
pub(super) fn refuse(_: &str) -> Result<String, &'static str> {
    Err(
        "everybody on this host can read it in the process list: use --token-file or HOLDLINE_TOKEN",
    )
}

/// Why nobody is asked.
#[derive(Debug, thiserror::Error)]
pub enum CredentialsError {
    /// A file cannot be used.
    #[error("{}: {cause}", .path.display())]
    File {
        /// Which.
        path: PathBuf,
        /// Why not.
        cause: String,
    },
    /// The file of contexts is not its owner's alone.
    #[error("{} holds tokens and is open to other users: chmod 600 it", .0.display())]
    OpenToOthers(PathBuf),
    /// There is no place for it.
    #[error("there is no home folder for contexts: name a file in HOLDLINE_CONTEXTS")]
    NoHome,
    /// There is no such context.
    #[error("there is no context \"{0}\"; see: holdline context list")]
    UnknownContext(String),
    /// A new context has no cluster.
    #[error("name the cluster's nodes: holdline login NAME --url https://HOST:8060")]
    NoUrl,
    /// Plain HTTP would leave this host.
    #[error("{0}: the token would cross the network in clear; write https:// (docs/access.md)")]
    InClear(String),
}

impl CredentialsError {
    pub(super) fn file(path: &Path, cause: impl fmt::Display) -> Self {
        Self::File { path: path.to_owned(), cause: cause.to_string() }
    }
}

impl ClusterContext {
    /// The one that a command line means.
    pub(super) fn of(target: &ClusterTarget) -> Result<Self, CredentialsError> {
        Contexts::load()?
            .choose(target.trust.context.as_deref(), &urls(target))?
            .overridden_by(target)
    }

    /// With what options and environment say in the place of its own.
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
                return Err(CredentialsError::file(path, "it holds no certificate in PEM"));
            }
            self.ca = Some(pem);
        }
        if trust.client_cert.is_some() {
            let whole = |path: &Option<PathBuf>| std::path::absolute(path.as_ref()?).ok();
            (self.client_cert, self.client_key) =
                (whole(&trust.client_cert), whole(&trust.client_key));
            self.token = None;
        }
        let set = || std::env::var("HOLDLINE_TOKEN").ok().map(TokenFile);
        self.token = target.token_file.clone().or_else(set).or(self.token);
        Ok(self)
    }

    /// Whom it trusts, and what it shows.
    pub(super) fn tls(&self) -> Result<TlsConfig, CredentialsError> {
        let roots = self.ca.as_deref().map_or(RootCerts::WebPki, |pem| certificates(pem).into());
        let shown = self.client_cert.as_deref();
        let shown = shown.map(|path| client_cert(path, self.client_key.as_deref().unwrap_or(path)));
        Ok(TlsConfig::builder().root_certs(roots).client_cert(shown.transpose()?).build())
    }
}

/// What can be shown.
#[derive(Clone, Debug)]
pub(super) struct AdminCredentials {
    given: Option<TokenFile>,
    /// The nodes whose tokens can be found.
    running: Vec<RunningNode>,
}

impl AdminCredentials {
    pub(super) fn of(
        context: ClusterContext,
        mut running: Vec<RunningNode>,
    ) -> Result<Self, CredentialsError> {
        let is_exposed =
            |url: &&String| leaves_in_clear(url) && !running.iter().any(|node| node.is_at(url));
        if let Some(url) = context.urls.iter().find(is_exposed) {
            return Err(CredentialsError::InClear(url.clone()));
        }
        if context.client_cert.is_some() {
            running.clear();
        }
        Ok(Self { given: context.token, running })
    }

    /// What the node at `url` is shown.
    pub(super) fn token(&self, url: &str) -> Option<String> {
        let found = || self.running.iter().find(|node| node.is_at(url))?.token();
        self.given.as_ref().map(|token| token.0.clone()).or_else(found)
    }
}

fn urls(target: &ClusterTarget) -> Vec<String> {
    target.url.iter().map(|url| url.trim_end_matches('/').to_owned()).collect()
}

fn leaves_in_clear(url: &str) -> bool {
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
    let no_key = || CredentialsError::file(key_path, "it holds no key in PEM: see --client-key");
    // The client would panic at a pair that is none.
    let key = PrivateKeyDer::from_pem_slice(pem.as_bytes()).map_err(|_| no_key())?;
    let ders = chain.iter().map(|it| it.der().to_vec().into()).collect();
    CertifiedKey::from_der(ders, key, &rustls::crypto::ring::default_provider()).map_err(
        |error| CredentialsError::file(path, format!("it is no certificate of that key: {error}")),
    )?;
    Ok(ClientCert::new_with_certs(
        &chain,
        PrivateKey::from_pem(pem.as_bytes()).map_err(|_| no_key())?,
    ))
}
