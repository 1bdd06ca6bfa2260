//! Verifies the digest credentials of peers and computes our own.

use std::fmt;

use holdline_types::Ha1;
use subtle::{Choice, ConstantTimeEq};

use super::params::{DigestParams, quoted};
use super::{Algorithm, Challenge};
use crate::message::{HeaderName, Message, Method, Uri};

/// The maximum number of credentials headers that are read from one request.
const MAX_CREDENTIALS: usize = 8;

/// Credentials received from a peer in response to a challenge.
#[derive(Clone, PartialEq, Eq)]
pub struct Credentials {
    /// The claimed user name. It is not authenticated until [`Credentials::verify`] succeeds.
    pub username: String,
    pub realm: String,
    /// The nonce, as echoed by the peer.
    pub nonce: String,
    /// The nonce count, starting at 1.
    pub nc: u32,
    pub algorithm: Algorithm,
    uri: String,
    /// The nonce count as written and the client nonce. `None` without `qop` (RFC 2069).
    qop: Option<[String; 2]>,
    response: String,
}

/// The credentials are malformed or do not match what the challenge offered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CredentialsError {
    /// The syntax is invalid or a required parameter is missing.
    #[error("the credentials are malformed or lack a required parameter")]
    Malformed,
    /// The algorithm was not offered.
    #[error("unsupported digest algorithm")]
    Algorithm,
    /// The quality of protection was not offered.
    #[error("unsupported qop; use qop=auth")]
    Qop,
}

impl Credentials {
    /// Parses the value of an Authorization or Proxy-Authorization header field.
    ///
    /// # Errors
    /// See [`CredentialsError`].
    pub fn parse(value: &[u8]) -> Result<Self, CredentialsError> {
        let params = DigestParams::parse(value).ok_or(CredentialsError::Malformed)?;
        let algorithm = Algorithm::from_param(params.get("algorithm"));
        let algorithm = algorithm.ok_or(CredentialsError::Algorithm)?;
        let text = |name| params.get(name).map(str::to_owned).ok_or(CredentialsError::Malformed);
        let qop = match params.get("qop") {
            Some(qop) if qop.eq_ignore_ascii_case("auth") => Some([text("nc")?, text("cnonce")?]),
            Some(_) => return Err(CredentialsError::Qop),
            None => None,
        };
        let nc_text = qop.as_ref().map_or("00000001", |[nc, _]| nc.as_str());
        let is_nc = nc_text.len() == 8 && nc_text.bytes().all(|digit| digit.is_ascii_hexdigit());
        let nc = is_nc.then(|| u32::from_str_radix(nc_text, 16).ok()).flatten();
        let nc = nc.filter(|nc| *nc > 0).ok_or(CredentialsError::Malformed)?;
        Ok(Self {
            username: text("username")?,
            realm: text("realm")?,
            nonce: text("nonce")?,
            nc,
            algorithm,
            uri: text("uri")?,
            qop,
            response: text("response")?,
        })
    }

    /// Returns the parsable credentials of a request, whichever header they are in.
    pub fn all_in(request: &Message) -> impl Iterator<Item = Self> {
        let mut names = [HeaderName::ProxyAuthorization, HeaderName::Authorization];
        if matches!(request.method(), Method::Register | Method::Options) {
            names.reverse();
        }
        let values = names.into_iter().flat_map(|name| request.header_values(name));
        values.take(MAX_CREDENTIALS).filter_map(|value| Self::parse(value).ok())
    }

    /// Returns the user that the login names: `alice` for `alice@realm` and for `alice@`.
    #[must_use]
    pub fn user(&self) -> &str {
        match self.username.rsplit_once('@') {
            Some((user, domain)) if domain.is_empty() || domain == self.realm => user,
            Some(_) | None => &self.username,
        }
    }

