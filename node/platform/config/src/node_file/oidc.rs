//! `[admin.oidc]`: single sign-on to the console through OpenID Connect.

use std::fmt;
use std::net::IpAddr;
use std::time::Duration;

use holdline_model::access::AccessRole;
use serde::Deserialize;

use crate::error::invalid;
use crate::reader::{Table, Type, keys, ty};
use crate::secret::{read_secret_file, unreadable};

/// The `[admin.oidc]` section. `Debug` does not print the client secret.
#[derive(Clone)]
pub struct OidcConfig {
    pub issuer: SecureUrl,
    pub client_id: String,
    /// `None` for a public client.
    pub client_secret: Option<String>,
    /// The CA certificates for the provider, in PEM. `None` selects the public CAs.
    pub ca: Option<String>,
    /// The scopes to request in addition to `openid`.
    pub scopes: Vec<String>,
    /// The claim that identifies the user in the audit log.
    pub name_claim: String,
    /// The lifetime of a session.
    pub session: Duration,
    /// The first matching grant applies. A user without one cannot sign in.
    pub grants: Vec<OidcGrant>,
}

impl fmt::Debug for OidcConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OidcConfig").field("issuer", &self.issuer).finish_non_exhaustive()
    }
}

/// Grants a role to users whose ID token has `value` in `claim`.
#[derive(Clone, Debug)]
pub struct OidcGrant {
    /// The claim's name. Dots select fields of nested objects.
    pub claim: String,
    pub value: String,
    pub role: AccessRole,
    /// Restricts the role to one tenant.
    pub tenant: Option<String>,
}

/// A URL that is safe to send secrets to: `https://`, or `http://` on loopback.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub struct SecureUrl {
    text: String,
    origin: String,
}

impl SecureUrl {
    /// Returns the URL as it was written.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// Returns the scheme, host and port in the form that browsers send (RFC 6454).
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
        let is_local = host == "localhost" || address.is_ok_and(|ip| ip.is_loopback());
        let is_plain =
            authority.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-:[]".contains(&byte));
        if host.is_empty() || !is_plain || !(scheme == "https" || scheme == "http" && is_local) {
            return Err(
                "use https://HOST or https://HOST:PORT (http:// is allowed only on loopback)",
            );
        }
        let default_port = if scheme == "https" { ":443" } else { ":80" };
        let origin =
            format!("{scheme}://{}", authority.trim_end_matches(default_port)).to_lowercase();
        Ok(Self { text, origin })
    }
}

pub(super) fn secure_url() -> impl Type<Output = SecureUrl> {
    ty::text("HTTPS URL", |text| {
        SecureUrl::try_from(text.to_owned())
            .map_err(|fix| invalid("the URL is invalid or insecure", fix))
    })
}

pub(super) fn read(table: &Table<'_>) -> Option<OidcConfig> {
    keys! { table:
        /// The provider's issuer URL, exactly as it appears in the `iss` claim.
        issuer: secure_url(), required();
        /// The client ID that the provider assigned to this cluster.
        client_id: ty::string(), required();
        /// A file with the client secret. Omit it for a public client.
        client_secret_file: ty::file(read_secret_file);
        /// The CA certificates for verifying the provider, in PEM.
        ca_file: ty::file(|path| std::fs::read_to_string(path).map_err(|error| unreadable(path, error))), defaults_to("the public CAs");
        /// The scopes to request in addition to `openid`.
        scopes: ty::list(ty::string()), or(vec!["email".to_owned(), "profile".to_owned()]);
        /// The claim that identifies the user in the audit log.
        name_claim: ty::string(), or("email".to_owned());
        /// The lifetime of a console session.
        session_hours: ty::int(1..=255), or(8);
        /// Maps a claim of the ID token to a role. The first matching grant applies, and a user
        /// who matches none cannot sign in.
        grant: ty::tables(read_grant), required();
    }
    Some(OidcConfig {
        issuer: issuer?,
        client_id: client_id?,
        client_secret: client_secret_file,
        ca: ca_file,
        scopes,
        name_claim,
        session: Duration::from_hours(session_hours),
        grants: grant?,
    })
}

fn read_grant(table: &Table<'_>) -> Option<OidcGrant> {
    let roles = [
        ("viewer", AccessRole::Viewer),
        ("support", AccessRole::Support),
        ("operator", AccessRole::Operator),
        ("billing", AccessRole::Billing),
        ("admin", AccessRole::Admin),
    ];
    keys! { table:
        /// The name of the claim, such as `groups`. Dots select fields of nested objects.
        claim: ty::string(), required();
        /// The value that the claim must equal or, if the claim is a list, contain.
        value: ty::string(), required();
        /// The role to grant.
        role: ty::choice(roles), required();
        /// Restricts the role to one tenant.
        tenant: ty::string();
    }
    Some(OidcGrant { claim: claim?, value: value?, role: role?, tenant })
}
