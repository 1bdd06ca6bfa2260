//! `[admin.oidc]`: the OpenID Connect provider by which people sign in to the console, and their roles.

use std::fmt;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use holdline_model::access::AccessRole;
use serde::Deserialize;
use toml::Spanned;

use super::error::ConfigFault;
use super::locate::ConfigChecker;
use super::secret;

/// A provider, and this cluster as its client. Its debug form hides the secret.
#[derive(Clone)]
pub struct OidcConfig {
    /// Exactly as the provider's tokens have it in `iss`.
    pub issuer: SecureUrl,
    /// What the provider calls this cluster.
    pub client_id: String,
    /// `None`: a public client.
    pub client_secret: Option<String>,
    /// Who may sign the provider's certificate, in PEM; `None`: the web's authorities.
    pub ca: Option<String>,
    /// What is asked for besides `openid`.
    pub scopes: Vec<String>,
    /// The claim that names the person in the audit log.
    pub name_claim: String,
    /// How long a sign-in lasts.
    pub session: Duration,
    /// The first one that fits counts; without one nobody is let in.
    pub grants: Vec<OidcGrant>,
}

/// A role for those whose ID token has a value in a claim.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct OidcGrant {
    /// Its name; dots lead into objects.
    pub claim: String,
    /// What it must be or, if it is a list, contain.
    pub value: String,
    /// What they may do.
    pub role: AccessRole,
    /// For this tenant only.
    pub tenant: Option<String>,
}

/// A URL to which secrets may be sent: `https://`, or `http://` on loopback.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub struct SecureUrl {
    text: String,
    origin: String,
}

impl SecureUrl {
    /// As it was written.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// Scheme, host and port, as a browser writes them (RFC 6454).
    #[must_use]
    pub fn origin(&self) -> &str {
        &self.origin
    }
}

impl TryFrom<String> for SecureUrl {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        let (scheme, rest) = text.split_once("://").unwrap_or_default();
        let authority = rest.split(['/', '?']).next().unwrap_or_default();
        let host = authority.rsplit_once(':').map_or(authority, |(host, _)| host);
        let address = host.trim_matches(['[', ']']).parse::<IpAddr>();
        let is_local = host == "localhost" || address.is_ok_and(|it| it.is_loopback());
        let is_plain =
            authority.bytes().all(|it| it.is_ascii_alphanumeric() || b".-:[]".contains(&it));
        if host.is_empty() || !is_plain || !(scheme == "https" || scheme == "http" && is_local) {
            return Err("write https://HOST or https://HOST:PORT; http:// is for loopback only");
        }
        let usual = if scheme == "https" { ":443" } else { ":80" };
        let origin = format!("{scheme}://{}", authority.trim_end_matches(usual)).to_lowercase();
        Ok(Self { text, origin })
    }
}

impl fmt::Debug for OidcConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OidcConfig").field("issuer", &self.issuer).finish_non_exhaustive()
    }
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RawOidc {
    issuer: SecureUrl,
    client_id: String,
    client_secret_file: Option<Spanned<PathBuf>>,
    ca_file: Option<Spanned<PathBuf>>,
    scopes: Option<Vec<String>>,
    name_claim: Option<String>,
    session_hours: Option<std::num::NonZeroU8>,
    grant: Vec<OidcGrant>,
}

impl RawOidc {
    pub(super) fn build(self, check: &mut ConfigChecker<'_>) -> OidcConfig {
        let client_secret = self.client_secret_file.and_then(|file| {
            let read = secret::read(&check.resolve(file.get_ref()));
            read.map_err(|it| check.fault("admin.oidc.client_secret_file", file.span(), it)).ok()
        });
        let ca = self.ca_file.and_then(|file| {
            let path = check.resolve(file.get_ref());
            let read = std::fs::read_to_string(&path);
            let read = read.map_err(|it| ConfigFault::BadFile { path, cause: it.to_string() });
            read.map_err(|it| check.fault("admin.oidc.ca_file", file.span(), it)).ok()
        });
        OidcConfig {
            issuer: self.issuer,
            client_id: self.client_id,
            client_secret,
            ca,
            scopes: self.scopes.unwrap_or_else(|| vec!["email".into(), "profile".into()]),
            name_claim: self.name_claim.unwrap_or_else(|| "email".into()),
            session: Duration::from_hours(self.session_hours.map_or(8, |it| it.get().into())),
            grants: self.grant,
        }
    }
}
