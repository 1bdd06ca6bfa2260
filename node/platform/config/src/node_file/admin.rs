//! `[admin]`: the listener and authentication of the management API. `[customer_api]`: the listener
//! for tenants.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use holdline_transport::{ClientCertificates, TlsFiles};

use super::oidc::{self, OidcConfig, SecureUrl};
use crate::environment::Environment;
use crate::error::{InvalidValue, invalid, is_not};
use crate::reader::{Table, keys, ty};
use crate::secret::{check_bearer_token, read_secret_file};

const DEFAULT_LISTEN: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 8060);

/// 16 base64 characters carry 96 bits.
const MIN_TOKEN_LENGTH: usize = 16;

/// The `[admin]` section.
#[derive(Clone, Debug)]
pub struct AdminConfig {
    pub listen: SocketAddr,
    /// `None` makes the node generate a token. This is allowed only on a loopback address.
    pub token: Option<AdminToken>,
    /// `None` makes the node derive a certificate from the cluster key.
    pub tls: Option<TlsFiles>,
    /// Additional host names and addresses for the derived certificate.
    pub tls_names: Vec<String>,
    /// The URLs at which browsers reach the nodes. If empty, the members' addresses are used.
    pub console_urls: Vec<SecureUrl>,
    pub oidc: Option<OidcConfig>,
}

/// The `[customer_api]` section.
#[derive(Clone, Debug)]
pub struct CustomerApiConfig {
    pub listen: SocketAddr,
    /// `None` makes the listener use the certificate of the admin listener.
    pub tls: Option<TlsFiles>,
}

/// The bearer token of the management API. `Debug` does not print it.
#[derive(Clone, PartialEq, Eq)]
pub struct AdminToken(Arc<str>);

impl AdminToken {
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl TryFrom<&str> for AdminToken {
    type Error = InvalidValue;

    fn try_from(text: &str) -> Result<Self, InvalidValue> {
        check_bearer_token(text)?;
        if text.len() < MIN_TOKEN_LENGTH {
            let problem =
                format!("the token has {} characters, fewer than {MIN_TOKEN_LENGTH}", text.len());
            return Err(invalid(problem, "generate one with: openssl rand -hex 32"));
        }
        Ok(Self(text.into()))
    }
}

impl fmt::Debug for AdminToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("AdminToken(…)")
    }
}

/// The parts of a node file that a local API client needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AdminEndpoint {
    pub listen: SocketAddr,
    /// The node's data directory, which contains the generated token.
    pub data_dir: PathBuf,
    /// The cluster's name. `None` if the file leaves it out, as a node that joins may.
    pub cluster: Option<String>,
}

impl AdminEndpoint {
    /// Reads a node's settings without validating the rest of them, because the client may not have
    /// access to the key files. `directory` is the node's working directory. Returns `None` if the
    /// file is unreadable or the settings are not those of a node.
    #[must_use]
    pub fn read(directory: &Path, path: Option<&Path>, environment: &Environment) -> Option<Self> {
        let path = path.map(|path| directory.join(path));
        let text = path.as_ref().map(std::fs::read_to_string).transpose().ok()?;
        let file: toml::Table = text.unwrap_or_default().parse().ok()?;
        let text = |section: &str, key: &str| {
            let set = environment.get(&format!("{section}.{key}"));
            set.or_else(|| file.get(section)?.get(key)?.as_str())
        };
        let listen =
            text("admin", "listen").map_or(Some(DEFAULT_LISTEN), |address| address.parse().ok())?;
        let base = path.as_deref().and_then(Path::parent).unwrap_or(directory);
        let data_dir = base.join(text("node", "data_dir")?);
        let cluster = text("cluster", "name").map(str::to_owned);
        Some(Self { listen, data_dir, cluster })
    }
}

pub(super) fn read(table: &Table<'_>) -> Option<AdminConfig> {
    keys! { table:
        /// The TCP address of the API, the console and `/metrics`. An address other than loopback
        /// requires `token_file` or `token`.
        listen: ty::listen_address(), or(DEFAULT_LISTEN);
        /// A file with the admin bearer token, which has at least 16 characters. Generate it with
        /// `openssl rand -hex 32`. The file must not be world-readable.
        token_file: ty::file(|path| AdminToken::try_from(read_secret_file(path)?.as_str())), defaults_to("generated as `admin.token` in `node.data_dir`");
        /// The token itself, as an alternative to `token_file`.
        token: ty::text("string", |text| AdminToken::try_from(text));
        /// Additional host names and IP addresses for the HTTPS certificate that the node
        /// generates. Clients trust `admin-ca.pem` from `node.data_dir`.
        tls_names: ty::list(ty::text("string", parse_host)), or_default();
        /// The URLs at which browsers reach the consoles of the nodes.
        console_urls: ty::list(oidc::secure_url()), defaults_to("the members' addresses");
        /// Your own HTTPS certificate, instead of the one that the node generates.
        tls: ty::table(read_tls);
        /// Single sign-on to the console through an OpenID Connect provider.
        oidc: ty::table(oidc::read);
    }
    table.at_most_one("token", "token_file");
    table.at_most_one("tls", "tls_names");
    if !table.has("token") && !table.has("token_file") && !listen.ip().to_canonical().is_loopback()
    {
        let problem = format!("{listen} is not a loopback address and no token is configured");
        let fix =
            "set admin.token_file (generate it with: openssl rand -hex 32), or listen on 127.0.0.1";
        table.error("listen", invalid(problem, fix));
    }
    let console_urls = console_urls.unwrap_or_default();
    Some(AdminConfig { listen, token: token_file.or(token), tls, tls_names, console_urls, oidc })
}

pub(super) fn read_customer_api(table: &Table<'_>) -> Option<CustomerApiConfig> {
    keys! { table:
        /// The TCP address. Plain HTTP is accepted only from the node's own host.
        listen: ty::listen_address(), required();
        /// The listener's HTTPS certificate. Without it, that of `[admin]` is used.
        tls: ty::table(read_tls);
    }
    Some(CustomerApiConfig { listen: listen?, tls })
}

fn read_tls(table: &Table<'_>) -> Option<TlsFiles> {
    keys! { table:
        /// The certificate and its intermediate certificates, in PEM.
        certificate: ty::path(), required();
        /// The private key, in PEM.
        key: ty::path(), required();
    }
    Some(TlsFiles {
        certificate: certificate?,
        key: key?,
        ca: None,
        clients: ClientCertificates::Pinned,
        others: Vec::new(),
    })
}

fn parse_host(text: &str) -> Result<String, InvalidValue> {
    let is_name = text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-*".contains(&byte));
    match (is_name && !text.is_empty()) || text.parse::<IpAddr>().is_ok() {
        true => Ok(text.to_owned()),
        false => {
            Err(is_not(text, "a host name or IP address", "leave out the scheme and the port"))
        }
    }
}