    /// Returns whether the digest response is correct for this method and for this or an equivalent
    /// URI (RFC 7616 section 3.4.6). The response is compared in constant time.
    #[must_use]
    pub fn verify(&self, ha1: &Ha1, method: &str, request_uri: &str) -> bool {
        let expected = self.expected(&self.algorithm.of(ha1), method);
        let same_uri = Choice::from(u8::from(self.is_for(method, request_uri)));
        // Some devices send upper-case hex. The expected length depends only on the algorithm.
        let response = self.response.to_ascii_lowercase();
        bool::from(expected.as_bytes().ct_eq(response.as_bytes()) & same_uri)
    }

    /// Returns whether the `uri` parameter matches the Request-URI. For REGISTER the user part is
    /// ignored, because some devices include their own. A URI without a user part names only the
    /// server, which the nonce already identifies: SIPp sends our address in place of the domain.
    fn is_for(&self, method: &str, request_uri: &str) -> bool {
        let (Ok(theirs), Ok(target)) = (Uri::parse(&self.uri), Uri::parse(request_uri)) else {
            return self.uri == request_uri;
        };
        let is_server = theirs.is_sip() && theirs.user.is_none();
        let theirs =
            if method == "REGISTER" { Uri { user: target.user, ..theirs } } else { theirs };
        self.uri == request_uri || is_server || theirs.is_equivalent(&target)
    }

    fn expected(&self, ha1: &str, method: &str) -> String {
        let ha2 = self.algorithm.hex(&[method.as_bytes(), self.uri.as_bytes()]);
        let mut parts = vec![ha1.as_bytes(), self.nonce.as_bytes()];
        if let Some([nc, cnonce]) = &self.qop {
            parts.extend([nc.as_bytes(), cnonce.as_bytes(), b"auth"]);
        }
        parts.push(ha2.as_bytes());
        self.algorithm.hex(&parts)
    }
}

/// Omits everything that could help an attacker.
impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials")
            .field("algorithm", &self.algorithm)
            .field("nc", &self.nc)
            .finish_non_exhaustive()
    }
}

/// The inputs for computing our credentials for a trunk's challenge.
#[derive(Clone, Copy, Debug)]
pub struct ClientCredentials<'a> {
    pub username: &'a str,
    /// The password hashes.
    pub ha1: &'a Ha1,
    /// The request method.
    pub method: &'a str,
    /// The Request-URI.
    pub uri: &'a str,
    /// The nonce count.
    pub nc: u32,
    /// The client nonce. A retransmission must use the same one.
    pub cnonce: &'a str,
}

impl ClientCredentials<'_> {
    /// Returns the value of the Authorization or Proxy-Authorization header field for `challenge`.
    #[must_use]
    pub fn to(&self, challenge: &Challenge) -> String {
        let Challenge { realm, algorithm, nonce, opaque, has_qop, stale: _ } = challenge;
        let ha1 = algorithm.of(self.ha1);
        let nc = format!("{:08x}", self.nc);
        let ha2 = algorithm.hex(&[self.method.as_bytes(), self.uri.as_bytes()]);
        let mut parts: Vec<&[u8]> = vec![ha1.as_bytes(), nonce.as_bytes()];
        if *has_qop {
            parts.extend([nc.as_bytes(), self.cnonce.as_bytes(), b"auth"]);
        }
        parts.push(ha2.as_bytes());
        let response = algorithm.hex(&parts);
        let mut value = format!(
            "Digest username={}, realm={}, nonce={}, uri={}, response=\"{response}\", algorithm={}",
            quoted(self.username),
            quoted(realm),
            quoted(nonce),
            quoted(self.uri),
            algorithm.as_str(),
        );
        if *has_qop {
            value.push_str(&format!(", qop=auth, nc={nc}, cnonce={}", quoted(self.cnonce)));
        }
        if let Some(opaque) = opaque {
            value.push_str(&format!(", opaque={}", quoted(opaque)));
        }
        value
    }
}
