//! `[admin]`: where the admin API listens, and who may use it.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use holdline_transport::{ClientCertificates, TlsFiles};
use serde::Deserialize;
use toml::Spanned;

use super::cluster;
use super::error::ConfigFault;
use super::locate::ConfigChecker;
use super::oidc::{OidcConfig, RawOidc, SecureUrl};
use super::secret;

/// Where the admin API listens, and who may use it.
#[derive(Clone, Debug)]
pub struct AdminConfig {
    /// Where it listens (TCP).
    pub listen: SocketAddr,
    /// What clients must show; if `None`, which it is only on a loopback address, the node makes one.
    pub token: Option<AdminToken>,
    /// Its own certificate; if `None` the node makes one from the cluster's key.
    pub tls: Option<TlsFiles>,
    /// Host names and addresses that the one it makes is for, besides those that it knows.
    pub names: Vec<String>,
    /// Where browsers reach the nodes' admin ports; if empty, at the members' addresses.
    pub console_urls: Vec<SecureUrl>,
    /// By whom people sign in to the console.
    pub oidc: Option<OidcConfig>,
}

/// The bearer token of the admin API. Its debug form hides it.
#[derive(Clone, PartialEq, Eq)]
pub struct AdminToken(Arc<str>);

impl AdminToken {
    /// The text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl TryFrom<&str> for AdminToken {
    type Error = ConfigFault;

    fn try_from(text: &str) -> Result<Self, ConfigFault> {
        if !text.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(ConfigFault::TokenCharacters);
        }
        if text.len() < TOKEN_CHARACTERS {
            return Err(ConfigFault::TokenTooShort { length: text.len(), least: TOKEN_CHARACTERS });
        }
        Ok(Self(text.into()))
    }
}

impl fmt::Debug for AdminToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("AdminToken(…)")
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RawAdmin {
    listen: Option<Spanned<SocketAddr>>,
    token: Option<Spanned<String>>,
    token_file: Option<Spanned<PathBuf>>,
    #[serde(rename = "tls_names")]
    names: Option<Spanned<Vec<CertifiedHost>>>,
    tls: Option<RawAdminTls>,
    #[serde(default)]
    console_urls: Vec<SecureUrl>,
    oidc: Option<RawOidc>,
}

/// Both, or none.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct RawAdminTls {
    certificate: PathBuf,
    key: PathBuf,
}

/// A host name or an IP address.
#[derive(Debug, Deserialize)]
#[serde(try_from = "String")]
struct CertifiedHost(String);

impl TryFrom<String> for CertifiedHost {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        let is_name =
            text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-*".contains(&byte));
        let is_host = (is_name && !text.is_empty()) || text.parse::<IpAddr>().is_ok();
        is_host.then_some(Self(text)).ok_or("write a host name or an IP address, without a port")
    }
}

/// What whoever asks a node's admin API needs of the node's file, whatever else stands there.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AdminPlace {
    /// Where it listens.
    pub listen: SocketAddr,
    /// The node's data folder, where its token is.
    pub data_dir: PathBuf,
    /// The cluster; `None` for a node that joined one.
    pub cluster: Option<String>,
}

impl AdminPlace {
    /// Reads it; `None` if the file cannot be read, or is none of a node.
    #[must_use]
    pub fn read(path: &Path) -> Option<Self> {
        let file: toml::Table = std::fs::read_to_string(path).ok()?.parse().ok()?;
        let text = |section: &str, key: &str| file.get(section)?.get(key)?.as_str();
        let listen = text("admin", "listen").map_or(Some(DEFAULT_LISTEN), |it| it.parse().ok())?;
        let data_dir = path.parent()?.join(text("node", "data_dir")?);
        let cluster = text("cluster", "name").map(str::to_owned);
        Some(Self { listen, data_dir, cluster })
    }
}

impl RawAdmin {
    /// Also says where the address stands, if it is given.
    pub(super) fn build(
        self,
        check: &mut ConfigChecker<'_>,
    ) -> (AdminConfig, Option<Range<usize>>) {
        if let Some(listen) = &self.listen {
            cluster::port(check, "admin.listen", listen);
        }
        let span = self.listen.as_ref().map(Spanned::span);
        let listen = self.listen.map_or(DEFAULT_LISTEN, Spanned::into_inner);
        let wanted = self.token.is_some() || self.token_file.is_some();
        let token = token(check, self.token, self.token_file);
        if !wanted && !listen.ip().to_canonical().is_loopback() {
            let at = span.clone().unwrap_or_default();
            check.fault("admin.listen", at, ConfigFault::TokenNeeded { listen });
        }
        if let (Some(names), Some(_)) = (&self.names, &self.tls) {
            check.fault(
                "admin.tls_names",
                names.span(),
                ConfigFault::Exclusive { first: "names", second: "tls" },
            );
        }
        let tls = self.tls.map(|tls| TlsFiles {
            certificate: check.resolve(&tls.certificate),
            key: check.resolve(&tls.key),
            ca: None,
            clients: ClientCertificates::Pinned,
        });
        let names = self.names.into_iter().flat_map(Spanned::into_inner).map(|it| it.0).collect();
        let oidc = self.oidc.map(|oidc| oidc.build(check));
        (AdminConfig { listen, token, tls, names, console_urls: self.console_urls, oidc }, span)
    }
}

fn token(
    check: &mut ConfigChecker<'_>,
    token: Option<Spanned<String>>,
    token_file: Option<Spanned<PathBuf>>,
) -> Option<AdminToken> {
    let (key, at, read) = match (token, token_file) {
        (Some(_), Some(file)) => {
            let fault = ConfigFault::Exclusive { first: "token", second: "token_file" };
            ("admin.token_file", file.span(), Err(fault))
        }
        (Some(token), None) => {
            ("admin.token", token.span(), AdminToken::try_from(token.get_ref().as_str()))
        }
        (None, Some(file)) => {
            let text = secret::read(&check.resolve(file.get_ref()));
            let token = text.and_then(|text| AdminToken::try_from(text.as_str()));
            ("admin.token_file", file.span(), token)
        }
        (None, None) => return None,
    };
    read.map_err(|fault| check.fault(key, at, fault)).ok()
}

const DEFAULT_LISTEN: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 8060);

/// 16 characters of base64 are 96 bits.
const TOKEN_CHARACTERS: usize = 16;
