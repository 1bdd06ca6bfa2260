//! The supported digest algorithms and HA1 computation.

use holdline_types::Ha1;
use md5::Md5;
use sha2::{Digest, Sha256};

use crate::message::{HeaderName, Message};

/// A digest algorithm.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Algorithm {
    /// MD5, which every device supports.
    Md5,
    Sha256,
}

impl Algorithm {
    /// The supported algorithms, in order of preference (RFC 8760 section 2.4).
    pub const PREFERRED: [Self; 2] = [Self::Sha256, Self::Md5];

    /// Returns the name used in the `algorithm` parameter.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Md5 => "MD5",
            Self::Sha256 => "SHA-256",
        }
    }

    /// Parses the `algorithm` parameter, which defaults to MD5 (RFC 7616 section 3.3).
    pub(super) fn from_param(param: Option<&str>) -> Option<Self> {
        let Some(name) = param else { return Some(Self::Md5) };
        Self::PREFERRED.into_iter().find(|known| known.as_str().eq_ignore_ascii_case(name))
    }

    /// Returns the lower-case hex digest of `parts` joined with colons.
    pub(super) fn hex(self, parts: &[&[u8]]) -> String {
        match self {
            Self::Md5 => hex::encode(joined::<Md5>(parts)),
            Self::Sha256 => hex::encode(joined::<Sha256>(parts)),
        }
    }

    /// Returns the stored HA1 for this algorithm, in hex.
    pub(super) fn of(self, ha1: &Ha1) -> String {
        match self {
            Self::Md5 => hex::encode(ha1.md5),
            Self::Sha256 => hex::encode(ha1.sha256),
        }
    }
}

/// The algorithms that are configured for a domain or trunk, in order of preference. The default,
/// an empty list, allows all.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Algorithms(pub Vec<Algorithm>);

impl Algorithms {
    /// Returns whether credentials may use `algorithm`.
    #[must_use]
    pub fn allows(&self, algorithm: Algorithm) -> bool {
        self.0.is_empty() || self.0.contains(&algorithm)
    }

    /// Returns the algorithms to offer in the challenge to `request`.
    ///
    /// The default is MD5 and then SHA-256, because many devices read only the first challenge. A
    /// client that is known to give up on SHA-256 in any position is offered MD5 alone.
    #[must_use]
    pub fn offered(&self, request: &Message) -> &[Algorithm] {
        let agent = request.header(HeaderName::UserAgent).unwrap_or_default();
        let is_named = |name: &&str| {
            agent
                .get(..name.len())
                .is_some_and(|prefix| prefix.eq_ignore_ascii_case(name.as_bytes()))
        };
        match self.0.as_slice() {
            [] if MD5_ONLY_AGENTS.iter().any(is_named) => &[Algorithm::Md5],
            [] => &[Algorithm::Md5, Algorithm::Sha256],
            configured => configured,
        }
    }
}

/// How the User-Agent begins of clients that fail if SHA-256 is offered at all. This was observed with
/// baresip 1.0 and Twinkle 1.10.
const MD5_ONLY_AGENTS: [&str; 2] = ["baresip", "Twinkle"];

/// Returns the logins that a device may send instead of `user`. The login is part of the HA1, so
/// each needs its own hashes. sipsak sends the second form by default.
#[must_use]
pub fn qualified_logins(user: &str, realm: &str) -> [String; 2] {
    [format!("{user}@{realm}"), format!("{user}@")]
}

/// Computes the HA1 hashes that are stored instead of a password (RFC 7616 section 3.4.2).
#[must_use]
pub fn ha1(user: &str, realm: &str, password: &str) -> Ha1 {
    let parts = [user.as_bytes(), realm.as_bytes(), password.as_bytes()];
    let md5: Vec<u8> = joined::<Md5>(&parts);
    let sha256: Vec<u8> = joined::<Sha256>(&parts);
    Ha1 {
        md5: md5.try_into().expect("MD5 makes 16 bytes"),
        sha256: sha256.try_into().expect("SHA-256 makes 32 bytes"),
    }
}

/// Returns the first 128 bits of the SHA-256 hash of the length-prefixed `parts`.
#[must_use]
pub fn fingerprint(parts: &[&[u8]]) -> u128 {
    let mut digest = Sha256::new();
    for part in parts {
        digest.update(u64::try_from(part.len()).unwrap_or(u64::MAX).to_be_bytes());
        digest.update(part);
    }
    let bytes: [u8; 32] = digest.finalize().into();
    let half = bytes.first_chunk::<16>().copied().unwrap_or_default();
    u128::from_be_bytes(half)
}

fn joined<D: Digest>(parts: &[&[u8]]) -> Vec<u8> {
    let mut digest = D::new();
    for (index, part) in parts.iter().enumerate() {
        if index > 0 {
            digest.update(b":");
        }
        digest.update(part);
    }
    digest.finalize().to_vec()
}
